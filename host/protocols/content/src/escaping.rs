//! Rewrites a masked value's escapes when a model moves it, as from a JSON file to a `.env` file.
//!
//! The model sees a placeholder, so it cannot do that itself. The text before the placeholder on its
//! line says how a value is written there.

use crate::json;

/// A stream shows a scan 64 bytes of what it has released, less a partial character.
pub(crate) const CONTEXT_BYTES: usize = 60;

pub(crate) const ENTITIES: [(&str, &str); 5] = [
    ("&lt;", "<"),
    ("&gt;", ">"),
    ("&quot;", "\""),
    ("&apos;", "'"),
    ("&amp;", "&"),
];

/// How a value is written at some place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Escaping {
    None,
    /// In double quotes, with the backslashes of JSON and most languages.
    Quoted,
    /// In a string within a string.
    QuotedTwice,
    /// In single quotes. YAML and SQL double a quote there, but other languages do not.
    SingleQuoted,
    /// In an XML element.
    Xml,
    /// The password of a URL.
    Url,
}

impl Escaping {
    /// Returns the escaping of a value that follows `text`, by at most `bytes_max` bytes of its line.
    pub fn after(text: &str, bytes_max: usize) -> Self {
        let start = text.ceil_char_boundary(text.len().saturating_sub(bytes_max));
        let tail = text.get(start..).unwrap_or_default();
        let line = tail.rsplit('\n').next().unwrap_or_default();
        let is_user = |user: &str| !user.contains(['/', ' ', '@', '"', ':']);
        let authority = line
            .strip_suffix(':')
            .and_then(|rest| rest.rsplit_once("://"));
        if authority.is_some_and(|(_, user)| is_user(user)) {
            return Self::Url;
        }
        let tag = line
            .strip_suffix('>')
            .and_then(|rest| rest.rsplit_once('<'));
        if tag.is_some_and(|(_, name)| name.starts_with(char::is_alphabetic)) {
            return Self::Xml;
        }
        if line.ends_with('\'') {
            return Self::SingleQuoted;
        }
        let Some((escaped, _)) = line.rsplit_once('"') else {
            return Self::None;
        };
        let before = escaped.trim_end_matches('\\');
        let is_opening =
            before.is_empty() || before.ends_with([' ', '\t', ':', '=', ',', '(', '[', '{']);
        match usize::from(before.len() < escaped.len()) + usize::from(is_opening) {
            0 => Self::None,
            1 => Self::Quoted,
            _ => Self::QuotedTwice,
        }
    }

    /// Returns the value that `text` stands for. A text with invalid escapes stands for itself.
    pub fn decode(self, text: &str) -> String {
        let decoded = match self {
            Self::None => None,
            Self::Quoted => unescape(text),
            Self::QuotedTwice => unescape(text).map(|once| Self::Quoted.decode(&once)),
            Self::SingleQuoted => Some(text.replace("''", "'")),
            Self::Xml => {
                let replace = |text: String, (entity, letter)| text.replace(entity, letter);
                Some(ENTITIES.into_iter().fold(text.to_owned(), replace))
            }
            Self::Url => percent_decode(text),
        };
        decoded.unwrap_or_else(|| text.to_owned())
    }

    pub fn encode(self, value: &str) -> String {
        match self {
            Self::None | Self::SingleQuoted => value.to_owned(),
            Self::Quoted => json::unquoted(&json::quote(value)).to_owned(),
            Self::QuotedTwice => Self::Quoted.encode(&Self::Quoted.encode(value)),
            Self::Xml => value
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;"),
            Self::Url => value.bytes().map(percent_encode).collect(),
        }
    }
}

/// Whether a value is written alike everywhere.
pub(crate) fn is_plain(value: &str) -> bool {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    value.bytes().all(is_safe)
}

/// Returns the text of a JSON string with this content.
pub(crate) fn unescape(content: &str) -> Option<String> {
    serde_json::from_str(&format!("\"{content}\"")).ok()
}

fn percent_decode(text: &str) -> Option<String> {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        let digits = Some(digits).filter(|digits| !digits.starts_with('+'))?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

/// Keeps what RFC 3986 allows in a password.
fn percent_encode(byte: u8) -> String {
    if byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=".contains(&byte) {
        char::from(byte).into()
    } else {
        format!("%{byte:02X}")
    }
}
