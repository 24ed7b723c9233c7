//! Builds the signed payload of a card. A2A 1.0.1 §8.4.1 omits default values and keeps the
//! rest; the official SDKs also omit every empty value and every unknown field. Both forms are
//! in use, so both are supported.

use std::fmt;

use serde_json::{Map, Value};

use crate::json::canonical;
use crate::schema::{CARD, Field, Kind, Message};

/// The maximum number of unsigned fields that are listed.
pub const NAMED_MAX: usize = 32;
/// The maximum length of one name in such a field's path.
const NAME_CHARS_MAX: usize = 64;

/// Which members of a card are signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Form {
    /// All fields, except A2A fields with default values. Source: A2A 1.0.1 §8.4.1.
    Spec,
    /// Only A2A fields that are not empty. Source: the Python and JavaScript SDKs.
    Sdk,
}

impl Form {
    /// Returns the name used in responses: `spec` or `sdk`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Spec => "spec",
            Self::Sdk => "sdk",
        }
    }
}

impl fmt::Display for Form {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(self.name())
    }
}

/// The signed part of a card.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signed {
    /// The JWS payload, as canonical JSON (RFC 8785).
    pub payload: String,
    /// Meaningful fields that the payload omits, such as `skills[0].priority`; at most 32. They can
    /// be added or removed without breaking the signature.
    pub left_out: Vec<String>,
}

/// A field that an SDK would read as an alias of another. The two forms would then describe
/// different cards.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("field `{path}` is ambiguous: it can be mistaken for another field")]
pub struct AmbiguousField {
    /// The field's path, such as `skills[0].input_modes`.
    pub path: String,
}

/// Builds the payload that a signature in this form covers.
///
/// # Errors
/// When the card has an ambiguous field.
pub fn signed(card: &Value, form: Form) -> Result<Signed, AmbiguousField> {
    let mut walk = Walk {
        form,
        path_steps: Vec::new(),
        left_out: Vec::new(),
        alias: None,
    };
    let members = card.as_object().into_iter().flatten();
    let members = members.filter(|(name, _)| *name != "signatures");
    let kept = walk.members(members, &CARD);
    match walk.alias {
        Some(path) => Err(AmbiguousField { path }),
        None => Ok(Signed {
            payload: canonical(&Value::Object(kept)),
            left_out: walk.left_out,
        }),
    }
}

/// One segment of a field path.
#[derive(Clone, Copy)]
enum Step<'a> {
    Name(&'a str),
    Index(usize),
}

struct Walk<'a> {
    form: Form,
    path_steps: Vec<Step<'a>>,
    left_out: Vec<String>,
    alias: Option<String>,
}

impl<'a> Walk<'a> {
    /// Filters the members of an object whose schema is `message`.
    fn members(
        &mut self,
        members: impl Iterator<Item = (&'a String, &'a Value)>,
        message: &'static Message,
    ) -> Map<String, Value> {
        let mut kept = Map::new();
        for (name, value) in members {
            self.path_steps.push(Step::Name(name));
            let value = match message.field(name) {
                Some(field) => self.member(value, field),
                None => self.unknown(name, value, message),
            };
            self.path_steps.pop();
            kept.extend(value.map(|value| (name.clone(), value)));
        }
        kept
    }

    fn unknown(&mut self, name: &str, value: &Value, message: &'static Message) -> Option<Value> {
        if message.aliased_field(name).is_some() {
            self.alias.get_or_insert(path(&self.path_steps));
        }
        if self.form == Form::Spec {
            return Some(value.clone());
        }
        self.leave_out();
        None
    }

    fn member(&mut self, value: &'a Value, field: &Field) -> Option<Value> {
        // ProtoJSON reads `null` as absent.
        if *value == Value::Null {
            return None;
        }
        let is_empty = match value {
            Value::Bool(flag) => !flag,
            Value::String(text) => text.is_empty(),
            Value::Array(elements) => elements.is_empty(),
            Value::Object(members) => members.is_empty(),
            Value::Null | Value::Number(_) => false,
        };
        let has_presence = field.keep_empty || matches!(field.kind, Kind::One(_) | Kind::Free);
        if is_empty && !has_presence {
            return None;
        }
        let before = self.left_out.len();
        let kept = self.value(value, field.kind);
        if kept.is_none() && !is_empty && self.left_out.len() == before {
            self.leave_out();
        }
        kept
    }

    /// Returns the signed form of a value, or `None` if it is omitted entirely.
    fn value(&mut self, value: &'a Value, kind: Kind) -> Option<Value> {
        let kept = match (value, kind) {
            (Value::Object(members), Kind::One(message)) => {
                Value::Object(self.members(members.iter(), message))
            }
            (Value::Array(elements), Kind::Many(message)) => {
                self.elements(elements, Kind::One(message))
            }
            (Value::Object(members), Kind::Map(kind)) => self.entries(members, *kind),
            (Value::Object(members), Kind::Free) => self.entries(members, Kind::Free),
            (Value::Array(elements), Kind::Free | Kind::Plain) => self.elements(elements, kind),
            // Includes values of another type than A2A specifies; no SDK signs those.
            _ => value.clone(),
        };
        let is_empty = match &kept {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Array(elements) => elements.is_empty(),
            Value::Object(members) => members.is_empty(),
            Value::Bool(_) | Value::Number(_) => false,
        };
        (self.form == Form::Spec || !is_empty).then_some(kept)
    }

    fn elements(&mut self, elements: &'a [Value], kind: Kind) -> Value {
        let each = |(index, value)| self.entry(Step::Index(index), value, kind);
        Value::Array(elements.iter().enumerate().filter_map(each).collect())
    }

    fn entries(&mut self, members: &'a Map<String, Value>, kind: Kind) -> Value {
        let each = |(name, value): (&'a String, &'a Value)| {
            let value = self.entry(Step::Name(name), value, kind)?;
            Some((name.clone(), value))
        };
        Value::Object(members.iter().filter_map(each).collect())
    }

    /// Filters an array element or map entry. Its presence is meaningful even if it is empty.
    fn entry(&mut self, step: Step<'a>, value: &'a Value, kind: Kind) -> Option<Value> {
        self.path_steps.push(step);
        let before = self.left_out.len();
        let kept = self.value(value, kind);
        if kept.is_none() && self.left_out.len() == before {
            self.leave_out();
        }
        self.path_steps.pop();
        kept
    }

    fn leave_out(&mut self) {
        if self.left_out.len() < NAMED_MAX {
            self.left_out.push(path(&self.path_steps));
        }
    }
}

/// Formats a path such as `skills[0].tags`, truncating long names.
fn path(steps: &[Step<'_>]) -> String {
    let mut path = String::new();
    for step in steps {
        match step {
            Step::Index(index) => path.push_str(&format!("[{index}]")),
            Step::Name(name) => {
                if !path.is_empty() {
                    path.push('.');
                }
                // Without quotes, `url.x` would look like a member of `url`.
                let quote = name.contains(['.', '[']) || name.is_empty();
                let quote = quote.then_some('"');
                let shown = name.chars().take(NAME_CHARS_MAX);
                let shown = shown.map(|char| if char.is_control() { '\u{fffd}' } else { char });
                path.extend(quote.into_iter().chain(shown).chain(quote));
            }
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::read_json;

    fn check(card: &str, form: Form, payload: &str, left_out: &[&str]) {
        let signed = signed(&read_json(card.as_bytes()).unwrap(), form).unwrap();
        assert_eq!(signed.payload, payload, "{form}");
        assert_eq!(signed.left_out, left_out, "{form}");
    }

    #[test]
    fn a_name_that_looks_like_a_path_is_quoted() {
        let card = r#"{"name": "a", "url.x": 1, "skills[0]": 1}"#;
        let mut payload = signed(&read_json(card.as_bytes()).unwrap(), Form::Sdk).unwrap();
        payload.left_out.sort();
        assert_eq!(payload.left_out, [r#""skills[0]""#, r#""url.x""#]);
    }

    #[test]
    fn the_payload_matches_the_specification_example() {
        let card = r#"{"name": "Example Agent", "description": "",
            "capabilities": {"streaming": false, "pushNotifications": false, "extensions": []},
            "skills": []}"#;
        let spec = r#"{"capabilities":{"pushNotifications":false,"streaming":false},"description":"","name":"Example Agent","skills":[]}"#;
        check(card, Form::Spec, spec, &[]);
        let sdk = r#"{"capabilities":{"pushNotifications":false,"streaming":false},"name":"Example Agent"}"#;
        check(card, Form::Sdk, sdk, &[]);
    }

    #[test]
    fn fields_that_the_sdks_do_not_sign_are_listed() {
        let card = r#"{"name": "a", "x-priority": 1, "signatures": [1], "iconUrl": null,
            "securitySchemes": {"mtls": {"mtlsSecurityScheme": {}}},
            "securityRequirements": [{"schemes": {"bearer": {"list": []}}}],
            "capabilities": {"extensions": [{"uri": "u", "required": false, "params": {"a": "", "b": [null, 1]}}]},
            "skills": [{"id": "s", "cost": {"x": 1}, "tags": []}]}"#;
        check(
            card,
            Form::Spec,
            concat!(
                r#"{"capabilities":{"extensions":[{"params":{"a":"","b":[null,1]},"uri":"u"}]},"name":"a","#,
                r#""securityRequirements":[{"schemes":{"bearer":{}}}],"#,
                r#""securitySchemes":{"mtls":{"mtlsSecurityScheme":{}}},"#,
                r#""skills":[{"cost":{"x":1},"id":"s","tags":[]}],"x-priority":1}"#
            ),
            &[],
        );
        check(
            card,
            Form::Sdk,
            r#"{"capabilities":{"extensions":[{"params":{"b":[1]},"uri":"u"}]},"name":"a","skills":[{"id":"s"}]}"#,
            &[
                "x-priority",
                "securitySchemes.mtls",
                "securityRequirements[0].schemes.bearer",
                "capabilities.extensions[0].params.a",
                "capabilities.extensions[0].params.b[0]",
                "skills[0].cost",
            ],
        );
    }

    #[test]
    fn a_member_that_an_sdk_reads_as_an_alias_is_refused() {
        for (card, expected) in [
            (r#"{"supported_interfaces": []}"#, "supported_interfaces"),
            (
                r#"{"skills": [{"id": "a", "input_modes": []}]}"#,
                "skills[0].input_modes",
            ),
        ] {
            let card = read_json(card.as_bytes()).unwrap();
            for form in [Form::Spec, Form::Sdk] {
                assert_eq!(signed(&card, form).unwrap_err().path, expected);
            }
        }
    }
}
