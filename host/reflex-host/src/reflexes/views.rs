//! The reflexes as whoever may observe the mesh sees them.

use super::Reflexes;
use super::deployed::{Deployed, Now};
use super::run_log::{Outcome, ShownReaction};
use kgents_engine::reflexes::{self as wit, Deed, Manifest, Trigger};
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::Serialize;

/// The reflexes that are deployed.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ReflexList {
    /// By name.
    reflexes: Vec<ShownReflex>,
}

/// A reflex, and how it is doing.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Reflex")]
struct ShownReflex {
    /// An RFC 1123 label.
    name: String,
    /// Tells this rule from other versions of it: hexadecimal digits.
    version: String,
    /// What wakes it.
    trigger: Trigger,
    /// Whether it may run.
    state: State,
    /// Why a newer version was taken back for this one, in a sentence; there where one was.
    #[serde(skip_serializing_if = "Option::is_none")]
    rolled_back: Option<String>,
    /// How often it ran.
    runs: u64,
    /// How often it fired and was let.
    fired: u64,
    /// How often an expression of it had no value.
    faults: u64,
}

/// Whether a reflex may run.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ReflexState")]
enum State {
    /// It runs when something wakes it.
    Running,
    /// It did harm, and rests for a while.
    Stopped,
}

/// A reflex, what it did lately, and why it does nothing now.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ReflexDetail {
    #[serde(flatten)]
    short: ShownReflex,
    /// What it is for.
    description: String,
    /// Its SPIFFE id, by which policies know it.
    identity: String,
    /// What it may have done, where policies let it.
    may: Vec<Deed>,
    /// Most that one run can cost, in steps.
    cost: u64,
    /// How many groups it remembers something of.
    groups: usize,
    /// How many groups it forgot since the mesh began, as it remembers 1,000 at most. It
    /// acts on them as if they were new.
    forgotten: u64,
    /// What came of its latest runs that came to anything, newest first.
    lately: Vec<ShownReaction>,
    /// Why it does nothing now, in a sentence.
    quiet: String,
}

/// A reflex that forgot what it remembered.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ForgottenReflex {
    /// Its name.
    pub(super) name: String,
    /// How many groups it remembered something of; of one without groups at most 1.
    pub(super) groups: usize,
}

/// There is no reflex of this name.
pub(super) fn none(name: &str) -> Failure {
    let shown: String = name.chars().take(64).collect();
    let message = format!("no reflex is named `{shown}`");
    Failure::new(FailureKind::InvalidParams, message)
        .hint("GET /v1/reflexes lists those that are deployed")
}

impl Reflexes {
    /// All of them, by name, each in short.
    pub fn list(&self) -> ReflexList {
        let now = self.now();
        let deployed = self.deployed.read();
        let reflexes = deployed.values().map(|one| short(one, now)).collect();
        ReflexList { reflexes }
    }

    /// One of them, with what it did lately and why it did nothing.
    ///
    /// # Errors
    /// `InvalidParams` when there is none of that name.
    pub fn describe(&self, name: &str) -> Result<ReflexDetail, Failure> {
        let known = self.deployed.read().get(name).cloned();
        let Some(reflex) = known else {
            return Err(none(name));
        };
        let now = self.now();
        let version = reflex.version();
        let manifest = version.manifest();
        let (groups, forgotten) = reflex.groups();
        Ok(ReflexDetail {
            short: short(&reflex, now),
            description: manifest.description.clone(),
            identity: reflex.who.svid().to_owned(),
            may: manifest.may.clone(),
            cost: manifest.cost,
            groups,
            forgotten,
            lately: reflex.run_log.lately(),
            quiet: self.quiet(&reflex, manifest, now),
        })
    }

    /// What is wrong with those that are deployed, a sentence each: one was stopped when it
    /// ran last, or an older version took over.
    pub fn troubles(&self) -> Vec<String> {
        let now = self.now();
        let deployed = self.deployed.read();
        let told = deployed.values().filter_map(|reflex| {
            let why = reflex
                .version()
                .took_over()
                .or_else(|| stopped(reflex, now))?;
            Some(format!("`{}`: {why}", reflex.name))
        });
        told.collect()
    }

    /// Which faulted lately, and on what, a sentence each.
    pub fn faults(&self) -> Vec<String> {
        let now = self.now();
        let deployed = self.deployed.read();
        let faulted = deployed.values();
        let faulted = faulted.filter(|reflex| reflex.supervisor.has_faulted(now.steady));
        let told = faulted.filter_map(|reflex| {
            let why = reflex.run_log.fault()?;
            let then = match reflex.current().may_deny() {
                true => " (such requests are refused)",
                false => "",
            };
            Some(format!("`{}`: {why}{then}", reflex.name))
        });
        told.collect()
    }

    /// Why it does nothing now, in a sentence.
    fn quiet(&self, reflex: &Deployed, manifest: &Manifest, now: Now) -> String {
        let rest = reflex.supervisor.rest(now.steady);
        if !rest.is_zero() {
            let rest =
                humantime::format_duration(std::time::Duration::from_secs(rest.as_secs() + 1));
            return format!("it was stopped, and rests for another {rest}");
        }
        if let Trigger::Sense { kind, .. } = &manifest.trigger
            && !self.may_sense(reflex)
        {
            return format!(
                "no policy lets it sense {kind}; one like this would: permit (principal == \
                 Reflex::\"{}\", action == Action::\"sense\", resource == Pheromone::\"{kind}\");",
                reflex.name
            );
        }
        let Some((at_ms, seen)) = reflex.run_log.last() else {
            return format!("nothing has woken it yet: {}", waits_for(&manifest.trigger));
        };
        let at = kgents_audit::timestamp(at_ms);
        match reflex.run_log.latest() {
            Some(Outcome::Done(_)) => format!("it fired at {at}, when it ran last"),
            Some(other) => format!("at {at}, when it ran last: {other}"),
            None => match &manifest.trigger {
                Trigger::Sense { kind, .. } if seen == 0 => {
                    format!("at {at} no {kind} was in the air")
                }
                Trigger::Sense { kind, group_by, .. } => {
                    let groups = reflex.run_log.last_groups();
                    let of = group_by.map_or_else(String::new, |_| match groups {
                        1 => " for the one group".to_owned(),
                        _ => format!(" for any of {groups} groups"),
                    });
                    format!("at {at} its condition did not hold{of}, with {seen} {kind} in the air")
                }
                _ => format!("at {at}, when it ran last, its condition did not hold"),
            },
        }
    }
}

/// Why it was stopped, while it rests and until it has run again.
fn stopped(reflex: &Deployed, now: Now) -> Option<String> {
    match reflex.run_log.latest() {
        Some(came @ Outcome::Stopped { .. }) => Some(came.to_string()),
        _ => reflex
            .supervisor
            .is_suspended(now.steady)
            .then(|| "it was stopped for a while".to_owned()),
    }
}

fn short(reflex: &Deployed, now: Now) -> ShownReflex {
    let version = reflex.version();
    let manifest = version.manifest();
    let state = if reflex.supervisor.is_suspended(now.steady) {
        State::Stopped
    } else {
        State::Running
    };
    ShownReflex {
        name: manifest.name.clone(),
        version: manifest.version.clone(),
        trigger: manifest.trigger.clone(),
        state,
        rolled_back: version.took_over(),
        runs: reflex.run_log.runs(),
        fired: reflex.run_log.fired(),
        faults: reflex.run_log.faults(),
    }
}

fn waits_for(trigger: &Trigger) -> &'static str {
    match trigger {
        Trigger::Sense { .. } => "it senses again and again, and has just come",
        Trigger::Request { .. } => "no request has come that its filter lets through",
        Trigger::Schedule(wit::Schedule::Every(_) | wit::Schedule::Cron(_)) => {
            "its time has not come"
        }
        Trigger::Health { .. } => "no agent's health has changed",
    }
}
