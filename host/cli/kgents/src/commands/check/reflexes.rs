//! Checks the mesh folder's reflexes: YAML sources must be valid and compiled components must
//! load. A running mesh, which has also run their examples, adds the problems it found.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kgents_engine::reflexes::{Error, ReflexConfig, ReflexEngine};
use kgents_reflex_compiler::{Checked, Mistake};
use kgents_types::error_chain;
use serde::Deserialize;

use super::Finding;
use crate::client::Mesh;
use crate::config::folder::{self, RuleFile};

pub(super) const SUBJECT: &str = "reflexes";
const FIX: &str = "correct the file; until then the mesh keeps its last valid version, or refuses the calls that it guards";
pub(super) const TOOLCHAIN_FIX: &str = "install Rust and run `rustup target add wasm32-unknown-unknown`, or replace the file \
    with the .wasm that `kgents reflex build FILE` writes on another machine";
pub(super) const APPLICATION_FIX: &str = "start or correct the application at that URL, or remove it from `reflexes.elsewhere` in mesh.yaml";

/// How long to wait for the mesh to compile a rule that was just saved, and how often to ask.
const LOADING_WAIT_MAX: Duration = Duration::from_secs(30);
const LOADING_POLL: Duration = Duration::from_millis(100);

/// The admin listener's `/reflexes` response.
#[derive(Deserialize)]
struct ReflexStatus {
    /// Errors in reflex files.
    problems: Vec<String>,
    /// Errors of deployed reflexes.
    #[serde(rename = "troubles")]
    runtime_errors: Vec<String>,
    /// Recent reads of missing values. Older meshes omit this field.
    #[serde(default)]
    faults: Vec<String>,
    /// Errors of the remote reflex applications in mesh.yaml.
    #[serde(rename = "elsewhere")]
    remote_errors: Vec<String>,
    /// Whether a saved rule has neither loaded nor failed yet. Older meshes omit this field.
    #[serde(default, rename = "loading")]
    is_loading: bool,
}

/// The engine for compiled reflexes, created when the first one is found.
type Engine = LazyCell<Result<ReflexEngine, Error>>;

/// Checks the mesh folder's reflex files without compiling them. If the mesh `is_running`,
/// compiled components and duplicate names are skipped, because the mesh reports those. Returns
/// the findings and the paths of the invalid files.
pub fn in_folder(mesh_dir: &Path, is_running: bool) -> (Vec<Finding>, Vec<PathBuf>) {
    let mut files = match folder::read_rules(mesh_dir) {
        Ok(files) => files,
        Err(problems) => {
            return (
                vec![Finding::fail(SUBJECT, problems.to_string(), FIX)],
                Vec::new(),
            );
        }
    };
    files.retain(|file| !(is_running && file.is_component && file.read.is_ok()));
    let engine = Engine::new(|| ReflexEngine::new(ReflexConfig::default()));
    let mut found = Vec::new();
    let mut invalid_files = Vec::new();
    let mut named = Vec::new();
    for file in &files {
        match name(file, &engine) {
            Ok(name) => named.push((name, file.path.as_path())),
            Err(why) => {
                found.push(wrong(&file.path, &why));
                invalid_files.push(file.path.clone());
            }
        }
    }
    if !is_running {
        found.extend(duplicate_names(named));
    }
    if found.is_empty() && !files.is_empty() {
        let count = super::files::counted(files.len(), "file");
        found.push(Finding::ok(SUBJECT, format!("{count}, no errors")));
    }
    (found, invalid_files)
}

/// Validates a file and returns its reflex's name.
fn name(file: &RuleFile, engine: &Engine) -> Result<String, String> {
    let bytes = file.read.as_ref().map_err(String::clone)?;
    if file.is_component {
        let engine = LazyCell::force(engine).as_ref();
        let engine = engine.map_err(ToString::to_string)?;
        let reflex = engine
            .load(bytes, None)
            .map_err(|error| error.to_string())?;
        return Ok(reflex.manifest().name.clone());
    }
    let lines = |mistakes: Vec<Mistake>| {
        let lines = mistakes.iter().map(ToString::to_string);
        lines.collect::<Vec<_>>().join("\n")
    };
    Ok(checked(bytes).map_err(lines)?.manifest.name)
}

/// Reports each file that reuses the reflex name of an earlier file.
fn duplicate_names(named: Vec<(String, &Path)>) -> Vec<Finding> {
    let mut first_paths = BTreeMap::new();
    let mut found = Vec::new();
    for (name, path) in named {
        match first_paths.entry(name) {
            Entry::Vacant(free) => {
                free.insert(path);
            }
            Entry::Occupied(held) => {
                let why = format!(
                    "`{}` is already defined in {}",
                    held.key(),
                    held.get().display()
                );
                found.push(wrong(path, &why));
            }
        }
    }
    found
}

fn wrong(path: &Path, why: &str) -> Finding {
    Finding::fail(SUBJECT, format!("{}: {why}", path.display()), FIX)
}

pub(super) fn checked(bytes: &[u8]) -> Result<Checked, Vec<Mistake>> {
    kgents_reflex_compiler::check(
        kgents_reflex_compiler::text(bytes).map_err(|mistake| vec![mistake])?,
    )
}

/// Reports the running mesh's reflex problems, except those in `invalid_files`, which are already
/// reported.
pub async fn in_running_mesh(mesh: &Mesh, invalid_files: &[PathBuf]) -> Vec<Finding> {
    match settled_status(mesh).await {
        Ok(status) => found(status, invalid_files),
        Err(why) => {
            let message = format!("cannot get the active reflexes: {why}");
            let fix = "check that the `admin` address in mesh.yaml is reachable";
            vec![Finding::warn(SUBJECT, message, fix)]
        }
    }
}

/// Gets the mesh's status once it has loaded the saved rules, or the wait has timed out.
async fn settled_status(mesh: &Mesh) -> Result<ReflexStatus, String> {
    let started = Instant::now();
    loop {
        let page = mesh.admin("/reflexes").await;
        let page = page.map_err(|error| error_chain(&error))?;
        let status: ReflexStatus =
            serde_json::from_str(&page).map_err(|error| error.to_string())?;
        if !status.is_loading || started.elapsed() > LOADING_WAIT_MAX {
            return Ok(status);
        }
        tokio::time::sleep(LOADING_POLL).await;
    }
}

fn found(status: ReflexStatus, invalid_files: &[PathBuf]) -> Vec<Finding> {
    let known: Vec<String> = invalid_files
        .iter()
        .map(|path| format!("{}: ", path.display()))
        .collect();
    let mut files = status.problems;
    files.retain(|problem| !known.iter().any(|file| problem.starts_with(file)));
    // Every error about a missing or old compiler names rustup.
    let (unbuilt, files): (Vec<_>, _) = files.into_iter().partition(|it| it.contains("rustup"));
    let wrong = [
        (files, FIX),
        (unbuilt, TOOLCHAIN_FIX),
        (
            status.runtime_errors,
            "`kgents reflex explain NAME` shows its recent runs; correct the reflex and save it \
             again",
        ),
        (status.remote_errors, APPLICATION_FIX),
    ];
    let wrong = wrong.into_iter().filter(|(lines, _)| !lines.is_empty());
    let wrong = wrong.map(|(lines, fix)| Finding::fail(SUBJECT, lines.join("\n"), fix));
    // Only a warning, because one unusual request can cause a fault.
    let faults = (!status.faults.is_empty()).then(|| {
        let fix =
            "make the reflex check that the value exists before reading it, then save it again";
        Finding::warn(SUBJECT, status.faults.join("\n"), fix)
    });
    let loading = status.is_loading.then(|| {
        let fix = "wait, and check again; `kgents reflex list` names it";
        Finding::warn(SUBJECT, "a saved rule is still being compiled", fix)
    });
    wrong.chain(faults).chain(loading).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_engine::reflexes::{Manifest, shell};

    /// A reflex that comes with the mesh.
    const SHIPPED: &[u8] =
        kgents_mesh::reflexes::built_in(kgents_config::mesh_file::Shipped::RouteByRule).0;
    /// A module that imports `b` of `a`, a function.
    const IMPORTS: &[u8] = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x02\x07\x01\x01a\x01b\0\0";

    #[test]
    fn a_running_mesh_without_rustc_is_told_to_install_it() {
        let status = ReflexStatus {
            problems: vec![format!(
                "a.yaml: {}",
                kgents_reflex_compiler::build::Error::NoRustc
            )],
            runtime_errors: Vec::new(),
            faults: Vec::new(),
            remote_errors: Vec::new(),
            is_loading: false,
        };
        let findings = found(status, &[]);
        assert_eq!(findings.len(), 1);
        assert_eq!(findings[0].fix.as_deref(), Some(TOOLCHAIN_FIX));
    }

    #[test]
    fn runtime_and_remote_errors_are_reported_with_file_errors() {
        let status = || ReflexStatus {
            problems: vec!["a.yaml: why".into(), "b.wasm: no component".into()],
            runtime_errors: vec!["`b`: stopped".into(), "`c`: taken back".into()],
            faults: vec!["`e`: no such key".into()],
            remote_errors: vec!["http://d.example: refused".into()],
            is_loading: false,
        };
        let messages = |invalid_files: &[PathBuf]| {
            let findings = found(status(), invalid_files).into_iter();
            findings.map(|one| one.message).collect::<Vec<_>>()
        };
        let others = [
            "`b`: stopped\n`c`: taken back",
            "http://d.example: refused",
            "`e`: no such key",
        ];
        assert_eq!(messages(&[])[0], "a.yaml: why\nb.wasm: no component");
        assert_eq!(messages(&[])[1..], others);
        // A file that is already reported does not hide the others.
        assert_eq!(messages(&["a.yaml".into()])[0], "b.wasm: no component");
        assert_eq!(messages(&["a.yaml".into(), "b.wasm".into()]), others);
    }

    #[test]
    fn invalid_files_are_reported_without_a_mesh() {
        let dir = tempfile::tempdir().unwrap();
        let rules = dir.path().join(folder::REFLEXES);
        std::fs::create_dir(&rules).unwrap();
        let write = |name: &str, bytes: &[u8]| std::fs::write(rules.join(name), bytes).unwrap();
        assert_eq!(in_folder(dir.path(), false), (Vec::new(), Vec::new()));
        write("a.wasm", SHIPPED);
        write(
            "b.yaml",
            include_bytes!("../../../../../../reflexes/heartbeat.yaml"),
        );
        let (found, invalid_files) = in_folder(dir.path(), false);
        assert_eq!(found[0].message, "2 files, no errors");
        assert!(invalid_files.is_empty());

        let mut imports = shell::around(IMPORTS);
        Manifest::read(SHIPPED).unwrap().add(&mut imports);
        write("c.wasm", &imports);
        write("d.wasm", b"garbage");
        write("e.wasm", SHIPPED);
        write("f.yaml", b"a: 1");
        let (found, invalid_files) = in_folder(dir.path(), false);
        let reports = |name: &str, why: &str| {
            let line = format!("reflexes/{name}: {why}");
            found.iter().any(|one| one.message.starts_with(&line))
        };
        assert!(
            reports("c.wasm", "reflex `route-by-rule` imports `b`"),
            "{found:?}"
        );
        assert!(
            reports("d.wasm", "not a WebAssembly component"),
            "{found:?}"
        );
        assert!(
            reports(
                "e.wasm",
                "`route-by-rule` is already defined in reflexes/a.wasm"
            ),
            "{found:?}"
        );
        assert!(reports("f.yaml", ""), "{found:?}");
        let invalid_files: Vec<String> = invalid_files
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        assert_eq!(
            invalid_files,
            ["reflexes/c.wasm", "reflexes/d.wasm", "reflexes/f.yaml"]
        );
        assert_eq!(found.len(), 4, "{found:?}");
        // With a running mesh, only the YAML file is checked here.
        let (found, _) = in_folder(dir.path(), true);
        assert_eq!(found.len(), 1, "{found:?}");
    }
}
