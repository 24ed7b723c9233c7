//! Single-pass JSON object reader: extracts selected members, records ambiguities and skips the
//! rest. A fault does not stop the pass, so a later syntax error is still reported.

use std::fmt;

use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::json::{clip, is_proto_name, looks_like};

/// What makes a JSON object ambiguous or unfit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A member that matters, given twice.
    Duplicate {
        /// Path of the object; empty at the top.
        at: &'static str,
        /// Name of the member.
        name: &'static str,
    },
    /// A name that a lenient parser would take for one that matters.
    Lookalike {
        /// Path of the object; empty at the top.
        at: &'static str,
        /// Name of the member.
        name: &'static str,
        /// The name in the document.
        found: String,
    },
    /// Another kind of JSON value than is needed.
    Kind {
        /// Path of the object; empty at the top.
        at: &'static str,
        /// Name of the member.
        name: &'static str,
        /// The expected kind, such as "an object".
        wanted: &'static str,
    },
}

/// The members of one JSON object that matter.
pub trait Members<'de> {
    /// Where the object is, for messages; empty at the top.
    const AT: &'static str;
    /// Their exact names, at most 32.
    const NAMES: &'static [&'static str];
    /// Whether they may have the proto's own names too, as ProtoJSON takes them: only where
    /// no agent gets the bytes, which may know fewer.
    const PROTO_NAMES: bool = false;

    /// Takes the value of the member at `index` of `NAMES`.
    fn take<A: MapAccess<'de>>(
        &mut self,
        index: usize,
        map: &mut A,
        fault: &mut Option<Fault>,
    ) -> Result<(), A::Error>;
}

/// Answers every scalar kind with `wrong_kind`.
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

/// A member that is itself an object which matters.
pub struct Object<'m, T> {
    /// Filled while reading.
    pub members: &'m mut T,
    /// The first fault met stays.
    pub fault: &'m mut Option<Fault>,
    /// The object that it is a member of, for messages.
    pub at: &'static str,
    /// The member's name, for messages; empty for a whole document.
    pub name: &'static str,
}

impl<T> Object<'_, T> {
    fn wrong_kind(self) -> bool {
        let (at, name) = (self.at, self.name);
        self.fault.get_or_insert(Fault::Kind {
            at,
            name,
            wanted: "an object",
        });
        false
    }
}

impl<'de, T: Members<'de>> DeserializeSeed<'de> for Object<'_, T> {
    /// Whether the object was there (`null` is not).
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
                Found::Member(index) => {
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
                Found::Lookalike { name, found } => {
                    self.fault.get_or_insert(Fault::Lookalike {
                        at: T::AT,
                        name,
                        found,
                    });
                    map.next_value::<IgnoredAny>()?;
                }
                Found::Foreign => {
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

/// What a member's name is to us.
enum Found {
    Member(usize),
    Lookalike { name: &'static str, found: String },
    Foreign,
}

struct Key {
    names: &'static [&'static str],
    proto: bool,
}

impl<'de> DeserializeSeed<'de> for Key {
    type Value = Found;

    fn deserialize<D: serde::Deserializer<'de>>(self, source: D) -> Result<Found, D::Error> {
        source.deserialize_str(self)
    }
}

impl Visitor<'_> for Key {
    type Value = Found;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a member's name")
    }

    fn visit_str<E: serde::de::Error>(self, key: &str) -> Result<Found, E> {
        let is_it = |name: &&str| *name == key || (self.proto && is_proto_name(key, name));
        if let Some(index) = self.names.iter().position(is_it) {
            return Ok(Found::Member(index));
        }
        let alike = self.names.iter().find(|name| looks_like(key, name));
        Ok(alike.map_or(Found::Foreign, |name| Found::Lookalike {
            name,
            found: clip(key, 64),
        }))
    }

    fn visit_bytes<E: serde::de::Error>(self, _: &[u8]) -> Result<Found, E> {
        Err(E::custom("a field name is not a valid string"))
    }
}

/// A member that is an array whose elements matter.
pub struct Array<'m, F> {
    /// Reads one element with `next_element_seed`; returns whether there was one.
    pub each: F,
    /// The first fault met stays.
    pub fault: &'m mut Option<Fault>,
    /// Where the array is, for messages.
    pub at: &'static str,
    /// The member's name, for messages.
    pub name: &'static str,
}

/// One step of reading an array: takes the next element, if any.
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
        let (at, name) = (self.at, self.name);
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
    /// This fault as a sentence that names the field.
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
