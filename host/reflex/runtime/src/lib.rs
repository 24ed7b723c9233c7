//! What compiled reflexes stand on: the values, operators and functions of CEL, in
//! memory that is bounded and forgotten after each call.
//!
//! A rule becomes Rust that reads like itself: `now - memory.last` is
//! `subtract(context.now, context.memory.timestamp("last")?)?`. This crate is compiled once
//! per rustc on the machine that compiles reflexes, so it has no dependencies.
//!
//! In reading order:
//! - `fault`: what an expression can come to instead of a value;
//! - `arena`: memory for one call, so that every value is `Copy`;
//! - `records`: the WIT package's records, laid out as the component model wants them;
//! - `context`: what a rule sees, by what woke it;
//! - `number`, `time`, `written` (times as texts), `text`, `show`, `decimal`: values, and
//!   what can be done to them;
//! - `logic`, `each`, `map`: `&&` and `||`, `filter` and its like, maps;
//! - `matcher`: regular expressions, as tables;
//! - `action`: what a value must be to become part of an action;
//! - `door`: how a host enters, WebAssembly only.
#![no_std]

#[cfg(test)]
extern crate std;

#[cfg(target_family = "wasm")]
pub mod abi;
mod action;
mod arena;
mod comprehension;
mod context;
mod decimal;
mod display;
mod fault;
mod logic;
mod map;
mod matcher;
mod number;
mod records;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod time_parse;

pub use action::{above_zero, finite, share, small, status};
pub use arena::{Arena, ListBuilder, TextBuilder};
pub use comprehension::{
    any, count, every, filter, index, map, one, try_any, try_count, try_every, try_one,
};
pub use context::{Call, HealthContext, Memory, RequestContext, ScheduleContext, SenseContext};
pub use display::{Show, object, string};
pub use fault::{At, Failure, Fault, Outcome};
pub use logic::{and, or};
pub use map::{Map, Pair};
pub use matcher::{Automaton, matches};
pub use number::{add, boolean, divide, double, int, multiply, negate, remainder, subtract, uint};
pub use records::{
    Action, Allowance, Answer, Cause, Change, Count, Emission, Entry, Level, Limit, Line, Mark,
    Maybe, Message, Pheromone, Rate, Reaction, Request, Status, Stimulus, Value,
};
pub use text::{
    bytes, concat, contains, hash, join, list, lower_ascii, replace, size, split, trim, upper_ascii,
};
pub use time::{
    Calendar, Span, Timestamp, calendar, calendar_in, milliseconds, nanoseconds, seconds, utc,
};
pub use time_parse::{duration, timestamp};
