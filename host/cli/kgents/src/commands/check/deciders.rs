//! Checks `deciders` in mesh.yaml: remote deciders must be reachable, and replacements must load and
//! pass their contract cases.

use std::path::{Path, PathBuf};

use kgents_engine::deciders::policy::Source;
use kgents_engine::{Deciders, Replaceable};
use kgents_mesh::deciders::{DeciderComponent, RemoteDecider};
use kgents_types::error_chain;

use super::contract::{self, Case, Failed, Violation};
use super::files::Folder;
use super::{Finding, Level};
use crate::cli::DeciderFile;
use crate::commands::Context;
use crate::commands::replacements::install;
use crate::config::MeshFile;
use crate::config::deciders::{DECIDERS, DecidersFile, FOLDER};
use crate::config::walk::{files_below, has_extension};
use crate::up;

const SUBJECT: &str = "deciders";

/// Probes the remote deciders. Returns `None` if the mesh uses its embedded ones.
pub fn remote(folder: &Folder) -> Option<Finding> {
    let mut urls = Vec::new();
    for (name, url) in folder.config.mesh.deciders.as_ref()?.urls() {
        if let Err(error) = RemoteDecider::new(name, url).and_then(|remote| remote.probe()) {
            return Some(Finding::fail(
                SUBJECT,
                format!(
                    "cannot call the remote decider `{name}` at {url}: {}",
                    error_chain(&error)
                ),
                format!(
                    "start the component `{name}` or `decide` at that URL, or remove `deciders` \
                     from mesh.yaml"
                ),
            ));
        }
        urls.push(url);
    }
    urls.dedup();
    let message = format!("the remote deciders at {} are reachable", urls.join(", "));
    (!urls.is_empty()).then(|| Finding::ok(SUBJECT, message))
}

/// Loads and tests each file of `--decider`, and the other replacements in mesh.yaml. Blocks.
pub fn replacements(
    given: &[DeciderFile],
    folder: Option<&Folder>,
    context: &Context,
) -> Vec<Finding> {
    let mut candidates = Vec::new();
    for DeciderFile { name, file } in given {
        let component = DeciderComponent::of_file(&context.environment.current_dir, file);
        candidates.push((*name, format!("--decider {name}"), component));
    }
    let config = folder.map(|folder| &folder.config);
    let in_folder = config.and_then(|config| Some((config.mesh_dir.as_deref()?, &config.mesh)));
    let mut findings = Vec::new();
    if let Some((dir, mesh)) = in_folder {
        for (name, _) in DECIDERS {
            if given.iter().all(|given| given.name != name)
                && let Some(component) = DeciderComponent::of_folder(dir, mesh, name).transpose()
            {
                candidates.push((name, format!("deciders.{name}"), component));
            }
        }
        findings.extend(unused(dir, mesh, given, context));
    }
    if candidates.is_empty() {
        return findings;
    }
    let deciders = match kgents_mesh::deciders::for_command() {
        Ok(deciders) => deciders,
        Err(error) => {
            return vec![Finding::fail(
                SUBJECT,
                error.to_string(),
                "reinstall kgents",
            )];
        }
    };
    let policies = config.map_or_else(Vec::new, |config| up::sources(&config.policies));
    for (name, key, component) in candidates {
        match component {
            Ok(component) => {
                let candidate = Candidate {
                    name,
                    key,
                    component,
                };
                findings.extend(candidate.test(&deciders, &policies, context));
            }
            Err(error) => findings.push(Finding::fail(
                SUBJECT,
                format!("`{key}`: {error:#}"),
                "correct the path or the reference",
            )),
        }
    }
    findings
}

struct Candidate {
    /// The decider that it replaces.
    name: &'static str,
    /// The flag or the key of mesh.yaml that names it.
    key: String,
    component: DeciderComponent,
}

impl Candidate {
    fn test(&self, deciders: &Deciders, policies: &[Source], context: &Context) -> Vec<Finding> {
        let Self {
            name,
            key,
            component,
        } = self;
        let Some(decider) = deciders.all().into_iter().find(|one| one.name() == *name) else {
            return Vec::new();
        };
        if let Err(failure) = install(component, decider, context) {
            let fix = format!(
                "build a component that exports an interface of wit/{name} and imports nothing; \
                 in Rust, use the target wasm32-unknown-unknown"
            );
            let message = format!("`{key}`: {}", failure.message);
            return vec![Finding::fail(SUBJECT, message, fix)];
        }
        let report = contract::run(deciders, decider, policies);
        let passed = report.cases - report.failed.len();
        let summary = format!(
            "`{key}`: `{}` passed {passed} of {} contract cases\nsha256:{}\n{}",
            component.source,
            report.cases,
            decider.digest(),
            interfaces(decider),
        );
        let mut findings = Vec::from_iter(report.failed.iter().map(|failed| self.finding(failed)));
        if findings.iter().all(|finding| finding.level != Level::Fail) {
            findings.insert(0, Finding::ok(SUBJECT, summary));
        } else {
            let fix = "do not use this file until the cases below pass";
            findings.insert(0, Finding::fail(SUBJECT, summary, fix));
        }
        findings
    }

    fn finding(&self, failed: &Failed) -> Finding {
        let Case {
            interface, name, ..
        } = failed.case;
        let message = format!(
            "`{}` fails the case \"{name}\" at input size {}: {}",
            self.component.source, failed.size, failed.violation
        );
        if matches!(failed.violation, Violation::Unusual(_)) {
            Finding::warn(SUBJECT, message, "correct it, unless this is intended")
        } else {
            let fix = format!("see the interface `{interface}` in wit/{}", self.name);
            Finding::fail(SUBJECT, message, fix)
        }
    }
}

/// Says which interfaces a replacement takes over.
fn interfaces(decider: &dyn Replaceable) -> String {
    let names = |are_replaced: bool| {
        let mut interfaces = decider.interfaces();
        interfaces.retain(|(_, is_replaced)| *is_replaced == are_replaced);
        Vec::from_iter(interfaces.into_iter().map(|(name, _)| name)).join(", ")
    };
    match names(false).as_str() {
        "" => format!("replaces {}", names(true)),
        built_in => format!("replaces {}; built in: {built_in}", names(true)),
    }
}

/// Warns of each component in `deciders/` that neither mesh.yaml nor `--decider` names.
fn unused(dir: &Path, mesh: &MeshFile, given: &[DeciderFile], context: &Context) -> Vec<Finding> {
    let configured = mesh.deciders.iter().flat_map(DecidersFile::replacements);
    let configured = configured.filter_map(|(_, source)| Some(dir.join(source.file()?)));
    let current_dir = &context.environment.current_dir;
    let named = configured.chain(given.iter().map(|given| current_dir.join(&given.file)));
    let named: Vec<PathBuf> = named.filter_map(|file| file.canonicalize().ok()).collect();
    let folder = dir.join(FOLDER);
    let is_unused = |file: &PathBuf| {
        let path = folder.join(file).canonicalize();
        has_extension(file, &["wasm"]) && path.is_ok_and(|path| !named.contains(&path))
    };
    let warning = |file: PathBuf| {
        let message = format!("`{FOLDER}/{}` is not in use", file.display());
        Finding::warn(
            SUBJECT,
            message,
            "name it under `deciders` in mesh.yaml, or delete it",
        )
    };
    // The folder is optional. A decider's source crate may be in it, with its build output.
    let files = files_below(&folder, |_| false).unwrap_or_default();
    files.into_iter().filter(is_unused).map(warning).collect()
}
