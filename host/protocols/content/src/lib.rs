//! Extracts the text of A2A, MCP and model calls, and applies the edits that a rule returns. It
//! matches nothing itself. No I/O, no clock, no randomness.
//!
//! Reading order: `json` and `splice` (bytes); `places`, `source` and `field` (where the text is);
//! `syntax` and `run` (what a rule sees); `request`, `unreadable`, `tool` and `model`; `placeholder`,
//! `escaping`, `reading`, `recall`, `wording` and `mask`; `channel`, `strand` and `response`; `address`,
//! `pairing` and `restore`.
//!
//! Invariants:
//! - Every string is scanned, unless `places` names it as protocol structure at its position, or
//!   it is encoded media.
//! - Edits are spliced into the original bytes. A payload without edits is returned as it is.
//! - However a stream splits a text, a client assembles the result of the unstreamed text.
//! - An edit that cannot be applied is an error. No error quotes content.

mod address;
mod channel;
mod escaping;
mod field;
mod json;
mod mask;
mod model;
mod pairing;
pub mod placeholder;
mod places;
mod reading;
mod recall;
mod request;
mod response;
mod restore;
mod run;
mod source;
mod splice;
mod strand;
mod syntax;
mod tool;
mod unreadable;
mod wording;

use kgents_types::{Failure, FailureKind};

pub use mask::{Masked, Masking, Masks, Review, Rule};
pub use model::{cap_output, model, set_model};
pub use recall::{Recall, Trace};
pub use request::{newest_turn_text, redact_request, request_text};
pub use response::{Delivery, Protocol, ResponseFilter, Scan};
pub use restore::{Obstacle, Restorer, Unrestored};
pub use source::{Section, Source};
pub use tool::{ToolCall, set_argument, tool_call};
pub use unreadable::check_readable;

/// The author of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Instructions to a model.
    System,
    /// The caller.
    User,
    /// An agent or a model.
    Assistant,
    /// A tool's arguments and results.
    Tool,
    /// The description and schema of a tool, or the schema of an output.
    Definition,
}

/// One text. Offsets are bytes in [`Text::text`], at character boundaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its author.
    pub role: Role,
    /// Where it starts.
    pub start: u32,
    /// Where a match may begin. The bytes before it are context that has been released.
    pub scan_from: u32,
    /// Where it ends.
    pub end: u32,
    /// Whether the text may continue. In a snapshot of a running task it may, also in the last scan.
    pub is_open: bool,
}

/// The texts of a request or response: prose, then data, metadata, keys and definitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text {
    /// The texts, decoded and joined by newlines.
    pub text: String,
    /// The texts in `text`, in order. None is empty.
    pub parts: Vec<Part>,
    /// Where each of the parts stands.
    pub sources: Vec<Source>,
}

/// Replaces bytes of [`Text::text`] that lie in one part, at or after its `scan_from`. Overlapping
/// redactions are merged, with the first one's replacement. An empty range changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redaction {
    /// The first byte.
    pub start: u32,
    /// The byte after the last.
    pub end: u32,
    /// The new text.
    pub replacement: String,
}

/// The result of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Edits {
    /// In any order.
    pub redactions: Vec<Redaction>,
    /// Offsets in [`Text::text`] from which an open part is held back.
    pub holds: Vec<u32>,
    /// Whether replacements go in as they are. Otherwise a text that is JSON stays JSON.
    pub is_verbatim: bool,
}

/// The content cannot be read or changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The content is not UTF-8 JSON of less than 4 GiB.
    #[error("the content is not valid JSON")]
    Malformed,
    /// Arrays and objects are nested too deeply.
    #[error("the content is nested more than {} levels deep", json::DEPTH_MAX)]
    TooDeep,
    /// One scan would have too many strings, numbers and keys.
    #[error(
        "the content has more than {} strings, numbers and keys",
        field::FIELDS_MAX
    )]
    TooManyTexts,
    /// Masked values, or their starts, occur too often in one request.
    #[error("the content has too many occurrences of masked values")]
    TooManyValues,
    /// A model call has token IDs, or their vectors, in place of text.
    #[error(
        "the input is token IDs or vectors, which rules cannot read; send text instead (in \
         LangChain, set `check_embedding_ctx_length=False`)"
    )]
    TokenInput,
    /// A server could read another tool or other arguments than a rule does.
    #[error("the tool call has a duplicate or misspelled field, or a duplicate argument")]
    AmbiguousToolCall,
    /// A tool call's `arguments` is neither an object nor `null`.
    #[error("the tool call's `arguments` must be an object")]
    InvalidArguments,
    /// The value for an argument is not JSON.
    #[error("a reflex set an argument to a value that is not JSON")]
    InvalidValue,
    /// A redaction or hold is outside a part, or inside a character.
    #[error("a reflex returned an edit at bytes {start} to {end}, which is not within one text")]
    OutOfRange {
        /// Where the edit starts.
        start: u32,
        /// Where it ends.
        end: u32,
    },
    /// A stream would have to be held back beyond a limit.
    #[error("a reflex would have to hold back more than {mebibytes_max} MiB of the response")]
    HeldTooMuch {
        /// The limit.
        mebibytes_max: usize,
    },
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (kind, hint) = match error {
            Error::Malformed => (FailureKind::Malformed, "send one UTF-8 JSON value"),
            Error::TooDeep => (
                FailureKind::InvalidParams,
                "flatten the data, so that reflexes can inspect it",
            ),
            Error::TooManyTexts | Error::TooManyValues => {
                (FailureKind::TooLarge, "split the data over several calls")
            }
            Error::TokenInput => (
                FailureKind::InvalidParams,
                "turn off the client's tokenizer",
            ),
            Error::AmbiguousToolCall => (
                FailureKind::InvalidParams,
                "specify each field once, with its exact name",
            ),
            Error::InvalidArguments => (FailureKind::InvalidParams, "pass arguments by name"),
            Error::InvalidValue | Error::OutOfRange { .. } => (
                FailureKind::Internal,
                "ask the mesh's operator to fix the reflex",
            ),
            Error::HeldTooMuch { .. } => (FailureKind::TooLarge, "request a shorter response"),
        };
        Self::new(kind, error.to_string()).hint(hint)
    }
}
