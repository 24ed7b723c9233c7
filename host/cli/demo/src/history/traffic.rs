//! The users, models and requests of the generated week.

use crate::agents::refunds;

/// The provider of all models.
pub const PROVIDER: &str = "stand-in";
/// Each model, with its prices for a million input and output tokens.
pub const MODELS: [(&str, u64, u64); 3] =
    [(refunds::MODEL, 1, 2), (WRITER, 3, 15), (REASONER, 15, 75)];
const WRITER: &str = "writer";
const REASONER: &str = "reasoner";

/// The target of a call.
#[derive(Clone, Copy, PartialEq)]
pub enum Target {
    Agent(&'static str),
    /// An MCP server and its tool.
    Tool(&'static str, &'static str),
    /// A model and the usual number of its input tokens.
    Model(&'static str, u64),
}
use Target::{Agent, Model, Tool};

/// A call: its target, its own usual latency in milliseconds, and the calls that it causes.
pub struct Call(pub Target, pub u64, pub &'static [Call]);

const CLERK: Call = Call(
    Agent("clerk"),
    40,
    &[Call(Tool("payments", "refund"), 180, &[])],
);
const READ: Call = Call(Model(refunds::MODEL, 900), 350, &[]);
const WRITE: Call = Call(Model(WRITER, 4_000), 1_800, &[]);
const REASON: Call = Call(Model(REASONER, 12_000), 6_500, &[]);
const CALC: Call = Call(Agent("calc"), 12, &[]);
const COUNT: Call = Call(Agent("text-stats--apac"), 160, &[]);
const CHECK: Call = Call(Agent("compliance-gent--eu"), 240, &[]);
const REFUND: Call = Call(Agent("planner"), 60, &[READ, CLERK, WRITE]);
const PLAN: Call = Call(Agent("planner"), 90, &[WRITE, CALC]);
const STUDY: Call = Call(Agent("planner"), 120, &[REASON, CHECK, COUNT, WRITE]);
/// The call that `support-bot` makes day and night. Its agent begins to fail.
pub const ROUTINE: Call = Call(Agent("spare"), 25, &[]);

/// Each user, with a group and the requests that the user picks from.
pub const USERS: [(&str, &str, &[Call]); 8] = [
    ("ada", "engineering", &[PLAN, CALC, WRITE, COUNT]),
    ("grace", "engineering", &[PLAN, CALC, WRITE, WRITE]),
    ("ken", "engineering", &[PLAN, CALC, CALC, COUNT]),
    ("maria", "support", &[REFUND, REFUND, CHECK]),
    ("yuki", "support", &[REFUND, REFUND, WRITE]),
    (
        TRAINEE,
        "support",
        &[REFUND, CHECK, CALC, WRITE, COUNT, CALC],
    ),
    ("noor", "research", &[STUDY, STUDY, REASON]),
    (
        "tomas",
        "research",
        &[STUDY, PLAN, CHECK, COUNT, WRITE, CALC],
    ),
];
/// The user for whom agents may not call tools.
pub const TRAINEE: &str = "sam";

/// The chance in percent that a request begins in a minute of a weekday, by the hour in UTC.
pub const PERCENT_BY_HOUR: [u64; 24] = [
    6, 5, 4, 4, 5, 7, 12, 22, 40, 56, 64, 58, 42, 50, 62, 60, 50, 38, 26, 18, 14, 11, 9, 7,
];
