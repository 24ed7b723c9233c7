//! Repairs common deviations from the A2A schema in cards and responses, if the intent is
//! unambiguous: earlier versions, other spellings, and values of a similar type.

use kgents_types::json::{Entries, parse_value};
use kgents_types::{A2A_VERSION, A2A_VERSION_OLD, Payload, slug};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

type Object = Map<String, Value>;

/// Returns the repaired card. Returns `None` for a card with a duplicate key, which is ambiguous.
/// Also returns `None` for a signed card: a repair could activate fields that are not signed.
pub(crate) fn repaired(text: &str) -> Option<Payload> {
    let Value::Object(mut card) = parse_value(text.as_bytes()).ok()? else {
        return None;
    };
    let signatures = card.get("signatures");
    let is_signed = signatures.is_some_and(|all| !all.is_null() && *all != json!([]));
    if is_signed {
        return None;
    }
    camel_case(&mut card);
    number_to_text(&mut card, "version");
    version(&mut card);
    transport(&mut card, "preferredTransport");
    let default_version = card.get("protocolVersion").cloned();
    for interface in objects(&mut card, "supportedInterfaces") {
        rename(interface, "transport", "protocolBinding");
        version(interface);
        let version = default_version.clone().unwrap_or(A2A_VERSION.into());
        interface.entry("protocolVersion").or_insert(version);
        transport(interface, "protocolBinding");
    }
    for interface in objects(&mut card, "additionalInterfaces") {
        rename(interface, "protocolBinding", "transport");
        transport(interface, "transport");
    }
    capabilities(&mut card);
    objects(&mut card, "skills").for_each(skill);
    Some(Payload::of(&card))
}

/// The objects in an array member, their keys in camel case.
fn objects<'a>(
    parent: &'a mut Object,
    name: &str,
) -> impl Iterator<Item = &'a mut Object> + use<'a> {
    let items = parent.get_mut(name).and_then(Value::as_array_mut);
    items.into_iter().flatten().filter_map(|item| {
        let object = item.as_object_mut()?;
        camel_case(object);
        Some(object)
    })
}

/// Renames `snake_case` keys, which Python servers write without `by_alias`, and drops nulls.
fn camel_case(object: &mut Object) {
    object.retain(|_, value| !value.is_null());
    let names: Vec<String> = object
        .keys()
        .filter(|key| key.contains('_'))
        .cloned()
        .collect();
    for name in names.iter().filter(|name| !name.starts_with('_')) {
        rename(object, name, &camel(name));
    }
}

fn camel(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.extend(letters);
    }
    camel
}

/// Converts the `snake_case` keys of A2A objects in a response to camel case; fasta2a 2 needs this
/// for GetTask. Metadata and data are unchanged. Duplicates are kept, so that validation rejects
/// them.
pub(crate) fn camel_case_answer(text: &str) -> String {
    /// The deepest A2A object: a part of a message in the history of a task in a list.
    const DEPTH_MAX: usize = 8;
    camel_case_below(text, DEPTH_MAX)
}

fn camel_case_below(text: &str, depth: usize) -> String {
    const NESTED: [&str; 10] = [
        "task",
        "tasks",
        "message",
        "statusUpdate",
        "artifactUpdate",
        "status",
        "history",
        "artifact",
        "artifacts",
        "parts",
    ];
    let Some(depth) = depth.checked_sub(1) else {
        return text.to_owned();
    };
    if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text) {
        let items: Vec<String> = items
            .iter()
            .map(|item| camel_case_below(item.get(), depth))
            .collect();
        return format!("[{}]", items.join(","));
    }
    let Ok(Entries(entries)) = serde_json::from_str(text) else {
        return text.to_owned();
    };
    let member = |(name, value): &(std::borrow::Cow<'_, str>, &RawValue)| {
        let name = if name.starts_with('_') {
            name.to_string()
        } else {
            camel(name)
        };
        if NESTED.contains(&name.as_str()) {
            format!("{}:{}", json!(name), camel_case_below(value.get(), depth))
        } else {
            format!("{}:{}", json!(name), value.get())
        }
    };
    format!(
        "{{{}}}",
        entries.iter().map(member).collect::<Vec<_>>().join(",")
    )
}

/// With both names present nothing changes, and validation reports the ambiguity.
fn rename(object: &mut Object, from: &str, to: &str) {
    if !object.contains_key(to)
        && let Some(value) = object.remove(from)
    {
        object.insert(to.to_owned(), value);
    }
}

fn number_to_text(object: &mut Object, name: &str) {
    if let Some(value) = object.get_mut(name).filter(|value| value.is_number()) {
        *value = value.to_string().into();
    }
}

/// Versions before 0.3 are called as 0.3, which kept the methods of 0.2.
fn version(object: &mut Object) {
    const NAME: &str = "protocolVersion";
    number_to_text(object, NAME);
    let Some(written) = object.get(NAME).and_then(Value::as_str) else {
        return;
    };
    let mut numbers = written.trim().trim_start_matches(['v', 'V']).split('.');
    match (numbers.next(), numbers.next()) {
        (Some(""), None) => object.remove(NAME),
        (Some("0"), Some("1" | "2" | "3")) => object.insert(NAME.into(), A2A_VERSION_OLD.into()),
        (Some("1"), _) => object.insert(NAME.into(), A2A_VERSION.into()),
        _ => None,
    };
}

fn transport(object: &mut Object, name: &str) {
    let value = object.entry(name).or_insert_with(|| "".into());
    let Some(written) = value.as_str() else {
        return;
    };
    let letters = written.chars().filter(char::is_ascii_alphabetic);
    *value = match letters.collect::<String>().to_ascii_lowercase().as_str() {
        // A bare "HTTP" names no binding, so it gets the default one.
        "" | "jsonrpc" | "jsonrpchttp" | "httpjsonrpc" | "http" | "https" => "JSONRPC",
        "httpjson" | "jsonhttp" | "rest" | "httprest" => "HTTP+JSON",
        "grpc" => "GRPC",
        _ => return,
    }
    .into();
}

fn capabilities(card: &mut Object) {
    let Some(capabilities) = card.get_mut("capabilities") else {
        return;
    };
    if let Some(names) = capabilities.as_array() {
        *capabilities = json!({ "streaming": names.contains(&"streaming".into()) });
    }
    let Some(capabilities) = capabilities.as_object_mut() else {
        return;
    };
    camel_case(capabilities);
    for value in capabilities.values_mut() {
        let flag = value.as_str().map(str::to_ascii_lowercase);
        if let Some(Ok(flag)) = flag.map(|flag| flag.parse::<bool>()) {
            *value = flag.into();
        }
    }
}

fn skill(skill: &mut Object) {
    number_to_text(skill, "id");
    if let Some(id) = skill.get("name").and_then(Value::as_str).and_then(slug) {
        skill.entry("id").or_insert(id.into());
    }
    for name in ["tags", "examples"] {
        let Some(list) = skill.get_mut(name) else {
            continue;
        };
        if list.is_string() {
            *list = json!([list.take()]);
        }
        // An example for a skill that takes data is often written as that data.
        let items = list.as_array_mut().into_iter().flatten();
        for item in items.filter(|item| item.is_object() && name == "examples") {
            *item = item.to_string().into();
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Card;
    use kgents_types::Binding;
    use serde_json::{Value, json};

    fn parse(members: &Value) -> Result<Card, String> {
        let mut card = json!({"name": "tides"});
        card.as_object_mut()
            .unwrap()
            .extend(members.as_object().unwrap().clone());
        Card::try_from(bytes::Bytes::from(card.to_string())).map_err(|failure| failure.message)
    }

    #[test]
    fn earlier_versions_and_other_spellings_give_a_usable_interface() {
        use Binding::{Grpc, HttpJson, JsonRpc};
        let url = "http://a.example/";
        for (members, binding, is_old) in [
            (
                json!({"url": url, "protocolVersion": "0.2.5"}),
                JsonRpc,
                true,
            ),
            (
                json!({"url": url, "protocol_version": "v0.3", "preferred_transport": "rest"}),
                HttpJson,
                true,
            ),
            (
                json!({"url": url, "protocolVersion": 1, "preferredTransport": "json-rpc 2.0"}),
                JsonRpc,
                false,
            ),
            (
                json!({"supportedInterfaces": [{"url": url}]}),
                JsonRpc,
                false,
            ),
            (
                json!({"supportedInterfaces": [{"url": url, "transport": "gRPC"}]}),
                Grpc,
                false,
            ),
            (
                json!({"protocolVersion": "0.3.0", "supportedInterfaces": [{"url": url, "protocolBinding": "HTTP_JSON"}]}),
                HttpJson,
                true,
            ),
        ] {
            let card = parse(&members).unwrap_or_else(|why| panic!("{members}: {why}"));
            let found = card.interface().unwrap();
            assert_eq!(
                (found.binding, found.is_old()),
                (binding, is_old),
                "{members}"
            );
            let stored = Card::parse(card.raw().clone()).unwrap();
            assert_eq!(stored, card);
        }
    }

    #[test]
    fn loosely_typed_skills_and_capabilities_are_read() {
        let skill = json!({"name": "High Tide", "tags": "sea", "examples": [{"port": "Hull"}]});
        let members = json!({"url": "http://a.example/", "version": 2, "capabilities": ["streaming"], "skills": [skill]});
        let card = parse(&members).unwrap();
        assert!(card.streaming);
        assert_eq!((&*card.version, &*card.skills[0].id), ("2", "high-tide"));
        assert_eq!(card.skills[0].examples, [r#"{"port":"Hull"}"#]);
    }

    #[test]
    fn only_the_protocols_own_keys_of_an_answer_change_case() {
        let answer = r#"{"context_id":"c","artifacts":[{"artifact_id":"a","parts":[{"data":{"my_key":1.0}}]}],"metadata":{"a_b":1}}"#;
        let expected = answer
            .replace("context_id", "contextId")
            .replace("artifact_id", "artifactId");
        assert_eq!(super::camel_case_answer(answer), expected);
    }

    #[test]
    fn a_signed_card_is_not_repaired() {
        let hidden = json!([{"url": "http://b.example/"}]);
        let members =
            json!({"url": "http://a.example/", "supported_interfaces": hidden, "signatures": [{}]});
        assert!(
            parse(&members)
                .unwrap_err()
                .contains("supported_interfaces")
        );
    }

    #[test]
    fn a_refusal_names_the_field_that_the_card_has() {
        let url = "http://a.example/";
        for (members, field) in [
            (
                json!({"url": url, "protocolVersion": "7.0"}),
                "`protocolVersion`",
            ),
            (
                json!({"url": url, "preferredTransport": "AMQP"}),
                "`preferredTransport`",
            ),
            (json!({"protocolVersion": "0.3.0"}), "`url`"),
        ] {
            let message = parse(&members).unwrap_err();
            assert!(message.starts_with(field), "{message}");
        }
    }
}
