//! Keeps the relative paths of a command working, although its program starts in an empty folder.

use std::path::Path;

use kgents_types::resources::{EnvValue, Program};

use crate::walk::has_extension;

const SCRIPT_EXTENSIONS: [&str; 11] = [
    "py", "js", "mjs", "cjs", "ts", "mts", "sh", "rb", "php", "pl", "jar",
];
pub(crate) const SHELLS: [&str; 3] = ["sh", "bash", "zsh"];
/// These look for their project in the working directory when they get one of [`PROJECT_COMMANDS`].
const PROJECT_TOOLS: [&str; 10] = [
    "uv", "poetry", "pdm", "pipenv", "npm", "pnpm", "yarn", "bun", "cargo", "go",
];
const PROJECT_COMMANDS: [&str; 2] = ["run", "start"];
/// A folder with one of these is such a project.
const PROJECT_FILES: [&str; 6] = [
    "pyproject.toml",
    "Pipfile",
    ".venv",
    "package.json",
    "Cargo.toml",
    "go.mod",
];
/// The flags with which such a tool is told of another folder.
const PROJECT_FLAGS: [&str; 4] = ["--directory", "--project", "--prefix", "--manifest-path"];

/// The folder that the argument `.` resolves to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dot {
    /// The folder in which the command was typed.
    Base,
    /// The program's own folder.
    Own,
}

pub(crate) fn is_script(path: &Path) -> bool {
    has_extension(path, &SCRIPT_EXTENSIONS)
}

/// Makes each argument that names something in `base` an absolute path. If the command needs `base`
/// in another way, as `npm start` does, makes `base` its `cwd` instead. Leaves a program with a
/// `cwd` alone.
pub fn anchor(program: &mut Program, base: &Path, dot: Dot) {
    if program.cwd.is_some() {
        return;
    }
    if runs_project(program, base)
        && program
            .command
            .first()
            .is_some_and(|name| Path::new(name).ends_with("uv"))
    {
        let project = ["--project".to_owned(), base.to_string_lossy().into_owned()];
        program.command.splice(1..1, project);
    }
    if runs_project(program, base) || needs_folder(program, base) {
        program.cwd = Some(base.to_string_lossy().into_owned());
        return;
    }
    if runs_local_module(&program.command, base) {
        let path = EnvValue::Text(base.to_string_lossy().replace("${", "$${"));
        program.env.entry("PYTHONPATH".to_owned()).or_insert(path);
    }
    for (index, argument) in program.command.iter_mut().enumerate() {
        let (flag, value) = split_flag(argument);
        let is_path = match value {
            "." => dot == Dot::Base,
            // The executable is looked up in `PATH`.
            _ if !value.contains('/') && value != ".." => index > 0 && base.join(value).is_file(),
            _ => exists(value, base) || is_new_file(value, base, dot),
        };
        if is_path {
            let path: std::path::PathBuf = base.join(value).components().collect();
            *argument = format!("{flag}{}", path.display());
        }
    }
}

/// Whether a command has Python's `-m` with a module in `base`.
fn runs_local_module(command: &[String], base: &Path) -> bool {
    let module = command.iter().skip_while(|part| *part != "-m").nth(1);
    let package = module.and_then(|module| module.split('.').next());
    package.is_some_and(|name| exists(name, base) || exists(&format!("{name}.py"), base))
}

/// Splits `--flag=value` after the sign.
fn split_flag(argument: &str) -> (&str, &str) {
    let sign = argument.find('=').filter(|_| argument.starts_with('-'));
    argument.split_at(sign.map_or(0, |sign| sign + 1))
}

fn exists(text: &str, base: &Path) -> bool {
    !text.is_empty() && Path::new(text).is_relative() && base.join(text).exists()
}

/// Whether a text names a file that the program is to create in an existing folder of `base`.
fn is_new_file(text: &str, base: &Path, dot: Dot) -> bool {
    let folder = text.rsplit_once('/').map(|(folder, _)| folder);
    let folder = folder.filter(|folder| *folder != "." || dot == Dot::Base);
    // An image or a package has a slash too.
    let is_file = Path::new(text).extension().is_some() && !text.contains([':', '@', ' ']);
    is_file && folder.is_some_and(|folder| exists(folder, base))
}

/// Whether a command names a script or another file or folder in `base`.
pub(crate) fn names_path_in(program: &Program, base: &Path) -> bool {
    let mut values = program.command.iter().map(|part| split_flag(part).1);
    values.any(|value| {
        value != "." && exists(value, base) && (value.contains('/') || base.join(value).is_file())
    })
}

/// Whether a command runs the project that it finds in its working directory `base`.
fn runs_project(program: &Program, base: &Path) -> bool {
    let Some((executable, arguments)) = program.command.split_first() else {
        return false;
    };
    let has = |words: &[&str]| {
        let mut flags = arguments.iter().filter_map(|one| one.split('=').next());
        flags.any(|flag| words.contains(&flag))
    };
    let is_project = |folder: &Path| PROJECT_FILES.iter().any(|file| folder.join(file).exists());
    PROJECT_TOOLS
        .iter()
        .any(|name| Path::new(executable).ends_with(name))
        && has(&PROJECT_COMMANDS)
        && !has(&PROJECT_FLAGS)
        && base.ancestors().any(is_project)
}

/// Whether a command refers to something in `base` in a way that cannot be rewritten.
fn needs_folder(program: &Program, base: &Path) -> bool {
    let Some((executable, arguments)) = program.command.split_first() else {
        return false;
    };
    let is_one_of = |names: &[&str]| {
        names
            .iter()
            .any(|name| Path::new(executable).ends_with(name))
    };
    let is_path = |word: &str| {
        (word.contains(['/', '.']) && exists(word, base)) || is_new_file(word, base, Dot::Own)
    };
    let in_argument = |(before, argument): (&String, &String)| {
        let (_, value) = split_flag(argument);
        match before.as_str() {
            "-m" => false,
            "-c" if is_one_of(&SHELLS) => value.split_whitespace().any(is_path),
            "-v" | "--volume" => value.split(':').take(1).any(is_path),
            _ if value == "." => before == executable && is_one_of(&["node", "bun", "python3"]),
            _ if is_one_of(&["npx"]) && exists(&format!("node_modules/.bin/{value}"), base) => {
                !value.is_empty()
            }
            // A bare word may be a folder, but also a package or a subcommand.
            _ => !value.contains(['/', '.']) && exists(value, base) && base.join(value).is_dir(),
        }
    };
    let in_variable = |value: &EnvValue| matches!(value, EnvValue::Text(text) if is_path(text));
    program.command.iter().zip(arguments).any(in_argument) || program.env.values().any(in_variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_finds_its_files_and_gets_their_folder_only_if_it_must() {
        let scratch = tempfile::tempdir().unwrap();
        let base = scratch.path();
        std::fs::create_dir(base.join("docs")).unwrap();
        for file in ["server.py", "python3", "pyproject.toml", "docs/a.json"] {
            std::fs::write(base.join(file), "").unwrap();
        }
        // The command, and what it becomes; `None` if it runs in `BASE`.
        for (command, expected) in [
            ("npx -y @scope/server", Some("npx -y @scope/server")),
            ("python3 server.py", Some("python3 BASE/server.py")),
            ("./server.py ./docs", Some("BASE/server.py BASE/docs")),
            ("s --db=docs/a.json", Some("s --db=BASE/docs/a.json")),
            ("s . new.db /etc", Some("s . new.db /etc")),
            ("python3 -m installed", Some("python3 -m installed")),
            (
                "uv --project ./docs run s",
                Some("uv --project BASE/docs run s"),
            ),
            ("docker run -i image", Some("docker run -i image")),
            ("python3 -m server", Some("python3 -m server")),
            (
                "uv run server.py",
                Some("uv --project BASE run BASE/server.py"),
            ),
            (
                "s docs/new.db docs/image",
                Some("s BASE/docs/new.db docs/image"),
            ),
            ("npm start", None),
            ("node .", None),
            ("s docs", None),
            ("sh -c exec\tserver.py", None),
            ("docker run -v ./docs:/docs image", None),
        ] {
            let mut program = Program {
                command: command.split(' ').map(str::to_owned).collect(),
                ..Program::default()
            };
            anchor(&mut program, base, Dot::Own);
            let found = program.command.join(" ");
            let found = found.replace(base.to_str().unwrap(), "BASE");
            assert_eq!(found, expected.unwrap_or(command));
            assert_eq!(program.cwd.is_some(), expected.is_none(), "{command}");
            assert_eq!(program.env.is_empty(), command != "python3 -m server");
        }
    }
}
