//! Computes missing embeddings in the background, in batches. They are missing when the encoder
//! failed at registration or there were too many texts to wait for. Until then, the agents are
//! found by lexical search only.

use super::Registry;
use super::embed::{BACKGROUND_TIMEOUT, LOCAL_BATCH};
use kgents_directory::{Agent, Embeddings};
use kgents_ports::clock::Clock;
use kgents_search::AgentKey;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The maximum number of agents whose texts are considered for one batch.
const AGENTS_PER_BATCH: usize = 64;
/// The initial backoff, which doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The maximum backoff, so that a restarted endpoint is used again within a minute.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// How often texts that the encoder refused are tried again.
const RETRY_REFUSED: Duration = Duration::from_secs(600);

/// Agents without vectors.
#[derive(Default)]
pub(super) struct Backlog {
    queue: Mutex<Queue>,
    wakeup: Notify,
}

#[derive(Default)]
struct Queue {
    agents: BTreeSet<AgentKey>,
    /// The agent whose texts failed last. The next batch starts after it, so that one bad text
    /// does not block the other agents.
    last: Option<AgentKey>,
    /// The size of the next batch; `None` for the encoder's maximum.
    size: Option<usize>,
}

/// The result of one backfill step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Every agent has its vectors.
    Done,
    /// The step made progress, and more work may remain.
    More,
    /// The encoder failed: wait before the next step.
    Failed,
}

impl Backlog {
    /// Removes the `changed` agents from the queue, then adds those still `waiting` for vectors.
    pub fn changed<'a>(&self, changed: impl Iterator<Item = &'a str>, waiting: Vec<AgentKey>) {
        let mut queue = self.queue.lock();
        for name in changed {
            queue.agents.remove(name);
        }
        if waiting.is_empty() {
            return;
        }
        queue.agents.extend(waiting);
        drop(queue);
        self.wakeup.notify_one();
    }

    fn len(&self) -> usize {
        self.queue.lock().agents.len()
    }

    /// Returns the next agents to process, starting after the one that failed last.
    fn next_agents(&self) -> Vec<AgentKey> {
        let queue = self.queue.lock();
        let Some(last) = &queue.last else {
            return queue
                .agents
                .iter()
                .take(AGENTS_PER_BATCH)
                .cloned()
                .collect();
        };
        let after = (Bound::Excluded(last.clone()), Bound::Unbounded);
        let until = (Bound::Unbounded, Bound::Included(last.clone()));
        let all = queue.agents.range(after).chain(queue.agents.range(until));
        all.take(AGENTS_PER_BATCH).cloned().collect()
    }
}

impl Registry {
    /// Number of agents that wait for vectors.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Whether this agent waits for vectors.
    pub fn is_waiting(&self, name: &str) -> bool {
        self.waiting.queue.lock().agents.contains(name)
    }

    /// The agents with a text that the encoder has refused.
    pub fn refused_by_encoder(&self) -> Vec<String> {
        let directory = self.directory();
        let agents = directory.agents();
        let refused =
            agents.filter(|agent| self.embedder.has_refused(self.texts(agent).into_iter()));
        refused.map(|agent| agent.name.clone()).collect()
    }

    /// Queues the refused texts for another attempt.
    pub fn retry_refused(&self) {
        let agents = self.refused_by_encoder();
        self.embedder.forget_refusals();
        let agents = agents.iter().map(|name| name.as_str().into());
        self.waiting.changed(std::iter::empty(), agents.collect());
    }

    /// Runs forever, computing missing embeddings. Cancel safe.
    pub async fn catch_up(self: &Arc<Self>, clock: &dyn Clock) {
        loop {
            let wakeup = self.waiting.wakeup.notified();
            if clock.timeout(RETRY_REFUSED, wakeup).await.is_none() {
                self.retry_refused();
                continue;
            }
            let agents = self.waiting();
            if agents == 0 {
                continue;
            }
            tracing::info!(
                agents,
                "embedding agent cards in the background; these agents are found by lexical \
                 search only until then"
            );
            let mut wait = BACKOFF_MIN;
            loop {
                let registry = Arc::clone(self);
                let step = tokio::task::spawn_blocking(move || registry.step()).await;
                match step.unwrap_or(Step::Failed) {
                    Step::Done => break,
                    Step::More => wait = BACKOFF_MIN,
                    Step::Failed => {
                        clock.sleep(wait).await;
                        wait = (wait * 2).min(BACKOFF_MAX);
                    }
                }
            }
            tracing::info!("all cards are embedded");
        }
    }

    /// Embeds one batch of texts, and reindexes the agents that then have all their vectors.
    /// Blocks on the encoder.
    pub fn step(&self) -> Step {
        let names = self.waiting.next_agents();
        if names.is_empty() {
            return Step::Done;
        }
        if self.embedder.ensure_name(BACKGROUND_TIMEOUT).is_err() {
            return Step::Failed;
        }
        let directory = self.directory();
        let agents = names.iter().filter_map(|name| directory.agent(name));
        let agents: Vec<Arc<Agent>> = agents.cloned().collect();
        let succeeded = self.embed_batch(&agents);
        let is_ready = |agent: &&Arc<Agent>| self.embedder.cached(&self.texts(agent)).is_some();
        let ready: Vec<&str> = agents
            .iter()
            .filter(is_ready)
            .map(|agent| agent.name.as_str())
            .collect();
        if self.rebuild_agents(&ready, |agent, _| Arc::clone(agent)) && succeeded {
            Step::More
        } else {
            Step::Failed
        }
    }

    /// Embeds one batch of these agents' missing texts. Returns false to request a backoff.
    fn embed_batch(&self, agents: &[Arc<Agent>]) -> bool {
        let batch_max = self.embedder.remote();
        let batch_max = batch_max.map_or(LOCAL_BATCH, |remote| remote.batch);
        let size = self
            .waiting
            .queue
            .lock()
            .size
            .unwrap_or(batch_max)
            .min(batch_max);
        let mut batch: Vec<String> = Vec::new();
        let mut first_agent: Option<&Arc<Agent>> = None;
        for agent in agents {
            let texts = self.texts(agent);
            let unknown = self.embedder.unknown(&texts);
            if !unknown.is_empty() {
                first_agent.get_or_insert(agent);
            }
            batch.extend(unknown.into_iter().map(str::to_owned));
            if batch.len() >= size {
                break;
            }
        }
        // Different cards may share texts.
        let mut seen = HashSet::new();
        batch.retain(|text| seen.insert(text.clone()));
        batch.truncate(size.max(1));
        let (Some(first_agent), Some(first)) = (first_agent, batch.first()) else {
            return true;
        };
        let texts: Vec<&str> = batch.iter().map(String::as_str).collect();
        let result = self.embedder.make(&texts, BACKGROUND_TIMEOUT);
        let mut queue = self.waiting.queue.lock();
        let Err(error) = result else {
            queue.size = Some(size.saturating_mul(2).min(batch_max));
            return true;
        };
        let is_refused = matches!(error, super::EncodeError::Input(_));
        if batch.len() > 1 && error.may_be_batch_size() {
            queue.size = Some(batch.len() / 2);
            // Retry with half the batch. A rejected text needs no backoff.
            return is_refused;
        }
        queue.last = Some(first_agent.name.as_str().into());
        drop(queue);
        let is_refused = is_refused && self.embedder.accepts_test_text();
        if is_refused {
            tracing::warn!(
                agent = first_agent.name,
                "the encoder rejected a text of the agent's card; using lexical search only for \
                 it"
            );
            self.embedder.mark_refused(first);
        }
        is_refused
    }

    /// Reindexes agents whose vectors or signature status changed. This can change routing, so
    /// it publishes a new revision. `agent` builds each replacement. Returns false, and changes
    /// nothing, if the index or the store fails.
    pub(super) fn rebuild_agents(
        &self,
        names: &[&str],
        agent: impl Fn(&Arc<Agent>, u64) -> Arc<Agent>,
    ) -> bool {
        if names.is_empty() {
            return true;
        }
        let _one_at_a_time = self.changing.lock();
        let old = self.directory();
        let revision = old.revision + 1;
        // Look the agents up again: they may have been replaced or removed in the meantime.
        let agents: Vec<Arc<Agent>> = names
            .iter()
            .filter_map(|name| old.agent(name))
            .map(|old| agent(old, revision))
            .collect();
        if agents.is_empty() {
            return true;
        }
        let changed = match old.changed(revision, &[], agents, &self.embedder) {
            Ok(changed) => changed,
            Err(error) => {
                tracing::error!(%error, "failed to add the agents to the index");
                return false;
            }
        };
        if let Err(error) = self.store.change_cards(revision, &[]) {
            tracing::error!(
                code = error.code(),
                "agent updates are not applied yet: the store failed"
            );
            return false;
        }
        self.waiting.changed(names.iter().copied(), changed.waiting);
        self.embedder.metrics().count_waiting(self.waiting());
        self.replace(changed.directory);
        true
    }
}
