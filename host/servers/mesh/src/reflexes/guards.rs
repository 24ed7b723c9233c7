//! Reports the rules of the mesh folder that did not load, and refuses the calls of those that are
//! guards. The result depends only on the files and their last good versions, so a restart does not
//! change it.

use std::sync::atomic::Ordering;

use kgents_config::folder::{self, RuleFile};
use kgents_engine::reflexes::Manifest;
use kgents_reflex_host::reflexes::{FailedLoad, GuardedCalls, MissingCause, MissingGuard};

use super::files::{Files, name};
use super::references::spec;
use super::{ReflexLoader, SOURCE};

impl ReflexLoader {
    /// Replaces the folder's failed rules, and the placeholders of the guards among them.
    pub(super) fn report_failures(
        &self,
        read: &[RuleFile],
        files: &Files,
        listing_error: Option<String>,
    ) {
        let mut failed = Vec::new();
        let mut missing = Vec::new();
        let mut report = |failure: FailedLoad, calls: Option<GuardedCalls>, cause| {
            missing.extend(calls.map(|calls| MissingGuard {
                name: failure.name.clone(),
                calls,
                reason: failure.reason.clone(),
                cause,
                is_of_tenant: false,
            }));
            failed.push(failure);
        };
        if let Some(reason) = listing_error {
            let failure = FailedLoad {
                name: folder::REFLEXES.to_owned(),
                reason,
                has_active_version: false,
                is_of_tenant: false,
            };
            report(failure, Some(GuardedCalls::all()), MissingCause::Other);
        }
        for file in read {
            let state = files.get(&file.path);
            let Some(state) = state.filter(|state| !state.problems.is_empty()) else {
                continue;
            };
            let path = file.path.display().to_string();
            let active = state.good.as_ref().map(|good| good.reflex.clone());
            let failure = FailedLoad {
                reason: format!("{path}: {}", state.problems.join("; ")),
                has_active_version: active.is_some(),
                name: active.or_else(|| name(file)).unwrap_or(path),
                is_of_tenant: false,
            };
            let manifest = manifest(file);
            // An exact copy of an active rule leaves no call unguarded.
            let is_covered = failure.has_active_version
                || manifest.as_ref().is_some_and(|rule| self.is_in_force(rule));
            let calls = guarded_calls(file, manifest.as_ref()).filter(|_| !is_covered);
            report(failure, calls, state.cause);
        }
        let lacks_compiler = files
            .values()
            .any(|state| state.cause == MissingCause::NoCompiler);
        self.needs_retry
            .store(lacks_compiler || !missing.is_empty(), Ordering::Relaxed);
        self.reflexes.set_missing_guards(SOURCE, missing);
        self.reflexes.set_failed_loads(SOURCE, failed);
    }

    /// Whether no guard is missing, and no rule waits for rustc to be installed.
    pub fn is_complete(&self) -> bool {
        !self.needs_retry.load(Ordering::Relaxed)
    }

    pub(super) fn is_in_force(&self, rule: &Manifest) -> bool {
        self.reflexes.version(&rule.name).as_ref() == Some(&rule.version)
    }
}

/// Returns the calls that a file guards, or may be meant to guard if it has no valid `manifest`.
pub(super) fn guarded_calls(file: &RuleFile, manifest: Option<&Manifest>) -> Option<GuardedCalls> {
    match manifest {
        Some(manifest) => GuardedCalls::of_manifest(manifest),
        None if is_blank(file) => None,
        None => GuardedCalls::of_spec(&spec(file).unwrap_or_default()),
    }
}

/// Whether a YAML file has at most comments. An editor creates a new file empty.
fn is_blank(file: &RuleFile) -> bool {
    let bytes = file.read.as_ref().ok().filter(|_| !file.is_component);
    let text = bytes.and_then(|bytes| kgents_config_yaml::decode(bytes).ok());
    text.is_some_and(|text| {
        kgents_config_yaml::stream::documents(&text).is_ok_and(|found| found.is_empty())
    })
}

pub(super) fn manifest(file: &RuleFile) -> Option<Manifest> {
    let bytes = file.read.as_ref().ok()?;
    if file.is_component {
        return Manifest::read(bytes).ok();
    }
    let checked = kgents_reflex_compiler::check(kgents_reflex_compiler::text(bytes).ok()?);
    Some(checked.ok()?.manifest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(when: &str, action: &str) -> String {
        format!(
            "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: a }}\nspec:\n  \
             description: A rule.\n  trigger: {{ request: {{ to: echo }} }}\n  when: {when}\n  \
             then: [ {action} ]\n"
        )
    }

    #[test]
    fn a_malformed_file_guards_the_calls_that_it_may_be_meant_for() {
        let deny = "{ deny: { reason: never } }";
        let log = "{ log: { text: seen } }";
        let valid = "request.caller == 'eve'";
        let echo = Some(Some("echo"));
        for (text, expected) in [
            (rule(valid, deny), echo),
            (rule("request.nothing", deny), echo),
            (rule(valid, log), None),
            (rule("request.nothing", log), None),
            ("{{{".to_owned(), Some(None)),
            (String::new(), None),
            ("# later\n".to_owned(), None),
        ] {
            let file = RuleFile {
                path: "reflexes/a.yaml".into(),
                is_component: false,
                read: Ok(text.clone().into_bytes()),
            };
            let calls = guarded_calls(&file, manifest(&file).as_ref());
            let to = calls.as_ref().map(|calls| calls.to.as_deref());
            assert_eq!(to, expected, "{text}");
        }
    }
}
