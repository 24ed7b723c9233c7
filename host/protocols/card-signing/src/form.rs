//! Builds the signed payload of a card. A2A 1.0.1 §8.4.1 omits default values and keeps the
//! rest; the official SDKs also omit every empty value and every unknown field. Both forms are
//! in use, so both are supported.

use std::fmt;

use crate::json::Json;
use crate::schema::{CARD, Field, Kind, Message};

/// Members that are named as not signed, at most; more are only counted.
pub const NAMED_MAX: usize = 32;
/// Characters of one name in them, at most.
const NAME_CHARS_MAX: usize = 64;

/// Which members of a card are signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Form {
    /// All but members of A2A that say nothing. Source: A2A 1.0.1 §8.4.1.
    Spec,
    /// Only members of A2A, and none that is empty. Source: the Python and JavaScript
    /// SDKs.
    Sdk,
}

impl Form {
    /// Its name in answers: `spec` or `sdk`.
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

/// What is signed of a card.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signed {
    /// The JWS payload: JSON as RFC 8785 writes it.
    pub payload: String,
    /// Members that say something and are not in it, like `skills[0].priority`; at most 32.
    /// Anybody can add or take them away without being noticed.
    pub left_out: Vec<String>,
}

/// What of `card` a signature in this form covers.
///
/// # Errors
/// The member, when an SDK would take it for another one: then the two forms would be
/// about different cards.
pub fn signed(card: &Json, form: Form) -> Result<Signed, String> {
    let mut walk = Walk {
        form,
        at: Vec::new(),
        left_out: Vec::new(),
        twin: None,
    };
    let members = match card {
        Json::Object(members) => members.as_slice(),
        _ => &[],
    };
    let members = members.iter().filter(|(name, _)| name != "signatures");
    let kept = walk.members(members, &CARD);
    match walk.twin {
        Some(twin) => Err(twin),
        None => Ok(Signed {
            payload: Json::Object(kept).canonical(),
            left_out: walk.left_out,
        }),
    }
}

/// One step on the way to a value.
#[derive(Clone, Copy)]
enum Step<'a> {
    Name(&'a str),
    Index(usize),
}

struct Walk<'a> {
    form: Form,
    at: Vec<Step<'a>>,
    left_out: Vec<String>,
    twin: Option<String>,
}

impl<'a> Walk<'a> {
    /// The members of an object that A2A defines.
    fn members(
        &mut self,
        members: impl Iterator<Item = &'a (String, Json)>,
        message: &'static Message,
    ) -> Vec<(String, Json)> {
        let mut kept = Vec::new();
        for (name, value) in members {
            self.at.push(Step::Name(name));
            let value = match message.field(name) {
                Some(field) => self.member(value, field),
                None => self.unknown(name, value, message),
            };
            self.at.pop();
            kept.extend(value.map(|value| (name.clone(), value)));
        }
        kept
    }

    fn unknown(&mut self, name: &str, value: &Json, message: &'static Message) -> Option<Json> {
        if message.aliased_field(name).is_some() {
            self.twin.get_or_insert(path(&self.at));
        }
        if self.form == Form::Spec {
            return Some(value.clone());
        }
        self.leave_out();
        None
    }

    fn member(&mut self, value: &'a Json, field: &Field) -> Option<Json> {
        // ProtoJSON reads `null` as absent.
        if *value == Json::Null {
            return None;
        }
        let is_empty = match value {
            Json::Bool(truth) => !truth,
            Json::Text(text) => text.is_empty(),
            Json::Array(elements) => elements.is_empty(),
            Json::Object(members) => members.is_empty(),
            Json::Null | Json::Number(_) => false,
        };
        let is_there = field.stays || matches!(field.kind, Kind::One(_) | Kind::Free);
        if is_empty && !is_there {
            return None;
        }
        let before = self.left_out.len();
        let kept = self.value(value, field.kind);
        if kept.is_none() && !is_empty && self.left_out.len() == before {
            self.leave_out();
        }
        kept
    }

    /// A value as it is signed; none where nothing is left of it.
    fn value(&mut self, value: &'a Json, kind: Kind) -> Option<Json> {
        let kept = match (value, kind) {
            (Json::Object(members), Kind::One(message)) => {
                Json::Object(self.members(members.iter(), message))
            }
            (Json::Array(elements), Kind::Many(message)) => {
                self.elements(elements, Kind::One(message))
            }
            (Json::Object(members), Kind::Map(kind)) => self.entries(members, *kind),
            (Json::Object(members), Kind::Free) => self.entries(members, Kind::Free),
            (Json::Array(elements), Kind::Free | Kind::Plain) => self.elements(elements, kind),
            // Also what A2A has as another kind of value: no SDK signs that.
            _ => value.clone(),
        };
        let is_nothing = match &kept {
            Json::Null => true,
            Json::Text(text) => text.is_empty(),
            Json::Array(elements) => elements.is_empty(),
            Json::Object(members) => members.is_empty(),
            Json::Bool(_) | Json::Number(_) => false,
        };
        (self.form == Form::Spec || !is_nothing).then_some(kept)
    }

    fn elements(&mut self, elements: &'a [Json], kind: Kind) -> Json {
        let each = |(index, value)| self.entry(Step::Index(index), value, kind);
        Json::Array(elements.iter().enumerate().filter_map(each).collect())
    }

    fn entries(&mut self, members: &'a [(String, Json)], kind: Kind) -> Json {
        let each = |(name, value): &'a (String, Json)| {
            let value = self.entry(Step::Name(name), value, kind)?;
            Some((name.clone(), value))
        };
        Json::Object(members.iter().filter_map(each).collect())
    }

    /// A value whose being there says something, whatever it is.
    fn entry(&mut self, step: Step<'a>, value: &'a Json, kind: Kind) -> Option<Json> {
        self.at.push(step);
        let before = self.left_out.len();
        let kept = self.value(value, kind);
        if kept.is_none() && self.left_out.len() == before {
            self.leave_out();
        }
        self.at.pop();
        kept
    }

    fn leave_out(&mut self) {
        if self.left_out.len() < NAMED_MAX {
            self.left_out.push(path(&self.at));
        }
    }
}

/// `skills[0].tags` for people; long names are cut.
fn path(steps: &[Step<'_>]) -> String {
    let mut path = String::new();
    for step in steps {
        match step {
            Step::Index(index) => path.push_str(&format!("[{index}]")),
            Step::Name(name) => {
                if !path.is_empty() {
                    path.push('.');
                }
                // Or `url.x` would read as a member of `url`.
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

    fn check(card: &str, form: Form, payload: &str, left_out: &[&str]) {
        let signed = signed(&Json::read(card.as_bytes()).unwrap(), form).unwrap();
        assert_eq!(signed.payload, payload, "{form}");
        assert_eq!(signed.left_out, left_out, "{form}");
    }

    #[test]
    fn a_name_that_reads_like_a_path_is_told_in_quotes() {
        let card = r#"{"name": "a", "url.x": 1, "skills[0]": 1}"#;
        let mut told = signed(&Json::read(card.as_bytes()).unwrap(), Form::Sdk).unwrap();
        told.left_out.sort();
        assert_eq!(told.left_out, [r#""skills[0]""#, r#""url.x""#]);
    }

    #[test]
    fn the_specifications_example_comes_out_as_it_shows() {
        let card = r#"{"name": "Example Agent", "description": "",
            "capabilities": {"streaming": false, "pushNotifications": false, "extensions": []},
            "skills": []}"#;
        let spec = r#"{"capabilities":{"pushNotifications":false,"streaming":false},"description":"","name":"Example Agent","skills":[]}"#;
        check(card, Form::Spec, spec, &[]);
        let sdk = r#"{"capabilities":{"pushNotifications":false,"streaming":false},"name":"Example Agent"}"#;
        check(card, Form::Sdk, sdk, &[]);
    }

    #[test]
    fn what_the_sdks_do_not_sign_is_named() {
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
    fn a_member_that_an_sdk_takes_for_another_is_refused() {
        for (card, at) in [
            (r#"{"supported_interfaces": []}"#, "supported_interfaces"),
            (
                r#"{"skills": [{"id": "a", "input_modes": []}]}"#,
                "skills[0].input_modes",
            ),
        ] {
            let card = Json::read(card.as_bytes()).unwrap();
            for form in [Form::Spec, Form::Sdk] {
                assert_eq!(signed(&card, form), Err(at.to_owned()));
            }
        }
    }
}
