//! Detects that an agent's response ends with a question to the caller.

use std::borrow::Cow;

use serde::Deserialize;

use crate::artifact;

/// The question marks of Latin, Chinese and Arabic text.
const MARKS: [char; 3] = ['?', '？', '؟'];

/// A question this close to the end of a text counts, since a hint or a list of options may follow.
const TAIL_BYTES: usize = 300;

/// A response or event, or any object in one that leads to the agent's own words. A task's
/// `history` is left out, because it has the caller's.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Node<'a> {
    #[serde(borrow)]
    text: Option<Cow<'a, str>>,
    parts: Vec<Node<'a>>,
    artifacts: Vec<Node<'a>>,
    artifact: Option<Box<Node<'a>>>,
    #[serde(alias = "task", alias = "statusUpdate", alias = "artifactUpdate")]
    message: Option<Box<Node<'a>>>,
    status: Option<Box<Node<'a>>>,
}

impl Node<'_> {
    fn last_text(&self) -> Option<Cow<'_, str>> {
        let nested = self.status.iter().chain(&self.message).map(|node| &**node);
        let mut nested = nested.chain(self.parts.iter().rev());
        let artifacts = self.artifacts.iter().chain(self.artifact.as_deref());
        self.text
            .as_deref()
            .map(Cow::Borrowed)
            .or_else(|| nested.find_map(Self::last_text))
            .or_else(|| artifacts.rev().find_map(Self::artifact_text))
    }

    fn artifact_text(&self) -> Option<Cow<'_, str>> {
        artifact::text(&self.parts, |part| part.text.as_deref()).map(Cow::Owned)
    }
}

/// Whether the last text of a response or stream event has a question near its end.
pub(super) fn is_asked(response: &str) -> bool {
    // Most responses have no mark, and need not be parsed. JSON may escape those outside ASCII.
    let may_have_mark = response.contains('?') || !response.is_ascii() || response.contains("\\u");
    let parsed = may_have_mark.then(|| serde_json::from_str::<Node<'_>>(response).ok());
    let Some(text) = parsed.iter().flatten().find_map(Node::last_text) else {
        return false;
    };
    let tail = text.get(text.floor_char_boundary(text.len().saturating_sub(TAIL_BYTES))..);
    let tail = tail.unwrap_or_default();
    tail.match_indices(MARKS).any(|(at, mark)| {
        // In a URL, the query follows the mark.
        let rest = tail.get(at + mark.len()..).unwrap_or_default();
        !rest.starts_with(|next: char| next.is_ascii_alphanumeric())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_agents_last_words_count() {
        let said = |text: &str| json!({ "parts": [{ "text": text }, { "data": { "text": "?" } }] });
        let long = format!("Why? {}", "Because it is so. ".repeat(20));
        for (response, expected) in [
            (json!({ "message": said("Which date? (DD.MM.)") }), true),
            (json!({ "message": said("いつですか？") }), true),
            (
                json!({ "message": said("See https://example.com/?page=2") }),
                false,
            ),
            (json!({ "message": said(&long) }), false),
            (
                json!({ "statusUpdate": { "status": { "message": said("When?") } } }),
                true,
            ),
            (
                json!({ "artifactUpdate": { "artifact": said("When?") } }),
                true,
            ),
            (
                json!({ "task": { "status": { "state": "x" }, "artifacts": [said("When?")] } }),
                true,
            ),
            (
                json!({ "task": { "artifacts": [{ "parts": [{ "text": "When?" }, { "text": " 1" }] }] } }),
                true,
            ),
            (
                json!({ "task": { "history": [said("When?")], "artifacts": [said("Now.")] } }),
                false,
            ),
        ] {
            assert_eq!(is_asked(&response.to_string()), expected, "{response}");
        }
        assert!(is_asked(
            r#"{"message":{"parts":[{"text":"\u3044\u3064\uff1f"}]}}"#
        ));
    }
}
