//! Writes callers as people know them.

use std::borrow::Cow;

use crate::escape::{ESCAPED_AT, removal_id, unescape_name};
use crate::id::{CallerRef, USER_ACCOUNT_PREFIX};
use crate::{KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT};

/// Letters that have no visible shape.
const HANGUL_FILLERS: [char; 4] = ['\u{115f}', '\u{1160}', '\u{3164}', '\u{ffa0}'];

/// Unescapes a user's name in policies: `ada_40example.com` becomes `ada@example.com`.
///
/// Only email addresses, and names with the prefix `k8s.` or `oauth.`, are known to be escaped:
/// `build_20` is a name as it stands. A name also stays escaped if it would have a character that
/// could break the text around it.
pub fn display_name(name: &str) -> Cow<'_, str> {
    if !name.contains('_') {
        return name.into();
    }
    let has_prefix = name.starts_with(KUBERNETES_PREFIX) || name.starts_with(OAUTH_PREFIX_DEFAULT);
    let unescaped = if has_prefix {
        unescape_name(name)
    } else {
        unescape_address(name)
    };
    match unescaped {
        Some(known) if known.chars().all(is_safe_to_show) => known.into(),
        _ => name.into(),
    }
}

/// Unescapes an email address. An issuer's prefix is not escaped, and can have a `_` of its own.
fn unescape_address(name: &str) -> Option<String> {
    let (before_at, _) = name.split_once(ESCAPED_AT)?;
    let prefix_ends = before_at.match_indices('_').map(|(index, _)| index + 1);
    std::iter::once(0).chain(prefix_ends).find_map(|start| {
        let (prefix, address) = name.split_at_checked(start)?;
        Some(format!("{prefix}{}", unescape_name(address)?))
    })
}

fn is_safe_to_show(character: char) -> bool {
    if character.is_ascii() {
        character.is_ascii_graphic() && !matches!(character, '`' | '"' | '<' | '>' | '\\' | '/')
    } else {
        character.is_alphanumeric() && !HANGUL_FILLERS.contains(&character)
    }
}

/// The display name for a SPIFFE ID or a Cedar ID in a record or a response. The nucleus is
/// `nucleus`. The trust domain is left out, so show a foreign caller's cluster beside the name.
pub fn display(id: &str) -> Cow<'_, str> {
    match CallerRef::of(id) {
        Some(caller) => caller.display_name(),
        None => display_name(id.rsplit('/').next().unwrap_or(id)),
    }
}

/// A budget account's name for people: `users/ada_40example.com` becomes `users/ada@example.com`.
pub fn display_account(account: &str) -> Cow<'_, str> {
    match account.strip_prefix(USER_ACCOUNT_PREFIX).map(display_name) {
        Some(Cow::Owned(user)) => format!("{USER_ACCOUNT_PREFIX}{user}").into(),
        _ => account.into(),
    }
}

/// Like [`display`], but keeps what precedes the name: the owner `user/ada_40example.com` becomes
/// `user/ada@example.com`. [`CallerName`](crate::CallerName) accepts the result.
pub fn display_path(path: &str) -> Cow<'_, str> {
    match (path.rsplit_once('/'), display(path)) {
        (Some((before, _)), Cow::Owned(name)) => format!("{before}/{name}").into(),
        (Some(_), Cow::Borrowed(_)) => path.into(),
        (None, name) => name,
    }
}

/// Whether two users' names in policies, or two SPIFFE IDs, are one person's. Email addresses are
/// compared without regard to case, also in letters beyond ASCII.
pub fn is_same_person(first: &str, second: &str) -> bool {
    if removal_id(first) == removal_id(second) {
        return true;
    }
    if !first.contains(ESCAPED_AT) || !second.contains(ESCAPED_AT) {
        return false;
    }
    let first = display_path(first);
    let second = display_path(second);
    // A look-alike such as the Kelvin sign shares only the lower case of a letter.
    first.to_lowercase() == second.to_lowercase() && first.to_uppercase() == second.to_uppercase()
}

/// Quotes a display name as one argument of a suggested shell command, if it needs quotes.
pub fn shell_word(name: &str) -> Cow<'_, str> {
    let is_plain = |character: char| character.is_alphanumeric() || "@._-+:/".contains(character);
    if !name.is_empty() && name.chars().all(is_plain) {
        name.into()
    } else {
        format!("'{}'", name.replace('\'', r"'\''")).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::escape_name;
    use proptest::prelude::*;

    #[test]
    fn people_see_the_name_that_they_know() {
        for (name, expected) in [
            ("ada", "ada"),
            ("ada_40example.com", "ada@example.com"),
            ("ada_5fl_2bci_40example.com", "ada_l+ci@example.com"),
            ("o_27brien_40example.com", "o'brien@example.com"),
            ("ren_c3_a9_40example.com", "rené@example.com"),
            ("oauth.ada_40example.com", "oauth.ada@example.com"),
            ("oauth.auth0_7c17", "oauth.auth0|17"),
            ("k8s.system_3aadmin", "k8s.system:admin"),
            ("sso_ada_40example.com", "sso_ada@example.com"),
        ] {
            assert_eq!(display_name(name), expected);
        }
    }

    #[test]
    fn other_names_stay_as_they_are() {
        for name in [
            "build_20",
            "build_2f",
            "ci_bot",
            "a_0ab_40example.com",
            "a_60_40example.com",
            "_e2_80_aeada_40example.com",
            "oauth._3cscript_3e",
        ] {
            assert_eq!(display_name(name), name);
        }
    }

    #[test]
    fn ids_and_accounts_are_shown_by_name() {
        for (id, expected) in [
            ("spiffe://m/users/ada_40example.com", "ada@example.com"),
            ("spiffe://m/agents/room_40a", "room_40a"),
            ("spiffe://m/nucleus", "nucleus"),
            ("ada_40example.com", "ada@example.com"),
            ("", ""),
        ] {
            assert_eq!(display(id), expected);
        }
        assert_eq!(display_account("users/a_40b.org"), "users/a@b.org");
        assert_eq!(display_path("user/a_40b.org"), "user/a@b.org");
        assert_eq!(display_path("user/ada"), "user/ada");
        assert_eq!(display_account("room_40a"), "room_40a");
    }

    #[test]
    fn a_name_is_one_word_in_a_shell() {
        assert_eq!(shell_word("ada+ci@example.com"), "ada+ci@example.com");
        assert_eq!(shell_word("oauth.auth0|17"), "'oauth.auth0|17'");
        assert_eq!(shell_word("o'brien@b.org"), r"'o'\''brien@b.org'");
    }

    proptest! {
        #[test]
        fn no_subject_puts_an_unsafe_character_into_a_display_name(subject in ".{0,20}") {
            for name in [escape_name(&format!("{subject}@b")), format!("k8s.{}", escape_name(&subject))] {
                prop_assert!(display_name(&name).chars().all(is_safe_to_show));
            }
        }
    }
}
