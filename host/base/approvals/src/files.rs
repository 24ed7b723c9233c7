//! One encrypted file for each approval: a nonce, then the JSON under ChaCha20-Poly1305.

use std::io;

use kgents_storage_api::Documents;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::Serialize;
use serde::de::DeserializeOwned;

const KEY_FILE: &str = "identity/approvals.key";

pub(crate) struct Files {
    folder: Documents,
    key: LessSafeKey,
}

pub(crate) fn random<const BYTES: usize>() -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("the system has no random numbers"))?;
    Ok(bytes)
}

impl Files {
    /// Reads the key, or creates it.
    pub fn open(root: &Documents) -> io::Result<Self> {
        if root.read(KEY_FILE)?.is_none() {
            root.create(KEY_FILE, &random::<32>()?)?;
        }
        let damaged =
            |_| io::Error::other(format!("{} is damaged; remove it", root.place(KEY_FILE)));
        let key =
            UnboundKey::new(&CHACHA20_POLY1305, &root.read_existing(KEY_FILE)?).map_err(damaged)?;
        Ok(Self {
            folder: root.folder("approvals"),
            key: LessSafeKey::new(key),
        })
    }

    /// Reads all records. A damaged one approves nothing, so it is only logged.
    pub fn read_all<T: DeserializeOwned>(&self) -> io::Result<Vec<T>> {
        let (ids, mut records) = (self.folder.list()?, Vec::new());
        for id in ids.iter().filter(|name| !name.starts_with('.')) {
            match self.decrypt(id, &mut self.folder.read_existing(id)?) {
                Some(record) => records.push(record),
                None => {
                    tracing::warn!(path = %self.folder.place(id), "ignoring a damaged approval; remove the file")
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

    pub fn write(&self, id: &str, record: &impl Serialize) -> io::Result<()> {
        let (nonce, mut bytes) = (random::<NONCE_LEN>()?, serde_json::to_vec(record)?);
        self.key
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(id),
                &mut bytes,
            )
            .map_err(|_| io::Error::other("the record is too large"))?;
        self.folder.write(id, &[&nonce[..], &bytes].concat())
    }

    pub fn remove(&self, id: &str) -> io::Result<()> {
        self.folder.remove(id).map(drop)
    }
}
