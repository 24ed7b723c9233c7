//! Delivers each task event to each of the task's webhooks, with retries for a limited time.

use super::share::{Quota, Waiting};
use super::signer::Notification;
use super::{Key, Push, WAITING_MAX};
use kgents_a2a::push::task_of_old;
use kgents_exchange::ports::DeliveryError;
use kgents_types::{Failure, Payload, PushTarget};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::task::JoinSet;

/// How often an event is tried; with the waits between, some four minutes.
const TRIES_MAX: u32 = 10;

/// How often agents are asked, and callers tried.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// After so long an agent is asked for the first time how a task is doing, then after
    /// twice as long each time,
    pub ask: Duration,
    /// but so often at least; so often too where the agent tells by itself.
    pub ask_max: Duration,
    /// After so long a notification is tried again, then after twice as long each time,
    pub retry: Duration,
    /// but so often at least.
    pub retry_max: Duration,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            ask: Duration::from_secs(1),
            ask_max: Duration::from_secs(60),
            retry: Duration::from_secs(1),
            retry_max: Duration::from_secs(60),
        }
    }
}

/// Tells whether policies still let a task's owner read it; fails if they cannot be evaluated.
pub type MayRead = Arc<dyn Fn() -> Result<bool, Failure> + Send + Sync>;

/// What is told of one task. Each who is notified has a queue, so that who does not answer
/// holds up nobody else. Who is a whole queue behind gets the task as it is in place of what
/// found no room.
pub struct Deliveries {
    push: Arc<Push>,
    key: Key,
    may_read: MayRead,
    /// By the id of the configuration.
    queues: HashMap<String, Queue>,
    under_way: JoinSet<()>,
}

/// What one of them is still to be told.
struct Queue {
    events: mpsc::Sender<Arc<Waiting>>,
    /// The latest event that was left out, until a whole task makes up for it.
    missed: Option<Arc<Waiting>>,
}

impl Queue {
    fn add(&mut self, event: &Arc<Waiting>) {
        if self.missed.is_some() && !(event.is_task() && self.is_taken()) {
            self.missed = Some(Arc::clone(event));
            return;
        }
        self.missed = match self.events.try_send(Arc::clone(event)) {
            Err(TrySendError::Full(event)) => Some(event),
            // Nobody takes it only when the process ends.
            Ok(()) | Err(TrySendError::Closed(_)) => None,
        };
    }

    fn is_taken(&self) -> bool {
        self.events.capacity() == self.events.max_capacity()
    }
}

impl Deliveries {
    /// Of this task; nothing yet. `may_read` is asked before each attempt, since an event can
    /// wait for minutes.
    pub fn new(push: Arc<Push>, key: Key, may_read: MayRead) -> Self {
        Self {
            push,
            key,
            may_read,
            queues: HashMap::new(),
            under_way: JoinSet::new(),
        }
    }

    /// Whether somebody needs the whole task before more of its events: who was told nothing
    /// yet, or can catch up.
    pub fn wants_task(&self) -> bool {
        let ids = self.push.notified(&self.key);
        ids.iter().any(|id| !self.queues.contains_key(id)) || self.can_catch_up()
    }

    /// Whether somebody has missed events.
    pub fn has_gap(&self) -> bool {
        self.queues.values().any(|queue| queue.missed.is_some())
    }

    /// Whether somebody who has missed events has taken all others.
    pub fn can_catch_up(&self) -> bool {
        let mut queues = self.queues.values();
        queues.any(|queue| queue.missed.is_some() && queue.is_taken())
    }

    /// Hands an event to everybody who is notified.
    pub fn add(&mut self, event: Waiting) {
        let event = Arc::new(event);
        let Self {
            push,
            key,
            may_read,
            queues,
            under_way,
        } = self;
        let ids = push.notified(key);
        queues.retain(|id, _| ids.contains(id));
        while under_way.try_join_next().is_some() {}
        for id in ids {
            let queue = queues.entry(id).or_insert_with_key(|id| {
                let (sender, events) = mpsc::channel(WAITING_MAX);
                let (push, key, id) = (Arc::clone(push), key.clone(), id.clone());
                let may_read = Arc::clone(may_read);
                under_way.spawn(async move { push.deliver(&key, &id, events, &may_read).await });
                Queue {
                    events: sender,
                    missed: None,
                }
            });
            queue.add(&event);
        }
    }

    /// Resolves when everybody was told everything, or given up on. Who is behind is told
    /// the latest event after all that waits.
    pub async fn finish(mut self) {
        for Queue { events, missed } in self.queues.into_values() {
            if let Some(latest) = missed {
                self.under_way.spawn(async move {
                    let _ = events.send(latest).await;
                });
            }
        }
        while self.under_way.join_next().await.is_some() {}
    }
}

impl Push {
    async fn deliver(
        &self,
        key: &Key,
        id: &str,
        mut events: mpsc::Receiver<Arc<Waiting>>,
        may_read: &MayRead,
    ) {
        while let Some(waiting) = events.recv().await {
            self.deliver_one(key, id, &waiting.event, may_read).await;
        }
    }

    async fn deliver_one(&self, key: &Key, id: &str, event: &Payload, may_read: &MayRead) {
        let Pace {
            retry, retry_max, ..
        } = self.settings.pace;
        let mut wait = retry;
        for tries in 1..=TRIES_MAX {
            // Looked up each time: by now it may be deleted, or another.
            let Some((target, share)) = self.target(key, id) else {
                return;
            };
            let told = if target.is_old() {
                task_of_old(event)
            } else {
                Some(event.clone())
            };
            let Some(told) = told else { return };
            // Its caller's room first: who waits for that holds no room of the others.
            let sent = match (share.sending.acquire().await, self.room.acquire().await) {
                (Ok(_own), Ok(_room)) => match may_read() {
                    Ok(true) => self.post(key, target, &told).await,
                    Ok(false) => return self.metrics.sent("denied"),
                    Err(_) => Err(DeliveryError::Unreachable),
                },
                _ => return,
            };
            match sent {
                Ok(()) => return self.metrics.sent("delivered"),
                Err(DeliveryError::Unreachable) if tries < TRIES_MAX => {
                    self.metrics.sent("retried");
                    // Whoever fails together does not come back together.
                    tokio::time::sleep(wait.mul_f64(0.5 + fastrand::f64())).await;
                    wait = retry_max.min(wait * 2);
                }
                Err(why) => {
                    self.metrics.sent(why.name());
                    let hint = "see `notifications.allow` in mesh.yaml";
                    let hint = (why == DeliveryError::Forbidden).then_some(hint);
                    let (agent, task, why) = (&key.agent, &key.task, why.name());
                    tracing::warn!(
                        agent,
                        task,
                        why,
                        tries,
                        hint,
                        "failed to deliver a push notification"
                    );
                    return;
                }
            }
        }
    }

    /// Where somebody is notified, and in whose share.
    fn target(&self, key: &Key, id: &str) -> Option<(PushTarget, Arc<Quota>)> {
        let kept = self.kept.lock();
        let row = kept.rows.get(key)?;
        let target = PushTarget::of(row.watched.config(id)?).ok()?;
        Some((target, Arc::clone(&row.share)))
    }

    /// One try; signed now where that was asked for, so that no token ages while it waits.
    async fn post(
        &self,
        key: &Key,
        mut target: PushTarget,
        event: &Payload,
    ) -> Result<(), DeliveryError> {
        if let Some(asked) = &mut target.authentication
            && asked.wants_signature()
        {
            let owner = self.watched(key).and_then(|watched| self.who(&watched));
            let owner = owner.ok_or(DeliveryError::Refused)?;
            let token = self.settings.signer.token(&Notification {
                key,
                owner: owner.svid(),
                url: &target.url,
                body: event.as_bytes(),
            });
            asked.credentials = Some(token.map_err(|error| {
                tracing::error!(%error, "failed to sign a push notification");
                DeliveryError::Unreachable
            })?);
        }
        self.notify.notify(&target, event).await
    }
}
