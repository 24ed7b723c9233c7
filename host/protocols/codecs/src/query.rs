//! Percent-encoding of path segments and query strings, both ways.
//! Source: RFC 3986 §2.1; the query form is that of HTML forms (`+` is a space).

use std::borrow::Cow;

use hex::FromHex;

/// Decodes `%XX`, and `+` as a space if `plus` is set. Returns `None` if an escape is truncated or
/// not hexadecimal, or if the result is not UTF-8.
pub(crate) fn decode(text: &str, plus: bool) -> Option<Cow<'_, str>> {
    if !text
        .bytes()
        .any(|byte| byte == b'%' || (plus && byte == b'+'))
    {
        return Some(Cow::Borrowed(text));
    }
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        out.push(match byte {
            b'%' => {
                let [byte]: [u8; 1] = FromHex::from_hex([bytes.next()?, bytes.next()?]).ok()?;
                byte
            }
            b'+' if plus => b' ',
            other => other,
        });
    }
    String::from_utf8(out).ok().map(Cow::Owned)
}

/// Appends `text` to a path or query, escaping all but the unreserved characters of RFC 3986.
pub fn encode_into(out: &mut String, text: &str) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(char::from(byte));
        } else {
            out.push('%');
            out.push_str(&hex::encode_upper([byte]));
        }
    }
}

/// Decodes one path segment. Returns `None` if an upstream could read it as a different path: if it
/// is empty or a dot segment, or has a separator or a control character.
pub(crate) fn segment(raw: &str) -> Option<Cow<'_, str>> {
    let text = decode(raw, false)?;
    let is_unsafe = text.is_empty()
        || text == "."
        || text == ".."
        || text
            .chars()
            .any(|char| matches!(char, '/' | '\\') || char.is_control());
    (!is_unsafe).then_some(text)
}

/// Decodes the names and values of a query, in order. A pair with an invalid escape is `None`.
pub(crate) fn pairs(query: &str) -> impl Iterator<Item = Option<(Cow<'_, str>, Cow<'_, str>)>> {
    query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Some((decode(name, true)?, decode(value, true)?))
        })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_segment_that_could_be_another_path_is_refused() {
        for raw in [
            "", ".", "%2e%2E", "a%2Fb", "a%5Cb", "a%00", "a%0d", "%ff", "%4", "%zz", "a\u{7f}",
        ] {
            assert_eq!(segment(raw), None, "{raw}");
        }
        assert_eq!(segment("a%20b+c").as_deref(), Some("a b+c"));
        assert_eq!(segment("caf%C3%A9").as_deref(), Some("café"));
    }

    #[test]
    fn a_query_decodes_plus_as_space() {
        let read: Option<Vec<_>> = pairs("a=1+2&&b&c=%3D").collect();
        let expected = [("a", "1 2"), ("b", ""), ("c", "=")].map(|(n, v)| (n.into(), v.into()));
        assert_eq!(read, Some(expected.to_vec()));
        assert!(pairs("a=%").any(|pair| pair.is_none()));
    }

    proptest! {
        #[test]
        fn percent_encoding_round_trips(text in ".*") {
            let mut encoded = String::new();
            encode_into(&mut encoded, &text);
            prop_assert!(encoded.is_ascii());
            for plus in [true, false] {
                let decoded = decode(&encoded, plus);
                prop_assert_eq!(decoded.as_deref(), Some(text.as_str()));
            }
        }
    }
}
