//! A fragment of generated Rust, with its precedence and whether it can fault.

use proc_macro2::TokenStream;
use quote::quote;

/// How tightly an expression holds together: Rust's precedence, loosest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    /// `if`, and conversions with `as`, which read on into what follows.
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
    /// It is an `Outcome` of what is meant.
    outcome: bool,
    /// Somewhere in it is a `?`.
    leaves: bool,
}

impl Code {
    /// What always has a value.
    pub(super) const fn new(tokens: TokenStream, level: Level) -> Self {
        Self {
            tokens,
            level,
            outcome: false,
            leaves: false,
        }
    }

    /// A call, a name or a literal that always has a value.
    pub(super) const fn tight(tokens: TokenStream) -> Self {
        Self::new(tokens, Level::Tight)
    }

    /// A call that gives an `Outcome`.
    pub(super) const fn outcome(tokens: TokenStream) -> Self {
        Self {
            tokens,
            level: Level::Tight,
            outcome: true,
            leaves: false,
        }
    }

    /// The same, made of these parts: it may have no value if one of them may.
    pub(super) fn of(mut self, parts: &[&Self]) -> Self {
        self.leaves |= parts.iter().any(|part| part.can_fail());
        self
    }

    /// Whether it may have no value.
    pub(super) const fn can_fail(&self) -> bool {
        self.outcome || self.leaves
    }

    /// The value, with `?` where there may be none.
    pub(super) fn value(&self) -> TokenStream {
        let tokens = &self.tokens;
        if self.outcome {
            quote!(#tokens?)
        } else {
            tokens.clone()
        }
    }

    /// The value, in brackets unless it holds together as tightly as that.
    pub(super) fn at(&self, level: Level) -> TokenStream {
        let value = self.value();
        if self.level < level {
            quote!((#value))
        } else {
            value
        }
    }

    /// An `Outcome` of it.
    pub(super) fn whole(&self) -> TokenStream {
        let tokens = &self.tokens;
        if self.outcome {
            tokens.clone()
        } else {
            quote!(Ok(#tokens))
        }
    }
}
