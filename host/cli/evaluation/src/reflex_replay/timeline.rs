//! Reconstructs, in time order, the events that would have triggered a rule in a period of
//! history.

use crate::error::Error;
use crate::progress::{ProgressSink, Step};
use crate::replay::{Span, Undetermined};
use kgents_engine::Pheromones;
use kgents_engine::deciders::pheromone::Pheromone;
use kgents_engine::reflexes::{Cause, Change, Cron, GroupBy, Request, Schedule, Stimulus, Trigger};
use kgents_history::{HistoryLine as Line, Id, Secrets};
use kgents_pheromone_store::PheromoneRecord;
use kgents_reflex_host::reflexes::history_record::{HealthRecord, RequestRecord, Words};
use kgents_reflex_host::reflexes::{PheromoneReplay, moment};
use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Lines or events between two progress reports.
const PROGRESS_EVERY: u64 = 1 << 12;

/// An event that triggers a rule.
pub struct TriggerEvent<'a> {
    /// Milliseconds since the epoch.
    pub at_ms: u64,
    /// The rule's input.
    pub stimulus: &'a Stimulus,
    /// Name of the request's audit event.
    pub event: Option<&'a str>,
    /// Why the stimulus lacks the request text, if it does.
    pub missing: Option<Undetermined>,
}

/// The history records that are relevant to one trigger.
pub struct TriggerHistory {
    history: PathBuf,
    trigger: Trigger,
    /// Keyed by number and time, because a pheromone that survived a restart is recorded twice.
    signals: BTreeMap<(u64, u64), Pheromone>,
    requests: HashMap<Id, RequestRecord>,
    times: BinaryHeap<Reverse<Arrivals>>,
    changes: Vec<(u64, Change)>,
    /// Time of the oldest record; `None` if the history is empty.
    pub begins_ms: Option<u64>,
    /// Records that the history dropped.
    pub left_out: u64,
    /// Lines that cannot be read.
    pub damaged: u64,
}

/// A request that arrived `count` times from `at_ms` to `last_ms`. The history keeps only the first
/// and last time of a minute's repeats, so the others are spread evenly.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Arrivals {
    at_ms: u64,
    last_ms: u64,
    count: u64,
    id: Id,
}

impl TriggerHistory {
    /// Reads the whole history, since pheromones and first requests from before `span` matter too.
    ///
    /// # Errors
    /// [`Error::History`]
    pub fn read(
        history: &Path,
        trigger: &Trigger,
        span: Span,
        progress: &dyn ProgressSink,
    ) -> Result<Self, Error> {
        let mut past = Self {
            history: history.to_owned(),
            trigger: trigger.clone(),
            signals: BTreeMap::new(),
            requests: HashMap::new(),
            times: BinaryHeap::new(),
            changes: Vec::new(),
            begins_ms: None,
            left_out: 0,
            damaged: 0,
        };
        let mut lines = kgents_history::read(history).map_err(Error::History)?;
        let mut count = 0;
        while let Some(line) = lines.next() {
            if count % PROGRESS_EVERY == 0 {
                let (done, of) = lines.progress();
                progress.at(Step::Replaying, done as usize, of as usize);
            }
            count += 1;
            past.take(line.map_err(Error::History)?, span);
        }
        past.damaged += lines.damaged();
        Ok(past)
    }

    fn take(&mut self, line: Line, span: Span) {
        let at_ms = match &line {
            Line::Record(entry) => entry.at_ms,
            Line::Again { at_ms, .. } | Line::Lost { at_ms, .. } => *at_ms,
        };
        self.begins_ms = Some(self.begins_ms.map_or(at_ms, |begins| begins.min(at_ms)));
        let is_in_span = (span.from_ms..=span.to_ms).contains(&at_ms);
        match line {
            Line::Record(entry) => {
                let read = if let Some(signal) = entry.get::<PheromoneRecord>() {
                    signal.map(|record| self.signal(record))
                } else if let Some(request) = entry.get::<RequestRecord>() {
                    request.map(|record| self.request(at_ms, entry.id, record))
                } else if let Some(change) = entry.get::<HealthRecord>() {
                    change.map(|HealthRecord(change)| {
                        if is_in_span {
                            self.changes.push((at_ms, change));
                        }
                    })
                } else {
                    Ok(())
                };
                self.damaged += u64::from(read.is_err());
            }
            Line::Again { id, at_ms, again } if again.is_of::<RequestRecord>() => {
                self.times.push(Reverse(Arrivals {
                    at_ms: again.since,
                    last_ms: at_ms.max(again.since),
                    count: again.count,
                    id,
                }));
            }
            Line::Again { .. } => {}
            Line::Lost { count, .. } if is_in_span => self.left_out += count,
            Line::Lost { .. } => {}
        }
    }

    fn signal(&mut self, record: PheromoneRecord) {
        let signal = record.signal;
        if matches!(&self.trigger, Trigger::Sense { kind, .. } if *kind == signal.kind) {
            let key = (record.number, signal.emitted_at_ms);
            self.signals.insert(key, signal);
        }
    }

    fn request(&mut self, at_ms: u64, id: Option<Id>, record: RequestRecord) {
        if let Some(id) = id {
            self.requests.insert(id, record);
            self.times.push(Reverse(Arrivals {
                at_ms,
                last_ms: at_ms,
                count: 1,
                id,
            }));
        }
    }

    /// Calls `on_event` for every triggering event, in time order. Returns the number of repeated
    /// requests whose original record is missing.
    ///
    /// # Errors
    /// [`Error::History`] when a key cannot be read, [`Error::Decider`].
    pub fn wake(
        self,
        span: Span,
        pheromones: &Pheromones,
        progress: &dyn ProgressSink,
        on_event: &mut dyn FnMut(&TriggerEvent<'_>),
    ) -> Result<u64, Error> {
        match self.trigger.clone() {
            Trigger::Sense {
                kind,
                every,
                group_by,
            } => {
                let signals = self.signals.into_values().collect();
                let replay = PheromoneReplay::new(pheromones.clone(), &kind, signals);
                sense(replay, every, group_by, span, progress, on_event)?;
            }
            Trigger::Request { to, from } => {
                return self.replay_requests(to, from, span, progress, on_event);
            }
            Trigger::Schedule(schedule) => {
                for_each_tick(&schedule, span, &mut |at_ms| {
                    emit(at_ms, Cause::Schedule, on_event);
                });
            }
            Trigger::Health { agent } => {
                let matches =
                    |change: &Change| agent.as_ref().is_none_or(|one| *one == change.agent);
                let changes = self.changes.into_iter();
                for (at_ms, change) in changes.filter(|(_, change)| matches(change)) {
                    emit(at_ms, Cause::Health(change), on_event);
                }
            }
        }
        Ok(0)
    }

    fn replay_requests(
        mut self,
        to: Option<String>,
        from: Option<String>,
        span: Span,
        progress: &dyn ProgressSink,
        on_event: &mut dyn FnMut(&TriggerEvent<'_>),
    ) -> Result<u64, Error> {
        let fits = |request: &Request| {
            to.as_ref()
                .is_none_or(|to| request.target.as_ref() == Some(to))
                && from.as_ref().is_none_or(|from| request.caller == *from)
        };
        let mut secrets = Secrets::of(&self.history);
        let mut opened = HashMap::new();
        let mut count = 0;
        let mut unknown = 0;
        while let Some(Reverse(mut times)) = self.times.pop() {
            let at_ms = times.at_ms;
            if times.count > 1 {
                let left = times.count - 1;
                times.at_ms += (times.last_ms - at_ms) / left;
                times.count = left;
                self.times.push(Reverse(times));
            }
            if !(span.from_ms..=span.to_ms).contains(&at_ms) {
                continue;
            }
            let Some(record) = self.requests.get(&times.id) else {
                unknown += 1;
                continue;
            };
            if !fits(&record.request) {
                continue;
            }
            if count % PROGRESS_EVERY == 0 {
                report_progress(span, at_ms, progress);
            }
            count += 1;
            let (stimulus, missing) = match opened.entry(times.id) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let words = words(record, &mut secrets)?;
                    new.insert(request_stimulus(record, words))
                }
            };
            stimulus.now = moment(at_ms);
            on_event(&TriggerEvent {
                at_ms,
                stimulus,
                event: Some(&record.event),
                missing: *missing,
            });
        }
        Ok(unknown)
    }
}

/// Decrypts a request's text and headers, or says why they are unavailable.
fn words(
    record: &RequestRecord,
    secrets: &mut Secrets,
) -> Result<Result<Words, Undetermined>, Error> {
    let Some(sealed) = &record.words else {
        return Ok(Err(Undetermined::Words));
    };
    let text = secrets.open(&record.who, sealed).map_err(Error::History)?;
    let read = text.and_then(|text| serde_json::from_str(&text).ok());
    Ok(read.ok_or(Undetermined::Forgotten))
}

fn request_stimulus(
    record: &RequestRecord,
    words: Result<Words, Undetermined>,
) -> (Stimulus, Option<Undetermined>) {
    let missing = words.as_ref().err().copied();
    let Words { text, headers } = words.unwrap_or_default();
    let request = Request {
        text,
        headers,
        ..record.request.clone()
    };
    (stimulus(0, Cause::Request(request)), missing)
}

fn sense(
    mut replay: PheromoneReplay,
    every: Duration,
    group_by: Option<GroupBy>,
    span: Span,
    progress: &dyn ProgressSink,
    on_event: &mut dyn FnMut(&TriggerEvent<'_>),
) -> Result<(), Error> {
    let every = u64::try_from(every.as_millis()).unwrap_or(u64::MAX).max(1);
    let mut at_ms = span.from_ms;
    let mut count = 0;
    while at_ms <= span.to_ms {
        if count % PROGRESS_EVERY == 0 {
            report_progress(span, at_ms, progress);
        }
        count += 1;
        for stimulus in replay.at(at_ms, group_by)? {
            on_event(&TriggerEvent {
                at_ms,
                stimulus: &stimulus,
                event: None,
                missing: None,
            });
        }
        // With no active pheromones there are no groups, so skip ahead.
        let silent = replay.silent_until().filter(|_| group_by.is_some());
        let intervals = silent.map_or(1, |until| {
            until.saturating_sub(at_ms).div_ceil(every).max(1)
        });
        at_ms = at_ms.saturating_add(every.saturating_mul(intervals));
        if at_ms == u64::MAX {
            break;
        }
    }
    Ok(())
}

/// Calls `on_event` for every time of a schedule, as if the mesh had run throughout.
fn for_each_tick(schedule: &Schedule, span: Span, on_event: &mut dyn FnMut(u64)) {
    match schedule {
        Schedule::Every(every) => {
            let every = u64::try_from(every.as_millis()).unwrap_or(u64::MAX).max(1);
            let first = (span.from_ms / every + 1).saturating_mul(every);
            let times = (first..=span.to_ms).step_by(every as usize);
            times.for_each(on_event);
        }
        Schedule::Cron(line) => {
            let Ok(cron) = Cron::parse(line) else { return };
            let seconds = |ms: u64| i64::try_from(ms / 1_000).unwrap_or(i64::MAX);
            let mut last = seconds(span.from_ms);
            while let Some(next) = cron.after(last).filter(|next| *next <= seconds(span.to_ms)) {
                on_event(next.unsigned_abs() * 1_000);
                last = next;
            }
        }
    }
}

fn emit(at_ms: u64, cause: Cause, on_event: &mut dyn FnMut(&TriggerEvent<'_>)) {
    on_event(&TriggerEvent {
        at_ms,
        stimulus: &stimulus(at_ms, cause),
        event: None,
        missing: None,
    });
}

fn stimulus(at_ms: u64, cause: Cause) -> Stimulus {
    Stimulus {
        now: moment(at_ms),
        group: None,
        cause,
    }
}

fn report_progress(span: Span, at_ms: u64, progress: &dyn ProgressSink) {
    let done = at_ms - span.from_ms;
    let of = span.to_ms - span.from_ms;
    progress.at(Step::Rehearsing, done as usize, of as usize);
}
