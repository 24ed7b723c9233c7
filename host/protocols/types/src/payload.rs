//! A raw JSON value that is forwarded byte for byte. If it was translated from another A2A
//! dialect, it keeps the original bytes too.

use std::any::Any;
use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use crate::json::{self, Entries};

/// A JSON value kept as bytes, so that unknown members survive. It is always valid UTF-8 JSON,
/// with A2A objects in their 1.0 form whatever the sender used.
#[derive(Clone, Debug)]
pub struct Payload {
    json: Bytes,
    /// The bytes as received, if they were translated.
    original: Option<Arc<Original>>,
    /// The cached metadata of a validated response. Type-erased, since the metadata's type depends
    /// on `Payload`.
    pub(crate) metadata: Option<Arc<dyn Any + Send + Sync>>,
}

/// An encoding of A2A objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Dialect {
    /// JSON of A2A 1.0, the form of every [`Payload`].
    Json,
    /// JSON of A2A 0.3, used over JSON-RPC.
    Json03,
    /// ProtoJSON of A2A 0.3, used over HTTP+JSON.
    Rest03,
    /// Protobuf of A2A 1.0, used over gRPC.
    Protobuf,
}

/// A payload's bytes before translation.
#[derive(Debug, PartialEq, Eq)]
struct Original {
    dialect: Dialect,
    bytes: Bytes,
}

impl Payload {
    /// An object without members.
    pub const EMPTY: Self = Self {
        json: Bytes::from_static(b"{}"),
        original: None,
        metadata: None,
    };

    /// Wraps `bytes` after checking that they are one JSON value.
    pub fn parse(bytes: Bytes) -> Result<Self, serde_json::Error> {
        serde_json::from_slice::<&serde_json::value::RawValue>(&bytes)?;
        Ok(Self::trusted(bytes))
    }

    /// Serializes a value. Falls back to `null` if that fails, which it cannot for this project's
    /// types.
    pub fn of<T: Serialize>(value: &T) -> Self {
        let json = serde_json::to_vec(value);
        Self::trusted(json.map_or_else(|_| Bytes::from_static(b"null"), Bytes::from))
    }

    /// The JSON text.
    pub fn as_bytes(&self) -> &Bytes {
        &self.json
    }

    /// Whether the JSON text is equal. Unlike `==`, it does not read the text of a clone.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(&*self.json, &*other.json) || self == other
    }

    /// Returns the member with exactly this name, if this is an object that has one.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<Self> {
        let Entries(entries) = serde_json::from_slice(&self.json).ok()?;
        let (_, value) = entries.into_iter().find(|(other, _)| other == name)?;
        Some(Self::trusted(self.json.slice_ref(value.get().as_bytes())))
    }

    /// The elements, if this is an array; none otherwise.
    #[must_use]
    pub fn elements(&self) -> Vec<Self> {
        let elements: Vec<&serde_json::value::RawValue> =
            serde_json::from_slice(&self.json).unwrap_or_default();
        let element = |raw: &serde_json::value::RawValue| {
            Self::trusted(self.json.slice_ref(raw.get().as_bytes()))
        };
        elements.into_iter().map(element).collect()
    }

    /// Returns a copy of this object with the given members set, or removed if `None`. Changed
    /// members come first, and the others keep their bytes. A non-object is treated as `{}`.
    #[must_use]
    pub fn amended(&self, changes: &[(&str, Option<Self>)]) -> Self {
        let entries = serde_json::from_slice(&self.json).map_or(Vec::new(), |Entries(all)| all);
        let updated = changes
            .iter()
            .filter_map(|(name, value)| Some((*name, &*value.as_ref()?.json)));
        let unchanged = entries
            .iter()
            .filter(|(name, _)| changes.iter().all(|(changed, _)| changed != name))
            .map(|(name, value)| (name.as_ref(), value.get().as_bytes()));
        Self::of_members(updated.chain(unchanged))
    }

    /// Builds an object from names and the JSON of their values.
    fn of_members<'a>(members: impl Iterator<Item = (&'a str, &'a [u8])> + Clone) -> Self {
        let sizes = members
            .clone()
            .map(|(name, value)| name.len() + value.len() + 4);
        let mut json = Vec::with_capacity(sizes.sum::<usize>() + 1);
        json.push(b'{');
        for (name, value) in members {
            if json.len() > 1 {
                json.push(b',');
            }
            // Writing a string to memory cannot fail.
            let _ = serde_json::to_writer(&mut json, name);
            json.push(b':');
            json.extend_from_slice(value);
        }
        json.push(b'}');
        Self::trusted(json.into())
    }

    /// Returns a copy of this object with the snake_case forms of `names` renamed to camelCase.
    #[must_use]
    pub fn by_json_names(&self, names: &[&str]) -> Self {
        let entries = serde_json::from_slice(&self.json).map_or(Vec::new(), |Entries(all)| all);
        let json_name = |key: &str| {
            let mut names = names.iter();
            names.find(|name| key != **name && json::is_proto_name(key, name))
        };
        if entries.iter().all(|(key, _)| json_name(key).is_none()) {
            return self.clone();
        }
        Self::of_members(entries.iter().map(|(key, value)| {
            let name = json_name(key).copied().unwrap_or(&**key);
            (name, value.get().as_bytes())
        }))
    }

    /// Wraps bytes without checking them. The caller guarantees that they are one JSON value.
    pub fn trusted(json: Bytes) -> Self {
        Self {
            json,
            original: None,
            metadata: None,
        }
    }

    /// Attaches the bytes that this payload was translated from, so that a receiver of the same
    /// dialect gets them unchanged.
    #[must_use]
    pub fn translated_from(mut self, dialect: Dialect, bytes: Bytes) -> Self {
        self.original = Some(Arc::new(Original { dialect, bytes }));
        self
    }

    /// Returns the dialect in which the payload was received.
    #[must_use]
    pub fn dialect(&self) -> Dialect {
        let original = self.original.as_ref();
        original.map_or(Dialect::Json, |original| original.dialect)
    }

    /// Returns the bytes in `dialect`, or `None` if that needs a translation.
    #[must_use]
    pub fn in_dialect(&self, dialect: Dialect) -> Option<&Bytes> {
        match &self.original {
            _ if dialect == Dialect::Json => Some(&self.json),
            Some(original) if original.dialect == dialect => Some(&original.bytes),
            _ => None,
        }
    }
}

/// Compares the JSON and ignores the original bytes.
impl PartialEq for Payload {
    fn eq(&self, other: &Self) -> bool {
        self.json == other.json
    }
}

impl Eq for Payload {}

impl Serialize for Payload {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let raw: &serde_json::value::RawValue =
            serde_json::from_slice(&self.json).map_err(serde::ser::Error::custom)?;
        raw.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Box::<serde_json::value::RawValue>::deserialize(deserializer)?;
        let text: Box<str> = raw.into();
        Ok(Self::trusted(Bytes::from(text.into_string().into_bytes())))
    }
}

/// Any JSON value.
impl JsonSchema for Payload {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Payload".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        true.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(json: &'static str) -> Payload {
        Payload::parse(Bytes::from_static(json.as_bytes())).unwrap()
    }

    #[test]
    fn members_are_changed_and_the_others_keep_their_bytes() {
        let object = of(r#"{"a": 1.0, "b\n": [ 2 ], "c": {"d":3}}"#);
        let changed = object.amended(&[("a", Some(of("true"))), ("c", None), ("x", None)]);
        assert_eq!(changed, of(r#"{"a":true,"b\n":[ 2 ]}"#));
        assert_eq!(object.member("c"), Some(of(r#"{"d":3}"#)));
        assert_eq!(object.member("C"), None);
        assert_eq!(object.member("b\n").unwrap().elements(), [of("2")]);
        assert!(object.elements().is_empty() && of("7").member("a").is_none());
        assert_eq!(of("7").amended(&[]), of("{}"));
    }

    #[test]
    fn the_original_bytes_are_returned_for_the_same_dialect() {
        let old = Bytes::from_static(br#"{"kind":"message"}"#);
        let plain = Payload::of(&serde_json::json!({ "message": {} }));
        let payload = plain.clone().translated_from(Dialect::Json03, old.clone());
        assert_eq!(payload.in_dialect(Dialect::Json03), Some(&old));
        assert_eq!(payload.in_dialect(Dialect::Json), Some(plain.as_bytes()));
        assert_eq!(payload.in_dialect(Dialect::Protobuf), None);
        assert_eq!(plain.in_dialect(Dialect::Json03), None);
        assert_eq!(
            (payload.dialect(), plain.dialect()),
            (Dialect::Json03, Dialect::Json)
        );
        assert_eq!(payload, plain);
    }
}
