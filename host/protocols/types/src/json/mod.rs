//! Strict JSON reading that prevents parser differentials.
//!
//! The mesh authorizes a request by a few of its fields and forwards the original bytes. An
//! agent whose parser reads them differently (the last of two duplicates, `task_id` for
//! `taskId`, Go's case-insensitive names) would do something that was never authorized. So for
//! those fields a duplicate, or a name that a lenient parser would accept, is an error.
//! Source: our decision; RFC 8259 §4 leaves duplicates undefined, ProtoJSON accepts the proto's
//! snake_case names, Go's encoding/json folds case.

mod display;
pub mod members;
mod surrogates;
mod value;

pub use display::{escape_invisible, indented};
pub use surrogates::well_formed;
pub use value::parse_value;

use std::borrow::Cow;
use std::fmt;

use memchr::{memchr, memchr2};
use serde::de::{DeserializeSeed, Error as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::json::members::{Fault, Members, Object};

/// The maximum nesting depth. It equals serde_json's recursion limit, which does not apply to
/// skipped values and is therefore enforced here too.
pub const DEPTH_MAX: usize = 128;

/// Why a document could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Not JSON, or too deep.
    #[error("{0}")]
    Syntax(String),
    /// Valid JSON that is ambiguous or has the wrong shape.
    #[error("{}", .0.sentence())]
    Fault(Fault),
}

/// Reads one document into `members`; anything else in it is skipped unread.
pub fn read<'de, T: Members<'de>>(text: &'de str, members: &mut T) -> Result<(), ReadError> {
    let mut fault = None;
    let mut source = serde_json::Deserializer::from_str(text);
    Object {
        members,
        fault: &mut fault,
        at: T::AT,
        name: "",
    }
    .deserialize(&mut source)
    .and_then(|_| source.end())
    .map_err(|error| ReadError::Syntax(clip(&error.to_string(), 200)))?;
    fault.map_or(Ok(()), |fault| Err(ReadError::Fault(fault)))
}

/// Checks that bytes are UTF-8 and nested no deeper than [`DEPTH_MAX`]. Does not check the JSON syntax.
pub fn text(body: &[u8]) -> Result<&str, ReadError> {
    let text = std::str::from_utf8(body).map_err(|error| {
        ReadError::Syntax(format!("invalid UTF-8 after byte {}", error.valid_up_to()))
    })?;
    if depth_fits(text) {
        Ok(text)
    } else {
        Err(ReadError::Syntax(format!("nested deeper than {DEPTH_MAX}")))
    }
}

/// Checks the depth by counting brackets outside strings. Exact for every valid document.
fn depth_fits(text: &str) -> bool {
    let mut rest = text.as_bytes();
    // Most documents have too few brackets to be too deep.
    let openings = |part: &[u8]| {
        part.iter()
            .map(|byte| u8::from(matches!(byte, b'{' | b'[')))
            .fold(0, u8::wrapping_add)
    };
    // Counted in one byte, which the compiler does for many at once.
    if rest
        .chunks(128)
        .map(|part| usize::from(openings(part)))
        .sum::<usize>()
        <= DEPTH_MAX
    {
        return true;
    }
    let mut depth = 0_usize;
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'"' => rest = after_string(rest),
            b'{' | b'[' => {
                depth += 1;
                if depth > DEPTH_MAX {
                    return false;
                }
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    true
}

/// Skips the rest of a string, and its closing quote.
fn after_string(mut rest: &[u8]) -> &[u8] {
    loop {
        match memchr2(b'"', b'\\', rest).and_then(|at| rest.get(at..)) {
            Some([b'"', after @ ..]) => return after,
            Some([_, _, after @ ..]) => rest = after,
            _ => return &[],
        }
    }
}

/// Decodes a raw JSON string, borrowing if it has no escapes. Returns `None` for another type,
/// or for a string with a lone surrogate.
pub fn string(raw: &RawValue) -> Option<Cow<'_, str>> {
    let text = raw.get();
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    if memchr(b'\\', inner.as_bytes()).is_some() {
        serde_json::from_str::<String>(text).ok().map(Cow::Owned)
    } else {
        Some(Cow::Borrowed(inner))
    }
}

/// True for the literal `null`, which ProtoJSON reads as an absent member.
pub fn is_null(raw: &RawValue) -> bool {
    raw.get() == "null"
}

/// Makes untrusted text safe for a message: truncates it to `chars_max` characters and replaces
/// control characters.
pub fn clip(text: &str, chars_max: usize) -> String {
    let mut out: String = text
        .chars()
        .take(chars_max)
        .map(|char| if char.is_control() { '\u{fffd}' } else { char })
        .collect();
    if text.chars().nth(chars_max).is_some() {
        out.push('…');
    }
    out
}

/// Whether `key` is the snake_case proto name of `name`, as `task_id` is of `taskId`.
/// Source: ProtoJSON.
pub fn is_proto_name(key: &str, name: &str) -> bool {
    let proto = name.chars().flat_map(|char| {
        let between = char.is_ascii_uppercase().then_some('_');
        between.into_iter().chain([char.to_ascii_lowercase()])
    });
    proto.eq(key.chars())
}

/// Whether a lenient parser could read `key` as `name` (ASCII camelCase). The comparison folds
/// Unicode case (Go reads U+017F as `s` and U+212A as `k`), ignores `_` and `-`, and stops at a
/// NUL, as C strings do.
pub fn looks_like(key: &str, name: &str) -> bool {
    // Folding case and dropping separators never make a key longer.
    if key.len() < name.len() {
        return false;
    }
    if let (Some(first), Some(expected)) = (key.bytes().next(), name.bytes().next())
        && first.is_ascii_alphabetic()
        && !first.eq_ignore_ascii_case(&expected)
    {
        return false;
    }
    let folded = key
        .chars()
        .take_while(|char| *char != '\0')
        .filter(|char| !matches!(char, '_' | '-'))
        .map(fold);
    folded.eq(name.chars().map(|char| char.to_ascii_lowercase()))
}

fn fold(char: char) -> char {
    if char.is_ascii() {
        return char.to_ascii_lowercase();
    }
    let upper = char.to_uppercase().next().unwrap_or(char);
    upper.to_lowercase().next().unwrap_or(upper)
}

/// Every member of an object, in order, names unescaped, values raw.
pub struct Entries<'de>(pub Vec<(Cow<'de, str>, &'de RawValue)>);

impl<'de> serde::Deserialize<'de> for Entries<'de> {
    fn deserialize<D: serde::Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_map(EntriesVisitor)
    }
}

struct EntriesVisitor;

impl<'de> Visitor<'de> for EntriesVisitor {
    type Value = Entries<'de>;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Entries<'de>, A::Error> {
        let mut entries = Vec::new();
        while let Some(raw) = map.next_key::<&RawValue>()? {
            let name = string(raw)
                .ok_or_else(|| A::Error::custom("a field name is not a valid string"))?;
            entries.push((name, map.next_value()?));
        }
        Ok(Entries(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_brackets_outside_strings_count_for_the_depth() {
        let nested = |depth| format!("{}0{}", "[".repeat(depth), "]".repeat(depth));
        let brackets = "[{".repeat(DEPTH_MAX);
        for before in [
            "",
            "[],",
            &format!(r#""{brackets}","#),
            &format!(r#""\"{brackets}","#),
            r#""\\","#,
            r#""]]\\\"]","#,
        ] {
            let fits = |depth| text(format!("[{before}{}]", nested(depth - 1)).as_bytes()).is_ok();
            assert!(fits(DEPTH_MAX) && !fits(DEPTH_MAX + 1), "{before}");
        }
        assert!(text(format!(r#""{brackets}\"#).as_bytes()).is_ok());
    }
}
