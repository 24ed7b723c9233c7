//! Collects the rules whose current definition is not in force, for the list of reflexes and for
//! the alert.

use super::Reflexes;
use super::missing_guards::MissingCause;
use schemars::JsonSchema;
use serde::Serialize;

/// The longest cause in an alert, in bytes.
const SUMMARY_REASON_BYTES_MAX: usize = 300;

/// A rule whose current definition cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedLoad {
    /// The rule's name, or else the file or URL that should define it.
    pub name: String,
    /// The cause, for the operator.
    pub reason: String,
    /// Whether an earlier version is in force.
    pub has_active_version: bool,
    /// Whether it is a tenant's, and so raises no alert.
    pub is_of_tenant: bool,
}

/// A reflex whose current definition is not in force.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct UnloadedReflex {
    /// The name of the reflex, or else the file or URL that should define it.
    pub name: String,
    /// Whether it may still load.
    pub state: LoadState,
    /// The cause, with the file and the line if it has those.
    pub reason: String,
    /// Whether the calls that it guards are refused, or wait while it is loading.
    pub blocks_calls: bool,
    /// Whether a version of it is among the deployed reflexes.
    pub has_active_version: bool,
}

/// Why a reflex's current definition is not in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum LoadState {
    /// It was just saved, and is being compiled.
    Loading,
    /// It cannot be loaded.
    Failed,
}

impl Reflexes {
    /// Replaces the rules of `source`, such as the mesh folder, that cannot be loaded.
    pub fn set_failed_loads(&self, source: &str, failed: Vec<FailedLoad>) {
        let mut by_source = self.failed_loads.lock();
        if failed.is_empty() {
            by_source.remove(source);
        } else {
            by_source.insert(source.to_owned(), failed);
        }
    }

    fn all_failed_loads(&self) -> Vec<FailedLoad> {
        let by_source = self.failed_loads.lock();
        by_source.values().flatten().cloned().collect()
    }

    pub(super) fn operators_failed_loads(&self) -> Vec<FailedLoad> {
        let mut failed = self.all_failed_loads();
        failed.retain(|failure| !failure.is_of_tenant);
        failed
    }

    /// Returns the rules that are loading or have failed, sorted by name.
    pub(super) fn unloaded(&self) -> Vec<UnloadedReflex> {
        let mut guards = self.placeholder_guards();
        guards.retain(|guard| guard.cause != MissingCause::Loading);
        let mut rows = Vec::new();
        for failure in self.all_failed_loads() {
            let guard = guards.iter().position(|guard| guard.name == failure.name);
            let guard = guard.filter(|_| !failure.has_active_version);
            rows.push(UnloadedReflex {
                blocks_calls: guard.map(|index| guards.remove(index)).is_some(),
                name: failure.name,
                state: LoadState::Failed,
                reason: failure.reason,
                has_active_version: failure.has_active_version,
            });
        }
        rows.extend(guards.into_iter().map(|guard| UnloadedReflex {
            has_active_version: self.owner(&guard.name).is_some(),
            name: guard.name,
            state: LoadState::Failed,
            reason: guard.reason,
            blocks_calls: true,
        }));
        rows.extend(self.loading.rules.load().iter().map(|rule| UnloadedReflex {
            name: rule.name.clone(),
            state: LoadState::Loading,
            reason: rule.reason(),
            blocks_calls: rule.calls.is_some(),
            has_active_version: rule.has_active_version,
        }));
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        rows
    }

    /// Returns the names of the rules that did not load, and of the first that has no effect.
    pub fn unenforced_names(&self) -> Vec<String> {
        let failed = self
            .operators_failed_loads()
            .into_iter()
            .map(|load| load.name);
        let without_effect = self.first_without_effect().map(|name| name.to_string());
        failed.chain(without_effect).collect()
    }

    /// Describes in one line why [`Self::is_any_unenforced`] is true.
    pub fn unenforced_summary(&self) -> String {
        let failed = self.operators_failed_loads();
        let Some((FailedLoad { name, reason, .. }, others)) = failed.split_first() else {
            let name = self.first_without_effect();
            let subject = name.map_or_else(|| "a reflex".to_owned(), |name| format!("`{name}`"));
            return format!("{subject} lacks a permission or cannot run; see `kgents check`");
        };
        let others = match others.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let reason = reason.lines().next().unwrap_or_default();
        let end = reason.floor_char_boundary(SUMMARY_REASON_BYTES_MAX);
        let reason = reason.get(..end).unwrap_or_default();
        format!("`{name}`{others} did not load: {reason}; see `kgents check`")
    }
}
