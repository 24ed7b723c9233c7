//! Crash recovery on open: finds the end of the log, truncates a torn write, and rejects a
//! damaged log.

use std::sync::Arc;

use crate::chain::{self, Chain, Link};
use crate::config::Config;
use crate::derived_file::DerivedFile;
use crate::disk::{Disk, read_all, write_atomically};
use crate::error::{Damage, Error, Failure};
use crate::heads::{self, History, Signed};
use crate::integrity::{IntegrityCheck, Leaves, RecordView};
use crate::keyring::{Keyring, SharedSigning, VERIFIER_FILE};
use crate::keys::{Keys, signer_of};
use crate::note::{Head, NoteSigner};
use crate::open_intents::OpenIntents;
use crate::record::{Intent, RecordSummary, name_in};
use crate::replay::Span;
use crate::scan::{Scan, ScanItem};
use crate::segment::{Part, file_name};
use crate::store::{CarriedState, Current, Store, begin};
use crate::tail::is_torn;

/// The result of crash recovery.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// Records in the log; the next gets this index.
    pub records: u64,
    /// Bytes of a torn write that were truncated. They held no acknowledged record.
    pub repaired_bytes: u64,
    /// Intents without an outcome, oldest first. They count as `unknown` until one is written.
    pub open_intents: Vec<Intent>,
    /// The last signed head.
    pub head: Option<Head>,
}

/// Opens the log on `disk`, making one if there is none.
pub(crate) fn recover(
    disk: &Arc<dyn Disk>,
    config: Config,
    keys: &Keys,
) -> Result<(Store, Recovery), Error> {
    config.check()?;
    let mut chain = chain::load(&**disk)?;
    let (signer, keyring) = find_signer(&**disk, &config, keys, !chain.links.is_empty())?;
    let signing = SharedSigning::new(signer, keyring.clone());
    let Some(last) = chain.links.pop() else {
        keyring.check_reached(None)?;
        remove_orphans(&**disk, &chain);
        let mut carried = CarriedState {
            next_number: chain.next_number,
            ..CarriedState::default()
        };
        let (current, span) = begin(&**disk, &mut carried, None)?;
        let store = Store::new(
            Arc::clone(disk),
            config,
            signing,
            current,
            carried,
            vec![span],
        );
        return Ok((store, Recovery::default()));
    };
    let scanned = scan_last_segment(&**disk, &last, &chain, &keyring)?;
    keyring.check_reached(scanned.head.as_ref())?;
    let current = repair(&**disk, &last, &scanned)?;
    remove_orphans(&**disk, &chain);
    let recovery = Recovery {
        records: scanned.integrity.tree().size(),
        repaired_bytes: scanned.torn,
        open_intents: scanned.open.intents(),
        head: scanned.head.clone(),
    };
    let mut spans: Vec<Span> = chain.links.iter().map(Span::of).collect();
    spans.push(Span {
        end: scanned.durable,
        ..Span::of(&last)
    });
    let carried = CarriedState {
        tree: scanned.integrity.tree().clone(),
        open: scanned.open,
        head: scanned.head,
        next_number: chain.next_number,
    };
    let store = Store::new(Arc::clone(disk), config, signing, current, carried, spans);
    Ok((store, recovery))
}

/// Finds the signer of the log's current key, and stores the key of a new log. After a crash during a
/// rotation, the signer may be the next one.
fn find_signer(
    disk: &dyn Disk,
    config: &Config,
    keys: &Keys,
    has_segments: bool,
) -> Result<(NoteSigner, Keyring), Error> {
    let signer = signer_of(&config.origin(), keys.signer())?;
    let key = signer.verifier().clone();
    let keyring = match Keyring::read(disk) {
        Err(Error::Absent { .. }) if !has_segments => {
            write_atomically(disk, VERIFIER_FILE, format!("{key}\n").as_bytes())?;
            Keyring::read(disk)?
        }
        read => read?,
    };
    let next = keys
        .next
        .and_then(|seed| NoteSigner::new(key.name(), &seed));
    let mut signers = next.into_iter().chain([signer]);
    match signers.find(|signer| *signer.verifier() == keyring.current) {
        Some(signer) => Ok((signer, keyring)),
        None => Err(Error::KeyChanged {
            found: keyring.current.to_string(),
            expected: key.to_string(),
        }),
    }
}

/// The result of scanning the last segment.
struct LastSegment {
    integrity: IntegrityCheck,
    open: OpenIntents,
    head: Option<Head>,
    history: History,
    /// The end offset of the last complete record.
    durable: u64,
    /// Bytes beyond that.
    torn: u64,
    /// Length of the leaf file's valid prefix.
    leaf_bytes: u64,
    /// Leaf hashes that come after them.
    leaves: Vec<u8>,
}

/// Scans the last segment. Earlier records are not read, since its header summarizes them.
fn scan_last_segment(
    disk: &dyn Disk,
    last: &Link,
    chain: &Chain,
    keys: &Keyring,
) -> Result<LastSegment, Error> {
    let name = file_name(last.number, Part::Log);
    let fail = |error| Error::from(Failure::new("read", &name, error));
    let damaged = |why: &str| {
        Error::from(Damage {
            index: last.header.first,
            event: None,
            file: name.clone(),
            offset: 0,
            why: why.to_owned(),
        })
    };
    let tree = last.header.tree();
    let tree = tree.ok_or_else(|| damaged("invalid Merkle tree in the segment header"))?;
    let open = OpenIntents::from_header(&last.header.open);
    let open = open.ok_or_else(|| damaged("invalid open intent in the segment header"))?;
    let history = heads::read(disk, last.number, keys)?;
    let mut known: Vec<Signed> = last_head_before(disk, chain, keys)?.into_iter().collect();
    known.extend(history.heads.iter().cloned());
    let head = known.last().map(|last| last.head.clone());
    let mut integrity = IntegrityCheck::new(tree);
    integrity.expect(known)?;
    let signed = integrity.signed();
    if let Some(before) = chain.links.last().filter(|_| signed < last.header.first) {
        integrity.end_sealed(before.number)?;
    }
    let leaves = read_leaves(disk, last.number)?;
    let leaves = Leaves::new(last.number, last.header.first, leaves);
    let proved = leaves.count().min(signed.saturating_sub(last.header.first));
    let file = disk.open(&name).map_err(fail)?;
    let length = file.length().map_err(fail)?;
    let mut scanned = LastSegment {
        integrity,
        open,
        head,
        history,
        durable: last.start,
        torn: 0,
        leaf_bytes: proved.saturating_mul(32),
        leaves: Vec::new(),
    };
    let scan = Scan::new(file, last.number, last.header.first, last.start, None);
    scanned.read(
        last,
        scan,
        &leaves,
        last.header.first.saturating_add(proved),
    )?;
    if scanned.history.absent {
        scanned.integrity.end_without_heads(last.number)?;
    }
    scanned.torn = length.saturating_sub(scanned.durable);
    Ok(scanned)
}

impl LastSegment {
    /// Checks the segment's complete records. Collects the leaf hashes from index `unproved` on,
    /// which must be rewritten.
    fn read(
        &mut self,
        last: &Link,
        mut scan: Scan<'_>,
        leaves: &Leaves,
        unproved: u64,
    ) -> Result<(), Error> {
        let segment = last.number;
        let name = file_name(segment, Part::Log);
        let fail = |error| Error::from(Failure::new("read", &name, error));
        loop {
            let bad = match scan.next().map_err(fail)? {
                ScanItem::End => break,
                ScanItem::Bad(bad) => bad,
                ScanItem::Record {
                    index,
                    offset,
                    payload,
                } => {
                    let view = RecordView {
                        index,
                        segment,
                        offset,
                        payload,
                    };
                    self.check_record(&view, leaves)?;
                    if index >= unproved {
                        self.leaves.extend_from_slice(&self.integrity.last_leaf());
                    }
                    continue;
                }
            };
            if is_torn(&scan, segment, &bad, self.integrity.signed()).map_err(fail)? {
                break;
            }
            let damage = Damage {
                index: bad.index,
                event: name_in(&bad.bytes),
                file: name.clone(),
                offset: bad.offset,
                why: bad.why,
            };
            return Err(self.integrity.earliest(damage).into());
        }
        self.durable = scan.offset();
        self.integrity.end(&name, self.durable)?;
        Ok(())
    }

    fn check_record(&mut self, view: &RecordView<'_>, leaves: &Leaves) -> Result<(), Damage> {
        let summary = RecordSummary::decode(view.payload).map_err(|why| {
            let damage = view.damage(format!("cannot decode the record: {why}"));
            self.integrity.earliest(damage)
        })?;
        self.integrity.check_record(view, leaves)?;
        self.open.note(summary, view.index, view.payload);
        Ok(())
    }
}

/// The last head signed before the last segment was begun.
fn last_head_before(
    disk: &dyn Disk,
    chain: &Chain,
    keys: &Keyring,
) -> Result<Option<Signed>, Error> {
    for link in chain.links.iter().rev() {
        if let Some(head) = heads::read(disk, link.number, keys)?.heads.pop() {
            return Ok(Some(head));
        }
    }
    Ok(None)
}

/// Reads a segment's leaf file. A missing file reads as empty.
pub(crate) fn read_leaves(disk: &dyn Disk, number: u64) -> Result<Vec<u8>, Failure> {
    let name = file_name(number, Part::Leaves);
    match disk.open(&name) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(Failure::new("open", &name, error)),
        Ok(file) => read_all(&*file, 0).map_err(|error| Failure::new("read", &name, error)),
    }
}

/// Truncates a torn write, and syncs data that the previous process may have left in the page
/// cache. This must precede any append, since the next marker implies that all earlier bytes are
/// durable.
fn repair(disk: &dyn Disk, last: &Link, scanned: &LastSegment) -> Result<Current, Error> {
    let name = file_name(last.number, Part::Log);
    let fail = |operation| {
        let name = name.clone();
        move |error| Failure::new(operation, &name, error)
    };
    let mut file = disk.open(&name).map_err(fail("open"))?;
    if scanned.torn > 0 {
        file.truncate(scanned.durable).map_err(fail("truncate"))?;
    }
    file.sync().map_err(fail("sync"))?;
    let id = file.id().map_err(fail("read"))?;
    let derived_file = |part, durable| match DerivedFile::open(disk, last.number, part, durable) {
        Err(failure) if failure.source.kind() == std::io::ErrorKind::NotFound => {
            DerivedFile::create(disk, last.number, part)
        }
        opened => opened,
    };
    let mut leaves = derived_file(Part::Leaves, scanned.leaf_bytes)?;
    leaves.push(&scanned.leaves);
    let heads = derived_file(Part::Heads, scanned.history.bytes)?;
    disk.sync_dir().map_err(fail("sync the directory of"))?;
    Ok(Current {
        name: file_name(last.number, Part::Log),
        number: last.number,
        first: last.header.first,
        file,
        id,
        durable: scanned.durable,
        usable: true,
        leaves,
        heads,
    })
}

/// Deletes orphaned files. Failures are retried the next time the log is opened.
fn remove_orphans(disk: &dyn Disk, chain: &Chain) {
    for name in &chain.orphans {
        if let Err(error) = disk.remove(name) {
            tracing::warn!(file = %name, %error, "cannot remove a file left by an interrupted write");
        }
    }
}
