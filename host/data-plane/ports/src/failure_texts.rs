//! Keeps the texts of recent failures in memory. They can hold content, so the audit trail must not.

use kgents_audit::AgentAuditEvent;
use kgents_types::cause::mask_credentials;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::{HashMap, VecDeque};

/// With the limits below, at most 16 MB.
const TEXTS_MAX: usize = 4000;
const SENTENCE_BYTES_MAX: usize = 800;
const DETAIL_BYTES_MAX: usize = 2400;

/// The words of one failure. An absent part is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureText {
    /// The message that the caller got.
    pub message: String,
    /// The hint that the caller got.
    pub hint: String,
    /// The source of the error, for the operator only.
    pub detail: String,
}

impl FailureText {
    /// Masks credentials, and truncates each part.
    #[must_use]
    pub fn new(message: &str, hint: &str, detail: &str) -> Self {
        Self {
            message: masked(message, SENTENCE_BYTES_MAX),
            hint: masked(hint, SENTENCE_BYTES_MAX),
            detail: masked(detail, DETAIL_BYTES_MAX),
        }
    }
}

/// Masks first: a credential that the limit has cut in two may no longer look like one.
fn masked(text: &str, bytes_max: usize) -> String {
    let head = |text: &str, bytes| text.split_at(text.floor_char_boundary(bytes)).0.to_owned();
    let text = mask_credentials(&head(text, 4 * bytes_max));
    if text.len() > bytes_max {
        head(&text, bytes_max) + "…"
    } else {
        text
    }
}

/// The latest texts, by the sidecar that recorded their events, or else by caller. When the store is
/// full, the source with the most texts loses its oldest, so a flood evicts only its own.
#[derive(Default)]
pub struct FailureTexts(Mutex<Sources>);

#[derive(Default)]
struct Sources {
    queues: HashMap<SmolStr, VecDeque<(SmolStr, FailureText)>>,
    count: usize,
}

impl FailureTexts {
    /// Keeps the text of the event with the name `event`.
    pub fn insert(&self, source: &str, event: &str, text: FailureText) {
        let sources = &mut *self.0.lock();
        let queue = sources.queues.entry(source.into()).or_default();
        queue.push_back((event.into(), text));
        if sources.count < TEXTS_MAX {
            sources.count += 1;
            return;
        }
        let longest = sources.queues.values_mut().max_by_key(|queue| queue.len());
        if let Some(queue) = longest {
            queue.pop_front();
            if queue.len() < queue.capacity() / 4 {
                queue.shrink_to_fit();
            }
        }
        sources.queues.retain(|_, queue| !queue.is_empty());
    }

    /// The text of an event, if it is still kept.
    pub fn of(&self, event: &AgentAuditEvent) -> Option<FailureText> {
        let source = event.metadata.recorded_by.as_deref();
        self.find(
            source.unwrap_or(&event.spec.agent.svid),
            &event.metadata.name,
        )
    }

    fn find(&self, source: &str, event: &str) -> Option<FailureText> {
        let sources = self.0.lock();
        let mut queue = sources.queues.get(source)?.iter();
        let found = queue.rfind(|(name, _)| name == event);
        found.map(|(_, text)| text.clone())
    }

    /// Forgets all texts.
    pub fn clear(&self) {
        *self.0.lock() = Sources::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_evicts_only_its_own_texts() {
        let texts = FailureTexts::default();
        texts.insert("ada", "first", FailureText::default());
        for number in 0..2 * TEXTS_MAX {
            texts.insert("eve", &number.to_string(), FailureText::default());
        }
        let kept: usize = texts.0.lock().queues.values().map(VecDeque::len).sum();
        assert_eq!(kept, TEXTS_MAX);
        assert!(texts.find("ada", "first").is_some());
        assert!(texts.find("eve", "first").is_none());
        assert!(texts.find("eve", "0").is_none());
        assert!(texts.find("eve", &TEXTS_MAX.to_string()).is_none());
        assert!(texts.find("eve", &(TEXTS_MAX + 1).to_string()).is_some());
    }

    #[test]
    fn a_text_is_masked_and_bounded() {
        let text = FailureText::new(
            "got Bearer abcdefgh12345678abcdefgh",
            "",
            &"é ".repeat(9000),
        );
        assert!(!text.message.contains("abcdefgh"), "{}", text.message);
        assert!(text.detail.len() <= DETAIL_BYTES_MAX + '…'.len_utf8());
    }
}
