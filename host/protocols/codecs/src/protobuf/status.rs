//! Encodes and decodes google.rpc.Status. Two detail types are converted field by field; others
//! are kept as opaque bytes. Source: google/rpc/status.proto, code.proto; ProtoJSON for Any.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kgents_types::Payload;
use kgents_types::json::{Entries, string};
use serde_json::value::RawValue;

use super::schema::message;
use super::unpack::{self, Object, json};
use super::value::{pack_struct, unpack_struct};
use super::wire::{Records, Wire, Writer, malformed};
use super::{CodecError, FieldPath};

/// The prefix of type URLs.
const GOOGLE: &str = "type.googleapis.com/";
/// The type used for a detail without a known protobuf type.
const STRUCT: &str = "google.protobuf.Struct";

/// The codes by their numbers.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// Returns the number of a google.rpc code name; that of `UNKNOWN` if there is none.
#[must_use]
pub fn code_of_name(name: &str) -> u32 {
    let found = CODES.iter().position(|known| *known == name);
    found.and_then(|code| u32::try_from(code).ok()).unwrap_or(2)
}

/// Returns the name of a google.rpc code; `UNKNOWN` if there is none.
#[must_use]
pub fn name_of_code(code: u32) -> &'static str {
    let found = usize::try_from(code).ok().and_then(|code| CODES.get(code));
    found.copied().unwrap_or("UNKNOWN")
}

/// A google.rpc.Status.
#[derive(Clone, Debug, PartialEq)]
pub struct Status {
    /// Number of a google.rpc code.
    pub code: u32,
    /// A human-readable message.
    pub message: String,
    /// An array of objects with `@type`.
    pub details: Payload,
}

impl Status {
    /// Decodes a google.rpc.Status.
    pub fn unpack(bytes: &[u8]) -> Result<Self, CodecError> {
        let at = &FieldPath::TOP;
        let mut code = 0;
        let mut text = "";
        let mut details = vec![b'['];
        for record in Records::new(bytes) {
            let record = record.map_err(|()| malformed(at))?;
            match (record.number, record.value) {
                (1, Wire::Varint(value)) => code = u32::try_from(value).unwrap_or(2),
                (2, Wire::Delimited(value)) => {
                    text =
                        std::str::from_utf8(value).map_err(|_| at.error("is not valid UTF-8"))?;
                }
                (3, Wire::Delimited(any)) => {
                    if details.len() > 1 {
                        details.push(b',');
                    }
                    unpack_any(any, &mut details, at)?;
                }
                _ => {}
            }
        }
        details.push(b']');
        Ok(Self {
            code,
            message: text.to_owned(),
            details: Payload::trusted(Bytes::from(details)),
        })
    }

    /// Encodes the status. A detail that is not an object is omitted.
    #[must_use]
    pub fn pack(&self) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.varint(1, self.code.into());
        writer.delimited(2, self.message.as_bytes());
        let details: Vec<&RawValue> =
            serde_json::from_slice(self.details.as_bytes()).unwrap_or_default();
        for detail in details {
            if let Some((kind, value)) = pack_any(detail) {
                let any = writer.begin(3);
                writer.delimited(1, kind.as_bytes());
                writer.delimited(2, &value);
                writer.end(any);
            }
        }
        writer.finish()
    }
}

fn unpack_any(any: &[u8], out: &mut Vec<u8>, at: &FieldPath<'_>) -> Result<(), CodecError> {
    let mut kind: &[u8] = &[];
    let mut value: &[u8] = &[];
    for record in Records::new(any) {
        match record.map_err(|()| malformed(at))? {
            record if record.number == 1 => kind = delimited(record.value),
            record if record.number == 2 => value = delimited(record.value),
            _ => {}
        }
    }
    let kind = std::str::from_utf8(kind).map_err(|_| at.error("has a detail without a type"))?;
    let name = kind.rsplit('/').next().unwrap_or_default();
    let known = name.strip_prefix("google.rpc.").and_then(message);
    if name == STRUCT {
        let mut object = Vec::new();
        unpack_struct(value, &mut object, at)?;
        // A Struct written by `pack_any` contains the detail's original `@type`.
        if kind_of(&object).is_some() {
            out.extend_from_slice(&object);
            return Ok(());
        }
    }
    let mut object = Object::begin(out);
    json(kind, object.member("@type"));
    match known.map(|message| unpack::unpack(message, value)) {
        Some(Ok(payload)) => {
            let entries: Entries<'_> =
                serde_json::from_slice(payload.as_bytes()).map_err(|_| malformed(at))?;
            for (name, value) in &entries.0 {
                object
                    .member(name)
                    .extend_from_slice(value.get().as_bytes());
            }
        }
        _ if name == STRUCT => unpack_struct(value, object.member("value"), at)?,
        _ => json(&STANDARD.encode(value), object.member("value")),
    }
    object.end();
    Ok(())
}

fn delimited<'a>(value: Wire<'a>) -> &'a [u8] {
    match value {
        Wire::Delimited(bytes) => bytes,
        _ => &[],
    }
}

/// The `@type` of a detail.
fn kind_of(detail: &[u8]) -> Option<String> {
    let entries: Entries<'_> = serde_json::from_slice(detail).ok()?;
    let (_, kind) = entries.0.iter().find(|(name, _)| name == "@type")?;
    string(kind).map(std::borrow::Cow::into_owned)
}

/// Encodes a detail as the type URL and value of a `google.protobuf.Any`.
fn pack_any(detail: &RawValue) -> Option<(String, Vec<u8>)> {
    let entries: Entries<'_> = serde_json::from_str(detail.get()).ok()?;
    let kind = kind_of(detail.get().as_bytes()).unwrap_or_default();
    let name = kind.rsplit('/').next().unwrap_or_default();
    let members: Vec<_> = entries
        .0
        .iter()
        .filter(|(name, _)| name != "@type")
        .collect();
    if let Some(message) = name.strip_prefix("google.rpc.").and_then(message) {
        let mut object = Vec::new();
        let mut written = Object::begin(&mut object);
        for (name, value) in &members {
            written
                .member(name)
                .extend_from_slice(value.get().as_bytes());
        }
        written.end();
        if let Ok(value) = super::pack(message, &object) {
            return Some((kind, value));
        }
    }
    if let [(name, value)] = members.as_slice()
        && name == "value"
        && let Some(Ok(value)) = string(value).map(|text| STANDARD.decode(text.as_bytes()))
    {
        return Some((kind, value));
    }
    // Write the Struct as a field of a temporary message, then take the field's value.
    let mut writer = Writer::default();
    pack_struct(detail, 1, &mut writer, &FieldPath::TOP).ok()?;
    let written = writer.finish();
    let record = Records::new(&written).next()?.ok()?;
    Some((
        format!("{GOOGLE}{STRUCT}"),
        delimited(record.value).to_vec(),
    ))
}
