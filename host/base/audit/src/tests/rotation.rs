//! Rotates the signing key, with crashes, and with forgeries by the retired key.

use super::*;
use crate::Keyring;
use crate::note::NoteSigner;
use crate::segment::{Part, file_name};

fn signer(seed: u8) -> NoteSigner {
    NoteSigner::new(&config().origin(), &[seed; 32]).unwrap()
}

/// The keys while a rotation to the seed 3 is requested.
fn rotating() -> Keys {
    let mut keys = keys();
    keys.next = Some([3; 32]);
    keys
}

/// Writes the records 12 to 15 with the next key. Returns whether they were acknowledged.
fn rotate(disk: &SimDisk) -> bool {
    let (mut store, _) = recover(&arc(disk), config(), &rotating()).unwrap();
    rotate_store(&mut store)
}

fn rotate_store(store: &mut Store) -> bool {
    store.signing.lock().next = Some(signer(3));
    let mut group = group(12, 15);
    let is_written = store.commit(&mut group).is_ok();
    if is_written {
        store.absorb(&mut group);
    }
    let _ = store.sign();
    is_written
}

fn damage(disk: &SimDisk, trusted: u8) -> String {
    let report = verify_disk(disk, Some(signer(trusted).verifier())).unwrap();
    report.first_bad.map(|bad| bad.why).unwrap_or_default()
}

fn put(disk: &SimDisk, name: &str, bytes: &[u8]) {
    crate::disk::write_atomically(disk, name, bytes).unwrap();
}

#[test]
fn a_rotation_survives_a_crash_in_every_operation() {
    for (at, seed) in (0..30).flat_map(|at| (0..4).map(move |seed| (at, seed))) {
        let disk = written(12);
        let (mut store, _) = open_store(&disk).unwrap();
        disk.crash_after(at);
        let is_acknowledged = rotate_store(&mut store);
        let disk = disk.after_crash(seed);
        assert_eq!(damage(&disk, 1), "", "{at} {seed}");
        let is_rotated = !Keyring::read(&disk).unwrap().rotations.is_empty();
        assert!(is_rotated || !is_acknowledged, "{at} {seed}");
        assert!(is_rotated || rotate(&disk));
        recover(&arc(&disk), config(), &rotating()).unwrap();
        assert_eq!([damage(&disk, 1), damage(&disk, 3)], ["", ""]);
        assert!(open_store(&disk).is_err(), "the old key opens the log");
    }
}

#[test]
fn a_retired_key_signs_no_later_head() {
    let disk = written(12);
    assert!(rotate(&disk));
    let head = verified(&disk).head.unwrap();
    let last = chain::load(&disk).unwrap().links.pop().unwrap().number;
    disk.tamper(&file_name(last, Part::Heads), |bytes| {
        bytes.extend(signer(1).sign(&head.text()));
    });
    assert!(damage(&disk, 1).contains("retired key"));
}

#[test]
fn a_retired_key_signs_no_other_history() {
    let honest = written(12);
    assert!(rotate(&honest));
    let note = Keyring::read(&honest).unwrap().rotations.remove(0).note;
    for (records, expected) in [(1..13, "retired key"), (0..6, "only 6 are signed")] {
        let forged = SimDisk::new(0);
        let (mut store, _) = open_store(&forged).unwrap();
        let mut group = group(records.start, records.end);
        store.commit(&mut group).unwrap();
        store.absorb(&mut group);
        store.sign().unwrap();
        assert!(damage(&forged, 3).contains("the trusted key is"));
        put(&forged, "rotation.1", note.as_bytes());
        assert!(damage(&forged, 3).contains(expected), "{records:?}");
        assert!(recover(&arc(&forged), config(), &rotating()).is_err());
    }
}

#[test]
fn a_retired_key_expires_no_further_records() {
    let disk = written(61);
    let (log, _) = open_log(&disk);
    let first = log.segments()[1].first;
    log.expire_before(first).unwrap();
    drop(log);
    // Only the log tells a rotation how far the records have expired, also after a restart.
    let (log, _) = open_log(&disk);
    let dir = tempfile::tempdir().unwrap();
    let key = Keys::request_rotation(&dir.path().into(), &config().origin()).unwrap();
    log.begin_rotation(&dir.path().into()).unwrap();
    callers::runtime().block_on(async {
        log.durable(log.append(record(61)).unwrap()).await.unwrap();
        log.close().await.unwrap();
    });
    let damage = || verify_disk(&disk, Some(&key)).unwrap().first_bad;
    assert!(damage().is_none());
    crate::retention::write_note(&disk, first + 1, &signer(1)).unwrap();
    assert!(
        damage()
            .unwrap()
            .why
            .contains("not signed by the trail's key")
    );
}
