//! Makes a damaged log usable again. It keeps the signed records before the damage, and sets every file
//! aside that it changes or removes.
//!
//! INVARIANT: a repair signs nothing, so it cannot make a forged record verify. The anchor has the
//! loss before a record is removed, so an interrupted repair can be repeated.

mod intact;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use kgents_storage_api::Documents;
use kgents_types::error_chain;

use crate::anchor::{Anchor, has_segments};
use crate::compression::SegmentFile;
use crate::disk::{Disk, DiskFile, FsDisk, LOCK};
use crate::error::{Error, Failure};
use crate::keyring::{self, Keyring};
use crate::keys::{self, Keys, NEXT_SIGNER_FILE, SIGNER_FILE};
use crate::segment::{Part, file_name, parse_name};
use crate::verify::{FirstBad, verify_from};
use intact::Intact;

/// Tells an operator how to go on with a damaged log.
pub const HINT: &str = "stop the mesh and run `kgents audit repair`, which keeps the records before \
    the damage and moves the damaged files away; the next start records a GAP";
/// One statement writes this much to a database.
const CHUNK_BYTES: u64 = 256 * 1024;
/// How much is skipped after a failed read: one sector.
const SKIPPED_BYTES: usize = 512;

/// The result of a repair.
#[derive(Clone, Debug)]
pub struct Repaired {
    /// The first damage.
    pub damage: FirstBad,
    /// The number of records that the log still has, including expired ones.
    pub records: u64,
    /// Whether records are gone, so that the next start records a `GAP`.
    pub has_gap: bool,
}

/// Finds the first damage in a log, or a signing key in `keys` that is not the log's. A mesh may be
/// writing to the log. A log without segments has no damage.
///
/// # Errors
/// If the log cannot be read.
pub fn find_damage(disk: &dyn Disk, keys: &Documents) -> Result<Option<FirstBad>, Error> {
    let find = || {
        let checked = verify_from(disk, None, 0).and_then(|report| match report.first_bad {
            None => check_signer(disk, keys).map(|()| None),
            bad => Ok(bad),
        });
        match checked {
            Err(Error::Absent { .. }) if !has_segments(disk)? => Ok(None),
            Err(error) => as_damage(error).map(Some),
            found => found,
        }
    };
    // An expiry or a key rotation during the first pass looks like damage.
    find()?.map_or(Ok(None), |_| find())
}

fn check_signer(disk: &dyn Disk, keys: &Documents) -> Result<(), Error> {
    let current = Keyring::read(disk)?.current;
    for name in [NEXT_SIGNER_FILE, SIGNER_FILE] {
        let seed = keys.read(name);
        let seed = seed.map_err(|error| Failure::new("read", name, error))?;
        if seed
            .and_then(|seed| Keys::public_key(&seed, current.name()))
            .as_ref()
            == Some(&current)
        {
            return Ok(());
        }
    }
    let why = format!("`{SIGNER_FILE}` is missing or damaged, or is not the key of this log");
    Err(keyring::damage(keyring::VERIFIER_FILE, why))
}

/// Returns the damage that `error` describes, or `error` if it has another cause.
fn as_damage(error: Error) -> Result<FirstBad, Error> {
    let file = match &error {
        Error::Corrupt(damage) => return Ok(FirstBad::from((**damage).clone())),
        Error::Absent { file, .. } => (*file).to_owned(),
        Error::DiskFailed(failure) if is_damage(&failure.source) => failure.file.clone(),
        _ => return Err(error),
    };
    Ok(FirstBad {
        index: 0,
        event: None,
        file,
        offset: 0,
        why: error_chain(&error),
    })
}

/// Whether a read failed because of the stored bytes, and so would fail again.
fn is_damage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof
    )
}

/// The part of a damaged log that can stay; `None` if the log cannot be continued.
fn find_intact(disk: &dyn Disk, keys: &Documents) -> Result<Option<Intact>, Error> {
    match check_signer(disk, keys).and_then(|()| Intact::find(disk)) {
        Err(error) => as_damage(error).map(|_| None),
        intact => intact,
    }
}

/// The expected result of [`repair`]. Changes nothing.
///
/// # Errors
/// If the log cannot be read.
pub fn preview(disk: &dyn Disk, keys: &Documents) -> Result<Option<Repaired>, Error> {
    let Some(damage) = find_damage(disk, keys)? else {
        return Ok(None);
    };
    let intact = find_intact(disk, keys)?;
    Ok(Some(Repaired {
        damage,
        records: intact.as_ref().map_or(0, |intact| intact.records),
        has_gap: intact.is_none_or(|intact| intact.is_cut),
    }))
}

/// Repairs a log that no process has open; `None` if it is not damaged. `keys` has its secrets, and the
/// original files go to the new folder `aside`. If the log cannot be continued, all its files go.
///
/// # Errors
/// If a file cannot be read or written.
pub fn repair(
    disk: &dyn Disk,
    keys: &Documents,
    anchor: &Anchor,
    aside: &Path,
) -> Result<Option<Repaired>, Error> {
    let Some(damage) = find_damage(disk, keys)? else {
        return Ok(None);
    };
    let intact = find_intact(disk, keys)?;
    let loss = format!(
        "the log was damaged, so records were set aside: `{}`: {}",
        damage.file, damage.why
    );
    let has_gap = intact.as_ref().is_none_or(|intact| intact.is_cut);
    if has_gap {
        anchor.note_loss(loss.clone())?;
    }
    let mut files = Files {
        disk,
        aside: FsDisk::open(aside)?,
        saved: BTreeSet::new(),
    };
    if let Some(intact) = intact {
        files.keep(&intact)?;
        if find_damage(disk, keys)?.is_none() {
            return Ok(Some(Repaired {
                damage,
                records: intact.records,
                has_gap,
            }));
        }
    }
    if !has_gap {
        anchor.note_loss(loss)?;
    }
    files.remove_malformed_signer(keys)?;
    files.remove(|_| true)?;
    Ok(Some(Repaired {
        damage,
        records: 0,
        has_gap: true,
    }))
}

/// Changes a log's files, each after it is saved.
struct Files<'a> {
    disk: &'a dyn Disk,
    aside: FsDisk,
    saved: BTreeSet<String>,
}

impl Files<'_> {
    fn keep(&mut self, intact: &Intact) -> Result<(), Failure> {
        self.remove(|name| parse_name(name).is_some_and(|(number, _)| number > intact.last))?;
        for (name, bytes) in &intact.derived {
            self.replace(name, bytes.as_slice())?;
        }
        let name = file_name(intact.last, Part::Log);
        let failed = |error| Failure::new("read", &name, error);
        let plain = SegmentFile::open(self.disk, &name).map_err(failed)?;
        // The last segment must be plain.
        if plain.is_compressed() || plain.length().map_err(failed)? != intact.last_bytes {
            self.replace(&name, FileReader::new(&plain, intact.last_bytes, |_| false))?;
        }
        Ok(())
    }

    /// Removes files, the newest segment first.
    fn remove(&mut self, is_removed: impl Fn(&str) -> bool) -> Result<(), Failure> {
        let failed = |error| Failure::new("list", &self.disk.place(), error);
        let mut names = self.disk.list().map_err(failed)?;
        names.retain(|name| name != LOCK && is_removed(name));
        names.sort_by_key(|name| std::cmp::Reverse(parse_name(name)));
        for name in names {
            self.save(&name)?;
            let removed = self.disk.remove(&name).and_then(|()| self.disk.sync_dir());
            removed.map_err(|error| Failure::new("remove", &name, error))?;
        }
        Ok(())
    }

    /// Sets a signing key aside that the new log could not start with.
    fn remove_malformed_signer(&self, keys: &Documents) -> Result<(), Failure> {
        let failed = |error| Failure::new("set aside", SIGNER_FILE, error);
        if let Some(text) = keys.read(SIGNER_FILE).map_err(failed)?
            && keys::decode(&text).is_none()
        {
            write(&self.aside, SIGNER_FILE, text.as_slice())?;
            keys.remove(SIGNER_FILE).map_err(failed)?;
        }
        Ok(())
    }

    fn replace(&mut self, name: &str, content: impl Read) -> Result<(), Failure> {
        self.save(name)?;
        write(self.disk, name, content)
    }

    fn save(&mut self, name: &str) -> Result<(), Failure> {
        if !self.saved.insert(name.to_owned()) {
            return Ok(());
        }
        let failed = |error| Failure::new("read", name, error);
        let file = match self.disk.open(name) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(failed)?,
        };
        let bytes = file.length().map_err(failed)?;
        write(&self.aside, name, FileReader::new(&*file, bytes, is_damage))
    }
}

/// Creates or replaces a file atomically, in chunks.
fn write(disk: &dyn Disk, name: &str, mut content: impl Read) -> Result<(), Failure> {
    let temporary = format!("{name}.new");
    // Remove any leftover file, since `create` fails if one exists.
    let _ = disk.remove(&temporary);
    let written = disk.create(&temporary).and_then(|mut file| {
        let mut chunk = Vec::new();
        while content.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
            file.append(&chunk)?;
            file.sync()?;
            chunk.clear();
        }
        disk.rename(&temporary, name)?;
        disk.sync_dir()
    });
    written.map_err(|error| Failure::new("write", name, error))
}

/// Reads the beginning of a file, with zeros in place of the parts that cannot be read.
pub struct FileReader<'a> {
    file: &'a dyn DiskFile,
    offset: u64,
    end: u64,
    is_skipped: fn(&io::Error) -> bool,
    /// The first error that was skipped.
    pub skipped: Option<io::Error>,
}

impl<'a> FileReader<'a> {
    /// Reads the first `bytes` of `file`. It fails on any error that `is_skipped` does not accept.
    pub fn new(file: &'a dyn DiskFile, bytes: u64, is_skipped: fn(&io::Error) -> bool) -> Self {
        Self {
            file,
            offset: 0,
            end: bytes,
            is_skipped,
            skipped: None,
        }
    }
}

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.end.saturating_sub(self.offset)).unwrap_or(usize::MAX);
        let wanted = left.min(buffer.len());
        let buffer = buffer.get_mut(..wanted).unwrap_or_default();
        if buffer.is_empty() {
            return Ok(0);
        }
        let count = match self.file.read(self.offset, buffer) {
            Err(error) if (self.is_skipped)(&error) => {
                self.skipped.get_or_insert(error);
                buffer.fill(0);
                wanted.min(SKIPPED_BYTES)
            }
            read => read?,
        };
        self.offset = self.offset.saturating_add(count as u64);
        Ok(count)
    }
}
