//! Reads a user's groups and roles from the claims of a token, and checks the required claims.

use std::collections::BTreeMap;

use kgents_ports::principal::UNKNOWN_GROUPS;
use serde_json::{Map, Value};

const GROUPS: &str = "groups";
/// The claims that Entra, Okta, Dex, Keycloak and Cognito use. Source of the first two: RFC 9068
/// §2.2.3.1.
const DEFAULT_CLAIMS: [&str; 4] = [GROUPS, "roles", "realm_access.roles", "cognito:groups"];

/// Returns the values of the `configured` claims, or of the default ones.
///
/// [`UNKNOWN_GROUPS`] is among them if the issuer has replaced a claim by a reference, as Entra does
/// above 200 groups, or if an entry has no name. With `is_expected`, it also stands for a missing claim.
pub(super) fn of(
    claims: &Map<String, Value>,
    configured: Option<&[String]>,
    is_expected: bool,
) -> Vec<String> {
    let names: Vec<&str> = match configured {
        Some(names) => names.iter().map(String::as_str).collect(),
        None => DEFAULT_CLAIMS.to_vec(),
    };
    let is_left_out = |name: &&str| {
        let reference = claims.get("_claim_names").and_then(|all| all.get(*name));
        reference.is_some() || (*name == GROUPS && claims.get("hasgroups").is_some_and(is_true))
    };
    // Roles come without the scope `groups`, so they do not show that the groups are there.
    let is_missing = if names.contains(&GROUPS) {
        !claims.contains_key(GROUPS)
    } else {
        !names.is_empty() && names.iter().all(|name| find(claims, name).is_none())
    };
    let is_unknown = (is_expected && is_missing) || names.iter().any(is_left_out);
    let found = names.iter().filter_map(|name| find(claims, name));
    let listed = found
        .flat_map(group_names)
        .chain(is_unknown.then_some(None));
    listed
        .map(|name| name.unwrap_or_else(|| UNKNOWN_GROUPS.to_owned()))
        .collect()
}

/// Returns the name of the first required claim that has none of its accepted values.
pub(super) fn unmet<'a>(
    claims: &Map<String, Value>,
    required: &'a BTreeMap<String, Vec<String>>,
) -> Option<&'a str> {
    let is_met = |name: &str, accepted: &[String]| {
        let mut values = find(claims, name)
            .into_iter()
            .flat_map(group_names)
            .flatten();
        values.any(|value| accepted.iter().any(|one| one == "*" || *one == value))
    };
    let mut required = required.iter();
    let (name, _) = required.find(|(name, accepted)| !is_met(name, accepted))?;
    Some(name)
}

/// Finds a claim by its name, or by a dotted path.
fn find<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let mut path = name.split('.');
        let first = claims.get(path.next()?)?;
        path.try_fold(first, |value, step| value.get(step))
    })
}

fn is_true(flag: &Value) -> bool {
    flag != false && flag != "false"
}

/// Extracts the names from a claim: a name, a list of names or numbers, a list of objects, or an
/// object whose keys are the names. `None` stands for an entry without a name.
fn group_names(claim: &Value) -> Vec<Option<String>> {
    let name = |value: &Value| match value {
        Value::String(name) => Some(name.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    };
    match claim {
        Value::Array(entries) => entries
            .iter()
            .map(|entry| {
                name(entry).or_else(|| {
                    ["name", "value", "id"]
                        .iter()
                        .find_map(|key| name(entry.get(key)?))
                })
            })
            .collect(),
        Value::Object(by_name) => by_name.keys().cloned().map(Some).collect(),
        Value::Null => Vec::new(),
        single => vec![name(single)],
    }
}

/// Reads a claim that is a string or a list of strings.
pub(super) fn texts(value: Option<&Value>) -> Vec<&str> {
    match value {
        Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).collect(),
        value => value.and_then(Value::as_str).into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn claims_are_found_by_name_or_path_and_an_incomplete_one_is_marked() {
        let teams = ["https://a.example/teams".to_owned()];
        for (claims, configured, is_expected, expected) in [
            (
                json!({"roles": "a", "realm_access": {"roles": ["b"]}, "cognito:groups": ["c"]}),
                None,
                false,
                "a b c",
            ),
            (
                json!({"groups": [42, {"name": "a"}], "roles": {"b": {}}}),
                None,
                true,
                "42 a b",
            ),
            (
                json!({"groups": [{"title": "a"}]}),
                None,
                false,
                "(unknown)",
            ),
            (
                json!({"roles": "a", "_claim_names": {"groups": "src1"}}),
                None,
                false,
                "a (unknown)",
            ),
            (json!({"hasgroups": true}), None, false, "(unknown)"),
            (json!({"roles": "a"}), None, true, "a (unknown)"),
            (json!({"groups": []}), None, true, ""),
            (
                json!({&teams[0]: ["a"], "hasgroups": true}),
                Some(&teams[..]),
                true,
                "a",
            ),
            (
                json!({"groups": ["a"]}),
                Some(&teams[..]),
                true,
                "(unknown)",
            ),
            (json!({}), Some(&[][..]), true, ""),
        ] {
            let found = of(claims.as_object().unwrap(), configured, is_expected);
            assert_eq!(found.join(" "), expected, "{claims}");
        }
    }

    #[test]
    fn a_required_claim_needs_one_of_its_values() {
        let claims = json!({"hd": "a.example", "verified": true, "org": {"teams": ["x", "y"]}, "none": null});
        for (name, accepted, is_met) in [
            ("hd", "b.example a.example", true),
            ("hd", "example", false),
            ("hd", "*", true),
            ("verified", "true", true),
            ("org.teams", "y", true),
            ("none", "*", false),
            ("tid", "*", false),
        ] {
            let accepted = accepted.split(' ').map(str::to_owned).collect();
            let required = BTreeMap::from([(name.to_owned(), accepted)]);
            let found = unmet(claims.as_object().unwrap(), &required);
            assert_eq!(found.is_none(), is_met, "{required:?}");
        }
    }
}
