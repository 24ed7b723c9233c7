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

use std::ops::Range;

/// Something that is wrong with an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Bytes of the text it is about.
    pub at: Range<usize>,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
    /// Whether no reflex can do this, however it is written.
    pub too_complex: bool,
}

impl Problem {
    /// A problem with what stands `at` these bytes.
    pub fn new(at: Range<usize>, message: impl Into<String>) -> Self {
        Self {
            at,
            message: message.into(),
            hint: None,
            too_complex: false,
        }
    }

    /// The same with what to do about it.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// The same as something that no reflex can do.
    #[must_use]
    pub const fn too_complex(mut self) -> Self {
        self.too_complex = true;
        self
    }
}
