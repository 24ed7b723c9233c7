//! Checks a call's arguments, so that policies, reviewers and the server read the same values. Pure.

use super::error::InvalidArguments;
use kgents_mcp::Object;
use kgents_types::json::looks_like;
use serde_json::Value;
use serde_json::value::RawValue;

/// Deeper arguments are refused, since each level parses its content again.
const DEPTH_MAX: usize = 32;

/// Returns the JSON with sorted keys and without spaces. Numbers keep their text.
///
/// # Errors
/// A duplicate key, or too many levels.
pub fn canonical(json: &[u8]) -> Result<String, InvalidArguments> {
    let mut text = String::with_capacity(json.len());
    let value = serde_json::from_slice(json)?;
    write(value, 0, &mut text)?;
    Ok(text)
}

fn write(value: &RawValue, depth: usize, text: &mut String) -> Result<(), InvalidArguments> {
    if depth > DEPTH_MAX {
        return Err(InvalidArguments::TooDeep(DEPTH_MAX));
    }
    match value.get().as_bytes().first() {
        Some(b'{') => {
            let object: Object = serde_json::from_str(value.get())?;
            text.push('{');
            for (index, (name, value)) in object.iter().enumerate() {
                text.extend((index > 0).then_some(','));
                text.push_str(&format!("{}:", Value::from(name)));
                write(value, depth + 1, text)?;
            }
            text.push('}');
        }
        Some(b'[') => {
            let elements: Vec<&RawValue> = serde_json::from_str(value.get())?;
            text.push('[');
            for (index, element) in elements.into_iter().enumerate() {
                text.extend((index > 0).then_some(','));
                write(element, depth + 1, text)?;
            }
            text.push(']');
        }
        Some(b'"') => text.push_str(&serde_json::from_str::<Value>(value.get())?.to_string()),
        _ => text.push_str(value.get()),
    }
    Ok(())
}

/// Finds a key of `params` that a lenient server could take for one that policies read.
pub fn misspelt_field(params: &Object) -> Option<&str> {
    let fields = ["name", "arguments", "uri", "ref", "notifications"];
    let mut keys = params.iter().map(|(key, _)| key);
    keys.find(|key| {
        fields
            .iter()
            .any(|field| key != field && looks_like(key, field))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn duplicate_keys_are_refused() {
        for arguments in [
            r#"{"amount": 1, "amount": 1000}"#,
            r#"{"amount": 1, "\u0061mount": 1000}"#,
            r#"{"amount": 1, "x": [{"a": 1, "a": 2}]}"#,
        ] {
            let error = canonical(arguments.as_bytes()).unwrap_err().to_string();
            assert!(error.contains("duplicate"), "{arguments}: {error}");
        }
    }

    proptest! {
        #[test]
        fn the_canonical_form_keeps_the_value_and_ignores_the_layout(
            members in prop::collection::btree_map("[a-z\"é]{0,3}", prop::collection::vec(any::<i64>(), 0..3), 0..5),
        ) {
            let value = json!(members);
            let compact = canonical(value.to_string().as_bytes()).unwrap();
            prop_assert_eq!(&compact, &canonical(format!("{value:#}").as_bytes()).unwrap());
            prop_assert_eq!(serde_json::from_str::<Value>(&compact).unwrap(), value);
        }
    }
}
