//! One key per data subject. Events hold only keyed hashes under it, so destroying the key unlinks
//! them from the person, and leaves every proof valid.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use ring::hmac;

use crate::error::Error;
use crate::keys::secret;
use crate::merkle::to_hex;

/// The keys of a data folder. Nothing is cached, so a destroyed key is not used again.
#[derive(Clone, Debug)]
pub struct Subjects(PathBuf);

/// One subject's key.
pub struct SubjectKey(hmac::Key);

impl Subjects {
    /// Opens the subject keys in `data_dir`.
    #[must_use]
    pub fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("subjects"))
    }

    /// A subject's key, which is created durably if there is none. Blocks.
    ///
    /// # Errors
    /// [`Error::Key`].
    pub fn get_or_create(&self, subject: &str) -> Result<SubjectKey, Error> {
        secret(&self.0, &Self::file_name(subject))
            .map(|key| SubjectKey(hmac::Key::new(hmac::HMAC_SHA256, &key)))
    }

    /// A subject's key, if there is one. Blocks.
    ///
    /// # Errors
    /// [`Error::Key`].
    pub fn get(&self, subject: &str) -> Result<Option<SubjectKey>, Error> {
        self.0
            .join(Self::file_name(subject))
            .exists()
            .then(|| self.get_or_create(subject))
            .transpose()
    }

    /// Deletes a subject's key, durably. Returns whether there was one.
    ///
    /// # Errors
    /// When the file cannot be removed.
    pub fn destroy(&self, subject: &str) -> io::Result<bool> {
        match fs::remove_file(self.0.join(Self::file_name(subject))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            removed => removed
                .and_then(|()| File::open(&self.0)?.sync_all())
                .map(|()| true),
        }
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

impl SubjectKey {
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

    /// As [`Keys::input_hash`](crate::Keys::input_hash), under this key.
    #[must_use]
    pub fn input_hash(&self, input: &[u8]) -> String {
        let mut context = hmac::Context::with_key(&self.0);
        context.update(b"input");
        context.update(input);
        format!("hmac-sha256:{}", to_hex(context.sign().as_ref()))
    }
}
