//! Tests with many concurrent callers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::*;
use crate::{FsDisk, verify};

pub(super) fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(4).build().unwrap()
}

/// Polls until `is_done`, and fails instead of hanging.
#[track_caller]
fn wait_until(is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_done() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::yield_now();
    }
}

#[test]
fn concurrent_appends_are_all_stored_in_per_caller_order() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let disk = Arc::new(FsDisk::open(dir.path()).unwrap());
        let config = Config {
            segment_bytes: 100_000,
            ..config()
        };
        Log::open(disk, config, keys()).unwrap()
    };
    let (log, _) = open();
    runtime().block_on(async {
        let callers = (0..64).map(|caller| {
            let log = log.clone();
            tokio::spawn(async move {
                let mut last = None;
                for turn in 0..10 {
                    let record = intent(caller * 100 + turn);
                    let position = log.append(record).unwrap();
                    log.durable(position).await.unwrap();
                    assert!(last < Some(position));
                    assert!(log.records() > position.index());
                    last = Some(position);
                }
            })
        });
        for caller in callers.collect::<Vec<_>>() {
            caller.await.unwrap();
        }
        assert!(log.head().is_some_and(|head| head.size > 0));
        log.close().await.unwrap();
        log.close().await.unwrap();
    });
    assert_eq!(log.append(intent(0)).unwrap_err().code(), "audit-closed");
    assert_eq!(log.head().unwrap().size, 640);
    let found: Vec<_> = log.replay(Position::at(600)).map(Result::unwrap).collect();
    assert_eq!((found.len(), found[0].0), (40, Position::at(600)));
    drop(log);
    let report = verify(dir.path()).unwrap();
    assert!(report.ok, "{report:?}");
    assert_eq!(
        (report.events, report.unknown, report.unsigned),
        (0, 640, 0)
    );
    let (log, recovery) = open();
    assert_eq!((recovery.records, recovery.repaired_bytes), (640, 0));
    let mut turns = BTreeMap::new();
    for intent in &recovery.open_intents {
        let number = usize::from_str_radix(&intent.event[22..], 16).unwrap();
        let turn = turns.entry(number / 100).or_insert(0);
        assert_eq!(number % 100, *turn);
        *turn += 1;
    }
    assert_eq!(turns.len(), 64);
    drop(log);
}

#[test]
fn a_failed_group_fails_its_records_and_those_queued_after_it() {
    let disk = SimDisk::new(5);
    let (log, _) = open_log(&disk);
    runtime().block_on(async {
        log.durable(log.append(record(0)).unwrap()).await.unwrap();
        // Wait until the writer has signed and is idle, so that `hold` pauses the next write.
        wait_until(|| log.head().is_some_and(|head| head.size > 0));
        disk.hold();
        let first = log.append(record(1)).unwrap();
        disk.wait_held();
        let failed: Vec<_> = (2..6)
            .map(|index| log.append(record(index)).unwrap())
            .collect();
        disk.fail_syncs(1);
        disk.release();
        for position in [first].into_iter().chain(failed) {
            let error = log.durable(position).await.unwrap_err();
            assert_eq!(error.code(), "audit-disk-failed");
        }
        assert_eq!(log.records(), 1);
        let next = usize::try_from(log.records()).unwrap();
        let again = log.append(record(next)).unwrap();
        assert_eq!(again.index(), next as u64);
        log.durable(again).await.unwrap();
        // A position from a failed group stays failed, even after its index is reused.
        if first == again {
            assert_eq!(
                log.durable(first).await.unwrap_err().code(),
                "audit-disk-failed"
            );
        }
        log.close().await.unwrap();
    });
    let report = verified(&disk);
    assert_eq!(report.head.unwrap().size, log.records());
    let expected: Vec<_> = (0..all(&disk).len())
        .map(|index| json(&record(index)))
        .collect();
    assert_eq!(all(&disk), expected);
}

#[test]
fn moving_an_idle_log_is_detected() {
    let disk = SimDisk::new(11);
    let (log, _) = open_log(&disk);
    runtime().block_on(async {
        log.durable(log.append(record(0)).unwrap()).await.unwrap();
        let live = crate::segment::file_name(0, crate::segment::Part::Log);
        disk.rename(&live, "elsewhere").unwrap();
        wait_until(|| log.is_failing());
        disk.rename("elsewhere", &live).unwrap();
        log.durable(log.append(record(1)).unwrap()).await.unwrap();
        assert!(!log.is_failing());
        log.close().await.unwrap();
    });
    assert_eq!(verified(&disk).head.unwrap().size, 2);
}

#[test]
fn a_failed_log_becomes_available_again_without_an_append() {
    let disk = SimDisk::new(12);
    let (log, _) = open_log(&disk);
    runtime().block_on(async {
        log.durable(log.append(record(0)).unwrap()).await.unwrap();
        disk.fail_syncs(u32::MAX);
        assert!(log.durable(log.append(record(1)).unwrap()).await.is_err());
        assert!(log.is_unavailable());
        disk.fail_syncs(0);
        wait_until(|| !log.is_unavailable());
        assert!(
            log.is_failing(),
            "calls wait for their intent until one is durable"
        );
        log.durable(log.append(record(1)).unwrap()).await.unwrap();
        log.close().await.unwrap();
    });
    assert_eq!(verified(&disk).head.unwrap().size, 2);
}

#[test]
fn removing_the_folder_fails_the_next_append_and_close() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("audit");
    let disk = Arc::new(FsDisk::open(&folder).unwrap());
    let (log, _) = Log::open(disk, config(), keys()).unwrap();
    runtime().block_on(async {
        let acknowledged = log.append(record(0)).unwrap();
        log.durable(acknowledged).await.unwrap();
        std::fs::remove_dir_all(&folder).unwrap();
        let lost = log.append(record(1)).unwrap();
        let error = log.durable(lost).await.unwrap_err();
        assert_eq!(error.code(), "audit-displaced");
        assert!(log.is_failing());
        let error = log.close().await.unwrap_err();
        assert_eq!(error.code(), "audit-displaced");
    });
}

#[test]
fn a_full_disk_fails_every_append_and_keeps_durable_records() {
    let disk = SimDisk::new(6);
    let (log, _) = open_log(&disk);
    runtime().block_on(async {
        let acknowledged = log.append(record(0)).unwrap();
        log.durable(acknowledged).await.unwrap();
        disk.set_space(Some(0));
        for _ in 0..50 {
            let position = log.append(record(1)).unwrap();
            assert_eq!(position.index(), 1);
            let error = log.durable(position).await.unwrap_err();
            assert_eq!(error.code(), "audit-disk-full");
        }
        log.durable(acknowledged).await.unwrap();
        disk.set_space(None);
        log.close().await.unwrap();
    });
    assert_eq!(all(&disk).len(), 1);
    verified(&disk);
}

#[test]
fn a_full_buffer_rejects_appends_until_it_drains() {
    let disk = SimDisk::new(7);
    let config = Config {
        buffer_bytes: 2_000,
        ..config()
    };
    let (log, _) = Log::open(arc(&disk), config, keys()).unwrap();
    runtime().block_on(async {
        disk.hold();
        let mut last = log.append(record(0)).unwrap();
        disk.wait_held();
        let error = loop {
            match log.append(record(usize::try_from(last.index()).unwrap() + 1)) {
                Ok(position) => last = position,
                Err(error) => break error,
            }
            assert!(last.index() < 20);
        };
        assert_eq!(error.code(), "audit-buffer-full");
        disk.release();
        log.durable(last).await.unwrap();
        let next = usize::try_from(last.index()).unwrap() + 1;
        log.durable(log.append(record(next)).unwrap())
            .await
            .unwrap();
        assert_eq!(log.records(), next as u64 + 1);
    });
    drop(log);
    verified(&disk);
}

#[test]
fn dropping_the_last_handle_writes_and_signs_what_was_appended() {
    let disk = SimDisk::new(8);
    let (log, _) = open_log(&disk);
    for index in 0..5 {
        log.append(record(index)).unwrap();
    }
    drop(log);
    let report = verified(&disk.after_crash(0));
    assert_eq!(
        (report.events, report.unknown, report.head.unwrap().size),
        (2, 1, 5)
    );
}

#[test]
fn a_crash_under_concurrent_appends_loses_no_acknowledged_record() {
    let runtime = runtime();
    for seed in 0..120 {
        let disk = SimDisk::new(seed);
        let (log, _) = open_log(&disk);
        disk.crash_after(seed % 40);
        let acknowledged = runtime.block_on(async {
            let callers = (0..8_usize).map(|caller| {
                let log = log.clone();
                tokio::spawn(async move {
                    let mut acknowledged = Vec::new();
                    for turn in 0..20 {
                        let number = caller * 100 + turn;
                        let Ok(position) = log.append(intent(number)) else {
                            break;
                        };
                        if log.durable(position).await.is_err() {
                            break;
                        }
                        acknowledged.push((position.index(), number));
                    }
                    acknowledged
                })
            });
            let mut acknowledged = BTreeMap::new();
            for caller in callers.collect::<Vec<_>>() {
                acknowledged.extend(caller.await.unwrap());
            }
            acknowledged
        });
        drop(log);
        let after = disk.after_crash(seed);
        open_store(&after).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        let found = all(&after);
        for (index, number) in acknowledged {
            let index = usize::try_from(index).unwrap();
            assert_eq!(found[index], json(&intent(number)), "seed {seed}");
        }
        verified(&after);
    }
}

#[test]
fn an_idle_log_gets_a_head_over_its_last_records() {
    let disk = SimDisk::new(9);
    // The clock is frozen, so only the idle timer can trigger a head.
    let config = Config {
        head_ms: 1,
        ..config()
    };
    let (log, _) = Log::open(arc(&disk), config, keys()).unwrap();
    log.append(record(0)).unwrap();
    wait_until(|| log.head().is_some_and(|head| head.size > 0));
    assert_eq!(verified(&disk.after_crash(1)).head.unwrap().size, 1);
}

#[test]
fn a_failed_final_head_is_reported_and_loses_no_record() {
    let disk = SimDisk::new(10);
    let config = Config {
        head_ms: u64::MAX,
        ..config()
    };
    let (log, _) = Log::open(arc(&disk), config, keys()).unwrap();
    runtime().block_on(async {
        log.durable(log.append(record(0)).unwrap()).await.unwrap();
        disk.fail_syncs(1);
        for _ in 0..2 {
            assert_eq!(log.close().await.unwrap_err().code(), "audit-disk-failed");
        }
    });
    drop(log);
    let after = disk.after_crash(1);
    assert_eq!(verified(&after).unsigned, 1);
    assert_eq!(all(&after).len(), 1);
}
