//! Tests with a full disk and failing syncs: no lost record is acknowledged, and the log
//! continues.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::segment::{Part, file_name};
use crate::store::Store;

/// Commits the records `from..to` as a group. Returns the error code on failure.
fn commit(store: &mut Store, from: usize, to: usize) -> Result<(), &'static str> {
    let mut group = group(from, to);
    store
        .commit(&mut group)
        .map_err(|failure| Error::from(failure).code())?;
    store.absorb(&mut group);
    let _ = store.sign_if_due();
    Ok(())
}

fn check_contains(disk: &SimDisk, records: usize, context: &str) {
    let expected: Vec<_> = (0..records).map(|index| json(&record(index))).collect();
    assert_eq!(all(disk), expected, "{context}");
    let report = verify_disk(disk, None).unwrap();
    assert!(report.ok, "{context}: {report:?}");
}

#[test]
fn a_failed_sync_loses_only_its_group_and_starts_a_new_segment() {
    for seed in 0..60 {
        for failing in 1..5_u32 {
            let context = format!("seed {seed}, {failing} failing");
            let disk = SimDisk::new(seed);
            let (mut store, _) = open_store(&disk).unwrap();
            commit(&mut store, 0, 3).unwrap();
            disk.fail_syncs(failing);
            disk.fail_cuts(u32::from(seed % 2 == 0));
            // The second failing sync follows the truncation; later ones belong to new segments.
            let mut refused = 0;
            while let Err(code) = commit(&mut store, 3, 7) {
                assert_eq!(code, "audit-disk-failed");
                refused += 1;
                assert!(refused < 100, "the log never recovered");
            }
            assert!(refused >= 1);
            assert!(segments(&disk) >= 2, "{context}");
            commit(&mut store, 7, 9).unwrap();
            drop(store);
            check_contains(&disk, 9, &context);
            let after = disk.after_crash(seed);
            let (_, recovery) = open_store(&after).unwrap();
            assert_eq!(recovery.records, 9, "{context}");
            check_contains(&after, 9, &context);
        }
    }
}

#[test]
fn a_full_disk_is_reported_and_writes_resume_when_space_is_freed() {
    for space in (0..3_000).step_by(61) {
        let context = format!("{space} bytes");
        let disk = SimDisk::new(space);
        let (mut store, _) = open_store(&disk).unwrap();
        commit(&mut store, 0, 3).unwrap();
        disk.set_space(Some(space));
        let mut acknowledged = 3;
        let mut refused = 0;
        while refused < 4 {
            match commit(&mut store, acknowledged, acknowledged + 2) {
                Ok(()) => acknowledged += 2,
                Err(code) => {
                    assert_eq!(code, "audit-disk-full", "{context}");
                    refused += 1;
                }
            }
            assert!(acknowledged < 100, "the disk never filled");
        }
        let after = disk.after_crash(space);
        open_store(&after).unwrap();
        let found = all(&after).len();
        assert!(found >= acknowledged, "{context}");
        disk.set_space(None);
        commit(&mut store, acknowledged, acknowledged + 2).unwrap();
        store.sign().unwrap();
        drop(store);
        check_contains(&disk, acknowledged + 2, &context);
        let after = disk.after_crash(space);
        open_store(&after).unwrap();
        check_contains(&after, acknowledged + 2, &context);
        assert_eq!(verified(&after).head.unwrap().size, acknowledged as u64 + 2);
    }
}

#[test]
fn a_crash_right_after_a_failure_loses_nothing_acknowledged() {
    for seed in 0..300 {
        let disk = SimDisk::new(seed);
        let (mut store, _) = open_store(&disk).unwrap();
        commit(&mut store, 0, 3).unwrap();
        disk.fail_syncs(1);
        disk.crash_after(seed % 12);
        let mut acknowledged = 3;
        for _ in 0..4 {
            if commit(&mut store, acknowledged, acknowledged + 4).is_ok() {
                acknowledged += 4;
            }
        }
        let after = disk.after_crash(seed);
        assert!(verify_disk(&after, None).unwrap().ok, "seed {seed}");
        let (_, recovery) = open_store(&after).unwrap();
        assert!(recovery.records >= acknowledged as u64, "seed {seed}");
        check_contains(
            &after,
            usize::try_from(recovery.records).unwrap(),
            &format!("seed {seed}"),
        );
    }
}

#[test]
fn a_failed_head_blocks_no_record_and_is_retried() {
    let disk = SimDisk::new(1);
    let (mut store, _) = open_store(&disk).unwrap();
    let mut three = group(0, 3);
    store.commit(&mut three).unwrap();
    store.absorb(&mut three);
    for _ in 0..3 {
        disk.fail_syncs(1);
        assert!(store.sign().is_err());
        assert!(store.head().is_none());
    }
    let mut two = group(3, 5);
    store.commit(&mut two).unwrap();
    store.absorb(&mut two);
    store.sign().unwrap();
    assert_eq!(store.head().unwrap().size, 5);
    assert_eq!(verified(&disk).head.unwrap().size, 5);
    assert_eq!(verified(&disk.after_crash(9)).unsigned, 0);
}

#[test]
fn a_clock_that_jumps_leaves_no_record_without_a_head() {
    let disk = SimDisk::new(2);
    let time = Arc::new(AtomicU64::new(1_765_463_452_123));
    let clock = Arc::clone(&time);
    let config = Config {
        head_ms: 1_000,
        ..Config::new("eu-1", Arc::new(move || clock.load(Ordering::Relaxed)))
    };
    let (mut store, _) = recover(&arc(&disk), config, &keys()).unwrap();
    commit(&mut store, 0, 3).unwrap();
    assert!(store.head().is_none(), "a head is not due yet");
    // After a suspend, old records are signed before the next write.
    time.fetch_add(3_600_000, Ordering::Relaxed);
    store.sign_if_late().unwrap();
    assert_eq!(store.head().unwrap().size, 3);
    // After the clock goes backwards the elapsed time is unknown, so a head is signed.
    time.fetch_sub(3_600_000, Ordering::Relaxed);
    commit(&mut store, 3, 5).unwrap();
    assert_eq!(store.head().unwrap().size, 5);
}

/// Checks that commits fail after `displace` acts on the active segment, until `restore` undoes it.
fn check_displaced(displace: impl Fn(&SimDisk, &str), restore: impl Fn(&SimDisk, &str)) {
    let disk = SimDisk::new(3);
    let live = file_name(0, Part::Log);
    let (mut store, _) = open_store(&disk).unwrap();
    commit(&mut store, 0, 3).unwrap();
    displace(&disk, &live);
    for _ in 0..3 {
        assert_eq!(commit(&mut store, 3, 7), Err("audit-displaced"));
    }
    assert_eq!(segments_begun(&disk), 1, "no new segment may be started");
    assert_eq!(store.count(), 3);
    restore(&disk, &live);
    commit(&mut store, 3, 5).unwrap();
    store.sign().unwrap();
    check_contains(&disk, 5, "put back");
}

fn segments_begun(disk: &SimDisk) -> usize {
    let names = disk.list().unwrap();
    let is_log = |name: &&String| name.ends_with(".log");
    names.iter().filter(is_log).count()
}

#[test]
fn a_moved_segment_rejects_writes_until_restored() {
    check_displaced(
        |disk, live| disk.rename(live, "elsewhere.log").unwrap(),
        |disk, live| disk.rename("elsewhere.log", live).unwrap(),
    );
}

#[test]
fn a_replaced_segment_rejects_writes_until_restored() {
    check_displaced(
        |disk, live| {
            disk.rename(live, "the true one").unwrap();
            let mut copy = disk.create(live).unwrap();
            copy.append(&[0; 10_000]).unwrap();
        },
        |disk, live| disk.rename("the true one", live).unwrap(),
    );
}

#[test]
fn an_externally_truncated_segment_rejects_writes() {
    let disk = SimDisk::new(3);
    let (mut store, _) = open_store(&disk).unwrap();
    commit(&mut store, 0, 3).unwrap();
    disk.tamper(&file_name(0, Part::Log), |bytes| bytes.truncate(100));
    for _ in 0..2 {
        assert_eq!(commit(&mut store, 3, 7), Err("audit-displaced"));
    }
}

#[test]
fn a_head_is_not_signed_over_records_that_are_gone() {
    let disk = SimDisk::new(4);
    let (mut store, _) = open_store(&disk).unwrap();
    let mut three = group(0, 3);
    store.commit(&mut three).unwrap();
    store.absorb(&mut three);
    disk.remove(&file_name(0, Part::Log)).unwrap();
    let failure = store.sign().unwrap_err();
    assert!(failure.is_displaced(), "{failure}");
    assert!(store.head().is_none() && store.is_unsigned());
}

#[test]
fn invalid_settings_and_wrong_or_missing_keys_are_rejected() {
    let disk = written(3);
    let other = Keys::from_secrets([9; 32], &[2; 32]);
    let error = recover(&arc(&disk), config(), &other)
        .map(|_| ())
        .unwrap_err();
    assert_eq!(error.code(), "audit-key-changed");
    let config = Config {
        cluster: "a b".into(),
        ..config()
    };
    let error = recover(&arc(&disk), config, &keys())
        .map(|_| ())
        .unwrap_err();
    assert_eq!(error.code(), "audit-config");
    disk.remove("vkey").unwrap();
    assert_eq!(
        open_store(&disk).map(|_| ()).unwrap_err().code(),
        "audit-absent"
    );
    assert_eq!(verify_disk(&disk, None).unwrap_err().code(), "audit-absent");
}
