//! Holds calls while a guard that should see them is loaded, so that a rule applies from the
//! moment at which it is saved.
//!
//! A new guard also has a placeholder. That makes sidecars and standbys send its calls here, and
//! refuses a call whose wait has timed out.

use super::Reflexes;
use super::missing_guards::{GuardedCalls, MissingCause, MissingGuard};
use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use kgents_engine::reflexes::CallKind;
use kgents_ports::principal::Principal;
use kgents_types::{Call, Operation, Target};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a call waits for a [`CallHold`]. Reading the changed files takes about 0.2 s.
const READ_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a call waits for a guard to be compiled: half of the usual timeout of MCP clients.
const COMPILE_WAIT_MAX: Duration = Duration::from_secs(30);
/// Sorts after the folder's own name, so that a failed guard keeps the name of its placeholder.
const SOURCE: &str = "the mesh folder (loading)";

/// A new or changed rule of the mesh folder that has neither loaded nor failed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadingRule {
    /// The rule's name, or else its file.
    pub name: String,
    /// Its file in the mesh folder.
    pub file: String,
    /// The calls that wait for it; `None` if it is not a guard.
    pub calls: Option<GuardedCalls>,
    /// Whether an earlier version is in force.
    pub has_active_version: bool,
}

impl LoadingRule {
    pub(super) fn reason(&self) -> String {
        format!("{}: being compiled", self.file)
    }

    fn missing_guard(&self) -> Option<MissingGuard> {
        Some(MissingGuard {
            name: self.name.clone(),
            calls: self.calls.clone().filter(|_| !self.has_active_version)?,
            reason: self.reason(),
            cause: MissingCause::Loading,
            is_of_tenant: false,
        })
    }
}

/// What calls wait for.
#[derive(Default)]
pub(super) struct Loading {
    /// How many [`CallHold`]s were taken, and how many were dropped. They end in order.
    holds_taken: AtomicUsize,
    holds_ended: AtomicUsize,
    pub rules: ArcSwap<Vec<LoadingRule>>,
    changed: Notify,
}

impl Loading {
    fn is_held(&self) -> bool {
        !self.have_ended(self.holds_taken.load(Ordering::SeqCst))
    }

    fn have_ended(&self, holds: usize) -> bool {
        self.holds_ended.load(Ordering::SeqCst) >= holds
    }

    /// Waits for the present holds only, since a folder that keeps changing always has one.
    async fn wait_for_holds(&self) {
        let holds = self.holds_taken.load(Ordering::SeqCst);
        self.wait_while(READ_WAIT_MAX, || !self.have_ended(holds))
            .await;
    }

    /// Returns false if `is_waiting` still holds after `limit`.
    async fn wait_while(&self, limit: Duration, is_waiting: impl Fn() -> bool) -> bool {
        let waiting = async {
            loop {
                let changed = self.changed.notified();
                if !is_waiting() {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(limit, waiting).await.is_ok()
    }
}

/// Holds every call that rules can see, until it is dropped.
pub struct CallHold(Arc<Loading>);

impl Drop for CallHold {
    fn drop(&mut self) {
        self.0.holds_ended.fetch_add(1, Ordering::SeqCst);
        self.0.changed.notify_waiters();
    }
}

impl Reflexes {
    /// Holds calls from the change of a rule file until [`Self::set_loading`] says which calls the
    /// file guards.
    pub fn hold_calls(&self) -> CallHold {
        self.loading.holds_taken.fetch_add(1, Ordering::SeqCst);
        CallHold(Arc::clone(&self.loading))
    }

    /// Replaces the rules that are being loaded. Blocks, and must not be called concurrently.
    pub fn set_loading(&self, rules: Vec<LoadingRule>) {
        let before = self.loading.rules.load_full();
        if *before == rules {
            return;
        }
        // A call must wait for as long as a placeholder would refuse it.
        let both = [before.as_slice(), rules.as_slice()].concat();
        self.loading.rules.store(Arc::new(both));
        let guards = rules.iter().filter_map(LoadingRule::missing_guard);
        self.set_missing_guards(SOURCE, guards.collect());
        self.loading.rules.store(Arc::new(rules));
        self.loading.changed.notify_waiters();
    }

    /// Whether a saved rule has neither loaded nor failed yet.
    pub fn is_loading(&self) -> bool {
        self.loading.is_held() || !self.loading.rules.load().is_empty()
    }

    /// Returns the wait of a call for the guards that are being loaded, if any rule is.
    pub(super) fn wait_for_loading<'a>(
        &'a self,
        principal: &'a Principal,
        call: &'a Call,
    ) -> Option<BoxFuture<'a, ()>> {
        if !self.is_loading() || !is_intercepted(call) {
            return None;
        }
        Some(Box::pin(async move {
            let loading = &self.loading;
            loading.wait_for_holds().await;
            let is_guarded = || {
                let rules = loading.rules.load();
                let mut guarded = rules.iter().filter_map(|rule| rule.calls.as_ref());
                guarded.any(|calls| self.may_reach(calls, principal, call))
            };
            if is_guarded() {
                tracing::debug!("holding a call until its guard has loaded");
                if !loading.wait_while(COMPILE_WAIT_MAX, is_guarded).await {
                    tracing::debug!("a call has stopped waiting for its guard");
                }
            }
        }))
    }

    /// Whether a call that is not routed yet can turn out to be among `calls`.
    fn may_reach(&self, calls: &GuardedCalls, principal: &Principal, call: &Call) -> bool {
        let is_model_call = matches!(call.operation, Operation::Infer(_));
        let is_of_kind = match &calls.kinds {
            Some(kinds) => kinds
                .iter()
                .any(|kind| (*kind == CallKind::Models) == is_model_call),
            None => !is_model_call,
        };
        let is_to = match (&calls.to, &call.target) {
            (Some(to), Target::Agent(named)) => {
                to == named || self.request_filters.load().canary_sources.contains_key(to)
            }
            _ => true,
        };
        let from = calls.from.as_deref();
        is_of_kind && is_to && from.is_none_or(|from| from == principal.entity())
    }
}

/// Whether rules see a call. The admin API must answer while they load.
const fn is_intercepted(call: &Call) -> bool {
    matches!(
        call.operation,
        Operation::SendMessage(_)
            | Operation::StreamMessage(_)
            | Operation::Mcp(_)
            | Operation::Infer(_)
            | Operation::Route(_)
            | Operation::GetTask(_)
            | Operation::SubscribeToTask(_)
            | Operation::CancelTask(_)
            | Operation::ListTasks(_)
            | Operation::Notify(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn a_call_does_not_wait_for_a_file_that_changes_after_it_arrived() {
        let loading = Arc::new(Loading::default());
        let hold = || {
            loading.holds_taken.fetch_add(1, Ordering::SeqCst);
            CallHold(Arc::clone(&loading))
        };
        let earlier = hold();
        let mut waiting = Box::pin(loading.wait_for_holds());
        assert!(waiting.as_mut().now_or_never().is_none());
        let _later = hold();
        drop(earlier);
        assert!(waiting.now_or_never().is_some());
        assert!(loading.is_held());
    }
}
