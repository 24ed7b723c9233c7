//! Finds a nested member of a provider's response. Pure.

use serde_json::Value;

/// A smaller object is searched in order, which is faster than hashing the name.
const SCANNED_MEMBERS_MAX: usize = 16;

/// Like [`Value::pointer`], for a path without `~` escapes. That method allocates twice for each step,
/// and every streamed token is searched at some twenty paths.
pub(crate) fn at<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    let mut steps = path.as_bytes().split(|byte| *byte == b'/').skip(1);
    steps.try_fold(value, |value, step| match value {
        Value::Object(members) if members.len() <= SCANNED_MEMBERS_MAX => {
            let mut members = members.iter();
            members.find_map(|(name, member)| (name.as_bytes() == step).then_some(member))
        }
        Value::Object(members) => members.get(str::from_utf8(step).ok()?),
        Value::Array(items) => items.get(str::from_utf8(step).ok()?.parse::<usize>().ok()?),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_path_finds_what_a_json_pointer_does() {
        let many: serde_json::Map<_, _> = (0..40).map(|it| (format!("m{it}"), json!(it))).collect();
        let value = json!({ "usage": null, "choices": [{ "usage": { "0": 1 } }], "many": many });
        for path in [
            "",
            "/usage",
            "/usage/x",
            "/us",
            "/choices/0/usage/0",
            "/choices/1",
            "/choices/usage",
            "/many/m39",
            "/many/m40",
        ] {
            assert_eq!(at(&value, path), value.pointer(path), "{path}");
        }
    }
}
