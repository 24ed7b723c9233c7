//! The result of verifying the signatures of an agent card.

use kgents_card_signing::Verified;
use schemars::JsonSchema;
use serde::Serialize;

/// The signer of the mesh's own agents.
pub const MESH: &str = "mesh";

/// What signatures say of an agent's card.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SignatureStatus {
    /// It is the mesh's own.
    Own,
    /// It has none.
    Unsigned,
    /// Somebody signed it who counts.
    Verified(Verified),
    /// Its signatures do not count.
    Unverified {
        /// Stable name of the reason.
        code: &'static str,
        /// The reason.
        why: String,
    },
}

impl SignatureStatus {
    /// Who vouches for the card.
    pub fn signer(&self) -> Option<&str> {
        match self {
            Self::Own => Some(MESH),
            Self::Verified(verified) => Some(&verified.signer),
            Self::Unsigned | Self::Unverified { .. } => None,
        }
    }

    /// As REST shows it.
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

/// What the signatures of a card say.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum Signature<'a> {
    /// The card is the mesh's own.
    Own {
        /// `mesh`.
        signer: &'static str,
    },
    /// The card has none.
    Unsigned,
    /// Somebody signed it whose signatures count.
    Verified {
        /// Who, by the name that policies know.
        signer: &'a str,
        /// What of the card is signed: by the specification (`spec`) or as the SDKs do (`sdk`).
        form: &'static str,
        /// `ES256`, `EdDSA` or `RS256`.
        algorithm: &'static str,
        /// `kid` of the key.
        key_id: &'a str,
        /// Members of the card that anybody can have changed.
        not_covered: &'a [String],
    },
    /// Its signatures do not count.
    Unverified {
        /// Stable name of the reason.
        code: &'a str,
        /// The reason, in a sentence.
        reason: &'a str,
    },
}
