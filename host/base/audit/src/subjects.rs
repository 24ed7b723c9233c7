//! One key per data subject. Events hold only keyed hashes under it, so destroying the key unlinks
//! them from the person, and leaves every proof valid.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kgents_storage_api::Documents;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{aead, hmac};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::keys::{decode, secret, stored_secret};
use crate::merkle::to_hex;

/// About 2 MB of keys.
const CACHED_MAX: usize = 16_384;

/// The keys of a mesh. A destroyed key is not used again. Keys from a database are cached, so a
/// process must destroy them through a clone of the value that it reads them with.
#[derive(Clone)]
pub struct Subjects {
    keys: Documents,
    cache: Arc<Mutex<Cache>>,
}

#[derive(Default)]
struct Cache {
    /// By file name.
    keys: HashMap<String, [u8; 32]>,
    /// Counts removals. A key that was read during one is not cached.
    removals: u64,
}

/// One subject's key.
pub struct SubjectKey(hmac::Key);

/// A subject's id, encrypted with the subject's key. It cannot be read after an erasure.
#[derive(Clone, Serialize, Deserialize)]
pub struct SealedSubject {
    /// The name of the key's file.
    key: String,
    nonce: [u8; aead::NONCE_LEN],
    ciphertext: Vec<u8>,
}

impl Subjects {
    /// Opens the subject keys among a mesh's documents.
    #[must_use]
    pub fn of(root: impl Into<Documents>) -> Self {
        Self {
            keys: root.into().folder("subjects"),
            cache: Arc::default(),
        }
    }

    /// A subject's key, which is created durably if there is none. Blocks.
    ///
    /// # Errors
    /// [`Error::Key`].
    pub fn get_or_create(&self, subject: &str) -> Result<SubjectKey, Error> {
        let name = Self::file_name(subject);
        let removals = {
            let cache = self.cache();
            if let Some(key) = cache.keys.get(&name) {
                return Ok(SubjectKey::new(key));
            }
            cache.removals
        };
        let key = secret(&self.keys, &name)?;
        let mut cache = self.cache();
        if cache.removals == removals && self.keys.file(&name).is_none() {
            if cache.keys.len() >= CACHED_MAX {
                cache.keys.clear();
            }
            cache.keys.insert(name, key);
        }
        Ok(SubjectKey::new(&key))
    }

    /// A subject's key, if there is one. Blocks.
    ///
    /// # Errors
    /// [`Error::Key`].
    pub fn get(&self, subject: &str) -> Result<Option<SubjectKey>, Error> {
        let key = stored_secret(&self.keys, &Self::file_name(subject))?;
        Ok(key.as_ref().map(SubjectKey::new))
    }

    /// Encrypts a subject's id; `None` if the subject has no key. Blocks.
    ///
    /// # Errors
    /// [`Error::Key`].
    pub fn seal(&self, subject: &str) -> Result<Option<SealedSubject>, Error> {
        let Some(key) = self.get(subject)? else {
            return Ok(None);
        };
        let mut sealed = SealedSubject {
            key: Self::file_name(subject),
            nonce: [0; aead::NONCE_LEN],
            ciphertext: subject.as_bytes().to_vec(),
        };
        let sealing = SystemRandom::new().fill(&mut sealed.nonce).and_then(|()| {
            let nonce = aead::Nonce::assume_unique_for_key(sealed.nonce);
            key.cipher()?.seal_in_place_append_tag(
                nonce,
                aead::Aad::empty(),
                &mut sealed.ciphertext,
            )
        });
        sealing.map_err(|_| Error::Key {
            file: self.keys.place(&sealed.key),
            why: "cannot encrypt: the system has no randomness".to_owned(),
        })?;
        Ok(Some(sealed))
    }

    /// Decrypts a subject's id; `None` if the subject has been erased since. Blocks.
    ///
    /// # Errors
    /// [`Error::Key`].
    pub fn open(&self, sealed: &SealedSubject) -> Result<Option<String>, Error> {
        let decrypt = |secret| {
            let cipher = SubjectKey::new(&secret).cipher().ok()?;
            let mut bytes = sealed.ciphertext.clone();
            let nonce = aead::Nonce::assume_unique_for_key(sealed.nonce);
            let subject = cipher.open_in_place(nonce, aead::Aad::empty(), &mut bytes);
            String::from_utf8(subject.ok()?.to_vec()).ok()
        };
        Ok(stored_secret(&self.keys, &sealed.key)?.and_then(decrypt))
    }

    /// Deletes a subject's key, durably. Returns whether there was one.
    ///
    /// # Errors
    /// When the key cannot be removed.
    pub fn destroy(&self, subject: &str) -> io::Result<bool> {
        let name = Self::file_name(subject);
        let removed = self.keys.remove(&name);
        // Also after an error, since the key may be gone.
        let mut cache = self.cache();
        cache.keys.remove(&name);
        cache.removals = cache.removals.wrapping_add(1);
        removed
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The name of a subject's file.
    #[must_use]
    pub fn file_name(subject: &str) -> String {
        format!(
            "{}.key",
            to_hex(digest(&SHA256, subject.as_bytes()).as_ref())
        )
    }
}

impl std::fmt::Debug for Subjects {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Subjects").field(&self.keys).finish()
    }
}

impl SubjectKey {
    fn new(secret: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    fn cipher(&self) -> Result<aead::LessSafeKey, ring::error::Unspecified> {
        let secret = hmac::sign(&self.0, b"seal");
        aead::UnboundKey::new(&aead::CHACHA20_POLY1305, secret.as_ref()).map(aead::LessSafeKey::new)
    }

    /// Reads the contents of a key's file; `None` if it is malformed.
    #[must_use]
    pub fn parse(file: &[u8]) -> Option<Self> {
        decode(file).as_ref().map(Self::new)
    }

    /// Identifies the key in a tombstone. Without the key, it cannot be linked to the pseudonym.
    #[must_use]
    pub fn id(&self) -> String {
        to_hex(hmac::sign(&self.0, b"tombstone").as_ref())
    }

    /// The subject's name in events.
    #[must_use]
    pub fn pseudonym(&self) -> String {
        to_hex(
            hmac::sign(&self.0, b"subject")
                .as_ref()
                .get(..16)
                .unwrap_or_default(),
        )
    }

    /// Like [`Keys::input_hash`](crate::Keys::input_hash), but with this subject's key.
    #[must_use]
    pub fn input_hash(&self, input: &[u8]) -> smol_str::SmolStr {
        let mut context = hmac::Context::with_key(&self.0);
        context.update(b"input");
        context.update(input);
        format!("hmac-sha256:{}", to_hex(context.sign().as_ref())).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_storage_api::MemoryStore;

    #[test]
    fn a_sealed_subject_opens_only_until_its_erasure() {
        let subjects = Subjects::of(Documents::new(Arc::new(MemoryStore::default()) as _));
        assert!(subjects.seal("ada").unwrap().is_none());
        subjects.get_or_create("ada").unwrap();
        let sealed = subjects.seal("ada").unwrap().unwrap();
        assert_eq!(subjects.open(&sealed).unwrap().as_deref(), Some("ada"));
        subjects.destroy("ada").unwrap();
        assert_eq!(subjects.open(&sealed).unwrap(), None);
        subjects.get_or_create("ada").unwrap();
        assert_eq!(subjects.open(&sealed).unwrap(), None);
    }

    #[test]
    fn a_cached_key_outlasts_an_outage_but_not_its_erasure() {
        let store = Arc::new(MemoryStore::default());
        let subjects = Subjects::of(Documents::new(Arc::clone(&store) as _));
        let pseudonym = |subject| subjects.get_or_create(subject).map(|key| key.pseudonym());
        let first = pseudonym("ada").unwrap();
        store.fail_reads(true);
        assert_eq!(pseudonym("ada").unwrap(), first);
        assert!(pseudonym("bob").is_err() && subjects.get("ada").is_err());
        store.fail_reads(false);
        assert!(subjects.get("bob").unwrap().is_none());
        assert!(Subjects::clone(&subjects).destroy("ada").unwrap());
        assert_ne!(pseudonym("ada").unwrap(), first);
    }
}
