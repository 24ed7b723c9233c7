//! Converts google.protobuf.Struct and Value to and from JSON. Their numbers are doubles; integral
//! ones are written without a fraction. Source: struct.proto, ProtoJSON.

use std::fmt;

use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::unpack::{self, Object};
use super::wire::{Records, Wire, Writer, malformed};
use super::{CodecError, DEPTH_MAX, FieldPath};

/// `Struct.fields`, `ListValue.values`.
const ELEMENTS: u32 = 1;
/// The fields of an entry of a map.
const KEY: u32 = 1;
const VALUE: u32 = 2;
/// The members of `Value`.
const NULL: u32 = 1;
const NUMBER: u32 = 2;
const STRING: u32 = 3;
const BOOL: u32 = 4;
const STRUCT: u32 = 5;
const LIST: u32 = 6;
/// 2^53: below it, a double represents every integer exactly.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;

/// Writes a `Struct` as an object.
pub(crate) fn unpack_struct(
    bytes: &[u8],
    out: &mut Vec<u8>,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    let mut object = Object::begin(out);
    for record in Records::new(bytes) {
        let record = record.map_err(|()| malformed(at))?;
        let (ELEMENTS, Wire::Delimited(entry)) = (record.number, record.value) else {
            return Err(at.error("is not an object"));
        };
        let (name, value) = entry_of(entry, at)?;
        let here = at.field(name);
        let here = here.deeper()?.deeper()?;
        let Some(Wire::Delimited(value)) = value else {
            return Err(here.error("has no value"));
        };
        unpack_value(value, object.member(name), &here)?;
    }
    object.end();
    Ok(())
}

/// Writes a `Value` as JSON.
pub(crate) fn unpack_value(
    bytes: &[u8],
    out: &mut Vec<u8>,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    let mut records = Records::new(bytes);
    let record = records.next().ok_or_else(|| at.error("has no value"))?;
    let record = record.map_err(|()| malformed(at))?;
    if records.next().is_some() {
        return Err(at.error("has more than one value"));
    }
    match (record.number, record.value) {
        (NULL, Wire::Varint(_)) => out.extend_from_slice(b"null"),
        (NUMBER, Wire::Double(number)) => unpack_number(number, out, at)?,
        (STRING, Wire::Delimited(text)) => unpack::text(text, out, at)?,
        (BOOL, Wire::Varint(value)) => unpack::json(&(value != 0), out),
        (STRUCT, Wire::Delimited(value)) => unpack_struct(value, out, &at.deeper()?)?,
        (LIST, Wire::Delimited(values)) => {
            let here = at.deeper()?.deeper()?;
            out.push(b'[');
            for (index, record) in Records::new(values).enumerate() {
                let record = record.map_err(|()| malformed(at))?;
                let (ELEMENTS, Wire::Delimited(value)) = (record.number, record.value) else {
                    return Err(at.error("is not a list"));
                };
                if index > 0 {
                    out.push(b',');
                }
                unpack_value(value, out, &here)?;
            }
            out.push(b']');
        }
        _ => return Err(at.error("has a value of an unknown kind")),
    }
    Ok(())
}

fn unpack_number(number: f64, out: &mut Vec<u8>, at: &FieldPath<'_>) -> Result<(), CodecError> {
    let is_integer = number.fract() == 0.0 && number.abs() < EXACT_INTEGER_MAX;
    if !number.is_finite() {
        return Err(at.error("is a number that JSON cannot represent"));
    }
    if is_integer && !(number == 0.0 && number.is_sign_negative()) {
        unpack::json(&(number as i64), out);
    } else {
        unpack::json(&number, out);
    }
    Ok(())
}

/// Key and value of a map's entry.
pub(crate) fn entry_of<'a>(
    entry: &'a [u8],
    at: &FieldPath<'_>,
) -> Result<(&'a str, Option<Wire<'a>>), CodecError> {
    let mut name = None;
    let mut value = None;
    for record in Records::new(entry) {
        let record = record.map_err(|()| malformed(at))?;
        let is_duplicate = match (record.number, record.value) {
            (KEY, Wire::Delimited(text)) => {
                let text = std::str::from_utf8(text)
                    .map_err(|_| at.error("has a name that is not UTF-8"))?;
                name.replace(text).is_some()
            }
            (VALUE, found) => value.replace(found).is_some(),
            _ => return Err(at.error("has an invalid map entry")),
        };
        if is_duplicate {
            return Err(at.error("has an entry with two names or values"));
        }
    }
    Ok((name.unwrap_or_default(), value))
}

/// Writes an object as the `Struct` in field `number`.
pub(crate) fn pack_struct(
    raw: &RawValue,
    number: u32,
    writer: &mut Writer,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    if !raw.get().starts_with('{') {
        return Err(at.error("must be an object"));
    }
    let depth = at.deeper()?.depth;
    pack(
        raw,
        Json {
            writer,
            number,
            depth,
            is_struct: true,
        },
        at,
    )
}

/// Writes any JSON as the `Value` in field `number`.
pub(crate) fn pack_value(
    raw: &RawValue,
    number: u32,
    writer: &mut Writer,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    let depth = at.deeper()?.depth;
    pack(
        raw,
        Json {
            writer,
            number,
            depth,
            is_struct: false,
        },
        at,
    )
}

fn pack(raw: &RawValue, json: Json<'_>, at: &FieldPath<'_>) -> Result<(), CodecError> {
    let mut source = serde_json::Deserializer::from_str(raw.get());
    json.deserialize(&mut source)
        .map_err(|error| at.error(format!("cannot be sent as protobuf: {error}")))
}

/// Streams one JSON value into a protobuf field.
struct Json<'w> {
    writer: &'w mut Writer,
    number: u32,
    /// The nesting depth of the resulting message.
    depth: usize,
    /// Whether the field is a `Struct`, rather than a `Value` that contains one.
    is_struct: bool,
}

impl Json<'_> {
    fn scalar<E>(self, write: impl FnOnce(&mut Writer)) -> Result<(), E> {
        let open = self.writer.begin(self.number);
        write(self.writer);
        self.writer.end(open);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Json<'_> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'de>>(self, source: D) -> Result<(), D::Error> {
        if self.depth > DEPTH_MAX {
            return Err(D::Error::custom(format!(
                "nested deeper than {DEPTH_MAX} messages"
            )));
        }
        source.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Json<'_> {
    type Value = ();

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.scalar(|writer| writer.varint(NULL, 0))
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.scalar(|writer| writer.varint(BOOL, value.into()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.visit_f64(value as f64)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.visit_f64(value as f64)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.scalar(|writer| writer.double(NUMBER, value))
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        self.scalar(|writer| writer.delimited(STRING, value.as_bytes()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        let writer = self.writer;
        let depth = self.depth + 2;
        let outer = (writer.begin(self.number), writer.begin(LIST));
        while seq
            .next_element_seed(Json {
                writer,
                number: ELEMENTS,
                depth,
                is_struct: false,
            })?
            .is_some()
        {}
        writer.end(outer.1);
        writer.end(outer.0);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let writer = self.writer;
        let outer = writer.begin(self.number);
        let (inner, depth) = if self.is_struct {
            (None, self.depth + 2)
        } else {
            (Some(writer.begin(STRUCT)), self.depth + 3)
        };
        while let Some(name) = map.next_key::<String>()? {
            let entry = writer.begin(ELEMENTS);
            writer.delimited(KEY, name.as_bytes());
            map.next_value_seed(Json {
                writer,
                number: VALUE,
                depth,
                is_struct: false,
            })?;
            writer.end(entry);
        }
        if let Some(inner) = inner {
            writer.end(inner);
        }
        writer.end(outer);
        Ok(())
    }
}
