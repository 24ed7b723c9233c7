//! Receipts, which prove to the nucleus who made a call that the callee's sidecar reports.
//!
//! The nucleus gives each identity a key. The caller's sidecar computes an HMAC of the callee's
//! name and its audit event's name, and appends it to the event's name. The callee records the
//! result as `callerEvent`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;

/// 144 bits, so that an event's name with its receipt stays within 64 characters.
const TAG_BYTES: usize = 18;

/// The key of one identity.
pub struct ReceiptKey(hmac::Key);

impl ReceiptKey {
    /// The key with these bytes.
    pub fn new(bytes: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    /// Derives the key bytes for `svid`. `self` must be the nucleus's key.
    pub fn derive(&self, svid: &str) -> Vec<u8> {
        hmac::sign(&self.0, svid.as_bytes()).as_ref().to_vec()
    }

    /// Appends a receipt to the event's name.
    pub fn attach(&self, event: &str, callee: &str) -> String {
        let tag = hmac::sign(&self.0, [callee, "/", event].concat().as_bytes());
        let tag = tag.as_ref().get(..TAG_BYTES).unwrap_or_default();
        [event, ".", &URL_SAFE_NO_PAD.encode(tag)].concat()
    }

    /// Whether [`Self::attach`] made this text, with this key and for this callee.
    pub fn verifies(&self, text: &str, callee: &str) -> bool {
        // Comparing the MACs of both texts prevents a timing attack.
        let expected = hmac::sign(&self.0, self.attach(event(text), callee).as_bytes());
        hmac::verify(&self.0, text.as_bytes(), expected.as_ref()).is_ok()
    }
}

/// The name under which a receipt is made for a request to `callee` that costs no tokens. The callee
/// cannot have usage charged with such a receipt. No agent has this name.
pub fn free_of_charge(callee: &str) -> String {
    [callee, ":free"].concat()
}

/// An event's name without its receipt.
pub fn event(text: &str) -> &str {
    text.split_once('.').map_or(text, |(event, _)| event)
}

/// The time in an event's name, with or without a receipt, in Unix milliseconds. It has whole seconds.
pub fn began_ms(text: &str) -> Option<u64> {
    // The name is `evt-YYYY-MM-DD-hhmmss-RANDOM`.
    let time = text.strip_prefix("evt-")?;
    let parts = [0..10, 11..13, 13..15, 15..17].map(|range| time.get(range));
    let [Some(date), Some(hour), Some(minute), Some(second)] = parts else {
        return None;
    };
    let timestamp = [date, "T", hour, ":", minute, ":", second, "Z"].concat();
    kgents_audit::event::read_timestamp(&timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_holds_for_one_caller_callee_and_event() {
        let key = |svid| ReceiptKey::new(&ReceiptKey::new(b"mesh").derive(svid));
        let name = kgents_audit::event_name(0, [0; 5]);
        let text = key("a").attach(&name, "callee");
        assert!(text.len() <= 64 && kgents_types::caller::is_segment(&text));
        assert_eq!(event(&text), name);
        assert!(key("a").verifies(&text, "callee"));
        assert!(!key("b").verifies(&text, "callee"));
        assert!(!key("a").verifies(&text, "other"));
        assert!(!key("a").verifies(&text.replacen("1970", "1971", 1), "callee"));
        assert!(!key("a").verifies(&name, "callee"));
    }

    #[test]
    fn the_time_of_a_call_is_read_from_its_events_name() {
        let name = kgents_audit::event_name(1_799_087_324_999, [7; 5]);
        assert_eq!(began_ms(&name), Some(1_799_087_324_000));
        for text in ["", "evt-", "evt-2027-13-01-000000", "evt-2027-01-0é-000000"] {
            assert_eq!(began_ms(text), None, "{text}");
        }
    }
}
