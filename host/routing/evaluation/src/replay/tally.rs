//! Counts replayed questions and their repeats by outcome.

use super::Span;
use super::report::{Difference, Led, Open, Replay, Untold};
use kgents_audit::timestamp;
use kgents_engine::deciders::router::Ruled;
use kgents_history::{Again, Id, Sealed};
use kgents_routing::routing::history_record::RouteRecord;
use std::collections::{BTreeMap, HashMap};

/// Digits of a probability that mean something.
const DIGITS: f64 = 10_000.0;

/// A question that only its words can decide.
#[derive(Clone, Debug)]
pub(super) struct PendingQuestion {
    pub(super) who: String,
    pub(super) accept: f32,
    /// Who had its conversation.
    pub(super) holder: Option<String>,
    /// The rule that leads it somewhere.
    pub(super) rule: Option<Ruled>,
    pub(super) led: Led,
    pub(super) text: Sealed,
    times: Times,
}

/// How often something happened in the time that counts.
#[derive(Clone, Debug, Default)]
struct Times {
    count: u64,
    /// The first of them.
    event: String,
}

impl Times {
    fn add(&mut self, count: u64, event: &str) {
        if self.count == 0 {
            event.clone_into(&mut self.event);
        }
        self.count += count;
    }
}

/// What became of a question; its repetitions went the same way.
#[derive(Clone)]
enum Outcome {
    Same,
    Elsewhere(Box<(Led, Led)>),
    Untold(Untold),
    /// Its place among those that wait for their words.
    Waits(usize),
}

/// All counts.
pub(super) struct Tally {
    span: Span,
    fates: HashMap<Id, Outcome>,
    /// Repetitions whose question has not come yet.
    early: HashMap<Id, Times>,
    waiting: Vec<PendingQuestion>,
    same: u64,
    differences: BTreeMap<(Option<String>, Option<String>), Difference>,
    untold: BTreeMap<Untold, Times>,
    left_out: u64,
    damaged: u64,
    begins_ms: Option<u64>,
}

impl Tally {
    pub(super) fn new(span: Span) -> Self {
        Self {
            span,
            fates: HashMap::new(),
            early: HashMap::new(),
            waiting: Vec::new(),
            same: 0,
            differences: BTreeMap::new(),
            untold: BTreeMap::new(),
            left_out: 0,
            damaged: 0,
            begins_ms: None,
        }
    }

    /// A question, and where it would be led.
    pub(super) fn question(
        &mut self,
        at_ms: u64,
        id: Option<Id>,
        kept: &RouteRecord,
        outcome: Result<Led, Untold>,
    ) {
        let fate = match (outcome, &kept.text) {
            (Err(Untold::Words), Some(text)) => {
                self.waiting.push(asked(kept, text.clone()));
                Outcome::Waits(self.waiting.len() - 1)
            }
            (outcome, _) => fate(&led(kept), outcome),
        };
        let mut times = id.and_then(|id| self.early.remove(&id)).unwrap_or_default();
        if self.counts(at_ms) {
            times.add(1, &kept.event);
        }
        self.count(&fate, &times);
        if let Some(id) = id {
            self.fates.insert(id, fate);
        }
    }

    /// A question happened again.
    pub(super) fn again(&mut self, id: Id, at_ms: u64, again: Again) {
        if !self.counts(at_ms) {
            return;
        }
        match self.fates.get(&id).cloned() {
            Some(fate) => self.count(
                &fate,
                &Times {
                    count: again.count,
                    event: again.event,
                },
            ),
            None => self
                .early
                .entry(id)
                .or_default()
                .add(again.count, &again.event),
        }
    }

    pub(super) fn lost(&mut self, at_ms: u64, count: u64) {
        if self.counts(at_ms) {
            self.left_out += count;
        }
    }

    pub(super) fn damaged(&mut self, lines: u64) {
        self.damaged += lines;
    }

    /// Those that only their words can decide.
    pub(super) fn open(&mut self) -> Vec<PendingQuestion> {
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|asked| asked.times.count > 0);
        waiting
    }

    /// What became of one of them.
    pub(super) fn told(&mut self, asked: &PendingQuestion, outcome: Result<Led, Untold>) {
        self.count(&fate(&asked.led, outcome), &asked.times);
    }

    pub(super) fn report(mut self) -> Replay {
        for times in std::mem::take(&mut self.early).into_values() {
            self.count(&Outcome::Untold(Untold::Absent), &times);
        }
        let mut differences: Vec<Difference> = self.differences.into_values().collect();
        differences.sort_by_key(|one| std::cmp::Reverse(one.count));
        let open = |(why, times): (Untold, Times)| Open {
            why,
            count: times.count,
            event: times.event,
        };
        let mut untold: Vec<Open> = self.untold.into_iter().map(open).collect();
        untold.sort_by_key(|one| std::cmp::Reverse(one.count));
        let differ = differences.iter().map(|one| one.count).sum();
        let replayed = self.same + differ;
        Replay {
            since: timestamp(self.span.from_ms),
            questions: replayed + untold.iter().map(|one| one.count).sum::<u64>(),
            replayed,
            differ,
            differences,
            untold,
            left_out: self.left_out,
            damaged: self.damaged,
            begins: self.begins_ms.map(timestamp),
        }
    }

    /// Whether that moment is in the time that counts.
    fn counts(&mut self, at_ms: u64) -> bool {
        self.begins_ms = Some(self.begins_ms.map_or(at_ms, |begins| begins.min(at_ms)));
        (self.span.from_ms..=self.span.to_ms).contains(&at_ms)
    }

    fn count(&mut self, fate: &Outcome, times: &Times) {
        if times.count == 0 {
            return;
        }
        match fate {
            Outcome::Same => self.same += times.count,
            Outcome::Untold(why) => {
                let all = self.untold.entry(*why).or_default();
                all.add(times.count, &times.event);
            }
            Outcome::Waits(place) => {
                if let Some(asked) = self.waiting.get_mut(*place) {
                    asked.times.add(times.count, &times.event);
                }
            }
            Outcome::Elsewhere(ways) => {
                let (was, would_be) = &**ways;
                let ways = (was.agent.clone(), would_be.agent.clone());
                let one = self.differences.entry(ways).or_insert_with(|| Difference {
                    was: was.agent.clone(),
                    would_be: would_be.agent.clone(),
                    count: 0,
                    event: times.event.clone(),
                    confidence: rounded(was.confidence),
                    would_be_confidence: rounded(would_be.confidence),
                    method: would_be.method.clone(),
                });
                one.count += times.count;
            }
        }
    }
}

fn fate(was: &Led, outcome: Result<Led, Untold>) -> Outcome {
    match outcome {
        Err(why) => Outcome::Untold(why),
        Ok(would_be) if would_be.agent == was.agent => Outcome::Same,
        Ok(would_be) => Outcome::Elsewhere(Box::new((was.clone(), would_be))),
    }
}

fn led(kept: &RouteRecord) -> Led {
    Led {
        agent: kept.led.agent.clone(),
        method: kept.led.method.clone(),
        confidence: kept.led.confidence,
    }
}

fn asked(kept: &RouteRecord, text: Sealed) -> PendingQuestion {
    let holder = kept.evidence.conversation.iter().flatten().next();
    PendingQuestion {
        who: kept.who.clone(),
        accept: kept.accept,
        holder: holder.map(|holder| holder.agent.clone()),
        rule: kept.evidence.rule.clone().flatten(),
        led: led(kept),
        text,
        times: Times::default(),
    }
}

fn rounded(confidence: f32) -> f64 {
    (f64::from(confidence) * DIGITS).round() / DIGITS
}
