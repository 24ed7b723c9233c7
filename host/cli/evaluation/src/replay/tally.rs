//! Counts replayed questions and their repeats by outcome.

use super::Span;
use super::report::{Difference, Open, Replay, RouteOutcome, Undetermined};
use kgents_audit::timestamp;
use kgents_engine::deciders::router::{Ruled, Turn};
use kgents_history::{Again, Id, Sealed};
use kgents_routing::pipeline::history_record::RouteRecord;
use std::collections::{BTreeMap, HashMap};

/// Scale for rounding probabilities to four decimals.
const DIGITS: f64 = 10_000.0;

/// A question that must be routed again from its text.
#[derive(Clone, Debug)]
pub(super) struct PendingQuestion {
    pub(super) who: String,
    pub(super) accept: f32,
    /// The conversation's agent at the time.
    pub(super) holder: Option<String>,
    /// Whether that agent had just asked the caller for something.
    pub(super) has_asked: bool,
    /// The question as a turn of its conversation.
    pub(super) turn: Option<Turn>,
    /// The rule that matched it.
    pub(super) rule: Option<Ruled>,
    pub(super) led: RouteOutcome,
    pub(super) text: Sealed,
    times: Occurrences,
}

/// A number of occurrences within the replayed period.
#[derive(Clone, Debug, Default)]
struct Occurrences {
    count: u64,
    /// The audit event of the first.
    event: String,
}

impl Occurrences {
    fn add(&mut self, count: u64, event: &str) {
        if self.count == 0 {
            event.clone_into(&mut self.event);
        }
        self.count += count;
    }
}

/// The result for a question, which also applies to its repeats.
#[derive(Clone)]
enum Outcome {
    Same,
    Changed(Box<(RouteOutcome, RouteOutcome)>),
    Undetermined(Undetermined),
    /// An index into the pending questions.
    Pending(usize),
}

/// The running totals of a replay.
pub(super) struct Tally {
    span: Span,
    results: HashMap<Id, Outcome>,
    /// Repeats that were read before their question's record.
    early: HashMap<Id, Occurrences>,
    waiting: Vec<PendingQuestion>,
    same: u64,
    differences: BTreeMap<(Option<String>, Option<String>), Difference>,
    untold: BTreeMap<Undetermined, Occurrences>,
    left_out: u64,
    damaged: u64,
    begins_ms: Option<u64>,
}

impl Tally {
    pub(super) fn new(span: Span) -> Self {
        Self {
            span,
            results: HashMap::new(),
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

    /// Counts a question with its replayed outcome.
    pub(super) fn question(
        &mut self,
        at_ms: u64,
        id: Option<Id>,
        record: &RouteRecord,
        outcome: Result<RouteOutcome, Undetermined>,
    ) {
        let result = match (outcome, &record.text) {
            (Err(Undetermined::Words), Some(text)) => {
                self.waiting.push(pending(record, text.clone()));
                Outcome::Pending(self.waiting.len() - 1)
            }
            (outcome, _) => result_of(&led(record), outcome),
        };
        let mut times = id.and_then(|id| self.early.remove(&id)).unwrap_or_default();
        if self.is_in_span(at_ms) {
            times.add(1, &record.event);
        }
        self.count(&result, &times);
        if let Some(id) = id {
            self.results.insert(id, result);
        }
    }

    /// Counts repeats of a question.
    pub(super) fn again(&mut self, id: Id, at_ms: u64, again: Again) {
        if !self.is_in_span(at_ms) {
            return;
        }
        match self.results.get(&id).cloned() {
            Some(result) => self.count(
                &result,
                &Occurrences {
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
        if self.is_in_span(at_ms) {
            self.left_out += count;
        }
    }

    pub(super) fn damaged(&mut self, lines: u64) {
        self.damaged += lines;
    }

    /// Takes the questions that must be routed again from their text.
    pub(super) fn open(&mut self) -> Vec<PendingQuestion> {
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|pending| pending.times.count > 0);
        waiting
    }

    /// Counts a pending question with its outcome.
    pub(super) fn resolve(
        &mut self,
        pending: &PendingQuestion,
        outcome: Result<RouteOutcome, Undetermined>,
    ) {
        self.count(&result_of(&pending.led, outcome), &pending.times);
    }

    pub(super) fn report(mut self) -> Replay {
        for times in std::mem::take(&mut self.early).into_values() {
            self.count(&Outcome::Undetermined(Undetermined::Absent), &times);
        }
        let mut differences: Vec<Difference> = self.differences.into_values().collect();
        differences.sort_by_key(|entry| std::cmp::Reverse(entry.count));
        let open = |(why, times): (Undetermined, Occurrences)| Open {
            why,
            count: times.count,
            event: times.event,
        };
        let mut untold: Vec<Open> = self.untold.into_iter().map(open).collect();
        untold.sort_by_key(|entry| std::cmp::Reverse(entry.count));
        let differ = differences.iter().map(|entry| entry.count).sum();
        let replayed = self.same + differ;
        Replay {
            since: timestamp(self.span.from_ms),
            questions: replayed + untold.iter().map(|entry| entry.count).sum::<u64>(),
            replayed,
            differ,
            differences,
            untold,
            left_out: self.left_out,
            damaged: self.damaged,
            begins: self.begins_ms.map(timestamp),
        }
    }

    /// Whether a time is in the replayed period. Also tracks the oldest time seen.
    fn is_in_span(&mut self, at_ms: u64) -> bool {
        self.begins_ms = Some(self.begins_ms.map_or(at_ms, |begins| begins.min(at_ms)));
        (self.span.from_ms..=self.span.to_ms).contains(&at_ms)
    }

    fn count(&mut self, result: &Outcome, times: &Occurrences) {
        if times.count == 0 {
            return;
        }
        match result {
            Outcome::Same => self.same += times.count,
            Outcome::Undetermined(why) => {
                let all = self.untold.entry(*why).or_default();
                all.add(times.count, &times.event);
            }
            Outcome::Pending(index) => {
                if let Some(pending) = self.waiting.get_mut(*index) {
                    pending.times.add(times.count, &times.event);
                }
            }
            Outcome::Changed(pair) => {
                let (was, would_be) = &**pair;
                let pair = (was.agent.clone(), would_be.agent.clone());
                let entry = self.differences.entry(pair).or_insert_with(|| Difference {
                    was: was.agent.clone(),
                    would_be: would_be.agent.clone(),
                    count: 0,
                    event: times.event.clone(),
                    confidence: rounded(was.confidence),
                    would_be_confidence: rounded(would_be.confidence),
                    method: would_be.method.clone(),
                });
                entry.count += times.count;
            }
        }
    }
}

fn result_of(was: &RouteOutcome, outcome: Result<RouteOutcome, Undetermined>) -> Outcome {
    match outcome {
        Err(why) => Outcome::Undetermined(why),
        Ok(would_be) if would_be.agent == was.agent => Outcome::Same,
        Ok(would_be) => Outcome::Changed(Box::new((was.clone(), would_be))),
    }
}

fn led(record: &RouteRecord) -> RouteOutcome {
    RouteOutcome {
        agent: record.led.agent.clone(),
        method: record.led.method.clone(),
        confidence: record.led.confidence,
    }
}

fn pending(record: &RouteRecord, text: Sealed) -> PendingQuestion {
    let holder = record.evidence.conversation.iter().flatten().next();
    PendingQuestion {
        who: record.who.clone(),
        accept: record.accept,
        holder: holder.map(|holder| holder.agent.clone()),
        has_asked: record
            .context
            .as_ref()
            .is_some_and(|context| context.has_asked),
        turn: record.turn.clone(),
        rule: record.evidence.rule.clone().flatten(),
        led: led(record),
        text,
        times: Occurrences::default(),
    }
}

fn rounded(confidence: f32) -> f64 {
    (f64::from(confidence) * DIGITS).round() / DIGITS
}
