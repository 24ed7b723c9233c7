//! The data model of a reflex, which the reflex compiler reads, checks and emits.
//!
//! In reading order:
//! - [`spec`]: the YAML document;
//! - [`program`]: the checked, typed rule;
//! - [`pattern`]: regular expressions as DFA and NFA tables.
//!
//! INVARIANT: a reflex's version is a digest of its [`program::Program`]'s `Debug` output, so renaming
//! a type, variant or field in it changes every version.

pub mod pattern;
pub mod program;
pub mod spec;
