//! The anchor shows a log that was cut short, and a repair makes a damaged one usable.

use std::collections::BTreeMap;

use kgents_storage_api::Documents;

use super::*;
use crate::anchor::Anchor;
use crate::disk::{read_all, write_atomically};
use crate::keys::{SIGNER_FILE, promote};
use crate::repair::{Repaired, find_damage, repair};
use crate::segment::{Part, file_name, parse_name};
use crate::{ActionType, FsDisk, Reason, verify_from};

const RECORDS: usize = 60;

/// Changes the bytes of a file; `None` removes it.
type Damage = fn(Vec<u8>) -> Option<Vec<u8>>;

/// A log with its key and anchor.
struct Stored {
    disk: SimDisk,
    dir: tempfile::TempDir,
}

impl Stored {
    fn new() -> Self {
        let stored = Self {
            disk: written(RECORDS),
            dir: tempfile::tempdir().unwrap(),
        };
        promote(&stored.documents(), &[1; 32]).unwrap();
        assert_eq!(stored.start(), [""; 0]);
        stored
    }

    fn documents(&self) -> Documents {
        self.dir.path().into()
    }

    fn anchor(&self) -> Anchor {
        Anchor::load(self.documents()).unwrap()
    }

    /// Opens the log, and returns the losses that have no event.
    fn start(&self) -> Vec<String> {
        let anchor = self.anchor();
        anchor.open_log(arc(&self.disk), config(), keys()).unwrap();
        anchor.losses()
    }

    fn repair(&self) -> Option<Repaired> {
        let aside = self.dir.path().join("aside");
        repair(&self.disk, &self.documents(), &self.anchor(), &aside).unwrap()
    }

    fn aside(&self) -> BTreeMap<String, Vec<u8>> {
        files(&FsDisk::read_only(&self.dir.path().join("aside")))
    }

    fn remove_segments_from(&self, first: u64) {
        for name in self.disk.list().unwrap() {
            if parse_name(&name).is_some_and(|(number, _)| number >= first) {
                self.disk.remove(&name).unwrap();
            }
        }
    }
}

fn files(disk: &dyn Disk) -> BTreeMap<String, Vec<u8>> {
    let read = |name: String| {
        let bytes = read_all(&*disk.open(&name).unwrap(), 0).unwrap();
        (name, bytes)
    };
    disk.list().unwrap().into_iter().map(read).collect()
}

#[test]
fn a_log_that_lost_its_last_segments_verifies_but_lacks_the_anchor() {
    for first_lost in 0..segments(&written(RECORDS)) as u64 {
        let stored = Stored::new();
        assert_eq!(stored.anchor().find_loss(&stored.disk).unwrap(), None);
        stored.remove_segments_from(first_lost);
        verified(&stored.disk);
        let loss = stored.anchor().find_loss(&stored.disk).unwrap().unwrap();
        assert!(loss.contains("checkpoint of 60 records"), "{loss}");
        // The loss stays until its event is durable, and is then gone.
        for _ in 0..2 {
            assert_eq!(stored.start(), std::slice::from_ref(&loss));
        }
        stored.anchor().clear_losses().unwrap();
        assert_eq!(stored.start(), [""; 0]);
    }
}

#[test]
fn a_log_that_has_grown_has_the_anchor_and_another_of_that_size_does_not() {
    let mut stored = Stored::new();
    stored.disk = written(RECORDS * 2);
    assert_eq!(stored.anchor().find_loss(&stored.disk).unwrap(), None);
    stored.disk = SimDisk::new(0);
    let (mut store, _) = open_store(&stored.disk).unwrap();
    let mut other = group(2, RECORDS + 2);
    store.commit(&mut other).unwrap();
    store.absorb(&mut other);
    store.sign().unwrap();
    drop(store);
    assert_eq!(stored.start().len(), 1);
}

#[test]
fn a_repair_of_any_damaged_file_keeps_the_records_before_it_and_loses_no_byte() {
    let whole = written(RECORDS);
    let records = all(&whole);
    let links = chain::load(&whole).unwrap().links;
    let damages: [Damage; 5] = [
        |_| None,
        |_| Some(Vec::new()),
        |bytes| Some(bytes[..bytes.len() / 2].to_vec()),
        |mut bytes| {
            bytes[9] ^= 0x10;
            Some(bytes)
        },
        |mut bytes| {
            let at = bytes.len() * 2 / 3;
            bytes[at] ^= 0x10;
            Some(bytes)
        },
    ];
    for (name, bytes) in files(&whole) {
        for (kind, damage) in damages.iter().enumerate() {
            let case = format!("damage {kind} of {name}");
            let stored = Stored::new();
            match damage(bytes.clone()) {
                Some(bytes) => write_atomically(&stored.disk, &name, &bytes).unwrap(),
                None => stored.disk.remove(&name).unwrap(),
            }
            let damaged = files(&stored.disk);
            let repaired = stored.repair();
            assert!(stored.repair().is_none(), "{case}");
            let now = files(&stored.disk);
            let losses = stored.start();
            verified(&stored.disk);
            let kept = all(&stored.disk);
            assert_eq!(kept, records[..kept.len()], "{case}");
            assert!(kept.len() == RECORDS || losses.len() == 1, "{case}");
            if let Some((number, part)) = parse_name(&name) {
                assert!(
                    kept.len() as u64 >= links[number as usize].header.first,
                    "{case}"
                );
                if part == Part::Leaves {
                    assert_eq!((kept.len(), losses.len()), (RECORDS, 0), "{case}");
                }
            }
            let Some(repaired) = repaired else {
                continue;
            };
            assert_eq!(repaired.records, kept.len() as u64, "{case}");
            let aside = stored.aside();
            for (name, bytes) in &damaged {
                let is_there = |files: &BTreeMap<_, _>| files.get(name) == Some(bytes);
                assert!(is_there(&now) || is_there(&aside), "{case}: {name} is gone");
            }
        }
    }
}

#[test]
fn a_repair_keeps_the_expiry_and_makes_a_compressed_segment_the_active_one() {
    let stored = Stored::new();
    let (log, _) = open_log(&stored.disk);
    let sealed = log.segments();
    log.expire_before(sealed[1].first).unwrap();
    log.compress(1, u64::MAX).unwrap().unwrap();
    log.compress(2, u64::MAX).unwrap().unwrap();
    drop(log);
    let name = file_name(2, Part::Log);
    let bytes = files(&stored.disk).remove(&name).unwrap();
    write_atomically(&stored.disk, &name, &bytes[..bytes.len() - 20]).unwrap();
    let repaired = stored.repair().unwrap();
    assert_eq!(
        (repaired.records, repaired.has_gap),
        (sealed[2].first, true)
    );
    assert_eq!(stored.start().len(), 1);
    assert_eq!(verified(&stored.disk).head.unwrap().size, sealed[2].first);
}

#[test]
fn a_log_whose_signing_key_is_lost_is_set_aside_whole() {
    let stored = Stored::new();
    promote(&stored.documents(), &[7; 32]).unwrap();
    let damage = find_damage(&stored.disk, &stored.documents()).unwrap();
    assert!(damage.unwrap().why.contains(SIGNER_FILE));
    assert_eq!(stored.repair().unwrap().records, 0);
    let aside = crate::verify(&stored.dir.path().join("aside")).unwrap();
    assert_eq!((aside.ok, aside.events), (true, RECORDS as u64 / 2));
}

#[test]
fn verification_lists_each_gap_of_the_nucleus_until_its_sidecar_returns() {
    let notice = |number, kind, target: &str, reason, is_shipped: bool| {
        let Record::Outcome(mut outcome) = outcome(number) else {
            unreachable!()
        };
        let event = &mut outcome.event;
        event.spec.action.kind = kind;
        event.spec.action.target = target.into();
        event.spec.action.operation = Some("returned, or not".to_owned());
        event.spec.decision.reason = reason;
        event.metadata.recorded_by = is_shipped.then(|| "a".to_owned());
        Record::Outcome(outcome)
    };
    let disk = SimDisk::new(0);
    let (mut store, _) = open_store(&disk).unwrap();
    for record in [
        notice(
            0,
            ActionType::Gap,
            "sidecar:a",
            Some(Reason::SidecarLost),
            false,
        ),
        notice(
            1,
            ActionType::Gap,
            "sidecar:b",
            Some(Reason::SidecarLost),
            false,
        ),
        notice(
            2,
            ActionType::Gap,
            "sidecar:a",
            Some(Reason::LogLost),
            false,
        ),
        notice(3, ActionType::Gap, "audit:log", Some(Reason::LogLost), true),
        notice(4, ActionType::Sidecar, "sidecar:b", None, true),
        notice(5, ActionType::Sidecar, "sidecar:a", None, false),
    ] {
        let mut framed = Vec::new();
        frame::encode_record(json(&record).as_bytes(), &mut framed);
        let mut group = Group::default();
        group.push(&framed, record);
        store.seal.store(true, std::sync::atomic::Ordering::Relaxed);
        store.commit(&mut group).unwrap();
        store.absorb(&mut group);
    }
    store.sign().unwrap();
    let gaps = verified(&disk).gaps;
    let events = Vec::from_iter(gaps.iter().filter_map(|gap| gap.event.clone()));
    assert_eq!(events, [name(1), name(2)]);
    assert_eq!(verify_from(&disk, None, 0).unwrap().gaps, gaps);
}
