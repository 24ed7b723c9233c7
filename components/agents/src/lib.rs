//! The built-in agents: b-gent (token budgets), l-gent (the agent directory) and echo. [`plan`]
//! parses an English message into an operation, and [`phrase`] formats the result. No language
//! model is used.
//!
//! Pure, with no imports. Invariants:
//! - An operation that moves tokens is planned only when *every* word of the message is
//!   accounted for. Anything left over (a negation, a condition, a second command, an upper
//!   bound) makes it unclear. Read-only questions tolerate unknown words.
//! - An amount or an account is never guessed; the data part takes precedence over the text.
//! - [`plan`] depends only on the message, and nothing else yields an operation that moves tokens.
//!
//! Reading order: [`operation`] (types), [`plan`] (dispatch), [`exact`] (the data part),
//! [`token`], [`number`], [`lexicon`], [`question_words`] and [`name`] (lexing), `mood` and
//! [`command`] (moving tokens), [`question`] (b-gent's questions), [`library`] (l-gent),
//! [`usage`] (examples for unclear messages), [`phrase`] and [`json`] (the reply). [`inquiry`]
//! parses questions to n-gent and t-gent, [`answers`] handles other questions about the mesh,
//! [`why`] explains a request, [`effect`] and [`risk`] assess proposals, [`anomalies`] finds unusual
//! access, and [`alerts`] has the thresholds of alerts. `callers` and `codes` read the names and
//! codes in the host's records.

pub mod alerts;
pub mod anomalies;
pub mod answers;
pub mod bindings;
mod callers;
mod codes;
pub mod command;
pub mod effect;
pub mod exact;
pub mod inquiry;
pub mod json;
pub mod lexicon;
pub mod library;
#[path = "../../model_name.rs"]
mod model_name;
mod mood;
pub mod name;
pub mod number;
pub mod operation;
pub mod phrase;
pub mod plan;
pub mod question;
pub mod question_words;
pub mod risk;
pub mod token;
#[path = "../../typo.rs"]
mod typo;
pub mod usage;
pub mod why;

#[cfg(target_family = "wasm")]
mod component;

pub use operation::{
    Account, Amount, Consumer, Listing, Message, Operation, Outcome, Reply, Unclear,
};
pub use phrase::phrase;
pub use plan::plan;
