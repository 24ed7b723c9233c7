//! The public keys of a log, and the rotations that lead from the first to the current one.
//!
//! `vkey` never changes. Each rotation adds a file `rotation.<number>`: a note that the old and the
//! new key both sign, with the last head of the old key.
//!
//! INVARIANT: a retired key verifies nothing beyond that head.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::disk::{Disk, read_all, write_atomically};
use crate::error::{Damage, Error, Failure};
use crate::note::{Head, NoteError, NoteSigner, VerifierKey};

/// File of the log's first key, in the log's folder.
pub const VERIFIER_FILE: &str = "vkey";
/// How the name of a rotation's file starts. Its number follows, from 1.
pub const ROTATION_PREFIX: &str = "rotation.";
/// A note's first line. It cannot be mistaken for a checkpoint, whose origin has no spaces.
const PURPOSE: &str = "kgents key rotation v1";

/// The replacement of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The retired key.
    pub old: VerifierKey,
    /// Its successor.
    pub new: VerifierKey,
    /// The last head of the retired key.
    pub head: Head,
    /// The signed note.
    pub note: String,
    /// How many records had expired by then.
    pub(crate) expired: u64,
}

impl Rotation {
    /// Verifies that `old` and its successor have signed `note`.
    pub fn open(old: &VerifierKey, note: &str) -> Result<Self, NoteError> {
        let lines: Vec<&str> = old.open(note.as_bytes())?.splitn(5, '\n').collect();
        let [PURPOSE, named, new, expired, head] = lines[..] else {
            return Err(NoteError::NotARotation);
        };
        let new = VerifierKey::parse(new)?;
        new.open(note.as_bytes())?;
        if named != old.to_string() || new.name() != old.name() {
            return Err(NoteError::OtherRotation);
        }
        Ok(Self {
            old: old.clone(),
            new,
            head: Head::parse(head)?,
            note: note.to_owned(),
            expired: expired.parse().map_err(|_| NoteError::NotARotation)?,
        })
    }
}

/// All keys of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyring {
    /// The key that signs new heads.
    pub current: VerifierKey,
    /// Oldest first.
    pub rotations: Vec<Rotation>,
}

impl From<VerifierKey> for Keyring {
    fn from(current: VerifierKey) -> Self {
        let rotations = Vec::new();
        Self { current, rotations }
    }
}

impl Keyring {
    /// Reads the keys that are stored with a log.
    ///
    /// # Errors
    /// [`Error::Absent`] without a key, [`Error::Corrupt`] for an invalid one, or a disk error.
    pub fn read(disk: &dyn Disk) -> Result<Self, Error> {
        let first = read_text(disk, VERIFIER_FILE)?.ok_or_else(|| Error::Absent {
            dir: disk.place(),
            file: VERIFIER_FILE,
        })?;
        let first = VerifierKey::parse(first.trim_end())
            .map_err(|why| damage(VERIFIER_FILE, format!("invalid verifier key: {why}")))?;
        let mut keyring = Self::from(first);
        while let Some(note) = read_text(disk, &keyring.next_file())? {
            keyring.push(&note).map_err(|why| {
                damage(&keyring.next_file(), format!("invalid key rotation: {why}"))
            })?;
        }
        Ok(keyring)
    }

    /// The name of the log's cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        self.current.name().split('/').nth(1).unwrap_or_default()
    }

    /// The key in `vkey`, which identifies the log.
    #[must_use]
    pub fn first(&self) -> &VerifierKey {
        self.rotations.first().map_or(&self.current, |it| &it.old)
    }

    /// Whether `key` is the current key, or was the key when the log had `size` records.
    #[must_use]
    pub fn allows(&self, key: &str, size: u64) -> bool {
        let was_key = |it: &Rotation| it.old.to_string() == key && size <= it.head.size;
        self.current.to_string() == key || self.rotations.iter().any(was_key)
    }

    /// Verifies a head.
    pub fn open_head(&self, note: &[u8]) -> Result<Head, NoteError> {
        let mut rotations = self.rotations.iter();
        let retired = rotations.find_map(|it| Some((it.old.open(note).ok()?, it.head.size)));
        let Some((text, size_max)) = retired else {
            return self.current.open(note).and_then(Head::parse);
        };
        let head = Head::parse(text)?;
        let is_fork = |it: &Rotation| it.head.size == head.size && it.head.root != head.root;
        if head.size > size_max || self.rotations.iter().any(is_fork) {
            Err(NoteError::RetiredKey)
        } else {
            Ok(head)
        }
    }

    /// Fails if the log's last head is older than its last rotation. A retired key could otherwise
    /// sign a shorter log with other records.
    pub(crate) fn check_reached(&self, last: Option<&Head>) -> Result<(), Error> {
        let signed = last.map_or(0, |head| head.size);
        match self.rotations.last().map(|it| it.head.size) {
            Some(size) if signed < size => Err(damage(
                &format!("{ROTATION_PREFIX}{}", self.rotations.len()),
                format!("the key was rotated after {size} records, but only {signed} are signed"),
            )),
            _ => Ok(()),
        }
    }

    fn next_file(&self) -> String {
        let number = self.rotations.len().saturating_add(1);
        format!("{ROTATION_PREFIX}{number}")
    }

    fn push(&mut self, note: &str) -> Result<(), NoteError> {
        let rotation = Rotation::open(&self.current, note)?;
        if self
            .rotations
            .last()
            .is_some_and(|last| last.head.size > rotation.head.size)
        {
            return Err(NoteError::Malformed("it precedes the previous rotation"));
        }
        self.current = rotation.new.clone();
        self.rotations.push(rotation);
        Ok(())
    }
}

/// Shares the signing state between the writer and the log's handle.
#[derive(Clone)]
pub(crate) struct SharedSigning(Arc<Mutex<Signing>>);

impl SharedSigning {
    pub(crate) fn new(signer: NoteSigner, keyring: Keyring) -> Self {
        Self(Arc::new(Mutex::new(Signing {
            signer,
            keyring,
            next: None,
            expired: 0,
        })))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Signing> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The signing state of an open log.
pub(crate) struct Signing {
    pub signer: NoteSigner,
    pub keyring: Keyring,
    /// Replaces `signer` before the next group is written.
    pub next: Option<NoteSigner>,
    /// The highest index that a retention note may have.
    pub expired: u64,
}

impl Signing {
    /// Retires the signer at `head`, if there is a next one.
    // INVARIANT: a failed write may have left the note on the disk. So no record is written, and no
    // later head is signed, until a retry succeeds.
    pub(crate) fn rotate(&mut self, disk: &dyn Disk, head: &Head) -> Result<(), Failure> {
        let Some(next) = &self.next else {
            return Ok(());
        };
        let old = self.signer.verifier();
        let new = next.verifier();
        let expired = self.expired;
        let text = format!("{PURPOSE}\n{old}\n{new}\n{expired}\n{}", head.text());
        let mut note = self.signer.sign(&text);
        note.extend(next.sign(&text).iter().skip(text.len().saturating_add(1)));
        let file = self.keyring.next_file();
        let mut keyring = self.keyring.clone();
        keyring
            .push(&String::from_utf8_lossy(&note))
            .map_err(|why| Failure::new("write", &file, std::io::Error::other(why)))?;
        write_atomically(disk, &file, &note)?;
        self.keyring = keyring;
        if let Some(next) = self.next.take() {
            self.signer = next;
        }
        Ok(())
    }
}

fn read_text(disk: &dyn Disk, name: &str) -> Result<Option<String>, Failure> {
    match disk.open(name).and_then(|file| read_all(&*file, 0)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::new("read", name, error)),
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
    }
}

pub(crate) fn damage(file: &str, why: String) -> Error {
    Error::from(Damage {
        index: 0,
        event: None,
        file: file.to_owned(),
        offset: 0,
        why,
    })
}
