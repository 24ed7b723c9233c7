//! The media types that an agent accepts. Source: A2A 1.0.1, `AgentCard.defaultInputModes` and
//! `AgentSkill.inputModes`.

use std::collections::{BTreeMap, BTreeSet};

use kgents_types::json;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::card::NAME_CHARS_MAX;
use crate::card::fields::{Fields, ONE_LINE, check_text};
use crate::card::media_type::{UNKNOWN, essence};

/// The label in which an AgentCard resource lists its input modes, separated by commas. Unlike a
/// field of the resource, a label is readable by earlier releases.
const LABEL: &str = "kgents.io/input-modes";
const ANY: &str = "*/*";
/// The modes with which a card describes text and data parts.
const OF_OTHER_PARTS: [&str; 3] = ["text/plain", "text/*", "application/json"];

/// The media ranges that any of an agent's skills accepts. Empty if its card restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputModes(BTreeSet<String>);

impl InputModes {
    /// Reads a card's modes. A skill's own modes replace the card's defaults for that skill.
    pub(super) fn of_card(card: &Fields<'_>, skills: &[Fields<'_>]) -> Self {
        let mut ranges = BTreeSet::new();
        let mut has_defaults = skills.is_empty();
        for skill in skills {
            let own = declared(skill, ["inputModes", "input_modes"]);
            has_defaults |= own.is_empty();
            ranges.extend(own);
        }
        if has_defaults {
            let defaults = declared(card, ["defaultInputModes", "default_input_modes"]);
            if defaults.is_empty() {
                return Self::default();
            }
            ranges.extend(defaults);
        }
        Self(ranges)
    }

    /// Reads the modes of an AgentCard resource.
    pub(super) fn of_labels(labels: &BTreeMap<String, String>) -> Self {
        let modes = labels.get(LABEL).into_iter();
        Self(modes.flat_map(|modes| ranges(modes)).collect())
    }

    /// Returns the label for an AgentCard resource that is made from the card. `None` if the card
    /// restricts nothing, or if its modes do not fit in a label.
    #[must_use]
    pub fn label(&self) -> Option<(String, String)> {
        let value = Vec::from_iter(self.0.iter().map(String::as_str)).join(",");
        let fits = check_text(LABEL, &value, NAME_CHARS_MAX, ONE_LINE).is_ok();
        (fits && !self.is_unrestricted()).then(|| (LABEL.to_owned(), value))
    }

    /// Whether the card restricts nothing.
    #[must_use]
    pub fn is_unrestricted(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the modes cover a media type from [`crate::card::media_type::of_files`].
    pub(super) fn cover(&self, media_type: &str) -> bool {
        let ranges = &self.0;
        if self.is_unrestricted() || ranges.contains(ANY) || ranges.contains(media_type) {
            return true;
        }
        if media_type == UNKNOWN {
            // Only the agent can tell what the file is, so any agent that takes files may get it.
            let mut ranges = ranges.iter();
            return ranges.any(|range| !OF_OTHER_PARTS.contains(&range.as_str()));
        }
        let kind = media_type.split('/').next().unwrap_or_default();
        ranges.contains(&format!("{kind}/*"))
    }
}

/// Reads a list of modes, or a single one. Other values declare nothing, since such a card has
/// always been accepted.
fn declared(fields: &Fields<'_>, names: [&str; 2]) -> Vec<String> {
    let Some(raw) = names.into_iter().find_map(|name| fields.get(name)) else {
        return Vec::new();
    };
    let modes: Vec<&RawValue> = serde_json::from_str(raw.get()).unwrap_or_else(|_| vec![raw]);
    let mut all = Vec::new();
    for mode in modes.into_iter().filter_map(json::string) {
        all.extend(ranges(&mode));
    }
    all
}

/// Converts modes to media ranges. The SDKs' samples write a part's kind, such as `text`, as a mode.
fn ranges(modes: &str) -> impl Iterator<Item = String> {
    let range = |mode: String| match mode.as_str() {
        "" => None,
        "*" | "file" | UNKNOWN => Some(ANY.to_owned()),
        "data" | "json" => Some("application/json".to_owned()),
        kind if !kind.contains('/') => Some(format!("{kind}/*")),
        _ => Some(mode),
    };
    modes.split(',').map(essence).filter_map(range)
}

#[cfg(test)]
mod tests {
    use kgents_types::Payload;
    use serde_json::{Value, json};

    use super::*;
    use crate::Card;

    const TYPES: [&str; 4] = ["application/pdf", "image/png", "text/csv", UNKNOWN];

    fn accepted(card: &Value) -> Vec<&'static str> {
        let card = Card::parse(Payload::of(card)).unwrap();
        let labels = card.input_modes.label().into_iter().collect();
        assert_eq!(InputModes::of_labels(&labels), card.input_modes);
        let is_accepted = |file: &&str| card.unaccepted(&[(*file).to_owned()]).is_none();
        TYPES.into_iter().filter(is_accepted).collect()
    }

    #[test]
    fn an_agent_accepts_what_one_of_its_skills_accepts() {
        let [pdf, png, csv, _] = TYPES;
        for (defaults, of_skills, expected) in [
            (json!(null), json!([null]), TYPES.to_vec()),
            (json!([7]), json!([]), TYPES.to_vec()),
            (json!([]), json!([["text/plain"], []]), TYPES.to_vec()),
            (json!(["text/plain", "application/json"]), json!([]), vec![]),
            (json!(["text", "data"]), json!([null]), vec![csv]),
            (json!("Image/PNG; q=1"), json!([null]), vec![png, UNKNOWN]),
            (json!(["image/*"]), json!([[]]), vec![png, UNKNOWN]),
            (json!(["*/*"]), json!([null]), TYPES.to_vec()),
            (json!([UNKNOWN]), json!([null]), TYPES.to_vec()),
            (json!([png]), json!([[pdf], null]), vec![pdf, png, UNKNOWN]),
            (json!([png]), json!([["text/plain"]]), vec![]),
        ] {
            let skill =
                |(id, modes): (usize, &Value)| json!({ "id": id.to_string(), "inputModes": modes });
            let skills = of_skills.as_array().unwrap().iter().enumerate();
            let card = json!({
                "name": "a", "url": "http://a.example/", "defaultInputModes": defaults,
                "skills": skills.map(skill).collect::<Vec<_>>(),
            });
            assert_eq!(accepted(&card), expected, "{card}");
        }
    }

    #[test]
    fn a_resource_declares_its_modes_in_a_label_and_a_server_accepts_no_file() {
        for (binding, labels, expected) in [
            ("JSONRPC", json!({}), TYPES.to_vec()),
            (
                "JSONRPC",
                json!({ LABEL: "text/plain, image/*" }),
                vec!["image/png", UNKNOWN],
            ),
            ("MCP", json!({}), vec![]),
        ] {
            let interface = json!({ "url": "http://a.example/", "binding": binding });
            let resource = json!({
                "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": { "name": "a" },
                "spec": { "description": "d", "interfaces": [interface], "labels": labels },
            });
            assert_eq!(accepted(&resource), expected, "{resource}");
        }
    }
}
