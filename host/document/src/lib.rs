//! Documents that people write, in YAML or JSON: read into a Rust type by way of
//! the JSON Schema that the type publishes, so that an editor, the check and the
//! type cannot disagree, and every mistake is told at once with its place.
//!
//! Reading order: [`encoding`] (bytes to text), [`stream`] (a file's documents), [`node`]
//! (a document as a tree that knows its places), [`kubernetes`] (resources), [`shape`]
//! (the tree against a schema), [`read`] (from text to type).

pub mod encoding;
pub mod kubernetes;
pub mod node;
pub mod read;
pub mod shape;
pub mod stream;

pub use encoding::decode;
pub use node::{Key, Mistake, Node, Value};
pub use read::{parse, parse_node, schema_of};
pub use shape::{Formats, distance};
