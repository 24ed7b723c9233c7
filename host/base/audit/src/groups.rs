//! Deduplicates long lists of groups in audit events.
//!
//! A user can be in hundreds of groups, which would make each of her events ten times as large. So a
//! process writes a long list once a minute for each caller, and otherwise only its digest.
//!
//! INVARIANT: a list in an event is complete or absent.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use ring::digest::{Context, SHA256};
use smol_str::SmolStr;

use crate::event::AgentAuditEvent;

/// How often a long list is written in full. A reader starts this much earlier to find it.
pub const REPEAT_MS: u64 = 60_000;
/// A list up to this size is in every event. It is about the size of the rest of an event.
const SHORT_BYTES_MAX: usize = 1024;
/// A list above this size is never written, so that its record stays within the limit.
const LONG_BYTES_MAX: usize = 64 * 1024;
/// The most lists that a writer or reader remembers. Beyond that a writer repeats them more often.
const REMEMBERED_MAX: usize = 16_384;

/// The digest of a list that is too long to be in every event: 32 hex digits of its SHA-256.
#[must_use]
pub fn digest(groups: &[String]) -> Option<String> {
    (bytes(groups) > SHORT_BYTES_MAX).then(|| {
        let mut context = Context::new(&SHA256);
        for group in groups {
            context.update(group.as_bytes());
            context.update(&[0xff]);
        }
        hex::encode(context.finish().as_ref().get(..16).unwrap_or_default())
    })
}

/// The long lists that a reader has seen, by digest.
#[derive(Default)]
pub struct LongLists(HashMap<String, Box<[String]>>);

/// The groups of a caller, as an event has them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Recorded {
    /// The event is from a version that recorded no groups.
    Unknown,
    /// A short list.
    Listed(Vec<String>),
    /// The digest of a long list.
    Long(String),
}

impl LongLists {
    /// Returns the groups of an event's caller and of its original caller, and keeps the long lists.
    pub fn read(&mut self, event: &AgentAuditEvent) -> [Recorded; 2] {
        let metadata = &event.metadata;
        if metadata.group_count.is_none() {
            return [Recorded::Unknown, Recorded::Unknown];
        }
        let own = self.keep(&metadata.groups, metadata.groups_digest.as_ref());
        let of_origin = match metadata.chain.as_deref() {
            Some(it) => self.keep(&it.origin_groups, it.origin_groups_digest.as_ref()),
            None => Recorded::Listed(Vec::new()),
        };
        [own, of_origin]
    }

    fn keep(&mut self, groups: &[String], replacement: Option<&String>) -> Recorded {
        if let Some(digest) = replacement {
            return Recorded::Long(digest.clone());
        }
        let Some(digest) = digest(groups) else {
            return Recorded::Listed(groups.to_vec());
        };
        if self.0.len() < REMEMBERED_MAX {
            self.0
                .entry(digest.clone())
                .or_insert_with(|| groups.into());
        }
        Recorded::Long(digest)
    }

    /// The complete list, if the events that were read have it.
    #[must_use]
    pub fn resolve<'a>(&'a self, recorded: &'a Recorded) -> Option<&'a [String]> {
        match recorded {
            Recorded::Unknown => None,
            Recorded::Listed(groups) => Some(groups),
            Recorded::Long(digest) => self.0.get(digest).map(|groups| &**groups),
        }
    }
}

/// The size as JSON, without escapes.
fn bytes(groups: &[String]) -> usize {
    groups.iter().map(|group| group.len() + 3).sum()
}

/// Remembers when each long list was last written, by caller and digest.
#[derive(Default)]
pub struct Deduplicator(Mutex<HashMap<(SmolStr, String), u64>>);

impl Deduplicator {
    /// Replaces the long lists of an event by their digests, unless they are due. `at_ms` is the
    /// event's timestamp.
    pub fn shorten(&self, event: &mut AgentAuditEvent, at_ms: u64) {
        let metadata = &mut event.metadata;
        let caller = &event.spec.agent.svid;
        metadata.groups_digest = self.replace(caller, &mut metadata.groups, at_ms);
        if let Some(chain) = &mut metadata.chain {
            chain.origin_groups_digest = self.replace(caller, &mut chain.origin_groups, at_ms);
        }
    }

    fn replace(&self, caller: &SmolStr, groups: &mut Vec<String>, at_ms: u64) -> Option<String> {
        let key = (caller.clone(), digest(groups)?);
        let mut written = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent = |last_ms: &u64| last_ms.abs_diff(at_ms) < REPEAT_MS;
        if written.get(&key).is_some_and(is_recent) || bytes(groups) > LONG_BYTES_MAX {
            groups.clear();
            return Some(key.1);
        }
        if written.len() >= REMEMBERED_MAX {
            written.clear();
        }
        written.insert(key, at_ms);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_written_once_a_minute_and_never_in_part() {
        let writer = Deduplicator::default();
        for (count, at_ms, is_written) in [
            (3, 0, true),
            (3, 1, true),
            (200, 0, true),
            (200, REPEAT_MS - 1, false),
            (201, 1, true),
            (200, REPEAT_MS, true),
            (2000, 0, false),
        ] {
            let all: Vec<_> = (0..count).map(|number| format!("{number:036}")).collect();
            let mut groups = all.clone();
            let found = (writer.replace(&"ada".into(), &mut groups, at_ms), groups);
            let expected = if is_written {
                (None, all)
            } else {
                (digest(&all), Vec::new())
            };
            assert_eq!(found, expected, "{count} groups at {at_ms}");
        }
    }
}
