//! Parses public keys from JWK, JWKS (RFC 7517) or PEM, and verifies signatures with them.
//!
//! This uses ring rather than `jsonwebtoken`, whose RSA backend rejects keys above 4,096 bits
//! and accepts keys below 2,048, and whose JWK type does not know the `Ed25519` algorithm name
//! (RFC 9864).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pkcs8::der::{Decode as _, Document};
use pkcs8::{ObjectIdentifier, SubjectPublicKeyInfoRef};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use serde_json::Value;

use crate::algorithm::Algorithm;
use crate::json::{Unreadable, read_json};

/// The maximum number of keys read from one set.
const KEYS_MAX: usize = 64;
/// Bytes of the smallest RSA modulus that is accepted: 2,048 bits.
const MODULUS_BYTES_MIN: usize = 256;

pub(crate) const EC_PUBLIC_KEY: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
pub(crate) const ED25519_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");
pub(crate) const RSA_ENCRYPTION: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");

/// The input has no public key that can verify cards.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Neither JSON nor PEM.
    #[error("unrecognised key format; expected a JWK, a JWKS or PEM")]
    Unknown,
    /// Invalid or ambiguous JSON.
    #[error(transparent)]
    Json(#[from] Unreadable),
    /// A PEM document that is not a public key.
    #[error("expected a public key, found `{0}`; extract it with `openssl pkey -in FILE -pubout`")]
    Label(String),
    /// A malformed or unsupported key.
    #[error("{0}")]
    Unusable(&'static str),
    /// A key set without a usable key.
    #[error("the key set has no key for ES256, EdDSA or RS256")]
    NoUsableKey,
}

/// A public key, for one algorithm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    /// Its `kid`; a PEM has none.
    pub id: Option<String>,
    material: Material,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    /// An uncompressed point.
    P256(Vec<u8>),
    Ed25519(Vec<u8>),
    /// `RSAPublicKey` of PKCS #1.
    RsaDer(Vec<u8>),
    /// Big-endian, without leading zeros.
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
}

/// The public keys of one signer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet {
    /// The keys; a parsed set has at least one.
    pub keys: Vec<PublicKey>,
}

impl KeySet {
    /// Parses a JWK, a JWKS or a PEM. Unusable keys in a set are skipped (RFC 7517 §5).
    pub fn read(bytes: &[u8]) -> Result<Self, KeyError> {
        let text = std::str::from_utf8(bytes).map_err(|_| KeyError::Unknown)?;
        let start = text.trim_start();
        if start.starts_with("-----BEGIN") {
            let keys = vec![PublicKey::of_pem(text.trim())?];
            return Ok(Self { keys });
        }
        if !start.starts_with('{') {
            return Err(KeyError::Unknown);
        }
        let json = read_json(bytes)?;
        let Some(Value::Array(keys)) = json.get("keys") else {
            let keys = vec![PublicKey::of_jwk(&json)?];
            return Ok(Self { keys });
        };
        let usable = keys
            .iter()
            .take(KEYS_MAX)
            .filter_map(|key| PublicKey::of_jwk(key).ok());
        let keys: Vec<PublicKey> = usable.collect();
        if keys.is_empty() {
            return Err(KeyError::NoUsableKey);
        }
        Ok(Self { keys })
    }
}

impl PublicKey {
    /// Returns the key's algorithm, which a signature's header cannot override.
    #[must_use]
    pub const fn algorithm(&self) -> Algorithm {
        match self.material {
            Material::P256(_) => Algorithm::Es256,
            Material::Ed25519(_) => Algorithm::EdDsa,
            Material::RsaDer(_) | Material::Rsa { .. } => Algorithm::Rs256,
        }
    }

    /// Whether this key matches the `kid`. A key without an id matches every `kid`.
    #[must_use]
    pub fn matches_id(&self, id: &str) -> bool {
        self.id.as_deref().is_none_or(|known| known == id)
    }

    /// Whether `signature` is a valid signature of `message` by this key.
    pub(crate) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        let verified =
            match &self.material {
                Material::P256(point) => UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point)
                    .verify(message, signature),
                Material::Ed25519(key) => {
                    UnparsedPublicKey::new(&ED25519, key).verify(message, signature)
                }
                Material::RsaDer(der) => UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der)
                    .verify(message, signature),
                Material::Rsa { n, e } => RsaPublicKeyComponents { n, e }.verify(
                    &RSA_PKCS1_2048_8192_SHA256,
                    message,
                    signature,
                ),
            };
        verified.is_ok()
    }

    fn of_jwk(jwk: &Value) -> Result<Self, KeyError> {
        let text = |name| jwk.get(name).and_then(Value::as_str);
        let bytes = |name| {
            let value = text(name).and_then(|value| URL_SAFE_NO_PAD.decode(value).ok());
            value.ok_or(KeyError::Unusable(
                "a field of the key is missing or not base64url",
            ))
        };
        let material = match (text("kty"), text("crv")) {
            (Some("EC"), Some("P-256")) => {
                let x = bytes("x")?;
                let y = bytes("y")?;
                if x.len() != 32 || y.len() != 32 {
                    return Err(KeyError::Unusable(
                        "`x` and `y` of a P-256 key must be 32 bytes each",
                    ));
                }
                Material::P256([&[4], x.as_slice(), &y].concat())
            }
            (Some("OKP"), Some("Ed25519")) => Material::Ed25519(ed25519(bytes("x")?)?),
            (Some("RSA"), _) => Material::Rsa {
                n: modulus(bytes("n")?)?,
                e: without_leading_zeros(bytes("e")?),
            },
            (Some("oct"), _) => {
                return Err(KeyError::Unusable(
                    "expected a public key, found a shared secret",
                ));
            }
            _ => {
                return Err(KeyError::Unusable(
                    "unsupported key type; expected EC P-256, Ed25519 or RSA",
                ));
            }
        };
        let key = Self {
            id: text("kid").filter(|id| !id.is_empty()).map(str::to_owned),
            material,
        };
        let is_for = |name: &str| Algorithm::of_name(name) == Some(key.algorithm());
        if !text("alg").is_none_or(is_for) || text("use").is_some_and(|purpose| purpose != "sig") {
            return Err(KeyError::Unusable(
                "the key's `alg` or `use` is for another algorithm or purpose",
            ));
        }
        Ok(key)
    }

    fn of_pem(pem: &str) -> Result<Self, KeyError> {
        const INVALID: KeyError = KeyError::Unusable("invalid PEM");
        let (label, document) = Document::from_pem(pem).map_err(|_| INVALID)?;
        match label {
            "PUBLIC KEY" => Self::of_info(document.as_bytes()),
            "RSA PUBLIC KEY" => Ok(Self::without_id(Material::RsaDer(
                document.as_bytes().to_vec(),
            ))),
            _ => Err(KeyError::Label(label.chars().take(64).collect())),
        }
    }

    fn of_info(der: &[u8]) -> Result<Self, KeyError> {
        let invalid = |_| KeyError::Unusable("invalid public key encoding");
        let info = SubjectPublicKeyInfoRef::from_der(der).map_err(invalid)?;
        let key = info.subject_public_key.raw_bytes().to_vec();
        let curve = info.algorithm.parameters_oid().ok();
        let material = match info.algorithm.oid {
            EC_PUBLIC_KEY if curve == Some(P256) && key.len() == 65 => Material::P256(key),
            ED25519_KEY => Material::Ed25519(ed25519(key)?),
            RSA_ENCRYPTION => Material::RsaDer(key),
            _ => {
                return Err(KeyError::Unusable(
                    "unsupported key type; expected EC P-256, Ed25519 or RSA",
                ));
            }
        };
        Ok(Self::without_id(material))
    }

    const fn without_id(material: Material) -> Self {
        Self { id: None, material }
    }
}

fn ed25519(key: Vec<u8>) -> Result<Vec<u8>, KeyError> {
    if key.len() == 32 {
        Ok(key)
    } else {
        Err(KeyError::Unusable("an Ed25519 key must be 32 bytes"))
    }
}

fn modulus(bytes: Vec<u8>) -> Result<Vec<u8>, KeyError> {
    let bytes = without_leading_zeros(bytes);
    if bytes.len() < MODULUS_BYTES_MIN {
        return Err(KeyError::Unusable("an RSA key needs 2,048 bits or more"));
    }
    Ok(bytes)
}

fn without_leading_zeros(bytes: Vec<u8>) -> Vec<u8> {
    bytes.into_iter().skip_while(|byte| *byte == 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unusable_key_is_refused_with_the_reason() {
        let long = "AAAA".repeat(100);
        for (text, why) in [
            ("", "unrecognised key format"),
            ("ssh-rsa AAAA", "unrecognised key format"),
            ("{", "invalid JSON"),
            (r#"{"kty":"EC","kty":"EC"}"#, "duplicate key"),
            (r#"{"keys":[]}"#, "has no key for"),
            (r#"{"keys":[{"kty":"oct","k":"AAAA"}]}"#, "has no key for"),
            (r#"{"kty":"oct","k":"AAAA"}"#, "shared secret"),
            (
                r#"{"kty":"EC","crv":"P-384","x":"AA","y":"AA"}"#,
                "unsupported key type",
            ),
            (
                r#"{"kty":"EC","crv":"P-256","x":"AA","y":"AA"}"#,
                "32 bytes",
            ),
            (r#"{"kty":"OKP","crv":"Ed25519","x":"AA"}"#, "32 bytes"),
            (r#"{"kty":"RSA","n":"AQAB","e":"AQAB"}"#, "2,048"),
            (
                &format!(r#"{{"kty":"RSA","n":"{long}","e":"AQAB"}}"#),
                "2,048",
            ),
            (
                "-----BEGIN PUBLIC KEY-----\n!\n-----END PUBLIC KEY-----",
                "invalid PEM",
            ),
            (
                "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n",
                "-pubout",
            ),
        ] {
            let error = KeySet::read(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(why), "{text:.40}: {error}");
        }
    }
}
