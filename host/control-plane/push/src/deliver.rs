//! Delivers each task event to each of the task's webhooks, with retries for a limited time.

use super::quota::{Quota, Waiting};
use super::signer::Notification;
use super::{Key, Push, WAITING_MAX};
use kgents_codecs::push::notification_03;
use kgents_ports::DeliveryError;
use kgents_types::{Failure, Payload, PushTarget};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::task::JoinSet;

/// Maximum delivery attempts per event. With the default backoff they span about four minutes.
const ATTEMPTS_MAX: u32 = 10;

/// Backoff for polling agents and for retrying webhooks.
#[derive(Clone, Copy, Debug)]
pub struct PushBackoff {
    /// The delay before a task's first poll. It doubles after each poll.
    pub ask: Duration,
    /// The longest poll interval. Also the interval for agents that push their updates.
    pub ask_max: Duration,
    /// The delay before a notification's first retry. It doubles after each retry.
    pub retry: Duration,
    /// The longest retry delay.
    pub retry_max: Duration,
}

impl Default for PushBackoff {
    fn default() -> Self {
        Self {
            ask: Duration::from_secs(1),
            ask_max: Duration::from_secs(60),
            retry: Duration::from_secs(1),
            retry_max: Duration::from_secs(60),
        }
    }
}

/// Checks whether policies still let a task's owner read it. Fails if they cannot be evaluated.
pub type MayRead = Arc<dyn Fn() -> Result<bool, Failure> + Send + Sync>;

/// Delivers the events of one task. Each webhook has its own queue, so a slow one does not delay
/// the others. A webhook whose queue overflows gets a task snapshot instead of the dropped events.
pub struct Deliveries {
    push: Arc<Push>,
    key: Key,
    may_read: MayRead,
    /// Keyed by config id.
    queues: HashMap<String, Queue>,
    workers: JoinSet<()>,
}

/// The undelivered events of one webhook.
struct Queue {
    events: mpsc::Sender<Arc<Waiting>>,
    /// The latest dropped event. Cleared once a task snapshot is queued.
    missed: Option<Arc<Waiting>>,
}

impl Queue {
    fn add(&mut self, event: &Arc<Waiting>) {
        if self.missed.is_some() && !(event.is_task() && self.is_drained()) {
            self.missed = Some(Arc::clone(event));
            return;
        }
        self.missed = match self.events.try_send(Arc::clone(event)) {
            Err(TrySendError::Full(event)) => Some(event),
            // The receiver closes only at shutdown.
            Ok(()) | Err(TrySendError::Closed(_)) => None,
        };
    }

    fn is_drained(&self) -> bool {
        self.events.capacity() == self.events.max_capacity()
    }
}

impl Deliveries {
    /// Starts with no queues. `may_read` is called before each attempt, since an event can wait
    /// for minutes.
    pub fn new(push: Arc<Push>, key: Key, may_read: MayRead) -> Self {
        Self {
            push,
            key,
            may_read,
            queues: HashMap::new(),
            workers: JoinSet::new(),
        }
    }

    /// Returns whether a webhook needs a task snapshot before further events, because it is new
    /// or ready to catch up.
    pub fn wants_task(&self) -> bool {
        let ids = self.push.config_ids(&self.key);
        ids.iter().any(|id| !self.queues.contains_key(id)) || self.can_catch_up()
    }

    /// Returns whether any webhook has missed events.
    pub fn has_gap(&self) -> bool {
        self.queues.values().any(|queue| queue.missed.is_some())
    }

    /// Returns whether a webhook that missed events has drained its queue.
    pub fn can_catch_up(&self) -> bool {
        let mut queues = self.queues.values();
        queues.any(|queue| queue.missed.is_some() && queue.is_drained())
    }

    /// Queues an event for every webhook of the task.
    pub fn add(&mut self, event: Waiting) {
        let event = Arc::new(event);
        let Self {
            push,
            key,
            may_read,
            queues,
            workers,
        } = self;
        let ids = push.config_ids(key);
        queues.retain(|id, _| ids.contains(id));
        while workers.try_join_next().is_some() {}
        for id in ids {
            let queue = queues.entry(id).or_insert_with_key(|id| {
                let (sender, events) = mpsc::channel(WAITING_MAX);
                let push = Arc::clone(push);
                let key = key.clone();
                let id = id.clone();
                let may_read = Arc::clone(may_read);
                workers.spawn(async move { push.deliver(&key, &id, events, &may_read).await });
                Queue {
                    events: sender,
                    missed: None,
                }
            });
            queue.add(&event);
        }
    }

    /// Waits until every queued event is delivered or abandoned. A webhook that missed events
    /// also gets the latest one, after its queue.
    pub async fn finish(mut self) {
        for Queue { events, missed } in self.queues.into_values() {
            if let Some(latest) = missed {
                self.workers.spawn(async move {
                    let _ = events.send(latest).await;
                });
            }
        }
        while self.workers.join_next().await.is_some() {}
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
        let PushBackoff {
            retry, retry_max, ..
        } = self.settings.pace;
        let mut wait = retry;
        for tries in 1..=ATTEMPTS_MAX {
            // Looked up on each attempt, since the config may have been deleted or replaced.
            let Some((target, quota)) = self.target(key, id) else {
                return;
            };
            let body = if target.is_old() {
                notification_03(event)
            } else {
                Some(event.clone())
            };
            let Some(body) = body else { return };
            // Acquire the caller's permit first, so that waiting for it holds no global permit.
            let sent = match (
                quota.sending.acquire().await,
                self.in_flight.acquire().await,
            ) {
                (Ok(_caller_permit), Ok(_global_permit)) => match may_read() {
                    Ok(true) => self.post(key, target, &body).await,
                    Ok(false) => {
                        tracing::debug!(
                            agent = key.agent,
                            task = key.task,
                            "dropping a push notification: its owner may no longer read the task"
                        );
                        return self.metrics.sent("denied");
                    }
                    Err(_) => Err(DeliveryError::Unreachable),
                },
                _ => return,
            };
            match sent {
                Ok(()) => return self.metrics.sent("delivered"),
                Err(DeliveryError::Unreachable) if tries < ATTEMPTS_MAX => {
                    self.metrics.sent("retried");
                    tracing::debug!(
                        agent = key.agent,
                        task = key.task,
                        tries,
                        ?wait,
                        "retrying a push notification"
                    );
                    // Jitter keeps deliveries that failed together from retrying together.
                    tokio::time::sleep(wait.mul_f64(0.5 + fastrand::f64())).await;
                    wait = retry_max.min(wait * 2);
                }
                Err(why) => {
                    self.metrics.sent(why.name());
                    let hint = "see `notifications.allow` in mesh.yaml";
                    let hint = (why == DeliveryError::Forbidden).then_some(hint);
                    let agent = &key.agent;
                    let task = &key.task;
                    let why = why.name();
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

    /// Returns a config's webhook and its caller's quota.
    fn target(&self, key: &Key, id: &str) -> Option<(PushTarget, Arc<Quota>)> {
        let tasks = self.tasks.lock();
        let row = tasks.rows.get(key)?;
        let target = PushTarget::of(row.watched.config(id)?).ok()?;
        Some((target, Arc::clone(&row.quota)))
    }

    /// Makes one attempt. A requested JWT is signed only now, so it cannot expire in the queue.
    async fn post(
        &self,
        key: &Key,
        mut target: PushTarget,
        event: &Payload,
    ) -> Result<(), DeliveryError> {
        if let Some(authentication) = &mut target.authentication
            && authentication.wants_signature()
        {
            let owner = self.watched(key).and_then(|watched| self.who(&watched));
            let owner = owner.ok_or(DeliveryError::Refused)?;
            let token = self.settings.signer.token(&Notification {
                key,
                owner: owner.svid(),
                url: &target.url,
                body: event.as_bytes(),
            });
            authentication.credentials = Some(token.map_err(|error| {
                tracing::error!(%error, "failed to sign a push notification");
                DeliveryError::Unreachable
            })?);
        }
        self.notify.notify(&target, event).await
    }
}
