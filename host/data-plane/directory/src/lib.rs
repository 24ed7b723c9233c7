//! The directory: an immutable snapshot of all agents at one revision, with their exact names
//! and search index. Readers never wait, and two revisions share what did not change.
//!
//! It does no I/O. The nucleus builds it from its registry, and a sidecar from a snapshot.

mod agent;
mod content;
mod copies;
mod directory;
mod embeddings;
mod exact_names;
mod renewal;
mod signature;
mod sorted;
mod successor;
mod taught;
mod texts;

pub use agent::{
    Agent, BUILTIN_AGENTS, CLUSTER_SEPARATOR, Origin, SIDECAR_SOURCE, Status, remote_name, unknown,
};
pub use directory::{Changed, Directory, ToolText};
pub use embeddings::{Embeddings, KeywordsOnly, QueryEmbedding, reads_only_english};
pub use exact_names::Via;
pub use kgents_classifier::language::{Readability, readability};
pub use kgents_encoder::Quantized;
pub use renewal::{Freshness, RefetchResult, Renewal};
pub use signature::{MESH, Signature, SignatureStatus};
pub use successor::{CHAIN_MAX, succession, successor, without_successor};
pub use taught::{Example, Taught};
pub use texts::all_texts;
