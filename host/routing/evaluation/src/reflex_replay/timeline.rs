//! Reconstructs, in time order, the events that would have triggered a rule in a period of
//! history.

use crate::error::Error;
use crate::progress::{Step, Told};
use crate::replay::{Span, Untold};
use kgents_engine::Pheromones;
use kgents_engine::deciders::pheromone::Pheromone;
use kgents_engine::reflexes::{Cause, Change, Cron, GroupBy, Request, Schedule, Stimulus, Trigger};
use kgents_history::{Id, Secrets, Told as Line};
use kgents_pheromone_store::PheromoneRecord;
use kgents_reflex_host::reflexes::history_record::{HealthRecord, RequestRecord, Words};
use kgents_reflex_host::reflexes::{PheromoneReplay, moment};
use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Lines, or moments, between two tellings of how far it is.
const TOLD_EVERY: u64 = 1 << 12;

/// A moment at which a rule is woken.
pub struct Woken<'a> {
    /// Milliseconds since the epoch.
    pub at_ms: u64,
    /// What it gets.
    pub stimulus: &'a Stimulus,
    /// Name of the request's audit event.
    pub event: Option<&'a str>,
    /// Why the caller's words are not in it.
    pub missing: Option<Untold>,
}

/// What there was, as far as it wakes rules with this trigger.
pub struct Past {
    history: PathBuf,
    trigger: Trigger,
    /// By number and moment: one that outlived the mesh is in history twice.
    signals: BTreeMap<(u64, u64), Pheromone>,
    requests: HashMap<Id, RequestRecord>,
    times: BinaryHeap<Reverse<Times>>,
    changes: Vec<(u64, Change)>,
    /// The oldest moment that history reaches back to; none: it is empty.
    pub begins_ms: Option<u64>,
    /// Notes that were left out of history.
    pub left_out: u64,
    /// Lines that cannot be read.
    pub damaged: u64,
}

/// When a request came: `count` times from `at_ms` to `last_ms`. Of more than two within
/// a minute history has no moments; they are spread evenly.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Times {
    at_ms: u64,
    last_ms: u64,
    count: u64,
    id: Id,
}

impl Past {
    /// Reads all of history: what was emitted, or asked first, before that time matters too.
    ///
    /// # Errors
    /// [`Error::History`]
    pub fn read(
        history: &Path,
        trigger: &Trigger,
        span: Span,
        told: &dyn Told,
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
            if count % TOLD_EVERY == 0 {
                let (done, of) = lines.progress();
                told.at(Step::Replaying, done as usize, of as usize);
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
        let counts = (span.from_ms..=span.to_ms).contains(&at_ms);
        match line {
            Line::Record(entry) => {
                let read = if let Some(signal) = entry.get::<PheromoneRecord>() {
                    signal.map(|kept| self.signal(kept))
                } else if let Some(request) = entry.get::<RequestRecord>() {
                    request.map(|kept| self.request(at_ms, entry.id, kept))
                } else if let Some(change) = entry.get::<HealthRecord>() {
                    change.map(|HealthRecord(change)| {
                        if counts {
                            self.changes.push((at_ms, change));
                        }
                    })
                } else {
                    Ok(())
                };
                self.damaged += u64::from(read.is_err());
            }
            Line::Again { id, at_ms, again } if again.is_of::<RequestRecord>() => {
                self.times.push(Reverse(Times {
                    at_ms: again.since,
                    last_ms: at_ms.max(again.since),
                    count: again.count,
                    id,
                }));
            }
            Line::Again { .. } => {}
            Line::Lost { count, .. } if counts => self.left_out += count,
            Line::Lost { .. } => {}
        }
    }

    fn signal(&mut self, kept: PheromoneRecord) {
        let signal = kept.signal;
        if matches!(&self.trigger, Trigger::Sense { kind, .. } if *kind == signal.kind) {
            let key = (kept.number, signal.emitted_at_ms);
            self.signals.insert(key, signal);
        }
    }

    fn request(&mut self, at_ms: u64, id: Option<Id>, kept: RequestRecord) {
        if let Some(id) = id {
            self.requests.insert(id, kept);
            self.times.push(Reverse(Times {
                at_ms,
                last_ms: at_ms,
                count: 1,
                id,
            }));
        }
    }

    /// Tells `each` of every moment that wakes such a rule, in order. Gives back how many
    /// requests there were of which history has nothing but their number.
    ///
    /// # Errors
    /// [`Error::History`] when a key cannot be read, [`Error::Decider`].
    pub fn wake(
        self,
        span: Span,
        pheromones: &Pheromones,
        told: &dyn Told,
        each: &mut dyn FnMut(&Woken<'_>),
    ) -> Result<u64, Error> {
        match self.trigger.clone() {
            Trigger::Sense {
                kind,
                every,
                group_by,
            } => {
                let signals = self.signals.into_values().collect();
                let air = PheromoneReplay::new(pheromones.clone(), &kind, signals);
                sense(air, (every, group_by), span, told, each)?;
            }
            Trigger::Request { to, from } => return self.ask((to, from), span, told, each),
            Trigger::Schedule(schedule) => {
                schedule_of(&schedule, span, &mut |at_ms| {
                    simple(at_ms, Cause::Schedule, each);
                });
            }
            Trigger::Health { agent } => {
                let heeds = |change: &Change| agent.as_ref().is_none_or(|one| *one == change.agent);
                let changes = self.changes.into_iter();
                for (at_ms, change) in changes.filter(|(_, change)| heeds(change)) {
                    simple(at_ms, Cause::Health(change), each);
                }
            }
        }
        Ok(0)
    }

    fn ask(
        mut self,
        (to, from): (Option<String>, Option<String>),
        span: Span,
        told: &dyn Told,
        each: &mut dyn FnMut(&Woken<'_>),
    ) -> Result<u64, Error> {
        let fits = |request: &Request| {
            to.as_ref()
                .is_none_or(|to| request.target.as_ref() == Some(to))
                && from.as_ref().is_none_or(|from| request.caller == *from)
        };
        let mut secrets = Secrets::of(&self.history);
        let mut opened = HashMap::new();
        let (mut count, mut unknown) = (0, 0);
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
            let Some(kept) = self.requests.get(&times.id) else {
                unknown += 1;
                continue;
            };
            if !fits(&kept.request) {
                continue;
            }
            if count % TOLD_EVERY == 0 {
                progress(span, at_ms, told);
            }
            count += 1;
            let (stimulus, missing) = match opened.entry(times.id) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let words = words(kept, &mut secrets)?;
                    new.insert(asked(kept, words))
                }
            };
            stimulus.now = moment(at_ms);
            each(&Woken {
                at_ms,
                stimulus,
                event: Some(&kept.event),
                missing: *missing,
            });
        }
        Ok(unknown)
    }
}

/// A caller's words, or why there are none.
fn words(kept: &RequestRecord, secrets: &mut Secrets) -> Result<Result<Words, Untold>, Error> {
    let Some(sealed) = &kept.words else {
        return Ok(Err(Untold::Words));
    };
    let text = secrets.open(&kept.who, sealed).map_err(Error::History)?;
    let read = text.and_then(|text| serde_json::from_str(&text).ok());
    Ok(read.ok_or(Untold::Forgotten))
}

fn asked(kept: &RequestRecord, words: Result<Words, Untold>) -> (Stimulus, Option<Untold>) {
    let missing = words.as_ref().err().copied();
    let Words { text, headers } = words.unwrap_or_default();
    let request = Request {
        text,
        headers,
        ..kept.request.clone()
    };
    (stimulus(0, Cause::Request(request)), missing)
}

fn sense(
    mut air: PheromoneReplay,
    (every, group_by): (Duration, Option<GroupBy>),
    span: Span,
    told: &dyn Told,
    each: &mut dyn FnMut(&Woken<'_>),
) -> Result<(), Error> {
    let every = u64::try_from(every.as_millis()).unwrap_or(u64::MAX).max(1);
    let (mut at_ms, mut count) = (span.from_ms, 0);
    while at_ms <= span.to_ms {
        if count % TOLD_EVERY == 0 {
            progress(span, at_ms, told);
        }
        count += 1;
        for stimulus in air.at(at_ms, group_by)? {
            each(&Woken {
                at_ms,
                stimulus: &stimulus,
                event: None,
                missing: None,
            });
        }
        // Without anything in the air there are no groups.
        let silent = air.silent_until().filter(|_| group_by.is_some());
        let looks = silent.map_or(1, |until| {
            until.saturating_sub(at_ms).div_ceil(every).max(1)
        });
        at_ms = at_ms.saturating_add(every.saturating_mul(looks));
        if at_ms == u64::MAX {
            break;
        }
    }
    Ok(())
}

/// All times of a schedule, as if the mesh had run throughout.
fn schedule_of(schedule: &Schedule, span: Span, each: &mut dyn FnMut(u64)) {
    match schedule {
        Schedule::Every(every) => {
            let every = u64::try_from(every.as_millis()).unwrap_or(u64::MAX).max(1);
            let first = (span.from_ms / every + 1).saturating_mul(every);
            let times = (first..=span.to_ms).step_by(every as usize);
            times.for_each(each);
        }
        Schedule::Cron(line) => {
            let Ok(cron) = Cron::parse(line) else { return };
            let seconds = |ms: u64| i64::try_from(ms / 1_000).unwrap_or(i64::MAX);
            let mut last = seconds(span.from_ms);
            while let Some(next) = cron.after(last).filter(|next| *next <= seconds(span.to_ms)) {
                each(next.unsigned_abs() * 1_000);
                last = next;
            }
        }
    }
}

fn simple(at_ms: u64, cause: Cause, each: &mut dyn FnMut(&Woken<'_>)) {
    each(&Woken {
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

fn progress(span: Span, at_ms: u64, told: &dyn Told) {
    let (done, of) = (at_ms - span.from_ms, span.to_ms - span.from_ms);
    told.at(Step::Rehearsing, done as usize, of as usize);
}
