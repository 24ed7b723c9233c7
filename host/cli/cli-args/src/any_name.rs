//! An argument that can name a caller, or something else.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use kgents_types::caller::CallerName;

/// The name of a caller, or any other text that records hold in the same place: the nucleus's ID,
/// an account's name or a data subject. It is displayed as it was typed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnyName {
    text: String,
    caller: Option<CallerName>,
}

impl AnyName {
    /// The text as it was typed.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The text as a caller's name, if a caller can have it.
    pub fn caller(&self) -> Option<&CallerName> {
        self.caller.as_ref()
    }
}

impl FromStr for AnyName {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self {
            text: text.to_owned(),
            caller: text.parse().ok(),
        })
    }
}

impl fmt::Display for AnyName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_that_names_no_caller_is_kept() {
        for (text, is_caller) in [
            ("ada@example.com", true),
            ("spiffe://mesh.local/users/ada", true),
            ("spiffe://mesh.local/nucleus", false),
            ("", false),
        ] {
            let Ok(name) = text.parse::<AnyName>();
            assert_eq!(name.as_str(), text);
            assert_eq!(name.caller().is_some(), is_caller, "{text}");
        }
    }
}
