//! One policy, in the form that lets two versions of a set be compared.

use kgents_engine::deciders::policy::Source;
use kgents_engine::{LoadError, Policy};

/// A policy of a valid file.
#[derive(Clone, Debug)]
pub(super) struct Statement {
    /// The name of its file.
    pub source: String,
    /// Its id, as the contents of a Cedar string.
    pub id: String,
    /// Its text without the `@id` and comments.
    pub body: String,
    pub is_forbid: bool,
    /// Whether it has `@approval`, and so holds calls that other policies permit.
    pub needs_approval: bool,
}

impl Statement {
    /// Splits files that parse into their policies.
    pub fn all(decider: &Policy, sources: &[Source]) -> Result<Vec<Self>, LoadError> {
        let statements = decider.split(sources)?.into_iter();
        Ok(statements
            .map(|statement| Self::parse(statement.source, &statement.text))
            .collect())
    }

    fn parse(source: String, text: &str) -> Self {
        let mut id = String::new();
        let mut body = String::new();
        let mut needs_approval = false;
        let mut rest = text.trim();
        while let Some((key, value, after)) = annotation(rest) {
            needs_approval |= key == "approval";
            match (key, value) {
                ("id", Some(value)) => value.clone_into(&mut id),
                _ => body.push_str(rest.strip_suffix(after).unwrap_or_default()),
            }
            rest = after;
        }
        body.push_str(rest);
        Self {
            source,
            id,
            body,
            is_forbid: rest.starts_with("forbid"),
            needs_approval,
        }
    }

    /// Equal for policies that differ only in their id, file or indentation.
    pub fn meaning(&self) -> String {
        Vec::from_iter(self.body.split_whitespace()).join(" ")
    }

    /// Its Cedar text, on lines of its own.
    pub fn cedar(&self) -> String {
        format!("\n@id(\"{}\")\n{}\n", self.id, self.body)
    }
}

/// Whether an invalid text may be meant to forbid something: it is not clearly just permits.
pub(super) fn may_forbid(text: &str) -> bool {
    let lines = text.lines().map(str::trim_start);
    let code = Vec::from_iter(lines.filter(|line| !line.starts_with("//"))).join("\n");
    let is_permit = |statement: &str| {
        let mut rest = statement.trim();
        while let Some((_, _, after)) = annotation(rest) {
            rest = after;
        }
        rest.is_empty() || rest.starts_with("permit")
    };
    code.contains("forbid") || !code.split(';').all(is_permit)
}

/// Reads `@key` or `@key("value")` at the start of `text`. The last item is the text after it.
fn annotation(text: &str) -> Option<(&str, Option<&str>, &str)> {
    let text = text.strip_prefix('@')?.trim_start();
    let end = text.find(|letter: char| !letter.is_alphanumeric() && letter != '_')?;
    let (key, rest) = text.split_at_checked(end)?;
    let rest = rest.trim_start();
    let Some(argument) = rest.strip_prefix('(') else {
        return Some((key, None, rest));
    };
    let quoted = argument.trim_start().strip_prefix('"')?;
    let mut is_escaped = false;
    let end = quoted.find(|letter: char| {
        let is_end = letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        is_end
    })?;
    let (value, rest) = quoted.split_at_checked(end)?;
    let rest = rest.strip_prefix('"')?.trim_start().strip_prefix(')')?;
    Some((key, Some(value), rest.trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_taken_out_wherever_it_is_and_whatever_strings_hold() {
        let text = "@note(\"@id(\\\"x\\\") permit\\\\\") @ id ( \"a\\\"b\" )\n@audit forbid (a);";
        let statement = Statement::parse(String::new(), text);
        assert_eq!(statement.id, "a\\\"b");
        assert_eq!(
            statement.body,
            "@note(\"@id(\\\"x\\\") permit\\\\\") @audit forbid (a);"
        );
        assert!(statement.is_forbid && !statement.needs_approval);
    }

    #[test]
    fn an_invalid_text_may_forbid_unless_it_clearly_only_permits() {
        for (text, expected) in [
            ("// no forbid here\n@id(\"a\") permit (", false),
            ("permit (a); permit (b)", false),
            ("permit (a) forbid (b);", true),
            ("permit (a); forbd (b);", true),
            ("<<<<<<< HEAD", true),
        ] {
            assert_eq!(may_forbid(text), expected, "{text}");
        }
    }
}
