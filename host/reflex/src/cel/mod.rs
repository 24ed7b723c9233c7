//! CEL, the Common Expression Language, as reflexes have it: text to a typed
//! expression, or to every mistake in it with its place.
//!
//! Reading order: [`token`] and [`quoted`] (text to tokens), [`parse`] (tokens, by a `cursor`,
//! to a [`tree`]), [`check`] and [`calls`] (a tree to a typed expression, by [`scope`],
//! [`functions`] and [`types`]), [`value`] (the values of actions, with `${…}` in them), [`pattern`]
//! (regular expressions to tables, by way of a `dialect`; states that are alike `merge`).

pub mod ast;
mod calls;
pub mod check;
mod cursor;
pub mod functions;
mod impossible;
mod minimize;
pub mod parse;
pub mod pattern;
mod re2;
pub mod scope;
pub mod string_literal;
pub mod token;
pub mod types;
pub mod value;
mod zone;

#[cfg(test)]
mod tests;

pub use crate::diagnostic::Problem;
