//! The variables available to a rule, one context type per trigger.

use crate::arena::Arena;
use crate::fault::{Fault, Outcome};
use crate::records::{Cause, Change, Entry, Maybe, Pheromone, Request, Stimulus, Value};
use crate::time::{Span, Timestamp};

/// All that one call brings.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// Memory for this call.
    pub arena: &'a Arena,
    /// What happened.
    pub stimulus: &'a Stimulus<'a>,
    /// What is remembered.
    pub memory: &'a [Entry<'a>],
}

/// What a rule sees that senses pheromones.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "named as in expressions")]
pub struct SenseContext<'a> {
    pub arena: &'a Arena,
    pub now: Timestamp,
    /// Empty where the specification does not group.
    pub group: &'a str,
    pub sensed: &'a [Pheromone<'a>],
    pub memory: Memory<'a>,
}

/// What a rule sees that judges requests.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "named as in expressions")]
pub struct RequestContext<'a> {
    pub arena: &'a Arena,
    pub now: Timestamp,
    pub request: &'a Request<'a>,
    pub memory: Memory<'a>,
}

/// What a rule sees at its time.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "named as in expressions")]
pub struct ScheduleContext<'a> {
    pub arena: &'a Arena,
    pub now: Timestamp,
    pub memory: Memory<'a>,
}

/// What a rule sees when an agent's health changed.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "named as in expressions")]
pub struct HealthContext<'a> {
    pub arena: &'a Arena,
    pub now: Timestamp,
    pub health: &'a Change<'a>,
    pub memory: Memory<'a>,
}

impl<'a> SenseContext<'a> {
    /// What it sees of this call.
    ///
    /// # Errors
    /// When something else woke it.
    pub const fn of(call: &Call<'a>) -> Outcome<Self> {
        let Cause::Sense(sensed) = call.stimulus.cause else {
            return Err(Fault::Cause);
        };
        Ok(Self {
            arena: call.arena,
            now: call.stimulus.now,
            group: match call.stimulus.group {
                Maybe::Some(group) => group,
                Maybe::None => "",
            },
            sensed,
            memory: Memory(call.memory),
        })
    }
}

impl<'a> RequestContext<'a> {
    /// What it sees of this call.
    ///
    /// # Errors
    /// When something else woke it.
    pub const fn of(call: &Call<'a>) -> Outcome<Self> {
        let Cause::Request(request) = &call.stimulus.cause else {
            return Err(Fault::Cause);
        };
        Ok(Self {
            arena: call.arena,
            now: call.stimulus.now,
            request,
            memory: Memory(call.memory),
        })
    }
}

impl<'a> ScheduleContext<'a> {
    /// What it sees of this call.
    ///
    /// # Errors
    /// When something else woke it.
    pub const fn of(call: &Call<'a>) -> Outcome<Self> {
        let Cause::Schedule = call.stimulus.cause else {
            return Err(Fault::Cause);
        };
        Ok(Self {
            arena: call.arena,
            now: call.stimulus.now,
            memory: Memory(call.memory),
        })
    }
}

impl<'a> HealthContext<'a> {
    /// What it sees of this call.
    ///
    /// # Errors
    /// When something else woke it.
    pub const fn of(call: &Call<'a>) -> Outcome<Self> {
        let Cause::Health(health) = &call.stimulus.cause else {
            return Err(Fault::Cause);
        };
        Ok(Self {
            arena: call.arena,
            now: call.stimulus.now,
            health,
            memory: Memory(call.memory),
        })
    }
}

/// What a rule remembers; each value is asked for by its type.
#[derive(Clone, Copy, Debug)]
pub struct Memory<'a>(pub &'a [Entry<'a>]);

macro_rules! remembered {
    ($($name:ident $case:ident $of:ty,)*) => { $(
        /// What is remembered by this name.
        ///
        /// # Errors
        /// When there is nothing, or something of another type.
        pub fn $name(self, name: &str) -> Outcome<$of> {
            match self.value(name) {
                Some(Value::$case(value)) => Ok(value),
                _ => Err(Fault::Absent),
            }
        }
    )* };
}

impl<'a> Memory<'a> {
    remembered! {
        boolean Bool bool,
        int Int i64,
        uint Uint u64,
        double Double f64,
        string String &'a str,
        timestamp Timestamp Timestamp,
        duration Duration Span,
    }

    /// Whether there is something by this name.
    pub fn has(self, name: &str) -> bool {
        self.value(name).is_some()
    }

    fn value(self, name: &str) -> Option<Value<'a>> {
        let entry = self.0.iter().find(|entry| entry.name == name)?;
        Some(entry.value)
    }

    /// All that is remembered once these are (of two by one name the later counts);
    /// nothing where that changes nothing.
    ///
    /// # Errors
    /// When the memory of this call is used up.
    pub fn with(self, arena: &'a Arena, news: &[Entry<'a>]) -> Outcome<Maybe<&'a [Entry<'a>]>> {
        let latest = |name| news.iter().rev().find(|entry| entry.name == name);
        let mut all = arena.list(self.0.len() + news.len())?;
        let mut changed = false;
        for old in self.0 {
            let entry = latest(old.name).unwrap_or(old);
            changed |= entry.value != old.value;
            all.add(*entry)?;
        }
        for (place, entry) in news.iter().enumerate() {
            let again = news
                .iter()
                .skip(place + 1)
                .any(|later| later.name == entry.name);
            if !again && !self.has(entry.name) {
                changed = true;
                all.add(*entry)?;
            }
        }
        let all = all.done();
        Ok(if changed {
            Maybe::Some(all)
        } else {
            Maybe::None
        })
    }
}
