//! One encrypted document for each record: a nonce, then the JSON under ChaCha20-Poly1305.

use std::io;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::documents::Documents;

/// The records in one folder, under a key of their own in `identity/`.
pub struct EncryptedRecords {
    folder: Documents,
    key: LessSafeKey,
    tag_key: hmac::Key,
}

/// Returns bytes from the system's secure generator.
pub fn random<const BYTES: usize>() -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("the system has no random numbers"))?;
    Ok(bytes)
}

impl EncryptedRecords {
    /// Reads the key of the folder `name`, or creates it.
    pub fn open(root: &Documents, name: &str) -> io::Result<Self> {
        let key_file = format!("identity/{name}.key");
        if root.read(&key_file)?.is_none() {
            root.create(&key_file, &random::<32>()?)?;
        }
        let secret = root.read_existing(&key_file)?;
        let damaged =
            |_| io::Error::other(format!("{} is damaged; remove it", root.place(&key_file)));
        let key = UnboundKey::new(&CHACHA20_POLY1305, &secret).map_err(damaged)?;
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"tags"), &secret);
        Ok(Self {
            folder: root.folder(name),
            key: LessSafeKey::new(key),
            tag_key: hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()),
        })
    }

    /// A keyed hash of `text`, for an id that reveals nothing and cannot be guessed.
    pub fn tag(&self, text: &str) -> impl AsRef<[u8]> + use<> {
        hmac::sign(&self.tag_key, text.as_bytes())
    }

    /// Reads all records. A damaged one is logged and left out, so a record must only grant.
    pub fn read_all<T: DeserializeOwned>(&self) -> io::Result<Vec<T>> {
        let mut records = Vec::new();
        for (id, mut bytes) in self.folder.read_all()? {
            match self.decrypt(&id, &mut bytes) {
                Some(record) => records.push(record),
                None if id.starts_with('.') => {}
                None => {
                    tracing::warn!(path = %self.folder.place(&id), "ignoring a damaged record; remove the file")
                }
            }
        }
        Ok(records)
    }

    fn decrypt<T: DeserializeOwned>(&self, id: &str, bytes: &mut [u8]) -> Option<T> {
        let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let json = self.key.open_in_place(nonce, Aad::from(id), sealed).ok()?;
        serde_json::from_slice(json).ok()
    }

    /// Creates or replaces a record.
    pub fn write(&self, id: &str, record: &impl Serialize) -> io::Result<()> {
        let nonce = random::<NONCE_LEN>()?;
        let mut bytes = serde_json::to_vec(record)?;
        self.key
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(id),
                &mut bytes,
            )
            .map_err(|_| io::Error::other("the record is too large"))?;
        self.folder.write(id, &[&nonce[..], &bytes].concat())
    }

    /// Removes a record, if there is one.
    pub fn remove(&self, id: &str) -> io::Result<()> {
        self.folder.remove(id).map(drop)
    }
}
