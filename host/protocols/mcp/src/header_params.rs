//! Headers that repeat body fields so that proxies can route on them. They must match the body.
//! Source: MCP 2026-07-28, "Request Metadata".

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::ask::{META, PROTOCOL_VERSION, name_member};
use crate::fault::{self, Fault};
use crate::object::{Object, Raw};

/// The revision of the request.
pub const VERSION: &str = "mcp-protocol-version";
/// Its method.
pub const METHOD: &str = "mcp-method";
/// Its target: a tool, prompt, resource or task.
pub const NAME: &str = "mcp-name";
/// The prefix of headers that mirror tool arguments.
pub const PARAM: &str = "mcp-param-";

/// The schema annotation that mirrors an argument in a header. Its value follows [`PARAM`] in the
/// header name.
pub const MARK: &str = "x-mcp-header";

const ENCODED: &str = "=?base64?";
const ENCODED_END: &str = "?=";

/// Returns a header's only value, if present.
///
/// # Errors
/// The header is repeated or is not text.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Fault> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err(mismatch(format!("duplicate header `{name}`")));
    }
    let text = value.to_str().map(str::trim_ascii);
    text.map(Some)
        .map_err(|_| mismatch(format!("the header `{name}` contains invalid characters")))
}

/// Checks the headers that every request has.
///
/// # Errors
/// `HeaderMismatch` if a header is missing or differs from the body.
pub fn check(headers: &HeaderMap, method: &str, params: &Object) -> Result<(), Fault> {
    match header(headers, METHOD)? {
        Some(received) if received == method => {}
        Some(received) => return Err(differs(METHOD, received, method)),
        None => return Err(mismatch(format!("the header `{METHOD}` is missing"))),
    }
    let name = name_member(method).and_then(|member| params.text(member));
    let Some(name) = name else {
        return Ok(());
    };
    let Some(received) = header(headers, NAME)? else {
        return Err(mismatch(format!("the header `{NAME}` is missing")));
    };
    match decoded(received) {
        Some(decoded) if decoded == name => Ok(()),
        Some(decoded) => Err(differs(NAME, &decoded, &name)),
        None => Err(mismatch(format!("the header `{NAME}` is not valid base64"))),
    }
}

/// The headers of a request.
#[must_use]
pub fn of(method: &str, params: &Object) -> Vec<(&'static str, String)> {
    let version = params.object(META).text(PROTOCOL_VERSION);
    let name = name_member(method).and_then(|member| params.text(member));
    let version = version.map(|version| (VERSION, version));
    let name = name.map(|name| (NAME, encoded(&name)));
    let method = (METHOD, encoded(method));
    version.into_iter().chain([method]).chain(name).collect()
}

/// Collects the `Mcp-Param-*` headers. A duplicate or non-text one is `HeaderMismatch`.
pub fn mirrored(headers: &HeaderMap) -> Result<Vec<(String, String)>, Fault> {
    let names = headers
        .keys()
        .filter(|name| name.as_str().starts_with(PARAM));
    let value = |name: &http::HeaderName| {
        let value = header(headers, name.as_str())?.unwrap_or_default();
        Ok((name.as_str().to_owned(), value.to_owned()))
    };
    names.map(value).collect()
}

/// Builds the headers for annotated arguments. Only strings, numbers and booleans get one.
#[must_use]
pub fn arguments(schema: &Object, args: &Object) -> Vec<(String, String)> {
    let wanted = annotated_headers(schema, args).into_iter();
    wanted
        .filter_map(|(header, value)| Some((header, encoded(&text(&value?)))))
        .collect()
}

/// Checks the received headers against the annotated arguments.
///
/// # Errors
/// `HeaderMismatch` if a header is missing or differs from the body.
pub fn check_arguments(
    schema: &Object,
    args: &Object,
    received: &[(String, String)],
) -> Result<(), Fault> {
    for (header, value) in annotated_headers(schema, args) {
        let received = received.iter().find(|(name, _)| *name == header);
        let received = match (received, &value) {
            (None, None) => continue,
            (None, Some(_)) => return Err(mismatch(format!("the header `{header}` is missing"))),
            (Some((_, received)), _) => decoded(received)
                .ok_or_else(|| mismatch(format!("the header `{header}` is not valid base64")))?,
        };
        if !value
            .as_deref()
            .is_some_and(|value| header_equals(&received, value))
        {
            let value = value.as_deref().map(text).unwrap_or_default();
            return Err(differs(&header, &received, &value));
        }
    }
    Ok(())
}

/// Maps each annotated header name to its argument's value, if present.
fn annotated_headers(schema: &Object, args: &Object) -> BTreeMap<String, Option<Raw>> {
    let mut headers = BTreeMap::new();
    // A schema that is too deeply nested to parse has no annotations.
    let schema = serde_json::to_value(schema).unwrap_or_default();
    mark(&schema, args, &mut headers);
    headers
}

fn mark(schema: &Value, args: &Object, headers: &mut BTreeMap<String, Option<Raw>>) {
    let properties = schema.get("properties").and_then(Value::as_object);
    for (name, property) in properties.into_iter().flatten() {
        if let Some(mark) = property.get(MARK).and_then(Value::as_str) {
            let value = args.get(name).filter(|value| is_mirrored(value));
            let header = format!("{PARAM}{}", mark.to_ascii_lowercase());
            headers.insert(header, value.map(ToOwned::to_owned));
        }
        if property.get("properties").is_some() {
            mark(property, &args.object(name), headers);
        }
    }
}

/// Whether a value is mirrored in a header. `null`, arrays and objects are not.
fn is_mirrored(value: &RawValue) -> bool {
    !value.get().starts_with(['n', '[', '{'])
}

/// Formats a value as header text.
fn text(value: &RawValue) -> String {
    let text = serde_json::from_str(value.get());
    text.unwrap_or_else(|_| value.get().to_owned())
}

/// Whether a header equals this value. Numbers are compared numerically.
fn header_equals(received: &str, value: &RawValue) -> bool {
    let number = |text: &str| text.parse::<f64>().ok();
    match number(value.get()) {
        Some(value) => number(received) == Some(value),
        None => received == text(value),
    }
}

/// Decodes a header value. Returns `None` for invalid base64.
#[must_use]
pub fn decoded(value: &str) -> Option<String> {
    let inner = value
        .strip_prefix(ENCODED)
        .and_then(|rest| rest.strip_suffix(ENCODED_END));
    match inner {
        Some(inner) => String::from_utf8(STANDARD.decode(inner).ok()?).ok(),
        None => Some(value.to_owned()),
    }
}

/// Encodes a header value, in base64 if necessary.
#[must_use]
pub fn encoded(value: &str) -> String {
    let is_plain = value.bytes().all(|byte| (0x20..0x7f).contains(&byte))
        && value.trim_ascii() == value
        && !(value.starts_with(ENCODED) && value.ends_with(ENCODED_END));
    if is_plain {
        value.to_owned()
    } else {
        format!("{ENCODED}{}{ENCODED_END}", STANDARD.encode(value))
    }
}

/// Creates a `HeaderMismatch` error.
pub fn mismatch(message: impl Into<String>) -> Fault {
    Fault::new(fault::HEADER_MISMATCH, message)
}

fn differs(name: &str, received: &str, body: &str) -> Fault {
    let clip = |text: &str| text.chars().take(64).collect::<String>();
    let received = clip(received);
    let body = clip(body);
    mismatch(format!(
        "the header `{name}` is `{received}`, but the body has `{body}`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;
    use proptest::prelude::*;

    fn checked(method: &str, name: Option<&str>) -> Result<(), i64> {
        let mut headers = HeaderMap::new();
        headers.insert(METHOD, HeaderValue::from_str(method).unwrap());
        if let Some(name) = name {
            headers.insert(NAME, HeaderValue::from_str(name).unwrap());
        }
        let params = Object::of(&serde_json::json!({ "name": "größe" }));
        check(&headers, "tools/call", &params).map_err(|fault| fault.code)
    }

    #[test]
    fn headers_must_match_the_body() {
        let name = encoded("größe");
        assert_eq!(checked("tools/call", Some(&name)), Ok(()));
        for (method, name) in [
            ("Tools/Call", Some(name.as_str())),
            ("tools/call", None),
            ("tools/call", Some("other")),
            ("tools/call", Some("=?base64?SGVs!!!?=")),
        ] {
            assert_eq!(
                checked(method, name),
                Err(fault::HEADER_MISMATCH),
                "{name:?}"
            );
        }
    }

    #[test]
    fn annotated_arguments_become_headers() {
        let schema = Object::of(&serde_json::json!({ "properties": {
            "region": { "x-mcp-header": "Region" }, "limit": { "x-mcp-header": "Limit" },
            "none": { "x-mcp-header": "None" }, "query": {},
            "in": { "properties": { "city": { "x-mcp-header": "City" } } },
        }}));
        let args = Object::of(&serde_json::json!({
            "region": "us", "limit": 42, "none": null, "query": "q", "in": { "city": "Köln" },
        }));
        let mirrored = arguments(&schema, &args);
        let mirrored: Vec<_> = mirrored
            .iter()
            .map(|(a, b)| (a.as_str(), b.as_str()))
            .collect();
        let city = encoded("Köln");
        let expected = [
            ("mcp-param-city", city.as_str()),
            ("mcp-param-limit", "42"),
            ("mcp-param-region", "us"),
        ];
        assert_eq!(mirrored, expected);
    }

    #[test]
    fn argument_headers_must_match_the_arguments() {
        let schema = Object::of(&serde_json::json!({ "properties": {
            "region": { "x-mcp-header": "Region" }, "query": {},
            "in": { "properties": { "size": { "x-mcp-header": "Size" } } },
        }}));
        let checked = |args: serde_json::Value, received: &[(&str, &str)]| {
            let received = received
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let received: Vec<_> = received.collect();
            check_arguments(&schema, &Object::of(&args), &received).map_err(|fault| fault.code)
        };
        let region = "mcp-param-region";
        let size = "mcp-param-size";
        let encoded = encoded("größe");
        for (args, received) in [
            (
                serde_json::json!({ "query": "q" }),
                vec![("mcp-param-other", "x")],
            ),
            (serde_json::json!({ "region": null }), vec![]),
            (
                serde_json::json!({ "region": "größe" }),
                vec![(region, encoded.as_str())],
            ),
            (
                serde_json::json!({ "region": true }),
                vec![(region, "true")],
            ),
            (
                serde_json::json!({ "in": { "size": 42 } }),
                vec![(size, "42.0")],
            ),
        ] {
            assert_eq!(checked(args.clone(), &received), Ok(()), "{args}");
        }
        for (args, received) in [
            (serde_json::json!({ "region": "a" }), vec![(region, "b")]),
            (serde_json::json!({ "region": "a" }), vec![]),
            (
                serde_json::json!({ "region": "42" }),
                vec![(region, "42.0")],
            ),
            (
                serde_json::json!({ "region": "a" }),
                vec![(region, "=?base64?!?=")],
            ),
            (serde_json::json!({ "query": "q" }), vec![(region, "b")]),
            (
                serde_json::json!({ "in": { "size": 42 } }),
                vec![(size, "43")],
            ),
        ] {
            let refused = Err(fault::HEADER_MISMATCH);
            assert_eq!(checked(args.clone(), &received), refused, "{args}");
        }
    }

    proptest! {
        #[test]
        fn encoded_values_are_valid_headers_and_round_trip(text in "\\PC{0,40}|=\\?base64\\?[a-z]{0,5}\\?=| [a-z]") {
            let value = encoded(&text);
            prop_assert!(HeaderValue::from_str(&value).is_ok());
            prop_assert_eq!(decoded(&value), Some(text));
        }
    }
}
