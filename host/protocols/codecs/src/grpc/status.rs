//! Encodes and decodes gRPC status trailers, with the codes of `kgents_types::error_codes`.
//! Source: gRPC over HTTP/2, "Responses".

use std::fmt::Write;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::{HeaderMap, HeaderName, HeaderValue};
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind, Payload};

use crate::error_body;
use crate::protobuf::{Status, code_of_name};

/// The trailer with the status code; 0 is success.
pub const STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// The trailer with the error message.
pub const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
/// The trailer with the encoded google.rpc.Status.
pub const DETAILS: HeaderName = HeaderName::from_static("grpc-status-details-bin");

/// The size limit of the google.rpc.Status. Clients accept 8 KiB of headers in total.
const DETAILS_BYTES_MAX: usize = 4096;
/// The length limit of the message, for the same reason.
const MESSAGE_CHARS_MAX: usize = 500;

/// The base64 of binary headers: written without padding, read with or without.
const BINARY: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Encodes the trailers that end a call.
#[must_use]
pub fn trailers(result: Result<(), &Failure>) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(3);
    let Err(failure) = result else {
        trailers.insert(STATUS, HeaderValue::from_static("0"));
        return trailers;
    };
    let status = status(failure);
    trailers.insert(STATUS, HeaderValue::from(status.code));
    if let Ok(message) = HeaderValue::try_from(escaped(&status.message)) {
        trailers.insert(MESSAGE, message);
    }
    let mut packed = status.pack();
    if packed.len() > DETAILS_BYTES_MAX {
        // Drop the agent's details, the hint and most metadata, so that the reason and the event fit.
        let mut plain = failure.clone();
        plain
            .agent_error
            .iter_mut()
            .for_each(|error| error.data = None);
        plain.hint = None;
        let origin = failure
            .origin()
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        plain.metadata = origin.collect();
        packed = self::status(&plain).pack();
    }
    if let Ok(details) = HeaderValue::try_from(BINARY.encode(packed)) {
        trailers.insert(DETAILS, details);
    }
    trailers
}

fn status(failure: &Failure) -> Status {
    let code = match failure.kind {
        // gRPC's own code for an unsupported method, content type or compression.
        FailureKind::UnknownMethod | FailureKind::MediaType => code_of_name("UNIMPLEMENTED"),
        _ => code_of_name(failure.codes().rpc_name),
    };
    Status {
        code,
        message: clip(&failure.message, MESSAGE_CHARS_MAX),
        details: error_body::details(failure),
    }
}

/// Parses the status from trailers; `None` if they have none. Invalid details are ignored.
#[must_use]
pub fn ended(headers: &HeaderMap) -> Option<Status> {
    let code = headers
        .get(STATUS)?
        .to_str()
        .ok()?
        .trim()
        .parse()
        .unwrap_or(2);
    let details = headers
        .get(DETAILS)
        .and_then(|value| BINARY.decode(value.as_bytes()).ok())
        .and_then(|bytes| Status::unpack(&bytes).ok());
    let message = headers
        .get(MESSAGE)
        .map(|value| unescaped(value.as_bytes()));
    Some(Status {
        code,
        message: message.unwrap_or_default(),
        details: details.map_or_else(|| Payload::of::<[u8; 0]>(&[]), |status| status.details),
    })
}

/// Percent-encodes `%` and everything except printable ASCII.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if matches!(byte, b' '..=b'~') && byte != b'%' {
            escaped.push(char::from(byte));
        } else {
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}

/// Percent-decodes, leaving invalid escapes as they are.
fn unescaped(mut text: &[u8]) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    while let Some((first, rest)) = text.split_first() {
        text = rest;
        let digits = rest
            .get(..2)
            .and_then(|digits| std::str::from_utf8(digits).ok());
        let escape = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match escape.filter(|_| *first == b'%') {
            Some(byte) => {
                bytes.push(byte);
                text = rest.get(2..).unwrap_or_default();
            }
            None => bytes.push(*first),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_failure_gets_the_codes_of_its_kind() {
        let failure = Failure::new(FailureKind::TaskNotFound, "no task `ä` is\nhere").hint("look");
        let trailers = trailers(Err(&failure));
        assert_eq!(trailers[STATUS], "5");
        assert_eq!(trailers[MESSAGE], "no task `%C3%A4` is%EF%BF%BDhere");
        let status = ended(&trailers).unwrap();
        let details = std::str::from_utf8(status.details.as_bytes()).unwrap();
        assert!(
            details.contains(r#""reason":"TASK_NOT_FOUND","domain":"a2a-protocol.org""#),
            "{details}"
        );
        assert!(details.contains(r#""hint":"look""#), "{details}");
        let unknown = Failure::new(FailureKind::UnknownMethod, "x");
        assert_eq!(super::trailers(Err(&unknown))[STATUS], "12");
    }

    #[test]
    fn oversized_details_are_omitted() {
        let mut failure = Failure::new(FailureKind::Agent, "x".repeat(9000)).hint("y".repeat(9000));
        let data = Payload::of(&[serde_json::json!({ "@type": "a", "b": "z".repeat(9000) })]);
        failure.agent_error = Some(Box::new(kgents_types::AgentError {
            code: -32001,
            data: Some(data),
        }));
        let trailers = trailers(Err(&failure));
        let bytes: usize = trailers.values().map(HeaderValue::len).sum();
        assert!(bytes < 7000, "{bytes}");
        let status = ended(&trailers).unwrap();
        let details = std::str::from_utf8(status.details.as_bytes()).unwrap();
        assert!(details.contains("TASK_NOT_FOUND"), "{details}");
    }

    #[test]
    fn only_the_status_trailer_is_required() {
        assert_eq!(ended(&HeaderMap::new()), None);
        let invalid = HeaderMap::from_iter([
            (STATUS, HeaderValue::from_static("x")),
            (DETAILS, HeaderValue::from_static("?")),
            (MESSAGE, HeaderValue::from_static("100% of %zz%41")),
        ]);
        let status = ended(&invalid).unwrap();
        assert_eq!((status.code, status.message.as_str()), (2, "100% of %zzA"));
        assert_eq!(status.details.as_bytes().as_ref(), b"[]");
    }

    proptest! {
        #[test]
        fn every_message_round_trips(text in "\\PC{0,40}") {
            prop_assert_eq!(unescaped(escaped(&text).as_bytes()), text);
        }
    }
}
