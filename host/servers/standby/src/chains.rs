//! Keeps the calls that standbys serve among the leader's open calls, so that their tokens work there.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kgents_ports::delegation::{CallGuard, OpenCalls, UserToken};
use tracing::debug;

use crate::messages::ChainChange;

/// How often [`Chains::check`] runs.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A standby that is silent for this many checks has lost its calls. It normally syncs every second,
/// and repeats a request after five. Checks are counted, so that a pause of the leader is no silence.
const SILENT_CHECKS_MAX: u32 = 10;

/// The calls in flight on standbys.
pub struct Chains {
    calls: Arc<OpenCalls>,
    standbys: HashMap<String, Standby>,
    /// The standbys that served calls under the last leader, and have not announced them again.
    awaited: BTreeSet<String>,
    checks: u32,
}

#[derive(Default)]
struct Standby {
    /// Its calls, by event.
    guards: HashMap<String, CallGuard>,
    /// The last batch that was applied. A late copy of it must not open a call again.
    batch: u64,
    silent_checks: u32,
}

impl Chains {
    /// Calls with an unknown token wait until the `awaited` standbys have announced their calls.
    pub fn new(calls: Arc<OpenCalls>, awaited: BTreeSet<String>) -> Self {
        calls.set_complete(awaited.is_empty());
        Self {
            calls,
            standbys: HashMap::new(),
            awaited,
            checks: 0,
        }
    }

    /// Notes that a standby is running.
    pub fn heard_from(&mut self, id: &str) {
        if let Some(standby) = self.standbys.get_mut(id) {
            standby.silent_checks = 0;
        }
    }

    /// Applies the changes of a batch, once.
    pub fn apply(&mut self, id: &str, batch: u64, changes: Vec<ChainChange>) {
        let standby = self.standbys.entry(id.to_owned()).or_default();
        standby.silent_checks = 0;
        if batch <= standby.batch {
            return;
        }
        standby.batch = batch;
        for change in changes {
            match change {
                ChainChange::Open {
                    mut call,
                    user_token,
                }
                | ChainChange::OpenCapped {
                    mut call,
                    user_token,
                    ..
                } => {
                    if let Some(known) = standby.guards.get(call.hop.event.as_str()) {
                        known.set_task(call.task);
                        continue;
                    }
                    call.hop.user_token = user_token.map(|token| UserToken(token.into()));
                    let event = call.hop.event.clone();
                    standby.guards.insert(event.into(), self.calls.adopt(*call));
                }
                ChainChange::Returned(event) => drop(standby.guards.remove(&event)),
                ChainChange::TaskEnded {
                    agent,
                    task,
                    cancelled_ms,
                } => match cancelled_ms {
                    Some(at_ms) => drop(self.calls.cancel_task(&agent, &task, at_ms)),
                    None => _ = self.calls.end_task(&agent, &task),
                },
                ChainChange::TaskRenewed {
                    agent,
                    task,
                    user,
                    token,
                } => {
                    self.calls
                        .renew_task(&agent, &task, &user, &UserToken(token.into()));
                }
                ChainChange::Complete => {
                    self.awaited.remove(id);
                    self.calls.set_complete(self.awaited.is_empty());
                }
            }
        }
    }

    /// The part of a call's usage that its agent's model calls have not been charged for.
    pub fn beyond_model_tokens(&self, id: &str, event: &str, used: u64) -> u64 {
        let guard = self
            .standbys
            .get(id)
            .and_then(|standby| standby.guards.get(event));
        // A call can end before it is announced again, while its task keeps it open.
        let of_task = || {
            let calls = self.awaited.contains(id).then(|| self.calls.all())?;
            calls.into_iter().find(|call| call.hop.event == event)
        };
        let call = guard.map(|guard| Arc::clone(&guard.call)).or_else(of_task);
        call.map_or(used, |call| call.beyond_model_tokens(used))
    }

    /// Whether a standby serves the call of this event.
    pub fn contains(&self, event: &str) -> bool {
        self.standbys
            .values()
            .any(|standby| standby.guards.contains_key(event))
    }

    /// Ends the calls of silent standbys, and the wait for standbys that announce nothing.
    pub fn check(&mut self) {
        self.checks = self.checks.saturating_add(1);
        if self.checks == SILENT_CHECKS_MAX {
            if !self.awaited.is_empty() {
                debug!(standbys = ?self.awaited, "no longer waiting for standbys to announce their calls");
            }
            self.awaited.clear();
            self.calls.set_complete(true);
        }
        for (id, standby) in &mut self.standbys {
            standby.silent_checks = standby.silent_checks.saturating_add(1);
            if standby.silent_checks == SILENT_CHECKS_MAX {
                debug!(
                    standby = id,
                    calls = standby.guards.len(),
                    "ending the calls of a silent standby"
                );
                standby.guards = HashMap::new();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use kgents_ports::delegation::{Callee, Flags, Hop, Token};
    use kgents_ports::principal::Principal;

    use super::*;
    use crate::announcer::Announcer;

    fn leader(awaited: &[&str]) -> Chains {
        let awaited = awaited.iter().map(|id| (*id).to_owned()).collect();
        Chains::new(Arc::new(OpenCalls::new().unwrap()), awaited)
    }

    /// Opens a call on a standby.
    fn begin(calls: &Arc<OpenCalls>, event: &str) -> (Token, CallGuard, Announcer) {
        let user = Principal::parse("spiffe://a/users/ada", "a").unwrap();
        let mut hop = Hop::default().made_by(user, event.into());
        hop.user_token = Some(UserToken("secret".into()));
        let callee = Callee {
            name: "planner".to_owned(),
            namespace: None,
            is_remote: false,
        };
        let token = calls.issue(Flags::default());
        let guard = calls.open(token, Arc::new(hop), callee, 0);
        let mut announcer = Announcer::default();
        announcer.open(Arc::clone(&guard.call));
        (token, guard, announcer)
    }

    fn standby() -> Arc<OpenCalls> {
        Arc::new(OpenCalls::new().unwrap())
    }

    fn over_the_wire(changes: &[ChainChange]) -> Vec<ChainChange> {
        serde_json::from_str(&serde_json::to_string(changes).unwrap()).unwrap()
    }

    #[test]
    fn a_call_is_open_with_its_users_token_until_it_returns_and_a_late_batch_does_not_reopen_it() {
        let mut leader = leader(&[]);
        let (token, guard, mut announcer) = begin(&standby(), "a");
        let first = announcer.take_changes();
        leader.apply("s", 1, over_the_wire(&first));
        let user_token = leader.calls.get(token).unwrap().hop.user_token.clone();
        assert_eq!(user_token, Some(UserToken("secret".into())));
        assert!(announcer.take_changes().is_empty());
        drop(guard);
        leader.apply("s", 2, announcer.take_changes());
        leader.apply("s", 1, first);
        assert!(leader.calls.get(token).is_none());
    }

    #[test]
    fn model_calls_under_a_stored_task_count_before_and_after_its_call_is_announced() {
        let mut leader = leader(&["s"]);
        let (token, guard, mut announcer) = begin(&standby(), "a");
        guard.set_task(Some("t".to_owned()));
        leader.calls.keep(guard.call.record());
        let stored = leader.calls.get(token).unwrap();
        stored.add_model_tokens(20);
        assert_eq!(leader.beyond_model_tokens("s", "a", 100), 80);
        leader.apply("s", 1, over_the_wire(&announcer.take_changes()));
        stored.add_model_tokens(30);
        assert_eq!(leader.beyond_model_tokens("s", "a", 100), 50);
    }

    #[test]
    fn a_task_keeps_its_chain_at_a_leader_that_missed_the_start_and_not_on_the_standby() {
        let mut leader = leader(&[]);
        let standby = standby();
        let (token, guard, mut announcer) = begin(&standby, "a");
        guard.set_task(Some("t".to_owned()));
        drop((announcer.take_changes(), guard));
        leader.apply("s", 2, announcer.finish(&standby));
        assert!(leader.calls.get(token).unwrap().has_returned());
        assert!(standby.all().is_empty());
        announcer.change_task(ChainChange::TaskEnded {
            agent: "planner".to_owned(),
            task: "t".to_owned(),
            cancelled_ms: None,
        });
        leader.apply("s", 3, announcer.take_changes());
        assert!(leader.calls.get(token).is_none());
    }

    #[test]
    fn only_the_calls_of_a_silent_standby_end() {
        let mut leader = leader(&[]);
        let tokens = ["silent", "running"].map(|id| {
            let (token, _guard, mut announcer) = begin(&standby(), id);
            leader.apply(id, 1, announcer.take_changes());
            token
        });
        for _ in 0..SILENT_CHECKS_MAX {
            leader.heard_from("running");
            leader.check();
        }
        let are_open = tokens.map(|token| leader.calls.get(token).is_some());
        assert_eq!(are_open, [false, true]);
    }

    #[test]
    fn an_unknown_token_waits_for_the_busy_standbys_but_not_for_ever() {
        let token = standby().issue(Flags::default());
        let waits = |leader: &Chains| leader.calls.find(token).now_or_never().is_none();
        let mut first = leader(&["a", "b"]);
        first.apply("a", 1, vec![ChainChange::Complete]);
        assert!(waits(&first));
        first.apply("b", 1, vec![ChainChange::Complete]);
        assert!(!waits(&first));
        let mut second = leader(&["lost"]);
        (0..SILENT_CHECKS_MAX).for_each(|_| second.check());
        assert!(!waits(&second));
    }
}
