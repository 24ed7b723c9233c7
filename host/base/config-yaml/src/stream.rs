//! Splits a YAML stream into its documents. A line that starts with `---` or `...` is always a
//! document marker, even inside a scalar, so no parser is needed. Source: YAML 1.2.2 §9.1.2.

use crate::node::{Mistake, Node, Value};
use crate::spaces::{is_gap, lines};

/// The most documents in one file.
pub const DOCUMENTS_MAX: usize = 1000;

/// One document of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Document<'a> {
    /// Its text, including its `---` line.
    pub text: &'a str,
    /// The number of lines before it in the file.
    pub lines_before: usize,
}

impl Node {
    /// Parses one YAML or JSON document. Fails at the first syntax error, or if there is a
    /// second non-empty document.
    pub fn parse(text: &str) -> Result<Self, Mistake> {
        match documents(text)?.as_slice() {
            [] => Self::parse_document(""),
            [only] => only.parse(),
            [_, second, ..] => Err(Mistake {
                line: second.lines_before as u64 + 1,
                ..Mistake::whole(
                    "",
                    "unexpected second document; this file may contain only one",
                )
            }),
        }
    }
}

impl Document<'_> {
    /// Parses the document. Line numbers count from the start of the file.
    pub fn parse(&self) -> Result<Node, Mistake> {
        let offset = self.lines_before as u64;
        match Node::parse_document(self.text) {
            Ok(mut node) => {
                shift(&mut node, offset);
                Ok(node)
            }
            Err(mut mistake) => {
                shift_line(&mut mistake.line, offset);
                Err(mistake)
            }
        }
    }

    /// Returns the text, prefixed with blank lines so that line numbers match the file.
    pub fn padded(&self) -> String {
        "\n".repeat(self.lines_before) + self.text
    }
}

/// Splits a file into documents, skipping those with only comments. Fails if there are more
/// than [`DOCUMENTS_MAX`].
pub fn documents(text: &str) -> Result<Vec<Document<'_>>, Mistake> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut documents = Vec::new();
    let mut start = 0;
    let mut end = 0;
    let mut lines_before = 0;
    let mut has_content = false;
    // The last marker closes the last document.
    for (index, line) in lines(text).chain(["..."]).enumerate() {
        let after_start = after_marker(line, "---");
        let is_end = after_marker(line, "...").is_some_and(is_blank);
        if after_start.is_some() || is_end {
            if std::mem::take(&mut has_content) {
                let text = text.get(start..end).unwrap_or_default();
                documents.push(Document { text, lines_before });
            }
            (start, lines_before) = if is_end {
                (end + line.len(), index + 1)
            } else {
                (end, index)
            };
        }
        let is_directive = line.starts_with("%YAML ");
        has_content |= !(is_end || is_directive || is_blank(after_start.unwrap_or(line)));
        end += line.len();
    }
    if documents.len() > DOCUMENTS_MAX {
        let message = format!("has more than {DOCUMENTS_MAX} documents; split the file");
        return Err(Mistake::whole("", message));
    }
    Ok(documents)
}

fn after_marker<'a>(line: &'a str, marker: &str) -> Option<&'a str> {
    let rest = line.strip_prefix(marker)?;
    (rest.is_empty() || rest.starts_with(is_gap)).then_some(rest)
}

fn is_blank(line: &str) -> bool {
    let line = line.trim_start_matches(is_gap);
    line.is_empty() || line.starts_with('#')
}

fn shift(node: &mut Node, offset: u64) {
    shift_line(&mut node.line, offset);
    match &mut node.value {
        Value::List(items) => items.iter_mut().for_each(|item| shift(item, offset)),
        Value::Map(entries) => {
            for (key, value) in entries {
                shift_line(&mut key.line, offset);
                shift(value, offset);
            }
        }
        _ => {}
    }
}

/// Adds `offset` to a line number, except to 0, which means unknown.
fn shift_line(line: &mut u64, offset: u64) {
    if *line > 0 {
        *line += offset;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn documents_keep_their_values_and_lines(
            separators in prop::collection::vec(
                prop::sample::select(vec!["---\n", "--- # next\n", "...\n---\n", "---\n# none\n\n---\n"]),
                0..6,
            ),
            start in prop::sample::select(vec!["", "\u{feff}", "%YAML 1.2\n---\n", "# note\n---\n"]),
            end in prop::sample::select(vec!["", "---", "...\n"]),
            newline in prop::sample::select(vec!["\n", "\r\n", "\r"]),
        ) {
            let mut text = format!("{start}n: 0\n");
            let mut lines = vec![text.lines().count() as u64];
            for (number, separator) in (1..).zip(&separators) {
                text += &format!("{separator}t: |\n  --- text\nn: {number}\n");
                lines.push(text.lines().count() as u64);
            }
            let text = (text + end).replace('\n', newline);
            let found = documents(&text).unwrap();
            prop_assert_eq!(found.len(), lines.len());
            for ((number, document), line) in (0..).zip(found).zip(lines) {
                for node in [document.parse().unwrap(), Node::parse(&document.padded()).unwrap()] {
                    let n = node.get("n").unwrap();
                    prop_assert_eq!((&n.value, n.line), (&Value::Whole(number), line));
                }
            }
        }
    }

    #[test]
    fn too_many_documents_are_refused() {
        assert!(documents(&"a: 1\n---\n".repeat(DOCUMENTS_MAX)).is_ok());
        assert!(documents(&"a: 1\n---\n".repeat(DOCUMENTS_MAX + 1)).is_err());
    }
}
