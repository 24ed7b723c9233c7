//! Decides which files a program may use. Landlock can only allow, so the rules name everything
//! beside the protected paths.

use std::path::{Path, PathBuf};

use kgents_types::resources::Program;

/// Begins the name of each process's folder in the system's temporary folder.
pub(super) const TEMPORARY_PREFIX: &str = "kgents-mcp-";

/// Knows the layout of the mesh's own files.
pub trait FilePolicy: Send + Sync {
    /// The paths that matter for `program`. Blocks.
    fn paths(&self, program: &Program) -> ProgramPaths;
}

/// The paths that matter for one program. All are absolute.
#[derive(Clone, Debug, Default)]
pub struct ProgramPaths {
    /// The program may neither read nor write these, whether or not they exist.
    pub protected: Vec<PathBuf>,
    /// The program may read the rest of this folder, and write only the parts that it is given.
    pub mesh_dir: Option<PathBuf>,
    /// The paths in its arguments and variables, and its `cwd`.
    pub given: Vec<PathBuf>,
    /// The paths in its arguments that it is to serve. A client's roots must lie in them.
    pub served: Vec<PathBuf>,
    /// Its script, which it does not need to write.
    pub script: Option<PathBuf>,
    /// The files in protected folders that it may read.
    pub readable: Vec<PathBuf>,
    /// How it is given one of the mesh's folders, if it is.
    pub exposure: Option<String>,
}

/// The files and folders that a process may use, each with everything below it.
#[derive(Debug, Default)]
pub(super) struct Rules {
    pub writable: Vec<PathBuf>,
    pub readable: Vec<PathBuf>,
}

/// Paths that no rule may cover.
pub(super) struct Blocked(Vec<PathBuf>);

/// How much of a path is blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    None,
    /// A folder that contains a blocked path. A rule for it would be inherited.
    Part,
    All,
}

impl Blocked {
    /// Blocks the paths, and the targets of those that are symbolic links.
    pub fn new<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Self {
        let mut blocked = Vec::new();
        for path in paths {
            // Otherwise a program could point a link elsewhere.
            let link = path.parent().zip(path.file_name());
            blocked.extend(link.map(|(parent, name)| resolved(parent).join(name)));
            blocked.push(resolved(path));
        }
        blocked.sort();
        blocked.dedup();
        Self(blocked)
    }

    /// `path` has no symbolic links in its parents.
    pub fn coverage(&self, path: &Path) -> Coverage {
        if self.0.iter().any(|blocked| path.starts_with(blocked)) {
            Coverage::All
        } else if self.0.iter().any(|blocked| blocked.starts_with(path)) {
            Coverage::Part
        } else {
            Coverage::None
        }
    }

    /// The fewest paths that cover all of `path` that exists and is not blocked.
    fn rest_of(&self, path: &Path) -> Vec<PathBuf> {
        match self.coverage(path) {
            Coverage::None => vec![path.to_owned()],
            Coverage::All => Vec::new(),
            // A link's target is judged in its own place.
            Coverage::Part => entries(path)
                .filter(|entry| !entry.is_symlink() && !is_of_a_process(entry))
                .flat_map(|entry| self.rest_of(&entry))
                .collect(),
        }
    }
}

impl ProgramPaths {
    /// What a program may not write, unless it is given a part of it.
    pub(super) fn unwritable(&self) -> Blocked {
        Blocked::new(self.protected.iter().chain(&self.mesh_dir))
    }

    /// The rules for a process that has the folders `own`.
    pub(super) fn rules(&self, own: &[&Path]) -> Rules {
        let protected = Blocked::new(&self.protected);
        let mut rules = Rules {
            writable: self.unwritable().rest_of(Path::new("/")),
            readable: self.readable.clone(),
        };
        rules.writable.extend(own.iter().map(|own| resolved(own)));
        let Some(mesh_dir) = self.mesh_dir.as_deref().map(resolved) else {
            return rules;
        };
        rules.readable.extend(protected.rest_of(&mesh_dir));
        for path in &self.given {
            if Some(path) == self.script.as_ref() {
                continue;
            }
            // A program creates or replaces a file through its folder.
            let folder = path.parent().filter(|parent| *parent != mesh_dir);
            let path = folder.filter(|_| !path.is_dir()).unwrap_or(path);
            if path.starts_with(&mesh_dir) && path != mesh_dir {
                rules.writable.extend(protected.rest_of(path));
            }
        }
        rules
    }
}

/// The entries of a folder; none if it cannot be listed, so that they get no rule.
pub(super) fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn is_of_a_process(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.starts_with(TEMPORARY_PREFIX))
}

/// Resolves `..` and symbolic links, as far as the path exists.
pub fn resolved(path: &Path) -> PathBuf {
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

    #[test]
    fn the_rules_cover_everything_but_the_protected_paths() {
        let scratch = tempfile::tempdir().unwrap();
        let home = resolved(scratch.path());
        let files = [
            ("data/identity/key", "none"),
            ("data/programs/ada/note", "write"),
            ("data/programs/bob/note", "none"),
            ("mesh/secrets/key", "none"),
            ("mesh/server.py", "read"),
            ("mesh/lib/module.py", "read"),
            ("mesh/notes/graph.json", "write"),
            ("mesh/notes/other", "write"),
            ("mesh/state.json", "write"),
            ("vault/linked", "none"),
            ("vault/other", "write"),
            ("kgents-mcp-1/note", "none"),
            ("files/note", "write"),
        ];
        for (file, _) in files {
            std::fs::create_dir_all(home.join(file).parent().unwrap()).unwrap();
            std::fs::write(home.join(file), "").unwrap();
        }
        let link = |target, link| std::os::unix::fs::symlink(home.join(target), home.join(link));
        link("vault/linked", "mesh/secrets/linked").unwrap();
        link("data", "shortcut").unwrap();
        link("files", "mesh/files").unwrap();
        let all = |names: &[&str]| names.iter().map(|name| home.join(name)).collect();
        let paths = ProgramPaths {
            protected: all(&[
                "data",
                "mesh/secrets",
                "mesh/secrets/linked",
                "mesh/policies",
            ]),
            mesh_dir: Some(home.join("mesh")),
            given: all(&[
                "mesh",
                "mesh/server.py",
                "mesh/notes/graph.json",
                "mesh/state.json",
                "mesh/secrets/key",
                "data",
            ]),
            script: Some(home.join("mesh/server.py")),
            ..ProgramPaths::default()
        };
        let rules = paths.rules(&[&home.join("data/programs/ada")]);
        let new = [("mesh/policies/new.cedar", "none"), ("mesh/new", "none")];
        for (file, expected) in files.into_iter().chain(new) {
            let covers = |rules: &[PathBuf]| {
                let mut rules = rules.iter();
                rules.any(|rule| home.join(file).starts_with(resolved(rule)))
            };
            let found = match (covers(&rules.writable), covers(&rules.readable)) {
                (true, _) => "write",
                (false, true) => "read",
                (false, false) => "none",
            };
            assert_eq!(found, expected, "{file}");
        }
    }
}
