//! Lists the fields lost in translation, in an extension of the response.

use std::borrow::Cow;

use bytes::Bytes;
use kgents_types::Payload;

use super::Object;
use super::form::Record;

/// The extension under whose URI an answer's metadata says what the mesh had to leave out
/// between two dialects of A2A, as `{"lost": ["message.referenceTaskIds"]}`.
pub const TRANSLATION_EXTENSION: &str = "https://kgents.io/ext/translation/v1";

/// The members of an answer to SendMessage, and of an event of a stream.
const OUTCOMES: [&str; 4] = ["task", "message", "statusUpdate", "artifactUpdate"];

/// An answer of A2A 1.0 that says what was lost; as it was where it has no metadata to say
/// it in.
#[must_use]
pub fn tell(object: Object, payload: &Payload, lost: &[String]) -> Payload {
    let text = std::str::from_utf8(payload.as_bytes()).unwrap_or_default();
    let told = match Record::of(text) {
        _ if lost.is_empty() => None,
        Some(whole) if object == Object::Task => Some(noted(whole, lost)),
        Some(mut whole) if object == Object::Outcome => {
            let held = OUTCOMES.into_iter().find(|name| whole.get(name).is_some());
            held.and_then(|name| {
                let inner = whole.take(name)?.into_owned();
                whole.put(name, noted(Record::of(&inner)?, lost));
                Some(whole.text())
            })
        }
        _ => None,
    };
    told.map_or_else(
        || payload.clone(),
        |told| Payload::trusted(Bytes::from(told)),
    )
}

fn noted(mut object: Record<'_>, lost: &[String]) -> String {
    let metadata = object.take("metadata").map(Cow::into_owned);
    let mut metadata = metadata.as_deref().and_then(Record::of).unwrap_or_default();
    metadata.take(TRANSLATION_EXTENSION);
    let note = serde_json::json!({ "lost": lost }).to_string();
    metadata.put(TRANSLATION_EXTENSION, note);
    let metadata = metadata.text();
    object.put("metadata", metadata);
    object.text()
}
