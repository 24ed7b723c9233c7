//! Parses card files: AgentCard resources and plain A2A cards.

use kgents_codecs::card::Card;
use kgents_config_yaml::{Mistake, Value};
use kgents_types::Payload;
use serde_json::value::RawValue;

use crate::read::{parse_node, resources};
use crate::resources::AgentCard;
use crate::secrets::with_references_replaced;

/// Takes the place of a file's content while a card is validated, so that a clone of the mesh folder
/// is valid without `secrets/`. It is a valid URL, argument and header value.
const STAND_IN: &str = "https://secret.invalid/";

/// Like [`cards_json`], but fails unless the text holds exactly one card.
pub fn card_json(text: &str) -> Result<String, Vec<Mistake>> {
    match <[String; 1]>::try_from(cards_json(text, None)?) {
        Ok([only]) => Ok(only),
        Err(cards) => Err(vec![Mistake::whole(
            "",
            format!("expected one card, found {}", cards.len()),
        )]),
    }
}

/// Reads the cards of a file, AgentCard resources or A2A cards, each as JSON text with its
/// unknown members kept. `endpoint` replaces their endpoints. The cards are validated as the
/// mesh validates them, except against its egress rules.
///
/// # Errors
/// All schema errors in file order, or else the first codec error of each card.
pub fn cards_json(text: &str, endpoint: Option<&str>) -> Result<Vec<String>, Vec<Mistake>> {
    resources(text, "AgentCard", |node| {
        let at = Mistake::at(&node, "", "");
        let invalid = |message: String| {
            vec![Mistake {
                message,
                ..at.clone()
            }]
        };
        if !matches!(node.value, Value::Map(_)) {
            let forms = "a card is a mapping: an A2A card, or an a2a.kgents.io/v1 AgentCard";
            return Err(invalid(forms.to_owned()));
        }
        if node.get("name").is_none() && node.get("mcpServers").or(node.get("servers")).is_some() {
            let fix = "this is a list of MCP servers; import it with `kgents agents add FILE`";
            return Err(invalid(fix.to_owned()));
        }
        let is_resource = node.get("apiVersion").or(node.get("kind")).is_some();
        // Keep a JSON A2A card byte for byte, since clients can request the original.
        let json = match serde_json::from_str::<&RawValue>(text) {
            Ok(written) if !is_resource => written.get().to_owned(),
            _ => node.to_json(),
        };
        if is_resource {
            parse_node::<AgentCard>(node)?;
        }
        let raw = Payload::parse(json.into()).map_err(|error| invalid(error.to_string()))?;
        let raw = kgents_upstream::endpoint::resolve(raw, None, endpoint);
        let written = String::from_utf8_lossy(raw.as_bytes()).into_owned();
        let stand_in = with_references_replaced(&written, |_| Some(STAND_IN.to_owned()));
        let has_references = stand_in.is_some();
        let parsed = match stand_in {
            Some(json) => Card::try_from(bytes::Bytes::from(json)),
            None => Card::parse(raw),
        };
        let card = parsed.map_err(|failure| {
            invalid(match failure.hint {
                Some(hint) => format!("{}; {hint}", failure.message),
                None => failure.message,
            })
        })?;
        if has_references {
            return Ok(written);
        }
        Ok(String::from_utf8_lossy(card.raw().as_bytes()).into_owned())
    })
}

/// Returns a raw A2A card with an unknown vendor field.
#[cfg(test)]
pub fn raw_card(name: &str) -> String {
    format!(
        r#"{{"name":"{name}","vendorField":{{"a":[1]}},"description":"d","version":"1","supportedInterfaces":[{{"url":"http://a.example/","protocolBinding":"JSONRPC","protocolVersion":"1.0"}}],"capabilities":{{}},"defaultInputModes":["text/plain"],"defaultOutputModes":["text/plain"],"skills":[]}}"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::parse;
    use proptest::prelude::*;

    const CARD: &str = "apiVersion: a2a.kgents.io/v1\nkind: AgentCard\nmetadata: {name: planner}\n\
        spec:\n  description: Plans things.\n  interfaces:\n    - url: http://127.0.0.1:9999/\n\
        \x20 skills:\n    - {id: plan, name: Plan, tags: [plans]}\n  labels: {tier: gold}\n";

    fn check(yaml: &str, expected: &[&str]) {
        let found: Vec<String> = match card_json(yaml) {
            Ok(_) => Vec::new(),
            Err(mistakes) => mistakes.iter().map(ToString::to_string).collect(),
        };
        assert_eq!(found, expected, "{yaml}");
    }

    #[test]
    fn a_card_resource_is_read_with_its_defaults() {
        let card = parse::<AgentCard>(CARD).unwrap();
        assert_eq!(card.spec.interfaces[0].version, "1.0");
        assert_eq!(card.spec.credentials, None);
        check(CARD, &[]);
    }

    #[test]
    fn credentials_name_where_the_secret_is() {
        for text in [
            "svid",
            "{bearerEnv: TOKEN}",
            "{bearerFile: secrets/token}",
            "{header: {name: x-api-key, file: secrets/key}}",
        ] {
            let yaml = format!("{CARD}  credentials: {text}\n");
            assert!(
                parse::<AgentCard>(&yaml)
                    .unwrap()
                    .spec
                    .credentials
                    .is_some(),
                "{text}"
            );
            check(&yaml, &[]);
        }
    }

    #[test]
    fn mistakes_in_a_card_name_the_field() {
        check(
            &CARD.replace("description", "descripton"),
            &[
                "line 5: spec: unknown key `descripton`; did you mean `description`?",
                "line 5: spec: `description` is missing",
            ],
        );
        check(
            &format!("{CARD}  credentials: password\n"),
            &["line 11: spec.credentials: `password` is not one of `svid`"],
        );
        check(
            &format!("{CARD}  credentials: {{bearerEnv: 3}}\n"),
            &[
                "line 11: spec.credentials.bearerEnv: must be text, not a whole number; put it in quotes",
            ],
        );
        check(
            "[]",
            &["line 1: a card is a mapping: an A2A card, or an a2a.kgents.io/v1 AgentCard"],
        );
    }

    #[test]
    fn codec_errors_are_passed_through() {
        let refused = |yaml: &str, word: &str| {
            let mistakes = card_json(yaml).unwrap_err();
            assert!(mistakes[0].message.contains(word), "{mistakes:?}");
        };
        refused(
            &CARD.replace("http://127", "gopher://127"),
            "spec.interfaces",
        );
        refused("name: x\n", "`");
    }

    #[test]
    fn a_raw_card_is_preserved_exactly() {
        let raw = raw_card("x");
        assert!(raw.contains("vendorField"));
        assert_eq!(card_json(&raw).unwrap(), raw);
        let spaced = raw.replace(',', " ,\n  ");
        assert_eq!(card_json(&format!("\n{spaced}\n")).unwrap(), spaced);
    }

    proptest! {
        #[test]
        fn no_mangled_card_makes_the_reader_panic(cut in 0usize..200, with in "[\\PC\n]{0,8}") {
            let at = CARD.char_indices().nth(cut).map_or(CARD.len(), |(at, _)| at);
            let _ = card_json(&format!("{}{with}{}", &CARD[..at], &CARD[at..]));
        }
    }
}
