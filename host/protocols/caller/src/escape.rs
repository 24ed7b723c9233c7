//! Escapes email addresses and issuers' subjects as SPIFFE path segments.

use std::borrow::Cow;

/// The longest path segment, in bytes.
const SEGMENT_BYTES_MAX: usize = 128;
/// `@` in an escaped name.
pub(crate) const ESCAPED_AT: &str = "_40";

/// Whether `name` may stand as one segment of a SPIFFE path: 1 to 128 of
/// `[a-zA-Z0-9._-]`, not `.` or `..`. Source: SPIFFE-ID, section 2.2.
pub fn is_segment(name: &str) -> bool {
    (1..=SEGMENT_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte == b'_' || is_kept(byte))
        && name != "."
        && name != ".."
}

fn is_kept(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-')
}

/// Escapes a subject as a SPIFFE path segment. Every byte except letters, digits, `.` and `-`
/// becomes `_` and two hexadecimal digits, so distinct subjects never collide.
pub fn escape_name(subject: &str) -> String {
    let mut name = String::with_capacity(subject.len());
    for byte in subject.bytes() {
        if is_kept(byte) {
            name.push(char::from(byte));
        } else {
            name.push_str(&format!("_{byte:02x}"));
        }
    }
    name
}

/// The inverse of [`escape_name`]; `None` if no subject is escaped as `name`.
pub(crate) fn unescape_name(name: &str) -> Option<String> {
    let mut parts = name.split('_');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    let subject = String::from_utf8(bytes).ok()?;
    (escape_name(&subject) == name).then_some(subject)
}

/// Whether a name is a result of [`escape_name`].
pub fn is_escaped(name: &str) -> bool {
    unescape_name(name).is_some()
}

/// The name in policies of a user with a key or token from the mesh. An email address is escaped.
pub fn local_user(name: &str) -> String {
    if name.contains('@') {
        escape_name(name)
    } else {
        name.to_owned()
    }
}

/// The form in which users' names or SPIFFE IDs are compared, and under which a user is removed.
/// People and issuers write an email address in any case, so an escaped one is put in lower case.
pub fn removal_id(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) && name.contains(ESCAPED_AT) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_name_with_an_underscore_is_not_always_escaped() {
        for name in ["ada", "ada_40acme.example", "ren_c3_a9", "a_5fb"] {
            assert!(is_escaped(name), "{name}");
        }
        for name in ["a_b", "ada_", "svc_41", "a_c3", "a_2F", "a_+f", "a@b"] {
            assert!(!is_escaped(name), "{name}");
        }
    }

    proptest! {
        #[test]
        fn escaping_loses_nothing(subject in ".*") {
            prop_assert_eq!(unescape_name(&escape_name(&subject)), Some(subject));
        }
    }
}
