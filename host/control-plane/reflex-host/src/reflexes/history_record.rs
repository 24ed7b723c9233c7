//! History records of reflex triggers, for replaying rules.
//!
//! A pheromone is recorded once, when it is emitted. The decider can compute its intensity at
//! any time, so sensing it adds no records. Request text is recorded only if the operator
//! enables that, and is then encrypted with the caller's key.

use kgents_engine::reflexes::{Change, Request};
use kgents_history::{Id, Record, Sealed, Writer};
use kgents_routing::pipeline::HistoryConfig;
use serde::{Deserialize, Serialize};

/// A request before routing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// ID of the audit event of its first occurrence.
    pub event: String,
    /// SPIFFE id of the caller; empty for the anonymous one.
    pub who: String,
    /// The request as rules see it, with empty text and headers.
    pub request: Request,
    /// The encrypted text and headers, if history records them: see [`Words`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub words: Option<Sealed>,
}

impl Record for RequestRecord {
    const KIND: &'static str = "request/1";
}

/// The text and headers of a request, stored as encrypted JSON.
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

/// The fields of a [`Request`] but its text and headers.
#[derive(Clone)]
pub(super) struct RequestMetadata<'a> {
    pub method: &'static str,
    pub caller: &'a str,
    pub target: Option<&'a str>,
    pub skill: Option<String>,
}

impl RequestMetadata<'_> {
    pub fn to_request(&self) -> Request {
        Request {
            method: self.method.to_owned(),
            caller: self.caller.to_owned(),
            target: self.target.map(str::to_owned),
            skill: self.skill.clone(),
            text: String::new(),
            headers: Vec::new(),
        }
    }
}

/// Records a request in history. Calls `words` only if text is recorded.
pub(super) fn record_request(
    config: &HistoryConfig,
    event: &str,
    who: &kgents_ports::principal::Principal,
    request: &RequestMetadata<'_>,
    words: impl FnOnce() -> Words,
) {
    let record = || RequestRecord {
        event: event.to_owned(),
        who: who.svid().to_owned(),
        request: request.to_request(),
        words: None,
    };
    if config.has_text && who.subject().is_none() {
        let record = record();
        let words = words();
        return config
            .history
            .note(move |writer| _ = write(writer, record, Some(words)));
    }
    let key = [
        RequestRecord::KIND,
        who.svid(),
        request.method,
        request.target.unwrap_or_default(),
        request.skill.as_deref().unwrap_or_default(),
    ];
    config
        .history
        .note_or_count::<RequestRecord, _>(&key, event, || {
            let record = record();
            move |writer| write(writer, record, None)
        });
}

/// Writes a request, or only counts it if an identical one was written recently.
fn write(writer: &mut Writer, mut record: RequestRecord, words: Option<Words>) -> Id {
    let words = words.map(|words| serde_json::to_string(&words).unwrap_or_default());
    let request = &record.request;
    let id = writer.id(&[
        RequestRecord::KIND.as_bytes(),
        record.who.as_bytes(),
        request.method.as_bytes(),
        request.target.as_deref().unwrap_or_default().as_bytes(),
        request.skill.as_deref().unwrap_or_default().as_bytes(),
        words.as_deref().unwrap_or_default().as_bytes(),
    ]);
    if writer.has_recent_record(&id) || !writer.has_time() {
        writer.again::<RequestRecord>(id, &record.event);
        return id;
    }
    record.words = words.and_then(|words| writer.seal(&record.who, &words));
    writer.write(Some(id), &record);
    id
}
