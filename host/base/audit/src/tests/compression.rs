//! Compressed segments: their readers, faults during a compression, and damage afterwards.

use proptest::prelude::*;

use super::*;
use crate::compression::is_compressed;
use crate::consistency::prove_inclusion;
use crate::disk::read_all;
use crate::segment::{Part, file_name};
use crate::{Cursor, FirstBad, Trail};

const MAGIC: [u8; 4] = [0x28, 0xB5, 0x2F, 0xFD];

fn first_name() -> String {
    file_name(0, Part::Log)
}

fn stored(disk: &SimDisk) -> Vec<u8> {
    read_all(&*disk.open(&first_name()).unwrap(), 0).unwrap()
}

fn plain(disk: &SimDisk) -> std::io::Result<Vec<u8>> {
    Trail::from(arc(disk)).read_file(&first_name(), 0..u64::MAX)
}

/// Compresses every finished segment, and returns how many it replaced.
fn compress_all(log: &Log) -> usize {
    let segments = log.segments().into_iter();
    let compressed = segments.filter_map(|segment| log.compress(segment.number, u64::MAX).unwrap());
    compressed.count()
}

fn compressed(records: usize) -> SimDisk {
    let disk = written(records);
    compress_all(&open_log(&disk).0);
    disk
}

/// A log whose first segment has several frames, and takes several syncs to compress.
fn large() -> SimDisk {
    let disk = SimDisk::new(0);
    let (mut store, _) = open_store(&disk).unwrap();
    for (from, to) in [(0, 6_000), (6_000, 6_002)] {
        let mut group = group(from, to);
        store.commit(&mut group).unwrap();
        store.absorb(&mut group);
    }
    store.sign().unwrap();
    disk
}

fn first_bad(disk: &SimDisk) -> FirstBad {
    verify_disk(disk, None).unwrap().first_bad.unwrap()
}

fn names(disk: &SimDisk) -> Vec<String> {
    disk.list().unwrap()
}

#[test]
fn a_compressed_log_reads_verifies_and_proves_as_the_plain_one() {
    let disk = written(60);
    let read = |disk: &SimDisk| {
        let proof = prove_inclusion(disk, 7, 60).unwrap().unwrap();
        let bytes = plain(disk).unwrap();
        (all(disk), verified(disk), proof, bytes, names(disk))
    };
    let before = read(&disk);
    let (log, _) = open_log(&disk);
    assert_eq!(compress_all(&log), segments(&disk) - 1);
    assert_eq!(compress_all(&log), 0);
    assert!(stored(&disk).starts_with(&MAGIC) && stored(&disk).len() < before.3.len() / 2);
    assert!(read(&disk) == before);
    assert_eq!(log.replay(Position::START).flatten().count(), 60);
    let in_parallel = crate::verify::parallel::verify_intact(&disk, None, 0, 3);
    assert_eq!(in_parallel, Some(before.1));
    drop(log);
    assert_eq!(open_log(&disk).1.records, 60);
}

#[test]
fn readers_and_bookmarks_from_before_a_compression_continue_after_it() {
    let disk = large();
    let expected = all(&disk);
    let (log, _) = open_log(&disk);
    let mut open = log.replay(Position::START);
    open.nth(3_999).unwrap().unwrap();
    let bookmark = open.bookmark();
    let unopened = replay(arc(&disk), Position::at(4_000)).unwrap();
    assert_eq!(compress_all(&log), 1);
    let resumed = log.replay(Position::at(4_000)).resuming(bookmark);
    for reader in [open, unopened, resumed] {
        let read: Vec<_> = reader.map(|item| json(&item.unwrap().1)).collect();
        assert!(read == expected[4_000..]);
    }
}

#[tokio::test]
async fn a_cursor_sees_each_record_once_while_segments_are_compressed() {
    let disk = SimDisk::new(1);
    let (log, _) = open_log(&disk);
    let trail = Trail::from(arc(&disk));
    let mut cursor = Cursor::default();
    let mut seen = Vec::new();
    for index in 0..61 {
        let position = log.append(record(index)).unwrap();
        log.durable(position).await.unwrap();
        compress_all(&log);
        if index % 4 == 0 {
            let visit = |_, record| seen.push(json(&record));
            cursor.poll(&trail, visit).unwrap();
        }
    }
    assert!(segments(&disk) > 2 && seen.len() == 61 && seen == all(&disk));
}

#[test]
fn a_seek_decompresses_only_its_own_frame() {
    let disk = large();
    let whole = plain(&disk).unwrap();
    compress_all(&open_log(&disk).0);
    disk.tamper(&first_name(), |bytes| bytes[200..2_000].fill(0));
    assert!(plain(&disk).is_err());
    let range = 500_000..600_000;
    let read = Trail::from(arc(&disk)).read_file(&first_name(), range);
    assert!(read.unwrap() == whole[500_000..600_000]);
}

#[test]
fn a_crash_in_any_step_of_a_compression_loses_and_repeats_nothing() {
    let original = large();
    let whole = plain(&original).unwrap();
    let mut forms = std::collections::BTreeSet::new();
    for step in 0.. {
        let disk = original.after_crash(0);
        let (log, _) = open_log(&disk);
        disk.crash_after(step);
        let is_complete = log.compress(0, u64::MAX).is_ok();
        for seed in 0..8 {
            let disk = disk.after_crash(seed);
            let (log, recovery) = open_log(&disk);
            let was_compressed = stored(&disk).starts_with(&MAGIC);
            forms.insert(was_compressed);
            assert!(was_compressed || !is_complete);
            assert_eq!(recovery.records, 6_002);
            assert_eq!(names(&disk), names(&original), "step {step}, seed {seed}");
            if seed == 0 {
                assert_eq!(compress_all(&log), usize::from(!was_compressed));
            }
            assert!(plain(&disk).unwrap() == whole, "step {step}, seed {seed}");
        }
        if is_complete {
            assert!(step > 7 && forms.len() == 2, "{step}");
            break;
        }
    }
}

#[test]
fn a_compression_without_space_leaves_the_plain_segment_and_no_other_file() {
    let disk = written(30);
    let before = (stored(&disk), names(&disk));
    let size = stored(&compressed(30)).len() as u64;
    let (log, _) = open_log(&disk);
    let check = |room_bytes, code: &str| {
        assert_eq!(log.compress(0, room_bytes).unwrap_err().code(), code);
        assert!((stored(&disk), names(&disk)) == before && !log.is_failing());
    };
    check(size - 1, "audit-disk-full");
    for space in [0, 1, size / 2, size - 1] {
        disk.set_space(Some(space));
        check(u64::MAX, "audit-disk-full");
    }
    disk.set_space(None);
    disk.fail_syncs(1);
    check(u64::MAX, "audit-disk-failed");
    assert_eq!(log.compress(0, size).unwrap().unwrap().stored_bytes, size);
}

#[tokio::test]
async fn a_closed_log_compresses_nothing() {
    let disk = written(30);
    let (log, _) = open_log(&disk);
    log.close().await.unwrap();
    assert!(log.compress(0, u64::MAX).is_err());
    assert!(!stored(&disk).starts_with(&MAGIC));
}

#[tokio::test]
async fn records_become_durable_during_a_compression() {
    let disk = written(30);
    let (log, _) = open_log(&disk);
    let finished = crate::compression::Finished {
        number: 0,
        header_bytes: chain::load(&disk).unwrap().links[0].start,
    };
    let _replacing = log.lock_finished_segments();
    let runtime = tokio::runtime::Handle::current();
    let append = |_| {
        let durable = log.durable(log.append(record(30)).unwrap());
        runtime.block_on(durable).map_err(std::io::Error::other)
    };
    std::thread::scope(|scope| {
        scope.spawn(|| crate::compression::compress(&disk, finished, append).unwrap());
    });
    assert!(stored(&disk).starts_with(&MAGIC));
    assert_eq!(all(&disk).len(), 31);
}

#[test]
fn expired_records_stay_deleted_whenever_their_segment_is_compressed() {
    for is_concurrent in [false, true] {
        let disk = written(30);
        let (log, _) = open_log(&disk);
        let end = log.segments()[0].end.unwrap();
        std::thread::scope(|scope| {
            disk.hold();
            let compression = scope.spawn(|| log.compress(0, u64::MAX).unwrap().unwrap());
            disk.wait_held();
            let expiry = is_concurrent.then(|| scope.spawn(|| log.expire_before(end).unwrap()));
            disk.release();
            compression.join().unwrap();
            if expiry.is_none() {
                log.expire_before(end).unwrap();
            }
        });
        assert_eq!(log.compress(0, u64::MAX).unwrap(), None);
        let header_bytes = chain::load(&disk).unwrap().links[0].start;
        assert_eq!(stored(&disk).len() as u64, header_bytes);
        assert!(!is_compressed(&*disk.open(&first_name()).unwrap()).unwrap());
        verified(&disk);
    }
}

#[test]
fn no_changed_byte_of_a_compressed_segment_changes_a_record_unnoticed() {
    let original = compressed(18);
    let whole = plain(&original).unwrap();
    for at in 0..stored(&original).len() {
        for mask in [1 << (at % 8), 0xff] {
            let disk = original.after_crash(0);
            disk.tamper(&first_name(), |bytes| bytes[at] ^= mask);
            match verify_disk(&disk, None).unwrap().first_bad {
                Some(bad) => assert_eq!(bad.file, first_name(), "byte {at}: {bad:?}"),
                // The format has a few bits that do not affect the content.
                None => assert!(plain(&disk).unwrap() == whole, "byte {at}"),
            }
        }
    }
}

#[test]
fn a_truncated_compressed_segment_is_damage_but_the_log_still_opens() {
    let original = compressed(18);
    let length = stored(&original).len();
    for kept in 0..length {
        let disk = original.after_crash(0);
        disk.tamper(&first_name(), |bytes| bytes.truncate(kept));
        let bad = first_bad(&disk);
        assert_eq!(bad.file, first_name());
        if kept >= length / 2 {
            assert!(bad.why.contains("truncated"), "{bad:?}");
            assert_eq!(open_store(&disk).unwrap().1.records, 18);
            let mut records = replay(arc(&disk), Position::START).unwrap();
            assert!(records.next().unwrap().is_err());
        }
    }
}

#[test]
fn a_record_that_was_changed_and_compressed_again_is_named() {
    let disk = written(30);
    disk.tamper(&first_name(), |bytes| {
        let at = bytes.windows(7).position(|word| word == b"ALLOWED");
        bytes[at.unwrap()] = b'X';
    });
    let expected = first_bad(&disk);
    compress_all(&open_log(&disk).0);
    assert_eq!(first_bad(&disk), expected);
    assert_eq!(expected.event, Some(name(0)));
}

#[test]
fn the_loss_of_the_segments_after_a_compressed_one_is_damage() {
    let disk = compressed(18);
    let last = chain::load(&disk).unwrap().links.pop().unwrap().number;
    for part in Part::ALL {
        disk.remove(&file_name(last, part)).unwrap();
    }
    assert!(first_bad(&disk).why.contains("after it is missing"));
    assert_eq!(open_store(&disk).err().unwrap().code(), "audit-corrupt");
}

/// A zstd frame with a window of `1 << window_log` bytes, and `blocks` runs of 128 KiB.
fn bomb(window_log: u8, blocks: usize) -> Vec<u8> {
    let run = |is_last: bool| [2 | u8::from(is_last), 0, 0x10, b'x'];
    let runs = (1..=blocks).flat_map(|block| run(block == blocks));
    let header = MAGIC.into_iter().chain([0, (window_log - 10) << 3]);
    header.chain(runs).collect()
}

/// A file with these frames, each with the plain size that the table claims for it.
fn seekable(frames: &[(Vec<u8>, usize)]) -> Vec<u8> {
    let sizes = frames.iter().flat_map(|(frame, size)| [frame.len(), *size]);
    let table = [0x184D_2A5E, frames.len() * 8 + 9].into_iter().chain(sizes);
    let words = table.chain([frames.len()]).map(|word| word as u32);
    let bytes = frames.iter().flat_map(|(frame, _)| frame.clone());
    let bytes = bytes.chain(words.flat_map(u32::to_le_bytes));
    bytes.chain([0, 0xB1, 0xEA, 0x92, 0x8F]).collect()
}

#[test]
fn a_decompression_bomb_is_damage_and_is_not_expanded() {
    let disk = written(18);
    let start = chain::load(&disk).unwrap().links[0].start as usize;
    let header = zrip_encode::compress(&stored(&disk)[..start], 1).unwrap();
    let check = |frames: Vec<(Vec<u8>, usize)>, expected: &str| {
        let frames = [vec![(header.clone(), start)], frames].concat();
        disk.tamper(&first_name(), |bytes| *bytes = seekable(&frames));
        let bad = first_bad(&disk);
        assert!(bad.why.contains(expected), "{bad:?}");
        assert_eq!(bad.file, first_name());
        assert!(plain(&disk).is_err());
    };
    // 60,000 blocks are almost 8 GB.
    check(vec![(bomb(17, 60_000), 1_000)], "expands to more than");
    check(vec![(bomb(17, 3), 1_000)], "expands to more than");
    check(vec![(bomb(31, 1), 1_000)], "cannot decompress");
    check(vec![(bomb(17, 1), 1_000)], "differs from the seek table");
    check(vec![(bomb(17, 30_000), 30_000 << 17)], "outside the limits");
    check(vec![(bomb(17, 1), 0)], "outside the limits");
    check(vec![(bomb(17, 2), 2 << 17); 3_000], "seek table is damaged");
    disk.tamper(&first_name(), |bytes| *bytes = bomb(17, 60_000));
    assert_eq!(first_bad(&disk).file, first_name());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// A failed write can leave any bytes after the last record.
    #[test]
    fn any_bytes_of_a_segment_survive_its_compression(
        runs in prop::collection::vec((prop::collection::vec(any::<u8>(), 1..2_000), 1..200_usize), 0..6),
    ) {
        let disk = written(18);
        let tail = runs.iter().flat_map(|(bytes, times)| bytes.repeat(*times));
        disk.tamper(&first_name(), |bytes| bytes.extend(tail));
        let whole = stored(&disk);
        compress_all(&open_log(&disk).0);
        prop_assert!(stored(&disk).starts_with(&MAGIC) && plain(&disk).unwrap() == whole);
        verified(&disk);
    }
}
