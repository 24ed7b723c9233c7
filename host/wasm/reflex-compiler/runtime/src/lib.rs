//! The runtime library of compiled reflexes: CEL's values, operators and functions, in bounded
//! memory that is reset after each call.
//!
//! Generated Rust mirrors the rule: `now - memory.last` becomes `subtract(ctx.now,
//! ctx.memory.timestamp("last")?)?`. This crate is compiled once per rustc version on the
//! machine that compiles reflexes, so it has no dependencies.
//!
//! In reading order:
//! - `fault`: evaluation errors;
//! - `arena`: per-call memory, which lets every value be `Copy`;
//! - `records`, `call_records`: the WIT records in their canonical ABI layout;
//! - `context`, `call_context`: the variables available to a rule;
//! - `number`, `time`, `time_parse`, `text`, `display`, `decimal`: values and their operations;
//! - `logic`, `comprehension`, `map`: `&&` and `||`, comprehensions, maps;
//! - `matcher`: regular expressions as DFA tables;
//! - `nfa`, `detect`, `scan`: larger patterns, the built-in detectors, and the search for both;
//! - `redact`: the changes of a `redact` action;
//! - `action`: validation of action values;
//! - `abi`: the exported entry point, WebAssembly only.
#![no_std]

#[cfg(test)]
extern crate std;

#[cfg(target_family = "wasm")]
pub mod abi;
mod action;
mod arena;
mod call_context;
mod call_records;
mod comprehension;
mod context;
mod decimal;
mod detect;
mod detect_diff;
mod detect_marked;
mod detect_name;
mod detect_pem;
mod detect_personal;
mod detect_phone;
mod detect_secret;
mod detect_setting;
mod detect_value;
mod detect_vendors;
mod display;
mod fault;
mod logic;
mod map;
mod matcher;
mod nfa;
mod number;
mod records;
mod redact;
mod scan;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod time_parse;

pub use action::{above_zero, finite, share, small, status, tokens};
pub use arena::{Arena, ListBuilder, TextBuilder};
pub use call_context::{CallContext, CallRequest, CallResponse};
pub use call_records::{
    Argument, CallAnswer, CallChange, CallKind, CallOutcome, CallReaction, CallRecord, Canary,
    OutputCap, Part, Redaction, ResponseState, Role,
};
pub use comprehension::{
    any, count, every, filter, index, map, one, try_any, try_count, try_every, try_one,
};
pub use context::{Call, HealthContext, Memory, RequestContext, ScheduleContext, SenseContext};
pub use detect::{Detector, detects};
pub use display::{Show, json, object, string};
pub use fault::{At, Failure, Fault, Outcome};
pub use logic::{and, or};
pub use map::{Map, Pair};
pub use matcher::{Automaton, matches};
pub use nfa::{Nfa, NfaState, matches_nfa};
pub use number::{add, boolean, divide, double, int, multiply, negate, remainder, subtract, uint};
pub use records::{
    Action, Allowance, Answer, Cause, Change, Count, Emission, Entry, Level, Limit, Line, Mark,
    Maybe, Message, Pheromone, Rate, Reaction, Request, Status, Stimulus, Value,
};
pub use redact::{Redact, changes};
pub use scan::{FINDERS_MAX, Finder, scan};
pub use text::{
    bytes, concat, contains, hash, join, list, lower_ascii, replace, size, split, trim, upper_ascii,
};
pub use time::{
    Calendar, Span, Timestamp, calendar, calendar_in, milliseconds, nanoseconds, seconds, utc,
};
pub use time_parse::{duration, timestamp};
