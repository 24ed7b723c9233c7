//! The policy decider: authorizes calls with Cedar policies, strictly validated against the
//! mesh's schema. It has no imports.
//!
//! Invariants:
//! - Nothing is allowed unless a policy permits it, and a matching forbid always wins. A policy
//!   error, or a query that does not match the schema, denies.
//! - Loading is all or nothing, and reports every problem.
//! - A loaded set is immutable and stateless: the same query always gets the same verdict.
//! - The cost of a query grows with the policies whose scope it matches, not with all of them.
//!
//! Reading order: `query` (inputs and outputs), `schema`, `problem`, `limits` and `load`
//! (parsing and validation), `index`, `entity`, `unknown_groups` and `evaluate`, `policy_set`, `component`.
//! For policies about tools: `logic`, `expression`, `condition`, `spelling`, `comparison`,
//! `views`, `tool_rule`, `call_context`, and the warnings in [`lint`]. For sidecars: `split`.
//! For explanations: `conditional`.

mod call_context;
mod chain;
mod comparison;
#[cfg(target_family = "wasm")]
mod component;
mod condition;
mod conditional;
mod entity;
mod evaluate;
mod expression;
mod index;
mod limits;
pub mod lint;
mod load;
mod logic;
mod policy_id;
mod policy_set;
mod problem;
mod query;
mod schema;
mod spelling;
mod split;
mod tool_rule;
pub mod tooling;
mod unknown_groups;
mod views;

pub use limits::{DEPTH_MAX, FILE_BYTES_MAX, LINKS_MAX, POLICIES_MAX};
pub use load::ID_BYTES_MAX;
pub use policy_set::PolicySet;
pub use problem::{Problem, Source};
pub use query::{Attribute, DEFAULT_DENY, Kind, POLICY_ERROR, Query, Subject, Value, Verdict};
pub use schema::SCHEMA;
pub use split::{Constraint, Statement, split};
pub use tool_rule::Summary;
