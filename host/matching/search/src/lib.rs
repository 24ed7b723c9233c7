//! A search index over agents' skills. It only computes scores; the router decides.
//!
//! Both halves are exact: BM25 over words, and a full scan of the vectors. Snapshots are
//! immutable, so readers never wait, and an update costs only the blocks it touches.
//!
//! Agents are stored in key order, in blocks of a few hundred, each with its own dictionary,
//! postings and vectors. There are no global statistics: a query sums them over all blocks,
//! which keeps snapshots cheap and counts exact.
//!
//! In reading order: [`Index`] (the entry point); `document` (input); `words`, `dictionary` and
//! `postings` (the lexical half); `block`; `query`, `top_k` and `search`; `relevance` (tool search).
//!
//! INVARIANT: the same agents give bit-identical hits on every processor and after any sequence
//! of updates, so routing decisions can be replayed.
//!
//! Design:
//! - The results of an approximate index depend on the order of its updates, which would break
//!   replay. So the index is exact. A full-text engine would add files and merges for data that
//!   fits in memory, and no approximate index is faster up to 100,000 vectors.
//! - Only the plural `s` is stemmed; more stemming gains nothing.

mod block;
mod dictionary;
mod document;
mod error;
mod index;
mod limits;
mod postings;
mod query;
mod relevance;
mod search;
mod top_k;
#[cfg(test)]
mod update_tests;
pub mod words;

pub use document::{AgentDoc, AgentKey, Availability, SkillDoc};
pub use error::Error;
pub use index::{Index, Stats};
pub use limits::{SKILLS_MAX, VECTORS_MAX};
pub use query::QUESTION_WORDS_MAX;
pub use relevance::Candidate;
pub use search::Hit;
