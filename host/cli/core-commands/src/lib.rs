//! The everyday commands, which the demo also builds on: add and call agents, explain routes,
//! read the audit trail and install the sentence encoder. Each takes parsed arguments, prints a
//! result and returns an exit code.

// `println!` panics on a closed pipe, as with `| head`. `output` does not.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod agents;
pub mod allow;
pub mod ask;
pub mod audit;
pub mod federation;
pub mod language_model;
pub mod model;
pub mod requests;
pub mod route;
pub mod state;
pub use ask::tasks;
mod tool_arguments;

use kgents_cli_base::Context;
use kgents_cli_base::input::message_text;
