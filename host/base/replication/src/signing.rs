//! Signs messages with the publisher's Ed25519 key.
//!
//! A signed message is 64 bytes of signature and then the value in postcard. The signature
//! covers a purpose and a nonce as well, which both sides know and which are not sent.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{Context, SHA256};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

const SIGNATURE_BYTES: usize = 64;

/// A message or key is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A key has the wrong form.
    #[error("expected a mesh key of 43 characters, as `kgents identity show` prints it")]
    Key,
    /// The signature does not match the key, purpose or nonce.
    #[error("the signature does not match the mesh key")]
    Signature,
    /// The signature is valid, but the value cannot be decoded.
    #[error("the signed message has an unknown format")]
    Format,
}

/// The context that a signature is bound to (domain separation).
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The kind of message.
    pub purpose: &'static str,
    /// The receiver's challenge; may be empty.
    pub nonce: &'a str,
}

/// The private key.
pub struct Signer(Ed25519KeyPair);

/// The public key. Its text is base64url.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct PublicKey([u8; 32]);

impl Signer {
    /// Derives the key from a 32-byte seed.
    ///
    /// # Errors
    /// If the seed has another length.
    pub fn from_seed(seed: &[u8]) -> Result<Self, Error> {
        Ed25519KeyPair::from_seed_unchecked(seed)
            .map(Self)
            .map_err(|_| Error::Key)
    }

    /// The key that verifies its signatures.
    pub fn public_key(&self) -> PublicKey {
        PublicKey(self.0.public_key().as_ref().try_into().unwrap_or_default())
    }

    /// Encodes and signs a value.
    ///
    /// # Errors
    /// When postcard cannot encode the type.
    pub fn sign(&self, scope: Scope<'_>, value: &impl Serialize) -> Result<Vec<u8>, Error> {
        let mut message = vec![0; SIGNATURE_BYTES];
        postcard::to_extend(value, &mut message).map_err(|_| Error::Format)?;
        let (signature, body) = message.split_at_mut(SIGNATURE_BYTES);
        signature.copy_from_slice(self.0.sign(digest(scope, body).as_ref()).as_ref());
        Ok(message)
    }
}

impl From<[u8; 32]> for PublicKey {
    fn from(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl PublicKey {
    /// Its bytes.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Verifies a signed message, and only then decodes it.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn verify<'a, T: Deserialize<'a>>(
        &self,
        scope: Scope<'_>,
        message: &'a [u8],
    ) -> Result<T, Error> {
        let (signature, body) = message
            .split_at_checked(SIGNATURE_BYTES)
            .ok_or(Error::Signature)?;
        UnparsedPublicKey::new(&ED25519, self.0)
            .verify(digest(scope, body).as_ref(), signature)
            .map_err(|_| Error::Signature)?;
        postcard::from_bytes(body).map_err(|_| Error::Format)
    }
}

impl std::fmt::Display for PublicKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(self.0))
    }
}

impl std::str::FromStr for PublicKey {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let bytes = URL_SAFE_NO_PAD
            .decode(text.trim())
            .map_err(|_| Error::Key)?;
        bytes.try_into().map(Self).map_err(|_| Error::Key)
    }
}

fn digest(scope: Scope<'_>, body: &[u8]) -> ring::digest::Digest {
    let mut hash = Context::new(&SHA256);
    for part in [scope.purpose.as_bytes(), scope.nonce.as_bytes(), body] {
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_verifies_only_unchanged_and_for_its_key_purpose_and_nonce() {
        let signer = Signer::from_seed(&[1; 32]).unwrap();
        let key: PublicKey = signer.public_key().to_string().parse().unwrap();
        let scope = Scope {
            purpose: "sync",
            nonce: "1",
        };
        let message = signer.sign(scope, &"hello").unwrap();
        assert_eq!(key.verify(scope, &message), Ok("hello"));

        let refused = Err::<&str, _>(Error::Signature);
        let other = Signer::from_seed(&[2; 32]).unwrap().public_key();
        assert_eq!(other.verify(scope, &message), refused);
        assert_eq!(
            key.verify(
                Scope {
                    nonce: "2",
                    ..scope
                },
                &message
            ),
            refused
        );
        assert_eq!(
            key.verify(
                Scope {
                    purpose: "join",
                    ..scope
                },
                &message
            ),
            refused
        );
        for index in 0..message.len() {
            let mut changed = message.clone();
            changed[index] ^= 1;
            assert_eq!(key.verify::<&str>(scope, &changed), Err(Error::Signature));
            assert_eq!(key.verify(scope, &message[..index]), refused);
        }
    }
}
