//! Push notifications: stores the webhooks that callers register for tasks, and signs and
//! delivers task updates to them.
//!
//! The push notification configs of all tasks, persisted across restarts. Agents notify the
//! mesh or are polled by it, and the mesh notifies the callers' webhooks. Agents never see
//! those webhooks.
//!
//! INVARIANT: a row is written to the store before it is put in memory, and both happen only
//! under the `changing` lock.
//!
//! Design:
//! - Agents that delivered webhooks would call unchecked addresses, with secrets that are not theirs.
//!   So the mesh delivers them.
//! - Only the configs are stored. After a crash the agent is asked for the task's state.
//! - That request is made in the owner's name, so revoking a permission ends the notifications.
//! - Notifications have their own signing key. A card signature is a JWS over fields that its
//!   author chose, so a shared key would sign arbitrary claims.

mod deliver;
mod erasure;
pub mod metrics;
mod quota;
mod signer;
#[cfg(test)]
mod tests;
mod watched;

pub use deliver::{Deliveries, MayRead, PushBackoff};
use kgents_ports::WebhookSender;
pub use quota::Waiting;
pub use signer::Signer;
pub use watched::{Key, Watched, identified};

use crate::metrics::PushMetrics;
use kgents_ports::principal::Principal;
use kgents_ports::task_page::TaskProgress;
use kgents_records::store;
use kgents_records::store::Store;
use kgents_types::push::unmarked;
use kgents_types::{Failure, FailureKind, Payload};
use parking_lot::Mutex;
use quota::Quota;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// Maximum tasks stored per caller, counting both watched and ended ones.
const TASKS_PER_CALLER_MAX: usize = 1_000;
/// Maximum queued events per task.
const WAITING_MAX: usize = 64;
/// Maximum in-flight notifications across all callers.
const IN_FLIGHT_MAX: usize = 256;

/// A task that needs a watcher.
pub struct NewTask {
    /// Identifies the task.
    pub key: Key,
    /// The events that the agent pushes for the task.
    pub events: mpsc::Receiver<Waiting>,
}

/// Settings for [`Push`].
pub struct Settings {
    /// The mesh's own trust domain.
    pub trust_domain: String,
    /// The URL at which agents reach this mesh, `http://host:port`; `None` if they cannot.
    pub reached_at: Option<String>,
    /// Poll and retry intervals.
    pub pace: PushBackoff,
    /// Signs JWTs for webhooks that request them.
    pub signer: Signer,
}

/// The registry of watched tasks and their webhooks.
pub struct Push {
    store: Arc<Store>,
    settings: Settings,
    notify: Arc<dyn WebhookSender>,
    /// Delivery metrics.
    pub metrics: PushMetrics,
    in_flight: Semaphore,
    changing: Mutex<()>,
    tasks: Mutex<WatchedTasks>,
    begun: mpsc::UnboundedSender<NewTask>,
    begun_receiver: Mutex<Option<mpsc::UnboundedReceiver<NewTask>>>,
}

#[derive(Default)]
struct WatchedTasks {
    rows: BTreeMap<Key, Row>,
    secrets: HashMap<String, Key>,
}

struct Row {
    watched: Arc<Watched>,
    /// Sends to the task's watcher; `None` once the task has ended.
    events: Option<mpsc::Sender<Waiting>>,
    /// Shared by all tasks of the same caller.
    quota: Arc<Quota>,
}

impl WatchedTasks {
    fn of_caller<'a>(&'a self, caller: &'a str) -> impl Iterator<Item = (&'a Key, &'a Row)> {
        let first = Key {
            caller: caller.to_owned(),
            task: String::new(),
            agent: String::new(),
        };
        let rows = self.rows.range(first..);
        rows.take_while(move |(key, _)| key.caller == caller)
    }
}

impl Push {
    /// Loads the stored configs, and queues every unfinished task for watching.
    pub fn open(
        store: Arc<Store>,
        notify: Arc<dyn WebhookSender>,
        settings: Settings,
        metrics: PushMetrics,
    ) -> Result<Self, store::Error> {
        let (begun, begun_receiver) = mpsc::unbounded_channel();
        let push = Self {
            settings,
            notify,
            metrics,
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            changing: Mutex::new(()),
            tasks: Mutex::default(),
            begun,
            begun_receiver: Mutex::new(Some(begun_receiver)),
            store,
        };
        for (key, row) in push.store.push()? {
            match serde_json::from_slice::<Watched>(&row) {
                Ok(watched) => push.insert_row(watched),
                Err(error) => {
                    let source = error;
                    return Err(store::Error::Unreadable { key, source });
                }
            }
        }
        Ok(push)
    }

    /// Takes the receiver of tasks to watch, restored tasks first. Later calls return `None`.
    pub fn take_new_tasks(&self) -> Option<mpsc::UnboundedReceiver<NewTask>> {
        self.begun_receiver.lock().take()
    }

    /// Returns the poll and retry intervals.
    pub const fn pace(&self) -> PushBackoff {
        self.settings.pace
    }

    /// The public keys with which notifications are signed, as a JWKS.
    pub fn key_set(&self) -> Payload {
        self.settings.signer.key_set()
    }

    /// Checks a webhook URL without resolving it. Host names are checked when they are resolved.
    ///
    /// # Errors
    /// `InvalidParams`, with the reason.
    pub fn admits(&self, url: &str) -> Result<(), Failure> {
        self.notify.admits(url)
    }

    /// Returns the URL to which the agent posts this task's updates.
    pub fn webhook(&self, watched: &Watched) -> Option<String> {
        let base = self.settings.reached_at.as_deref()?.trim_end_matches('/');
        Some(format!("{base}/v1/notifications/{}", watched.secret))
    }

    /// Durably adds a config to a task, replacing any with the same id. Returns the stored config,
    /// and the task if watching starts now. Blocks.
    ///
    /// # Errors
    /// `RateLimited` for too many tasks or configs, `Unavailable` if the store fails.
    pub fn add(
        &self,
        owner: &Principal,
        key: &Key,
        (config, standing, is_over): (&Payload, Option<TaskProgress>, bool),
        now_ms: u64,
    ) -> Result<(Payload, Option<Arc<Watched>>), Failure> {
        let _changing = self.changing.lock();
        let before = self.watched(key);
        let is_new = before.as_ref().is_none_or(|before| before.is_over());
        // If the task is already watched, its watcher will see the end and notify the webhooks.
        let is_over = is_over && is_new;
        if is_new {
            self.evict_if_full(key)?;
        }
        let mut watched = match before {
            Some(before) if !is_new => Watched::clone(&before),
            Some(before) => before.restarted(standing, now_ms),
            None => Watched::new(owner, key, standing, now_ms)?,
        };
        if is_new && is_over {
            watched.end(now_ms);
        }
        watched.api_keys.extend(owner.api_key().map(str::to_owned));
        let config = watched.add_config(config)?;
        self.write(key, Some(&watched))?;
        self.insert_row(watched);
        let watched = self.watched(key).filter(|_| is_new && !is_over);
        Ok((config, watched))
    }

    /// Returns a task's configs.
    pub fn configs(&self, key: &Key) -> Vec<Payload> {
        let watched = self.watched(key);
        let configs = watched.iter().flat_map(|watched| watched.configs());
        configs.map(unmarked).collect()
    }

    /// Durably deletes a config, if it exists. Blocks. Fails with `Unavailable` if the store does.
    pub fn remove(&self, key: &Key, id: &str) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        let Some(before) = self.watched(key) else {
            return Ok(());
        };
        let mut watched = Watched::clone(&before);
        if !watched.remove_config(id) {
            self.write(key, None)?;
            self.remove_row(key);
        } else {
            self.write(key, Some(&watched))?;
            self.insert_row(watched);
        }
        Ok(())
    }

    /// Durably deletes all configs of a task. Blocks. Fails with `Unavailable` if the store does.
    pub fn remove_all(&self, key: &Key) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        self.write(key, None)?;
        self.remove_row(key);
        Ok(())
    }

    /// Durably records that a task's final state was delivered. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the store fails. The final state may then be delivered again.
    pub fn end(&self, key: &Key, now_ms: u64) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        let Some(before) = self.watched(key) else {
            return Ok(());
        };
        let mut watched = Watched::clone(&before);
        watched.end(now_ms);
        self.write(key, Some(&watched))?;
        self.insert_row(watched);
        Ok(())
    }

    /// Deletes expired tasks, ended or not, and rotates the signing key when due. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the store fails. The next call deletes the remaining tasks.
    pub fn run_maintenance(&self, now_ms: u64) -> Result<(), Failure> {
        self.settings.signer.renew();
        let is_expired = |row: &Row| row.watched.is_expired(now_ms);
        let expired: Vec<Key> = {
            let tasks = self.tasks.lock();
            let expired = tasks.rows.iter().filter(|(_, row)| is_expired(row));
            expired.map(|(key, _)| key.clone()).collect()
        };
        for key in expired {
            let _changing = self.changing.lock();
            self.write(&key, None)?;
            self.remove_row(&key);
        }
        Ok(())
    }

    /// Looks up a task and its owner by the webhook secret that the agent was given.
    pub fn webhook_owner(&self, secret: &str) -> Option<(Principal, Key)> {
        let tasks = self.tasks.lock();
        let key = tasks.secrets.get(secret)?;
        let owner = self.who(&tasks.rows.get(key)?.watched)?;
        Some((owner, key.clone()))
    }

    /// Returns the task's owner.
    pub fn who(&self, watched: &Watched) -> Option<Principal> {
        let trust_domain = &self.settings.trust_domain;
        watched.owner(trust_domain)
    }

    /// Passes an agent's event to the task's watcher. Ignores events for ended or unknown tasks.
    ///
    /// # Errors
    /// `RateLimited` if too many earlier events are still undelivered.
    pub fn forward_event(&self, key: &Key, event: Payload) -> Result<(), Failure> {
        let events = {
            let tasks = self.tasks.lock();
            tasks.rows.get(key).and_then(|row| row.events.clone())
        };
        let Some(events) = events else {
            return Ok(());
        };
        let held = self.hold(key, event);
        match held.map(|event| events.try_send(event)) {
            None | Some(Err(mpsc::error::TrySendError::Full(_))) => Err(too_many(
                "earlier notifications have not been delivered yet",
            )),
            Some(_) => Ok(()),
        }
    }

    /// Reserves queue space for an event. Returns `None` if the caller's quota is exhausted.
    pub fn hold(&self, key: &Key, event: Payload) -> Option<Waiting> {
        let quota = Arc::clone(&self.tasks.lock().rows.get(key)?.quota);
        quota.hold(event)
    }

    fn config_ids(&self, key: &Key) -> Vec<String> {
        let watched = self.watched(key);
        let ids = watched.iter().flat_map(|watched| watched.ids());
        ids.map(str::to_owned).collect()
    }

    /// Returns a task's stored state, if it has any configs.
    pub fn watched(&self, key: &Key) -> Option<Arc<Watched>> {
        let tasks = self.tasks.lock();
        tasks.rows.get(key).map(|row| Arc::clone(&row.watched))
    }

    /// If the caller is at its task limit, evicts the task that ended first.
    fn evict_if_full(&self, key: &Key) -> Result<(), Failure> {
        let oldest = {
            let tasks = self.tasks.lock();
            let others = tasks.of_caller(&key.caller);
            let others: Vec<_> = others.filter(|(other, _)| *other != key).collect();
            if others.len() < TASKS_PER_CALLER_MAX {
                return Ok(());
            }
            let ended = others
                .iter()
                .filter_map(|(key, row)| Some((row.watched.over_ms()?, *key)));
            ended.min().map(|(_, key)| key.clone())
        };
        let oldest = oldest.ok_or_else(|| {
            let message = format!(
                "{TASKS_PER_CALLER_MAX} of your tasks already have push notification configs"
            );
            too_many(&message)
        })?;
        self.write(&oldest, None)?;
        self.remove_row(&oldest);
        Ok(())
    }

    /// Caches a row, and starts watching the task unless it is already watched or has ended.
    fn insert_row(&self, watched: Watched) {
        let key = watched.key.clone();
        let is_over = watched.is_over();
        let mut tasks = self.tasks.lock();
        let quota = tasks.of_caller(&key.caller).next();
        let quota = quota.map_or_else(Arc::default, |(_, row)| Arc::clone(&row.quota));
        let before = tasks.rows.remove(&key).and_then(|row| row.events);
        tasks.secrets.insert(watched.secret.clone(), key.clone());
        let events = before.filter(|_| !is_over).or_else(|| {
            let (sender, events) = mpsc::channel(WAITING_MAX);
            let key = key.clone();
            // Sending fails only at shutdown.
            (!is_over && self.begun.send(NewTask { key, events }).is_ok()).then_some(sender)
        });
        let watched = Arc::new(watched);
        let row = Row {
            watched,
            events,
            quota,
        };
        tasks.rows.insert(key, row);
    }

    fn remove_row(&self, key: &Key) {
        let mut tasks = self.tasks.lock();
        if let Some(row) = tasks.rows.remove(key) {
            tasks.secrets.remove(&row.watched.secret);
        }
    }

    fn write(&self, key: &Key, watched: Option<&Watched>) -> Result<(), Failure> {
        let row = watched.map(Payload::of);
        let name = format!("{}\0{}\0{}", key.caller, key.task, key.agent);
        let written = self
            .store
            .change_push(&name, row.as_ref().map(|row| row.as_bytes().as_ref()));
        written.map_err(|error| {
            tracing::error!(
                code = error.code(), %error,
                "failed to store push notification configs"
            );
            Failure::new(
                FailureKind::Unavailable,
                "cannot store the push notification config",
            )
            .hint("check the disk of the data folder: kgents check")
        })
    }
}

fn too_many(message: &str) -> Failure {
    Failure::new(FailureKind::RateLimited, message)
        .hint("delete unused push notification configs, or try again later")
}
