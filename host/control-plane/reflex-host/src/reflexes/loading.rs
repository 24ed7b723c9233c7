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
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a call waits for a [`CallHold`]. Reading the changed files takes about 0.2 s.
const READ_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a call waits for a guard to be compiled: half of the usual timeout of MCP clients.
const COMPILE_WAIT_MAX: Duration = Duration::from_secs(30);
/// Sorts after the other sources' names, so that a failed guard keeps the name of its placeholder.
const SOURCE: &str = "the rules that are loading";

/// A new or changed rule that has neither loaded nor failed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadingRule {
    /// The rule's name, or else its file.
    pub name: String,
    /// Its file in the mesh folder, or its Kubernetes resource.
    pub file: String,
    /// The calls that wait for it; `None` if it is not a guard.
    pub calls: Option<GuardedCalls>,
    /// Whether an earlier version is in force.
    pub has_active_version: bool,
    /// Whether it is a tenant's. `calls.to` must then be an agent of that tenant.
    pub is_of_tenant: bool,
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
            is_of_tenant: self.is_of_tenant,
        })
    }
}

/// What calls wait for.
#[derive(Default)]
pub(super) struct Loading {
    /// How many [`CallHold`]s were taken, and how many were dropped. They end in order.
    holds_taken: AtomicUsize,
    holds_ended: AtomicUsize,
    by_source: Mutex<BTreeMap<String, Vec<LoadingRule>>>,
    /// The rules of all sources.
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

    /// Replaces the rules of `source`, such as the mesh folder, that are being loaded. Blocks.
    pub fn set_loading(&self, source: &str, rules: Vec<LoadingRule>) {
        let mut by_source = self.loading.by_source.lock();
        by_source.insert(source.to_owned(), rules);
        let rules: Vec<LoadingRule> = by_source.values().flatten().cloned().collect();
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
            self.loading.wait_for_holds().await;
            let may_reach = |rule: &LoadingRule, to: Option<&str>| match (to, &call.target) {
                (Some(to), Target::Agent(named)) if to == named => true,
                // It must not delay a call to another agent, so it holds this one once it is routed.
                _ if rule.is_of_tenant => false,
                (Some(to), Target::Agent(_)) => {
                    self.request_filters.load().canary_sources.contains_key(to)
                }
                _ => true,
            };
            self.wait_for_guards(principal, call, may_reach).await;
        }))
    }

    /// Returns the wait of a call that was routed to `agent`, for the guards of that agent's tenant.
    pub(super) fn wait_for_tenant<'a>(
        &'a self,
        principal: &'a Principal,
        call: &'a Call,
        agent: &'a str,
    ) -> Option<BoxFuture<'a, ()>> {
        let has_waited = matches!(&call.target, Target::Agent(named) if named == agent);
        if has_waited || self.loading.rules.load().is_empty() {
            return None;
        }
        let reaches =
            move |rule: &LoadingRule, to: Option<&str>| rule.is_of_tenant && to == Some(agent);
        Some(Box::pin(self.wait_for_guards(principal, call, reaches)))
    }

    /// Waits while a guard of this caller and kind of call loads, whose `to` the call `may_reach`.
    async fn wait_for_guards(
        &self,
        principal: &Principal,
        call: &Call,
        may_reach: impl Fn(&LoadingRule, Option<&str>) -> bool,
    ) {
        let is_guarded = || {
            self.loading.rules.load().iter().any(|rule| {
                rule.calls.as_ref().is_some_and(|calls| {
                    is_of_kind_and_caller(calls, principal, call)
                        && may_reach(rule, calls.to.as_deref())
                })
            })
        };
        if is_guarded() {
            tracing::debug!("holding a call until its guard has loaded");
            if !self.loading.wait_while(COMPILE_WAIT_MAX, is_guarded).await {
                tracing::debug!("a call has stopped waiting for its guard");
            }
        }
    }
}

/// Whether a call is among `calls`, whatever its agent turns out to be.
fn is_of_kind_and_caller(calls: &GuardedCalls, principal: &Principal, call: &Call) -> bool {
    let is_model_call = matches!(call.operation, Operation::Infer(_));
    let is_of_kind = match &calls.kinds {
        Some(kinds) => kinds
            .iter()
            .any(|kind| (*kind == CallKind::Models) == is_model_call),
        None => !is_model_call,
    };
    let from = calls.from.as_deref();
    is_of_kind && from.is_none_or(|from| from == principal.entity())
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
