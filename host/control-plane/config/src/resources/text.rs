//! The validated strings that resources hold.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An RFC 1123 label: 1 to 63 characters of a–z, 0–9 and `-`, with no `-` at either end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-label", "examples" = ["translation"]))]
pub struct Label(String);

/// An example request: a sentence or two, at most 2,048 bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-example", "examples" = ["how do I get from Berlin to Lisbon by train?"]))]
pub struct Example(String);

impl Label {
    /// Wraps a built-in default without validating it; a test does that.
    pub fn of(text: &'static str) -> Self {
        Self(text.to_owned())
    }

    /// The label.
    pub fn get(&self) -> &str {
        &self.0
    }
}

impl Example {
    /// The request.
    pub fn get(&self) -> &str {
        &self.0
    }
}

impl FromStr for Label {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_valid = (1..=63).contains(&text.len())
            && text.chars().all(allowed)
            && !text.starts_with('-')
            && !text.ends_with('-');
        if is_valid {
            return Ok(Self(text.to_owned()));
        }
        Err(format!(
            "`{text}` is not a valid name; use 1 to 63 characters of a-z, 0-9 and `-`, with no \
             `-` at either end (RFC 1123)"
        ))
    }
}

impl FromStr for Example {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const BYTES_MAX: usize = kgents_routing::examples::TEXT_BYTES_MAX;
        if text.len() > BYTES_MAX {
            let bytes = text.len();
            return Err(format!("is too long ({bytes} bytes, limit {BYTES_MAX})"));
        }
        if kgents_routing::examples::normalise_example(text).is_empty() {
            return Err("contains no words; write a request as a caller would".to_owned());
        }
        Ok(Self(text.to_owned()))
    }
}

/// Implements `TryFrom<String>`, `Into<String>` and `Display` for validated string types.
macro_rules! written_as_text {
    ($($name:ident => $show:expr;)*) => {$(
        impl TryFrom<String> for $name {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                let show: fn(&$name) -> String = $show;
                show(&value)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let show: fn(&$name) -> String = $show;
                formatter.write_str(&show(self))
            }
        }
    )*};
}

pub(crate) use written_as_text;

written_as_text! {
    Label => |label| label.0.clone();
    Example => |example| example.0.clone();
}
