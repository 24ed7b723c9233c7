//! The history file format: JSON Lines, readable with `jq`.

use ring::digest::{Context, SHA256};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use std::fmt;

/// Maximum length of a line in bytes. Longer ones are neither written nor read.
pub const LINE_BYTES_MAX: usize = 1024 * 1024;

/// The kind of a line that counts repeats.
pub(crate) const AGAIN: &str = "again/1";
/// The kind of a line that counts dropped notes.
pub(crate) const LOST: &str = "lost/1";

/// A type that can be stored in the history.
pub trait Record: Serialize + DeserializeOwned {
    /// Name and version of the kind, for example `question/1`. Change it when the type can no
    /// longer read old records.
    const KIND: &'static str;
}

/// The id by which repeats refer to a record; see [`Writer::id`](crate::Writer::id).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Id([u8; 16]);

impl Id {
    /// The id of these parts, in this order.
    pub fn of(parts: &[&[u8]]) -> Self {
        let mut context = Context::new(&SHA256);
        for part in parts {
            // The length prefix makes different splits hash differently.
            context.update(&(part.len() as u64).to_le_bytes());
            context.update(part);
        }
        let digest = context.finish();
        let mut id = [0; 16];
        for (to, from) in id.iter_mut().zip(digest.as_ref()) {
            *to = *from;
        }
        Self(id)
    }

    fn parse(text: &str) -> Option<Self> {
        hex::FromHex::from_hex(text).ok().map(Self)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&hex::encode(self.0))
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text).ok_or_else(|| D::Error::custom("expected 32 hexadecimal digits"))
    }
}

/// A line as it is written.
#[derive(Serialize)]
struct OutputLine<'a, W> {
    kind: &'a str,
    at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<Id>,
    what: &'a W,
}

/// A record that is not deserialized yet; see [`Entry::get`].
#[derive(Clone, Debug, Deserialize)]
pub struct Entry {
    kind: String,
    /// When, in milliseconds since the epoch.
    #[serde(rename = "at")]
    pub at_ms: u64,
    /// Its id, if it can have repeats.
    #[serde(default)]
    pub id: Option<Id>,
    what: Box<RawValue>,
}

/// A count of repeats of an earlier record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Again {
    /// How many times.
    pub count: u64,
    /// The first time, in milliseconds since the epoch; the entry has the last.
    pub since: u64,
    /// Name of the first repeat's audit event.
    pub event: String,
    /// Kind of the record.
    #[serde(default)]
    of: String,
}

impl Again {
    /// Starts a count of zero for records of kind `R`.
    pub(crate) fn first<R: Record>(since: u64, event: &str) -> Self {
        Self {
            count: 0,
            since,
            event: event.to_owned(),
            of: R::KIND.to_owned(),
        }
    }

    /// Whether the repeated record is of kind `R`.
    pub fn is_of<R: Record>(&self) -> bool {
        self.of == R::KIND
    }
}

/// A count of dropped notes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lost {
    pub(crate) count: u64,
}

impl Entry {
    /// Deserializes the record, if it is of kind `R`.
    ///
    /// # Errors
    /// When it is of that kind but malformed.
    pub fn get<R: Record>(&self) -> Option<Result<R, serde_json::Error>> {
        (self.kind == R::KIND).then(|| self.read())
    }

    /// Its kind, with the version.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    pub(crate) fn read<W: DeserializeOwned>(&self) -> Result<W, serde_json::Error> {
        serde_json::from_str(self.what.get())
    }
}

/// Appends a line. Returns false, and appends nothing, if it is too long or fails to serialize.
pub(crate) fn write<W: Serialize>(
    kind: &str,
    at_ms: u64,
    id: Option<Id>,
    what: &W,
    lines: &mut Vec<u8>,
) -> bool {
    let begin = lines.len();
    let at = at_ms;
    let line = OutputLine { kind, at, id, what };
    let is_written = serde_json::to_writer(&mut *lines, &line).is_ok();
    let fits = is_written && lines.len() - begin < LINE_BYTES_MAX;
    if fits {
        lines.push(b'\n');
    } else {
        lines.truncate(begin);
    }
    fits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_differ_by_how_their_parts_are_divided_and_read_back() {
        let ids = [
            Id::of(&[b"ab", b"c"]),
            Id::of(&[b"a", b"bc"]),
            Id::of(&[b"abc"]),
            Id::of(&[]),
        ];
        for (at, id) in ids.iter().enumerate() {
            assert_eq!(ids.iter().position(|other| other == id), Some(at));
            assert_eq!(Id::parse(&id.to_string()), Some(*id));
        }
        for wrong in ["", "+2345678901234567890123456789012", &"a".repeat(33)] {
            assert_eq!(Id::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn an_oversized_line_writes_nothing() {
        let mut lines = b"before\n".to_vec();
        let long = "x".repeat(LINE_BYTES_MAX);
        assert!(!write("a/1", 1, None, &long, &mut lines));
        assert_eq!(lines, b"before\n");
        assert!(write("a/1", 1, None, &"short", &mut lines));
        let line = r#"{"kind":"a/1","at":1,"what":"short"}"#;
        assert_eq!(
            String::from_utf8(lines).unwrap(),
            format!("before\n{line}\n")
        );
    }
}
