//! The interface of local and remote text encoders, and their errors.

use kgents_encoder::{Embedding, Encoder, Whitening};
use kgents_types::error_chain;
use std::sync::Arc;
use std::time::Duration;

/// Converts texts to vectors. Calls block, so keep them off async threads.
pub trait Encode: Send + Sync {
    /// Returns the encoder's name, which is part of every cache key: vectors of different
    /// encoders are not comparable. It is `None` until a remote encoder's dimensions are known,
    /// and never changes afterwards.
    fn name(&self) -> Option<&str>;

    /// Returns one vector per text, in order.
    fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError>;

    /// Embeds a query, with token vectors if the encoder has them.
    fn encode_question(&self, text: &str) -> Result<Vec<Embedding>, EncodeError> {
        self.encode(&[text])
    }

    /// The whitening that the search applies to this encoder's vectors, if one was fitted.
    fn whitening(&self) -> Option<Arc<Whitening>> {
        None
    }

    /// Returns the limits of a remote encoder; `None` for an in-process one.
    fn remote(&self) -> Option<Remote> {
        None
    }

    /// Like [`Encode::encode`], with a timeout for a remote encoder.
    fn encode_within(
        &self,
        texts: &[&str],
        _limit: Duration,
    ) -> Result<Vec<Embedding>, EncodeError> {
        self.encode(texts)
    }
}

/// The limits of a remote encoder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remote {
    /// The timeout when a caller is waiting for the result.
    pub timeout: Duration,
    /// Texts in one request, at most; at least 1.
    pub batch: usize,
}

/// An embedding request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The circuit breaker is open.
    #[error("the encoder failed several times in a row; requests are paused for a few seconds")]
    Resting,
    /// The connection could not be established, or was lost.
    #[error("the encoder cannot be reached: {0}")]
    Unreachable(String),
    /// The request timed out.
    #[error("the encoder timed out after {}", humantime::format_duration(*.0))]
    TimedOut(Duration),
    /// The endpoint returned an error status that is unrelated to the input.
    #[error("the encoder returned status {0}")]
    Status(u16),
    /// The endpoint sent `Retry-After` with this delay.
    #[error("the encoder asked to retry after {}", humantime::format_duration(*.0))]
    Throttled(Duration),
    /// The endpoint rejected the texts. Some providers also report a bad key or `dimensions` this way.
    #[error(
        "the encoder rejected a text with status {0}; if it rejects every text, check \
         `key_file`, `model` and `dimensions`"
    )]
    Input(u16),
    /// The response is malformed or does not match the request.
    #[error("the encoder returned {0}")]
    Answer(&'static str),
    /// The response exceeds the size limit.
    #[error("the encoder returned more than {0} bytes")]
    TooLarge(usize),
    /// The vectors' dimensions differ from the configuration or from earlier responses.
    #[error(
        "the encoder's vectors have {got} dimensions instead of {expected}; if its model \
         changed, restart the mesh"
    )]
    Dimensions {
        /// The configured or previously seen dimensions.
        expected: usize,
        /// The dimensions in this response.
        got: usize,
    },
    /// The key file is unusable. The message never includes its content.
    #[error("the encoder's key: {0}")]
    Key(String),
    /// The installed model's file cannot be read any more.
    #[error("{0}")]
    Model(String),
}

impl EncodeError {
    /// Returns the stable error code.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Resting => "encoder-resting",
            Self::Unreachable(_) => "encoder-unreachable",
            Self::TimedOut(_) => "encoder-timed-out",
            Self::Status(_) | Self::Throttled(_) => "encoder-status",
            Self::Input(_) => "encoder-input",
            Self::Answer(_) => "encoder-answer",
            Self::TooLarge(_) => "encoder-answer-too-large",
            Self::Dimensions { .. } => "encoder-dimensions",
            Self::Key(_) => "encoder-key",
            Self::Model(_) => "encoder-model",
        }
    }

    /// Returns the degradation reason that is shown to callers. It contains no address.
    pub const fn note(&self) -> &'static str {
        match self {
            Self::Resting => "the encoder is failing; requests are paused for a few seconds",
            Self::Unreachable(_) => "the encoder cannot be reached",
            Self::TimedOut(_) => "the encoder timed out",
            Self::Status(_) | Self::Throttled(_) => "the encoder returned an error",
            Self::Input(_) => "the encoder rejected the text",
            Self::Answer(_) | Self::TooLarge(_) | Self::Dimensions { .. } => {
                "the encoder's response is invalid"
            }
            Self::Key(_) => "the encoder's key could not be read",
            Self::Model(_) => "the encoder's model could not be read",
        }
    }

    /// Whether a smaller batch might succeed.
    pub(super) const fn may_be_batch_size(&self) -> bool {
        matches!(
            self,
            Self::Input(_) | Self::TooLarge(_) | Self::TimedOut(_) | Self::Status(_)
        )
    }
}

impl From<kgents_encoder::Error> for EncodeError {
    fn from(error: kgents_encoder::Error) -> Self {
        Self::Model(error_chain(&error))
    }
}

/// The mesh's own model, which computes in this process.
impl Encode for Encoder {
    fn name(&self) -> Option<&str> {
        Some(self.pinned().name)
    }

    fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
        Ok(self.encode_all(texts)?)
    }

    fn encode_question(&self, text: &str) -> Result<Vec<Embedding>, EncodeError> {
        Ok(vec![Encoder::encode_question(self, text)?])
    }

    fn whitening(&self) -> Option<Arc<Whitening>> {
        Whitening::shipped(self.pinned())
    }
}
