//! Checks that valid reflexes can take effect: that they compile on this machine, pass their
//! examples, can fire, and name agents and models that exist.

use std::path::{Path, PathBuf};

use kgents_engine::reflexes::{Manifest, ReflexConfig, ReflexEngine};
use kgents_mesh::reflexes::{KnownNames, UNKNOWN_NAME_FIX};
use kgents_reflex_compiler::Checked;
use kgents_reflex_compiler::build::{Builder, Error};
use kgents_reflex_compiler::examples::prove;
use kgents_types::error_chain;

use super::Finding;
use super::reflexes::{SUBJECT, TOOLCHAIN_FIX, checked};
use crate::config::Config;
use crate::config::folder::{self, RuleFile};

/// The build cache in the data folder, shared with the mesh.
const CACHE: &str = "reflexes/built";
const UNREADY: &str = "a mesh that starts without it is not ready, and refuses the calls it guards";

/// The compiler's warnings about the folder's rules.
pub fn warnings(mesh_dir: &Path) -> Vec<Finding> {
    let files = folder::read_rules(mesh_dir).unwrap_or_default();
    let mut found = Vec::new();
    for (file, rule) in valid_rules(&files) {
        let path = file.path.display();
        let name = &rule.manifest.name;
        found.extend(rule.warnings.iter().map(|warning| {
            let fix = "change the rule, unless this is intended";
            Finding::warn(SUBJECT, format!("`{name}` in {path}: {warning}"), fix)
        }));
    }
    found
}

/// Finds what a running mesh would report by itself. Blocks while rules are compiled.
pub fn before_start(mesh_dir: &Path, data_dir: &Path, config: Option<&Config>) -> Vec<Finding> {
    let files = folder::read_rules(mesh_dir).unwrap_or_default();
    let rules = valid_rules(&files);
    let runtime_dir = config.and_then(|config| config.reflex_runtime_dir.clone());
    let mut found = build_all(&rules, data_dir, runtime_dir).unwrap_or_else(|error| {
        let message = format!("cannot compile reflexes: {error}");
        vec![Finding::fail(
            SUBJECT,
            message,
            "fix the cause and check again",
        )]
    });
    let Some(config) = config else {
        return found;
    };
    let compiled = files.iter().filter(|file| file.is_component);
    let compiled = compiled.filter_map(|file| Manifest::read(file.read.as_ref().ok()?).ok());
    let mut manifests: Vec<Manifest> = compiled.collect();
    manifests.extend(rules.into_iter().map(|(_, rule)| rule.manifest));
    for url in config.mesh.reflexes.elsewhere.iter().map(|url| url.get()) {
        match kgents_mesh::probe_application(url) {
            Ok(listed) => manifests.extend(listed),
            Err(error) => found.push(Finding::fail(
                SUBJECT,
                format!(
                    "{url}: {}\nuntil it has answered once, the mesh refuses all calls",
                    error_chain(&error)
                ),
                super::reflexes::APPLICATION_FIX,
            )),
        }
    }
    let stored = super::stored_agents::names(data_dir);
    let unknown = KnownNames::in_folder(config, stored).unknown(&files, &manifests);
    let warn = |message| Finding::warn(SUBJECT, message, UNKNOWN_NAME_FIX);
    found.extend(unknown.into_iter().map(warn));
    found
}

fn valid_rules(files: &[RuleFile]) -> Vec<(&RuleFile, Checked)> {
    let sources = files.iter().filter(|file| !file.is_component);
    let valid = sources.filter_map(|file| Some((file, checked(file.read.as_ref().ok()?).ok()?)));
    valid.collect()
}

/// Compiles the rules and runs their examples. A cached build needs no rustc.
fn build_all(
    rules: &[(&RuleFile, Checked)],
    data_dir: &Path,
    runtime_dir: Option<PathBuf>,
) -> anyhow::Result<Vec<Finding>> {
    if rules.is_empty() {
        return Ok(Vec::new());
    }
    // A check does not create the data folder.
    let scratch = (!data_dir.is_dir()).then(tempfile::tempdir).transpose()?;
    let folder = scratch.as_ref().map_or(data_dir, |scratch| scratch.path());
    let builder = Builder::new(folder.join(CACHE)).share_runtime(runtime_dir);
    let engine = ReflexEngine::new(ReflexConfig::default())?;
    let mut found = Vec::new();
    for (file, rule) in rules {
        let (why, fix) = match builder.build(&rule.program, &rule.manifest) {
            Ok(built) => {
                let failed = prove(&engine.load(&built.component, None)?, &rule.examples);
                let Some(first) = failed.first() else {
                    continue;
                };
                let why = format!(
                    "line {}: example `{}`: {}",
                    first.line, first.name, first.reason
                );
                (
                    why,
                    "correct the rule or the example; `kgents reflex test FILE` shows more",
                )
            }
            Err(error) => (error.to_string(), build_fix(&error)),
        };
        let mut message = format!("{}: {why}", file.path.display());
        if rule.manifest.is_guard() {
            message = format!("{message}\n{UNREADY}");
        }
        found.push(Finding::fail(SUBJECT, message, fix));
    }
    Ok(found)
}

const fn build_fix(error: &Error) -> &'static str {
    match error {
        Error::NoRustc | Error::OldRustc { .. } | Error::NoTarget { .. } => TOOLCHAIN_FIX,
        _ => "fix the cause, and run `kgents reflex test FILE`",
    }
}
