//! `encoder` in mesh.yaml: an embeddings endpoint.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{HttpUrl, Span};

/// What a person waits for a search before it feels slow, less what the rest takes.
const ENCODER_TIMEOUT: Duration = Duration::from_millis(800);
/// Texts of cards in one request: what common servers take, and a second's work for a
/// small one.
const ENCODER_BATCH: u32 = 64;

/// An embeddings endpoint: `POST {url}/embeddings`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EncoderFile {
    /// What `/embeddings` is appended to, for example `http://127.0.0.1:11434/v1`. It is
    /// called wherever it is, whatever `upstreams.allow` says.
    pub url: HttpUrl,
    /// The model's name there.
    #[schemars(length(min = 1, max = 256))]
    pub model: String,
    /// A file that holds the key and that nobody but its owner may read, relative to
    /// this folder; no key by default. Read for each request.
    #[serde(default)]
    #[schemars(length(min = 1))]
    pub key_file: Option<String>,
    /// How long a question waits for its vector; by words alone afterwards.
    #[serde(default = "encoder_timeout")]
    pub timeout: Span,
    /// Texts in one request, 1 to 2,048.
    #[serde(default = "encoder_batch")]
    #[schemars(range(min = 1, max = 2048))]
    pub batch: u32,
    /// Numbers that vectors are asked to have, 1 to 16,384, where the model can make
    /// shorter ones: 384 loses least. By default the model's own number.
    #[serde(default)]
    #[schemars(range(min = 1, max = 16384))]
    pub dimensions: Option<u32>,
}

const fn encoder_timeout() -> Span {
    Span::of(ENCODER_TIMEOUT)
}

const fn encoder_batch() -> u32 {
    ENCODER_BATCH
}
