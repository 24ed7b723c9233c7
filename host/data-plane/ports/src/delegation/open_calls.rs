//! The calls that a process has handed to agents, by token, and the requests that were stopped.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::{Mutex, RwLock};
use quick_cache::sync::Cache;
use rand_chacha::ChaCha20Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use tokio::sync::watch;

use super::stops::Stops;
use super::{CallGuard, CallRecord, Callee, End, Ended, Flags, Hop, OpenCall, Token};

/// The most calls that only their tasks keep open; about 1 KB each.
const TASKS_MAX: usize = 32_768;
/// The capacity of the caches of ended calls and of repeat counts. A loop keeps its entries hot.
const CACHE_CAPACITY: usize = 16_384;

/// The open calls of one process.
pub struct OpenCalls {
    random: Mutex<ChaCha20Rng>,
    hasher: RandomState,
    table: Mutex<Table>,
    pub(super) ended: Cache<Token, Ended>,
    repeats: Cache<u64, Arc<AtomicU32>>,
    pub(super) stopped: RwLock<Stops>,
    /// False while a new leader waits for the open calls of its standbys.
    is_complete: watch::Sender<bool>,
}

#[derive(Default)]
struct Table {
    calls: foldhash::HashMap<Token, Arc<OpenCall>>,
    /// The calls that have an unfinished task, by the hash of agent and task.
    tasks: HashMap<u64, Vec<Token>>,
    /// Those that have begun or ended since the last [`OpenCalls::take_changes`].
    changed: HashSet<Token>,
    /// Those that have a cap, each with the version of its spending that was last taken.
    capped: HashMap<Token, u64>,
}

impl OpenCalls {
    /// An empty table.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn new() -> std::io::Result<Self> {
        let seed = ring::rand::generate(&ring::rand::SystemRandom::new());
        let seed = seed.map_err(|_| std::io::Error::other("the system has no randomness"))?;
        Ok(Self {
            random: Mutex::new(ChaCha20Rng::from_seed(seed.expose())),
            hasher: RandomState::new(),
            table: Mutex::default(),
            ended: Cache::new(CACHE_CAPACITY),
            repeats: Cache::new(CACHE_CAPACITY),
            stopped: RwLock::default(),
            is_complete: watch::Sender::new(true),
        })
    }

    /// A new token.
    pub fn issue(&self, flags: Flags) -> Token {
        let mut random = [0; 16];
        self.random.lock().fill_bytes(&mut random);
        Token::new(&random, flags)
    }

    /// A new token by which any process can tell that `request` was stopped.
    pub fn issue_for(&self, request: &str, flags: Flags) -> Token {
        self.issue(flags).in_request(request)
    }

    /// Opens a call.
    pub fn open(
        self: &Arc<Self>,
        token: Token,
        hop: Arc<Hop>,
        callee: Callee,
        now_ms: u64,
    ) -> CallGuard {
        let call = Arc::new(OpenCall::new(token, hop, callee, now_ms));
        self.table.lock().calls.insert(token, Arc::clone(&call));
        let calls = Arc::clone(self);
        CallGuard { calls, call }
    }

    /// Opens a call that was stored, or that another replica serves.
    pub fn restore(self: &Arc<Self>, record: CallRecord) -> CallGuard {
        let hop = Arc::new(record.hop);
        let guard = self.open(record.token, hop, record.callee, record.opened_ms);
        guard.set_task(record.task);
        guard
    }

    /// Keeps a call open for its task, unless it is known to have ended.
    pub fn keep(self: &Arc<Self>, record: CallRecord) {
        match self.get(record.token) {
            Some(call) => self.set_task(&call, record.task),
            None if self.ended.get(&record.token).is_none() => drop(self.restore(record)),
            None => {}
        }
    }

    /// The open call of a token.
    pub fn get(&self, token: Token) -> Option<Arc<OpenCall>> {
        self.table.lock().calls.get(&token).cloned()
    }

    /// Like [`Self::get`], but an unknown token waits until the table is complete.
    pub async fn find(&self, token: Token) -> Option<Arc<OpenCall>> {
        if self.get(token).is_none() {
            let mut is_complete = self.is_complete.subscribe();
            // It cannot fail, since `self` has the sender.
            let _ = is_complete.wait_for(|is_complete| *is_complete).await;
        }
        self.get(token)
    }

    /// Whether the table has the open calls of all replicas.
    pub(super) fn is_complete(&self) -> bool {
        *self.is_complete.borrow()
    }

    /// Sets whether the table has the open calls of all replicas.
    pub fn set_complete(&self, is_complete: bool) {
        self.is_complete.send_replace(is_complete);
    }

    /// All open calls.
    pub fn all(&self) -> Vec<Arc<OpenCall>> {
        self.table.lock().calls.values().cloned().collect()
    }

    /// Looks up a token whose call is not open here, in the ended calls and the stops.
    pub fn ended(&self, token: Token) -> Option<Ended> {
        let known = self.ended.get(&token);
        let stopped = self.stopped.read();
        let request = match &known {
            Some(known) => Some(&known.request).filter(|it| stopped.times_ms.contains_key(*it)),
            None => stopped.request_of(token),
        };
        match request.cloned() {
            Some(request) => Some(Ended {
                request,
                end: End::Stopped,
                ..known.unwrap_or_default()
            }),
            None => known,
        }
    }

    /// Ends a call that has finished.
    pub fn close(&self, token: Token) {
        self.close_as(token, End::Finished);
    }

    /// Ends a call, whatever its task does.
    pub fn close_as(&self, token: Token, end: End) {
        let mut table = self.table.lock();
        let Some(call) = table.calls.remove(&token) else {
            return;
        };
        if let Some(task) = call.task() {
            table.remove_task(self.task_key(&call.callee.name, &task), token);
        }
        drop(table);
        let hop = call.current_hop();
        let end = self.end_of(&hop).unwrap_or(end);
        self.ended.insert(token, Ended::of(&hop, end));
    }

    /// Changes the restrictions of a call, and has it stored again.
    pub(super) fn set_hop(&self, call: &OpenCall, hop: Hop) {
        let is_capped = hop.account.is_some();
        let mut table = self.table.lock();
        call.set_hop(hop);
        if call.task().is_some() && table.calls.contains_key(&call.token) {
            table.changed.insert(call.token);
            table.capped.extend(is_capped.then_some((call.token, 0)));
        }
    }

    pub(super) fn set_task(&self, call: &OpenCall, task: Option<String>) {
        let agent = &call.callee.name;
        let mut table = self.table.lock();
        let earlier = call.replace_task(task.clone());
        if earlier == task || !table.calls.contains_key(&call.token) {
            return;
        }
        if let Some(earlier) = earlier {
            table.remove_task(self.task_key(agent, &earlier), call.token);
        }
        if let Some(task) = task {
            let tokens = table.tasks.entry(self.task_key(agent, &task)).or_default();
            tokens.push(call.token);
            table.changed.insert(call.token);
            table
                .capped
                .extend(call.current_hop().account.as_ref().map(|_| (call.token, 0)));
        }
    }

    /// The calls that this task keeps open.
    pub fn all_of_task(&self, agent: &str, task: &str) -> Vec<Arc<OpenCall>> {
        let key = self.task_key(agent, task);
        let table = self.table.lock();
        let tokens = table.tasks.get(&key).into_iter().flatten();
        tokens
            .filter_map(|it| table.calls.get(it))
            .cloned()
            .collect()
    }

    /// The latest of them.
    pub fn of_task(&self, agent: &str, task: &str) -> Option<Arc<OpenCall>> {
        let calls = self.all_of_task(agent, task).into_iter();
        calls.max_by_key(|call| call.opened_ms)
    }

    /// Ends the calls that a finished task has kept open. Returns whether there were any.
    pub fn end_task(&self, agent: &str, task: &str) -> bool {
        let key = self.task_key(agent, task);
        let tokens = self.table.lock().tasks.get(&key).cloned();
        tokens.iter().flatten().for_each(|one| self.close(*one));
        tokens.is_some()
    }

    /// Ends the calls of a cancelled task, and all that they have caused. Returns their events.
    pub fn cancel_task(&self, agent: &str, task: &str, now_ms: u64) -> Vec<String> {
        let mut calls = self.all();
        calls.retain(|call| call.callee.name == agent && call.works_on(task));
        let events: Vec<_> = calls
            .iter()
            .map(|call| call.hop.event.to_string())
            .collect();
        let caller = calls.first().and_then(|call| call.hop.callers.last());
        self.cancel_below(agent, &events, caller.map(|caller| caller.svid()), now_ms);
        for call in &calls {
            self.close_as(call.token, End::Revoked);
        }
        events
    }

    fn task_key(&self, agent: &str, task: &str) -> u64 {
        self.hasher.hash_one((agent, task))
    }

    /// Counts a call to `target`, and returns how many its caller has made for this request.
    pub fn count_repeat(&self, hop: &Hop, target: &str) -> u32 {
        let ends = [hop.callers.first(), hop.callers.last()];
        let ends = ends.map(|caller| caller.map(|caller| caller.svid()));
        let key = self.hasher.hash_one((&hop.request, ends, target));
        let count = self
            .repeats
            .get_or_insert_with(&key, || Ok::<_, ()>(Arc::default()));
        count.map_or(1, |count| {
            count.fetch_add(1, Ordering::Relaxed).saturating_add(1)
        })
    }

    /// Whether the request that began with this event was stopped.
    pub fn is_stopped(&self, request: &str) -> bool {
        self.stopped.read().times_ms.contains_key(request)
    }

    /// Why this call must end: its request was stopped, or a task that led to it was cancelled.
    pub fn end_of(&self, hop: &Hop) -> Option<End> {
        self.stopped.read().end_of(hop)
    }

    /// The stopped requests and the [cancelled calls](super::cancellation_key), each with its time.
    pub fn stopped(&self) -> BTreeMap<String, u64> {
        self.stopped.read().times_ms.clone()
    }

    /// The names in [`Self::stopped`] that are no longer needed.
    pub fn expired_stops(&self, now_ms: u64) -> Vec<String> {
        self.stopped.read().expired(now_ms)
    }

    /// The open calls that must end; see [`Self::end_of`].
    pub fn to_end(&self) -> Vec<Arc<OpenCall>> {
        if self.stopped.read().times_ms.is_empty() {
            return Vec::new();
        }
        let mut calls = self.all();
        calls.retain(|call| self.end_of(&call.hop).is_some());
        calls
    }

    /// Ends the calls that are older than `age_ms_max`. If too many tasks are open, also ends the
    /// oldest ones of the original callers that have the most.
    pub fn expire(&self, now_ms: u64, age_ms_max: u64) {
        self.expire_above(now_ms, age_ms_max, TASKS_MAX);
    }

    fn expire_above(&self, now_ms: u64, age_ms_max: u64, tasks_max: usize) {
        let is_old = |call: &Arc<OpenCall>| now_ms.saturating_sub(call.opened_ms) > age_ms_max;
        let (old, mut tasks): (Vec<_>, Vec<_>) = self.all().into_iter().partition(is_old);
        old.iter()
            .for_each(|call| self.close_as(call.token, End::Revoked));
        tasks.retain(|call| call.has_returned());
        if tasks.len() <= tasks_max {
            return;
        }
        tasks.sort_by_key(|call| std::cmp::Reverse(call.opened_ms));
        let mut counts = HashMap::<_, usize>::new();
        let ranked = tasks.iter().map(|call| {
            let origin = call.hop.origin().map(|origin| origin.svid());
            let newer = counts.entry(origin).or_default();
            *newer += 1;
            (*newer, call.token)
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by_key(|(newer, _)| *newer);
        for (_, token) in ranked.into_iter().skip(tasks_max) {
            self.close_as(token, End::Revoked);
        }
    }

    /// Takes the changes of the calls that have a task, also of their spending: each with its record,
    /// or `None` if it has ended.
    pub fn take_changes(&self) -> Vec<(Token, Option<CallRecord>)> {
        let mut guard = self.table.lock();
        let table = &mut *guard;
        let mut changed = std::mem::take(&mut table.changed);
        for (token, taken) in &mut table.capped {
            let hop = table.calls.get(token).map(|call| call.current_hop());
            let records = hop
                .iter()
                .flat_map(|hop| &hop.account)
                .flat_map(|it| it.records());
            let version = records.map(|record| record.version).sum();
            if std::mem::replace(taken, version) != version {
                changed.insert(*token);
            }
        }
        drop(guard);
        let record = |token| Some(self.get(token)?.record()).filter(|it| it.task.is_some());
        changed
            .into_iter()
            .map(|token| (token, record(token)))
            .collect()
    }

    /// Has the next [`Self::take_changes`] return these again.
    pub fn restore_changes(&self, tokens: impl Iterator<Item = Token>) {
        self.table.lock().changed.extend(tokens);
    }
}

impl Table {
    fn remove_task(&mut self, key: u64, token: Token) {
        let mut tokens = self.tasks.remove(&key).unwrap_or_default();
        tokens.retain(|other| *other != token);
        if !tokens.is_empty() {
            self.tasks.insert(key, tokens);
        }
        self.capped.remove(&token);
        self.changed.insert(token);
    }
}

impl std::fmt::Debug for OpenCalls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenCalls").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use kgents_types::{ResultMetadata, TaskState};

    use super::*;
    use crate::principal::Principal;

    fn open(calls: &Arc<OpenCalls>, user: &str, now_ms: u64) -> CallGuard {
        let user = Principal::parse(&format!("spiffe://a/users/{user}"), "a").unwrap();
        let hop = Arc::new(Hop::default().made_by(user, "event".into()));
        let callee = Callee {
            name: "planner".to_owned(),
            namespace: None,
            is_remote: false,
        };
        calls.open(calls.issue(Flags::default()), hop, callee, now_ms)
    }

    fn state(task: &str, state: TaskState) -> ResultMetadata {
        ResultMetadata {
            task_id: Some(task.to_owned()),
            state: Some(state),
            terminal: state == TaskState::Completed,
            ..ResultMetadata::default()
        }
    }

    /// Whether a call is open after it has returned with these events.
    fn outlives(events: &[ResultMetadata]) -> bool {
        let calls = Arc::new(OpenCalls::new().unwrap());
        let guard = open(&calls, "ada", 0);
        events.iter().for_each(|event| guard.observe(event));
        drop(guard);
        !calls.all().is_empty()
    }

    #[test]
    fn only_its_own_unfinished_task_keeps_a_call_open() {
        let working = TaskState::Working;
        let done = TaskState::Completed;
        assert!(!outlives(&[]));
        assert!(outlives(&[state("a", working)]));
        assert!(outlives(&[state("a", working), state("b", done)]));
        assert!(!outlives(&[state("a", working), state("a", done)]));
        assert!(!outlives(&[state("a", done), state("b", working)]));
    }

    #[test]
    fn the_end_of_a_task_ends_each_of_its_calls_and_is_stored() {
        let calls = Arc::new(OpenCalls::new().unwrap());
        for task in ["a", "a", "b"] {
            open(&calls, "ada", 0).observe(&state(task, TaskState::Working));
        }
        assert!(calls.take_changes().iter().all(|(_, it)| it.is_some()));
        calls.end_task("other", "b");
        calls.end_task("planner", "a");
        assert_eq!(calls.all().len(), 1);
        let changes = calls.take_changes();
        assert!(changes.len() == 2 && changes.iter().all(|(_, it)| it.is_none()));
    }

    #[test]
    fn a_cancellation_ends_only_the_calls_below_that_agents_task_and_is_forgotten_before_a_stop() {
        let calls = Arc::new(OpenCalls::new().unwrap());
        let guard = open(&calls, "ada", 0);
        guard.call.set_continued_task("a");
        let below = guard.call.next_hop();
        calls.cancel_below("other", &["event".to_owned()], None, 0);
        assert!(calls.cancel_task("planner", "b", 0).is_empty());
        assert_eq!(calls.end_of(&below), None);
        assert_eq!(calls.cancel_task("planner", "a", 0), ["event"]);
        assert_eq!(calls.end_of(&below), Some(End::Cancelled));
        assert_eq!(calls.ended(guard.call.token).unwrap().end, End::Revoked);
        calls.change_stopped(|stopped| stopped.extend([("event".to_owned(), 0)]));
        assert_eq!(calls.expired_stops(60 * 60 * 1000).len(), 2);
    }

    #[test]
    fn a_process_that_never_had_a_call_knows_by_its_token_that_it_was_stopped() {
        let [issuer, other] = [0, 1].map(|_| OpenCalls::new().unwrap());
        other.change_stopped(|stopped| stopped.extend([("evt-1".to_owned(), 0)]));
        let ended = |request| other.ended(issuer.issue_for(request, Flags::default()));
        let stopped = ended("evt-1").unwrap();
        assert_eq!((&*stopped.request, stopped.end), ("evt-1", End::Stopped));
        assert!(ended("evt-2").is_none());
    }

    #[test]
    fn a_caller_with_many_tasks_loses_its_own_oldest_ones() {
        let calls = Arc::new(OpenCalls::new().unwrap());
        for (user, at_ms) in [
            ("old", 0),
            ("ada", 10),
            ("bob", 11),
            ("bob", 12),
            ("bob", 13),
        ] {
            open(&calls, user, at_ms).observe(&state(&at_ms.to_string(), TaskState::Working));
        }
        calls.expire_above(20, 15, 2);
        let mut left: Vec<_> = calls.all().iter().map(|call| call.opened_ms).collect();
        left.sort_unstable();
        assert_eq!(left, [10, 13]);
    }
}
