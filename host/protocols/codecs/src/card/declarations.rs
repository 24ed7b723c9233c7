//! Card labels that the mesh acts on. Those that provide the value of a request header are validated
//! like that header.

use std::collections::BTreeMap;

use kgents_types::json::clip;
use kgents_types::{Failure, is_label};

use crate::card::fields::refused;

/// The label equivalent of `x-kgents-data-class`.
pub const DATA_CLASS_LABEL: &str = "kgents.io/data-class";
/// The label equivalent of `x-kgents-purpose`.
pub const PURPOSE_LABEL: &str = "kgents.io/purpose";
/// The label equivalent of `x-kgents-subject`, for an agent that serves one person.
pub const SUBJECT_LABEL: &str = "kgents.io/subject";
/// The label that enforces delegation for the calls to an agent, and for its own.
const DELEGATION_LABEL: &str = "kgents.io/delegation";
/// The rule of [`is_subject`], for error messages.
pub const SUBJECT_RULE: &str =
    "must be one ID of 1 to 320 bytes, without commas or surrounding spaces";
/// Long enough for an e-mail address or a SPIFFE ID.
const SUBJECT_BYTES_MAX: usize = 320;

/// Whether this can be the ID of a data subject. Repeated headers arrive joined by commas.
#[must_use]
pub fn is_subject(id: &str) -> bool {
    (1..=SUBJECT_BYTES_MAX).contains(&id.len())
        && id.trim() == id
        && !id.contains(|character: char| character == ',' || character.is_control())
}

/// Whether a card with these labels enforces delegation.
#[must_use]
pub fn enforces_delegation(labels: &BTreeMap<String, String>) -> bool {
    labels.contains_key(DELEGATION_LABEL)
}

pub(super) fn check(labels: &BTreeMap<String, String>) -> Result<(), Failure> {
    if labels
        .get(DELEGATION_LABEL)
        .is_some_and(|value| value != "enforce")
    {
        let label = format!("the label `{DELEGATION_LABEL}`");
        return Err(refused(&label, "must be `enforce`").hint("or remove it"));
    }
    for name in [DATA_CLASS_LABEL, PURPOSE_LABEL] {
        if let Some(value) = labels.get(name).filter(|value| !is_label(value)) {
            let problem = format!("is not an RFC 1123 label: `{}`", clip(value, 64));
            return Err(refused(&format!("the label `{name}`"), &problem)
                .hint("use lower-case letters, digits and `-`, for example `eu-personal`"));
        }
    }
    match labels.get(SUBJECT_LABEL) {
        Some(id) if !is_subject(id) => Err(refused(
            &format!("the label `{SUBJECT_LABEL}`"),
            SUBJECT_RULE,
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use kgents_types::Payload;
    use serde_json::json;

    use super::*;
    use crate::card::Card;

    #[test]
    fn a_label_that_no_header_could_carry_is_refused_unless_the_card_is_stored() {
        for (name, value, is_valid) in [
            (DATA_CLASS_LABEL, "eu-personal", true),
            (DATA_CLASS_LABEL, "EU_Personal", false),
            (PURPOSE_LABEL, "", false),
            (DELEGATION_LABEL, "enforce", true),
            (DELEGATION_LABEL, "true", false),
            (SUBJECT_LABEL, "Ada@example.org", true),
            (SUBJECT_LABEL, "ada ", false),
            (SUBJECT_LABEL, "ada,bob", false),
        ] {
            for place in ["metadata", "spec"] {
                let mut card = json!({
                    "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": { "name": "a" },
                    "spec": { "description": "A", "interfaces": [{ "url": "http://a/", "binding": "JSONRPC", "version": "1.0" }] },
                });
                card[place]["labels"] = json!({ name: value });
                assert_eq!(Card::parse(Payload::of(&card)).is_ok(), is_valid, "{card}");
                assert_eq!(
                    Card::parse_stored(Payload::of(&card)).unwrap().labels[name],
                    value
                );
            }
        }
    }
}
