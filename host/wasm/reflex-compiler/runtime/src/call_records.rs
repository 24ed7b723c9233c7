//! The records that `wit/call-reflex` adds to those of `wit/reflex`, in their canonical ABI layout.
//!
//! INVARIANT: order, types and tags are those of `call-reflex.wit`; a test passes every record
//! through a component and back.
#![expect(missing_docs, reason = "documented in call-reflex.wit")]

use crate::fault::Failure;
use crate::map::Map;
use crate::records::{Action, Entry, Maybe};
use crate::time::{Span, Timestamp};

/// WIT's `kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum CallKind {
    Message,
    Tool,
    Model,
}

/// The author of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Role {
    System,
    User,
    Assistant,
    Tool,
    Definition,
}

/// One text of a request or response.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Part {
    pub role: Role,
    pub start: u32,
    pub scan_from: u32,
    pub end: u32,
    pub is_open: bool,
}

/// WIT's `outcome`.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub enum CallOutcome {
    Ok,
    Error,
    Timeout,
}

/// WIT's `response`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct ResponseState {
    pub is_last: bool,
    pub outcome: CallOutcome,
    pub latency: Span,
}

/// WIT's `call`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct CallRecord<'a> {
    pub now: Timestamp,
    pub group: Maybe<&'a str>,
    pub kind: CallKind,
    pub method: &'a str,
    pub caller: &'a str,
    pub groups: &'a [&'a str],
    pub origin: &'a str,
    pub target: Maybe<&'a str>,
    pub skill: Maybe<&'a str>,
    pub tool: &'a str,
    pub arguments: Map<'a, &'a str, &'a str>,
    pub model: &'a str,
    pub budget_left: f64,
    pub headers: Map<'a, &'a str, &'a str>,
    pub text: &'a str,
    pub parts: &'a [Part],
    pub response: Maybe<ResponseState>,
}

/// Replaces a range of the text.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Redaction<'a> {
    pub start: u32,
    pub end: u32,
    pub category: &'a str,
    pub replacement: &'a str,
}

/// Sets a tool's argument.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Argument<'a> {
    pub name: &'a str,
    pub value: &'a str,
    pub is_default: bool,
}

/// Limits a model's output.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct OutputCap {
    pub tokens: u32,
    pub is_default: bool,
}

/// Sends a share of new conversations to another agent.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Canary<'a> {
    pub agent: &'a str,
    pub share: f64,
}

/// WIT's `change`.
#[derive(Clone, Copy, Debug)]
#[repr(C, u8)]
pub enum CallChange<'a> {
    Redact(Redaction<'a>),
    Hold(u32),
    SetArgument(Argument<'a>),
    CapOutput(OutputCap),
    RouteModel(&'a str),
    Canary(Canary<'a>),
}

/// WIT's `reaction`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct CallReaction<'a> {
    pub fired: bool,
    pub actions: &'a [Action<'a>],
    pub changes: &'a [CallChange<'a>],
    pub memory: Maybe<&'a [Entry<'a>]>,
}

impl CallReaction<'_> {
    /// The condition did not hold.
    pub const NONE: Self = Self {
        fired: false,
        actions: &[],
        changes: &[],
        memory: Maybe::None,
    };
}

/// The return type of a generated rule with `calls`.
pub type CallAnswer<'a> = Result<CallReaction<'a>, Failure<'a>>;
