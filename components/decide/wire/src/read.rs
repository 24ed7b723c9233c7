//! The deserializer, following the rules in `lib.rs`.

use kgents_types::json::clip;
use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use serde_json::Value;

use crate::error::Error;
use crate::fault::{Fault, Step};
use crate::name::json_name;

/// Deserializes a record from a parsed document.
pub(crate) fn read<T: DeserializeOwned>(value: Value) -> Result<T, Error> {
    T::deserialize(Node::new(value)).map_err(Fault::into_error)
}

/// A deserializer over one JSON value.
struct Node {
    value: Value,
    /// Whether the value is a record's field. There an absent option is omitted, so `null` is the
    /// inner `None` of a nested option.
    member: bool,
}

impl Node {
    fn new(value: Value) -> Self {
        Self {
            value,
            member: false,
        }
    }

    fn expected(&self, expected: &str) -> Fault {
        let found = match &self.value {
            Value::Null => "null; omit absent values".to_owned(),
            Value::Number(number) => match number.as_f64() {
                // `Debug` keeps the fraction of 1.0, and does not write out 1e300.
                Some(float) if number.is_f64() => format!("the number {float:?}"),
                _ => format!("the number {number}"),
            },
            other => type_name(other).to_owned(),
        };
        Fault::new(format!("must be {expected}, not {found}"))
    }

    fn integer<'de, V: Visitor<'de>>(
        self,
        min: i64,
        max: u64,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        match (self.value.as_u64(), self.value.as_i64()) {
            (Some(number), _) if number <= max => visitor.visit_u64(number),
            (None, Some(number)) if number >= min => visitor.visit_i64(number),
            _ => Err(self.expected(&format!("an integer from {min} to {max}"))),
        }
    }

    fn float(&self) -> Result<f64, Fault> {
        match self.value.as_f64() {
            Some(number) => Ok(number),
            None => Err(self.expected("a number")),
        }
    }
}

impl<'de> Deserializer<'de> for Node {
    type Error = Fault;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(value),
            Value::Number(number) => number
                .deserialize_any(visitor)
                .map_err(|error| Fault::new(error.to_string())),
            Value::String(text) => visitor.visit_string(text),
            Value::Array(list) => items(list, visitor),
            Value::Object(_) => Err(self.expected("something else")),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.value {
            Value::Bool(value) => visitor.visit_bool(value),
            _ => Err(self.expected("true or false")),
        }
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.integer(0, u8::MAX.into(), visitor)
    }

    fn deserialize_u16<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.integer(0, u16::MAX.into(), visitor)
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.integer(0, u32::MAX.into(), visitor)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.integer(0, u64::MAX, visitor)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.integer(i64::MIN, i64::MAX.unsigned_abs(), visitor)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        let short = self.float()? as f32;
        if short.is_finite() {
            return visitor.visit_f32(short);
        }
        Err(self.expected("a 32-bit float, at most 3.4e38"))
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_f64(self.float()?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.value {
            Value::String(text) => visitor.visit_string(text),
            _ => Err(self.expected("text")),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.value {
            Value::Null if !self.member => visitor.visit_none(),
            value => visitor.visit_some(Self::new(value)),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.value {
            Value::Array(list) => items(list, visitor),
            _ => Err(self.expected("a list")),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        let Value::Object(object) = self.value else {
            return Err(self.expected("an object"));
        };
        let mut members = Vec::with_capacity(fields.len());
        for (name, value) in object {
            match fields.iter().position(|field| json_name(field) == name) {
                Some(index) => members.push((index, value)),
                None => return Err(unknown(&name, fields)),
            }
        }
        // Read in declaration order, so that the reported error does not depend on the map's order.
        members.sort_by_key(|(index, _)| *index);
        let members: Vec<_> = members
            .into_iter()
            .filter_map(|(index, value)| Some((*fields.get(index)?, value)))
            .collect();
        visitor.visit_map(Members {
            members: members.into_iter(),
            value: None,
        })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        let (name, value) = match self.value {
            Value::String(name) => (name, None),
            Value::Object(object) if object.len() == 1 => match object.into_iter().next() {
                Some((name, value)) => (name, Some(value)),
                None => return Err(none_of(variants)),
            },
            Value::Object(_) => return Err(none_of(variants)),
            other => {
                let listed = listed(variants);
                let found = type_name(&other);
                return Err(Fault::new(format!("must be one of {listed}, not {found}")));
            }
        };
        match variants.iter().find(|variant| json_name(variant) == name) {
            Some(variant) => visitor.visit_enum(Case { variant, value }),
            None => Err(unknown(&name, variants)),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        i8 i16 i32 char bytes byte_buf unit unit_struct tuple tuple_struct map identifier
    }
}

/// Names a value's JSON type for an error message.
fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "text",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

fn unknown(name: &str, known: &[&str]) -> Fault {
    let name = clip(name, 64);
    if known.is_empty() {
        return Fault::new(format!("must be empty; unknown field `{name}`"));
    }
    let known = listed(known);
    Fault::new(format!(
        "has an unknown field `{name}`; known fields: {known}"
    ))
}

fn none_of(variants: &[&str]) -> Fault {
    let listed = listed(variants);
    Fault::new(format!("must have exactly one field, one of {listed}"))
}

fn listed(names: &[&str]) -> String {
    let quoted: Vec<String> = names
        .iter()
        .map(|n| format!("`{}`", json_name(n)))
        .collect();
    quoted.join(", ")
}

fn items<'de, V: Visitor<'de>>(list: Vec<Value>, visitor: V) -> Result<V::Value, Fault> {
    visitor.visit_seq(Items(list.into_iter().enumerate()))
}

struct Items(std::iter::Enumerate<std::vec::IntoIter<Value>>);

impl<'de> SeqAccess<'de> for Items {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Fault> {
        let Some((index, item)) = self.0.next() else {
            return Ok(None);
        };
        let read = seed.deserialize(Node::new(item));
        read.map(Some)
            .map_err(|fault| fault.inside(Step::Item(index)))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.0.len())
    }
}

/// The members of a record, under their names in Rust.
struct Members {
    members: std::vec::IntoIter<(&'static str, Value)>,
    value: Option<(&'static str, Value)>,
}

impl<'de> MapAccess<'de> for Members {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Fault> {
        let Some((field, value)) = self.members.next() else {
            return Ok(None);
        };
        self.value = Some((field, value));
        let name: StrDeserializer<'_, Fault> = field.into_deserializer();
        seed.deserialize(name).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        let Some((field, value)) = self.value.take() else {
            return Err(Fault::new("has a value without a name"));
        };
        seed.deserialize(Node {
            value,
            member: true,
        })
        .map_err(|fault| fault.inside(Step::Member(json_name(field))))
    }
}

/// A case of a variant, with its value if it has one.
struct Case {
    variant: &'static str,
    value: Option<Value>,
}

impl Case {
    fn value(self) -> Result<(Node, Step), Fault> {
        let name = json_name(self.variant);
        match self.value {
            Some(value) => Ok((Node::new(value), Step::Member(name))),
            None => Err(Fault::new(format!(
                "must have a value: {{\"{name}\": …}}, not a plain string"
            ))),
        }
    }
}

impl<'de> EnumAccess<'de> for Case {
    type Error = Fault;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Fault> {
        let name: StrDeserializer<'_, Fault> = self.variant.into_deserializer();
        Ok((seed.deserialize(name)?, self))
    }
}

impl<'de> VariantAccess<'de> for Case {
    type Error = Fault;

    fn unit_variant(self) -> Result<(), Fault> {
        match self.value {
            None => Ok(()),
            Some(_) => Err(Fault::new(format!(
                "must be the plain string \"{}\", which takes no value",
                json_name(self.variant)
            ))),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Fault> {
        let (node, step) = self.value()?;
        seed.deserialize(node).map_err(|fault| fault.inside(step))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _len: usize, visitor: V) -> Result<V::Value, Fault> {
        let (node, step) = self.value()?;
        node.deserialize_seq(visitor)
            .map_err(|fault| fault.inside(step))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        let (node, step) = self.value()?;
        node.deserialize_struct("", fields, visitor)
            .map_err(|fault| fault.inside(step))
    }
}
