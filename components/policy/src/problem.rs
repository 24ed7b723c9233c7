//! Diagnostics for policy authors.

use miette::Diagnostic;

/// A problem's message and hint.
pub(crate) type Mistake = (String, &'static str);

/// One policy file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// File name, for messages and for the ids of unnamed policies.
    pub name: String,
    /// Cedar policy text.
    pub text: String,
}

impl Source {
    /// The name without folders and without its last extension.
    pub(crate) fn stem(&self) -> &str {
        let file = self.name.rsplit(['/', '\\']).next().unwrap_or(&self.name);
        match file.rsplit_once('.') {
            Some((stem, _)) if !stem.is_empty() => stem,
            _ => file,
        }
    }

    /// 1-based number of the line that holds the byte at `offset`.
    pub(crate) fn line_at(&self, offset: usize) -> u32 {
        let newlines = self.text.bytes().take(offset).filter(|byte| *byte == b'\n');
        u32::try_from(newlines.count() + 1).unwrap_or(u32::MAX)
    }

    /// 1-based column, in characters, of the byte at `offset`.
    fn column_at(&self, offset: usize) -> usize {
        let before = self.text.get(..offset).unwrap_or_default();
        before.chars().rev().take_while(|c| *c != '\n').count() + 1
    }
}

/// One reason why a set of policies is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Name of the file.
    pub source: String,
    /// Id of the policy, if it is known.
    pub policy: Option<String>,
    /// 1-based line in the file, if it is known.
    pub line: Option<u32>,
    /// What is wrong.
    pub message: String,
    /// A suggested fix, if one is known.
    pub hint: Option<String>,
}

impl Problem {
    /// Creates a problem detected by this crate rather than by Cedar.
    pub(crate) fn new(source: &Source, line: Option<u32>, message: String, hint: &str) -> Self {
        Self {
            source: source.name.clone(),
            policy: None,
            line,
            message,
            hint: Some(hint.to_owned()),
        }
    }

    /// Creates an internal error that belongs to no file. It should never occur, but is reported as
    /// a problem so that loading never panics.
    pub(crate) fn unplaced(message: &str) -> Self {
        Self {
            source: String::new(),
            policy: None,
            line: None,
            message: message.to_owned(),
            hint: Some("this is a bug in kgents: please report it".to_owned()),
        }
    }

    /// Converts a Cedar diagnostic about `policy` in `source`.
    pub(crate) fn from_cedar(
        source: &Source,
        policy: Option<&str>,
        found: &dyn Diagnostic,
    ) -> Self {
        let first = found.labels().and_then(|mut labels| labels.next());
        let mut message = found.to_string();
        // Only syntax errors have a label that adds information: the expected tokens.
        if let Some(label) = first.as_ref().and_then(|label| label.label()) {
            message = format!("{message}: {label}");
        }
        // The released WIT record has no field for the column.
        if let Some(label) = &first {
            message = format!("{message} (column {})", source.column_at(label.offset()));
        }
        Self {
            source: source.name.clone(),
            policy: policy.map(str::to_owned),
            line: first.map(|label| source.line_at(label.offset())),
            message,
            hint: found.help().map(|help| help.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(name: &str, text: &str) -> Source {
        Source {
            name: name.to_owned(),
            text: text.to_owned(),
        }
    }

    #[test]
    fn the_stem_is_the_file_name_without_folders_and_extension() {
        for (name, stem) in [
            ("operator.cedar", "operator"),
            ("team/a.b.cedar", "a.b"),
            ("team\\x.cedar", "x"),
            ("plain", "plain"),
            (".cedar", ".cedar"),
            ("", ""),
        ] {
            assert_eq!(source(name, "").stem(), stem, "{name}");
        }
    }

    #[test]
    fn lines_are_counted_from_one_and_offsets_past_the_end_are_the_last_line() {
        let source = source("x", "a\nbb\n\nc");
        for (offset, line) in [(0, 1), (1, 1), (2, 2), (5, 3), (6, 4), (100, 4)] {
            assert_eq!(source.line_at(offset), line, "offset {offset}");
        }
    }
}
