//! Converts A2A messages between protobuf and ProtoJSON. Source: `a2a.proto` of A2A 1.0.1, a
//! verbatim copy beside this file.
//!
//! The conversion is lossless. Unknown protobuf fields travel in one JSON member
//! ([`FIELDS_MEMBER`]), and unknown JSON members in one protobuf field ([`MEMBERS_FIELD`]). Both are
//! restored when the message is converted back. Other readers skip them as unknown.
//!
//! `prost-reflect` 0.16 is not used, because it would break these behaviours:
//! - Its JSON reader drops or rejects unknown members and enum names, which agents use to extend
//!   A2A, and its JSON writer omits unknown fields. Neither has a hook to keep them.
//! - It keeps the last of two duplicate fields, in both encodings. The mesh authorizes the JSON and
//!   forwards the original protobuf, so it must reject duplicates.
//! - It writes all empty fields or none, and A2A needs exactly the `REQUIRED` ones.
//!
//! Correcting that around the library takes the same walks over both encodings as this module. It
//! would also need a descriptor set compiled from `a2a.proto`.
//!
//! Reading order: `schema`, `wire`, `unpack` (to JSON), `pack` (from JSON), `value` (Struct and
//! Value), `status` (gRPC errors).

mod pack;
mod schema;
mod status;
mod unpack;
mod value;
mod wire;

pub use pack::pack;
pub use schema::{Message, Method, message, method, methods};
pub use status::{Status, code_of_name, name_of_code};
pub use unpack::unpack;
pub use wire::with_text;

/// The JSON member that holds a message's unknown protobuf fields, as base64.
pub const FIELDS_MEMBER: &str = "https://kgents.io/ext/protobuf-fields/v1";
/// The protobuf field that holds, as JSON text, an object's unknown members and the values that
/// protobuf cannot represent. The number is arbitrary, and far above any that a schema uses.
pub const MEMBERS_FIELD: u32 = 420_842_042;
/// The nesting limit of messages, the same as in the C++, Java and Python parsers. Each object
/// level in `metadata` counts as three messages.
pub const DEPTH_MAX: usize = 100;

/// Why a message was not translated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{at} {problem}")]
pub struct CodecError {
    /// The field, in backticks, or `the message`.
    pub at: String,
    /// The cause of the error.
    pub problem: String,
}

/// The path to a field, as a linked list on the stack. It is formatted only for an error.
#[derive(Clone, Copy)]
pub(crate) struct FieldPath<'a> {
    parent: Option<&'a FieldPath<'a>>,
    name: &'a str,
    depth: usize,
}

impl<'a> FieldPath<'a> {
    /// The top-level message.
    pub(crate) const TOP: Self = Self {
        parent: None,
        name: "",
        depth: 1,
    };

    /// Returns the path of a field of this message.
    pub(crate) fn field(&'a self, name: &'a str) -> Self {
        Self {
            parent: Some(self),
            name,
            depth: self.depth,
        }
    }

    /// Enters a nested message, failing beyond [`DEPTH_MAX`].
    pub(crate) fn deeper(mut self) -> Result<Self, CodecError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            let problem = format!("is nested deeper than protobuf's limit of {DEPTH_MAX} messages");
            return Err(self.error(problem));
        }
        Ok(self)
    }

    pub(crate) fn error(&self, problem: impl Into<String>) -> CodecError {
        let mut names: Vec<&str> = Vec::new();
        let mut at = Some(self);
        while let Some(place) = at {
            names.push(place.name);
            at = place.parent;
        }
        names.retain(|name| !name.is_empty());
        names.reverse();
        // The first few segments locate the error; a path can have a hundred.
        names.truncate(8);
        CodecError {
            at: if names.is_empty() {
                "the message".to_owned()
            } else {
                format!("`{}`", names.join("."))
            },
            problem: problem.into(),
        }
    }
}

#[cfg(test)]
mod tests;
