//! Checks records against their leaf hashes and the signed heads, and identifies the first
//! altered record. `verify` applies it to the whole log, and recovery to the last segment.

use std::collections::VecDeque;

use crate::error::Damage;
use crate::heads::Signed;
use crate::merkle::{Hash, Tree, leaf};
use crate::record::name_in;
use crate::segment::{Part, file_name};
use crate::unsigned::Unsigned;

const HASH_BYTES: usize = 32;

/// The contents of one segment's leaf hash file.
pub(crate) struct Leaves {
    segment: u64,
    first: u64,
    bytes: Vec<u8>,
}

impl Leaves {
    pub(crate) fn new(segment: u64, first: u64, bytes: Vec<u8>) -> Self {
        Self {
            segment,
            first,
            bytes,
        }
    }

    /// Returns the number of complete hashes.
    pub(crate) fn count(&self) -> u64 {
        self.hashes().len() as u64
    }

    fn get(&self, index: u64) -> Option<&Hash> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.hashes().get(at)
    }

    fn hashes(&self) -> &[Hash] {
        self.bytes.as_chunks::<HASH_BYTES>().0
    }

    /// Returns how many positions after `index` the segment has `hash`, if at all.
    fn distance(&self, index: u64, hash: &Hash) -> Option<usize> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        let after = self.hashes().get(at.checked_add(1)?..)?;
        after
            .iter()
            .position(|other| other == hash)
            .map(|found| found.saturating_add(1))
    }
}

/// A record that does not match its stored leaf hash.
struct Mismatch {
    at: Location,
    /// How many positions later the record's actual hash is stored, if at all.
    distance: Option<usize>,
    /// Whether the next record matches the hash stored for this position.
    next_belongs_here: bool,
    leaves: u64,
    leaf_offset: u64,
}

/// A record's location.
#[derive(Clone, Debug)]
struct Location {
    index: u64,
    event: Option<String>,
    segment: u64,
    offset: u64,
}

/// A record's raw bytes and location.
pub(crate) struct RecordView<'a> {
    pub(crate) index: u64,
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) payload: &'a [u8],
}

impl RecordView<'_> {
    /// Builds a damage report for this record.
    pub(crate) fn damage(&self, why: String) -> Damage {
        Damage {
            index: self.index,
            event: name_in(self.payload),
            file: file_name(self.segment, Part::Log),
            offset: self.offset,
            why,
        }
    }
}

/// An incremental check of records, in log order.
pub(crate) struct IntegrityCheck {
    tree: Tree,
    last_leaf: Hash,
    /// Heads not yet compared with the records, smallest first.
    heads: VecDeque<Signed>,
    /// Number of records covered by any head.
    signed: u64,
    /// Number of records covered by the last head that matched.
    verified: u64,
    /// The first record that no matching head covers yet.
    first_unproved: Option<Location>,
    /// The first record that no head covers.
    first_unsigned: Option<Location>,
    unsigned: Unsigned,
    suspect: Option<Mismatch>,
}

impl IntegrityCheck {
    /// Starts a check after the records in `tree`.
    pub(crate) fn new(tree: Tree) -> Self {
        Self {
            signed: 0,
            verified: tree.size(),
            heads: VecDeque::new(),
            tree,
            last_leaf: Hash::default(),
            first_unproved: None,
            first_unsigned: None,
            unsigned: Unsigned::default(),
            suspect: None,
        }
    }

    /// Adds heads, smallest first, to compare with the records that they cover.
    pub(crate) fn expect(&mut self, heads: Vec<Signed>) -> Result<(), Damage> {
        for signed in heads {
            if signed.head.size < self.tree.size().max(self.signed) {
                return Err(self.earliest(Damage {
                    index: signed.head.size,
                    event: None,
                    why: "the head covers fewer records than an earlier signed head".to_owned(),
                    file: signed.file,
                    offset: signed.offset,
                }));
            }
            self.signed = signed.head.size;
            self.heads.push_back(signed);
        }
        self.compare_heads()
    }

    /// Returns the number of records covered by the heads added so far.
    pub(crate) fn signed(&self) -> u64 {
        self.signed
    }

    /// Returns the tree of the records checked so far.
    pub(crate) fn tree(&self) -> &Tree {
        &self.tree
    }

    /// Returns the leaf hash of the last checked record.
    pub(crate) fn last_leaf(&self) -> Hash {
        self.last_leaf
    }

    /// Checks the next record.
    pub(crate) fn check_record(
        &mut self,
        view: &RecordView<'_>,
        leaves: &Leaves,
    ) -> Result<(), Damage> {
        let hash = leaf(view.payload);
        if let Some(suspect) = &mut self.suspect
            && suspect.at.index.saturating_add(1) == view.index
        {
            suspect.next_belongs_here = leaves.get(suspect.at.index) == Some(&hash);
        }
        let is_mismatch = leaves.get(view.index).is_some_and(|stored| *stored != hash);
        // Beyond the heads the leaf file may be torn, and proves nothing.
        if is_mismatch && view.index < self.signed && self.suspect.is_none() {
            self.suspect = Some(Mismatch {
                at: location_of(view),
                distance: leaves.distance(view.index, &hash),
                next_belongs_here: false,
                leaves: leaves.segment,
                leaf_offset: view
                    .index
                    .saturating_sub(leaves.first)
                    .saturating_mul(HASH_BYTES as u64),
            });
        }
        if view.index == self.verified && view.index < self.signed {
            self.first_unproved = Some(location_of(view));
        }
        if view.index >= self.signed {
            if self.first_unsigned.is_none() {
                self.first_unsigned = Some(location_of(view));
            }
            self.unsigned.note(view.payload);
        }
        self.last_leaf = hash;
        self.tree.push(hash);
        self.compare_heads()
    }

    /// Returns the damage of an earlier mismatched record if there is one, otherwise `damage`.
    pub(crate) fn earliest(&self, damage: Damage) -> Damage {
        match &self.suspect {
            Some(suspect) => suspect.damage(),
            None => damage,
        }
    }

    /// Checks, after a segment's last record, that no records are missing and no head is overdue.
    pub(crate) fn end(&self, file: &str, offset: u64) -> Result<(), Damage> {
        let Some(missing) = self.heads.front() else {
            return if self.unsigned.is_overdue() {
                Err(self.uncovered(
                    "no signed head covers the record, and one is overdue: heads were removed, \
                     or the record was inserted",
                ))
            } else {
                Ok(())
            };
        };
        let size = self.tree.size();
        Err(self.earliest(Damage {
            index: size,
            event: None,
            file: file.to_owned(),
            offset,
            why: format!(
                "the log ends after {size} records, but a signed head covers {} (`{}`, byte {}); \
                 records were removed from its end",
                missing.head.size, missing.file, missing.offset
            ),
        }))
    }

    /// Fails if a segment without a heads file has unsigned records.
    pub(crate) fn end_without_heads(&self, segment: u64) -> Result<(), Damage> {
        if self.first_unsigned.is_none() {
            return Ok(());
        }
        let heads = file_name(segment, Part::Heads);
        Err(self.uncovered(&format!(
            "no signed head covers the record: `{heads}` is missing, although it is created \
             before any record"
        )))
    }

    /// Builds a damage report for the first unsigned record.
    fn uncovered(&self, why: &str) -> Damage {
        let first = self.first_unsigned.clone();
        let first = first.unwrap_or(Location {
            index: self.signed,
            event: None,
            segment: 0,
            offset: 0,
        });
        self.earliest(Damage {
            index: first.index,
            event: first.event,
            file: file_name(first.segment, Part::Log),
            offset: first.offset,
            why: why.to_owned(),
        })
    }

    /// Checks that a head covers all of a sealed segment. The writer signs one before it starts
    /// the next segment.
    pub(crate) fn end_sealed(&self, segment: u64) -> Result<(), Damage> {
        let size = self.tree.size();
        if size == 0 || (self.verified == size && self.signed == size) {
            return Ok(());
        }
        Err(self.earliest(Damage {
            index: size,
            event: None,
            file: file_name(segment, Part::Heads),
            offset: 0,
            why: format!("the segment's final head, covering {size} records, is missing"),
        }))
    }

    fn compare_heads(&mut self) -> Result<(), Damage> {
        let size = self.tree.size();
        while let Some(next) = self.heads.pop_front_if(|next| next.head.size <= size) {
            if next.head.size == size && next.head.root == self.tree.root() {
                self.verified = size;
                match &self.suspect {
                    // The root proves the record, so its leaf hash is wrong.
                    Some(suspect) => return Err(suspect.leaf_damage()),
                    None => continue,
                }
            }
            return Err(self.range_damage(&next));
        }
        Ok(())
    }

    /// Reports a head that does not match although all leaf hashes do. A record since the last
    /// matching head was rewritten together with its hash, so only the range is known.
    fn range_damage(&self, head: &Signed) -> Damage {
        let first = self.first_unproved.clone().unwrap_or(Location {
            index: self.verified,
            event: None,
            segment: 0,
            offset: 0,
        });
        let damage = Damage {
            index: first.index,
            event: first.event,
            file: match self.first_unproved {
                Some(_) => file_name(first.segment, Part::Log),
                None => head.file.clone(),
            },
            offset: first.offset,
            why: format!(
                "the signed head over {} records (`{}`, byte {}) does not match: a record from {} \
                 to {} was rewritten together with its leaf hash",
                head.head.size,
                head.file,
                head.offset,
                first.index,
                head.head.size.saturating_sub(1)
            ),
        };
        self.earliest(damage)
    }
}

impl Mismatch {
    fn damage(&self) -> Damage {
        let why = match (self.distance, self.next_belongs_here) {
            (Some(1), true) => "the record was swapped with the next one".to_owned(),
            (Some(1), false) => {
                "the previous record was removed or swapped with this one, which belongs 1 \
                 position later"
                    .to_owned()
            }
            (Some(many), true) => {
                format!("the record was moved: it belongs {many} positions later")
            }
            (Some(many), false) => {
                format!("{many} preceding records were removed or moved")
            }
            (None, true) => {
                "the record was inserted: the next record belongs at this position".to_owned()
            }
            (None, false) => "the record was rewritten: it does not match its leaf hash".to_owned(),
        };
        Damage {
            index: self.at.index,
            event: self.at.event.clone(),
            file: file_name(self.at.segment, Part::Log),
            offset: self.at.offset,
            why,
        }
    }

    fn leaf_damage(&self) -> Damage {
        Damage {
            file: file_name(self.leaves, Part::Leaves),
            offset: self.leaf_offset,
            why: "the leaf hash was changed; the record itself is verified by a signed head"
                .to_owned(),
            ..self.damage()
        }
    }
}

fn location_of(view: &RecordView<'_>) -> Location {
    Location {
        index: view.index,
        event: name_in(view.payload),
        segment: view.segment,
        offset: view.offset,
    }
}
