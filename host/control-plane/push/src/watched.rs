//! A watched task and its push notification configs.

use super::too_many;
use kgents_ports::principal::Principal;
use kgents_ports::task_page::TaskProgress;
use kgents_types::push::unmarked;
use kgents_types::{Failure, FailureKind, Payload, PushTarget};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum configs per task.
const CONFIGS_MAX: usize = 16;
/// Maximum total size of a task's configs, which are held in memory.
const CONFIGS_BYTES_MAX: usize = 64 * 1024;
/// How long the configs of an ended task stay readable.
const RETENTION_MS: u64 = 24 * 60 * 60 * 1_000;
/// How long an unfinished task is watched.
const WATCH_MS_MAX: u64 = 14 * RETENTION_MS;
/// Length of the random webhook secret that the agent is given for a task.
const SECRET_BYTES: usize = 32;
/// Length of a generated config id, the same as a UUID's.
const ID_BYTES: usize = 16;

/// Identifies a task by caller, task id and agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// The caller, in the form used for task owners.
    pub caller: String,
    /// The task's id.
    pub task: String,
    /// The agent that runs it.
    pub agent: String,
}

/// A task and its push notification configs. Holds secrets, so it has no `Debug`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Watched {
    /// Identifies the task.
    pub key: Key,
    /// Authenticates the agent's notifications.
    pub secret: String,
    /// The task's state when its first config was added; `None` if it must be delivered too.
    pub standing: Option<TaskProgress>,
    /// The caller's SPIFFE ID; empty for the anonymous one.
    svid: String,
    /// The owner's groups when the task began.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    groups: Vec<String>,
    /// The ids of the API keys that set its configs. Notifications need all of them to be valid.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub api_keys: BTreeSet<String>,
    begun_ms: u64,
    /// When the task's final state was delivered.
    over_ms: Option<u64>,
    configs: Vec<Config>,
}

/// One registered webhook.
#[derive(Clone, Serialize, Deserialize)]
struct Config {
    id: String,
    /// The `TaskPushNotificationConfig`, with `id` and `taskId`.
    config: Payload,
}

impl Watched {
    /// Creates a task with no configs. Fails with `Unavailable` if no secret can be generated.
    pub(super) fn new(
        owner: &Principal,
        key: &Key,
        standing: Option<TaskProgress>,
        now_ms: u64,
    ) -> Result<Self, Failure> {
        Ok(Self {
            key: key.clone(),
            secret: random_hex::<SECRET_BYTES>()?,
            standing,
            svid: owner.svid().to_owned(),
            groups: owner.groups().to_vec(),
            api_keys: BTreeSet::new(),
            begun_ms: now_ms,
            over_ms: None,
            configs: Vec::new(),
        })
    }

    /// Returns a copy of an ended task that is watched again from `now_ms`.
    pub(super) fn restarted(&self, standing: Option<TaskProgress>, now_ms: u64) -> Self {
        Self {
            standing,
            begun_ms: now_ms,
            over_ms: None,
            ..self.clone()
        }
    }

    /// Adds a config, replacing any with the same id, and returns it as callers see it.
    ///
    /// The id defaults to the task's, as in the official servers. A2A 0.3 clients look it up by
    /// that id, and a config that is resent with each message then stays a single entry.
    ///
    /// # Errors
    /// `RateLimited` if the configs would exceed their count or size limit.
    pub(super) fn add_config(&mut self, config: &Payload) -> Result<Payload, Failure> {
        let id = id_of(config).unwrap_or_else(|| self.key.task.clone());
        self.remove_config(&id);
        if self.configs.len() >= CONFIGS_MAX {
            let message = format!("this task already has {CONFIGS_MAX} push notification configs");
            return Err(too_many(&message));
        }
        let sizes = self.configs().map(|config| config.as_bytes().len());
        if sizes.sum::<usize>() + config.as_bytes().len() > CONFIGS_BYTES_MAX {
            let message = format!(
                "a task's push notification configs are limited to {CONFIGS_BYTES_MAX} bytes"
            );
            return Err(too_many(&message));
        }
        let config = config.amended(&[
            ("id", Some(Payload::of(&id))),
            ("taskId", Some(Payload::of(&self.key.task))),
        ]);
        let shown = unmarked(&config);
        self.configs.push(Config { id, config });
        Ok(shown)
    }

    /// Removes a config, and returns whether any remain.
    pub(super) fn remove_config(&mut self, id: &str) -> bool {
        self.configs.retain(|config| config.id != id);
        !self.configs.is_empty()
    }

    pub(super) fn configs(&self) -> impl Iterator<Item = &Payload> {
        self.configs.iter().map(|config| &config.config)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.configs.iter().map(|config| config.id.as_str())
    }

    pub(super) fn config(&self, id: &str) -> Option<&Payload> {
        let config = self.configs.iter().find(|config| config.id == id)?;
        Some(&config.config)
    }

    /// Records that the task's final state was delivered.
    pub(super) fn end(&mut self, now_ms: u64) {
        self.over_ms = Some(now_ms);
    }

    pub(super) fn is_over(&self) -> bool {
        self.over_ms.is_some()
    }

    /// Returns when the task's final state was delivered.
    pub(super) fn over_ms(&self) -> Option<u64> {
        self.over_ms
    }

    /// Returns whether the task is past its retention or, if unfinished, its watch time.
    pub(super) fn is_expired(&self, now_ms: u64) -> bool {
        let until_ms = match self.over_ms {
            Some(over) => over.saturating_add(RETENTION_MS),
            None => self.begun_ms.saturating_add(WATCH_MS_MAX),
        };
        until_ms < now_ms
    }

    /// Returns the task's owner. `trust_domain` is this mesh's.
    pub(super) fn owner(&self, trust_domain: &str) -> Option<Principal> {
        if self.svid.is_empty() {
            return Some(Principal::anonymous(trust_domain));
        }
        let owner = Principal::parse(&self.svid, trust_domain).ok()?;
        Some(owner.in_groups(self.groups.clone()))
    }
}

/// Gives an explicitly created config a random id if it has none, so that it replaces no other.
/// An A2A 0.3 config is left as it is, and gets the task's id when it is stored.
/// Source: A2A 1.0.1 §3.1.7.
///
/// # Errors
/// `InvalidParams` for an invalid config, `Unavailable` if no id can be generated.
pub fn identified(config: &Payload) -> Result<Payload, Failure> {
    if id_of(config).is_some() || PushTarget::of(config)?.is_old() {
        return Ok(config.clone());
    }
    let id = random_hex::<ID_BYTES>()?;
    Ok(config.amended(&[("id", Some(Payload::of(&id)))]))
}

/// Returns the config's id, unless it is missing or empty.
fn id_of(config: &Payload) -> Option<String> {
    let id = config.member("id")?;
    let id: Option<String> = serde_json::from_slice(id.as_bytes()).ok();
    id.filter(|id| !id.is_empty())
}

/// Returns `BYTES` secure random bytes in hex, which is safe in a URL path.
fn random_hex<const BYTES: usize>() -> Result<String, Failure> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).map_err(|error| {
        tracing::error!(%error, "the system's random number generator failed");
        Failure::new(
            FailureKind::Unavailable,
            "the system's random number generator failed",
        )
    })?;
    Ok(hex::encode(bytes))
}
