//! Derives distinct agent names from the names of servers, in any script.

use kgents_engine::checksummed::Digest;
use kgents_types::slug;
use kgents_types::slug::LABEL_BYTES_MAX;

/// The hexadecimal digits that tell apart names with one transliteration.
const DIGEST_CHARS: usize = 8;

/// The RFC 1123 label for `name`, which is one of `all`. It does not depend on their order.
pub(super) fn label(name: &str, all: &[&str]) -> String {
    let plain = transliterated(name);
    let is_shared = || {
        let mut others = all.iter().filter(|other| **other != name);
        others.any(|other| transliterated(other) == plain)
    };
    match &plain {
        Some(label) if label == name || !is_shared() => label.clone(),
        _ => {
            let start = plain.as_deref().unwrap_or("server");
            let room = LABEL_BYTES_MAX - DIGEST_CHARS - 1;
            let digest = Digest::of(name.as_bytes()).to_string();
            format!("{start:.room$}-{digest:.DIGEST_CHARS$}")
        }
    }
}

fn transliterated(name: &str) -> Option<String> {
    slug(&deunicode::deunicode(name))
}

/// The server's description, with its name if the label cannot show that.
pub(super) fn description(name: &str, given: String) -> String {
    if name.is_ascii() {
        given
    } else if given.is_empty() {
        format!("Tools of {name}")
    } else {
        format!("{name}: {given}")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_in_any_script_become_distinct_labels() {
        let long = ["a", "b"].map(|end| "x".repeat(70) + end);
        let mut all = vec!["天气", "Погода", "Übersetzer", "My_Files", "github"];
        all.extend(["GitHub", "是", "事", "订单 API", "---", "", "طقس", "🙂"]);
        all.extend(long.iter().map(String::as_str));
        let labels: Vec<String> = all.iter().map(|name| label(name, &all)).collect();
        assert_eq!(
            labels[..5],
            ["tian-qi", "pogoda", "ubersetzer", "my-files", "github"]
        );
        assert!(labels.iter().all(|label| kgents_types::is_label(label)));
        assert_eq!(BTreeSet::from_iter(&labels).len(), all.len(), "{labels:?}");
    }
}
