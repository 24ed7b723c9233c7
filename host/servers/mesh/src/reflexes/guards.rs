//! Finds the guards of the mesh folder that are not in force.

use std::sync::atomic::Ordering;

use kgents_config::folder::{self, RuleFile};
use kgents_engine::reflexes::Manifest;
use kgents_reflex_host::reflexes::{GuardedCalls, MissingGuard};

use super::files::{FileState, Files, name};
use super::references::spec;
use super::{ReflexLoader, SOURCE};

impl ReflexLoader {
    /// Replaces the placeholders of the folder's guards that have no version in force.
    pub(super) fn report_missing_guards(
        &self,
        read: &[RuleFile],
        files: &Files,
        listing_error: Option<String>,
    ) {
        let was_complete = self.is_complete();
        let of_file = |file: &RuleFile| missing(file, files.get(&file.path)?, was_complete);
        let mut missing: Vec<MissingGuard> = read.iter().filter_map(of_file).collect();
        missing.extend(
            listing_error
                .filter(|_| !was_complete)
                .map(|reason| MissingGuard {
                    name: folder::REFLEXES.to_owned(),
                    calls: GuardedCalls::all(),
                    reason,
                    is_of_tenant: false,
                }),
        );
        self.is_complete
            .store(missing.is_empty(), Ordering::Relaxed);
        self.reflexes.set_missing_guards(SOURCE, missing);
    }

    /// Whether every guard of the folder is in force.
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Relaxed)
    }
}

/// Returns the guard that a file without an active version should define.
///
/// `was_complete` says that the previous reload left no guard missing. That set of rules then stays
/// in force, as the last valid policies do, if the file is malformed or a copy of an active rule.
fn missing(file: &RuleFile, state: &FileState, was_complete: bool) -> Option<MissingGuard> {
    if state.good.is_some() {
        return None;
    }
    let calls = match manifest(file).filter(|_| !(was_complete && state.is_rename_pending)) {
        Some(manifest) => GuardedCalls::of_manifest(&manifest)?,
        None if was_complete => return None,
        None => GuardedCalls::of_spec(&spec(file).unwrap_or_default())?,
    };
    let path = file.path.display().to_string();
    Some(MissingGuard {
        reason: format!("{path}: {}", state.problems.join("; ")),
        name: name(file).unwrap_or(path),
        calls,
        is_of_tenant: false,
    })
}

fn manifest(file: &RuleFile) -> Option<Manifest> {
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
    fn a_malformed_file_is_a_missing_guard_only_without_a_complete_set_of_rules() {
        let deny = "{ deny: { reason: never } }";
        let log = "{ log: { text: seen } }";
        let valid = "request.caller == 'eve'";
        let echo = Some(Some("echo"));
        for (text, at_start, later) in [
            (rule(valid, deny), echo, echo),
            (rule("request.nothing", deny), echo, None),
            (rule(valid, log), None, None),
            (rule("request.nothing", log), None, None),
            ("{{{".to_owned(), Some(None), None),
        ] {
            let file = RuleFile {
                path: "reflexes/a.yaml".into(),
                is_component: false,
                read: Ok(text.clone().into_bytes()),
            };
            for (was_complete, expected) in [(false, at_start), (true, later)] {
                let guard = missing(&file, &FileState::default(), was_complete);
                let to = guard.as_ref().map(|guard| guard.calls.to.as_deref());
                assert_eq!(to, expected, "{was_complete}: {text}");
            }
        }
    }
}
