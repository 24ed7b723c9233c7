//! Converts A2A messages between protobuf and ProtoJSON. Source: `a2a.proto` of A2A 1.0.1, a
//! verbatim copy beside this file.
//!
//! Nothing is lost on the way. What the schema does not know travels along:
//! protobuf fields in one member of their JSON object ([`FIELDS_MEMBER`]), members
//! of JSON in one field of their message ([`MEMBERS_FIELD`]), and each is put
//! back where it came from when the message returns. Who does not know these two
//! skips them, as both encodings ask of every reader.
//!
//! Reading order: `schema`, `wire`, `unpack` (to JSON), `pack` (from JSON) over
//! `value`; `status` (what failures are in gRPC).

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

/// The member of a JSON object that holds, as base64, the fields of its protobuf
/// message that the schema does not know.
pub const FIELDS_MEMBER: &str = "https://kgents.io/ext/protobuf-fields/v1";
/// The field of a message that holds, as text, the members of its JSON object
/// that the schema does not know, or that no protobuf type can hold. The number is
/// ours: far from what a schema counts up to.
pub const MEMBERS_FIELD: u32 = 420_842_042;
/// Messages within messages, at most: where the parsers of C++, Java and Python
/// stop. An object in `metadata` takes three.
pub const DEPTH_MAX: usize = 100;

/// Why a message was not translated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{at} {what}")]
pub struct CodecError {
    /// The field, in backticks, or `the message`.
    pub at: String,
    /// What is wrong with it.
    pub what: String,
}

/// Where in a message something is; spelled out only when it is wrong.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    before: Option<&'a Place<'a>>,
    name: &'a str,
    depth: usize,
}

impl<'a> Place<'a> {
    /// The whole message.
    pub(crate) const TOP: Self = Self {
        before: None,
        name: "",
        depth: 1,
    };

    /// A field of the message here.
    pub(crate) fn field(&'a self, name: &'a str) -> Self {
        Self {
            before: Some(self),
            name,
            depth: self.depth,
        }
    }

    /// A message that begins here.
    ///
    /// # Errors
    /// When it lies deeper than [`DEPTH_MAX`].
    pub(crate) fn deeper(mut self) -> Result<Self, CodecError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            let what = format!("is nested deeper than protobuf's limit of {DEPTH_MAX} messages");
            return Err(self.broken(what));
        }
        Ok(self)
    }

    pub(crate) fn broken(&self, what: impl Into<String>) -> CodecError {
        let mut names: Vec<&str> = Vec::new();
        let mut at = Some(self);
        while let Some(place) = at {
            names.push(place.name);
            at = place.before;
        }
        names.retain(|name| !name.is_empty());
        names.reverse();
        // The first few tell where; the rest of a hundred would not.
        names.truncate(8);
        CodecError {
            at: if names.is_empty() {
                "the message".to_owned()
            } else {
                format!("`{}`", names.join("."))
            },
            what: what.into(),
        }
    }
}

#[cfg(test)]
mod tests;
