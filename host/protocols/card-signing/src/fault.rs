//! The reasons for rejecting one signature.

use crate::algorithm::Algorithm;

/// Why one signature does not count.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Fault {
    /// It is no JWS in flattened JSON.
    #[error("malformed signature: {0}")]
    Malformed(&'static str),
    /// It is made in a way that is not accepted.
    #[error("unsupported algorithm `{0}`; only ES256, EdDSA and RS256 are accepted")]
    Algorithm(String),
    /// It has a `crit` header, and nothing that could stand there is understood.
    #[error("unsupported critical JWS extension (`crit`)")]
    Critical,
    /// It does not say which key made it.
    #[error("the signature has no key id (`kid`)")]
    NoKeyId,
    /// It holds, but anybody can have changed where the card leads. Reasons of other
    /// signatures, which may cover that, come first.
    #[error("the signature does not cover the card's URL (`url` of A2A 0.3)")]
    NoAddress,
    /// No trusted signer has such a key.
    #[error("key `{0}` does not belong to a trusted signer")]
    UnknownKey(String),
    /// The key of that name is for another algorithm.
    #[error("the signature's algorithm is {said}, but its key is for {key}")]
    Confusion {
        /// The signature's.
        said: Algorithm,
        /// The key's.
        key: Algorithm,
    },
    /// None of the keys that it can be from signed this card.
    #[error("signature mismatch: the card was changed, or another key signed it")]
    Broken,
}

impl Fault {
    /// Stable name of the failure.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "malformed",
            Self::Algorithm(_) => "algorithm",
            Self::Critical => "critical",
            Self::NoKeyId => "no-key-id",
            Self::NoAddress => "no-address",
            Self::UnknownKey(_) => "unknown-key",
            Self::Confusion { .. } => "key-confusion",
            Self::Broken => "broken",
        }
    }
}
