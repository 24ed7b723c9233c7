//! Watches tasks that have push notification configs: receives updates from agents and polls
//! those that send none. A poll is authorized and audited as a call by the task's owner.

use super::Admin;
use kgents_exchange::exchange::{ReplyBody, blocking};
use kgents_exchange::lineage::Lineage;
use kgents_exchange::ports::{Action, PolicyRequest, Resource};
use kgents_exchange::task_page::standing;
use kgents_push::push::{Begun, Deliveries, Key, MayRead, Waiting};
use kgents_types::push::body_of_task;
use kgents_types::{
    Call, Failure, FailureKind, Operation, Payload, ResultMetadata, Target, TaskCall,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How often what is over is looked for.
const TIDY_EVERY: Duration = Duration::from_secs(60 * 60);

/// So many times longer than others an agent that fails is left alone.
const PATIENCE: u32 = 15;

/// So long what an agent tells waits for the task as it is.
const SO_FAR_WITHIN: Duration = Duration::from_secs(5);

/// So often an agent is asked for a task that has ended and was not told as a whole; with
/// the waits between, for half a minute.
const ASKED_AT_THE_END: u32 = 5;

impl Admin {
    /// Watches for as long as the mesh runs; may be dropped at any moment.
    pub async fn watch_tasks(&self) {
        let Some(mut begun) = self.services.push.begun() else {
            return;
        };
        let mut watches = JoinSet::new();
        let mut tidying = tokio::time::interval(TIDY_EVERY);
        loop {
            self.services.push.metrics.count_watched(watches.len());
            tokio::select! {
                Some(begun) = begun.recv() => {
                    let exchange = self.clone();
                    watches.spawn(async move { exchange.watch(begun).await });
                }
                Some(_) = watches.join_next() => {}
                _ = tidying.tick() => {
                    let (push, now_ms) = (Arc::clone(&self.services.push), self.clock.now_ms());
                    // What went wrong is in the log; the next time will do.
                    let _ = blocking(move || push.tidy(now_ms)).await;
                }
            }
        }
    }

    async fn watch(&self, Begun { key, mut events }: Begun) {
        let pace = self.services.push.pace();
        let push = Arc::clone(&self.services.push);
        let mut deliveries = Deliveries::new(push, key.clone(), self.may_read(&key));
        let mut wait = pace.ask;
        let mut known = self
            .services
            .push
            .watched(&key)
            .and_then(|watched| watched.standing);
        // Whether what the agent did before it knew whom to tell has been told.
        let mut is_whole = false;
        // Until then events pass as they come: the task could not be had.
        let mut ask_again = Instant::now();
        // An agent that tells more while it is asked is not asked again at once.
        let mut pause = Duration::ZERO;
        loop {
            let waiting = match tokio::time::timeout(wait, events.recv()).await {
                Ok(None) => return,
                Ok(Some(told)) => {
                    if told.is_task() || (is_whole && !deliveries.wants_task()) {
                        // It tells by itself: asking is for what gets lost.
                        wait = pace.ask_max;
                        is_whole = true;
                        told
                    } else if Instant::now() < ask_again {
                        is_whole = false;
                        told
                    } else {
                        tokio::time::sleep(pause).await;
                        let current_task = self.current_task(&key, &mut events).await;
                        // What came meanwhile may be in the task, or not: only the next
                        // answer has it for certain.
                        is_whole = current_task.is_some() && events.is_empty();
                        if current_task.is_some() {
                            wait = pace.ask_max;
                            pause = if is_whole { Duration::ZERO } else { pace.ask };
                        } else {
                            wait = (wait * 2).min(pace.ask_max * PATIENCE);
                            ask_again = Instant::now() + wait;
                        }
                        current_task.unwrap_or(told)
                    }
                }
                Err(_) => {
                    let asked = self.poll_task(&key).await;
                    // Who does not answer, or may not be asked, is not asked as often.
                    let most = if asked.is_ok() { 1 } else { PATIENCE };
                    wait = (wait * 2).min(pace.ask_max * most);
                    let changed = match asked {
                        Ok(task) if standing(&task) != known || deliveries.can_catch_up() => {
                            body_of_task(&task)
                        }
                        Err(failure) if is_gone(&failure) => break,
                        _ => continue,
                    };
                    match self.services.push.hold(&key, changed) {
                        Some(waiting) => waiting,
                        // It is asked again when there is room.
                        None => continue,
                    }
                }
            };
            known = standing(&waiting.event).or(known);
            let is_last = ResultMetadata::of(&waiting.event).terminal;
            let is_cut = !waiting.is_task() && (!is_whole || deliveries.has_gap());
            deliveries.add(waiting);
            if is_last {
                if is_cut && let Some(task) = self.final_task(&key, &mut events).await {
                    deliveries.add(task);
                }
                break;
            }
        }
        deliveries.finish().await;
        self.end_watch(key).await;
    }

    /// Authorizes deliveries as reads by the task's owner.
    fn may_read(&self, key: &Key) -> MayRead {
        let (admin, key) = (self.clone(), key.clone());
        // The agent may be removed while its last events wait.
        let first_card = self.evidence.directory().agent(&key.agent).cloned();
        Arc::new(move || {
            let (push, directory) = (&admin.services.push, admin.evidence.directory());
            let who = push.watched(&key).and_then(|watched| push.who(&watched));
            let agent = directory.agent(&key.agent).or(first_card.as_ref());
            let Some((who, agent)) = who.zip(agent) else {
                return Ok(false);
            };
            let asks = [Action::List, Action::ReadTask]
                .map(|action| PolicyRequest::new(action, Resource::Agent(agent)));
            let decisions = admin.evaluate_all(&who, &asks)?;
            Ok(matches!(&*decisions, [list, read] if list.allowed && read.allowed))
        })
    }

    /// The task as it is, in place of what its agent has told of it until now; none where it
    /// cannot be had.
    async fn current_task(
        &self,
        key: &Key,
        events: &mut mpsc::Receiver<Waiting>,
    ) -> Option<Waiting> {
        // Of a full queue one stays, so that what found no room is asked for, too.
        let told = events.len().min(events.max_capacity() - 1);
        let asked = tokio::time::timeout(SO_FAR_WITHIN, self.poll_task(key)).await;
        let task = self
            .services
            .push
            .hold(key, body_of_task(&asked.ok()?.ok()?))?;
        // An agent tells what its task has already.
        for _ in 0..told {
            let _ = events.try_recv();
        }
        Some(task)
    }

    /// The task as it ended; none where its agent does not give it for a while.
    async fn final_task(&self, key: &Key, events: &mut mpsc::Receiver<Waiting>) -> Option<Waiting> {
        let mut wait = self.services.push.pace().ask;
        for _ in 0..ASKED_AT_THE_END {
            tokio::time::sleep(wait).await;
            let task = self.current_task(key, events).await;
            // An agent may tell of the end before its task has it.
            let ended = task.filter(|task| ResultMetadata::of(&task.event).terminal);
            if ended.is_some() {
                return ended;
            }
            wait *= 2;
        }
        None
    }

    /// Asks how a task is doing, in its owner's name.
    async fn poll_task(&self, key: &Key) -> Result<Payload, Failure> {
        let gone = || {
            Failure::new(
                FailureKind::TaskNotFound,
                "the task's owner is no longer known",
            )
        };
        let watched = self.services.push.watched(key).ok_or_else(gone)?;
        let who = self.services.push.who(&watched).ok_or_else(gone)?;
        let call = Call {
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
        };
        match self
            .open_interaction(who, &call, Lineage::default(), &"".into())
            .await
            .body
        {
            ReplyBody::Once(answer) => answer,
            ReplyBody::Events(_) => Err(kgents_exchange::exchange::bug()),
        }
    }

    async fn end_watch(&self, key: Key) {
        let (push, now_ms) = (Arc::clone(&self.services.push), self.clock.now_ms());
        // Not stored, it is told again after a restart.
        let _ = blocking(move || push.end(&key, now_ms)).await;
    }
}

/// Whether the agent has forgotten the task, or the mesh whose it is.
fn is_gone(failure: &Failure) -> bool {
    failure.codes().reason == FailureKind::TaskNotFound.code()
}
