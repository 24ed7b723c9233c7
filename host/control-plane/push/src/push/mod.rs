//! The push notification configs of all tasks, persisted across restarts. Agents notify the
//! mesh or are polled by it, and the mesh notifies the callers' webhooks. Agents never see
//! those webhooks.
//!
//! INVARIANT: a row is written to the store before it is put in memory, and both happen only
//! under the `changing` lock.

mod deliver;
mod erasure;
mod share;
mod signer;
#[cfg(test)]
mod tests;
mod watched;

pub use deliver::{Deliveries, MayRead, Pace};
use kgents_exchange::ports::WebhookSender;
pub use share::Waiting;
pub use signer::Signer;
pub use watched::{Key, Watched, identified};

use crate::metrics::PushMetrics;
use kgents_exchange::principal::Principal;
use kgents_exchange::task_page::TaskProgress;
use kgents_store::store;
use kgents_store::store::Store;
use kgents_types::push::unmarked;
use kgents_types::{Failure, FailureKind, Payload};
use parking_lot::Mutex;
use share::Quota;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// Tasks that are kept for one caller, at most: those that are watched, and the latest of
/// those that have ended.
const KEPT_MAX: usize = 1_000;
/// Events of one task that wait to be delivered, at most.
const WAITING_MAX: usize = 64;
/// Notifications that are on their way at once: many callers' shares.
const AT_ONCE: usize = 256;

/// A task to be watched from now on.
pub struct Begun {
    /// Which.
    pub key: Key,
    /// What the agent tells of it by itself.
    pub events: mpsc::Receiver<Waiting>,
}

/// What it is set up with.
pub struct Settings {
    /// The mesh's own trust domain.
    pub trust_domain: String,
    /// Where agents reach this mesh, `http://host:port`; none where they cannot.
    pub reached_at: Option<String>,
    /// How often is asked and tried.
    pub pace: Pace,
    /// Signs for receivers that ask for it.
    pub signer: Signer,
}

/// Who is notified of which tasks.
pub struct Push {
    store: Arc<Store>,
    settings: Settings,
    notify: Arc<dyn WebhookSender>,
    /// What is counted.
    pub metrics: PushMetrics,
    room: Semaphore,
    changing: Mutex<()>,
    kept: Mutex<WatchedTasks>,
    begun: mpsc::UnboundedSender<Begun>,
    beginning: Mutex<Option<mpsc::UnboundedReceiver<Begun>>>,
}

#[derive(Default)]
struct WatchedTasks {
    rows: BTreeMap<Key, Row>,
    secrets: HashMap<String, Key>,
}

struct Row {
    watched: Arc<Watched>,
    /// Whoever watches it; none when it is over.
    events: Option<mpsc::Sender<Waiting>>,
    /// Its caller's, one for all tasks.
    share: Arc<Quota>,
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
    /// Reads what is kept, and begins to watch what has not ended.
    ///
    /// # Errors
    /// When the store fails.
    pub fn open(
        store: Arc<Store>,
        notify: Arc<dyn WebhookSender>,
        settings: Settings,
        metrics: PushMetrics,
    ) -> Result<Self, store::Error> {
        let (begun, beginning) = mpsc::unbounded_channel();
        let push = Self {
            settings,
            notify,
            metrics,
            room: Semaphore::new(AT_ONCE),
            changing: Mutex::new(()),
            kept: Mutex::default(),
            begun,
            beginning: Mutex::new(Some(beginning)),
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

    /// Tasks to be watched, those of before first. Given once.
    pub fn begun(&self) -> Option<mpsc::UnboundedReceiver<Begun>> {
        self.beginning.lock().take()
    }

    /// How often is asked and tried.
    pub const fn pace(&self) -> Pace {
        self.settings.pace
    }

    /// The public keys with which notifications are signed, as a JWKS.
    pub fn key_set(&self) -> Payload {
        self.settings.signer.key_set()
    }

    /// Whether a URL may be notified, as far as it tells by itself: names are judged
    /// when they are resolved.
    ///
    /// # Errors
    /// `InvalidParams`, with what is wrong about it.
    pub fn admits(&self, url: &str) -> Result<(), Failure> {
        self.notify.admits(url)
    }

    /// Where the agent tells of this task.
    pub fn webhook(&self, watched: &Watched) -> Option<String> {
        let base = self.settings.reached_at.as_deref()?.trim_end_matches('/');
        Some(format!("{base}/v1/notifications/{}", watched.secret))
    }

    /// Notes durably that somebody is notified of a task; the one before of the same id
    /// no more. Tells what is kept, and whether the task was not watched before. Blocks.
    ///
    /// # Errors
    /// `RateLimited` for too many, `Unavailable` when it cannot be stored.
    pub fn add(
        &self,
        who: &Principal,
        key: &Key,
        (config, standing, is_over): (&Payload, Option<TaskProgress>, bool),
        now_ms: u64,
    ) -> Result<(Payload, Option<Arc<Watched>>), Failure> {
        let _changing = self.changing.lock();
        let before = self.watched(key);
        let is_new = before.as_ref().is_none_or(|before| before.is_over());
        // Who watches it is about to find out, and to tell everybody.
        let is_over = is_over && is_new;
        if is_new {
            self.make_room(key)?;
        }
        let mut watched = match before {
            Some(before) if !is_new => Watched::clone(&before),
            Some(before) => before.again(standing, now_ms),
            None => Watched::new(who, key, standing, now_ms)?,
        };
        if is_new && is_over {
            watched.end(now_ms);
        }
        let config = watched.notify(config)?;
        self.write(key, Some(&watched))?;
        self.insert_row(watched);
        let watched = self.watched(key).filter(|_| is_new && !is_over);
        Ok((config, watched))
    }

    /// Who is notified of a task.
    pub fn configs(&self, key: &Key) -> Vec<Payload> {
        let watched = self.watched(key);
        let configs = watched.iter().flat_map(|watched| watched.configs());
        configs.map(unmarked).collect()
    }

    /// Notes durably that somebody is notified no more, or was not. Blocks.
    ///
    /// # Errors
    /// `Unavailable` when it cannot be stored.
    pub fn remove(&self, key: &Key, id: &str) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        let Some(before) = self.watched(key) else {
            return Ok(());
        };
        let mut watched = Watched::clone(&before);
        if !watched.forget(id) {
            self.write(key, None)?;
            self.forget(key);
        } else {
            self.write(key, Some(&watched))?;
            self.insert_row(watched);
        }
        Ok(())
    }

    /// Notes durably that everybody was told how a task ended. Blocks.
    ///
    /// # Errors
    /// `Unavailable` when it cannot be stored: they may be told again.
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

    /// Forgets what has ended long ago, gives up on what does not end, and changes keys in
    /// time. Blocks.
    ///
    /// # Errors
    /// `Unavailable` when the store fails; the rest is for the next time.
    pub fn tidy(&self, now_ms: u64) -> Result<(), Failure> {
        self.settings.signer.renew();
        let is_old = |row: &Row| row.watched.is_old(now_ms);
        let old: Vec<Key> = {
            let kept = self.kept.lock();
            let old = kept.rows.iter().filter(|(_, row)| is_old(row));
            old.map(|(key, _)| key.clone()).collect()
        };
        for key in old {
            let _changing = self.changing.lock();
            self.write(&key, None)?;
            self.forget(&key);
        }
        Ok(())
    }

    /// Whose task it is that an agent tells of, by the secret that it was given.
    pub fn webhook_owner(&self, secret: &str) -> Option<(Principal, Key)> {
        let kept = self.kept.lock();
        let key = kept.secrets.get(secret)?;
        let who = self.who(&kept.rows.get(key)?.watched)?;
        Some((who, key.clone()))
    }

    /// Whose task it is.
    pub fn who(&self, watched: &Watched) -> Option<Principal> {
        let home = &self.settings.trust_domain;
        watched.who(home)
    }

    /// Hands over what an agent tells. What is over interests nobody any more.
    ///
    /// # Errors
    /// `RateLimited` when the events before are not delivered yet.
    pub fn hand(&self, key: &Key, event: Payload) -> Result<(), Failure> {
        let events = {
            let kept = self.kept.lock();
            kept.rows.get(key).and_then(|row| row.events.clone())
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

    /// An event of a task, to be delivered; none while too much of its caller's waits.
    pub fn hold(&self, key: &Key, event: Payload) -> Option<Waiting> {
        let share = Arc::clone(&self.kept.lock().rows.get(key)?.share);
        share.hold(event)
    }

    /// The ids of who is notified of a task.
    fn notified(&self, key: &Key) -> Vec<String> {
        let watched = self.watched(key);
        let ids = watched.iter().flat_map(|watched| watched.ids());
        ids.map(str::to_owned).collect()
    }

    /// What is kept of a task, if somebody is notified of it.
    pub fn watched(&self, key: &Key) -> Option<Arc<Watched>> {
        let kept = self.kept.lock();
        kept.rows.get(key).map(|row| Arc::clone(&row.watched))
    }

    /// Makes room for one more task of a caller: the one gives way that ended first.
    fn make_room(&self, key: &Key) -> Result<(), Failure> {
        let first = {
            let kept = self.kept.lock();
            let others = kept.of_caller(&key.caller);
            let others: Vec<_> = others.filter(|(other, _)| *other != key).collect();
            if others.len() < KEPT_MAX {
                return Ok(());
            }
            let ended = others
                .iter()
                .filter_map(|(key, row)| Some((row.watched.over_ms()?, *key)));
            ended.min().map(|(_, key)| key.clone())
        };
        let first = first.ok_or_else(|| {
            let message =
                format!("{KEPT_MAX} of your tasks already have push notification configs");
            too_many(&message)
        })?;
        self.write(&first, None)?;
        self.forget(&first);
        Ok(())
    }

    /// Puts a row into memory; it is watched from then on unless it was, or is over.
    fn insert_row(&self, watched: Watched) {
        let key = watched.key.clone();
        let is_over = watched.is_over();
        let mut kept = self.kept.lock();
        let share = kept.of_caller(&key.caller).next();
        let share = share.map_or_else(Arc::default, |(_, row)| Arc::clone(&row.share));
        let before = kept.rows.remove(&key).and_then(|row| row.events);
        kept.secrets.insert(watched.secret.clone(), key.clone());
        let events = before.filter(|_| !is_over).or_else(|| {
            let (sender, events) = mpsc::channel(WAITING_MAX);
            let key = key.clone();
            // Without anybody who watches, the process is about to end.
            (!is_over && self.begun.send(Begun { key, events }).is_ok()).then_some(sender)
        });
        let watched = Arc::new(watched);
        let row = Row {
            watched,
            events,
            share,
        };
        kept.rows.insert(key, row);
    }

    fn forget(&self, key: &Key) {
        let mut kept = self.kept.lock();
        if let Some(row) = kept.rows.remove(key) {
            kept.secrets.remove(&row.watched.secret);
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
