//! The latest calls of one agent, kept apart for each caller, so that no caller can push out the
//! calls of another. Pure.

use kgents_engine::deciders::health::Call;

/// The decider measures how long faults have lasted, which the trial calls among these show.
const CALLS_MAX: usize = 8;
/// Bounds the decider's input. Five failing callers eject an agent for all.
const CALLERS_MAX: usize = 64;

/// The callers of an agent, and the calls of each, oldest first.
#[derive(Default)]
pub(super) struct Outcomes {
    pub callers: Vec<String>,
    pub calls: Vec<Vec<Call>>,
}

impl Outcomes {
    pub fn add(&mut self, caller: &str, call: Call) {
        let known = self.callers.iter().position(|known| known == caller);
        let index = known.unwrap_or_else(|| self.add_caller(caller));
        let Some(calls) = self.calls.get_mut(index) else {
            return;
        };
        // Nothing before an answer matters. The answer stays, since later faults may have begun before it.
        if call.fault.is_none() {
            calls.clear();
        } else if calls.len() == CALLS_MAX {
            calls.remove(calls.iter().take_while(|call| call.fault.is_none()).count());
        }
        calls.push(call);
    }

    /// Whether any caller's latest call failed.
    pub fn has_faults(&self) -> bool {
        self.calls.iter().any(|calls| has_failed(calls))
    }

    /// Forgets the callers without a call since `since_ms`. No call may be later than `now_ms`, which
    /// can be earlier than before if the clock was set back.
    pub fn keep_between(&mut self, since_ms: u64, now_ms: u64) {
        for call in self.calls.iter_mut().flatten() {
            call.at_ms = call.at_ms.min(now_ms);
        }
        while let Some(index) = self
            .calls
            .iter()
            .position(|calls| last_ms(calls) < since_ms)
        {
            self.remove(index);
        }
    }

    /// Makes room by removing the caller that has been idle for longest, if possible one that has no fault.
    fn add_caller(&mut self, caller: &str) -> usize {
        let all = self.calls.iter().enumerate();
        // Some answers must stay, since they end an ejection.
        let is_crowded =
            self.calls.iter().filter(|calls| has_failed(calls)).count() > CALLERS_MAX / 2;
        let idlest = all.min_by_key(|(_, calls)| (has_failed(calls) != is_crowded, last_ms(calls)));
        if let Some((index, _)) = idlest.filter(|_| self.calls.len() >= CALLERS_MAX) {
            self.remove(index);
        }
        self.callers.push(caller.to_owned());
        self.calls.push(Vec::new());
        self.calls.len() - 1
    }

    fn remove(&mut self, index: usize) {
        self.callers.swap_remove(index);
        self.calls.swap_remove(index);
    }
}

fn has_failed(calls: &[Call]) -> bool {
    calls.last().is_some_and(|call| call.fault.is_some())
}

fn last_ms(calls: &[Call]) -> u64 {
    calls.iter().map(|call| call.at_ms).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_engine::deciders::health::Fault;

    fn call(at_ms: u64, has_failed: bool) -> Call {
        let fault = has_failed.then_some(Fault::Timeout);
        Call { at_ms, fault }
    }

    #[test]
    fn a_flood_of_calls_or_callers_pushes_out_no_other_callers_fault() {
        let mut outcomes = Outcomes::default();
        outcomes.add("ada", call(1, true));
        for at_ms in 2..1000 {
            outcomes.add("bob", call(at_ms, true));
            outcomes.add(&format!("user-{at_ms}"), call(at_ms, false));
        }
        assert_eq!(outcomes.callers.len(), CALLERS_MAX);
        assert_eq!(outcomes.callers[..2], ["ada", "bob"]);
        assert_eq!(outcomes.calls[0], [call(1, true)]);
        assert_eq!(outcomes.calls[1].len(), CALLS_MAX);
    }

    #[test]
    fn old_calls_are_forgotten_and_none_stays_in_the_future() {
        let mut outcomes = Outcomes::default();
        outcomes.add("ada", call(1, true));
        outcomes.add("bob", call(900, false));
        outcomes.keep_between(10, 500);
        assert!(!outcomes.has_faults());
        assert_eq!(outcomes.calls, [[call(500, false)]]);
    }
}
