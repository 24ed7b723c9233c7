//! The validated strings that resources hold.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ValueError;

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
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_valid = (1..=63).contains(&text.len())
            && text.chars().all(allowed)
            && !text.starts_with('-')
            && !text.ends_with('-');
        if is_valid {
            return Ok(Self(text.to_owned()));
        }
        Err(ValueError::Label(text.to_owned()))
    }
}

impl FromStr for Example {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.len() > kgents_routing::examples::TEXT_BYTES_MAX {
            return Err(ValueError::ExampleTooLong(text.len()));
        }
        if kgents_routing::examples::normalise_example(text).is_empty() {
            return Err(ValueError::ExampleEmpty);
        }
        Ok(Self(text.to_owned()))
    }
}

/// Implements `TryFrom<String>`, `Into<String>` and `Display` for validated string types.
macro_rules! written_as_text {
    ($($name:ident => $show:expr;)*) => {$(
        impl TryFrom<String> for $name {
            type Error = ValueError;

            fn try_from(text: String) -> Result<Self, ValueError> {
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
