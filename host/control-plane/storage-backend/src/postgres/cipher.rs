//! Encrypts values and authenticates the trail's chunks, with keys derived from the state key.

use std::io;
use std::path::Path;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{hkdf, hmac};

use crate::Error;

/// 32 random bytes, or their longer forms in base64 and hexadecimal.
const SECRET_BYTES_MIN: usize = 32;

pub(super) struct Cipher {
    values: LessSafeKey,
    chunks: hmac::Key,
}

impl Cipher {
    /// Reads the state key. A text is used without its byte order mark and surrounding white space.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let unusable = |why: String| Error::KeyFile {
            path: path.to_owned(),
            why,
        };
        let bytes = std::fs::read(path).map_err(|error| unusable(error.to_string()))?;
        let text =
            std::str::from_utf8(&bytes).map(|text| text.trim_start_matches('\u{feff}').trim());
        let cipher = Self::of(text.map_or(&bytes, str::as_bytes));
        cipher.ok_or_else(|| {
            unusable(format!(
                "a state key must have at least {SECRET_BYTES_MIN} random bytes"
            ))
        })
    }

    fn of(secret: &[u8]) -> Option<Self> {
        let root = hkdf::Salt::new(hkdf::HKDF_SHA256, b"kgents state").extract(secret);
        let cipher = Self {
            values: LessSafeKey::new(UnboundKey::from(
                root.expand(&[b"values"], &AES_256_GCM).ok()?,
            )),
            chunks: root.expand(&[b"chunks"], hmac::HMAC_SHA256).ok()?.into(),
        };
        (secret.len() >= SECRET_BYTES_MIN).then_some(cipher)
    }

    /// Encrypts the value of a row. It cannot be decrypted as another row's.
    pub fn seal(&self, kind: &str, key: &str, value: &[u8]) -> io::Result<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = random()?;
        let mut sealed = value.to_vec();
        let row = Aad::from(format!("{kind}\0{key}"));
        self.values
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), row, &mut sealed)
            .map_err(|_| io::Error::other("a value is too large to encrypt"))?;
        sealed.extend_from_slice(&nonce);
        Ok(sealed)
    }

    pub fn open(&self, kind: &str, key: &str, sealed: &[u8]) -> io::Result<Vec<u8>> {
        let opened = sealed.split_last_chunk().and_then(|(value, nonce)| {
            let mut value = value.to_vec();
            let row = Aad::from(format!("{kind}\0{key}"));
            let plain =
                self.values
                    .open_in_place(Nonce::assume_unique_for_key(*nonce), row, &mut value);
            plain.ok().map(|plain| plain.to_vec())
        });
        opened.ok_or_else(|| altered(&format!("a row of `{kind}`")))
    }

    /// Authenticates the bytes at one place of a file.
    pub fn mac(&self, file: i64, start: u64, bytes: &[u8]) -> Vec<u8> {
        let mut context = hmac::Context::with_key(&self.chunks);
        for part in [&file.to_le_bytes(), &start.to_le_bytes(), bytes] {
            context.update(part);
        }
        context.sign().as_ref().to_vec()
    }
}

/// The error for data that the state key does not authenticate.
pub(super) fn altered(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{what} was altered in the database"),
    )
}

pub(super) fn random<const BYTES: usize>() -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled
        .map(|()| bytes)
        .map_err(|_| io::Error::other("the system's random number generator failed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_opens_only_in_its_row_and_with_its_key_however_that_was_saved() {
        let dir = tempfile::tempdir().unwrap();
        let read = |text: String| {
            std::fs::write(dir.path().join("key"), text).unwrap();
            Cipher::read(&dir.path().join("key"))
        };
        let sealed = read("k".repeat(32))
            .unwrap()
            .seal("t", "a", b"value")
            .unwrap();
        let cipher = read(format!("\u{feff}{}\r\n", "k".repeat(32))).unwrap();
        assert_eq!(cipher.open("t", "a", &sealed).unwrap(), b"value");
        assert!(cipher.open("t", "b", &sealed).is_err());
        assert!(
            read("x".repeat(32))
                .unwrap()
                .open("t", "a", &sealed)
                .is_err()
        );
        assert!(read("short".to_owned()).is_err());
    }
}
