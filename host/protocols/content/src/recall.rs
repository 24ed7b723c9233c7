//! Remembers masked values by their keyed hashes, and finds them again in a text.
//!
//! A client that shortens its history drops the text in which a rule found a value, and may keep the
//! value itself. A hash that fits another text by chance only masks that text too, so 64 bits are enough.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::sync::Arc;

use crate::Error;

/// A value is looked up by a hash of this many bytes at its start. A shorter one is not remembered.
const LEAD_BYTES: usize = 4;
/// Of a long value, this many bytes at each end are hashed.
const END_BYTES: usize = 128;
/// The most bytes that a search hashes for each byte of its text, beyond a first 4 KiB.
const WORK_PER_BYTE: usize = 256;

/// A remembered value.
#[derive(Clone)]
pub struct Trace {
    hash: u64,
    /// Too short to give the first bytes away.
    lead: u16,
    length: usize,
    pub(crate) category: Arc<str>,
    /// The hashes of texts that a provider got with the value in them, before a rule found it.
    pub(crate) sent_in: Box<[u64]>,
    /// The hash of the model that wrote or got the value before a rule found it.
    known_to: Option<u64>,
    /// Whether the rule has changed since it last agreed to mask the value.
    pub(crate) is_outdated: bool,
    /// The number of the last request that had the value.
    used: u64,
}

/// The values that one rule has masked for one caller.
#[derive(Clone)]
pub struct Recall {
    key: RandomState,
    /// The key of the leads' hash, which is computed at every offset of a text.
    multiplier: u64,
    traces: HashMap<u64, Trace>,
    requests: u64,
}

impl Recall {
    /// The most values that are remembered.
    pub const VALUES_MAX: usize = 4096;

    /// Creates an empty one, whose hashes have this key.
    #[must_use]
    pub fn new(key: RandomState) -> Self {
        Self {
            multiplier: key.hash_one(()) | 1,
            key,
            traces: HashMap::new(),
            requests: 0,
        }
    }

    /// The number of remembered values.
    #[must_use]
    pub fn count(&self) -> usize {
        self.traces.len()
    }

    /// Remembers the values of a request, which [`crate::Masks::apply`] has returned.
    pub fn remember(&mut self, traces: Vec<Trace>) {
        self.requests += 1;
        for mut trace in traces {
            trace.used = self.requests;
            self.traces.insert(trace.hash, trace);
        }
        self.shrink_to(Self::VALUES_MAX);
    }

    /// Forgets the least recently used values of the largest categories, so that a list of addresses
    /// does not evict a password.
    pub fn shrink_to(&mut self, count: usize) {
        if self.traces.len() <= count {
            return;
        }
        let mut traces: Vec<_> = self.traces.values().collect();
        traces.sort_unstable_by_key(|trace| (&trace.category, std::cmp::Reverse(trace.used)));
        let categories = traces.chunk_by(|a, b| a.category == b.category);
        let mut ranked: Vec<_> = categories.flat_map(|own| own.iter().enumerate()).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        let kept = ranked.into_iter().take(count);
        self.traces = kept
            .map(|(_, trace)| (trace.hash, Trace::clone(trace)))
            .collect();
    }

    /// Notes that the rule has changed. It may now have an exception for some of the values.
    pub fn outdate(&mut self) {
        for trace in self.traces.values_mut() {
            trace.is_outdated = true;
        }
    }

    /// Returns the trace of a value that the rule has just found. `sent_in` and the model that the value
    /// is `known_to` count only if the value is new: a remembered one was masked in those texts.
    pub(crate) fn trace(
        &self,
        value: &str,
        category: Arc<str>,
        sent_in: &[u64],
        known_to: Option<&str>,
    ) -> Option<Trace> {
        let hash = self.hash(value.as_bytes());
        let known = self.traces.get(&hash);
        Some(Trace {
            hash,
            lead: self.lead(*value.as_bytes().first_chunk()?),
            length: value.len(),
            category,
            sent_in: known.map_or(sent_in, |known| &known.sent_in).into(),
            known_to: known.map_or_else(
                || known_to.map(|model| self.key.hash_one(model)),
                |known| known.known_to,
            ),
            is_outdated: false,
            used: 0,
        })
    }

    /// Whether `model` wrote or got a value before a rule found it.
    pub(crate) fn is_known_to(&self, trace: &Trace, model: &str) -> bool {
        trace.known_to == Some(self.key.hash_one(model))
    }

    /// Returns the hash of a text that is sent to `model`.
    pub(crate) fn hash_sent(&self, model: &str, text: &str) -> u64 {
        self.key.hash_one((model, text))
    }

    /// Returns each occurrence of a remembered value.
    ///
    /// # Errors
    /// The text has too many starts of remembered values.
    pub(crate) fn find(&self, text: &str) -> Result<Vec<(Range<usize>, &Trace)>, Error> {
        let mut found = Vec::new();
        if self.traces.is_empty() {
            return Ok(found);
        }
        let traces = self.traces.values();
        let mut shapes: Vec<_> = traces.map(|trace| (trace.lead, trace.length)).collect();
        shapes.sort_unstable();
        shapes.dedup();
        let mut is_lead = vec![false; 1 << u16::BITS];
        for (lead, _) in &shapes {
            is_lead
                .get_mut(usize::from(*lead))
                .into_iter()
                .for_each(|is_set| *is_set = true);
        }
        let mut work_left = (text.len() + 4096).saturating_mul(WORK_PER_BYTE);
        for (start, window) in text.as_bytes().windows(LEAD_BYTES).enumerate() {
            let lead = window.first_chunk().map_or(0, |bytes| self.lead(*bytes));
            if is_lead.get(usize::from(lead)) != Some(&true) {
                continue;
            }
            let first = shapes.partition_point(|(other, _)| *other < lead);
            let own = shapes
                .iter()
                .skip(first)
                .take_while(|(other, _)| *other == lead);
            for (_, length) in own {
                let work = (*length).min(2 * END_BYTES);
                work_left = work_left.checked_sub(work).ok_or(Error::TooManyValues)?;
                let range = start..start + length;
                let value = text.get(range.clone());
                let trace = value.and_then(|value| self.traces.get(&self.hash(value.as_bytes())));
                found.extend(trace.map(|trace| (range, trace)));
            }
            if found.len() > crate::field::FIELDS_MAX {
                return Err(Error::TooManyValues);
            }
        }
        Ok(found)
    }

    fn lead(&self, bytes: [u8; LEAD_BYTES]) -> u16 {
        (u64::from(u32::from_le_bytes(bytes)).wrapping_mul(self.multiplier) >> 48) as u16
    }

    fn hash(&self, value: &[u8]) -> u64 {
        let (head, rest) = value.split_at_checked(END_BYTES).unwrap_or((value, &[]));
        let tail = rest.get(rest.len().saturating_sub(END_BYTES)..);
        self.key.hash_one((value.len(), head, tail))
    }
}

impl Trace {
    /// Identifies the value among those of one [`Recall`].
    pub(crate) const fn id(&self) -> u64 {
        self.hash
    }
}
