//! Finds programs that are given the mesh folder or the data folder. Unless such a program is
//! confined, its callers could write themselves a policy, or read the mesh's keys.

use std::path::{Path, PathBuf};

use kgents_types::resources::secret_reference::is_added_value;
use kgents_types::resources::{AgentCard, EnvValue, Program};
use kgents_upstream::dial::programs::{Confinement, resolved, starts_container};
use kgents_upstream::dial::secret_file;
use kgents_upstream::dial::variables::expand;

use crate::command_paths::SHELLS;
use crate::folder::Card;
use crate::layout::{AGENTS, KINDS, MESH_FILE, endings, mesh_file};
use crate::paths::Environment;
use crate::walk::has_extension;

/// How to fix each warning.
pub const FIX: &str = "give the program only folders that are outside the mesh folder and the data \
    folder and contain neither, by absolute path; `--cwd` or `cwd` sets its working directory";
/// The entries of a mesh folder with secrets, besides the files that its settings name.
const SECRET_ENTRIES: [&str; 2] = ["secrets", ".git"];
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
        let warning = |(path, name, program): (&Path, String, Program)| {
            // `agents add` may write the folder in which it was run.
            let why = self.warning(&program, !path.starts_with(AGENTS))?;
            Some(format!("{}: `{name}`: {why}", path.display()))
        };
        programs(cards).filter_map(warning).collect()
    }

    /// Says how a program is given one of the folders, if it is, and what follows from that.
    pub fn warning(&self, program: &Program, is_cwd_chosen: bool) -> Option<String> {
        let confinement = Confinement::of_kernel();
        let refusal = self.exposure(program, false, confinement);
        if let Some((exposure, gap)) = refusal.zip(confinement.gap(program)) {
            return Some(format!(
                "{exposure}; the mesh refuses to start it, because {gap}"
            ));
        }
        let exposure = self.exposure(program, is_cwd_chosen, confinement)?;
        Some(match confinement.gap(program) {
            Some(gap) => format!("{exposure}, and {gap}"),
            None => format!(
                "{exposure}. The program cannot list that path, so a file server may not work at all"
            ),
        })
    }

    /// The paths in a program's arguments, except those that say where its code is.
    pub(crate) fn served(&self, program: &Program) -> Vec<PathBuf> {
        let texts = arguments(&program.command).into_iter();
        texts.filter_map(|text| self.path(&text, program)).collect()
    }

    /// The paths in a program's arguments and variables, and its `cwd`.
    pub(crate) fn given(&self, program: &Program) -> Vec<PathBuf> {
        let values = variables(program).into_iter().map(|(_, text)| text);
        // `arguments` leaves out the folder of a project, which its tool writes to.
        let whole = program.command.iter().skip(1).cloned();
        let texts = arguments(&program.command).into_iter();
        let texts = texts.chain(whole).chain(values).chain(program.cwd.clone());
        texts.filter_map(|text| self.path(&text, program)).collect()
    }

    /// Says how a program is given one of the folders, if it is. A working directory that only
    /// contains one counts if `is_cwd_chosen`: commands are often run in the home folder.
    pub(crate) fn exposure(
        &self,
        program: &Program,
        is_cwd_chosen: bool,
        confinement: Confinement,
    ) -> Option<String> {
        let path = |text: &str| self.path(text, program);
        let arguments = arguments(&program.command);
        let in_arguments = arguments
            .iter()
            .map(|text| ("an argument".to_owned(), text.clone()));
        for (source, text) in in_arguments.chain(variables(program)) {
            if let Some(what) = path(&text).and_then(|path| self.reach(&path)) {
                return Some(format!("{source} gives the program {what}"));
            }
        }
        // A container does not get the working directory of its client.
        let cwd = program
            .cwd
            .as_ref()
            .filter(|_| !starts_container(program))?;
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
            .filter_map(|text| path(text));
        let is_open = is_inside && confinement.gap(program).is_some();
        let counts = is_open || ((is_inside || is_cwd_chosen) && !named.any(explains_cwd));
        let what = self.reach(&cwd).filter(|_| counts)?;
        Some(format!("its working directory gives the program {what}"))
    }

    /// The path that a text names; `None` if it seems to be something else, such as a package, or
    /// is in the program's own folder.
    fn path(&self, text: &str, program: &Program) -> Option<PathBuf> {
        let cwd = || Some(self.mesh.join(program.cwd.as_ref()?));
        let mut parts = Path::new(text).iter();
        let path = match parts.next()?.to_str()? {
            "~" | "$HOME" | "${HOME}" => Path::new(self.environment.home.as_ref()?).join(parts),
            "$PWD" | "${PWD}" => cwd()?.join(parts),
            _ if Path::new(text).is_absolute() => text.into(),
            _ => cwd()?.join(text),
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
        let is_secret = |entry: &&str| path.starts_with(resolved(&self.mesh.join(entry)));
        let data = resolved(self.data);
        let shown = path.display();
        let reaches_mesh = resolved(&self.mesh.join(settings)).starts_with(path)
            || KINDS.iter().any(reaches_subfolder)
            || SECRET_ENTRIES.iter().any(is_secret);
        let reaches_data = data.starts_with(path) || path.starts_with(&data);
        let mesh = format!("the mesh folder `{}`", self.mesh.display());
        let data = format!("the data folder `{}`", self.data.display());
        let folders = match (reaches_mesh, reaches_data) {
            (true, true) => format!("{mesh} and {data}"),
            (true, false) => mesh,
            (false, true) => data,
            (false, false) => return None,
        };
        Some(format!("`{shown}`, and so files of {folders}"))
    }
}

/// The programs of a mesh folder's cards, each with its file and its server's name.
pub fn programs(cards: &[Card]) -> impl Iterator<Item = (&Path, String, Program)> {
    cards.iter().filter_map(|card| {
        let Card::File { path, json } = card else {
            return None;
        };
        let card: AgentCard = serde_json::from_str(json).ok()?;
        Some((path.as_path(), card.metadata.name, card.spec.program?))
    })
}

/// The parts of a command's arguments that may be paths on this machine.
fn arguments(command: &[String]) -> Vec<String> {
    let is_uv = command
        .first()
        .is_some_and(|program| Path::new(program).ends_with("uv"));
    let is_shell = |part: &String| SHELLS.iter().any(|shell| Path::new(part).ends_with(shell));
    let has_shell = command.iter().any(is_shell);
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
            // In another language, a `/` is rarely a path.
            "-c" if !has_shell && value.contains(char::is_whitespace) => {}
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
            // `agents add` keeps settings in such files too.
            EnvValue::File { file } if is_added_value(file) => secret_file(file).ok(),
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
        mesh | command: [server, .], cwd: .
        mesh | command: [server, secrets/key]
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
        none | command: [server, .]
        none | command: [server, HOME/files], cwd: HOME
        none | command: [server, HOME/mesh-files, HOME/mesh/notes.json]
        none | command: [server, "https://tickets.example/", ""]
        none | command: [python, server.py]
        none | command: [python, server.py], cwd: HOME
        none | command: [python, HOME/mesh/server.py]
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
            "mesh/secrets",
            "mesh-files",
            "data/identity",
            "files",
        ] {
            std::fs::create_dir_all(home.join(folder)).unwrap();
        }
        for script in [
            "server.py",
            "mesh/server.py",
            "mesh/agents/server.py",
            "mesh/secrets/key",
        ] {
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
