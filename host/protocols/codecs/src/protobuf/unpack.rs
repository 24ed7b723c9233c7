//! Protobuf to JSON. A duplicate field or a wrong wire type is rejected: parsers disagree about
//! them, and the agent receives the original bytes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kgents_types::Payload;
use kgents_types::json::{self, Entries};
use serde::Serialize;

use super::schema::{Field, Kind, Message, Shape, name_of, nested};
use super::value::{entry_of, unpack_struct, unpack_value};
use super::wire::{Record, Records, Wire, malformed};
use super::{CodecError, FIELDS_MEMBER, FieldPath, MEMBERS_FIELD};
use crate::Timestamp;

/// Decodes a protobuf message to ProtoJSON. Required fields are written even if empty, as A2A
/// demands. An error names the invalid field.
pub fn unpack(message: &Message, bytes: &[u8]) -> Result<Payload, CodecError> {
    let mut out = Vec::with_capacity(bytes.len() * 2);
    object(message, bytes, &mut out, &FieldPath::TOP)?;
    Ok(Payload::trusted(Bytes::from(out)))
}

/// Writes a JSON object member by member.
pub(super) struct Object<'o> {
    out: &'o mut Vec<u8>,
    is_empty: bool,
}

impl<'o> Object<'o> {
    pub(super) fn begin(out: &'o mut Vec<u8>) -> Self {
        out.push(b'{');
        Self {
            out,
            is_empty: true,
        }
    }

    /// Begins a member; its value is to be written next.
    pub(super) fn member(&mut self, name: &str) -> &mut Vec<u8> {
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
        json(name, self.out);
        self.out.push(b':');
        self.out
    }

    pub(super) fn end(self) {
        self.out.push(b'}');
    }
}

/// Writes a scalar as JSON. Cannot fail for strings, numbers and booleans written to memory.
pub(super) fn json<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) {
    let _ = serde_json::to_writer(out, value);
}

pub(super) fn text(bytes: &[u8], out: &mut Vec<u8>, at: &FieldPath<'_>) -> Result<(), CodecError> {
    let text = std::str::from_utf8(bytes).map_err(|_| at.error("is not UTF-8"))?;
    json(text, out);
    Ok(())
}

/// The parts of a message that the schema does not know.
#[derive(Default)]
struct Unknown<'a> {
    fields: Vec<u8>,
    members: Option<&'a [u8]>,
}

fn object(
    message: &Message,
    bytes: &[u8],
    out: &mut Vec<u8>,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    let unknown = check(message, bytes, at)?;
    let mut object = Object::begin(out);
    for field in &message.fields {
        member(field, bytes, &mut object, &at.field(&field.json))?;
    }
    if let Some(members) = unknown.members {
        restore_unknown_members(message, bytes, members, &mut object, at)?;
    }
    if !unknown.fields.is_empty() {
        let fields = STANDARD.encode(unknown.fields);
        json(&fields, object.member(FIELDS_MEMBER));
    }
    object.end();
    Ok(())
}

/// Validates all records of a message, so that later passes can ignore errors.
fn check<'a>(
    message: &Message,
    bytes: &'a [u8],
    at: &FieldPath<'_>,
) -> Result<Unknown<'a>, CodecError> {
    let mut unknown = Unknown::default();
    let mut seen = vec![false; message.fields.len()];
    let mut groups: Vec<usize> = Vec::new();
    for record in Records::new(bytes) {
        let record = record.map_err(|()| malformed(at))?;
        let Some((index, field)) = message.by_number(record.number) else {
            match (record.number, record.value) {
                (MEMBERS_FIELD, Wire::Delimited(members)) if unknown.members.is_none() => {
                    unknown.members = Some(members);
                }
                _ => unknown.fields.extend_from_slice(record.raw),
            }
            continue;
        };
        let here = at.field(&field.json);
        let is_delimited = !matches!(field.kind, Kind::Bool | Kind::Int32 | Kind::Enum(_))
            || field.shape != Shape::One;
        if !matches!(
            (is_delimited, record.value),
            (true, Wire::Delimited(_)) | (false, Wire::Varint(_))
        ) {
            return Err(here.error("has a different type than A2A specifies"));
        }
        let is_seen = seen
            .get_mut(index)
            .is_some_and(|seen| std::mem::replace(seen, true));
        if is_seen && field.shape == Shape::One {
            return Err(here.error("is given twice"));
        }
        if let Some(group) = field.group {
            if groups.contains(&group) {
                return Err(here.error("conflicts with another field of the same oneof"));
            }
            groups.push(group);
        }
    }
    Ok(unknown)
}

fn records<'a>(bytes: &'a [u8], field: &Field) -> impl Iterator<Item = Record<'a>> + use<'a> {
    let number = field.number;
    Records::new(bytes)
        .flatten()
        .filter(move |record| record.number == number)
}

fn member(
    field: &Field,
    bytes: &[u8],
    object: &mut Object<'_>,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    let mut found = records(bytes, field).peekable();
    match field.shape {
        Shape::One => match found
            .next()
            .filter(|record| field.presence || !is_default(record.value))
        {
            Some(record) => single_value(field.kind, record.value, object.member(&field.json), at)?,
            None if field.required => match field.kind {
                Kind::Text => json("", object.member(&field.json)),
                Kind::Int32 => json(&0, object.member(&field.json)),
                // Other types have no meaningful empty value.
                _ => {}
            },
            None => {}
        },
        _ if found.peek().is_none() && !field.required => {}
        Shape::Many => {
            let out = object.member(&field.json);
            out.push(b'[');
            for (index, record) in found.enumerate() {
                if index > 0 {
                    out.push(b',');
                }
                single_value(field.kind, record.value, out, at)?;
            }
            out.push(b']');
        }
        Shape::Map => {
            let mut map = Object::begin(object.member(&field.json));
            for record in found {
                let Wire::Delimited(entry) = record.value else {
                    continue;
                };
                let (name, value) = entry_of(entry, at)?;
                let value = value.unwrap_or(Wire::Delimited(&[]));
                single_value(
                    field.kind,
                    value,
                    map.member(name),
                    &at.field(name).deeper()?,
                )?;
            }
            map.end();
        }
    }
    Ok(())
}

fn is_default(value: Wire<'_>) -> bool {
    matches!(value, Wire::Varint(0) | Wire::Delimited([]))
}

fn single_value(
    kind: Kind,
    value: Wire<'_>,
    out: &mut Vec<u8>,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    match (kind, value) {
        (Kind::Text, Wire::Delimited(bytes)) => text(bytes, out, at)?,
        (Kind::Bytes, Wire::Delimited(bytes)) => json(&STANDARD.encode(bytes), out),
        (Kind::Bool, Wire::Varint(value)) => json(&(value != 0), out),
        // A negative int32 is a ten-byte varint; truncate it to 32 bits.
        (Kind::Int32, Wire::Varint(value)) => json(&(value as i32), out),
        (Kind::Enum(index), Wire::Varint(value)) => match name_of(index, value as i32) {
            Some(name) => json(name, out),
            None => json(&(value as i32), out),
        },
        (Kind::Message(index), Wire::Delimited(bytes)) => {
            let message = nested(index).ok_or_else(|| at.error("is unknown"))?;
            object(message, bytes, out, &at.deeper()?)?;
        }
        (Kind::Struct, Wire::Delimited(bytes)) => unpack_struct(bytes, out, &at.deeper()?)?,
        (Kind::Value, Wire::Delimited(bytes)) => unpack_value(bytes, out, &at.deeper()?)?,
        (Kind::Timestamp, Wire::Delimited(bytes)) => json(&timestamp(bytes, at)?, out),
        _ => return Err(at.error("has a different type than A2A specifies")),
    }
    Ok(())
}

fn timestamp(bytes: &[u8], at: &FieldPath<'_>) -> Result<String, CodecError> {
    let mut timestamp = Timestamp::default();
    for record in Records::new(bytes) {
        let record = record.map_err(|()| malformed(at))?;
        match (record.number, record.value) {
            (1, Wire::Varint(value)) => timestamp.seconds = value as i64,
            (2, Wire::Varint(value)) => timestamp.nanos = value as i32,
            _ => return Err(at.error("is not a valid timestamp")),
        }
    }
    timestamp
        .text()
        .ok_or_else(|| at.error("is not a timestamp in the years 1 to 9999"))
}

/// Restores the JSON members in [`MEMBERS_FIELD`]. A known member is accepted only for an enum or
/// timestamp that protobuf could not represent, so that it cannot override a real field.
fn restore_unknown_members(
    message: &Message,
    bytes: &[u8],
    members: &[u8],
    object: &mut Object<'_>,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    let invalid = || at.error(format!("has no valid JSON object in field {MEMBERS_FIELD}"));
    let text = [b"{", members, b"}"].concat();
    let text = json::text(&text).map_err(|_| invalid())?;
    let entries: Entries<'_> = serde_json::from_str(text).map_err(|_| invalid())?;
    for (name, value) in &entries.0 {
        let is_allowed = match message.by_name(name) {
            None => name != FIELDS_MEMBER,
            Some((_, field)) => {
                matches!(field.kind, Kind::Enum(_) | Kind::Timestamp)
                    && value.get().starts_with('"')
                    && records(bytes, field).next().is_none()
            }
        };
        if is_allowed {
            object
                .member(name)
                .extend_from_slice(value.get().as_bytes());
        }
    }
    Ok(())
}
