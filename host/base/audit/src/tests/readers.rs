//! Reads a trail through a disk that behaves like a database: short reads, and errors.

use std::io::{self, ErrorKind};
use std::sync::Mutex;

use super::*;
use crate::disk::{DiskFile, FileId, FileStat};
use crate::segment::{Part, file_name};
use crate::{Cursor, Trail};

const READ_BYTES_MAX: usize = 100;

#[derive(Default)]
struct Probe {
    opened: Vec<String>,
    bytes_read: usize,
    /// Reads of this file fail in this way.
    fault: Option<(String, ErrorKind)>,
}

struct Remote(Arc<dyn Disk>, Arc<Mutex<Probe>>);

struct RemoteFile {
    file: Box<dyn DiskFile>,
    name: String,
    probe: Arc<Mutex<Probe>>,
}

fn read_only<T>() -> io::Result<T> {
    Err(ErrorKind::PermissionDenied.into())
}

impl Disk for Remote {
    fn create(&self, _: &str) -> io::Result<Box<dyn DiskFile>> {
        read_only()
    }
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = self.0.open(name)?;
        self.1.lock().unwrap().opened.push(name.to_owned());
        Ok(Box::new(RemoteFile {
            file,
            name: name.to_owned(),
            probe: Arc::clone(&self.1),
        }))
    }
    fn find(&self, name: &str) -> io::Result<FileStat> {
        self.0.find(name)
    }
    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        read_only()
    }
    fn remove(&self, _: &str) -> io::Result<()> {
        read_only()
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn sync_dir(&self) -> io::Result<()> {
        read_only()
    }
    fn place(&self) -> String {
        self.0.place()
    }
}

impl DiskFile for RemoteFile {
    fn append(&mut self, _: &[u8]) -> io::Result<()> {
        read_only()
    }
    fn sync(&mut self) -> io::Result<()> {
        read_only()
    }
    fn truncate(&mut self, _: u64) -> io::Result<()> {
        read_only()
    }
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut probe = self.probe.lock().unwrap();
        if let Some((name, kind)) = &probe.fault
            && *name == self.name
        {
            return Err((*kind).into());
        }
        let count = buffer.len().min(READ_BYTES_MAX);
        let read = self.file.read(offset, &mut buffer[..count])?;
        probe.bytes_read = probe.bytes_read.saturating_add(read);
        Ok(read)
    }
    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
    fn id(&self) -> io::Result<FileId> {
        self.file.id()
    }
}

fn remote(disk: &SimDisk) -> (Trail, Arc<Mutex<Probe>>) {
    let probe = Arc::new(Mutex::new(Probe::default()));
    let disk: Arc<dyn Disk> = Arc::new(Remote(arc(disk), Arc::clone(&probe)));
    (disk.into(), probe)
}

#[test]
fn short_reads_return_the_whole_trail() {
    let disk = written(30);
    let (trail, _) = remote(&disk);
    assert_eq!(verify_disk(trail.disk(), None).unwrap(), verified(&disk));
    assert!(trail.key().unwrap().is_some());
    let name = file_name(0, Part::Log);
    let whole = crate::disk::read_all(&*disk.open(&name).unwrap(), 0).unwrap();
    assert_eq!(trail.read_file(&name, 0..u64::MAX).unwrap(), whole);
    assert_eq!(trail.read_file(&name, 7..333).unwrap(), whole[7..333]);
}

#[test]
fn an_outage_is_an_error_and_altered_bytes_are_damage() {
    let (trail, probe) = remote(&written(30));
    let parts = [Part::Log, Part::Leaves, Part::Heads].map(|part| file_name(0, part));
    for name in parts.into_iter().chain(["vkey".to_owned()]) {
        probe.lock().unwrap().fault = Some((name.clone(), ErrorKind::NotConnected));
        let error = verify_disk(trail.disk(), None).unwrap_err();
        assert!(error.is_unreachable(), "{name}: {error:?}");
        probe.lock().unwrap().fault = Some((name.clone(), ErrorKind::InvalidData));
        let report = verify_disk(trail.disk(), None).unwrap();
        assert_eq!((report.ok, report.first_bad.unwrap().file), (false, name));
    }
    assert!(trail.key().is_err());
}

#[test]
fn a_cursor_sees_each_record_once_and_an_idle_poll_reads_nothing() {
    let disk = SimDisk::new(1);
    let (mut store, _) = open_store(&disk).unwrap();
    let (trail, probe) = remote(&disk);
    let mut cursor = Cursor::default();
    let mut seen = Vec::new();
    for (from, to) in (0..30).zip(1..) {
        let mut group = group(from, to);
        store.commit(&mut group).unwrap();
        store.absorb(&mut group);
        store.sign_if_due().unwrap();
        cursor
            .poll(&trail, |_, record| seen.push(json(&record)))
            .unwrap();
    }
    assert_eq!(seen.len(), 30);
    assert_eq!(seen, all(&disk));
    assert!(segments(&disk) > 1);
    *probe.lock().unwrap() = Probe::default();
    cursor.poll(&trail, |_, _| panic!("no new record")).unwrap();
    let probe = probe.lock().unwrap();
    assert_eq!(probe.opened.len(), 1);
    assert_eq!(probe.bytes_read, 0);
}
