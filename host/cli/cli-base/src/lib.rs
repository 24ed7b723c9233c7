//! Shared command support: exit codes, output formatting, and access to a local or remote
//! mesh.

// `println!` panics on a closed pipe, as with `| head`. `output` does not.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod audit;
pub mod browser;
pub mod client;
pub mod clock;
mod context;
pub mod exit;
pub mod given_token;
pub mod input;
pub mod output;
pub mod remote;
pub mod saved_login;
pub mod signal;
pub mod state;

pub use context::Context;
