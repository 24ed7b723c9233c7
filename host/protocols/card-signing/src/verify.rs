//! Verifies a card's signatures against trusted keys, and reports which fields they cover.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use crate::algorithm::Algorithm;
use crate::fault::Fault;
use crate::form::{Form, Signed, signed};
use crate::header::Protected;
use crate::json::{Unreadable, read_json};
use crate::key::{KeySet, PublicKey};

/// The maximum number of signatures checked per card; the rest are ignored.
const SIGNATURES_MAX: usize = 16;
/// The maximum number of keys tried per signature.
const TRIES_MAX: usize = 32;

/// The keys of a trusted signer.
#[derive(Clone, Debug)]
pub struct Trusted {
    /// The signer's name, as policies and users see it.
    pub signer: Arc<str>,
    /// If set, the keys apply only to signatures whose `jku` is this URL.
    pub key_set: Option<String>,
    /// The keys.
    pub keys: KeySet,
}

/// A valid signature by a trusted signer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The signer's name.
    pub signer: Arc<str>,
    /// The payload form, which determines the covered fields.
    pub form: Form,
    /// The signature algorithm.
    pub algorithm: Algorithm,
    /// The `kid` in the signature's header.
    pub key_id: String,
    /// Meaningful fields that the signature does not cover; see [`Signed::left_out`].
    pub not_covered: Vec<String>,
}

/// Why a card could not be verified.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unverified {
    /// The card is invalid or ambiguous JSON.
    #[error("cannot verify the card: {0}")]
    Unreadable(#[from] Unreadable),
    /// The card has a field that SDKs read as an alias of another.
    #[error("cannot verify the card: the field name `{0}` is ambiguous")]
    Ambiguous(String),
    /// It has no signature.
    #[error("the card is not signed")]
    Unsigned,
    /// The fault of the signature that came closest to verifying.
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

/// A parsed element of a card's `signatures`.
pub struct Signature<'a> {
    /// The protected header, still encoded: part of what is signed.
    pub protected: &'a str,
    /// The decoded header.
    pub header: Protected,
    bytes: Vec<u8>,
}

impl<'a> Signature<'a> {
    fn read(signature: &'a Value) -> Result<Self, Fault> {
        let text = |name| signature.get(name).and_then(Value::as_str);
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

/// Returns the protected header of each signature, without verifying any.
#[must_use]
pub fn protected(card: &Value) -> Vec<Result<Protected, Fault>> {
    let each = signatures(card).iter().take(SIGNATURES_MAX);
    each.map(|signature| Signature::read(signature).map(|signature| signature.header))
        .collect()
}

fn signatures(card: &Value) -> &[Value] {
    match card.get("signatures") {
        Some(Value::Array(signatures)) => signatures,
        _ => &[],
    }
}

/// Finds a valid signature by a trusted signer. Prefers the specification's form, which covers
/// more fields. A signature that does not cover the card's URL is rejected.
pub fn verify(card: &[u8], trusted: &[Trusted]) -> Result<Verified, Unverified> {
    let card = read_json(card)?;
    let signatures = signatures(&card);
    if signatures.is_empty() {
        return Err(Unverified::Unsigned);
    }
    let in_form = |form| signed(&card, form).map_err(|field| Unverified::Ambiguous(field.path));
    let spec = in_form(Form::Spec)?;
    let sdk = in_form(Form::Sdk)?;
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
            // Keep looking: the mesh puts its spec-form signature after the SDK-form one.
            Ok(verified) => narrower = narrower.or(Some(verified)),
            Err(fault) => closest = closest.max(Some(fault)),
        }
    }
    narrower.ok_or(closest.map_or(Unverified::Unsigned, Unverified::Signature))
}

/// Whether the card's only URL is the `url` of A2A 0.3, which the SDKs do not sign.
fn has_old_address(card: &Value) -> bool {
    let interfaces = card.get("supportedInterfaces");
    let has_new = matches!(interfaces, Some(Value::Array(each)) if !each.is_empty());
    !has_new && card.get("url").is_some()
}

/// Finds the trusted key and the payload form with which a signature verifies.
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
    let named = keys.filter(|(_, key)| key.matches_id(&header.key_id));
    let mut fault = Fault::UnknownKey(header.key_id.chars().take(64).collect());
    let mut candidates: Vec<(&Arc<str>, &PublicKey)> = Vec::new();
    for (signer, key) in named {
        if key.algorithm() == header.algorithm {
            candidates.push((signer, key));
        } else if key.id.is_some() {
            let declared = header.algorithm;
            let key = key.algorithm();
            fault = Fault::Confusion { declared, key };
        }
    }
    for (form, signed) in forms {
        let payload = URL_SAFE_NO_PAD.encode(&signed.payload);
        let message = format!("{}.{payload}", signature.protected);
        for (signer, key) in candidates.iter().take(TRIES_MAX) {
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
    Err(if candidates.is_empty() {
        fault
    } else {
        Fault::Broken
    })
}
