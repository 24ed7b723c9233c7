//! Sentence embeddings with an English or a multilingual MiniLM: the published weights quantized to
//! int8, with 13-bit activations.
//!
//! In reading order:
//! - [`Encoder`]: the entry point;
//! - `pinned`: the two models;
//! - `tokenizer` and `wordpiece`: tokenization;
//! - `batcher`: grouping concurrent questions;
//! - `forward`, `attention`, `arithmetic` (floats) and `kernel` (integers): inference;
//! - `vector`, `sketch`, `query` and `scans`: storing and scoring vectors;
//! - `safetensors`, `pack`, `model` and `words`: converting the published weights, and loading the
//!   result;
//! - `whitening`: preparing vectors for search.
//!
//! INVARIANT: a text's vector is bit-identical on every processor, alone or in a batch, so
//! routing decisions can be replayed anywhere.
//!
//! Design:
//! - No inference library gives the same bits on every processor, and the lightest adds 21 crates
//!   or a 35 MB shared object. So the forward pass is our own.
//! - int8 weights take a quarter of the memory, and their vectors barely differ from the float model's.
//! - The model comes from its authors' repository at one commit, and is accepted by digest
//!   only.

mod arithmetic;
mod attention;
mod batcher;
mod encoder;
mod error;
mod forward;
mod kernel;
mod model;
mod pack;
mod pinned;
mod query;
mod safetensors;
mod scans;
mod sketch;
mod tokenizer;
mod vector;
mod whitening;
mod wordpiece;
mod words;

pub use encoder::{Encoder, default_path};
pub use error::Error;
pub use kernel::Kernel;
pub use pack::pack;
pub use pinned::{ENGLISH, MULTILINGUAL, Pinned};
pub use query::{Query, scores, scores_with};
pub use sketch::Sketch;
pub use vector::{Embedding, Quantized, quantize};
pub use whitening::{Pair, Whitening};
pub use wordpiece::WordPiece;

/// Dimensions of a vector.
pub const DIMENSIONS: usize = 384;

/// Dimensions per attention head. The weight file does not record this.
pub(crate) const HEAD_WIDTH: usize = 32;
