//! Finds programs that are given the mesh folder or the data folder. A caller of such a server could
//! write itself a policy, or read the mesh's keys.

use std::path::{Path, PathBuf};

use kgents_types::resources::{AgentCard, EnvValue, Program};
use kgents_upstream::dial::variables::expand;

use crate::folder::Card;
use crate::layout::{AGENTS, KINDS, MESH_FILE, endings, mesh_file};
use crate::paths::Environment;
use crate::walk::has_extension;

/// How to fix each warning.
pub const FIX: &str = "give the program only folders that are outside the mesh folder and the data \
    folder and contain neither, by absolute path; `--cwd` or `cwd` sets its working directory";
/// The variables that say where a program's code is.
const CODE_PATHS: [&str; 4] = ["PATH", "PYTHONPATH", "NODE_PATH", "CLASSPATH"];

/// The folders that no program should be given.
#[derive(Clone, Copy, Debug)]
pub struct Folders<'a> {
    /// The mesh folder, absolute.
    pub mesh: &'a Path,
    /// The data folder, absolute.
    pub data: &'a Path,
    /// For `~` and the current folder.
    pub environment: &'a Environment,
}

impl Folders<'_> {
    /// One warning for each program of the mesh folder's cards that is given one of the folders.
    pub fn warnings(&self, cards: &[Card]) -> Vec<String> {
        let warning = |card: &Card| {
            let Card::File { path, json } = card else {
                return None;
            };
            let card: AgentCard = serde_json::from_str(json).ok()?;
            // `agents add` writes the folder in which it was run.
            let why = self.warning(&card.spec.program?, !path.starts_with(AGENTS))?;
            Some(format!(
                "{}: `{}`: {why}",
                path.display(),
                card.metadata.name
            ))
        };
        cards.iter().filter_map(warning).collect()
    }

    /// Says how a program is given one of the folders, if it is. A working directory that only
    /// contains one counts if `is_cwd_chosen`: commands are often run in the home folder.
    pub fn warning(&self, program: &Program, is_cwd_chosen: bool) -> Option<String> {
        // Without `cwd` it runs where `kgents up` starts, which is likely one of these.
        let bases = match &program.cwd {
            Some(cwd) => vec![self.mesh.join(cwd)],
            None => vec![self.environment.current_dir.clone(), self.mesh.to_owned()],
        };
        let paths = |text: &str| -> Vec<PathBuf> {
            bases
                .iter()
                .filter_map(|base| self.path(text, base))
                .collect()
        };
        let arguments = arguments(&program.command);
        let in_arguments = arguments
            .iter()
            .map(|text| ("an argument".to_owned(), text.clone()));
        for (source, text) in in_arguments.chain(variables(program)) {
            if let Some(what) = paths(&text).iter().find_map(|path| self.reach(path)) {
                return Some(format!("{source} gives the program {what}"));
            }
        }
        let is_default = |cwd: &&String| cwd.as_str() == self.mesh.join("").as_os_str();
        let cwd = program.cwd.as_ref().filter(|cwd| !is_default(cwd))?;
        let cwd = resolved(&self.mesh.join(cwd));
        let is_inside = [self.mesh, self.data]
            .iter()
            .any(|dir| cwd.starts_with(resolved(dir)));
        // A program that is given a folder serves that one, and one may run where its script is.
        let explains_cwd =
            |path: PathBuf| path.is_dir() || (path.is_file() && path.starts_with(&cwd));
        let mut named = program
            .command
            .iter()
            .take(1)
            .chain(&arguments)
            .flat_map(|text| paths(text));
        let what = self
            .reach(&cwd)
            .filter(|_| (is_inside || is_cwd_chosen) && !named.any(explains_cwd))?;
        Some(format!("its working directory gives the program {what}"))
    }

    /// The path that a text names; `None` if it seems to be something else, such as a package.
    fn path(&self, text: &str, base: &Path) -> Option<PathBuf> {
        let mut parts = Path::new(text).iter();
        let path = match parts.next()?.to_str()? {
            "~" | "$HOME" | "${HOME}" => Path::new(self.environment.home.as_ref()?).join(parts),
            "$PWD" | "${PWD}" => base.join(parts),
            _ => base.join(text),
        };
        let may_be_created = || text.contains('/') && path.parent().is_some_and(Path::exists);
        (path.exists() || may_be_created()).then(|| resolved(&path))
    }

    /// Describes what a program can reach through a path, if that is part of the mesh.
    fn reach(&self, path: &Path) -> Option<String> {
        let settings = mesh_file(self.mesh).unwrap_or_else(|| MESH_FILE.into());
        let reaches_subfolder = |(_, name): &(&str, &str)| {
            let subfolder = resolved(&self.mesh.join(name));
            let is_read = path.is_dir() || has_extension(path, endings(name));
            subfolder.starts_with(path) || (path.starts_with(&subfolder) && is_read)
        };
        let data = resolved(self.data);
        let shown = path.display();
        let reaches_mesh = resolved(&self.mesh.join(settings)).starts_with(path)
            || KINDS.iter().any(reaches_subfolder);
        let reaches_data = data.starts_with(path) || path.starts_with(&data);
        let mesh = format!(
            "change the policies or settings in the mesh folder `{}`",
            self.mesh.display()
        );
        let data = format!("read the keys in the data folder `{}`", self.data.display());
        let risk = match (reaches_mesh, reaches_data) {
            (true, true) => format!("{mesh}, and {data}"),
            (true, false) => mesh,
            (false, true) => data,
            (false, false) => return None,
        };
        Some(format!("`{shown}`, so its callers may be able to {risk}"))
    }
}

/// The parts of a command's arguments that may be paths on this machine.
fn arguments(command: &[String]) -> Vec<String> {
    let is_uv = command
        .first()
        .is_some_and(|program| Path::new(program).ends_with("uv"));
    let mut found = Vec::new();
    for (before, argument) in command.iter().zip(command.iter().skip(1)) {
        let (flag, value) = match argument.split_once('=') {
            Some((flag, value)) if flag.starts_with('-') => (flag, value),
            _ => (before.as_str(), argument.as_str()),
        };
        match flag {
            // That is where its script is.
            "--directory" | "--project" if is_uv => {}
            // The path after the colon is the container's.
            "-v" | "--volume" => found.extend(value.split(':').take(1).map(str::to_owned)),
            "-c" => found.extend(value.split_whitespace().chain([value]).flat_map(parts)),
            _ => found.extend(parts(value)),
        }
    }
    found
}

/// The parts of the environment's values that may be paths, each with its source.
fn variables(program: &Program) -> Vec<(String, String)> {
    let lookup = |name: &str| std::env::var(name).ok();
    let mut found = Vec::new();
    for (name, value) in &program.env {
        let text = match value {
            _ if CODE_PATHS.contains(&name.as_str()) => None,
            EnvValue::Text(text) => expand(text, lookup).ok(),
            EnvValue::Env { env } => lookup(env),
            EnvValue::File { .. } => None,
        };
        let parts = text.as_deref().map(parts).unwrap_or_default();
        found.extend(
            parts
                .into_iter()
                .map(|part| (format!("the variable `{name}`"), part)),
        );
    }
    found
}

/// A value, and the items of it if it is a list or has the form of `--mount`.
fn parts(value: &str) -> Vec<String> {
    let is_target = |item: &&str| {
        ["dst=", "destination=", "target="]
            .iter()
            .any(|key| item.starts_with(key))
    };
    let items = value.split([',', ';']).filter(|item| !is_target(item));
    let items = items.flat_map(|item| item.split([':', '=']));
    let items = items.map(|item| item.trim_matches(['"', '\'', '[', ']', ' ']));
    // What remains of a URL is its host, unless it is a file's.
    let items = items.filter(|item| !item.starts_with("//") || item.starts_with("///"));
    items.chain([value]).map(str::to_owned).collect()
}

/// Resolves `..` and symbolic links, as far as the path exists.
fn resolved(path: &Path) -> PathBuf {
    let of_parent = || Some(resolved(path.parent()?).join(path.file_name()?));
    path.canonicalize()
        .ok()
        .or_else(of_parent)
        .unwrap_or_else(|| path.to_owned())
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;

    /// A program in mesh.yaml, and what its warning names. `HOME` has `mesh`, `data` and `files`.
    const CASES: &str = r#"
        mesh | command: [server, HOME]
        data | command: [server, HOME]
        mesh | command: [server, /]
        mesh | command: [server, HOME/files, HOME/mesh/]
        mesh | command: [server, HOME/mesh/policies]
        mesh | command: [server, HOME/mesh/policies/new.cedar]
        mesh | command: [server, HOME/mesh/mesh.yaml]
        data | command: [server, HOME/data/identity]
        mesh | command: [server, .]
        mesh | command: [server, policies]
        mesh | command: [server, ..], cwd: ../files
        mesh | command: [server, ../mesh], cwd: HOME/files
        mesh | command: [server, "~"]
        data | command: [server, "~/data"]
        mesh | command: [server, --root=HOME/mesh]
        mesh | command: [server, "--roots=HOME/files,HOME/mesh"]
        mesh | command: [server, "file://HOME/mesh"]
        mesh | command: [server, HOME/files/link]
        mesh | command: [docker, run, -v, "HOME/mesh:/x:rw", image]
        mesh | command: [docker, run, --mount, "type=bind,src=HOME/mesh,dst=/x", image]
        mesh | command: [sh, -c, "exec server '$HOME/mesh'"]
        mesh | command: [server], env: {ROOTS: "HOME/files:HOME/mesh"}
        mesh | command: [server], cwd: HOME
        mesh | command: [python, HOME/server.py], cwd: policies
        data | command: [server], cwd: HOME/data
        none | command: [npx, -y, "@scope/server"]
        none | command: [server, HOME/files]
        none | command: [server, HOME/files], cwd: HOME
        none | command: [server, HOME/mesh-files, HOME/mesh/notes.json]
        none | command: [server, "https://tickets.example/", ""]
        none | command: [python, server.py]
        none | command: [python, server.py], cwd: HOME
        none | command: [python, HOME/mesh/server.py], cwd: .
        none | command: [python, HOME/mesh/agents/server.py]
        none | command: [python, -m, server], env: {PYTHONPATH: HOME/mesh}
        none | command: [uv, --directory, HOME/mesh, run, server.py]
        none | command: [docker, run, -v, "HOME/files:HOME", image]
        none | command: [docker, run, --mount, "type=bind,src=HOME/files,dst=HOME", image]
    "#;

    #[test]
    fn a_program_is_reported_if_it_is_given_a_folder_of_the_mesh() {
        let scratch = tempfile::tempdir().unwrap();
        let home = scratch.path();
        for folder in [
            "mesh/policies",
            "mesh/agents",
            "mesh-files",
            "data/identity",
            "files",
        ] {
            std::fs::create_dir_all(home.join(folder)).unwrap();
        }
        for script in ["server.py", "mesh/server.py", "mesh/agents/server.py"] {
            std::fs::write(home.join(script), "").unwrap();
        }
        let mesh = &home.join("mesh");
        let data = &home.join("data");
        std::os::unix::fs::symlink(mesh, home.join("files/link")).unwrap();
        let environment = &Environment {
            home: Some(home.into()),
            current_dir: home.join("files"),
            ..Environment::default()
        };
        for case in CASES.trim().lines() {
            let (expected, server) = case.trim().split_once(" | ").unwrap();
            let server = server.replace("HOME", home.to_str().unwrap());
            let server = server.replace(&format!("${}", home.display()), "$HOME");
            std::fs::write(
                mesh.join(MESH_FILE),
                format!("mcp: {{files: {{{server}}}}}"),
            )
            .unwrap();
            let cards = crate::folder::read(mesh).unwrap().cards;
            let warnings = Folders {
                mesh,
                data,
                environment,
            }
            .warnings(&cards)
            .concat();
            match expected {
                "none" => assert_eq!(warnings, "", "{case}"),
                _ => assert!(
                    warnings.contains(&format!("{expected} folder")),
                    "{case}: {warnings}"
                ),
            }
        }
    }
}
