//! Crypto-shredding: each subject's text is encrypted with its own key, so deleting the key
//! erases the text in every copy of the files.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::record::Id;

/// The key folder, inside the history folder.
const KEYS: &str = "keys";

/// A text encrypted with its subject's key: nonce and ciphertext in base64.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Sealed(String);

/// The keys of all subjects. A subject is the owner of a text, such as a SPIFFE id.
pub struct Secrets {
    dir: PathBuf,
    /// Recently used keys; see [`Secrets::clear_key_cache`].
    known: HashMap<String, Option<LessSafeKey>>,
}

impl Secrets {
    /// Refers to the keys of a history folder, without any I/O yet.
    pub fn of(history: &Path) -> Self {
        Self {
            dir: history.join(KEYS),
            known: HashMap::new(),
        }
    }

    /// Encrypts a text with its subject's key, creating the key if needed.
    ///
    /// # Errors
    /// When the key cannot be read or created.
    pub fn seal(&mut self, subject: &str, text: &str) -> io::Result<Sealed> {
        if self.key(subject)?.is_none() {
            self.make(subject)?;
            self.known.remove(subject);
        }
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(no_random)?;
        let Some(key) = self.key(subject)? else {
            return Err(io::Error::other("a newly created history key is missing"));
        };
        let mut sealed = text.as_bytes().to_vec();
        let aad = Aad::from(subject.as_bytes());
        let at = Nonce::assume_unique_for_key(nonce);
        key.seal_in_place_append_tag(at, aad, &mut sealed)
            .map_err(|_| io::Error::other("the text is too long to encrypt"))?;
        Ok(Sealed(BASE64.encode([&nonce[..], &sealed].concat())))
    }

    /// Decrypts a text; `None` if its subject's key was destroyed or replaced.
    ///
    /// # Errors
    /// When the key exists but cannot be read.
    pub fn open(&mut self, subject: &str, sealed: &Sealed) -> io::Result<Option<String>> {
        let Some(key) = self.key(subject)? else {
            return Ok(None);
        };
        let open = || {
            let mut bytes = BASE64.decode(&sealed.0).ok()?;
            let (nonce, text) = bytes.split_at_mut_checked(NONCE_LEN)?;
            let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
            let aad = Aad::from(subject.as_bytes());
            let text = key.open_in_place(nonce, aad, text).ok()?;
            String::from_utf8(text.to_vec()).ok()
        };
        Ok(open())
    }

    /// Clears the key cache, so that a destroyed key is no longer used.
    pub fn clear_key_cache(&mut self) {
        self.known.clear();
    }

    /// Deletes a subject's key, which erases its texts for good. Returns false if it had none. A
    /// running mesh creates a new key for later texts.
    ///
    /// # Errors
    /// When the key exists but cannot be removed.
    pub fn destroy(&mut self, subject: &str) -> io::Result<bool> {
        self.known.remove(subject);
        match fs::remove_file(self.path(subject)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true),
        }
    }

    /// The subjects that have a key, in no particular order.
    ///
    /// # Errors
    /// When the key folder or a key exists but cannot be read.
    pub fn subjects(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut subjects = Vec::new();
        for entry in entries {
            let path = entry?.path();
            if path.extension().is_none_or(|extension| extension != "key") {
                continue;
            }
            let text = match fs::read_to_string(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                text => text?,
            };
            subjects.extend(text.lines().nth(1).map(str::to_owned));
        }
        Ok(subjects)
    }

    fn path(&self, subject: &str) -> PathBuf {
        // A subject may be too long for a file name, or contain a slash.
        let name = Id::of(&[subject.as_bytes()]);
        self.dir.join(format!("{name}.key"))
    }

    fn key(&mut self, subject: &str) -> io::Result<Option<&LessSafeKey>> {
        if !self.known.contains_key(subject) {
            let key = read(&self.path(subject))?;
            self.known.insert(subject.to_owned(), key);
        }
        Ok(self.known.get(subject).and_then(Option::as_ref))
    }

    /// Creates a key file: the key in base64, then the subject, for [`Self::subjects`].
    fn make(&self, subject: &str) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        let mut key = [0; 32];
        SystemRandom::new().fill(&mut key).map_err(no_random)?;
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(self.path(subject))?;
        let lines = format!("{}\n{subject}\n", BASE64.encode(key));
        file.write_all(lines.as_bytes())
    }
}

fn read(path: &Path) -> io::Result<Option<LessSafeKey>> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text?,
    };
    let line = text.lines().next().unwrap_or_default();
    let key = BASE64.decode(line).ok();
    let key = key.and_then(|key| UnboundKey::new(&CHACHA20_POLY1305, &key).ok());
    match key {
        Some(key) => Ok(Some(LessSafeKey::new(key))),
        None => {
            let problem = format!("`{}` must contain 32 bytes in base64", path.display());
            Err(io::Error::new(io::ErrorKind::InvalidData, problem))
        }
    }
}

pub(crate) fn no_random(_: ring::error::Unspecified) -> io::Error {
    io::Error::other("the system random number generator failed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn destroying_a_key_erases_only_its_subjects_texts() {
        let dir = tempfile::tempdir().unwrap();
        let mut secrets = Secrets::of(dir.path());
        let ada = "spiffe://mesh.local/users/ada";
        let bob = "";
        let of_ada = secrets.seal(ada, "fold a boat").unwrap();
        let of_bob = secrets.seal(bob, "fold a boat").unwrap();
        assert!(!of_ada.0.contains("boat"));
        assert_ne!(
            of_ada,
            secrets.seal(ada, "fold a boat").unwrap(),
            "guessable"
        );

        let mut reader = Secrets::of(dir.path());
        let text = |text: &str| Some(text.to_owned());
        assert_eq!(reader.open(ada, &of_ada).unwrap(), text("fold a boat"));
        assert_eq!(reader.open(bob, &of_ada).unwrap(), None);
        assert!(reader.destroy(ada).unwrap() && !reader.destroy(ada).unwrap());
        assert_eq!(reader.open(ada, &of_ada).unwrap(), None);
        assert_eq!(reader.open(bob, &of_bob).unwrap(), text("fold a boat"));

        // A running mesh notices the deletion, and continues with a new key.
        secrets.clear_key_cache();
        let later = secrets.seal(ada, "fold a hat").unwrap();
        reader.clear_key_cache();
        assert_eq!(reader.open(ada, &of_ada).unwrap(), None);
        assert_eq!(reader.open(ada, &later).unwrap(), text("fold a hat"));
    }

    #[test]
    fn the_subjects_are_those_that_have_a_key() {
        let dir = tempfile::tempdir().unwrap();
        let mut secrets = Secrets::of(dir.path());
        assert!(secrets.subjects().unwrap().is_empty());
        secrets.seal("ada", "x").unwrap();
        secrets.seal("bob", "x").unwrap();
        secrets.destroy("bob").unwrap();
        fs::write(secrets.dir.join("notes.txt"), "first\nsecond\n").unwrap();
        assert_eq!(secrets.subjects().unwrap(), ["ada"]);
    }

    #[test]
    fn key_files_are_private_and_a_corrupt_one_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let mut secrets = Secrets::of(dir.path());
        let sealed = secrets.seal("ada", "x").unwrap();
        let path = secrets.path("ada");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        fs::write(&path, "short\nada\n").unwrap();
        secrets.clear_key_cache();
        let error = secrets.open("ada", &sealed).unwrap_err().to_string();
        assert!(
            error.contains(".key") && error.contains("32 bytes"),
            "{error}"
        );
        for damaged in ["", "AAAA", "?", &"A".repeat(64)] {
            let mut secrets = Secrets::of(dir.path());
            secrets.seal("bob", "x").unwrap();
            let damaged = Sealed(damaged.to_owned());
            assert_eq!(secrets.open("bob", &damaged).unwrap(), None);
        }
    }
}
