//! A call that an agent is serving, or whose task it is working on.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kgents_directory::{Agent, CLUSTER_SEPARATOR};
use kgents_types::ResultMetadata;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Hop, OpenCalls, Token, UserToken, cancellation_key};
use crate::principal::Principal;

/// How long the answer that a task is still running is relied on.
const RECHECK_AFTER_MS: u64 = 1000;

/// The agent that got a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Callee {
    /// Its name in this cluster.
    pub name: String,
    /// The Kubernetes namespace of its card.
    pub namespace: Option<String>,
    /// Whether it is in another cluster.
    pub is_remote: bool,
}

impl Callee {
    /// Builds a `Callee` from an agent's name, namespace and origin.
    pub fn of(agent: &Agent) -> Self {
        Self {
            name: agent.name.clone(),
            namespace: agent.origin.namespace().map(str::to_owned),
            is_remote: agent.is_remote(),
        }
    }

    /// Whether `principal` is its identity.
    pub fn is(&self, principal: &Principal) -> bool {
        !self.is_remote && principal.is_agent(&self.name, self.namespace.as_deref())
    }

    /// Its cluster, if that is another one.
    pub fn cluster(&self) -> Option<&str> {
        let (_, cluster) = self.name.rsplit_once(CLUSTER_SEPARATOR)?;
        self.is_remote.then_some(cluster)
    }
}

/// An entry of [`OpenCalls`].
#[derive(Debug)]
pub struct OpenCall {
    /// The token that its agent got.
    pub token: Token,
    /// The call and its chain, as it began; see [`Self::current_hop`].
    pub hop: Arc<Hop>,
    /// Its agent.
    pub callee: Callee,
    /// When it began, in milliseconds since the Unix epoch.
    pub opened_ms: u64,
    state: Mutex<State>,
    model_tokens: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// The unfinished task that the agent has reported.
    task: Option<String>,
    /// The earlier task that its message continues.
    continued_task: Option<String>,
    /// Whether its task has finished.
    is_finished: bool,
    /// Whether the call itself has ended, so that only its task keeps it open.
    has_returned: bool,
    /// Whether it waits for approval, and has not reached its agent.
    is_held: bool,
    checked_ms: u64,
    /// Whether the last check of its task failed for lack of the user's token.
    is_unchecked: bool,
    /// Whether the last attempt to store it failed for lack of its data subject's key.
    is_unstored: bool,
    /// The original caller's token, if there is a newer one than the hop's.
    user_token: Option<UserToken>,
    /// The hop, if its restrictions have changed.
    hop: Option<Arc<Hop>>,
}

/// An open call as it is stored, or sent to another replica. Its JSON has no cap and no user's token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CallRecord {
    /// As in [`OpenCall`].
    pub token: Token,
    /// As in [`OpenCall`].
    pub hop: Hop,
    /// As in [`OpenCall`].
    pub callee: Callee,
    /// As in [`OpenCall`].
    pub opened_ms: u64,
    /// Its unfinished task.
    pub task: Option<String>,
}

impl OpenCall {
    pub(super) fn new(token: Token, hop: Arc<Hop>, callee: Callee, opened_ms: u64) -> Self {
        Self {
            token,
            hop,
            callee,
            opened_ms,
            state: Mutex::default(),
            model_tokens: AtomicU64::new(0),
        }
    }

    /// Its record.
    pub fn record(&self) -> CallRecord {
        CallRecord {
            token: self.token,
            hop: Hop::clone(&self.current_hop()),
            callee: self.callee.clone(),
            opened_ms: self.opened_ms,
            task: self.task(),
        }
    }

    /// Its hop, with the data classes, the subject and the cap that apply now.
    pub fn current_hop(&self) -> Arc<Hop> {
        Arc::clone(self.state.lock().hop.as_ref().unwrap_or(&self.hop))
    }

    pub(super) fn set_hop(&self, hop: Hop) {
        self.state.lock().hop = Some(Arc::new(hop));
    }

    /// Its unfinished task.
    pub fn task(&self) -> Option<String> {
        self.state.lock().task.clone()
    }

    pub(super) fn replace_task(&self, task: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.state.lock().task, task)
    }

    /// Notes the earlier task that its message continues.
    pub fn set_continued_task(&self, task: &str) {
        self.state.lock().continued_task = Some(task.to_owned());
    }

    /// Whether it has reported this task, or is a further message to it.
    pub(super) fn works_on(&self, task: &str) -> bool {
        let state = self.state.lock();
        [&state.task, &state.continued_task]
            .map(Option::as_deref)
            .contains(&Some(task))
    }

    /// The original caller's newest token.
    pub fn user_token(&self) -> Option<UserToken> {
        let renewed = self.state.lock().user_token.clone();
        renewed.or_else(|| self.hop.user_token.clone())
    }

    /// Takes a newer token of the original caller, and has the task checked with it.
    pub(super) fn renew(&self, token: &UserToken) {
        if token.replaces(self.user_token().as_ref()) {
            let mut state = self.state.lock();
            state.user_token = Some(token.clone());
            state.checked_ms = 0;
        }
    }

    /// The start of a call that its agent makes.
    pub fn next_hop(&self) -> Hop {
        let mut hop = self.current_hop().next();
        hop.ancestors
            .push(cancellation_key(&self.callee.name, &self.hop.event));
        hop.user_token = self.user_token();
        hop
    }

    /// Notes whether the check of its task has failed for lack of the user's token.
    pub fn set_unchecked(&self, is_unchecked: bool) {
        self.state.lock().is_unchecked = is_unchecked;
    }

    /// Whether the last check of its task has failed for lack of the user's token.
    pub fn is_unchecked(&self) -> bool {
        self.state.lock().is_unchecked
    }

    /// Notes whether storing it has failed for lack of its data subject's key.
    pub fn set_unstored(&self, is_unstored: bool) {
        self.state.lock().is_unstored = is_unstored;
    }

    /// Whether the last attempt to store it failed for lack of its data subject's key.
    pub fn is_unstored(&self) -> bool {
        self.state.lock().is_unstored
    }

    /// Marks it as waiting for approval.
    pub fn set_held(&self) {
        self.state.lock().is_held = true;
    }

    /// Whether it waits for approval.
    pub fn is_held(&self) -> bool {
        self.state.lock().is_held
    }

    /// Whether only its task keeps it open.
    pub fn has_returned(&self) -> bool {
        self.state.lock().has_returned
    }

    pub(super) fn set_in_flight(&self) {
        self.state.lock().has_returned = false;
    }

    /// Returns the task if the agent should be asked for its state now. Nothing else tells the mesh
    /// that a task has finished while no caller watches it.
    pub fn task_to_check(&self, now_ms: u64) -> Option<String> {
        let mut state = self.state.lock();
        let is_due = state.has_returned && now_ms.abs_diff(state.checked_ms) >= RECHECK_AFTER_MS;
        is_due.then(|| {
            state.checked_ms = now_ms;
            state.task.clone()
        })?
    }

    /// Counts tokens that its agent has used through the model gateway.
    pub fn add_model_tokens(&self, tokens: u64) {
        self.model_tokens.fetch_add(tokens, Ordering::Relaxed);
    }

    /// The tokens that its agent has used through this process's model gateway.
    pub fn model_tokens(&self) -> u64 {
        self.model_tokens.load(Ordering::Relaxed)
    }

    /// The part of the agent's reported usage that its model calls have not counted already.
    pub fn beyond_model_tokens(&self, reported: u64) -> u64 {
        reported.saturating_sub(self.model_tokens())
    }
}

/// Keeps a call open. After it is dropped, only an unfinished task does.
#[derive(Debug)]
pub struct CallGuard {
    pub(super) calls: Arc<OpenCalls>,
    /// The call.
    pub call: Arc<OpenCall>,
}

impl CallGuard {
    /// Follows the state of the call's task, which is the first one that the agent reports.
    pub fn observe(&self, facts: &ResultMetadata) {
        let (Some(task), Some(_)) = (&facts.task_id, facts.state) else {
            return;
        };
        let mut state = self.call.state.lock();
        let is_known = |own: &String| own != task || !facts.terminal;
        if state.is_finished || state.task.as_ref().is_some_and(is_known) {
            return;
        }
        state.is_finished = facts.terminal;
        drop(state);
        self.set_task((!facts.terminal).then(|| task.clone()));
    }

    /// Sets the call's unfinished task.
    pub fn set_task(&self, task: Option<String>) {
        self.calls.set_task(&self.call, task);
    }

    /// The call's record, if it is open and has an unfinished task.
    pub fn task_record(&self) -> Option<CallRecord> {
        self.call.task()?;
        Some(self.calls.get(self.call.token)?.record())
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        let has_task = {
            let mut state = self.call.state.lock();
            state.has_returned = true;
            state.task.is_some()
        };
        if !has_task {
            self.calls.close(self.call.token);
        }
    }
}
