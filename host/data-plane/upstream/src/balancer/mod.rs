//! Balances calls over an agent's replicas: weighted least-request, with session affinity, outlier
//! ejection and retries. The nucleus and sidecars use it for sidecars, pods and a card's endpoints.
//!
//! Invariant: a call that may have reached a replica is sent again only if it is a read, or if the
//! replica said that it has no such task.
//!
//! This is not `tower::balance`, which cannot send a request to a given endpoint and needs a
//! buffer task between the caller and the connection.

mod group;
mod retry;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream;
use group::{Attempt, Group, Verdict};
use kgents_ports::Answer;
use kgents_ports::affinity::{Affinity, ReplicaId};
use kgents_types::{Failure, FailureKind, Operation};
use parking_lot::Mutex;
use retry::Failures;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::debug;

/// The state of an agent that gets no calls is dropped after this.
const UNUSED: Duration = Duration::from_secs(600);

/// One replica of an agent.
#[derive(Clone, Copy, Debug)]
pub struct Replica {
    /// Its id.
    pub id: ReplicaId,
    /// Whether it takes new work.
    pub is_ready: bool,
}

/// An agent's replicas, for one call. Closures get an index into `list`.
pub struct Replicas<'a> {
    /// Identifies the agent.
    pub name: &'a str,
    /// All of them.
    pub list: &'a [Replica],
    /// Checks, with a timeout, whether an ejected replica responds again.
    pub probe: &'a (dyn Fn(usize) -> Option<BoxFuture<'static, bool>> + Sync),
}

/// The state of all replicated agents that this process calls.
#[derive(Default)]
pub struct Balancer(Mutex<HashMap<String, Entry>>);

struct Entry {
    group: Arc<Mutex<Group>>,
    used: Instant,
}

/// Counts as load on a replica until it is dropped.
pub struct InFlight {
    group: Arc<Mutex<Group>>,
    attempt: Attempt,
    is_waiting: bool,
}

impl InFlight {
    /// Records the result of the call. Returns whether the replica is newly ejected.
    fn judge(&mut self, verdict: Verdict) -> bool {
        self.is_waiting = false;
        self.group
            .lock()
            .judge(self.attempt, verdict, Instant::now())
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if self.is_waiting {
            self.judge(Verdict::Abandoned);
        }
        self.group.lock().end(self.attempt);
    }
}

impl Balancer {
    /// Sends an operation to one replica after another, until one answers or a retry is unsafe.
    ///
    /// # Errors
    /// The failure of the last replica if that is final, else of the first.
    pub async fn call<'a>(
        &self,
        replicas: Replicas<'_>,
        operation: &Operation,
        affinity: &Affinity<'_>,
        send: impl Fn(usize) -> BoxFuture<'a, Result<Answer, Failure>> + Sync,
    ) -> Result<Answer, Failure> {
        let is_mcp = matches!(operation, Operation::Mcp(_));
        let send = |index| -> BoxFuture<'a, _> {
            let sending = send(index);
            Box::pin(async move {
                match sending.await? {
                    Answer::Events(events) if is_mcp => with_first_event(events).await,
                    answer => Ok(answer),
                }
            })
        };
        let sending = self.send(replicas, retry::is_read(operation), affinity, send);
        Ok(match sending.await? {
            (Answer::Events(events), in_flight) => {
                let hold = move |_: &_| {
                    let _ = &in_flight;
                };
                Answer::Events(events.inspect(hold).boxed())
            }
            (answer, _) => answer,
        })
    }

    /// Like [`Self::call`], for any request.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn send<'a, T>(
        &self,
        replicas: Replicas<'_>,
        is_read: bool,
        affinity: &Affinity<'_>,
        send: impl Fn(usize) -> BoxFuture<'a, Result<T, Failure>> + Sync,
    ) -> Result<(T, InFlight), Failure> {
        let group = self.group(replicas.name);
        probe_ejected(&group, &replicas);
        let agent = replicas.name;
        let mut tried = Vec::new();
        let mut failures = Failures::default();
        loop {
            let next = group
                .lock()
                .begin(replicas.list, affinity, &tried, Instant::now());
            let Some((index, attempt)) = next else {
                debug!(agent, attempts = tried.len(), "no replica is left to try");
                break;
            };
            let replica = attempt.replica.0;
            let is_home = affinity.home == Some(attempt.replica);
            debug!(
                agent,
                replica,
                attempt = tried.len() + 1,
                replicas = replicas.list.len(),
                is_home,
                "chose a replica"
            );
            let mut in_flight = InFlight {
                group: Arc::clone(&group),
                attempt,
                is_waiting: true,
            };
            let failure = match send(index).await {
                Ok(response) => {
                    in_flight.judge(Verdict::Answered);
                    affinity.record(attempt.replica);
                    return Ok((response, in_flight));
                }
                Err(failure) => failure,
            };
            let verdict = retry::verdict(&failure);
            let code = failure.kind.code();
            if in_flight.judge(verdict) {
                tracing::warn!(agent, replica, code, "ejected a replica");
            }
            tried.push(attempt.replica);
            let may_retry = failures.add(failure, is_read, is_home);
            debug!(
                agent,
                replica,
                attempt = tried.len(),
                code,
                ?verdict,
                may_retry,
                "the replica failed the call"
            );
            if !may_retry {
                break;
            }
        }
        Err(failures.into_failure().unwrap_or_else(replica_gone))
    }

    fn group(&self, name: &str) -> Arc<Mutex<Group>> {
        let mut groups = self.0.lock();
        let now = Instant::now();
        if let Some(Entry { group, used }) = groups.get_mut(name) {
            *used = now;
            return Arc::clone(group);
        }
        groups.retain(|_, entry| now.duration_since(entry.used) < UNUSED);
        let group = Arc::new(Mutex::new(Group::new(fastrand::u64(..))));
        let entry = Entry {
            group: Arc::clone(&group),
            used: now,
        };
        groups.insert(name.to_owned(), entry);
        group
    }
}

/// Takes the place of the balancer for an agent with one replica.
///
/// # Errors
/// `TaskNotFound` if the call may go only to another replica.
pub fn choose_only(replica: ReplicaId, affinity: &Affinity<'_>) -> Result<(), Failure> {
    if !affinity.allows(replica) {
        debug!(replica = replica.0, "the only replica did not run the task");
        return Err(replica_gone());
    }
    debug!(replica = replica.0, attempt = 1, "chose the only replica");
    affinity.record(replica);
    Ok(())
}

fn replica_gone() -> Failure {
    Failure::new(
        FailureKind::TaskNotFound,
        "the replica that ran the task is gone",
    )
    .hint("the agent's replicas must not use the same task ids, or no other can be asked")
}

/// Probes the ejected replicas that are due, in the background.
fn probe_ejected(group: &Arc<Mutex<Group>>, replicas: &Replicas<'_>) {
    let due = group.lock().start_probes(replicas.list, Instant::now());
    for index in due {
        let Some(&Replica { id, .. }) = replicas.list.get(index) else {
            continue;
        };
        let group = Arc::clone(group);
        let agent = replicas.name.to_owned();
        let probing = (replicas.probe)(index);
        tokio::spawn(async move {
            let has_passed = match probing {
                Some(probing) => probing.await,
                None => false,
            };
            if has_passed {
                debug!(
                    agent,
                    replica = id.0,
                    "readmitting a replica that passed its probe"
                );
            }
            group.lock().probed(id, has_passed, Instant::now());
        });
    }
}

/// An MCP request is sent only when its stream is read, so its failure is the first event.
async fn with_first_event(
    mut events: stream::BoxStream<'static, Result<kgents_types::Payload, Failure>>,
) -> Result<Answer, Failure> {
    Ok(Answer::Events(match events.next().await.transpose()? {
        Some(first) => stream::iter([Ok(first)]).chain(events).boxed(),
        None => stream::empty().boxed(),
    }))
}
