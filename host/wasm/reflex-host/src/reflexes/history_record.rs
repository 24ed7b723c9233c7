//! History records of reflex triggers, for replaying rules.
//!
//! A pheromone is recorded once, when it is emitted. The decider can compute its intensity at
//! any time, so sensing it adds no records. Request text is recorded only if the operator
//! enables that, and is then encrypted with the caller's key.

use kgents_engine::reflexes::{Change, Request};
use kgents_history::{Record, Sealed, Writer};
use kgents_routing::routing::HistoryConfig;
use serde::{Deserialize, Serialize};

/// A request before it was routed, without the caller's words.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// Name of the audit event of the first.
    pub event: String,
    /// SPIFFE id of the caller; empty for the anonymous one.
    pub who: String,
    /// What rules see of it; text and headers are empty.
    pub request: Request,
    /// Text and headers, where they are kept: see [`Words`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub words: Option<Sealed>,
}

impl Record for RequestRecord {
    const KIND: &'static str = "request/1";
}

/// What a caller wrote; sealed as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Words {
    /// As [`Request::text`].
    pub text: String,
    /// As [`Request::headers`].
    pub headers: Vec<(String, String)>,
}

/// A change of an agent's health.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HealthRecord(pub Change);

impl Record for HealthRecord {
    const KIND: &'static str = "health/1";
}

/// Hands a request over to history; `words` is asked only if they are kept.
pub(super) fn keep(
    keeping: &HistoryConfig,
    event: &str,
    who: &kgents_exchange::principal::Principal,
    request: &Request,
    words: impl FnOnce() -> Words,
) {
    let kept = RequestRecord {
        event: event.to_owned(),
        who: who.svid().to_owned(),
        request: request.clone(),
        words: None,
    };
    let words = (keeping.has_text && who.subject().is_none()).then(words);
    keeping.history.note(move |book| write(book, kept, words));
}

/// Writes a request, or counts it if one like it was written lately.
fn write(book: &mut Writer, mut kept: RequestRecord, words: Option<Words>) {
    let words = words.map(|words| serde_json::to_string(&words).unwrap_or_default());
    let request = &kept.request;
    let id = book.id(&[
        RequestRecord::KIND.as_bytes(),
        kept.who.as_bytes(),
        request.method.as_bytes(),
        request.target.as_deref().unwrap_or_default().as_bytes(),
        request.skill.as_deref().unwrap_or_default().as_bytes(),
        words.as_deref().unwrap_or_default().as_bytes(),
    ]);
    if book.knows(&id) || !book.has_time() {
        return book.again::<RequestRecord>(id, &kept.event);
    }
    kept.words = words.and_then(|words| book.seal(&kept.who, &words));
    book.write(Some(id), &kept);
}
