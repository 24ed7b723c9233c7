//! REST representations of reflexes, and their status messages.

use super::Reflexes;
use super::deployed::{Deployed, Now};
use super::permissions::how_to_permit;
use super::run_log::{Outcome, ShownReaction};
use super::unloaded::{LoadState, UnloadedReflex};
use kgents_engine::reflexes::{self as wit, CallTrigger, Manifest, Mode, ReflexAction, Trigger};
use kgents_types::spelling::similar;
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// The deployed reflexes.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ReflexList {
    /// Sorted by name. A guard that is not in force has a placeholder here, `NAME---missing`.
    reflexes: Vec<ShownReflex>,
    /// The reflexes that are being loaded or cannot be, sorted by name; absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    unloaded: Vec<UnloadedReflex>,
}

/// A reflex and its status.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Reflex")]
struct ShownReflex {
    /// An RFC 1123 label.
    name: String,
    /// Hexadecimal identifier of this version of the rule.
    version: String,
    /// The trigger that runs it.
    trigger: Trigger,
    /// The calls that run it; absent unless its trigger has `calls`.
    #[serde(skip_serializing_if = "Option::is_none")]
    calls: Option<CallTrigger>,
    /// Whether its actions take effect.
    mode: Mode,
    /// Whether it may run.
    state: State,
    /// Why a newer version was rolled back to this one; absent if none was.
    #[serde(skip_serializing_if = "Option::is_none")]
    rolled_back: Option<String>,
    /// Number of runs.
    runs: u64,
    /// Number of runs that fired and were permitted to act.
    fired: u64,
    /// Number of runs in which an expression could not be evaluated.
    faults: u64,
    /// The reason for the latest of these faults; absent if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_fault: Option<String>,
    /// Number of runs by action or category, for example `deny` or `redact:secret`, in both modes.
    matched: BTreeMap<String, u64>,
}

/// Whether a reflex may run.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ReflexState")]
enum State {
    /// Runs when triggered.
    Running,
    /// Temporarily suspended for misbehaving.
    Stopped,
    /// Not in force, because it lacks a permission.
    Inactive,
}

/// A reflex with its recent outcomes and the reason it is idle.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ReflexDetail {
    #[serde(flatten)]
    summary: ShownReflex,
    /// The purpose of the reflex.
    description: String,
    /// Its SPIFFE ID, the principal in policies.
    identity: String,
    /// The actions it declares. Policies must also permit them.
    may: Vec<ReflexAction>,
    /// Maximum cost of one run, in steps.
    cost: u64,
    /// Number of groups in its memory.
    groups: usize,
    /// Number of groups evicted from its memory (limit 1,000) since the mesh started. An
    /// evicted group is treated as new.
    forgotten: u64,
    /// Recent runs that fired or failed, newest first.
    lately: Vec<ShownReaction>,
    /// Why it is idle.
    quiet: String,
}

/// A reflex whose memory was cleared.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ForgottenReflex {
    /// Name of the reflex.
    pub(super) name: String,
    /// Number of groups cleared; at most 1 for a reflex without groups.
    pub(super) groups: usize,
}

/// Builds the failure for an unknown reflex name.
pub(super) fn not_found(name: &str) -> Failure {
    let shown: String = name.chars().take(64).collect();
    let message = format!("no reflex is named `{shown}`");
    Failure::new(FailureKind::InvalidParams, message)
        .hint("list the deployed reflexes with GET /v1/reflexes")
}

impl Reflexes {
    /// Lists all reflexes, sorted by name.
    pub fn list(&self) -> ReflexList {
        let now = self.now();
        let reflexes = self
            .all()
            .iter()
            .map(|one| self.summary(one, now))
            .collect();
        let unloaded = self.unloaded();
        ReflexList { reflexes, unloaded }
    }

    /// Returns the names of the reflexes that may route a request which names no agent.
    pub fn routing(&self) -> Vec<String> {
        let may_route = |reflex: &Deployed| {
            let version = reflex.version();
            let Manifest { trigger, may, .. } = version.manifest();
            matches!(trigger, Trigger::Request { to: None, .. })
                && may.contains(&ReflexAction::Route)
        };
        let deployed = self.deployed.read();
        let routing = deployed.values().filter(|reflex| may_route(reflex));
        routing.map(|reflex| reflex.name.to_string()).collect()
    }

    /// Describes one reflex, with its recent outcomes and the reason it is idle.
    ///
    /// # Errors
    /// `InvalidParams` if no reflex of that name is loaded.
    pub fn describe(&self, name: &str) -> Result<ReflexDetail, Failure> {
        let known = self.deployed.read().get(name).cloned();
        let Some(reflex) = known else {
            if let Some(rule) = self.unloaded().iter().find(|rule| rule.name == name) {
                let message = format!("the reflex `{name}` is not loaded: {}", rule.reason);
                let hint = match rule.state {
                    LoadState::Loading => "wait a few seconds, and ask again",
                    LoadState::Failed => "fix the cause, then run `kgents check`",
                };
                return Err(Failure::new(FailureKind::InvalidParams, message).hint(hint));
            }
            let names = self.names();
            let meant = similar(name, names.iter().map(|name| &**name));
            return Err(not_found(name).suggesting(meant.first().copied()));
        };
        let now = self.now();
        let version = reflex.version();
        let manifest = version.manifest();
        let (groups, forgotten) = reflex.groups();
        Ok(ReflexDetail {
            summary: self.summary(&reflex, now),
            description: manifest.description.clone(),
            identity: reflex.principal.svid().to_owned(),
            may: manifest.may.clone(),
            cost: manifest.cost,
            groups,
            forgotten,
            lately: reflex.run_log.recent(),
            quiet: self.idle_reason(&reflex, manifest, now),
        })
    }

    /// Returns one sentence for each reflex that was rolled back, or suspended on its last run.
    pub fn problem_summaries(&self) -> Vec<String> {
        let now = self.now();
        let deployed = self.deployed.read();
        let lines = deployed.values().filter_map(|reflex| {
            let reason = reflex
                .version()
                .rollback_reason()
                .or_else(|| stopped(reflex, now))?;
            Some(format!("`{}`: {reason}", reflex.name))
        });
        lines.collect()
    }

    /// Returns one sentence for each reflex that faulted recently.
    pub fn faults(&self) -> Vec<String> {
        let now = self.now();
        let deployed = self.deployed.read();
        let faulted = deployed.values();
        let faulted = faulted.filter(|reflex| reflex.supervisor.has_faulted(now.steady));
        let lines = faulted.filter_map(|reflex| {
            let reason = reflex.run_log.fault()?;
            let then = if reflex.current().may_deny() {
                " (such requests are refused)"
            } else {
                ""
            };
            Some(format!("`{}`: {reason}{then}", reflex.name))
        });
        lines.collect()
    }

    fn summary(&self, reflex: &Deployed, now: Now) -> ShownReflex {
        let version = reflex.version();
        let manifest = version.manifest();
        let state = if reflex.supervisor.is_suspended(now.steady) {
            State::Stopped
        } else if self.is_inactive(reflex) {
            State::Inactive
        } else {
            State::Running
        };
        ShownReflex {
            name: manifest.name.clone(),
            version: manifest.version.clone(),
            trigger: manifest.trigger.clone(),
            calls: manifest.calls.clone(),
            mode: manifest.mode,
            state,
            rolled_back: version.rollback_reason(),
            runs: reflex.run_log.runs(),
            fired: reflex.run_log.fired(),
            faults: reflex.run_log.faults(),
            last_fault: reflex.run_log.fault(),
            matched: reflex.run_log.matched(),
        }
    }

    /// Explains in one sentence why the reflex is idle.
    fn idle_reason(&self, reflex: &Deployed, manifest: &Manifest, now: Now) -> String {
        if let Some(guard) = self.guard_of_placeholder(&reflex.name) {
            return format!("`{}` is not in force: {}", guard.name, guard.reason);
        }
        let rest = reflex.supervisor.remaining(now.steady);
        if !rest.is_zero() {
            let rest =
                humantime::format_duration(std::time::Duration::from_secs(rest.as_secs() + 1));
            return format!("suspended for another {rest}");
        }
        if let Trigger::Sense { kind, .. } = &manifest.trigger
            && !self.may_sense(reflex)
        {
            return format!(
                "no policy permits it to sense {kind}; {}: permit (principal == Reflex::\"{}\", \
                 action == Action::\"sense\", resource == Pheromone::\"{kind}\");",
                how_to_permit(&reflex.name),
                reflex.name
            );
        }
        if let Some(problem) = self.missing_permission(reflex) {
            return format!("it {problem}");
        }
        let Some((at_ms, seen)) = reflex.run_log.last() else {
            return format!("not triggered yet: {}", waits_for(&manifest.trigger));
        };
        let at = kgents_audit::timestamp(at_ms);
        match reflex.run_log.latest() {
            Some(Outcome::Done(_)) => format!("fired on its last run, at {at}"),
            Some(other) => format!("last run at {at}: {other}"),
            None => match &manifest.trigger {
                Trigger::Sense { kind, .. } if seen == 0 => {
                    format!("last run at {at}: no active {kind} pheromones")
                }
                Trigger::Sense { kind, group_by, .. } => {
                    let groups = reflex.run_log.last_groups();
                    let of = group_by.map_or_else(String::new, |_| match groups {
                        1 => " for the only group".to_owned(),
                        _ => format!(" for any of {groups} groups"),
                    });
                    format!("last run at {at}: condition was false{of}, with {seen} active {kind}")
                }
                _ => format!("last run at {at}: condition was false"),
            },
        }
    }
}

/// Returns the reason for a suspension, until the reflex has run again.
fn stopped(reflex: &Deployed, now: Now) -> Option<String> {
    match reflex.run_log.latest() {
        Some(outcome @ Outcome::Stopped { .. }) => Some(outcome.to_string()),
        _ => reflex
            .supervisor
            .is_suspended(now.steady)
            .then(|| "temporarily suspended".to_owned()),
    }
}

fn waits_for(trigger: &Trigger) -> &'static str {
    match trigger {
        Trigger::Sense { .. } => "waiting for its first poll",
        Trigger::Request { .. } => "no request has matched its filter",
        Trigger::Schedule(wit::Schedule::Every(_) | wit::Schedule::Cron(_)) => {
            "waiting for its first scheduled time"
        }
        Trigger::Health { .. } => "no agent's health has changed",
    }
}
