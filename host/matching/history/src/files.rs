//! Append-only history files, rotated at startup and by size, and deleted oldest first. A file
//! is never reopened for writing, so only its end can be torn.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Suffix of a history file's name.
const SUFFIX: &str = ".jsonl";
/// A file holds at most this fraction (1/16) of the limits, so deleting one loses no more than that.
const PARTS: u64 = 16;

/// Retention limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum age of a file.
    pub age: Duration,
    /// Maximum total size of all files.
    pub bytes: u64,
}

impl Default for Limits {
    /// One week, to cover a weekly traffic cycle, and 256 MiB.
    fn default() -> Self {
        Self {
            age: Duration::from_secs(7 * 24 * 60 * 60),
            bytes: 256 * 1024 * 1024,
        }
    }
}

impl Limits {
    fn age_ms(&self) -> u64 {
        u64::try_from(self.age.as_millis()).unwrap_or(u64::MAX)
    }
}

/// A history file, named after its creation time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Part {
    pub(crate) begun_ms: u64,
    pub(crate) bytes: u64,
}

impl Part {
    pub(crate) fn path(&self, dir: &Path) -> PathBuf {
        dir.join(format!("{:020}{SUFFIX}", self.begun_ms))
    }

    /// Lists a folder's history files, oldest first. A missing folder has none.
    pub(crate) fn all(dir: &Path) -> io::Result<Vec<Self>> {
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut parts = Vec::new();
        for entry in entries {
            let entry = entry?;
            let begun = entry.file_name().to_str().and_then(begun_ms);
            // The file may have been deleted since it was listed.
            if let Some((begun_ms, metadata)) = begun.zip(entry.metadata().ok()) {
                let bytes = metadata.len();
                parts.push(Self { begun_ms, bytes });
            }
        }
        parts.sort();
        Ok(parts)
    }
}

fn begun_ms(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    let is_plain = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_plain.then(|| digits.parse().ok())?
}

/// The writer's view of a history folder.
pub(crate) struct Files {
    dir: PathBuf,
    limits: Limits,
    /// Oldest first; the last is `current` while there is one.
    parts: VecDeque<Part>,
    current: Option<File>,
}

impl Files {
    /// Creates the folder with mode 0700 if needed, and applies the retention limits.
    pub(crate) fn open(dir: &Path, limits: Limits, now_ms: u64) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        fs::set_permissions(dir, Permissions::from_mode(0o700))?;
        let mut files = Self {
            dir: dir.to_owned(),
            limits,
            parts: Part::all(dir)?.into(),
            current: None,
        };
        files.make_room(0, now_ms)?;
        Ok(files)
    }

    /// Bytes in all files.
    pub(crate) fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Appends whole lines.
    pub(crate) fn append(&mut self, lines: &[u8], now_ms: u64) -> io::Result<()> {
        let bytes = lines.len() as u64;
        if self.is_full(bytes, now_ms) {
            self.current = None;
        }
        self.make_room(bytes, now_ms)?;
        let mut file = match self.current.take() {
            Some(file) => file,
            None => self.begin(now_ms)?,
        };
        // After a failure the file is not reused, since its last line may be torn.
        file.write_all(lines)?;
        self.current = Some(file);
        if let Some(last) = self.parts.back_mut() {
            last.bytes += bytes;
        }
        Ok(())
    }

    /// Deletes the oldest files while they are too old, or `more` bytes would exceed the size limit.
    pub(crate) fn make_room(&mut self, more: u64, now_ms: u64) -> io::Result<()> {
        let age_ms = self.limits.age_ms();
        loop {
            let bytes = self.bytes().saturating_add(more);
            let Some(oldest) = self.parts.front() else {
                return Ok(());
            };
            let is_old = oldest.begun_ms.saturating_add(age_ms) < now_ms;
            let is_last = self.parts.len() == 1 && self.current.is_some();
            if !is_old && (bytes <= self.limits.bytes || is_last) {
                return Ok(());
            }
            match fs::remove_file(oldest.path(&self.dir)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            self.parts.pop_front();
            if self.parts.is_empty() {
                self.current = None;
            }
        }
    }

    /// Whether the current file must be rotated.
    fn is_full(&self, more: u64, now_ms: u64) -> bool {
        self.parts.back().is_some_and(|last| {
            last.bytes.saturating_add(more) > self.limits.bytes / PARTS
                || now_ms.saturating_sub(last.begun_ms) > self.limits.age_ms() / PARTS
        })
    }

    fn begin(&mut self, now_ms: u64) -> io::Result<File> {
        // Keep the names increasing even if the clock went back.
        let after = self.parts.back().map_or(0, |last| last.begun_ms + 1);
        let part = Part {
            begun_ms: now_ms.max(after),
            bytes: 0,
        };
        let mut options = OpenOptions::new();
        options.append(true).create_new(true).mode(0o600);
        let file = options.open(part.path(&self.dir))?;
        self.parts.push_back(part);
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        age: Duration::from_millis(1_600),
        bytes: 160,
    };

    fn begun(dir: &Path) -> Vec<u64> {
        let parts = Part::all(dir).unwrap();
        parts.iter().map(|part| part.begun_ms).collect()
    }

    #[test]
    fn the_oldest_files_are_deleted_by_size_and_age() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::open(dir.path(), LIMITS, 0).unwrap();
        for now_ms in 0..20 {
            files.append(&[b'x'; 10], now_ms).unwrap();
        }
        assert_eq!(files.bytes(), 160);
        assert_eq!(begun(dir.path()), (4..20).collect::<Vec<_>>());
        files.make_room(0, 1_610).unwrap();
        assert_eq!(begun(dir.path()), (10..20).collect::<Vec<_>>());
        files.make_room(0, 9_999).unwrap();
        assert!(begun(dir.path()).is_empty());
        files.append(b"x", 9_999).unwrap();
        assert_eq!(begun(dir.path()), [9_999]);
    }

    #[test]
    fn each_start_opens_a_new_file_even_if_the_clock_went_back() {
        let dir = tempfile::tempdir().unwrap();
        for now_ms in [500, 500, 400] {
            let mut files = Files::open(dir.path(), LIMITS, now_ms).unwrap();
            files.append(b"x", now_ms).unwrap();
            files.append(b"y", now_ms).unwrap();
        }
        assert_eq!(begun(dir.path()), [500, 501, 502]);
    }

    #[test]
    fn files_that_are_not_ours_stay() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["notes.jsonl", "1.jsonl", "+0000000000000000001.jsonl"] {
            fs::write(dir.path().join(name), "x").unwrap();
        }
        let mut files = Files::open(dir.path(), LIMITS, 99_999).unwrap();
        files.append(b"x", 99_999).unwrap();
        assert_eq!(begun(dir.path()), [99_999]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4);
    }
}
