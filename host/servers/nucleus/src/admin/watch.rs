//! Watches tasks that have push notification configs: receives updates from agents and polls
//! those that send none. A poll is authorized and audited as a call by the task's owner.

use super::Admin;
use kgents_exchange::{DocumentRules, ReplyBody};
use kgents_ports::blocking;
use kgents_ports::clock::Interval;
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use kgents_ports::task_page::task_progress;
use kgents_ports::{Action, InterceptedCall, PolicyRequest, Resource};
use kgents_push::{Deliveries, Key, MayRead, NewTask, Waiting, Watched};
use kgents_types::push::task_event;
use kgents_types::{
    Call, Failure, FailureKind, Operation, Payload, ResultMetadata, Target, TaskCall,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// How often finished watches are deleted.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The polling interval of a failing agent grows to this multiple of the normal maximum.
const FAILURE_BACKOFF_FACTOR: u32 = 15;

/// How long an agent's update is held back while the full task is fetched.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a finished task is fetched if its subscribers missed updates. With the backoff, the
/// attempts take half a minute.
const FINAL_FETCH_ATTEMPTS: u32 = 5;

impl Admin {
    /// Watches tasks until the future is dropped.
    pub async fn watch_tasks(&self) {
        let Some(mut begun) = self.services.push.take_new_tasks() else {
            return;
        };
        let mut watches = JoinSet::new();
        let mut cleanup = Interval::new(&*self.clock, CLEANUP_INTERVAL);
        loop {
            self.services.push.metrics.count_watched(watches.len());
            tokio::select! {
                Some(begun) = begun.recv() => {
                    let admin = self.clone();
                    watches.spawn(async move { admin.watch(begun).await });
                }
                Some(_) = watches.join_next() => {}
                _ = cleanup.tick() => {
                    let push = Arc::clone(&self.services.push);
                    let now_ms = self.clock.now_ms();
                    // A failure is logged, and the next run retries.
                    let _ = blocking(move || push.run_maintenance(now_ms)).await;
                }
            }
        }
    }

    async fn watch(&self, NewTask { key, mut events }: NewTask) {
        let pace = self.services.push.pace();
        let push = Arc::clone(&self.services.push);
        let mut deliveries = Deliveries::new(push, key.clone(), self.may_read(&key));
        let mut wait = pace.ask;
        let mut last_progress = self
            .services
            .push
            .watched(&key)
            .and_then(|watched| watched.standing);
        // Whether subscribers have the full task, including updates from before the webhook was set.
        let mut is_complete = false;
        // After a failed fetch of the task, events are forwarded unchanged until this time.
        let mut next_fetch = self.clock.instant();
        // Delays the next fetch if the agent sent more events during the last one.
        let mut pause = Duration::ZERO;
        loop {
            let waiting = match self.clock.timeout(wait, events.recv()).await {
                Some(None) => return,
                Some(Some(update)) => {
                    let is_guarded = self.is_guarded_piece(&key, &update);
                    if update.is_task() || (is_complete && !is_guarded && !deliveries.wants_task())
                    {
                        // The agent pushes updates, so polling only has to catch lost ones.
                        wait = pace.ask_max;
                        is_complete = true;
                        update
                    } else if self.clock.instant() < next_fetch {
                        is_complete = false;
                        if is_guarded {
                            continue;
                        }
                        update
                    } else {
                        self.clock.sleep(pause).await;
                        let current_task = self.current_task(&key, &mut events).await;
                        // Events that arrived during the fetch may be missing from the task. Only
                        // another fetch is sure to include them.
                        is_complete = current_task.is_some() && events.is_empty();
                        if current_task.is_some() {
                            wait = pace.ask_max;
                            pause = if is_complete {
                                Duration::ZERO
                            } else {
                                pace.ask
                            };
                        } else {
                            wait = (wait * 2).min(pace.ask_max * FAILURE_BACKOFF_FACTOR);
                            next_fetch = self.clock.instant() + wait;
                        }
                        match current_task.or((!is_guarded).then_some(update)) {
                            Some(waiting) => waiting,
                            None => continue,
                        }
                    }
                }
                None => {
                    let polled = self.poll_task(&key).await;
                    // Back off further if the agent fails or the poll is denied.
                    let factor = if polled.is_ok() {
                        1
                    } else {
                        FAILURE_BACKOFF_FACTOR
                    };
                    wait = (wait * 2).min(pace.ask_max * factor);
                    let changed = match polled {
                        Ok(task)
                            if task_progress(&task) != last_progress
                                || deliveries.can_catch_up() =>
                        {
                            task_event(&task)
                        }
                        Err(failure) if is_gone(&failure) => break,
                        _ => continue,
                    };
                    match self.services.push.hold(&key, changed) {
                        Some(waiting) => waiting,
                        // The queue is full; a later poll retries.
                        None => continue,
                    }
                }
            };
            last_progress = task_progress(&waiting.event).or(last_progress);
            let is_last = ResultMetadata::of(&waiting.event).terminal;
            let is_incomplete = !waiting.is_task() && (!is_complete || deliveries.has_gap());
            deliveries.add(waiting);
            if is_last {
                if is_incomplete && let Some(task) = self.final_task(&key, &mut events).await {
                    deliveries.add(task);
                }
                break;
            }
        }
        deliveries.finish().await;
        self.end_watch(key).await;
    }

    /// Returns the response reflexes for a task's notifications, which are those of its `GetTask`.
    pub(super) fn notification_rules(&self, key: &Key, owner: &Principal) -> DocumentRules {
        let intercepted = InterceptedCall {
            who: owner,
            call: &get_task(key),
            lineage: &Lineage::default(),
            event: "",
            model: None,
            task_tool: None,
            is_skill_routed: false,
            budget: &*self.budget,
            audit: &*self.audit,
            subject_pseudonym: None,
            masks: None,
        };
        self.interceptor
            .response_rules(&intercepted, Some(&key.agent))
            .into()
    }

    /// Whether an update is a piece of an artifact that a reflex guards. A match can span pieces, which
    /// can also be lost or reordered, so subscribers get the whole task in its place.
    fn is_guarded_piece(&self, key: &Key, update: &Waiting) -> bool {
        let owner = || self.services.push.who(&*self.services.push.watched(key)?);
        update.event.member("artifactUpdate").is_some()
            && owner().is_none_or(|owner| self.notification_rules(key, &owner).is_guarded())
    }

    /// Returns the task's owner, unless she was removed, or an API key that set a webhook is invalid.
    pub(super) fn watch_owner(&self, watched: &Watched) -> Option<Principal> {
        let now_ms = self.clock.now_ms();
        for id in &watched.api_keys {
            self.services.identity.check_api_key(id, now_ms).ok()?;
        }
        let owner = self.services.push.who(watched)?;
        self.services.identity.check_user(&owner).ok()?;
        Some(owner)
    }

    /// Authorizes deliveries as reads by the task's owner.
    fn may_read(&self, key: &Key) -> MayRead {
        let admin = self.clone();
        let key = key.clone();
        // The agent may be removed while its last events wait.
        let first_card = self.catalog.directory().agent(&key.agent).cloned();
        Arc::new(move || {
            let push = &admin.services.push;
            let directory = admin.catalog.directory();
            let principal = push
                .watched(&key)
                .and_then(|watched| admin.watch_owner(&watched));
            let agent = directory.agent(&key.agent).or(first_card.as_ref());
            let Some((principal, agent)) = principal.zip(agent) else {
                return Ok(false);
            };
            let requests = [Action::List, Action::ReadTask]
                .map(|action| PolicyRequest::new(action, Resource::Agent(agent)));
            let decisions = admin.evaluate_all(&principal, &requests)?;
            Ok(matches!(&*decisions, [list, read] if list.allowed && read.allowed))
        })
    }

    /// Fetches the task and discards the queued events that it supersedes. Returns `None` on failure.
    async fn current_task(
        &self,
        key: &Key,
        events: &mut mpsc::Receiver<Waiting>,
    ) -> Option<Waiting> {
        // Leave one event of a full queue, so that another fetch picks up the updates that were dropped.
        let queued = events.len().min(events.max_capacity() - 1);
        let polled = tokio::time::timeout(FETCH_TIMEOUT, self.poll_task(key)).await;
        let task = self
            .services
            .push
            .hold(key, task_event(&polled.ok()?.ok()?))?;
        // Events that were queued before the fetch are already part of the task.
        for _ in 0..queued {
            let _ = events.try_recv();
        }
        Some(task)
    }

    /// Fetches the task in its terminal state. Returns `None` if all attempts fail.
    async fn final_task(&self, key: &Key, events: &mut mpsc::Receiver<Waiting>) -> Option<Waiting> {
        let mut wait = self.services.push.pace().ask;
        for _ in 0..FINAL_FETCH_ATTEMPTS {
            self.clock.sleep(wait).await;
            let task = self.current_task(key, events).await;
            // An agent may send the final event before it updates the task.
            let ended = task.filter(|task| ResultMetadata::of(&task.event).terminal);
            if ended.is_some() {
                return ended;
            }
            wait *= 2;
        }
        None
    }

    /// Calls `GetTask` on behalf of the task's owner.
    async fn poll_task(&self, key: &Key) -> Result<Payload, Failure> {
        let gone = || {
            Failure::new(
                FailureKind::TaskNotFound,
                "the task's owner is no longer known",
            )
        };
        let watched = self.services.push.watched(key).ok_or_else(gone)?;
        let principal = self.watch_owner(&watched).ok_or_else(gone)?;
        match self
            .open_interaction(principal, &get_task(key), Lineage::default(), &"".into())
            .await
            .body
        {
            ReplyBody::Once(answer) => answer,
            ReplyBody::Events(_) => Err(kgents_ports::bug()),
        }
    }

    async fn end_watch(&self, key: Key) {
        let push = Arc::clone(&self.services.push);
        let now_ms = self.clock.now_ms();
        // If this is not stored, the last notification is sent again after a restart.
        let _ = blocking(move || push.end(&key, now_ms)).await;
    }
}

fn get_task(key: &Key) -> Call {
    Call {
        target: Target::Agent(key.agent.clone()),
        operation: Operation::GetTask(TaskCall {
            task_id: key.task.clone(),
            params: Payload::of(&serde_json::json!({ "id": key.task })),
        }),
        tenant: None,
        traceparent: None,
        propagated: Vec::new(),
        extensions: None,
        headers: Vec::new(),
    }
}

/// Whether the agent no longer knows the task, or the mesh no longer knows its owner.
fn is_gone(failure: &Failure) -> bool {
    failure.codes().reason == FailureKind::TaskNotFound.code()
}
