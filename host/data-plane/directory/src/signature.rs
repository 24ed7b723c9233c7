//! The result of verifying the signatures of an agent card.

use kgents_card_signing::Verified;
use schemars::JsonSchema;
use serde::Serialize;

/// The signer of built-in agents.
pub const MESH: &str = "mesh";

/// The result of verifying a card's signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SignatureStatus {
    /// The card of a built-in agent.
    Own,
    /// The card has no signature.
    Unsigned,
    /// A trusted signer signed it.
    Verified(Verified),
    /// No signature could be verified with a trusted key.
    Unverified {
        /// Stable name of the reason.
        code: &'static str,
        /// The reason.
        why: String,
    },
}

impl SignatureStatus {
    /// The name of the trusted signer, if there is one.
    pub fn signer(&self) -> Option<&str> {
        match self {
            Self::Own => Some(MESH),
            Self::Verified(verified) => Some(&verified.signer),
            Self::Unsigned | Self::Unverified { .. } => None,
        }
    }

    /// Converts it to its REST representation.
    pub fn shown(&self) -> Signature<'_> {
        match self {
            Self::Own => Signature::Own { signer: MESH },
            Self::Unsigned => Signature::Unsigned,
            Self::Verified(verified) => Signature::Verified {
                signer: &verified.signer,
                form: verified.form.name(),
                algorithm: verified.algorithm.name(),
                key_id: &verified.key_id,
                not_covered: &verified.not_covered,
            },
            Self::Unverified { code, why } => Signature::Unverified { code, reason: why },
        }
    }
}

/// The result of verifying a card's signatures.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum Signature<'a> {
    /// The card belongs to a built-in agent.
    Own {
        /// `mesh`.
        signer: &'static str,
    },
    /// The card has no signature.
    Unsigned,
    /// A trusted signer signed the card.
    Verified {
        /// The signer's name in policies.
        signer: &'a str,
        /// The signed form of the card: the specification's (`spec`) or the SDKs' (`sdk`).
        form: &'static str,
        /// `ES256`, `EdDSA` or `RS256`.
        algorithm: &'static str,
        /// `kid` of the key.
        key_id: &'a str,
        /// The card's fields that the signature does not cover.
        not_covered: &'a [String],
    },
    /// No signature could be verified with a trusted key.
    Unverified {
        /// Stable name of the reason.
        code: &'a str,
        /// The reason, in a sentence.
        reason: &'a str,
    },
}
