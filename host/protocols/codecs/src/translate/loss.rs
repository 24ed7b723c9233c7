//! Lists the fields lost in translation, in an extension of the response.

use std::borrow::Cow;

use bytes::Bytes;
use kgents_types::Payload;

use super::Object;
use super::form::Record;

/// The URI of the extension under which a response's metadata lists the fields dropped in
/// translation, as `{"lost": ["message.referenceTaskIds"]}`.
pub const TRANSLATION_EXTENSION: &str = "https://kgents.io/ext/translation/v1";

/// The members of a SendMessage response or a stream event.
const OUTCOMES: [&str; 4] = ["task", "message", "statusUpdate", "artifactUpdate"];

/// Adds the list of dropped fields to the metadata of an A2A 1.0 response. A response type without
/// metadata is returned unchanged.
#[must_use]
pub fn note_losses(object: Object, payload: &Payload, lost: &[String]) -> Payload {
    let text = std::str::from_utf8(payload.as_bytes()).unwrap_or_default();
    let annotated = match Record::of(text) {
        _ if lost.is_empty() => None,
        Some(response) if object == Object::Task => Some(with_note(response, lost)),
        Some(mut response) if object == Object::Outcome => {
            let present = OUTCOMES
                .into_iter()
                .find(|name| response.get(name).is_some());
            present.and_then(|name| {
                let inner = response.take(name)?.into_owned();
                response.put(name, with_note(Record::of(&inner)?, lost));
                Some(response.text())
            })
        }
        _ => None,
    };
    annotated.map_or_else(
        || payload.clone(),
        |annotated| Payload::trusted(Bytes::from(annotated)),
    )
}

fn with_note(mut object: Record<'_>, lost: &[String]) -> String {
    let metadata = object.take("metadata").map(Cow::into_owned);
    let mut metadata = metadata.as_deref().and_then(Record::of).unwrap_or_default();
    metadata.take(TRANSLATION_EXTENSION);
    let note = serde_json::json!({ "lost": lost }).to_string();
    metadata.put(TRANSLATION_EXTENSION, note);
    let metadata = metadata.text();
    object.put("metadata", metadata);
    object.text()
}
