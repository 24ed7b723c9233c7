//! Remembers masked values by their keyed hashes, and finds them again in a text.
//!
//! A client that shortens its history drops the text in which a rule found a value, and may keep the
//! value itself. A hash that fits another text by chance only masks that text too, so 64 bits are enough.
//!
//! INVARIANT: traces are stored, so no release may change how a [`Key`] is derived or used.

use std::collections::{HashMap, HashSet};
use std::hash::Hasher as _;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use siphasher::sip128::SipHasher24;

use crate::Error;

/// A value is looked up by a hash of this many bytes at its start. A shorter one is not remembered.
const LEAD_BYTES: usize = 4;
/// Of a long value, this many bytes at each end are hashed.
const END_BYTES: usize = 128;
/// The most bytes that a search hashes for each byte of its text, beyond a first 4 KiB.
const WORK_PER_BYTE: usize = 256;
/// A trace whose use is all that changes is stored again at most this often.
const USE_STORED_EVERY_MS: u64 = 24 * 3600 * 1000;

/// The key of one caller's hashes. It is never stored.
pub(crate) struct Key {
    hasher: SipHasher13,
    /// The key of the leads' hash, which is computed at every offset of a text.
    multiplier: u64,
}

impl Key {
    /// Derives it from the caller's keyed hash of the empty text, which is no value.
    pub fn derive(hash: &dyn Fn(&str) -> String) -> Self {
        let key = SipHasher24::new().hash(hash("").as_bytes());
        let hasher = SipHasher13::new_with_key(&key.as_bytes());
        let multiplier = hasher.hash(&[]) | 1;
        Self { hasher, multiplier }
    }

    /// Returns the hash of a model's name or of a rule's version.
    pub fn hash_name(&self, name: &str) -> u64 {
        self.hash(0, &[name.as_bytes()])
    }

    /// Returns the hash of a text that is sent to the model with this hash.
    pub fn hash_sent(&self, model: u64, text: &str) -> u64 {
        self.hash(model, &[text.as_bytes()])
    }

    fn hash_value(&self, value: &[u8]) -> u64 {
        let (head, rest) = value.split_at_checked(END_BYTES).unwrap_or((value, &[]));
        let tail = rest.get(rest.len().saturating_sub(END_BYTES)..);
        self.hash(value.len() as u64, &[head, tail.unwrap_or_default()])
    }

    fn lead(&self, bytes: [u8; LEAD_BYTES]) -> u16 {
        (u64::from(u32::from_le_bytes(bytes)).wrapping_mul(self.multiplier) >> 48) as u16
    }

    fn hash(&self, number: u64, pieces: &[&[u8]]) -> u64 {
        let mut hasher = self.hasher;
        hasher.write(&number.to_le_bytes());
        for piece in pieces {
            hasher.write(piece);
        }
        hasher.finish()
    }
}

/// A remembered value. It has the value's length and keyed hashes, and none of its text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    hash: u64,
    /// Too short to give the first bytes away.
    lead: u16,
    length: usize,
    pub(crate) category: Arc<str>,
    /// The hashes of texts that a provider got with the value in them, before a rule found it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) sent_in: Vec<u64>,
    /// The hash of the model that wrote or got the value before a rule found it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) known_to: Option<u64>,
    /// The hash of the last version of the rule that agreed to mask the value.
    pub(crate) version: u64,
    used_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    subject: Option<Arc<str>>,
}

impl Trace {
    /// Returns the trace of a value that a rule has just found, unless the value is too short.
    pub(crate) fn new(key: &Key, value: &str, category: Arc<str>, version: u64) -> Option<Self> {
        Some(Self {
            hash: key.hash_value(value.as_bytes()),
            lead: key.lead(*value.as_bytes().first_chunk()?),
            length: value.len(),
            category,
            sent_in: Vec::new(),
            known_to: None,
            version,
            used_ms: 0,
            subject: None,
        })
    }

    /// Adds the texts and the model that had the value before the rule found it. They count only if the
    /// value is new to `recall`: a remembered one was masked in those texts.
    pub(crate) fn with_exposure(
        self,
        recall: &Recall,
        sent_in: &[u64],
        known_to: Option<u64>,
    ) -> Self {
        let known = recall.get(self.hash);
        Self {
            sent_in: known.map_or(sent_in, |known| &known.sent_in).into(),
            known_to: known.map_or(known_to, |known| known.known_to),
            ..self
        }
    }

    /// Identifies the value among those of one [`Recall`].
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.hash
    }

    /// When a request last had the value, in milliseconds since the epoch.
    #[must_use]
    pub const fn used_ms(&self) -> u64 {
        self.used_ms
    }

    /// The pseudonym of a data subject, if every request with the value was about that subject.
    #[must_use]
    pub fn subject(&self) -> Option<&str> {
        self.subject.as_deref()
    }
}

/// The values that one rule has masked for one caller. Each change returns the ids of the traces that
/// must be stored again or deleted.
#[derive(Clone, Default)]
pub struct Recall {
    traces: HashMap<u64, Trace>,
}

impl Recall {
    /// The most values that are remembered.
    pub const VALUES_MAX: usize = 4096;

    /// The number of remembered values.
    #[must_use]
    pub fn count(&self) -> usize {
        self.traces.len()
    }

    /// Returns the trace with this id.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<&Trace> {
        self.traces.get(&id)
    }

    /// Adds a trace that was stored.
    pub fn insert(&mut self, trace: Trace) {
        self.traces.insert(trace.hash, trace);
    }

    /// Remembers the values of a request, which [`crate::Masks::apply`] has returned. `subject` is the
    /// pseudonym of the request's data subject.
    pub fn remember(&mut self, traces: Vec<Trace>, subject: Option<&str>, now_ms: u64) -> Vec<u64> {
        let subject = subject.map(Arc::from);
        let mut changed = Vec::new();
        let mut added = HashSet::new();
        for mut trace in traces {
            let known = self.traces.get(&trace.hash);
            added.extend(known.is_none().then_some(trace.hash));
            let is_only_subject = known.is_none_or(|known| known.subject == subject);
            trace.subject = subject.clone().filter(|_| is_only_subject);
            trace.used_ms = known.map_or(now_ms, |known| known.used_ms);
            let is_due = trace.used_ms / USE_STORED_EVERY_MS != now_ms / USE_STORED_EVERY_MS;
            if is_due || known != Some(&trace) {
                changed.push(trace.hash);
            }
            trace.used_ms = now_ms;
            self.insert(trace);
        }
        changed.extend(self.shrink_to(Self::VALUES_MAX));
        // A value that is evicted at once was never stored.
        changed.retain(|id| self.traces.contains_key(id) || !added.contains(id));
        changed
    }

    /// Forgets the least recently used values of the largest categories, so that a list of addresses
    /// does not evict a password.
    pub fn shrink_to(&mut self, count: usize) -> Vec<u64> {
        if self.traces.len() <= count {
            return Vec::new();
        }
        let mut traces: Vec<_> = self.traces.values().collect();
        traces.sort_unstable_by_key(|trace| (&trace.category, std::cmp::Reverse(trace.used_ms)));
        let categories = traces.chunk_by(|a, b| a.category == b.category);
        let mut ranked: Vec<_> = categories.flat_map(|own| own.iter().enumerate()).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        let evicted = ranked.into_iter().skip(count);
        let evicted: Vec<_> = evicted.map(|(_, trace)| trace.hash).collect();
        for id in &evicted {
            self.traces.remove(id);
        }
        evicted
    }

    /// Forgets the values that `is_gone` selects.
    pub fn forget(&mut self, is_gone: impl Fn(&Trace) -> bool) -> Vec<u64> {
        let gone = self.traces.extract_if(|_, trace| is_gone(trace));
        gone.map(|(id, _)| id).collect()
    }

    /// Returns each occurrence of a remembered value.
    ///
    /// # Errors
    /// The text has too many starts of remembered values.
    pub(crate) fn find(&self, key: &Key, text: &str) -> Result<Vec<(Range<usize>, &Trace)>, Error> {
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
            let lead = window.first_chunk().map_or(0, |bytes| key.lead(*bytes));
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
                let trace = value.and_then(|value| self.get(key.hash_value(value.as_bytes())));
                found.extend(trace.map(|trace| (range, trace)));
            }
            if found.len() > crate::field::FIELDS_MAX {
                return Err(Error::TooManyValues);
            }
        }
        Ok(found)
    }
}
