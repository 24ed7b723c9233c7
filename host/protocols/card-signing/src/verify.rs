//! Verifies a card's signatures against trusted keys, and reports which fields they cover.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::algorithm::Algorithm;
use crate::fault::Fault;
use crate::form::{Form, Signed, signed};
use crate::header::Protected;
use crate::json::{Json, Unreadable};
use crate::key::{KeySet, PublicKey};

/// Signatures of one card that are looked at; more are passed over.
const SIGNATURES_MAX: usize = 16;
/// Keys that are tried for one signature, at most.
const TRIES_MAX: usize = 32;

/// Keys that count as somebody's.
#[derive(Clone, Debug)]
pub struct Trusted {
    /// Whose they are: the name that policies and people know.
    pub signer: Arc<str>,
    /// They count only for signatures that name this key set (`jku`); for any where absent.
    pub key_set: Option<String>,
    /// The keys.
    pub keys: KeySet,
}

/// A signature that holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// Whose it is.
    pub signer: Arc<str>,
    /// What of the card it covers.
    pub form: Form,
    /// How it was made.
    pub algorithm: Algorithm,
    /// `kid` of its key, as the signature says.
    pub key_id: String,
    /// Members that say something and are not covered; see [`Signed::left_out`].
    pub not_covered: Vec<String>,
}

/// Why nobody vouches for a card.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unverified {
    /// It has two meanings, or none.
    #[error("cannot verify the card: {0}")]
    Unreadable(#[from] Unreadable),
    /// It has a member that some read as another.
    #[error("cannot verify the card: the field name `{0}` is ambiguous")]
    Ambiguous(String),
    /// It has no signature.
    #[error("the card is not signed")]
    Unsigned,
    /// Of several signatures this one came closest.
    #[error("the card has no valid signature: {0}")]
    Signature(Fault),
}

impl Unverified {
    /// Stable name of the failure.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Unreadable(_) => "unreadable",
            Self::Ambiguous(_) => "ambiguous",
            Self::Unsigned => "unsigned",
            Self::Signature(fault) => fault.code(),
        }
    }
}

/// One signature of a card, as its `signatures` has it.
pub struct Signature<'a> {
    /// The protected header, still encoded: part of what is signed.
    pub protected: &'a str,
    /// What it says.
    pub header: Protected,
    bytes: Vec<u8>,
}

impl<'a> Signature<'a> {
    fn read(signature: &'a Json) -> Result<Self, Fault> {
        let text = |name| signature.get(name).and_then(Json::text);
        let protected = text("protected").ok_or(Fault::Malformed("`protected` is missing"))?;
        let header = Protected::read(protected, signature.get("header"))?;
        let bytes = text("signature").and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
        let bytes = bytes.ok_or(Fault::Malformed("`signature` is missing or not base64url"))?;
        Ok(Self {
            protected,
            header,
            bytes,
        })
    }
}

/// What each signature of a card says of itself, verified or not.
#[must_use]
pub fn protected(card: &Json) -> Vec<Result<Protected, Fault>> {
    let each = signatures(card).iter().take(SIGNATURES_MAX);
    each.map(|signature| Signature::read(signature).map(|signature| signature.header))
        .collect()
}

fn signatures(card: &Json) -> &[Json] {
    match card.get("signatures") {
        Some(Json::Array(signatures)) => signatures,
        _ => &[],
    }
}

/// Finds a signature of the card, as it came, that a trusted signer made; of several one in
/// the specification's form, as it covers more. None counts that leaves out the address.
///
/// # Errors
/// See [`Unverified`]; of several signatures the one that came closest says why.
pub fn verify(card: &[u8], trusted: &[Trusted]) -> Result<Verified, Unverified> {
    let card = Json::read(card)?;
    let signatures = signatures(&card);
    if signatures.is_empty() {
        return Err(Unverified::Unsigned);
    }
    let spec = signed(&card, Form::Spec).map_err(Unverified::Ambiguous)?;
    let sdk = signed(&card, Form::Sdk).map_err(Unverified::Ambiguous)?;
    let mut forms = vec![(Form::Spec, spec)];
    if forms.iter().all(|(_, spec)| spec.payload != sdk.payload) {
        forms.push((Form::Sdk, sdk));
    }
    let mut closest = None;
    let mut narrower = None;
    for signature in signatures.iter().take(SIGNATURES_MAX) {
        match Signature::read(signature)
            .and_then(|signature| verify_signature(&signature, &forms, trusted))
        {
            Ok(verified) if verified.form == Form::Spec => return Ok(verified),
            Ok(_) if has_old_address(&card) => closest = closest.max(Some(Fault::NoAddress)),
            // One that covers more may come later: ours do, after those for the SDKs.
            Ok(verified) => narrower = narrower.or(Some(verified)),
            Err(fault) => closest = closest.max(Some(fault)),
        }
    }
    narrower.ok_or(closest.map_or(Unverified::Unsigned, Unverified::Signature))
}

/// Whether the card has its address where A2A 0.3 has it: the SDKs do not sign that.
fn has_old_address(card: &Json) -> bool {
    let interfaces = card.get("supportedInterfaces");
    let has_new = matches!(interfaces, Some(Json::Array(each)) if !each.is_empty());
    !has_new && card.get("url").is_some()
}

/// Whose signature it is, and over which of the forms it holds.
fn verify_signature(
    signature: &Signature<'_>,
    forms: &[(Form, Signed)],
    trusted: &[Trusted],
) -> Result<Verified, Fault> {
    let header = &signature.header;
    let is_named =
        |trusted: &&Trusted| trusted.key_set.is_none() || trusted.key_set == header.key_set;
    let keys = trusted.iter().filter(is_named).flat_map(|trusted| {
        let keys = trusted.keys.keys.iter();
        keys.map(|key| (&trusted.signer, key))
    });
    let named = keys.filter(|(_, key)| key.may_be(&header.key_id));
    let mut fault = Fault::UnknownKey(header.key_id.chars().take(64).collect());
    let mut fitting: Vec<(&Arc<str>, &PublicKey)> = Vec::new();
    for (signer, key) in named {
        if key.algorithm() == header.algorithm {
            fitting.push((signer, key));
        } else if key.id.is_some() {
            let (said, key) = (header.algorithm, key.algorithm());
            fault = Fault::Confusion { said, key };
        }
    }
    for (form, signed) in forms {
        let payload = URL_SAFE_NO_PAD.encode(&signed.payload);
        let message = format!("{}.{payload}", signature.protected);
        for (signer, key) in fitting.iter().take(TRIES_MAX) {
            if key.verifies(message.as_bytes(), &signature.bytes) {
                return Ok(Verified {
                    signer: Arc::clone(signer),
                    form: *form,
                    algorithm: header.algorithm,
                    key_id: header.key_id.clone(),
                    not_covered: signed.left_out.clone(),
                });
            }
        }
    }
    Err(if fitting.is_empty() {
        fault
    } else {
        Fault::Broken
    })
}
