//! A JSON object that keeps its values as raw text, so unknown fields pass through unchanged.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use smol_str::SmolStr;

/// A JSON value as text.
pub type Raw = Box<RawValue>;

/// A JSON object. Duplicate keys are rejected, because two parsers could pick different values.
#[derive(Clone, Debug, Default)]
pub struct Object(BTreeMap<SmolStr, Raw>);

impl Object {
    /// Serializes `value` to an object. Returns an empty object if it serializes to anything else.
    #[must_use]
    pub fn of<T: Serialize>(value: &T) -> Self {
        let text = serde_json::to_string(value).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Returns a member as raw JSON.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&RawValue> {
        self.0.get(name).map(AsRef::as_ref)
    }

    /// Parses a member as `T`. Returns `None` if it is absent or has another type.
    #[must_use]
    pub fn read<'a, T: Deserialize<'a>>(&'a self, name: &str) -> Option<T> {
        serde_json::from_str(self.get(name)?.get()).ok()
    }

    /// Returns a member if it is a string.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<String> {
        self.read(name)
    }

    /// Returns a member if it is an object, or else an empty object.
    #[must_use]
    pub fn object(&self, name: &str) -> Self {
        self.read(name).unwrap_or_default()
    }

    /// Whether there is such a member.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Removes and returns a member.
    pub fn remove(&mut self, name: &str) -> Option<Raw> {
        self.0.remove(name)
    }

    /// Inserts or replaces a member.
    pub fn set<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) {
        if let Ok(raw) = serde_json::value::to_raw_value(value) {
            self.0.insert(name.into(), raw);
        }
    }

    /// Inserts a member unless it exists.
    pub fn set_default<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) {
        if !self.has(name) {
            self.set(name, value);
        }
    }

    /// Iterates over the names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &RawValue)> {
        self.0
            .iter()
            .map(|(name, raw)| (name.as_str(), raw.as_ref()))
    }

    /// Whether it has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self
                .iter()
                .zip(other.iter())
                .all(|((a, x), (b, y))| a == b && x.get() == y.get())
    }
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(&self.0)
    }
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Members;
        impl<'de> Visitor<'de> for Members {
            type Value = Object;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Object, A::Error> {
                let mut members = BTreeMap::new();
                while let Some((name, value)) = map.next_entry::<SmolStr, Raw>()? {
                    if members.insert(name.clone(), value).is_some() {
                        let name = name.chars().take(64).collect::<String>();
                        return Err(A::Error::custom(format!("duplicate key `{name}`")));
                    }
                }
                Ok(Object(members))
            }
        }
        deserializer.deserialize_map(Members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_keep_their_raw_text() {
        let text = r#"{"a":1.0,"b":{"x": [1e400, 12345678901234567890123]},"c":null}"#;
        let object: Object = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&object).unwrap(), text);
        assert_eq!(object.get("a").unwrap().get(), "1.0");
        assert!(object.has("c") && object.text("c").is_none());
    }

    #[test]
    fn a_name_given_twice_is_refused() {
        let error = serde_json::from_str::<Object>(r#"{"name":"a","name":"b"}"#).unwrap_err();
        assert!(error.to_string().contains("duplicate key `name`"));
        assert!(serde_json::from_str::<Object>("[1]").is_err());
    }
}
