//! The records of `wit/reflex` in their canonical ABI memory layout, so arguments and results
//! are read in place with no conversion code.
//!
//! INVARIANT: order, types and tags are those of `reflex.wit`; a test passes every
//! record through a component and back.

use crate::fault::{Failure, Fault, Outcome};
use crate::map::Map;
use crate::time::{Span, Timestamp};

/// A reference to a slice, as the component model has it. Rust does not promise that
/// its own are the same; this fails to compile where they are not.
#[repr(C)]
struct Slice {
    start: *const u8,
    length: usize,
}

const _: () = {
    assert!(size_of::<&str>() == size_of::<Slice>());
    // SAFETY: of one size. Were the order another, `length` would be a pointer, which
    // the compiler refuses to look at.
    let slice = unsafe { core::mem::transmute::<&str, Slice>("four") };
    assert!(slice.length == 4);
    let _ = slice.start;
};

/// What may be absent.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C, u8)]
pub enum Maybe<T> {
    /// Nothing.
    None,
    /// This.
    Some(T),
}

impl<T> Maybe<T> {
    /// What is there.
    ///
    /// # Errors
    /// When nothing is.
    pub fn get(self) -> Outcome<T> {
        match self {
            Self::None => Err(Fault::Absent),
            Self::Some(value) => Ok(value),
        }
    }

    /// Whether something is there.
    pub const fn is_some(&self) -> bool {
        matches!(self, Self::Some(_))
    }
}

/// What a memory can hold.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C, u8)]
#[expect(missing_docs, reason = "the names are CEL's types")]
pub enum Value<'a> {
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(&'a str),
    Timestamp(Timestamp),
    Duration(Span),
}

/// One thing remembered.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct Entry<'a> {
    /// As `memory` declares it.
    pub name: &'a str,
    /// What it holds.
    pub value: Value<'a>,
}

/// A signal between agents, as it is now.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct Pheromone<'a> {
    /// `type`
    pub kind: &'a str,
    /// Who emitted it.
    pub source: &'a str,
    /// Whom it is meant for.
    pub target: Maybe<&'a str>,
    /// 0.0 to 1.0.
    pub intensity: f64,
    /// When.
    pub emitted_at: Timestamp,
}

/// A request on its way through the mesh.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct Request<'a> {
    /// For example `SendMessage`.
    pub method: &'a str,
    /// Name of who asks.
    pub caller: &'a str,
    /// The agent that was named.
    pub target: Maybe<&'a str>,
    /// The skill that was named.
    pub skill: Maybe<&'a str>,
    /// The caller's words.
    pub text: &'a str,
    /// Names in lower case.
    pub headers: Map<'a, &'a str, &'a str>,
}

/// An agent's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Status {
    Unknown,
    Healthy,
    Degraded,
    Failed,
}

impl Status {
    /// As expressions see it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failed => "failed",
        }
    }
}

/// An agent's health changed.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub struct Change<'a> {
    pub agent: &'a str,
    pub was: Status,
    pub status: Status,
    pub reason: &'a str,
}

/// What woke the rule.
#[derive(Clone, Copy, Debug)]
#[repr(C, u8)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub enum Cause<'a> {
    Sense(&'a [Pheromone<'a>]),
    Request(Request<'a>),
    Schedule,
    Health(Change<'a>),
}

/// What happened.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub struct Stimulus<'a> {
    pub now: Timestamp,
    pub group: Maybe<&'a str>,
    pub cause: Cause<'a>,
}

/// A signal to emit.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub struct Emission<'a> {
    pub kind: &'a str,
    pub target: Maybe<&'a str>,
    pub intensity: Maybe<f64>,
    pub half_life: Maybe<Span>,
    pub ttl: Maybe<Span>,
    pub payload: Maybe<&'a str>,
}

/// A message to an agent.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub struct Message<'a> {
    pub agent: &'a str,
    pub text: &'a str,
}

/// Requests in a time.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub struct Rate {
    pub requests: u32,
    pub per: Span,
    pub burst: u32,
}

impl Rate {
    /// At once no more than in the whole time.
    pub const fn steady(requests: u32, per: Span) -> Self {
        Self {
            requests,
            per,
            burst: requests,
        }
    }
}

/// How much is let through.
#[derive(Clone, Copy, Debug)]
#[repr(C, u8)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub enum Allowance {
    Factor(f64),
    Rate(Rate),
}

/// Holds requests back.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub struct Limit<'a> {
    pub agent: Maybe<&'a str>,
    pub caller: Maybe<&'a str>,
    pub allowance: Allowance,
    pub lasts: Span,
}

/// Sets an agent's health for a while.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub struct Mark<'a> {
    pub agent: &'a str,
    pub status: Status,
    pub lasts: Span,
    pub reason: &'a str,
}

/// How loud a line of the log is.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
}

/// A line for the log.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub struct Line<'a> {
    pub level: Level,
    pub text: &'a str,
}

/// Adds to a counter.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub struct Count<'a> {
    pub name: &'a str,
    pub by: u64,
}

/// One thing that a rule wants done.
#[derive(Clone, Copy, Debug)]
#[repr(C, u8)]
#[expect(missing_docs, reason = "documented in reflex.wit")]
pub enum Action<'a> {
    Emit(Emission<'a>),
    Call(Message<'a>),
    Route(&'a str),
    Allow,
    Deny(&'a str),
    Limit(Limit<'a>),
    Mark(Mark<'a>),
    Log(Line<'a>),
    Count(Count<'a>),
}

/// What a rule makes of what happened.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Reaction<'a> {
    /// Whether its condition held.
    pub fired: bool,
    /// Empty unless it fired.
    pub actions: &'a [Action<'a>],
    /// What it remembers from now on, where that changed.
    pub memory: Maybe<&'a [Entry<'a>]>,
}

impl Reaction<'_> {
    /// The condition did not hold.
    pub const NONE: Self = Self {
        fired: false,
        actions: &[],
        memory: Maybe::None,
    };
}

/// What a rule answers.
pub type Answer<'a> = Result<Reaction<'a>, Failure<'a>>;
