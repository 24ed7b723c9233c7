//! Parses questions to n-gent and t-gent. Names and ids keep their case.

pub use crate::bindings::governing::{Inquiry, Permission};

/// Maximum number of words parsed, which bounds the work for a long text.
const WORDS_MAX: usize = 32;

/// Parses `text` as a question to `agent`. Returns `None` if it is not understood.
#[must_use]
pub fn inquire(agent: &str, text: &str) -> Option<Inquiry> {
    let words = text.split_ascii_whitespace().take(WORDS_MAX);
    let words: Vec<&str> = words
        .map(|word| word.trim_matches(['?', '!', '.', ',', '"', '\'', '`']))
        .filter(|word| !word.is_empty())
        .collect();
    match agent {
        "n-gent" => narrative(&words),
        "t-gent" => permission(&words),
        _ => None,
    }
}

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ')
        .any(|known| known.eq_ignore_ascii_case(word))
}

/// Returns the words after the first word that is in `list`.
fn after<'a>(list: &str, words: &'a [&'a str]) -> Option<&'a [&'a str]> {
    words.get(words.iter().position(|word| is_in(list, word))? + 1..)
}

fn narrative(words: &[&str]) -> Option<Inquiry> {
    if let Some([id, ..]) = after("task", words) {
        return Some(Inquiry::Task((*id).to_owned()));
    }
    let mut rest = after("did has of", words)?
        .iter()
        .filter(|word| !is_in("the agent user do done been doing today", word));
    // Any further word, such as "yesterday", asks for something else.
    match (rest.next(), rest.next()) {
        (Some(name), None) => Some(Inquiry::Activity((*name).to_owned())),
        _ => None,
    }
}

fn permission(words: &[&str]) -> Option<Inquiry> {
    let rest = after("may can could is am", words)?.iter().copied();
    let rest: Vec<&str> = rest
        .filter(|word| !is_in("the allowed permitted to and why mesh", word))
        .collect();
    let (principal, rest) = match rest.as_slice() {
        [kind, name, rest @ ..] if is_in("user agent", kind) => {
            (Some([&kind.to_ascii_lowercase(), ":", name].concat()), rest)
        }
        [name, rest @ ..] => ((!is_in("i", name)).then(|| (*name).to_owned()), rest),
        [] => return None,
    };
    let (verb, resource) = match rest {
        [verb] => (verb, ""),
        [verb, resource] => (verb, *resource),
        [verb, kind, resource] if is_in("agent account model", kind) => (verb, *resource),
        [verb, resource, kind] if is_in("agent server", kind) => (verb, *resource),
        _ => return None,
    };
    let action = match verb.to_ascii_lowercase().as_str() {
        "call" | "use" if matches!(rest, [_, kind, _] if is_in("model", kind)) => {
            "infer".to_owned()
        }
        "call" | "use" => "invoke".to_owned(),
        "see" => "list".to_owned(),
        other => other.to_owned(),
    };
    Some(Inquiry::Permission(Permission {
        principal,
        action,
        resource: resource.to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_are_understood_or_unclear() {
        let may = |principal: Option<&str>, action: &str, resource: &str| {
            Some(Inquiry::Permission(Permission {
                principal: principal.map(Into::into),
                action: action.into(),
                resource: resource.into(),
            }))
        };
        for (agent, text, expected) in [
            (
                "n-gent",
                "What happened to task `7F-a`?",
                Some(Inquiry::Task("7F-a".into())),
            ),
            (
                "n-gent",
                "what did agent planner do today?",
                Some(Inquiry::Activity("planner".into())),
            ),
            ("n-gent", "what did planner do yesterday?", None),
            (
                "t-gent",
                "May user eve call the agent planner, and why?",
                may(Some("user:eve"), "invoke", "planner"),
            ),
            (
                "t-gent",
                "am I allowed to ask the mesh?",
                may(None, "ask", ""),
            ),
            (
                "t-gent",
                "can bob use the notes server?",
                may(Some("bob"), "invoke", "notes"),
            ),
            ("t-gent", "may eve not call planner?", None),
        ] {
            assert_eq!(inquire(agent, text), expected, "{text}");
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn a_task_id_comes_from_the_text(text in "(task|did|\\PC{0,6}| ){0,12}") {
            if let Some(Inquiry::Task(id) | Inquiry::Activity(id)) = inquire("n-gent", &text) {
                proptest::prop_assert!(!id.is_empty() && text.contains(&id));
            }
        }
    }
}
