//! An in-memory disk with seeded fault injection, for tests of this crate and its dependents. A
//! crash drops, reorders or tears any unsynced write, including directory entries. The disk can
//! also run out of space or fail on demand.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

mod loss;

use loss::{Change, Content, NameChange, Random, write_at};

use crate::disk::{Disk, DiskFile, FileId, FileStat};

/// A disk in memory. Clones are the same disk.
#[derive(Clone, Debug)]
pub struct SimDisk {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<SimState>,
    /// Wakes paused operations, and callers of `wait_held`.
    gate: Condvar,
}

#[derive(Debug)]
struct SimState {
    files: Vec<Content>,
    /// Names as the process sees them.
    names: BTreeMap<String, usize>,
    /// Names as they are after a crash.
    durable_names: BTreeMap<String, usize>,
    pending_names: Vec<NameChange>,
    operations: u64,
    crash_at: Option<u64>,
    crashed: bool,
    space: Option<u64>,
    failing_syncs: u32,
    failing_truncations: u32,
    held: bool,
    waiting: u32,
    random: Random,
}

impl SimDisk {
    /// Creates an empty disk whose faults are determined by `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::with(SimState {
            files: Vec::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
            operations: 0,
            crash_at: None,
            crashed: false,
            space: None,
            failing_syncs: 0,
            failing_truncations: 0,
            held: false,
            waiting: 0,
            random: Random(seed),
        })
    }

    fn with(state: SimState) -> Self {
        Self {
            shared: Arc::new(Shared {
                state: Mutex::new(state),
                gate: Condvar::new(),
            }),
        }
    }

    /// Allows `operations` more mutating operations, then crashes during the next. That operation
    /// and all later ones fail.
    pub fn crash_after(&self, operations: u64) {
        let mut state = self.shared.lock();
        state.crash_at = Some(state.operations.saturating_add(operations));
    }

    /// Whether the machine has crashed.
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.shared.lock().crashed
    }

    /// Returns the number of mutating operations so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.shared.lock().operations
    }

    /// Sets the free space in bytes; `None` for unlimited.
    pub fn set_space(&self, bytes: Option<u64>) {
        self.shared.lock().space = bytes;
    }

    /// Fails the next `count` syncs. Some of their data never becomes durable, although it stays
    /// readable until a crash.
    pub fn fail_syncs(&self, count: u32) {
        self.shared.lock().failing_syncs = count;
    }

    /// Fails the next `count` truncations.
    pub fn fail_cuts(&self, count: u32) {
        self.shared.lock().failing_truncations = count;
    }

    /// Pauses mutating operations until [`Self::release`].
    pub fn hold(&self) {
        self.shared.lock().held = true;
    }

    /// Blocks until an operation is paused.
    pub fn wait_held(&self) {
        let mut state = self.shared.lock();
        while state.waiting == 0 {
            state = self.shared.wait(state);
        }
    }

    /// Resumes paused operations.
    pub fn release(&self) {
        self.shared.lock().held = false;
        self.shared.gate.notify_all();
    }

    /// Returns a copy of the disk as after a crash. `seed` selects which unsynced changes survive.
    #[must_use]
    pub fn after_crash(&self, seed: u64) -> Self {
        let state = self.shared.lock();
        let mut random = Random(seed);
        // Each change survives with a probability of 0, 1/4, 1/2, 3/4 or 1.
        let quarters = random.next() % 5;
        let mut names = state.durable_names.clone();
        for change in &state.pending_names {
            if random.chance(quarters) {
                change.apply(&mut names);
            }
        }
        let survive = |content: &Content| {
            let mut content = content.clone();
            content.lose(&mut random, quarters);
            content.now.clone_from(&content.durable);
            content
        };
        Self::with(SimState {
            files: state.files.iter().map(survive).collect(),
            durable_names: names.clone(),
            names,
            pending_names: Vec::new(),
            operations: 0,
            crash_at: None,
            crashed: false,
            space: None,
            failing_syncs: 0,
            failing_truncations: 0,
            held: false,
            waiting: 0,
            random: Random(seed),
        })
    }

    /// Durably modifies a file, bypassing fault injection. Returns `false` if it does not exist.
    pub fn tamper(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut state = self.shared.lock();
        let Some(content) = state.content_of(name) else {
            return false;
        };
        change(&mut content.now);
        content.durable.clone_from(&content.now);
        content.pending.clear();
        true
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, SimState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, state: MutexGuard<'a, SimState>) -> MutexGuard<'a, SimState> {
        self.gate
            .wait(state)
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs and counts a mutating operation. At the crash point `change` still runs, but the
    /// caller gets an error.
    fn operate<T>(&self, change: impl FnOnce(&mut SimState) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.lock();
        while state.held && !state.crashed {
            state.waiting = state.waiting.saturating_add(1);
            self.gate.notify_all();
            state = self.wait(state);
            state.waiting = state.waiting.saturating_sub(1);
        }
        let crash = || Err(io::Error::other("simulated crash"));
        if state.crashed {
            return crash();
        }
        let now = state.operations;
        state.operations = now.saturating_add(1);
        if state.crash_at == Some(now) {
            state.crashed = true;
            let _ = change(&mut state);
            return crash();
        }
        change(&mut state)
    }
}

impl SimState {
    fn content_of(&mut self, name: &str) -> Option<&mut Content> {
        let id = *self.names.get(name)?;
        self.files.get_mut(id)
    }

    fn content(&mut self, id: usize) -> io::Result<&mut Content> {
        let content = self.files.get_mut(id);
        content.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
    }

    fn change_names(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.pending_names.push(change);
    }
}

/// An open file of a [`SimDisk`].
struct SimFile {
    shared: Arc<Shared>,
    id: usize,
}

impl Disk for SimDisk {
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let id = self.shared.operate(|state| {
            if state.names.contains_key(name) {
                return Err(io::Error::from(io::ErrorKind::AlreadyExists));
            }
            let id = state.files.len();
            state.files.push(Content::default());
            state.change_names(NameChange::Set(name.to_owned(), id));
            Ok(id)
        })?;
        let shared = Arc::clone(&self.shared);
        Ok(Box::new(SimFile { shared, id }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let id = self.shared.lock().names.get(name).copied();
        let id = id.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        let shared = Arc::clone(&self.shared);
        Ok(Box::new(SimFile { shared, id }))
    }

    fn find(&self, name: &str) -> io::Result<FileStat> {
        let file = self.open(name)?;
        Ok(FileStat {
            file: file.id()?,
            length: file.length()?,
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let change = NameChange::Rename(from.to_owned(), to.to_owned());
        self.shared.operate(|state| {
            state.change_names(change);
            Ok(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let change = NameChange::Remove(name.to_owned());
        self.shared.operate(|state| {
            state.change_names(change);
            Ok(())
        })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.shared.lock().names.keys().cloned().collect())
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.shared.operate(|state| {
            if !state.crashed {
                state.durable_names.clone_from(&state.names);
                state.pending_names.clear();
            }
            Ok(())
        })
    }

    fn place(&self) -> String {
        "a simulated disk".to_owned()
    }
}

impl DiskFile for SimFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.shared.operate(|state| {
            let space = state.space.unwrap_or(u64::MAX);
            let fits = usize::try_from(space)
                .unwrap_or(usize::MAX)
                .min(bytes.len());
            state.space = state.space.map(|space| space.saturating_sub(fits as u64));
            let content = state.content(self.id)?;
            let written = bytes.get(..fits).unwrap_or_default();
            content.pending.push(Change::Write {
                offset: content.now.len(),
                bytes: written.to_vec(),
            });
            content.now.extend_from_slice(written);
            if fits == bytes.len() {
                Ok(())
            } else {
                Err(io::Error::from(io::ErrorKind::StorageFull))
            }
        })
    }

    fn sync(&mut self) -> io::Result<()> {
        self.shared.operate(|state| {
            if state.crashed {
                return Ok(());
            }
            if state.failing_syncs > 0 {
                state.failing_syncs = state.failing_syncs.saturating_sub(1);
                let mut random = state.random.clone();
                let quarters = random.next() % 4;
                state.content(self.id)?.lose(&mut random, quarters);
                state.random = random;
                return Err(io::Error::other("simulated sync failure"));
            }
            let content = state.content(self.id)?;
            for change in std::mem::take(&mut content.pending) {
                match change {
                    Change::Write { offset, bytes } => {
                        write_at(&mut content.durable, offset, &bytes);
                    }
                    Change::Length(length) => content.durable.resize(length, 0),
                }
            }
            Ok(())
        })
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        self.shared.operate(|state| {
            if state.failing_truncations > 0 {
                state.failing_truncations = state.failing_truncations.saturating_sub(1);
                return Err(io::Error::other("simulated truncate failure"));
            }
            let content = state.content(self.id)?;
            let freed = content.now.len().saturating_sub(length);
            content.now.resize(length, 0);
            content.pending.push(Change::Length(length));
            state.space = state.space.map(|space| space.saturating_add(freed as u64));
            Ok(())
        })
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.shared.lock();
        let content = state.content(self.id)?;
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let available = content.now.get(offset..).unwrap_or_default();
        let length = available.len().min(buffer.len());
        if let (Some(to), Some(from)) = (buffer.get_mut(..length), available.get(..length)) {
            to.copy_from_slice(from);
        }
        Ok(length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.shared.lock().content(self.id)?.now.len() as u64)
    }

    fn id(&self) -> io::Result<FileId> {
        Ok(FileId {
            device: 0,
            inode: self.id as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::read_all;

    fn content(disk: &SimDisk, name: &str) -> Option<Vec<u8>> {
        let file = disk.open(name).ok()?;
        Some(read_all(&*file, 0).unwrap())
    }

    #[test]
    fn synced_data_survives_a_crash_and_unsynced_data_may_not() {
        let mut lost = 0;
        let mut kept = 0;
        let mut torn = 0;
        let mut nameless = 0;
        for seed in 0..400 {
            let disk = SimDisk::new(seed);
            let mut file = disk.create("a").unwrap();
            file.append(b"safe").unwrap();
            file.sync().unwrap();
            disk.sync_dir().unwrap();
            disk.create("b").unwrap();
            file.append(&[b'x'; 2000]).unwrap();
            let after = disk.after_crash(seed);
            let found = content(&after, "a").unwrap();
            assert_eq!(&found[..4], b"safe");
            match found.iter().filter(|byte| **byte == b'x').count() {
                0 => lost += 1,
                2000 => kept += 1,
                _ => torn += 1,
            }
            nameless += u32::from(content(&after, "b").is_none());
        }
        assert!(lost > 40 && kept > 10 && torn > 100 && nameless > 100);
    }

    #[test]
    fn data_of_a_failed_sync_is_readable_until_a_crash() {
        let lost = (0..50).filter(|seed| {
            let disk = SimDisk::new(*seed);
            let mut file = disk.create("a").unwrap();
            disk.sync_dir().unwrap();
            disk.fail_syncs(1);
            file.append(b"gone").unwrap();
            assert!(file.sync().is_err());
            file.sync().unwrap();
            assert_eq!(content(&disk, "a").unwrap(), b"gone");
            content(&disk.after_crash(*seed), "a").unwrap() != b"gone"
        });
        assert!(lost.count() > 10);
    }

    #[test]
    fn a_full_disk_writes_a_prefix_and_truncation_frees_space() {
        let disk = SimDisk::new(1);
        let mut file = disk.create("a").unwrap();
        disk.set_space(Some(3));
        let error = file.append(b"hello").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(content(&disk, "a").unwrap(), b"hel");
        file.truncate(1).unwrap();
        file.append(b"oh").unwrap();
        assert_eq!(content(&disk, "a").unwrap(), b"hoh");
    }
}
