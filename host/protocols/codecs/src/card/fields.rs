//! Typed access to the fields of a card. Every error names the field.

use std::borrow::Cow;

use kgents_types::json::{self, Entries, clip};
use kgents_types::{Failure, FailureKind};
use serde_json::value::RawValue;

/// Text without any control character.
pub(crate) const ONE_LINE: &[char] = &[];
/// Text that may hold line ends and tabs.
pub(crate) const LINES: &[char] = &['\n', '\r', '\t'];

/// An object's members, and where it is in the card.
pub(crate) struct Fields<'a> {
    at: String,
    entries: Vec<(Cow<'a, str>, &'a RawValue)>,
}

/// Returns the failure for an invalid card. The caller quotes `field`.
pub(crate) fn refused(field: &str, problem: &str) -> Failure {
    let plain = field.trim_matches('`').to_owned();
    Failure::new(FailureKind::Refused, format!("{field} {problem}")).fact("field", plain)
}

impl<'a> Fields<'a> {
    pub(crate) fn read(at: &str, text: &'a str) -> Result<Self, Failure> {
        let entries: Entries<'a> = serde_json::from_str(text).map_err(|error| {
            let at = if at.is_empty() {
                "the card".to_owned()
            } else {
                format!("`{at}`")
            };
            if error.is_data() {
                refused(&at, "must be an object")
            } else {
                refused(
                    &at,
                    &format!("is not JSON: {}", clip(&error.to_string(), 200)),
                )
            }
        })?;
        Ok(Self {
            at: at.to_owned(),
            entries: entries.0,
        })
    }

    /// Rejects duplicates of these names, and lookalikes that a lenient parser would accept as
    /// aliases.
    pub(crate) fn strict(&self, names: &[&str]) -> Result<(), Failure> {
        for name in names {
            let mut occurrences = self.entries.iter().filter(|(key, _)| key == name);
            if occurrences.nth(1).is_some() {
                return Err(refused(&self.path(name), "is given twice"));
            }
            let alike = self
                .entries
                .iter()
                .find(|(key, _)| key != name && json::looks_like(key, name));
            if let Some((key, _)) = alike {
                let problem = format!("could be mistaken for {}", self.path(name));
                return Err(refused(&self.path(&clip(key, 64)), &problem));
            }
        }
        Ok(())
    }

    /// Rejects duplicates, and any member that is not in `names`.
    pub(crate) fn only(&self, names: &[&str]) -> Result<(), Failure> {
        self.strict(names)?;
        let other = |(key, _): &&(Cow<'_, str>, &RawValue)| !names.contains(&key.as_ref());
        match self.entries.iter().find(other) {
            Some((key, _)) => Err(refused(&self.path(&clip(key, 64)), "is not a known field")
                .hint(format!("known fields: {}", names.join(", ")))),
            None => Ok(()),
        }
    }

    /// Returns a member; `null` counts as absent.
    pub(crate) fn get(&self, name: &str) -> Option<&'a RawValue> {
        let found = self.entries.iter().find(|(key, _)| key == name);
        found.map(|(_, raw)| *raw).filter(|raw| !json::is_null(raw))
    }

    /// Reads an optional string; empty if absent. `controls` are the allowed control characters.
    pub(crate) fn text(
        &self,
        name: &str,
        chars_max: usize,
        controls: &[char],
    ) -> Result<String, Failure> {
        match self.get(name) {
            None => Ok(String::new()),
            Some(raw) => checked(&self.path(name), raw, chars_max, controls),
        }
    }

    /// Reads a string that must not be blank.
    pub(crate) fn required(
        &self,
        name: &str,
        chars_max: usize,
        controls: &[char],
    ) -> Result<String, Failure> {
        let text = self.text(name, chars_max, controls)?;
        if text.trim().is_empty() {
            return Err(refused(&self.path(name), "is missing or empty"));
        }
        Ok(text)
    }

    /// Reads an array of at most `max` elements; empty if absent.
    pub(crate) fn array(&self, name: &str, max: usize) -> Result<Vec<&'a RawValue>, Failure> {
        let Some(raw) = self.get(name) else {
            return Ok(Vec::new());
        };
        let elements: Vec<&RawValue> = serde_json::from_str(raw.get())
            .map_err(|_| refused(&self.path(name), "must be an array"))?;
        if elements.len() > max {
            return Err(refused(
                &self.path(name),
                &format!("has more than {max} elements"),
            ));
        }
        Ok(elements)
    }

    /// Reads an array of strings.
    pub(crate) fn texts(
        &self,
        name: &str,
        max: usize,
        chars_max: usize,
    ) -> Result<Vec<String>, Failure> {
        let elements = self.array(name, max)?;
        let path = self.path(name);
        elements
            .into_iter()
            .map(|raw| checked(&path, raw, chars_max, LINES))
            .collect()
    }

    /// Returns each member as JSON text, except those in `names`.
    pub(crate) fn members_without(&self, names: &[&str]) -> Vec<String> {
        let kept = self
            .entries
            .iter()
            .filter(|(key, _)| !names.contains(&key.as_ref()));
        kept.map(|(key, raw)| format!("{}:{}", serde_json::Value::from(key.as_ref()), raw.get()))
            .collect()
    }

    /// Like [`Self::members_without`], and adds the absent `required` members with their defaults.
    pub(crate) fn members_with(&self, required: &[(&str, &str)], without: &[&str]) -> Vec<String> {
        let absent = required.iter().filter(|(name, _)| self.get(name).is_none());
        let absent: Vec<_> = absent.collect();
        let names = absent.iter().map(|(name, _)| *name);
        let without: Vec<&str> = without.iter().copied().chain(names).collect();
        let mut members = self.members_without(&without);
        members.extend(
            absent
                .iter()
                .map(|(name, empty)| format!("\"{name}\":{empty}")),
        );
        members
    }

    fn path(&self, name: &str) -> String {
        if self.at.is_empty() {
            format!("`{name}`")
        } else {
            format!("`{}.{name}`", self.at)
        }
    }
}

fn checked(
    path: &str,
    raw: &RawValue,
    chars_max: usize,
    controls: &[char],
) -> Result<String, Failure> {
    let text = json::string(raw).ok_or_else(|| refused(path, "must be a string"))?;
    check_text(path, &text, chars_max, controls)?;
    Ok(text.into_owned())
}

/// Checks length and characters of a text in a card.
pub(crate) fn check_text(
    path: &str,
    text: &str,
    chars_max: usize,
    controls: &[char],
) -> Result<(), Failure> {
    if text.chars().nth(chars_max).is_some() {
        return Err(refused(
            path,
            &format!("is longer than {chars_max} characters"),
        ));
    }
    if text
        .chars()
        .any(|char| char.is_control() && !controls.contains(&char))
    {
        return Err(refused(path, "contains a control character"));
    }
    Ok(())
}
