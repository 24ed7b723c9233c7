//! The media types of the files in a message. Source: A2A 1.0.1, Part; RFC 9110 §8.3.1.

use std::collections::BTreeSet;

use kgents_types::Message;
use kgents_types::json::{self, Entries};
use serde::Deserialize;
use serde_json::value::RawValue;

/// The type of a file that states none.
pub const UNKNOWN: &str = "application/octet-stream";
/// RFC 6838 §4.2 allows 127 characters for a type, and as many for a subtype.
const BYTES_MAX: usize = 255;

/// Returns the distinct media types of a message's files, inline or by URL, in lower case and
/// without parameters. A missing or malformed type is [`UNKNOWN`].
#[must_use]
pub fn of_files(message: &Message) -> Vec<String> {
    #[derive(Deserialize)]
    struct Params<'a> {
        #[serde(borrow)]
        message: Parts<'a>,
    }
    #[derive(Deserialize)]
    struct Parts<'a> {
        #[serde(borrow)]
        parts: Vec<&'a RawValue>,
    }
    // The decoder has checked this shape, and has translated a message of A2A 0.3.
    let params = serde_json::from_slice::<Params<'_>>(message.params.as_bytes());
    let parts = params.into_iter().flat_map(|params| params.message.parts);
    let types: BTreeSet<String> = parts.filter_map(of_part).collect();
    types.into_iter().collect()
}

/// `None` if the part is not a file.
fn of_part(part: &RawValue) -> Option<String> {
    let part: Entries<'_> = serde_json::from_str(part.get()).ok()?;
    let member = |names: [&str; 2]| {
        let mut present = part.0.iter().filter(|(_, value)| !json::is_null(value));
        present.find_map(|(name, value)| names.contains(&name.as_ref()).then_some(*value))
    };
    member(["raw", "url"])?;
    let stated = member(["mediaType", "media_type"]).and_then(json::string);
    let stated = stated.map(|text| essence(&text));
    let stated = stated.filter(|text| is_well_formed(text));
    Some(stated.unwrap_or_else(|| UNKNOWN.to_owned()))
}

/// Returns a media type in lower case, without its parameters.
pub(crate) fn essence(text: &str) -> String {
    let essence = text.split(';').next().unwrap_or_default();
    let essence = essence.trim().to_ascii_lowercase();
    // Not a registered type, but common in cards and in clients.
    if essence == "image/jpg" {
        return "image/jpeg".to_owned();
    }
    essence
}

fn is_well_formed(essence: &str) -> bool {
    let is_name = |name: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte);
        !name.is_empty() && name.bytes().all(is_allowed)
    };
    let names = essence.split_once('/');
    essence.len() <= BYTES_MAX && names.is_some_and(|(kind, sub)| is_name(kind) && is_name(sub))
}

#[cfg(test)]
mod tests {
    use kgents_types::Payload;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_files_have_a_media_type() {
        let png = json!({ "raw": "aGk=", "mediaType": "image/png" });
        for (parts, expected) in [
            (
                json!([{ "text": "a", "mediaType": "text/html", "url": null }]),
                vec![],
            ),
            (
                json!([{ "data": { "url": "a" }, "mediaType": "application/json" }]),
                vec![],
            ),
            (json!([png, { "text": "a" }, png]), vec!["image/png"]),
            (
                json!([{ "url": "https://a.example/b", "media_type": "Text/CSV ; header=present" }, png]),
                vec!["image/png", "text/csv"],
            ),
            (
                json!([{ "raw": "", "mediaType": "image/JPG" }]),
                vec!["image/jpeg"],
            ),
            (
                json!([{ "raw": "aGk=" }, { "url": "a", "mediaType": "" }]),
                vec![UNKNOWN],
            ),
            (
                json!([{ "raw": "aGk=", "mediaType": 7 }, { "url": "a", "mediaType": "*/*" }]),
                vec![UNKNOWN],
            ),
        ] {
            let message = json!({ "messageId": "m", "role": "ROLE_USER", "parts": parts });
            let params = Payload::of(&json!({ "message": message }));
            let body = params.as_bytes();
            let message = crate::message::message(body, json::text(body).unwrap()).unwrap();
            assert_eq!(of_files(&message), expected, "{parts}");
        }
    }
}
