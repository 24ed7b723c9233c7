//! JSON to protobuf.

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use kgents_types::json::{self, Entries};
use serde_json::value::RawValue;

use super::schema::{Field, Kind, Message, Shape, nested, number_of};
use super::value::{pack_struct, pack_value};
use super::wire::{Records, Writer};
use super::{CodecError, FIELDS_MEMBER, FieldPath, MEMBERS_FIELD};
use crate::Timestamp;

/// ProtoJSON accepts base64 with or without padding.
const LENIENT: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const BASE64: GeneralPurpose = GeneralPurpose::new(&STANDARD, LENIENT);
const BASE64_URL: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, LENIENT);

/// Encodes JSON as a protobuf message of the given type. An error names the invalid member.
pub fn pack(message: &Message, text: &[u8]) -> Result<Vec<u8>, CodecError> {
    // A protobuf string is UTF-8, which has no surrogates.
    let text = json::well_formed(text);
    let text = json::text(&text).map_err(|_| FieldPath::TOP.error("is not valid JSON"))?;
    let raw: &RawValue =
        serde_json::from_str(text).map_err(|_| FieldPath::TOP.error("is not valid JSON"))?;
    let mut writer = Writer::default();
    members(message, raw, &mut writer, &FieldPath::TOP)?;
    Ok(writer.finish())
}

fn members(
    message: &Message,
    raw: &RawValue,
    writer: &mut Writer,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    let entries: Entries<'_> =
        serde_json::from_str(raw.get()).map_err(|_| at.error("must be an object"))?;
    let mut seen = vec![false; message.fields.len()];
    let mut groups: Vec<usize> = Vec::new();
    let mut unknown = String::new();
    for (name, value) in &entries.0 {
        if name == FIELDS_MEMBER {
            restore_unknown_fields(message, value, writer, at)?;
            continue;
        }
        let is_written = match message.by_name(name) {
            Some((_, field)) if json::is_null(value) && field.kind != Kind::Value => continue,
            Some((index, field)) => {
                let here = at.field(&field.json);
                if seen
                    .get_mut(index)
                    .is_some_and(|seen| std::mem::replace(seen, true))
                {
                    return Err(here.error("is given twice"));
                }
                if field.group.is_some_and(|group| groups.contains(&group)) {
                    return Err(here.error("conflicts with another field of the same oneof"));
                }
                groups.extend(field.group);
                member(field, value, writer, &here)?
            }
            None => false,
        };
        if !is_written {
            if !unknown.is_empty() {
                unknown.push(',');
            }
            unknown.push_str(&serde_json::Value::from(&**name).to_string());
            unknown.push(':');
            unknown.push_str(value.get());
        }
    }
    if !unknown.is_empty() {
        writer.delimited(MEMBERS_FIELD, unknown.as_bytes());
    }
    Ok(())
}

/// Restores the protobuf fields in [`FIELDS_MEMBER`]. Known fields are skipped, so that they cannot
/// override the JSON members that the mesh authorized.
fn restore_unknown_fields(
    message: &Message,
    raw: &RawValue,
    writer: &mut Writer,
    at: &FieldPath<'_>,
) -> Result<(), CodecError> {
    let invalid = || {
        at.field(FIELDS_MEMBER)
            .error("does not contain valid protobuf fields")
    };
    let fields = json::string(raw).and_then(|text| BASE64.decode(text.as_bytes()).ok());
    for record in Records::new(&fields.ok_or_else(invalid)?) {
        let record = record.map_err(|()| invalid())?;
        if record.number != MEMBERS_FIELD && message.by_number(record.number).is_none() {
            writer.raw(record.raw);
        }
    }
    Ok(())
}

/// Writes one field. Returns `false` if protobuf cannot represent the value.
fn member(
    field: &Field,
    raw: &RawValue,
    writer: &mut Writer,
    at: &FieldPath<'_>,
) -> Result<bool, CodecError> {
    match field.shape {
        Shape::One => return single_value(field.kind, field.number, raw, writer, at),
        Shape::Many => {
            let elements: Vec<&RawValue> =
                serde_json::from_str(raw.get()).map_err(|_| at.error("must be an array"))?;
            for element in elements {
                if !single_value(field.kind, field.number, element, writer, at)? {
                    return Err(at.error("has an element that protobuf cannot represent"));
                }
            }
        }
        Shape::Map => {
            let entries: Entries<'_> =
                serde_json::from_str(raw.get()).map_err(|_| at.error("must be an object"))?;
            for (name, value) in &entries.0 {
                let entry = writer.begin(field.number);
                writer.delimited(1, name.as_bytes());
                let here = at.field(name).deeper()?;
                if !single_value(field.kind, 2, value, writer, &here)? {
                    return Err(here.error("cannot be represented in protobuf"));
                }
                writer.end(entry);
            }
        }
    }
    Ok(true)
}

fn single_value(
    kind: Kind,
    number: u32,
    raw: &RawValue,
    writer: &mut Writer,
    at: &FieldPath<'_>,
) -> Result<bool, CodecError> {
    let text = || json::string(raw).ok_or_else(|| at.error("must be a string"));
    match kind {
        Kind::Text => writer.delimited(number, text()?.as_bytes()),
        Kind::Bytes => {
            let text = text()?;
            let engine = if text.contains(['-', '_']) {
                BASE64_URL
            } else {
                BASE64
            };
            let bytes = engine
                .decode(text.as_bytes())
                .map_err(|_| at.error("must be base64"))?;
            writer.delimited(number, &bytes);
        }
        Kind::Bool => match raw.get() {
            "true" => writer.varint(number, 1),
            "false" => writer.varint(number, 0),
            _ => return Err(at.error("must be true or false")),
        },
        Kind::Int32 => writer.varint(number, int32(raw, at)?),
        Kind::Enum(index) if raw.get().starts_with('"') => match number_of(index, &text()?) {
            Some(value) => writer.varint(number, i64::from(value) as u64),
            None => return Ok(false),
        },
        Kind::Enum(_) => writer.varint(number, int32(raw, at)?),
        Kind::Message(index) => {
            let message = nested(index).ok_or_else(|| at.error("is unknown"))?;
            let open = writer.begin(number);
            members(message, raw, writer, &at.deeper()?)?;
            writer.end(open);
        }
        Kind::Struct => pack_struct(raw, number, writer, at)?,
        Kind::Value => pack_value(raw, number, writer, at)?,
        Kind::Timestamp => {
            let Some(timestamp) = Timestamp::read(&text()?) else {
                return Ok(false);
            };
            let open = writer.begin(number);
            writer.varint(1, timestamp.seconds as u64);
            writer.varint(2, i64::from(timestamp.nanos) as u64);
            writer.end(open);
        }
    }
    Ok(true)
}

/// Reads an int32 as a varint. ProtoJSON also allows a string, and a zero fraction.
fn int32(raw: &RawValue, at: &FieldPath<'_>) -> Result<u64, CodecError> {
    let text = json::string(raw).unwrap_or_else(|| raw.get().into());
    let exact = text.parse::<i32>().ok();
    let number = exact.map(i64::from).or_else(|| {
        let number = text.parse::<f64>().ok()?;
        let fits =
            number.fract() == 0.0 && (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&number);
        fits.then_some(number as i64)
    });
    let number = number.ok_or_else(|| at.error("must be a 32-bit integer"))?;
    Ok(number as u64)
}
