//! The front end for the subset of CEL (Common Expression Language) that reflexes use. It turns
//! text into a typed expression, or into a list of errors with their positions.
//!
//! In reading order: [`token`] and [`string_literal`] (lexer); [`parse`], `cursor` and [`ast`]
//! (parser); [`check`], `calls`, [`search`], [`scope`], [`functions`] and [`types`] (type checker);
//! [`value`] (`${…}` interpolation).

pub(crate) mod addresses;
pub mod ast;
mod calls;
pub mod check;
mod cursor;
pub mod doubtful;
pub mod functions;
mod impossible;
pub mod parse;
pub mod scope;
pub mod search;
pub mod string_literal;
pub mod token;
pub mod types;
pub mod value;
mod zone;

#[cfg(test)]
mod tests;

pub use crate::diagnostic::Problem;
