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
/// What it is about.
pub const NAME: &str = "mcp-name";
/// What headers begin with that mirror arguments of a tool.
pub const PARAM: &str = "mcp-param-";

/// In a tool's schema: the rest of the name of the header that mirrors an argument.
pub const MARK: &str = "x-mcp-header";

const ENCODED: &str = "=?base64?";
const ENCODED_END: &str = "?=";

/// The one value of a header.
///
/// # Errors
/// When it is given twice or is no text.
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
/// `HeaderMismatch`: one is missing, or says something else than the body.
pub fn check(headers: &HeaderMap, method: &str, params: &Object) -> Result<(), Fault> {
    match header(headers, METHOD)? {
        Some(said) if said == method => {}
        Some(said) => return Err(differs(METHOD, said, method)),
        None => return Err(mismatch(format!("the header `{METHOD}` is missing"))),
    }
    let name = name_member(method).and_then(|member| params.text(member));
    let Some(name) = name else {
        return Ok(());
    };
    let Some(said) = header(headers, NAME)? else {
        return Err(mismatch(format!("the header `{NAME}` is missing")));
    };
    match decoded(said) {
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

/// Headers that mirror arguments, as they came.
///
/// # Errors
/// `HeaderMismatch` for one given twice, or that is no text.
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

/// The headers for arguments that a tool's schema wants mirrored; only texts, whole numbers
/// and truth values are.
#[must_use]
pub fn arguments(schema: &Object, given: &Object) -> Vec<(String, String)> {
    let wanted = marked(schema, given).into_iter();
    wanted
        .filter_map(|(header, value)| Some((header, encoded(&text(&value?)))))
        .collect()
}

/// Checks the headers `said` for arguments that a tool's schema wants mirrored.
///
/// # Errors
/// `HeaderMismatch`: one is missing, or says something else than the body.
pub fn check_arguments(
    schema: &Object,
    given: &Object,
    said: &[(String, String)],
) -> Result<(), Fault> {
    for (header, value) in marked(schema, given) {
        let said = said.iter().find(|(name, _)| *name == header);
        let said = match (said, &value) {
            (None, None) => continue,
            (None, Some(_)) => return Err(mismatch(format!("the header `{header}` is missing"))),
            (Some((_, said)), _) => decoded(said)
                .ok_or_else(|| mismatch(format!("the header `{header}` is not valid base64")))?,
        };
        if !value.as_deref().is_some_and(|value| says(&said, value)) {
            let value = value.as_deref().map(text).unwrap_or_default();
            return Err(differs(&header, &said, &value));
        }
    }
    Ok(())
}

/// The headers that a tool's schema wants, each with the argument that it mirrors, if that is
/// given.
fn marked(schema: &Object, given: &Object) -> BTreeMap<String, Option<Raw>> {
    let mut headers = BTreeMap::new();
    // What is nested too deeply to be read marks nothing.
    let schema = serde_json::to_value(schema).unwrap_or_default();
    mark(&schema, given, &mut headers);
    headers
}

fn mark(schema: &Value, given: &Object, headers: &mut BTreeMap<String, Option<Raw>>) {
    let properties = schema.get("properties").and_then(Value::as_object);
    for (name, property) in properties.into_iter().flatten() {
        if let Some(mark) = property.get(MARK).and_then(Value::as_str) {
            let value = given.get(name).filter(|value| is_mirrored(value));
            let header = format!("{PARAM}{}", mark.to_ascii_lowercase());
            headers.insert(header, value.map(ToOwned::to_owned));
        }
        if property.get("properties").is_some() {
            mark(property, &given.object(name), headers);
        }
    }
}

/// Whether a value has a header at all: `null`, lists and objects have none.
fn is_mirrored(value: &RawValue) -> bool {
    !value.get().starts_with(['n', '[', '{'])
}

/// A value as headers say it.
fn text(value: &RawValue) -> String {
    let text = serde_json::from_str(value.get());
    text.unwrap_or_else(|_| value.get().to_owned())
}

/// Whether a header says this value. Numbers may be written in several ways.
fn says(said: &str, value: &RawValue) -> bool {
    let number = |text: &str| text.parse::<f64>().ok();
    match number(value.get()) {
        Some(value) => number(said) == Some(value),
        None => said == text(value),
    }
}

/// What a header's value stands for; nothing where it claims to be base64 and is none.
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

/// A value as it can stand in a header.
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

/// The fault for headers that do not fit the body.
pub fn mismatch(message: impl Into<String>) -> Fault {
    Fault::new(fault::HEADER_MISMATCH, message)
}

fn differs(name: &str, said: &str, body: &str) -> Fault {
    let clip = |text: &str| text.chars().take(64).collect::<String>();
    let (said, body) = (clip(said), clip(body));
    mismatch(format!(
        "the header `{name}` is `{said}`, but the body has `{body}`"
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
    fn headers_say_what_the_body_says_or_the_request_is_refused() {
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
    fn arguments_are_mirrored_that_the_schema_marks() {
        let schema = Object::of(&serde_json::json!({ "properties": {
            "region": { "x-mcp-header": "Region" }, "limit": { "x-mcp-header": "Limit" },
            "none": { "x-mcp-header": "None" }, "query": {},
            "in": { "properties": { "city": { "x-mcp-header": "City" } } },
        }}));
        let given = Object::of(&serde_json::json!({
            "region": "us", "limit": 42, "none": null, "query": "q", "in": { "city": "Köln" },
        }));
        let mirrored = arguments(&schema, &given);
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
    fn headers_of_arguments_say_what_the_arguments_are() {
        let schema = Object::of(&serde_json::json!({ "properties": {
            "region": { "x-mcp-header": "Region" }, "query": {},
            "in": { "properties": { "size": { "x-mcp-header": "Size" } } },
        }}));
        let checked = |given: serde_json::Value, said: &[(&str, &str)]| {
            let said = said
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let said: Vec<_> = said.collect();
            check_arguments(&schema, &Object::of(&given), &said).map_err(|fault| fault.code)
        };
        let (region, size) = ("mcp-param-region", "mcp-param-size");
        let encoded = encoded("größe");
        for (given, said) in [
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
            assert_eq!(checked(given.clone(), &said), Ok(()), "{given}");
        }
        for (given, said) in [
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
            assert_eq!(checked(given.clone(), &said), refused, "{given}");
        }
    }

    proptest! {
        #[test]
        fn what_is_encoded_fits_a_header_and_reads_back(text in "\\PC{0,40}|=\\?base64\\?[a-z]{0,5}\\?=| [a-z]") {
            let value = encoded(&text);
            prop_assert!(HeaderValue::from_str(&value).is_ok());
            prop_assert_eq!(decoded(&value), Some(text));
        }
    }
}
