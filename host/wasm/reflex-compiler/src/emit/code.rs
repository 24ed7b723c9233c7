//! A fragment of generated Rust, with its precedence and whether it can fault.

use proc_macro2::TokenStream;
use quote::quote;

/// Rust's operator precedence, lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    /// `if` and `as`, which need parentheses in any operand position.
    Loose,
    Or,
    And,
    Compare,
    Sum,
    Product,
    Unary,
    /// Needs no brackets anywhere.
    Tight,
}

/// A piece of Rust.
#[derive(Clone, Debug)]
pub(super) struct Code {
    tokens: TokenStream,
    level: Level,
    /// Whether the expression has the type `Outcome<T>` rather than `T`.
    outcome: bool,
    /// Whether the expression contains a `?`.
    has_try: bool,
}

impl Code {
    /// Creates an infallible expression.
    pub(super) const fn new(tokens: TokenStream, level: Level) -> Self {
        Self {
            tokens,
            level,
            outcome: false,
            has_try: false,
        }
    }

    /// Creates an infallible call, name or literal.
    pub(super) const fn tight(tokens: TokenStream) -> Self {
        Self::new(tokens, Level::Tight)
    }

    /// Creates a call that returns an `Outcome`.
    pub(super) const fn outcome(tokens: TokenStream) -> Self {
        Self {
            tokens,
            level: Level::Tight,
            outcome: true,
            has_try: false,
        }
    }

    /// Marks the expression as fallible if any of `parts` is.
    pub(super) fn of(mut self, parts: &[&Self]) -> Self {
        self.has_try |= parts.iter().any(|part| part.can_fail());
        self
    }

    /// Whether evaluating it can fault.
    pub(super) const fn can_fail(&self) -> bool {
        self.outcome || self.has_try
    }

    /// Returns the value, with `?` appended if it is an `Outcome`.
    pub(super) fn value(&self) -> TokenStream {
        let tokens = &self.tokens;
        if self.outcome {
            quote!(#tokens?)
        } else {
            tokens.clone()
        }
    }

    /// Returns the value, parenthesized if its precedence is below `level`.
    pub(super) fn at(&self, level: Level) -> TokenStream {
        let value = self.value();
        if self.level < level {
            quote!((#value))
        } else {
            value
        }
    }

    /// Returns the expression as an `Outcome`.
    pub(super) fn as_outcome(&self) -> TokenStream {
        let tokens = &self.tokens;
        if self.outcome {
            tokens.clone()
        } else {
            quote!(Ok(#tokens))
        }
    }
}
