//! Single-pass JSON object reader: extracts selected members, records ambiguities and skips the
//! rest. A fault does not stop the pass, so a later syntax error is still reported.

use std::fmt;

use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::json::{clip, is_proto_name, looks_like};

/// An ambiguity or type error in a JSON object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A selected member occurs twice.
    Duplicate {
        /// Path of the object; empty at the top.
        at: &'static str,
        /// Name of the member.
        name: &'static str,
    },
    /// A name that a lenient parser would confuse with a selected member.
    Lookalike {
        /// Path of the object; empty at the top.
        at: &'static str,
        /// Name of the member.
        name: &'static str,
        /// The name in the document.
        found: String,
    },
    /// A value has the wrong JSON type.
    Kind {
        /// Path of the object; empty at the top.
        at: &'static str,
        /// Name of the member.
        name: &'static str,
        /// The expected kind, such as "an object".
        wanted: &'static str,
    },
}

/// Selects the members to extract from one JSON object, and stores their values.
pub trait Members<'de> {
    /// The object's path, for error messages; empty at the top level.
    const AT: &'static str;
    /// The exact names of the selected members, at most 32.
    const NAMES: &'static [&'static str];
    /// Whether the snake_case proto names are accepted too, as in ProtoJSON. Set it only if the
    /// bytes are never forwarded, because an agent may not accept those names.
    const PROTO_NAMES: bool = false;

    /// Reads the value of the member `NAMES[index]`.
    fn take<A: MapAccess<'de>>(
        &mut self,
        index: usize,
        map: &mut A,
        fault: &mut Option<Fault>,
    ) -> Result<(), A::Error>;
}

/// Implements the visitor methods for scalars as calls to `wrong_kind`.
macro_rules! scalars_are_wrong {
    ($value:ty) => {
        fn visit_bool<E>(self, _: bool) -> Result<$value, E> {
            Ok(self.wrong_kind())
        }

        fn visit_i64<E>(self, _: i64) -> Result<$value, E> {
            Ok(self.wrong_kind())
        }

        fn visit_u64<E>(self, _: u64) -> Result<$value, E> {
            Ok(self.wrong_kind())
        }

        fn visit_f64<E>(self, _: f64) -> Result<$value, E> {
            Ok(self.wrong_kind())
        }

        fn visit_str<E>(self, _: &str) -> Result<$value, E> {
            Ok(self.wrong_kind())
        }
    };
}

/// Reads a nested object into its [`Members`].
pub struct Object<'m, T> {
    /// Filled while reading.
    pub members: &'m mut T,
    /// Records the first fault.
    pub fault: &'m mut Option<Fault>,
    /// The path of the parent object, for error messages.
    pub at: &'static str,
    /// The member's name, for messages; empty for a whole document.
    pub name: &'static str,
}

impl<T> Object<'_, T> {
    fn wrong_kind(self) -> bool {
        let at = self.at;
        let name = self.name;
        self.fault.get_or_insert(Fault::Kind {
            at,
            name,
            wanted: "an object",
        });
        false
    }
}

impl<'de, T: Members<'de>> DeserializeSeed<'de> for Object<'_, T> {
    /// Whether the object was present; `null` counts as absent.
    type Value = bool;

    fn deserialize<D: serde::Deserializer<'de>>(self, source: D) -> Result<bool, D::Error> {
        source.deserialize_any(self)
    }
}

impl<'de, T: Members<'de>> Visitor<'de> for Object<'_, T> {
    type Value = bool;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        let mut seen = 0_u32;
        while let Some(key) = map.next_key_seed(Key {
            names: T::NAMES,
            proto: T::PROTO_NAMES,
        })? {
            match key {
                KeyMatch::Member(index) => {
                    let bit = 1_u32.checked_shl(index as u32).unwrap_or(0);
                    if seen & bit != 0 {
                        let name = T::NAMES.get(index).copied().unwrap_or_default();
                        self.fault
                            .get_or_insert(Fault::Duplicate { at: T::AT, name });
                        map.next_value::<IgnoredAny>()?;
                        continue;
                    }
                    seen |= bit;
                    self.members.take(index, &mut map, self.fault)?;
                }
                KeyMatch::Lookalike { name, found } => {
                    self.fault.get_or_insert(Fault::Lookalike {
                        at: T::AT,
                        name,
                        found,
                    });
                    map.next_value::<IgnoredAny>()?;
                }
                KeyMatch::Other => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(true)
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        if self.name.is_empty() {
            Ok(self.wrong_kind())
        } else {
            Ok(false)
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<bool, A::Error> {
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(self.wrong_kind())
    }

    scalars_are_wrong!(bool);
}

/// How a key relates to the selected members.
enum KeyMatch {
    Member(usize),
    Lookalike { name: &'static str, found: String },
    Other,
}

struct Key {
    names: &'static [&'static str],
    proto: bool,
}

impl<'de> DeserializeSeed<'de> for Key {
    type Value = KeyMatch;

    fn deserialize<D: serde::Deserializer<'de>>(self, source: D) -> Result<KeyMatch, D::Error> {
        source.deserialize_str(self)
    }
}

impl Visitor<'_> for Key {
    type Value = KeyMatch;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a member's name")
    }

    fn visit_str<E: serde::de::Error>(self, key: &str) -> Result<KeyMatch, E> {
        let is_match = |name: &&str| *name == key || (self.proto && is_proto_name(key, name));
        if let Some(index) = self.names.iter().position(is_match) {
            return Ok(KeyMatch::Member(index));
        }
        let alike = self.names.iter().find(|name| looks_like(key, name));
        Ok(alike.map_or(KeyMatch::Other, |name| KeyMatch::Lookalike {
            name,
            found: clip(key, 64),
        }))
    }

    fn visit_bytes<E: serde::de::Error>(self, _: &[u8]) -> Result<KeyMatch, E> {
        Err(E::custom("a field name is not a valid string"))
    }
}

/// Reads an array element by element.
pub struct Array<'m, F> {
    /// Reads one element with `next_element_seed`; returns whether there was one.
    pub each: F,
    /// Records the first fault.
    pub fault: &'m mut Option<Fault>,
    /// Where the array is, for messages.
    pub at: &'static str,
    /// The member's name, for messages.
    pub name: &'static str,
}

/// Reads one element of an array.
pub trait Step<'de> {
    /// Reads the next element; false at the end.
    fn step<A: SeqAccess<'de>>(
        &mut self,
        seq: &mut A,
        fault: &mut Option<Fault>,
    ) -> Result<bool, A::Error>;
}

impl<'de, F: Step<'de>> DeserializeSeed<'de> for Array<'_, F> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'de>>(self, source: D) -> Result<(), D::Error> {
        source.deserialize_any(self)
    }
}

impl<F> Array<'_, F> {
    fn wrong_kind(self) {
        let at = self.at;
        let name = self.name;
        self.fault.get_or_insert(Fault::Kind {
            at,
            name,
            wanted: "an array",
        });
    }
}

impl<'de, F: Step<'de>> Visitor<'de> for Array<'_, F> {
    type Value = ();

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a JSON value")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<(), A::Error> {
        while self.each.step(&mut seq, self.fault)? {}
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        self.wrong_kind();
        Ok(())
    }

    scalars_are_wrong!(());
}

impl Fault {
    /// Formats the fault as a message that names the field.
    pub fn sentence(&self) -> String {
        let path = |at: &str, name: &str| match (at, name) {
            ("", "") => "the body".to_owned(),
            ("", only) | (only, "") => format!("`{only}`"),
            (at, name) => format!("`{at}.{name}`"),
        };
        match self {
            Self::Duplicate { at, name } => format!("{} is given twice", path(at, name)),
            Self::Lookalike { at, name, found } => {
                format!(
                    "{} could be mistaken for {}",
                    path(at, found),
                    path(at, name)
                )
            }
            Self::Kind { at, name, wanted } => format!("{} must be {wanted}", path(at, name)),
        }
    }
}
