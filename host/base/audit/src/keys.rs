//! The log's two secrets: the seed that signs heads and the key that hashes inputs. In a data
//! folder, both are files that only their owner can read.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use kgents_storage_api::Documents;
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use smol_str::SmolStr;

use crate::error::Error;
use crate::note::{NoteSigner, VerifierKey};

/// File of the seed that signs heads, in the key folder.
pub const SIGNER_FILE: &str = "audit-signer.key";
/// File of the seed that replaces it, while a rotation is under way. The name sorts first, so a backup
/// that misses this file reads the new seed from the other.
pub const NEXT_SIGNER_FILE: &str = "audit-next-signer.key";
/// File of the key that hashes inputs, in the key folder.
pub const INPUT_FILE: &str = "audit-input.key";
const INPUT_HASH_PREFIX: &[u8] = b"hmac-sha256:";

/// The log's secrets. Store them outside the log's folder, since the signing seed is enough to
/// rewrite history. `Debug` hides them.
pub struct Keys {
    signer: [u8; 32],
    /// The seed of a rotation that is not finished.
    pub(crate) next: Option<[u8; 32]>,
    input: hmac::Key,
}

impl Keys {
    /// Builds the keys from two 32-byte secrets.
    #[must_use]
    pub fn from_secrets(signer: [u8; 32], input: &[u8; 32]) -> Self {
        Self {
            signer,
            next: None,
            input: hmac::Key::new(hmac::HMAC_SHA256, input),
        }
    }

    /// Loads the keys in `dir`, durably creating missing ones with mode 0600. Processes that start
    /// concurrently get the same keys.
    ///
    /// # Errors
    /// [`Error::Key`] if a file cannot be read or created, is malformed, or is accessible to other
    /// users.
    pub fn load_or_create(dir: impl Into<Documents>) -> Result<Self, Error> {
        let dir: Documents = dir.into();
        Ok(Self {
            next: stored_secret(&dir, NEXT_SIGNER_FILE)?,
            ..Self::from_secrets(secret(&dir, SIGNER_FILE)?, &secret(&dir, INPUT_FILE)?)
        })
    }

    /// Stores the next signing key of the log `origin`, unless there is one, and returns its public
    /// key. See [`Log::begin_rotation`](crate::Log::begin_rotation).
    ///
    /// # Errors
    /// As [`Self::load_or_create`].
    pub fn request_rotation(dir: &Documents, origin: &str) -> Result<VerifierKey, Error> {
        let next = signer_of(origin, &secret(dir, NEXT_SIGNER_FILE)?)?;
        Ok(next.verifier().clone())
    }

    /// The public key of the log `origin` for the contents of a seed's file; `None` if it is malformed.
    #[must_use]
    pub fn public_key(file: &[u8], origin: &str) -> Option<VerifierKey> {
        Some(NoteSigner::new(origin, &decode(file)?)?.verifier().clone())
    }

    /// Returns `hmac-sha256:` and the HMAC of `bytes` in hex. An unkeyed hash of a short text
    /// could be brute-forced.
    #[must_use]
    pub fn input_hash(&self, bytes: &[u8]) -> SmolStr {
        let mut text = [0; INPUT_HASH_PREFIX.len() + 64];
        let (prefix, digits) = text.split_at_mut(INPUT_HASH_PREFIX.len());
        prefix.copy_from_slice(INPUT_HASH_PREFIX);
        // It cannot fail, since the lengths match.
        let _ = const_hex::encode_to_slice(hmac::sign(&self.input, bytes), digits);
        str::from_utf8(&text).unwrap_or_default().into()
    }

    /// The signer of the log `origin`, if `dir` has its key.
    ///
    /// # Errors
    /// As [`Self::load_or_create`].
    pub fn note_signer(
        dir: impl Into<Documents>,
        origin: &str,
    ) -> Result<Option<NoteSigner>, Error> {
        let seed = stored_secret(&dir.into(), SIGNER_FILE)?;
        Ok(seed.and_then(|seed| NoteSigner::new(origin, &seed)))
    }

    pub(crate) fn signer(&self) -> &[u8; 32] {
        &self.signer
    }
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keys(..)")
    }
}

pub(crate) fn signer_of(origin: &str, seed: &[u8; 32]) -> Result<NoteSigner, Error> {
    NoteSigner::new(origin, seed).ok_or(Error::Key {
        file: SIGNER_FILE.to_owned(),
        why: "is not a usable signing key; delete it to generate a new one".to_owned(),
    })
}

/// Overwrites the retired seed with `next`, and ends the rotation.
pub(crate) fn promote(dir: &Documents, next: &[u8; 32]) -> Result<(), Error> {
    let text = format!("{}\n", BASE64.encode(next));
    let written = dir.write(SIGNER_FILE, text.as_bytes());
    let removed = written.and_then(|()| dir.remove(NEXT_SIGNER_FILE));
    removed.map(drop).map_err(|error| Error::Key {
        file: dir.place(SIGNER_FILE),
        why: format!("cannot be replaced: {error}"),
    })
}

/// Reads a key, and creates it if there is none.
pub(crate) fn secret(dir: &Documents, name: &str) -> Result<[u8; 32], Error> {
    if let Some(key) = stored_secret(dir, name)? {
        return Ok(key);
    }
    let fail = |why: String| Error::Key {
        file: dir.place(name),
        why,
    };
    create(dir, name).map_err(|error| fail(format!("cannot be created: {error}")))?;
    stored_secret(dir, name)?.ok_or_else(|| fail("cannot be read: it is missing".to_owned()))
}

/// Reads a key; `None` if there is none.
pub(crate) fn stored_secret(dir: &Documents, name: &str) -> Result<Option<[u8; 32]>, Error> {
    let fail = |why: String| Error::Key {
        file: dir.place(name),
        why,
    };
    let text = dir.read(name);
    let Some(text) = text.map_err(|error| fail(format!("cannot be read: {error}")))? else {
        return Ok(None);
    };
    if let Some(path) = dir.file(name) {
        check_private(&path).map_err(fail)?;
    }
    decode(&text)
        .map(Some)
        .ok_or_else(|| fail("must contain 32 bytes in base64".to_owned()))
}

pub(crate) fn decode(file: &[u8]) -> Option<[u8; 32]> {
    BASE64.decode(file.trim_ascii()).ok()?.try_into().ok()
}

fn check_private(path: &Path) -> Result<(), String> {
    let mode = fs::metadata(path).map(|meta| meta.permissions().mode());
    let mode = mode.map_err(|error| format!("cannot be read: {error}"))?;
    // A Kubernetes Secret is mounted read-only for the pod's group, with mode 0440.
    if mode & 0o077 != 0 && mode & 0o777 != 0o440 {
        return Err(format!(
            "is accessible to other users (mode {:o}); run `chmod 600 {}`",
            mode & 0o777,
            path.display()
        ));
    }
    Ok(())
}

/// Creates a random key file. If another process created it first, that key is kept.
fn create(dir: &Documents, name: &str) -> io::Result<()> {
    let mut random = [0; 32];
    SystemRandom::new()
        .fill(&mut random)
        .map_err(|_| io::Error::other("the system random number generator failed"))?;
    let text = format!("{}\n", BASE64.encode(random));
    match dir.create(name, text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        written => written,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_created_once_with_mode_0600() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("keys");
        let first = Keys::load_or_create(&folder).unwrap();
        let again = Keys::load_or_create(&folder).unwrap();
        assert_eq!(first.signer(), again.signer());
        assert_eq!(first.input_hash(b"x"), again.input_hash(b"x"));
        let mut names: Vec<_> = fs::read_dir(&folder)
            .unwrap()
            .map(|entry| entry.unwrap())
            .map(|entry| {
                (
                    entry.file_name(),
                    entry.metadata().unwrap().permissions().mode() & 0o777,
                )
            })
            .collect();
        names.sort();
        assert_eq!(
            names,
            [(INPUT_FILE.into(), 0o600), (SIGNER_FILE.into(), 0o600)]
        );
    }

    #[test]
    fn a_key_file_that_cannot_be_trusted_is_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        Keys::load_or_create(dir.path()).unwrap();
        let path = dir.path().join(SIGNER_FILE);
        let check = |expected: &str| {
            let error = Keys::load_or_create(dir.path()).unwrap_err();
            assert_eq!(error.code(), "audit-key");
            assert!(error.to_string().contains(SIGNER_FILE), "{error}");
            assert!(error.to_string().contains(expected), "{error}");
        };
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        check("chmod 600");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&path, "short").unwrap();
        check("32 bytes");
    }

    #[test]
    fn the_input_hash_matches_the_rfc_4231_vector() {
        // Source: RFC 4231, test case 2 has a key of 4 bytes; HMAC pads keys
        // with zeros, so it is the same key in 32 bytes.
        let mut key = [0; 32];
        key[..4].copy_from_slice(b"Jefe");
        assert_eq!(
            Keys::from_secrets([0; 32], &key).input_hash(b"what do ya want for nothing?"),
            "hmac-sha256:5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
    }
}
