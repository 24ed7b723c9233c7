//! JSON to protobuf.

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use kgents_types::json::{self, Entries};
use serde_json::value::RawValue;

use super::schema::{Field, Kind, Message, Shape, nested, number_of};
use super::value::{pack_struct, pack_value};
use super::wire::{Records, Writer};
use super::{CodecError, FIELDS_MEMBER, MEMBERS_FIELD, Place};
use crate::timestamp::Timestamp;

/// Padded or not, as ProtoJSON takes it.
const LENIENT: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const PLAIN: GeneralPurpose = GeneralPurpose::new(&STANDARD, LENIENT);
const FOR_URLS: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, LENIENT);

/// The message that some JSON is.
///
/// # Errors
/// What is no JSON of this message, with the member named.
pub fn pack(message: &Message, text: &[u8]) -> Result<Vec<u8>, CodecError> {
    let text = json::text(text).map_err(|_| Place::TOP.broken("is not valid JSON"))?;
    let raw: &RawValue =
        serde_json::from_str(text).map_err(|_| Place::TOP.broken("is not valid JSON"))?;
    let mut writer = Writer::default();
    members(message, raw, &mut writer, &Place::TOP)?;
    Ok(writer.finish())
}

fn members(
    message: &Message,
    raw: &RawValue,
    writer: &mut Writer,
    at: &Place<'_>,
) -> Result<(), CodecError> {
    let entries: Entries<'_> =
        serde_json::from_str(raw.get()).map_err(|_| at.broken("must be an object"))?;
    let mut seen = vec![false; message.fields.len()];
    let mut groups: Vec<usize> = Vec::new();
    let mut foreign = String::new();
    for (name, value) in &entries.0 {
        if name == FIELDS_MEMBER {
            returned(message, value, writer, at)?;
            continue;
        }
        let is_held = match message.by_name(name) {
            Some((_, field)) if json::is_null(value) && field.kind != Kind::Value => continue,
            Some((index, field)) => {
                let here = at.field(&field.json);
                if seen
                    .get_mut(index)
                    .is_some_and(|seen| std::mem::replace(seen, true))
                {
                    return Err(here.broken("is given twice"));
                }
                if field.group.is_some_and(|group| groups.contains(&group)) {
                    return Err(here.broken("conflicts with another field of the same oneof"));
                }
                groups.extend(field.group);
                member(field, value, writer, &here)?
            }
            None => false,
        };
        if !is_held {
            if !foreign.is_empty() {
                foreign.push(',');
            }
            foreign.push_str(&serde_json::Value::from(&**name).to_string());
            foreign.push(':');
            foreign.push_str(value.get());
        }
    }
    if !foreign.is_empty() {
        writer.long(MEMBERS_FIELD, foreign.as_bytes());
    }
    Ok(())
}

/// Fields that came from protobuf once, but for those that the schema knows: they
/// have members of their own, and those were judged.
fn returned(
    message: &Message,
    raw: &RawValue,
    writer: &mut Writer,
    at: &Place<'_>,
) -> Result<(), CodecError> {
    let odd = || {
        at.field(FIELDS_MEMBER)
            .broken("does not contain valid protobuf fields")
    };
    let fields = json::string(raw).and_then(|text| PLAIN.decode(text.as_bytes()).ok());
    for record in Records::new(&fields.ok_or_else(odd)?) {
        let record = record.map_err(|()| odd())?;
        if record.number != MEMBERS_FIELD && message.by_number(record.number).is_none() {
            writer.raw(record.raw);
        }
    }
    Ok(())
}

/// Whether protobuf could hold the value.
fn member(
    field: &Field,
    raw: &RawValue,
    writer: &mut Writer,
    at: &Place<'_>,
) -> Result<bool, CodecError> {
    match field.shape {
        Shape::One => return one(field.kind, field.number, raw, writer, at),
        Shape::Many => {
            let elements: Vec<&RawValue> =
                serde_json::from_str(raw.get()).map_err(|_| at.broken("must be an array"))?;
            for element in elements {
                if !one(field.kind, field.number, element, writer, at)? {
                    return Err(at.broken("has an element that protobuf cannot represent"));
                }
            }
        }
        Shape::Map => {
            let entries: Entries<'_> =
                serde_json::from_str(raw.get()).map_err(|_| at.broken("must be an object"))?;
            for (name, value) in &entries.0 {
                let entry = writer.begin(field.number);
                writer.long(1, name.as_bytes());
                let here = at.field(name).deeper()?;
                if !one(field.kind, 2, value, writer, &here)? {
                    return Err(here.broken("cannot be represented in protobuf"));
                }
                writer.end(entry);
            }
        }
    }
    Ok(true)
}

fn one(
    kind: Kind,
    number: u32,
    raw: &RawValue,
    writer: &mut Writer,
    at: &Place<'_>,
) -> Result<bool, CodecError> {
    let text = || json::string(raw).ok_or_else(|| at.broken("must be a string"));
    match kind {
        Kind::Text => writer.long(number, text()?.as_bytes()),
        Kind::Bytes => {
            let text = text()?;
            let engine = if text.contains(['-', '_']) {
                FOR_URLS
            } else {
                PLAIN
            };
            let bytes = engine
                .decode(text.as_bytes())
                .map_err(|_| at.broken("must be base64"))?;
            writer.long(number, &bytes);
        }
        Kind::Bool => match raw.get() {
            "true" => writer.varint(number, 1),
            "false" => writer.varint(number, 0),
            _ => return Err(at.broken("must be true or false")),
        },
        Kind::Int32 => writer.varint(number, int32(raw, at)?),
        Kind::Enum(index) if raw.get().starts_with('"') => match number_of(index, &text()?) {
            Some(value) => writer.varint(number, i64::from(value) as u64),
            None => return Ok(false),
        },
        Kind::Enum(_) => writer.varint(number, int32(raw, at)?),
        Kind::Message(index) => {
            let message = nested(index).ok_or_else(|| at.broken("is unknown"))?;
            let begun = writer.begin(number);
            members(message, raw, writer, &at.deeper()?)?;
            writer.end(begun);
        }
        Kind::Struct => pack_struct(raw, number, writer, at)?,
        Kind::Value => pack_value(raw, number, writer, at)?,
        Kind::Timestamp => {
            let Some(moment) = Timestamp::read(&text()?) else {
                return Ok(false);
            };
            let begun = writer.begin(number);
            writer.varint(1, moment.seconds as u64);
            writer.varint(2, i64::from(moment.nanos) as u64);
            writer.end(begun);
        }
    }
    Ok(true)
}

/// A whole number of 32 bits, or the same as text, as a varint; a fraction of
/// nothing is none. Source: ProtoJSON.
fn int32(raw: &RawValue, at: &Place<'_>) -> Result<u64, CodecError> {
    let text = json::string(raw).unwrap_or_else(|| raw.get().into());
    let exact = text.parse::<i32>().ok();
    let number = exact.map(i64::from).or_else(|| {
        let number = text.parse::<f64>().ok()?;
        let fits =
            number.fract() == 0.0 && (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&number);
        fits.then_some(number as i64)
    });
    let number = number.ok_or_else(|| at.broken("must be a 32-bit integer"))?;
    Ok(number as u64)
}
