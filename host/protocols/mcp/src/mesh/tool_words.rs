//! The literal side of tool search: tool names in a query, and the words of a tool's parameters.

use std::collections::HashSet;

use serde_json::{Map, Value};

use crate::object::Object;

/// Separates a server's name from its tool's own name.
const SEPARATOR: &str = "__";
/// The most of a tool's parameters that is searched.
const PARAMETER_BYTES_MAX: usize = 2_048;
/// The most words of a query that are compared with names.
const WORDS_MAX: usize = 512;

/// Returns for each tool whether the query has its name, with or without its server's. A name that
/// is a plain word, such as `search`, counts only in quotes or in a query that has only names.
pub(super) fn named_in(query: &str, names: &[String]) -> Vec<bool> {
    let names: Vec<String> = names.iter().map(|name| name.to_lowercase()).collect();
    let known: HashSet<&str> = names
        .iter()
        .map(String::as_str)
        .flat_map(spellings)
        .collect();
    let words = query.split(|c: char| c.is_whitespace() || matches!(c, ',' | ';' | '|' | '、'));
    let words = words.filter(|word| !word.is_empty()).take(WORDS_MAX);
    let words: Vec<(String, bool)> = words
        .map(|word| {
            let bare = word.trim_matches(|c: char| !c.is_alphanumeric() && c != '_');
            let is_identifier = word.starts_with(['`', '"', '\''])
                || bare.contains(['_', '-', '.', '/'])
                || bare.chars().skip(1).any(char::is_uppercase)
                    && bare.contains(char::is_lowercase);
            (bare.to_lowercase(), is_identifier)
        })
        .collect();
    let has_only_names = words.iter().all(|(word, _)| known.contains(word.as_str()));
    let meant = words
        .iter()
        .filter(|(_, is_identifier)| has_only_names || *is_identifier);
    let meant: HashSet<&str> = meant.map(|(word, _)| word.as_str()).collect();
    let is_named = |name: &String| spellings(name).any(|spelling| meant.contains(spelling));
    names.iter().map(is_named).collect()
}

/// Yields a listed name, and what follows each separator in it.
fn spellings(name: &str) -> impl Iterator<Item = &str> {
    let own = name.match_indices(SEPARATOR);
    let own = own.filter_map(|(at, _)| name.get(at + SEPARATOR.len()..));
    std::iter::once(name).chain(own.filter(|own| !own.is_empty()))
}

/// Returns the name, description and allowed values of each top-level parameter, each after a space.
pub(super) fn parameter_words(tool: &Object) -> String {
    let parameters: Option<Map<String, Value>> = tool.object("inputSchema").read("properties");
    let mut words = String::new();
    for (name, schema) in parameters.iter().flatten() {
        let values = schema
            .get("enum")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let texts = schema.get("description").into_iter().chain(values);
        for text in std::iter::once(name.as_str()).chain(texts.filter_map(Value::as_str)) {
            if words.len() + text.len() < PARAMETER_BYTES_MAX {
                words.extend([" ", text]);
            }
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_name_tools_and_plain_words_only_when_marked() {
        let names = [
            "git__git_diff",
            "git__git_diff_staged",
            "web__search",
            "api__getUser",
        ];
        for (query, expected) in [
            ("git_diff", [true, false, false, false]),
            (
                "run git__git_diff_staged, then getUser.",
                [false, true, false, true],
            ),
            ("search for GIT_DIFF()", [true, false, false, false]),
            ("use `search` here", [false, false, true, false]),
            ("search git_diff", [true, false, true, false]),
            ("compare two branches", [false; 4]),
            ("", [false; 4]),
        ] {
            assert_eq!(
                named_in(query, &names.map(str::to_owned)),
                expected,
                "{query}"
            );
        }
    }
}
