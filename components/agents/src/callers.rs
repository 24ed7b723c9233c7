//! Shows the callers in the host's records to people.

use std::borrow::Cow;

use kgents_caller::{CallerRef, display_name};

/// The display name for a Cedar ID. A caller of another trust domain stays distinct from local ones.
pub(crate) fn shown(cedar_id: &str) -> Cow<'_, str> {
    let Some(foreign) = CallerRef::of(cedar_id) else {
        return display_name(cedar_id);
    };
    let name = foreign.display_name();
    if name == foreign.name() {
        cedar_id.into()
    } else {
        format!("{name} ({})", foreign.trust_domain()).into()
    }
}

/// Whether a word has the form of an email address.
pub(crate) fn is_address(word: &str) -> bool {
    word.split_once('@')
        .is_some_and(|(local, domain)| !local.is_empty() && !domain.is_empty())
}

#[cfg(test)]
mod tests {
    use crate::operation::{Consumer, Outcome};

    use super::*;

    #[test]
    fn a_foreign_caller_keeps_its_trust_domain() {
        assert_eq!(shown("ada_40example.com"), "ada@example.com");
        assert_eq!(shown("spiffe://eu/users/ada"), "spiffe://eu/users/ada");
        assert_eq!(
            shown("spiffe://eu/users/ada_40example.com"),
            "ada@example.com (eu)"
        );
    }

    #[test]
    fn the_text_of_a_reply_has_the_display_name_and_its_data_the_cedar_id() {
        let reply = crate::phrase(&Outcome::TopConsumers(vec![Consumer {
            name: "ada_40example.com".into(),
            tokens: 2,
        }]));
        assert_eq!(reply.text, "ada@example.com used most: 2 tokens.");
        assert!(reply.data.contains(r#""name":"ada_40example.com""#));
    }
}
