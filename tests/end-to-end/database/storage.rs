//! The storage interface behaves alike in a data folder and in PostgreSQL.

use std::io::ErrorKind;
use std::sync::Arc;

use kgents_audit::{Config, Disk, Intent, Keys, Log, Record, verify_disk};
use kgents_records::store::FileTables;
use kgents_storage_api::{Documents, Table, Tables};
use kgents_storage_backend::State;
use kgents_tests::{Postgres, until};

use super::{intents, lead};

const FIRST: Table = Table("first/1");
const SECOND: Table = Table("second/1");

#[test]
fn a_data_folder_passes_the_storage_suite() {
    let folder = tempfile::tempdir().unwrap();
    let tables = FileTables::open(&folder.path().join("tables.redb"), &[FIRST, SECOND]).unwrap();
    check(&State::in_folder(folder.path()), &tables);
}

#[test]
fn postgres_passes_the_storage_suite() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let (database, _lease) = lead(&server, &server.url());
    let folder = tempfile::tempdir().unwrap();
    let tables = database.tables();
    check(&State::in_database(folder.path(), database), &*tables);
}

fn check(state: &State, tables: &dyn Tables) {
    check_documents(&state.documents().folder("suite"));
    check_tables(tables);
    check_content(&*state.writable_trail().unwrap(), &*state.trail());
    check_names(&*writable_trail(state), &*state.trail());
    check_log(state);
}

/// A folder's lock can outlive its owner for a moment, in a process that another test forks.
fn writable_trail(state: &State) -> Arc<dyn Disk> {
    until("the trail's lock", || state.writable_trail().ok())
}

fn check_documents(documents: &Documents) {
    assert_eq!(documents.read("b").unwrap(), None);
    assert!(documents.list().unwrap().is_empty());
    documents.create("b", b"first").unwrap();
    let again = documents.create("b", b"second");
    assert_eq!(again.unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!(documents.read("b").unwrap().unwrap(), b"first");
    let large = vec![0xff; 1 << 18];
    for (name, bytes) in [
        ("b", &b"\0replaced"[..]),
        ("a", &[]),
        ("ü 100%_", &large),
        ("inner/c", b"nested"),
    ] {
        documents.write(name, bytes).unwrap();
        assert_eq!(documents.read(name).unwrap().unwrap(), bytes, "{name}");
    }
    assert_eq!(documents.list().unwrap(), ["a", "b", "ü 100%_"]);
    assert_eq!(documents.folder("inner").list().unwrap(), ["c"]);
    assert!(documents.folder("inn").list().unwrap().is_empty());
    assert!(documents.remove("b").unwrap());
    assert!(!documents.remove("b").unwrap());
    assert_eq!(documents.read("b").unwrap(), None);
    for name in ["", "../a", "/a", "a\0"] {
        let refused = documents.write(name, b"").unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidInput, "{name:?}");
    }
}

fn check_tables(tables: &dyn Tables) {
    // Too long for an index entry, also when compressed. The indexed part ends inside a character.
    let mut random = fastrand::Rng::with_seed(1);
    let noise: String = (0..6_000).map(|_| random.alphanumeric()).collect();
    let long = format!("l{}{noise}", "é".repeat(300));
    let long_a = format!("{long}a");
    let long_b = format!("{long}b");
    let mut keys = [
        "",
        "a",
        "a\0",
        "a\0b",
        "a%",
        "a_",
        "ab",
        "B",
        "é",
        "日本",
        "a\u{10ffff}",
        &long_a,
        &long_b,
    ];
    let value = |key: &str| format!("\0{key}").into_bytes();
    let changes = keys.map(|key| FIRST.put(key, value(key)));
    tables.commit(&changes).unwrap();
    let found = tables.get_many(FIRST, &keys).unwrap();
    assert_eq!(found, keys.map(|key| Some(value(key))));
    keys.sort_unstable();
    for prefix in ["", "a", "a\0", "a%", "日", "z", &long, &long_b] {
        let matching = keys.into_iter().filter(|key| key.starts_with(prefix));
        let rows: Vec<_> = matching.map(|key| (key.to_owned(), value(key))).collect();
        assert_eq!(tables.scan(FIRST, prefix).unwrap(), rows, "{prefix:?}");
    }
    assert!(tables.scan(SECOND, "").unwrap().is_empty());

    tables.commit(&[]).unwrap();
    let changes = [
        FIRST.put("a", "overwritten"),
        FIRST.delete("a"),
        FIRST.delete("ab"),
        FIRST.put("ab", ""),
        FIRST.delete("absent"),
        SECOND.put("a", "other"),
    ];
    tables.commit(&changes).unwrap();
    let found = tables.get_many(FIRST, &["ab", "a", "absent", "ab"]);
    assert_eq!(found.unwrap(), [Some(vec![]), None, None, Some(vec![])]);
    assert_eq!(tables.get(SECOND, "a").unwrap().unwrap(), b"other");
}

/// Reads a whole file, in pieces that do not match its chunks.
pub fn content(disk: &dyn Disk, name: &str) -> std::io::Result<Vec<u8>> {
    let file = disk.open(name)?;
    let mut bytes = Vec::new();
    let mut buffer = [0; 3];
    loop {
        match file.read(bytes.len() as u64, &mut buffer)? {
            0 => return Ok(bytes),
            count => bytes.extend_from_slice(&buffer[..count]),
        }
    }
}

fn check_content(disk: &dyn Disk, reader: &dyn Disk) {
    let mut file = disk.create("file").unwrap();
    // The length to truncate to, the bytes to append, and the content after a sync.
    for (length, appended, expected) in [
        (None, "abcd", "abcd"),
        (None, "efgh", "abcdefgh"),
        (None, "ijkl", "abcdefghijkl"),
        (Some(6), "", "abcdef"),
        (Some(5), "XY", "abcdeXY"),
        (Some(4), "", "abcd"),
        (Some(6), "!", "abcd\0\0!"),
        (Some(0), "", ""),
        (None, "new", "new"),
    ] {
        if let Some(length) = length {
            file.truncate(length).unwrap();
        }
        file.append(appended.as_bytes()).unwrap();
        assert_eq!(file.length().unwrap(), expected.len() as u64);
        file.sync().unwrap();
        for disk in [disk, reader] {
            assert_eq!(content(disk, "file").unwrap(), expected.as_bytes());
            assert_eq!(disk.find("file").unwrap().length, expected.len() as u64);
        }
    }
    assert_eq!(file.read(100, &mut [0]).unwrap(), 0);
}

fn check_names(disk: &dyn Disk, reader: &dyn Disk) {
    let taken = disk.create("file").err().unwrap();
    assert_eq!(taken.kind(), ErrorKind::AlreadyExists);
    let read_only = reader.create("other").err().unwrap();
    assert_eq!(read_only.kind(), ErrorKind::PermissionDenied);
    let id = disk.open("file").unwrap().id().unwrap();
    assert_ne!(disk.create("other").unwrap().id().unwrap(), id);
    disk.rename("file", "other").unwrap();
    disk.sync_dir().unwrap();
    assert_eq!(reader.find("other").unwrap().file, id);
    assert_eq!(content(reader, "other").unwrap(), b"new");
    let mut names = reader.list().unwrap();
    names.retain(|name| name != "lock");
    assert_eq!(names, ["other"]);
    disk.remove("other").unwrap();
    for name in ["file", "other"] {
        assert_eq!(reader.find(name).unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(disk.remove(name).unwrap_err().kind(), ErrorKind::NotFound);
    }
}

fn check_log(state: &State) {
    const NOW_MS: u64 = 1_764_547_200_000;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let mut written = Vec::new();
    for round in 0..3 {
        let config = Config::new("eu", Arc::new(|| NOW_MS));
        let keys = Keys::from_secrets([1; 32], &[2; 32]);
        let (log, _) = Log::open(writable_trail(state), config, keys).unwrap();
        for number in 0..5 {
            let event = kgents_audit::event_name(NOW_MS, [0, 0, 0, round, number]);
            written.push(event.clone());
            let intent = Record::Intent(Intent {
                event,
                timestamp_ms: NOW_MS,
                svid: "spiffe://eu.example/users/alice".into(),
                action: "INVOKE".into(),
                target: "parrot".into(),
                trace_id: None,
                details: None,
                carried: None,
            });
            let position = log.append(intent).unwrap();
            runtime.block_on(log.durable(position)).unwrap();
            if (round, number) == (1, 2) {
                log.seal();
            }
        }
        runtime.block_on(log.close()).unwrap();
        let report = verify_disk(&*state.trail(), None).unwrap();
        assert!(report.ok, "{report:?}");
        assert_eq!(report.head.unwrap().size, log.records());
        let read: Vec<_> = intents(state).into_iter().map(|it| it.event).collect();
        assert_eq!(read, written);
    }
}
