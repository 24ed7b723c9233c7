//! Parses YAML or JSON configuration into Rust types. A document is first validated against the
//! JSON Schema of its type, so editors, the validator and the type cannot disagree. All errors
//! are reported together, each with its position.
//!
//! Reading order: [`encoding`] (bytes to text), `spaces` (pasted no-break spaces), [`node`] (the
//! document tree), [`stream`] (multi-document files), [`kubernetes`] (resources), [`shape`] (schema validation), [`read`]
//! (text to type).
//!
//! Design:
//! - `serde-saphyr` gives the line of every value, so all errors in a file are reported at
//!   once.

pub mod encoding;
pub mod kubernetes;
pub mod node;
pub mod read;
pub mod shape;
mod spaces;
pub mod stream;

pub use encoding::decode;
pub use kgents_types::spelling::distance;
pub use node::{Key, Mistake, Node, Value};
pub use read::{parse, parse_node, schema_of};
pub use shape::Formats;
pub use spaces::is_typographic_space;
