//! Finds the longest beginning of a damaged log that a signed head proves. Changes nothing.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use super::{as_damage, is_damage};
use crate::chain::{self, Link};
use crate::compression::SegmentFile;
use crate::disk::{Disk, read_all};
use crate::error::{Error, Failure};
use crate::keyring::Keyring;
use crate::merkle::{Hash, Tree, leaf};
use crate::note::split_first;
use crate::retention::first_kept;
use crate::scan::{Scan, ScanItem};
use crate::segment::{Header, Part, file_name, parse_name};

/// The part of a log that stays.
pub(super) struct Intact {
    /// The number of its last segment.
    pub last: u64,
    /// The length of that segment.
    pub last_bytes: u64,
    pub records: u64,
    /// The files of leaf hashes and heads that must be rewritten, with their new contents.
    pub derived: Vec<(String, Vec<u8>)>,
    /// Whether the log has or had further records.
    pub is_cut: bool,
}

/// A segment's records up to its last head that matches them.
struct Signed {
    /// The offset after the last of them.
    end: u64,
    /// The number of the log's records up to there.
    size: u64,
    leaves: Vec<u8>,
    heads: Vec<u8>,
    /// Whether the segment ends there, and no head covers more.
    is_whole: bool,
}

impl Intact {
    /// Returns `None` if the log cannot be continued.
    pub fn find(disk: &dyn Disk) -> Result<Option<Self>, Error> {
        let keys = Keyring::read(disk)?;
        let expired = first_kept(disk, Some(&keys))?;
        let (links, is_shortened) = readable_links(disk)?;
        let mut intact: Option<Self> = None;
        let mut kept = links
            .iter()
            .skip_while(|link| link.header.first < expired)
            .peekable();
        let first = kept.peek().filter(|link| link.header.first == expired);
        let Some(mut tree) = first.and_then(|link| link.header.tree()) else {
            return Ok(None);
        };
        let mut is_cut = is_shortened;
        for link in kept {
            if link.header.first != tree.size() || link.header.peaks != Header::peaks_of(&tree) {
                is_cut = true;
                break;
            }
            let signed = signed_records(disk, link, &keys, &mut tree)?;
            let mut derived = intact.map(|earlier| earlier.derived).unwrap_or_default();
            for (part, bytes) in [(Part::Leaves, signed.leaves), (Part::Heads, signed.heads)] {
                let name = file_name(link.number, part);
                if read(disk, &name)?.as_ref() != Some(&bytes) {
                    derived.push((name, bytes));
                }
            }
            intact = Some(Self {
                last: link.number,
                last_bytes: signed.end,
                records: signed.size,
                derived,
                is_cut: false,
            });
            if !signed.is_whole {
                is_cut = true;
                break;
            }
        }
        // The key from before a later rotation is destroyed, so it cannot sign the shorter log.
        let rotated = keys.rotations.last().map_or(0, |it| it.head.size);
        let intact = intact.filter(|intact| intact.records >= rotated);
        Ok(intact.map(|intact| Self { is_cut, ..intact }))
    }
}

/// The segments before the first with a missing or damaged header, and whether there is such a one.
fn readable_links(disk: &dyn Disk) -> Result<(Vec<Link>, bool), Error> {
    let mut limit = u64::MAX;
    loop {
        let damage = match chain::load_below(disk, limit) {
            Ok(chain) => {
                // A compressed segment had a successor.
                let last = chain.links.last();
                let is_compressed = last.is_some_and(|last| last.plain_file.is_none());
                return Ok((chain.links, limit < u64::MAX || is_compressed));
            }
            Err(error) => as_damage(error)?,
        };
        match parse_name(&damage.file) {
            Some((number, _)) if number < limit => limit = number,
            _ => return Ok((Vec::new(), true)),
        }
    }
}

/// Adds a segment's readable records to `tree`, and compares them with its heads.
fn signed_records(
    disk: &dyn Disk,
    link: &Link,
    keys: &Keyring,
    tree: &mut Tree,
) -> Result<Signed, Error> {
    let stored = read(disk, &file_name(link.number, Part::Heads))?.unwrap_or_default();
    let mut heads = valid_heads(&stored, keys);
    let name = file_name(link.number, Part::Log);
    let failed = |error| Failure::new("read", &name, error);
    let file = Box::new(SegmentFile::open(disk, &name).map_err(failed)?);
    let mut scan = Scan::new(file, link.number, link.header.first, link.start, link.end);
    let mut signed = Signed {
        end: link.start,
        size: tree.size(),
        leaves: Vec::new(),
        heads: Vec::new(),
        is_whole: false,
    };
    let mut unproved = Vec::new();
    loop {
        if let Some((root, note)) = heads.remove(&tree.size()) {
            if root != tree.root() {
                return Ok(signed);
            }
            signed.end = scan.offset();
            signed.size = tree.size();
            signed.leaves.append(&mut unproved);
            signed.heads.extend_from_slice(note);
        }
        match scan.next() {
            Ok(ScanItem::Record { payload, .. }) => {
                let hash = leaf(payload);
                tree.push(hash);
                unproved.extend_from_slice(&hash);
            }
            Ok(ScanItem::End) => break,
            Ok(ScanItem::Bad(_)) => return Ok(signed),
            Err(error) if is_damage(&error) => return Ok(signed),
            Err(error) => return Err(failed(error).into()),
        }
    }
    signed.is_whole =
        unproved.is_empty() && heads.is_empty() && link.end.is_none_or(|end| end == signed.end);
    Ok(signed)
}

/// The root and note of each head with a valid signature, by its size. A head starts with its origin,
/// so those after a damaged one are found too.
fn valid_heads<'a>(bytes: &'a [u8], keys: &Keyring) -> BTreeMap<u64, (Hash, &'a [u8])> {
    let origin = format!("{}\n", keys.current.name());
    let head_at = |at: usize| {
        let rest = bytes.get(at..)?;
        let (note, _) = rest
            .starts_with(origin.as_bytes())
            .then(|| split_first(rest))??;
        let head = keys.open_head(note).ok()?;
        Some((head.size, (head.root, note)))
    };
    (0..bytes.len()).filter_map(head_at).collect()
}

/// Reads a file; `None` if it is missing or altered.
fn read(disk: &dyn Disk, name: &str) -> Result<Option<Vec<u8>>, Failure> {
    let is_lost = |error: &io::Error| error.kind() == ErrorKind::NotFound || is_damage(error);
    match disk.open(name).and_then(|file| read_all(&*file, 0)) {
        Err(error) if is_lost(&error) => Ok(None),
        read => read
            .map(Some)
            .map_err(|error| Failure::new("read", name, error)),
    }
}
