//! Encrypts the messages between a leader and its standbys. Each leader has a key of its own, which
//! standbys read from the database. It ties a message to one term, and protects the messages of a
//! release without mutual TLS.

use std::io;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;

const SALT_BYTES: usize = 24;

/// The secret of one leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Key(pub [u8; 32]);

impl Key {
    /// A new key.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn random() -> io::Result<Self> {
        random().map(Self)
    }

    /// A public value that shows that a client has seen the key, before its body is read.
    pub(crate) fn id(&self) -> String {
        hex::encode(self.derive(b"id"))
    }

    /// Encrypts a request, or the response to the encrypted `request`.
    pub(crate) fn seal(&self, mut message: Vec<u8>, request: Option<&[u8]>) -> io::Result<Vec<u8>> {
        let salt: [u8; SALT_BYTES] = random()?;
        let sealed = self.cipher(&salt).and_then(|cipher| {
            let sealing = cipher.seal_in_place_append_tag(nonce(), context(request), &mut message);
            sealing.ok()
        });
        sealed.ok_or_else(|| io::Error::other("cannot encrypt a message"))?;
        Ok([&salt, message.as_slice()].concat())
    }

    /// Decrypts the result of [`Self::seal`] with the same `request`.
    pub(crate) fn open(&self, sealed: &[u8], request: Option<&[u8]>) -> Option<Vec<u8>> {
        let (salt, rest) = sealed.split_at_checked(SALT_BYTES)?;
        let mut message = rest.to_vec();
        let opened = self
            .cipher(salt)?
            .open_in_place(nonce(), context(request), &mut message);
        let length = opened.ok()?.len();
        message.truncate(length);
        Some(message)
    }

    /// Each message has a key of its own, since a leader sends too many for random nonces.
    fn cipher(&self, salt: &[u8]) -> Option<LessSafeKey> {
        let key = UnboundKey::new(&AES_256_GCM, self.derive(salt).as_ref());
        key.ok().map(LessSafeKey::new)
    }

    fn derive(&self, input: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), input)
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// Ties a response to the salt of its request.
fn context(request: Option<&[u8]>) -> Aad<&[u8]> {
    Aad::from(
        request
            .and_then(|it| it.get(..SALT_BYTES))
            .unwrap_or_default(),
    )
}

pub(crate) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_opens_only_with_its_key_and_as_the_response_to_its_request() {
        let key = Key([1; 32]);
        let other = Key([2; 32]);
        let [request, second] = [(); 2].map(|()| key.seal(b"ask".to_vec(), None).unwrap());
        let mut response = key.seal(b"answer".to_vec(), Some(&request)).unwrap();
        assert_eq!(key.open(&request, None).unwrap(), b"ask");
        assert_eq!(key.open(&response, Some(&request)).unwrap(), b"answer");
        assert_eq!(other.open(&request, None), None);
        assert_eq!(key.open(&response, None), None);
        assert_eq!(key.open(&response, Some(&second)), None);
        response[SALT_BYTES] ^= 1;
        assert_eq!(key.open(&response, Some(&request)), None);
        assert_eq!(key.open(b"short", None), None);
    }
}
