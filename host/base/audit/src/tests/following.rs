//! The reader that follows the log gets what is on the disk, whether from memory or from there.

use proptest::prelude::*;

use super::*;
use crate::segment::{Part, file_name};

fn append(log: &Log, indices: std::ops::Range<usize>) -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.unwrap();
    let mut positions = indices.map(|index| log.append(record(index)).unwrap());
    positions.try_for_each(|position| runtime.block_on(log.durable(position)))
}

#[test]
fn a_reader_that_keeps_up_does_not_read_the_disk() {
    let disk = SimDisk::new(0);
    let (log, _) = open_log(&disk);
    log.keep_recent(1 << 20);
    append(&log, 0..4).unwrap();
    let written = all(&disk);
    assert!(disk.tamper(&file_name(0, Part::Log), |bytes| bytes.fill(0)));

    let mut following = log.follow(0..4, None);
    let followed = following.by_ref().map(|item| json(&item.unwrap().1));
    assert_eq!(followed.collect::<Vec<_>>(), written);
    assert_eq!(following.returned_bytes(), written.concat().len());
    let again: Vec<_> = log.follow(0..4, None).collect();
    assert!(matches!(again[..], [Err(Error::Corrupt(_))]), "{again:?}");
}

#[test]
fn a_record_whose_write_failed_is_not_followed() {
    let disk = SimDisk::new(0);
    let (log, _) = open_log(&disk);
    log.keep_recent(1 << 20);
    disk.set_space(Some(0));
    append(&log, 7..8).unwrap_err();
    disk.set_space(None);
    append(&log, 0..2).unwrap();
    let followed = log.follow(0..log.records(), None);
    let followed: Vec<_> = followed.map(|item| json(&item.unwrap().1)).collect();
    assert_eq!(followed, [json(&record(0)), json(&record(1))]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// A round appends records and reads some. An unacknowledged read is repeated, as a sidecar's is.
    #[test]
    fn a_reader_that_falls_behind_or_repeats_gets_every_record_in_order(
        bytes_max in prop::sample::select(vec![0, 3_000, 10_000, 1 << 20]),
        rounds in prop::collection::vec((0..7_usize, 0..9_u64, any::<bool>()), 1..12),
    ) {
        let (log, _) = open_log(&SimDisk::new(0));
        log.keep_recent(bytes_max);
        let mut appended = 0;
        let mut next = 0;
        let mut bookmark = None;
        for (appends, reads, is_acknowledged) in rounds {
            append(&log, appended..appended + appends).unwrap();
            appended += appends;
            let indices = next..log.records().min(next + reads);
            let mut following = log.follow(indices.clone(), bookmark);
            let followed = following.by_ref().map(Result::unwrap);
            let followed: Vec<_> = followed.map(|(at, it)| (at.index(), json(&it))).collect();
            let expected = indices.clone().map(|index| (index, json(&record(index as usize))));
            prop_assert_eq!(&followed, &expected.collect::<Vec<_>>());
            let bytes = followed.iter().map(|(_, text)| text.len()).sum::<usize>();
            prop_assert_eq!(following.returned_bytes(), bytes);
            if is_acknowledged {
                (next, bookmark) = (indices.end, following.bookmark());
            }
        }
    }
}
