//! The commands that log in, register agents, grant access to them, route to them and call them,
//! and the one that installs the router's sentence encoder. Each takes parsed arguments, prints a result
//! and returns an exit code. They are a library because the demo builds on them.

// `println!` panics on a closed pipe, as with `| head`. `output` does not.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod access;
pub mod agents;
pub mod allow;
pub mod ask;
mod choice;
pub mod connect;
pub mod language_model;
pub mod login;
pub mod model;
pub mod route;
pub use ask::tasks;
mod tool_arguments;
pub mod ui;

pub use tool_arguments::quoted;

use kgents_cli_base::Context;
use kgents_cli_base::input::message_text;
