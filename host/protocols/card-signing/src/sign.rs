//! Private keys, and signing a card in both payload forms so that every verifier accepts it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pkcs8::PrivateKeyInfoRef;
use pkcs8::der::{Decode as _, SecretDocument};
use ring::digest;
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256,
    RsaKeyPair,
};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::algorithm::Algorithm;
use crate::form::{Form, signed};
use crate::header::Protected;
use crate::json::{Unreadable, canonical, read_json};
use crate::key::{EC_PUBLIC_KEY, ED25519_KEY, RSA_ENCRYPTION};

/// A card cannot be signed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// The private key is invalid or unsupported.
    #[error("{0}")]
    Key(&'static str),
    /// The card is invalid or ambiguous JSON.
    #[error("cannot sign the card: {0}")]
    Unreadable(#[from] Unreadable),
    /// The card has a field that SDKs read as an alias of another.
    #[error("cannot sign the card: the field name `{0}` is ambiguous")]
    Ambiguous(String),
    /// The card has the wrong shape.
    #[error("cannot sign the card: it is not an object, or `signatures` is not an array")]
    NotACard,
    /// The random number generator failed.
    #[error("the system's random number generator failed")]
    Random,
}

/// A signing key.
pub struct PrivateKey {
    /// Its `kid`.
    pub id: String,
    pair: Pair,
}

enum Pair {
    Es256(EcdsaKeyPair),
    EdDsa(Ed25519KeyPair),
    Rs256(RsaKeyPair),
}

impl PrivateKey {
    /// Generates an ES256 key, as PKCS #8.
    pub fn generate() -> Result<Vec<u8>, SignError> {
        let generated =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
        Ok(generated.map_err(|_| SignError::Random)?.as_ref().to_vec())
    }

    /// Parses a PKCS #8 PEM with a key for ES256, EdDSA or RS256.
    pub fn of_pem(pem: &str) -> Result<Self, SignError> {
        let invalid = |_| SignError::Key("invalid PEM");
        let (label, document) = SecretDocument::from_pem(pem.trim()).map_err(invalid)?;
        match label {
            "PRIVATE KEY" => Self::of_pkcs8(document.as_bytes()),
            "ENCRYPTED PRIVATE KEY" => Err(SignError::Key(
                "the key is encrypted; decrypt it with `openssl pkcs8 -in FILE`",
            )),
            "EC PRIVATE KEY" | "RSA PRIVATE KEY" => Err(SignError::Key(
                "the key is in a legacy format; convert it with `openssl pkcs8 -topk8 -nocrypt \
                 -in FILE`",
            )),
            _ => Err(SignError::Key("the PEM contains no private key")),
        }
    }

    /// Parses PKCS #8. The key's id is the first 64 bits of the public key's SHA-256 digest.
    pub fn of_pkcs8(der: &[u8]) -> Result<Self, SignError> {
        let info = PrivateKeyInfoRef::from_der(der)
            .map_err(|_| SignError::Key("the key is not valid PKCS #8"))?;
        let unsupported = |_| {
            SignError::Key(
                "unsupported key; expected EC P-256, Ed25519, or RSA of 2,048 bits or more",
            )
        };
        let pair = match info.algorithm.oid {
            EC_PUBLIC_KEY => EcdsaKeyPair::from_pkcs8(
                &ECDSA_P256_SHA256_FIXED_SIGNING,
                der,
                &SystemRandom::new(),
            )
            .map(Pair::Es256),
            ED25519_KEY => Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).map(Pair::EdDsa),
            RSA_ENCRYPTION => RsaKeyPair::from_pkcs8(der).map(Pair::Rs256),
            _ => {
                return Err(SignError::Key(
                    "unsupported key type; expected EC P-256, Ed25519 or RSA",
                ));
            }
        };
        let pair = pair.map_err(unsupported)?;
        let digest = digest::digest(&digest::SHA256, pair.public());
        let id = hex::encode(digest.as_ref().get(..8).unwrap_or_default());
        Ok(Self { id, pair })
    }

    /// Returns the key's algorithm.
    #[must_use]
    pub const fn algorithm(&self) -> Algorithm {
        match self.pair {
            Pair::Es256(_) => Algorithm::Es256,
            Pair::EdDsa(_) => Algorithm::EdDsa,
            Pair::Rs256(_) => Algorithm::Rs256,
        }
    }

    /// Signs a JWT with these claims, a JSON object. Source: RFC 7519 §7.1.
    pub fn token(&self, claims: &str) -> Result<String, SignError> {
        let header =
            serde_json::json!({ "alg": self.algorithm().name(), "kid": self.id, "typ": "JWT" });
        let [header, claims] =
            [&header.to_string(), claims].map(|part| URL_SAFE_NO_PAD.encode(part));
        let message = format!("{header}.{claims}");
        let signature = URL_SAFE_NO_PAD.encode(self.sign(message.as_bytes())?);
        Ok(format!("{message}.{signature}"))
    }

    /// Returns the public key as a JWK. Source: RFC 7517, RFC 7518 §6, RFC 8037.
    fn jwk(&self) -> Value {
        let bytes = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let mut members = vec![
            ("kid", self.id.clone()),
            ("alg", self.algorithm().name().to_owned()),
            ("use", "sig".to_owned()),
        ];
        match &self.pair {
            Pair::Es256(pair) => {
                // An uncompressed point: the byte 4, then x and y.
                let point = pair.public_key().as_ref().get(1..).unwrap_or_default();
                let (x, y) = point.split_at(point.len() / 2);
                members.extend([("kty", "EC".to_owned()), ("crv", "P-256".to_owned())]);
                members.extend([("x", bytes(x)), ("y", bytes(y))]);
            }
            Pair::EdDsa(pair) => {
                members.extend([("kty", "OKP".to_owned()), ("crv", "Ed25519".to_owned())]);
                members.push(("x", bytes(pair.public_key().as_ref())));
            }
            Pair::Rs256(pair) => {
                let PublicKeyComponents { n, e } =
                    PublicKeyComponents::<Vec<u8>>::from(pair.public());
                members.extend([
                    ("kty", "RSA".to_owned()),
                    ("n", bytes(&n)),
                    ("e", bytes(&e)),
                ]);
            }
        }
        Value::from_iter(members)
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, SignError> {
        let random = SystemRandom::new();
        match &self.pair {
            Pair::Es256(pair) => match pair.sign(&random, message) {
                Ok(signature) => Ok(signature.as_ref().to_vec()),
                Err(_) => Err(SignError::Random),
            },
            Pair::EdDsa(pair) => Ok(pair.sign(message).as_ref().to_vec()),
            Pair::Rs256(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                let signed = pair.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature);
                signed.map(|()| signature).map_err(|_| SignError::Random)
            }
        }
    }
}

impl Pair {
    fn public(&self) -> &[u8] {
        match self {
            Self::Es256(pair) => pair.public_key().as_ref(),
            Self::EdDsa(pair) => pair.public_key().as_ref(),
            Self::Rs256(pair) => pair.public_key().as_ref(),
        }
    }
}

/// Returns the public keys as a JWKS.
pub fn jwks<'a>(keys: impl IntoIterator<Item = &'a PrivateKey>) -> String {
    let keys = keys.into_iter().map(PrivateKey::jwk).collect();
    canonical(&Value::from_iter([("keys", Value::Array(keys))]))
}

/// Signs a card and returns the new elements of its `signatures`, as JSON. There is one signature
/// if both forms have the same payload, and otherwise one per form, the SDKs' first. `key_set` is
/// the URL at which the public key is published (`jku`).
pub fn sign(
    card: &[u8],
    key: &PrivateKey,
    key_set: Option<&str>,
) -> Result<Vec<String>, SignError> {
    let card = read_json(card)?;
    let protected = Protected {
        algorithm: key.algorithm(),
        key_id: key.id.clone(),
        key_set: key_set.map(str::to_owned),
    }
    .write();
    let mut payloads = Vec::new();
    for form in [Form::Sdk, Form::Spec] {
        let signed = signed(&card, form).map_err(|field| SignError::Ambiguous(field.path))?;
        payloads.push(signed.payload);
    }
    payloads.dedup();
    let sign = |payload: &String| {
        let message = format!("{protected}.{}", URL_SAFE_NO_PAD.encode(payload));
        let signature = URL_SAFE_NO_PAD.encode(key.sign(message.as_bytes())?);
        Ok(format!(
            r#"{{"protected":"{protected}","signature":"{signature}"}}"#
        ))
    };
    payloads.iter().map(sign).collect()
}

/// Appends signatures to a card's `signatures`, leaving the rest of its text unchanged.
pub fn with_signatures(card: &str, signatures: &[String]) -> Result<String, SignError> {
    #[derive(serde::Deserialize)]
    struct Members<'a> {
        #[serde(borrow)]
        signatures: Option<&'a RawValue>,
    }
    let members: Members<'_> = serde_json::from_str(card).map_err(|_| SignError::NotACard)?;
    let added = signatures.join(",");
    // The insertion offset, and the text that opens a new array there.
    let (end, before) = match members.signatures.map(RawValue::get) {
        // `array` borrows from `card`, so the pointers give its offset.
        Some(array) if array.starts_with('[') => {
            let start = array.as_ptr() as usize - card.as_ptr() as usize;
            (start + array.len() - 1, "")
        }
        Some(_) => return Err(SignError::NotACard),
        None => (
            card.rfind('}').ok_or(SignError::NotACard)?,
            r#""signatures":["#,
        ),
    };
    let (head, tail) = card.split_at_checked(end).ok_or(SignError::NotACard)?;
    let comma = if head.trim_end().ends_with(['{', '[']) {
        ""
    } else {
        ","
    };
    let after = if before.is_empty() { "" } else { "]" };
    let signed = format!("{head}{comma}{before}{added}{after}{tail}");
    // Rejects `"signatures": null`, which has now become a duplicate key.
    match read_json(signed.as_bytes()) {
        Ok(_) => Ok(signed),
        Err(_) => Err(SignError::NotACard),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_added_and_the_rest_stays_as_it_is() {
        let check = |card: &str, expected: &str| {
            let signed = with_signatures(card, &["1".to_owned(), "2".to_owned()]);
            assert_eq!(signed.as_deref(), Ok(expected));
        };
        check("{}", r#"{"signatures":[1,2]}"#);
        check(
            "{ \"a\": 1.0\n}\n",
            "{ \"a\": 1.0\n,\"signatures\":[1,2]}\n",
        );
        check(
            r#"{"signatures": [ ], "a": 1}"#,
            r#"{"signatures": [ 1,2], "a": 1}"#,
        );
        check(r#"{"signatures":[0]}"#, r#"{"signatures":[0,1,2]}"#);
        for card in [
            "[]",
            "1",
            "",
            "{",
            r#"{"signatures":{}}"#,
            r#"{"signatures":null}"#,
        ] {
            assert_eq!(
                with_signatures(card, &[]),
                Err(SignError::NotACard),
                "{card}"
            );
        }
    }
}
