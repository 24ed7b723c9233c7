//! Finds the groups that policies distinguish, for a caller whose own groups are unknown.

use std::collections::BTreeSet;

use kgents_ports::principal::Principal;

/// A pod belongs to the group whose name is this prefix followed by its namespace.
pub(crate) const NAMESPACE_PREFIX: &str = "namespace.";

/// The namespace of a caller that is a pod.
pub(crate) fn namespace_of(principal: &Principal) -> Option<&str> {
    principal
        .groups()
        .iter()
        .find_map(|group| group.strip_prefix(NAMESPACE_PREFIX))
}

/// The memberships to try: no group, each group that the Cedar texts name and `is_possible`
/// accepts, and all of those. `None` if an escape or a comment obscures a name.
pub(crate) fn memberships<'a>(
    texts: impl Iterator<Item = &'a str>,
    is_possible: impl Fn(&str) -> bool,
) -> Option<Vec<Vec<String>>> {
    let mut named = BTreeSet::new();
    let after_type = |text: &'a str| {
        let found = text.match_indices("Group");
        found.filter_map(|(at, word)| text.get(at + word.len()..))
    };
    for rest in texts.flat_map(after_type) {
        let rest = rest.trim_start();
        let Some(id) = rest.strip_prefix("::") else {
            if rest.starts_with("//") {
                return None;
            } else {
                continue;
            }
        };
        let (name, _) = id.trim_start().strip_prefix('"')?.split_once('"')?;
        if name.contains('\\') {
            return None;
        }
        named.extend(is_possible(name).then(|| name.to_owned()));
    }
    let each = named.iter().map(|name| vec![name.clone()]);
    let all = (named.len() > 1).then(|| named.iter().cloned().collect());
    Some([Vec::new()].into_iter().chain(each).chain(all).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_found_however_they_are_written() {
        for (text, expected) in [
            (
                "// Group rules\npermit (principal in Group::\"everyone\", action, resource);",
                Some(""),
            ),
            (
                "in Group :: \"a\" || in [Group::\"aGroup\"]",
                Some("|a|aGroup|a aGroup"),
            ),
            ("Group::\"\\u{61}\"", None),
            ("Group // x\n::\"a\"", None),
            ("Group:: // x\n\"a\"", None),
        ] {
            let found = memberships([text].into_iter(), |name| name != "everyone");
            let found = found.map(|all| {
                all.iter()
                    .map(|one| one.join(" "))
                    .collect::<Vec<_>>()
                    .join("|")
            });
            assert_eq!(found.as_deref(), expected, "{text}");
        }
    }
}
