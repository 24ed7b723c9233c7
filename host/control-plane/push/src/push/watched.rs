//! A watched task and its push notification configs.

use super::too_many;
use kgents_exchange::principal::Principal;
use kgents_exchange::task_page::TaskProgress;
use kgents_types::push::unmarked;
use kgents_types::{Failure, FailureKind, Payload, PushTarget};
use serde::{Deserialize, Serialize};

/// Configurations of one task, at most.
const CONFIGS_MAX: usize = 16;
/// Bytes of all configurations of one task, at most: they are kept in memory.
const CONFIGS_BYTES_MAX: usize = 64 * 1024;
/// For so long the configurations of a task that has ended can be read.
const KEPT_MS: u64 = 24 * 60 * 60 * 1_000;
/// A task that has not ended by then is watched no more.
const WATCHED_MS: u64 = 14 * KEPT_MS;
/// Random bytes of the secret that an agent is given for a task.
const SECRET_BYTES: usize = 32;
/// Random bytes of an id that a configuration is given: as many as a UUID has.
const ID_BYTES: usize = 16;

/// A task of a caller: caller, task and agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// The caller, as task owners are kept.
    pub caller: String,
    /// The task's id.
    pub task: String,
    /// The agent that runs it.
    pub agent: String,
}

/// A task and who is notified of it. Holds secrets, so it has no `Debug`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Watched {
    /// Which task.
    pub key: Key,
    /// What the agent proves itself with.
    pub secret: String,
    /// How the task was doing when somebody was to be notified first; none where that is to
    /// be told, too.
    pub standing: Option<TaskProgress>,
    /// The caller's SPIFFE ID; empty for the anonymous one.
    svid: String,
    /// The owner's groups when the task began.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    groups: Vec<String>,
    begun_ms: u64,
    /// When it had ended, and everybody was told.
    over_ms: Option<u64>,
    configs: Vec<Config>,
}

/// One who is notified.
#[derive(Clone, Serialize, Deserialize)]
struct Config {
    id: String,
    /// The `TaskPushNotificationConfig`, with `id` and `taskId`.
    config: Payload,
}

impl Watched {
    /// A task of `who`, of which nobody is notified yet.
    ///
    /// # Errors
    /// `Unavailable` when there is no secret to be had.
    pub(super) fn new(
        who: &Principal,
        key: &Key,
        standing: Option<TaskProgress>,
        now_ms: u64,
    ) -> Result<Self, Failure> {
        Ok(Self {
            key: key.clone(),
            secret: random::<SECRET_BYTES>()?,
            standing,
            svid: who.svid().to_owned(),
            groups: who.groups().to_vec(),
            begun_ms: now_ms,
            over_ms: None,
            configs: Vec::new(),
        })
    }

    /// The same from now on, after it was over.
    pub(super) fn again(&self, standing: Option<TaskProgress>, now_ms: u64) -> Self {
        Self {
            standing,
            begun_ms: now_ms,
            over_ms: None,
            ..self.clone()
        }
    }

    /// Adds somebody who is notified, in place of who had the same id; what is kept. Without
    /// an id it has the task's, as official servers do it: clients of A2A 0.3 ask by that, and
    /// what comes with each message of a task is one configuration, not many.
    ///
    /// # Errors
    /// `RateLimited` for too many.
    pub(super) fn notify(&mut self, config: &Payload) -> Result<Payload, Failure> {
        let id = id_of(config).unwrap_or_else(|| self.key.task.clone());
        self.forget(&id);
        if self.configs.len() >= CONFIGS_MAX {
            let message = format!("this task already has {CONFIGS_MAX} push notification configs");
            return Err(too_many(&message));
        }
        let kept = self.configs().map(|config| config.as_bytes().len());
        if kept.sum::<usize>() + config.as_bytes().len() > CONFIGS_BYTES_MAX {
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

    /// Takes somebody out; whether anybody is left.
    pub(super) fn forget(&mut self, id: &str) -> bool {
        self.configs.retain(|config| config.id != id);
        !self.configs.is_empty()
    }

    /// Who is notified.
    pub(super) fn configs(&self) -> impl Iterator<Item = &Payload> {
        self.configs.iter().map(|config| &config.config)
    }

    /// Their ids.
    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.configs.iter().map(|config| config.id.as_str())
    }

    /// The configuration of this id.
    pub(super) fn config(&self, id: &str) -> Option<&Payload> {
        let config = self.configs.iter().find(|config| config.id == id)?;
        Some(&config.config)
    }

    /// Everybody was told how it ended.
    pub(super) fn end(&mut self, now_ms: u64) {
        self.over_ms = Some(now_ms);
    }

    pub(super) fn is_over(&self) -> bool {
        self.over_ms.is_some()
    }

    /// When everybody was told how it ended.
    pub(super) fn over_ms(&self) -> Option<u64> {
        self.over_ms
    }

    /// Whether nobody will ask for it any more, or it has been watched for too long.
    pub(super) fn is_old(&self, now_ms: u64) -> bool {
        let until_ms = match self.over_ms {
            Some(over) => over.saturating_add(KEPT_MS),
            None => self.begun_ms.saturating_add(WATCHED_MS),
        };
        until_ms < now_ms
    }

    /// Whose task it is; `home` is the mesh's own trust domain.
    pub(super) fn who(&self, home: &str) -> Option<Principal> {
        if self.svid.is_empty() {
            return Some(Principal::anonymous(home));
        }
        let who = Principal::parse(&self.svid, home).ok()?;
        Some(who.in_groups(self.groups.clone()))
    }
}

/// A configuration that is created by itself, with an id of its own where its caller gave
/// none: it takes nobody's place. That of A2A 0.3 gets the task's id when it is kept.
/// Source: A2A 1.0.1 §3.1.7.
///
/// # Errors
/// `InvalidParams` for what is none, `Unavailable` when there is no id to be had.
pub fn identified(config: &Payload) -> Result<Payload, Failure> {
    if id_of(config).is_some() || PushTarget::of(config)?.is_old() {
        return Ok(config.clone());
    }
    let id = random::<ID_BYTES>()?;
    Ok(config.amended(&[("id", Some(Payload::of(&id)))]))
}

/// The id that its caller gave it.
fn id_of(config: &Payload) -> Option<String> {
    let id = config.member("id")?;
    let id: Option<String> = serde_json::from_slice(id.as_bytes()).ok();
    id.filter(|id| !id.is_empty())
}

/// So many random bytes: nobody guesses them. Hexadecimal, so that they can stand in a path.
fn random<const BYTES: usize>() -> Result<String, Failure> {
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
