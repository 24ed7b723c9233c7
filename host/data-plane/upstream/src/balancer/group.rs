//! The load and health of one agent's replicas, and the choice among them. No I/O.

use super::Replica;
use kgents_ports::affinity::{Affinity, ReplicaId};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Consecutive failures that eject a replica.
const FAILURES_MAX: u32 = 3;
/// A replica with this many calls waiting since its last answer may hang, and is chosen last.
const UNANSWERED_MAX: u32 = 3;
/// A replica that is silent for less than this is only busy.
const SILENCE: Duration = Duration::from_secs(2);
/// The time from an ejection to the first probe, and between probes.
const EJECTION: Duration = Duration::from_secs(1);
/// That time doubles, up to this, while a replica passes its probes and still fails calls.
const EJECTION_MAX: Duration = Duration::from_secs(16);

/// What an attempt says about its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It answered, perhaps with an error about the request.
    Answered,
    /// It got the call and failed.
    Failed,
    /// It did not take the call.
    Undelivered,
    /// The caller stopped waiting.
    Abandoned,
}

/// A call to one replica.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    pub replica: ReplicaId,
    started: Instant,
    /// The replica's `answers` at the start.
    answers: u64,
}

#[derive(Debug, Default)]
struct State {
    in_flight: u32,
    answers: u64,
    /// Calls that began after the last answer and still wait, and when the first began.
    unanswered: u32,
    silent_since: Option<Instant>,
    failures: u32,
    /// Ejections since the last answer.
    ejections: u32,
    /// Set while it is ejected: when it is probed next.
    probe_at: Option<Instant>,
    is_probing: bool,
    /// Its next turn, in virtual time.
    turn: u64,
}

impl State {
    /// Zero unless the replica may hang.
    fn stall(&self, patience: Duration, now: Instant) -> u32 {
        let limit = if self.ejections > 0 {
            1
        } else {
            UNANSWERED_MAX
        };
        let is_brief = |since| now.duration_since(since) < patience;
        if self.unanswered < limit || self.silent_since.is_none_or(is_brief) {
            0
        } else {
            self.unanswered + self.failures
        }
    }
}

/// The replicas of one agent.
#[derive(Debug)]
pub struct Group {
    states: HashMap<ReplicaId, State>,
    /// The turn of the last choice.
    turn: u64,
    /// Breaks ties, so that processes do not all begin with the same replica.
    seed: u64,
}

impl Group {
    pub fn new(seed: u64) -> Self {
        Self {
            states: HashMap::new(),
            turn: 0,
            seed,
        }
    }

    /// Chooses a replica that was not `tried`, and returns its index and the attempt.
    ///
    /// A follow-up goes home, unless that is both ejected and not ready. Other calls are
    /// shared in proportion to `1 / (calls in flight + 1)`: plain least-request would starve a
    /// replica for as long as it holds one more stream than the others. If no replica is ready and
    /// healthy, the rest are used.
    pub fn begin(
        &mut self,
        replicas: &[Replica],
        affinity: &Affinity<'_>,
        tried: &[ReplicaId],
        now: Instant,
    ) -> Option<(usize, Attempt)> {
        if self.states.len() > replicas.len() {
            let is_listed = |id| replicas.iter().any(|replica| replica.id == id);
            self.states
                .retain(|id, state| state.in_flight > 0 || is_listed(*id));
        }
        let unused = State::default();
        let rank = |replica: &Replica| {
            let state = self.states.get(&replica.id).unwrap_or(&unused);
            let is_gone = !replica.is_ready && state.probe_at.is_some();
            // A burst must not move a key.
            let patience = affinity.key.map_or(Duration::ZERO, |_| SILENCE);
            let share = (
                affinity.key.map_or(state.turn.max(self.turn), |_| 0),
                replica.id.score(affinity.key.unwrap_or(self.seed)),
            );
            (
                affinity.home != Some(replica.id) || is_gone,
                !replica.is_ready,
                state.probe_at.is_some(),
                state.stall(patience, now),
                share,
            )
        };
        let (index, replica) = replicas
            .iter()
            .enumerate()
            .filter(|(_, replica)| affinity.allows(replica.id) && !tried.contains(&replica.id))
            .min_by_key(|(_, replica)| rank(replica))?;
        let state = self.states.entry(replica.id).or_default();
        state.in_flight += 1;
        if affinity.key.is_none() && affinity.home != Some(replica.id) {
            self.turn = self.turn.max(state.turn);
            state.turn = self.turn + u64::from(state.in_flight);
        }
        if state.unanswered == 0 {
            state.silent_since = Some(now);
        }
        state.unanswered += 1;
        let attempt = Attempt {
            replica: replica.id,
            started: now,
            answers: state.answers,
        };
        Some((index, attempt))
    }

    /// Records how an attempt's wait for a response ended. Returns whether that ejects its replica.
    pub fn judge(&mut self, attempt: Attempt, verdict: Verdict, now: Instant) -> bool {
        let state = self.states.entry(attempt.replica).or_default();
        if verdict == Verdict::Answered {
            state.answers += 1;
            state.unanswered = 0;
            state.failures = 0;
            state.ejections = 0;
            state.probe_at = None;
            return false;
        }
        let is_silent = attempt.answers == state.answers;
        state.unanswered = state.unanswered.saturating_sub(is_silent.into());
        let has_hung = is_silent && now.duration_since(attempt.started) >= SILENCE;
        if verdict == Verdict::Abandoned && !has_hung {
            return false;
        }
        state.failures = state.failures.saturating_add(1);
        let backoff = (EJECTION * 2u32.pow(state.ejections.min(8))).min(EJECTION_MAX);
        let pause = match verdict {
            // Trying it again costs no call.
            Verdict::Undelivered => EJECTION,
            _ if state.failures < FAILURES_MAX && state.ejections == 0 => return false,
            _ => backoff,
        };
        if state.probe_at.is_some() {
            return false;
        }
        state.probe_at = Some(now + pause);
        state.ejections = state.ejections.saturating_add(1);
        tracing::debug!(
            replica = attempt.replica.0,
            ?verdict,
            ejections = state.ejections,
            ?pause,
            "ejecting a replica until it passes a probe"
        );
        state.ejections == 1
    }

    /// Ends an attempt, once its whole response is read.
    pub fn end(&mut self, attempt: Attempt) {
        if let Some(state) = self.states.get_mut(&attempt.replica) {
            state.in_flight = state.in_flight.saturating_sub(1);
        }
    }

    /// The ejected replicas that must be probed now. Each result goes to [`Self::probed`].
    pub fn start_probes(&mut self, replicas: &[Replica], now: Instant) -> Vec<usize> {
        let mut due = Vec::new();
        for (index, replica) in replicas.iter().enumerate() {
            if let Some(state) = self.states.get_mut(&replica.id)
                && !state.is_probing
                && state.probe_at.is_some_and(|at| at <= now)
            {
                state.is_probing = true;
                due.push(index);
            }
        }
        due
    }

    /// Readmits a replica that passed its probe. One more failure ejects it again.
    pub fn probed(&mut self, replica: ReplicaId, has_passed: bool, now: Instant) {
        if let Some(state) = self.states.get_mut(&replica) {
            state.is_probing = false;
            state.probe_at = state
                .probe_at
                .filter(|_| !has_passed)
                .map(|_| now + EJECTION);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Bench {
        group: Group,
        replicas: Vec<Replica>,
        now: Instant,
    }

    impl Bench {
        fn new(count: u64) -> Self {
            let replica = |id| Replica {
                id: ReplicaId(id),
                is_ready: true,
            };
            Self {
                group: Group::new(1),
                replicas: (0..count).map(replica).collect(),
                now: Instant::now(),
            }
        }

        fn begin(&mut self, affinity: &Affinity<'_>) -> (usize, Attempt) {
            self.group
                .begin(&self.replicas, affinity, &[], self.now)
                .unwrap()
        }

        /// The calls that each replica gets, of `count` in a row. `None` leaves a call waiting.
        fn shares(
            &mut self,
            count: usize,
            verdict: impl Fn(usize) -> Option<Verdict>,
        ) -> Vec<usize> {
            let mut shares = vec![0; self.replicas.len()];
            for _ in 0..count {
                let (index, attempt) = self.begin(&Affinity::default());
                shares[index] += 1;
                if let Some(verdict) = verdict(index) {
                    self.group.judge(attempt, verdict, self.now);
                    self.group.end(attempt);
                }
            }
            shares
        }

        fn due_after(&mut self, pause: Duration) -> Vec<usize> {
            self.now += pause;
            self.group.start_probes(&self.replicas, self.now)
        }
    }

    const ANSWERED: Option<Verdict> = Some(Verdict::Answered);

    fn first_gives(verdict: Option<Verdict>) -> impl Fn(usize) -> Option<Verdict> {
        move |index| if index == 0 { verdict } else { ANSWERED }
    }

    fn at(home: u64) -> Affinity<'static> {
        Affinity {
            home: Some(ReplicaId(home)),
            ..Affinity::default()
        }
    }

    fn keyed(key: u64) -> Affinity<'static> {
        Affinity {
            key: Some(key),
            ..Affinity::default()
        }
    }

    #[test]
    fn a_busier_replica_gets_fewer_calls_but_is_not_starved() {
        let mut bench = Bench::new(3);
        assert_eq!(bench.shares(300, |_| ANSWERED), [100, 100, 100]);
        bench.begin(&at(0));
        assert_eq!(bench.shares(500, |_| ANSWERED), [100, 200, 200]);
    }

    #[test]
    fn a_new_replica_gets_its_share_and_no_more() {
        let mut bench = Bench::new(3);
        let new = bench.replicas.pop().unwrap();
        bench.shares(1_000, |_| ANSWERED);
        bench.replicas.push(new);
        assert!(
            bench
                .shares(30, |_| ANSWERED)
                .iter()
                .all(|share| (9..=11).contains(share))
        );
    }

    #[test]
    fn a_replica_that_refuses_fails_or_hangs_gets_only_a_few_calls() {
        for (verdict, calls) in [
            (Some(Verdict::Undelivered), 1),
            (Some(Verdict::Failed), 3),
            (None, 3),
        ] {
            assert_eq!(Bench::new(2).shares(100, first_gives(verdict))[0], calls);
        }
    }

    #[test]
    fn callers_that_give_up_eject_only_a_replica_that_was_silent_for_long() {
        for (wait, is_ejected) in [(Duration::ZERO, false), (SILENCE, true)] {
            let mut bench = Bench::new(2);
            for _ in 0..FAILURES_MAX {
                let (_, attempt) = bench.begin(&at(0));
                bench.now += wait;
                bench.group.judge(attempt, Verdict::Abandoned, bench.now);
                bench.group.end(attempt);
            }
            assert_eq!(bench.shares(10, |_| ANSWERED)[0] == 0, is_ejected);
        }
    }

    #[test]
    fn an_ejected_replica_returns_after_a_probe_and_stays_away_longer_if_it_fails_again() {
        let mut bench = Bench::new(2);
        bench.shares(10, first_gives(Some(Verdict::Failed)));
        assert_eq!(bench.due_after(EJECTION), [0]);
        assert!(bench.due_after(EJECTION).is_empty());
        bench.group.probed(ReplicaId(0), false, bench.now);
        assert_eq!(bench.shares(10, |_| ANSWERED), [0, 10]);

        assert_eq!(bench.due_after(EJECTION), [0]);
        bench.group.probed(ReplicaId(0), true, bench.now);
        assert_eq!(bench.shares(10, first_gives(Some(Verdict::Failed))), [1, 9]);
        assert!(bench.due_after(EJECTION).is_empty());
        assert_eq!(bench.due_after(EJECTION), [0]);
        bench.group.probed(ReplicaId(0), true, bench.now);
        assert!((49..=51).contains(&bench.shares(100, |_| ANSWERED)[0]));
    }

    #[test]
    fn when_all_replicas_are_ejected_all_get_calls() {
        assert_eq!(
            Bench::new(2).shares(100, |_| Some(Verdict::Failed)),
            [50, 50]
        );
    }

    #[test]
    fn a_replica_that_is_not_ready_gets_only_follow_ups_unless_it_is_the_last() {
        let mut bench = Bench::new(2);
        bench.replicas[0].is_ready = false;
        assert_eq!(bench.shares(10, |_| ANSWERED), [0, 10]);
        assert!((0..20).all(|key| bench.begin(&keyed(key)).0 == 1));
        assert_eq!(bench.begin(&at(0)).0, 0);
        let tried = [ReplicaId(1)];
        let last = bench
            .group
            .begin(&bench.replicas, &Affinity::default(), &tried, bench.now);
        assert_eq!(last.unwrap().0, 0);
    }

    #[test]
    fn keys_are_spread_evenly_and_alike_in_every_process() {
        let mut one = Bench::new(3);
        let mut other = Bench::new(3);
        other.group = Group::new(2);
        other.shares(2, |_| None);
        let mut shares = [0; 3];
        for key in 0..3_000 {
            let (index, _) = one.begin(&keyed(key));
            assert_eq!(other.begin(&keyed(key)).0, index);
            shares[index] += 1;
        }
        assert!(
            shares.iter().all(|share| (900..1_100).contains(share)),
            "{shares:?}"
        );
    }
}
