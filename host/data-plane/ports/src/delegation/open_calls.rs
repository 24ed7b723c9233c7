//! The calls that a process has handed to agents, by token, and the requests that were stopped.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use quick_cache::sync::Cache;
use ring::hmac;
use tokio::sync::watch;

use super::{CallGuard, CallRecord, Callee, Flags, Hop, OpenCall, Token};

/// The most calls that only their tasks keep open; about 1 KB each.
const TASKS_MAX: usize = 32_768;
/// The capacity of the caches of ended calls and of repeat counts. A loop keeps its entries hot.
const CACHE_CAPACITY: usize = 16_384;

/// The open calls of one process.
pub struct OpenCalls {
    key: hmac::Key,
    issued: AtomicU64,
    hasher: RandomState,
    table: Mutex<Table>,
    ended: Cache<Token, Ended>,
    repeats: Cache<u64, Arc<AtomicU32>>,
    /// The time of each stop, by request.
    stopped: RwLock<BTreeMap<String, u64>>,
    /// False while a new leader waits for the open calls of its standbys.
    is_complete: watch::Sender<bool>,
}

#[derive(Default)]
struct Table {
    calls: HashMap<Token, Arc<OpenCall>>,
    /// The calls that only their task keeps open, by the hash of agent and task.
    tasks: HashMap<u64, Vec<Token>>,
    /// Those that have begun or ended since the last [`OpenCalls::take_changes`].
    changed: HashSet<Token>,
}

/// What is remembered of an ended call, so that a loop of calls that do not wait is found too.
#[derive(Clone, Debug)]
pub struct Ended {
    /// Its request.
    pub request: String,
    /// Its [`Hop::depth`].
    pub depth: u32,
}

impl OpenCalls {
    /// An empty table.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn new() -> std::io::Result<Self> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &ring::rand::SystemRandom::new());
        Ok(Self {
            key: key.map_err(|_| std::io::Error::other("the system has no randomness"))?,
            issued: AtomicU64::new(0),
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
        let number = self.issued.fetch_add(1, Ordering::Relaxed);
        Token::new(hmac::sign(&self.key, &number.to_le_bytes()).as_ref(), flags)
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
        guard.call.set_task(record.task);
        guard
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

    /// Sets whether the table has the open calls of all replicas.
    pub fn set_complete(&self, is_complete: bool) {
        self.is_complete.send_replace(is_complete);
    }

    /// All open calls.
    pub fn all(&self) -> Vec<Arc<OpenCall>> {
        self.table.lock().calls.values().cloned().collect()
    }

    /// The cached request and depth of an ended call. A first call is cached only if stopped.
    pub fn ended(&self, token: Token) -> Option<Ended> {
        self.ended.get(&token)
    }

    /// Ends a call, whatever its task does.
    pub fn close(&self, token: Token) {
        let mut table = self.table.lock();
        let Some(call) = table.calls.remove(&token) else {
            return;
        };
        if let Some(task) = call.task() {
            let key = self.task_key(&call.callee.name, &task);
            let mut tokens = table.tasks.remove(&key).unwrap_or_default();
            tokens.retain(|other| *other != token);
            if !tokens.is_empty() {
                table.tasks.insert(key, tokens);
            }
            table.changed.insert(token);
        }
        drop(table);
        if call.hop.depth > 0 || self.is_stopped(&call.hop.request) {
            let (request, depth) = (call.hop.request.clone(), call.hop.depth);
            self.ended.insert(token, Ended { request, depth });
        }
    }

    pub(super) fn keep_for_task(&self, call: &OpenCall, task: &str) {
        let (key, mut table) = (self.task_key(&call.callee.name, task), self.table.lock());
        if table.calls.contains_key(&call.token) {
            table.tasks.entry(key).or_default().push(call.token);
            table.changed.insert(call.token);
        }
    }

    /// The latest call that this task keeps open.
    pub fn of_task(&self, agent: &str, task: &str) -> Option<Arc<OpenCall>> {
        let (key, table) = (self.task_key(agent, task), self.table.lock());
        table.calls.get(table.tasks.get(&key)?.last()?).cloned()
    }

    /// Ends the calls that a finished or cancelled task has kept open.
    pub fn end_task(&self, agent: &str, task: &str) {
        let key = self.task_key(agent, task);
        let tokens = self.table.lock().tasks.get(&key).cloned();
        tokens.into_iter().flatten().for_each(|one| self.close(one));
    }

    fn task_key(&self, agent: &str, task: &str) -> u64 {
        self.hasher.hash_one((agent, task))
    }

    /// Counts a call to `target`, and returns how many its caller has made for this request.
    pub fn count_repeat(&self, hop: &Hop, target: &str) -> u32 {
        let ends = [hop.callers.first(), hop.callers.last()];
        let ends = ends.map(|caller| caller.map(|caller| caller.svid()));
        let key = self.hasher.hash_one((&hop.request, ends, target));
        let count = (self.repeats).get_or_insert_with(&key, || Ok::<_, ()>(Arc::default()));
        count.map_or(1, |count| {
            count.fetch_add(1, Ordering::Relaxed).saturating_add(1)
        })
    }

    /// Whether the request that began with this event was stopped.
    pub fn is_stopped(&self, request: &str) -> bool {
        self.stopped.read().contains_key(request)
    }

    /// The stopped requests, each with the time of its stop.
    pub fn stopped(&self) -> BTreeMap<String, u64> {
        self.stopped.read().clone()
    }

    /// The open calls of the stopped requests.
    pub fn of_stopped_requests(&self) -> Vec<Arc<OpenCall>> {
        if self.stopped.read().is_empty() {
            return Vec::new();
        }
        let mut calls = self.all();
        calls.retain(|call| self.is_stopped(&call.hop.request));
        calls
    }

    /// Changes the stopped requests.
    pub fn change_stopped(&self, change: impl FnOnce(&mut BTreeMap<String, u64>)) {
        change(&mut self.stopped.write());
    }

    /// Ends the calls that are older than `age_ms_max`. If too many tasks are open, also ends the
    /// oldest ones of the original callers that have the most.
    pub fn expire(&self, now_ms: u64, age_ms_max: u64) {
        self.expire_above(now_ms, age_ms_max, TASKS_MAX);
    }

    fn expire_above(&self, now_ms: u64, age_ms_max: u64, tasks_max: usize) {
        let is_old = |call: &Arc<OpenCall>| now_ms.saturating_sub(call.opened_ms) > age_ms_max;
        let (old, mut tasks): (Vec<_>, Vec<_>) = self.all().into_iter().partition(is_old);
        old.iter().for_each(|call| self.close(call.token));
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
            self.close(token);
        }
    }

    /// Takes the changes of the calls that only a task keeps open: each with its record, or `None`
    /// if it has ended.
    pub fn take_changes(&self) -> Vec<(Token, Option<CallRecord>)> {
        let changed = std::mem::take(&mut self.table.lock().changed);
        let record = |token| {
            let call = self.get(token).filter(|call| !call.hop.is_private());
            (token, call.map(|call| call.record()))
        };
        changed.into_iter().map(record).collect()
    }

    /// Has the next [`Self::take_changes`] return these again.
    pub fn restore_changes(&self, tokens: impl Iterator<Item = Token>) {
        self.table.lock().changed.extend(tokens);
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
        let hop = Arc::new(Hop::default().made_by(user, "event"));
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
        let (working, done) = (TaskState::Working, TaskState::Completed);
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
