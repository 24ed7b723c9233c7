//! Compiler diagnostics, and their rendering with the source line underlined.

use std::fmt::Write as _;
use std::ops::Range;

use kgents_config_yaml::{Node, distance};
use serde::{Serialize, Serializer};

use crate::source_map::SourceMap;

/// An error or a warning in a specification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mistake {
    /// The kind of error, serialized as its code.
    #[serde(rename = "code")]
    pub kind: MistakeKind,
    /// 1-based; 0 when it concerns the whole file.
    pub line: u64,
    /// In characters, 1-based; 0 when it concerns the whole line.
    pub column: u64,
    /// The number of characters to underline; at least 1.
    pub width: u64,
    /// Where in the document, dotted, for example `spec.then[1].limit.factor`; empty for
    /// the whole file.
    pub path: String,
    /// The message, in lower case and without a final period.
    pub message: String,
    /// A suggested fix, if the message has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// Kinds of mistakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MistakeKind {
    /// The document is not a valid ReflexSpec, or has an invalid expression.
    Wrong,
    /// The rule needs something that only an agent can do.
    ReflexTooComplex,
}

impl MistakeKind {
    /// Stable name of the kind.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Wrong => "reflex-wrong",
            Self::ReflexTooComplex => "ReflexTooComplex",
        }
    }
}

impl Serialize for MistakeKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.code())
    }
}

/// The hint for a rule that needs an agent.
pub const AN_AGENT: &str =
    "implement this as an agent in a container, and `call` it from the reflex";
/// The message for a rule that needs a language model.
pub const NO_MODEL: &str = "a reflex cannot use a language model: it must decide in microseconds";

/// Maximum length of a source excerpt, in characters.
const EXCERPT_CHARS_MAX: usize = 100;
/// Characters of context shown before the error when a line is truncated.
const CONTEXT_CHARS: usize = 40;

impl Mistake {
    /// A mistake at a node of the document.
    pub fn at(node: &Node, path: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            kind: MistakeKind::Wrong,
            line: node.line,
            column: node.column,
            width: 1,
            path: path.into(),
            message: message.into(),
            hint: None,
        }
    }

    /// Adds a suggested fix.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Marks the error as something that no reflex can do.
    #[must_use]
    pub const fn too_complex(mut self) -> Self {
        self.kind = MistakeKind::ReflexTooComplex;
        self
    }

    /// Extends the underline to the word that the message quotes, if `line` has it at this column.
    pub(crate) fn widen(&mut self, line: &str) {
        let column = usize::try_from(self.column).unwrap_or(0).saturating_sub(1);
        let begin = line.char_indices().nth(column).map(|(at, _)| at);
        let rest = begin.and_then(|at| line.get(at..)).unwrap_or_default();
        let word = self.message.split('`').nth(1).unwrap_or_default();
        let quotes = u64::from(rest.starts_with(['"', '\'']));
        if self.width == 1
            && !word.is_empty()
            && rest.trim_start_matches(['"', '\'']).starts_with(word)
        {
            self.width = word.chars().count() as u64 + 2 * quotes;
        }
    }

    /// Maps the errors in the expression at `node` to their positions in `file`.
    pub fn of_text(
        file: &str,
        node: &Node,
        path: &str,
        problems: Vec<Problem>,
    ) -> impl Iterator<Item = Self> {
        let text = node.text().unwrap_or_default();
        let source_map = (!problems.is_empty()).then(|| SourceMap::new(file, node, text));
        let path = path.to_owned();
        problems.into_iter().filter_map(move |problem| {
            let (place, width) = source_map.as_ref()?.find(problem.at.start, problem.at.end);
            Some(Self {
                kind: if problem.too_complex {
                    MistakeKind::ReflexTooComplex
                } else {
                    MistakeKind::Wrong
                },
                line: place.line,
                column: place.column,
                width,
                path: path.clone(),
                message: problem.message,
                hint: problem.hint,
            })
        })
    }

    /// Renders the error with its source line underlined. `file` is the file's name and `text` its
    /// contents.
    pub fn shown(&self, file: &str, text: &str) -> String {
        self.shown_as("error", file, text)
    }

    /// Like [`Self::shown`], for a warning.
    pub fn shown_as_warning(&self, file: &str, text: &str) -> String {
        self.shown_as("warning", file, text)
    }

    fn shown_as(&self, severity: &str, file: &str, text: &str) -> String {
        let mut shown = match self.kind {
            MistakeKind::Wrong => format!("{severity}: {}\n", self.message),
            kind => format!("{severity}[{}]: {}\n", kind.code(), self.message),
        };
        let index = usize::try_from(self.line).unwrap_or(0).checked_sub(1);
        let line = index.and_then(|index| text.lines().nth(index));
        let margin = " ".repeat(self.line.to_string().len());
        // Writing to a string cannot fail.
        let _ = match line {
            None => writeln!(shown, "{margin}--> {file}"),
            Some(line) => {
                let (line, underline) = self.excerpt(line);
                let number = self.line;
                let column = self.column.max(1);
                writeln!(
                    shown,
                    "{margin}--> {file}:{number}:{column}\n{margin} |\n\
                     {number} | {line}\n{margin} | {underline}"
                )
            }
        };
        if let Some(hint) = &self.hint {
            let _ = writeln!(shown, "{margin} = {hint}");
        }
        shown
    }

    /// Returns the part of the line around the error, with control characters replaced, and its underline.
    fn excerpt(&self, line: &str) -> (String, String) {
        let sanitize = |c: char| if is_hidden(c) { '\u{fffd}' } else { c };
        let letters: Vec<char> = line
            .chars()
            .map(|c| if c == '\t' { ' ' } else { sanitize(c) })
            .collect();
        let column = usize::try_from(self.column).unwrap_or(0).saturating_sub(1);
        let column = column.min(letters.len());
        let from = if letters.len() > EXCERPT_CHARS_MAX {
            column.saturating_sub(CONTEXT_CHARS)
        } else {
            0
        };
        let part: String = letters.iter().skip(from).take(EXCERPT_CHARS_MAX).collect();
        let room = part.chars().count().saturating_sub(column - from).max(1);
        let width = usize::try_from(self.width).unwrap_or(1).clamp(1, room);
        let underline = format!("{}{}", " ".repeat(column - from), "^".repeat(width));
        (part, underline)
    }
}

/// Whether a character is an invisible control or bidirectional mark. Source: CVE-2021-42574.
pub fn is_hidden(letter: char) -> bool {
    letter.is_control()
        || matches!(
            letter,
            '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}'
        )
}

impl From<kgents_config_yaml::Mistake> for Mistake {
    fn from(mistake: kgents_config_yaml::Mistake) -> Self {
        Self {
            kind: MistakeKind::Wrong,
            line: mistake.line,
            column: mistake.column,
            width: 1,
            path: mistake.path,
            message: mistake.message,
            hint: None,
        }
    }
}

impl std::fmt::Display for Mistake {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.line > 0 {
            write!(formatter, "line {}, column {}: ", self.line, self.column)?;
        }
        if self.kind == MistakeKind::ReflexTooComplex {
            write!(formatter, "{}: ", self.kind.code())?;
        }
        formatter.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(formatter, "; {hint}"),
            None => Ok(()),
        }
    }
}

/// An error in an expression, located by byte offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The byte range in the expression.
    pub at: Range<usize>,
    /// The message.
    pub message: String,
    /// A suggested fix.
    pub hint: Option<String>,
    /// Whether no reflex can do this, however it is written.
    pub too_complex: bool,
}

impl Problem {
    /// Creates an error for the byte range `at`.
    pub fn new(at: Range<usize>, message: impl Into<String>) -> Self {
        Self {
            at,
            message: message.into(),
            hint: None,
            too_complex: false,
        }
    }

    /// Adds a suggested fix.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Marks the error as something that no reflex can do.
    #[must_use]
    pub const fn too_complex(mut self) -> Self {
        self.too_complex = true;
        self
    }
}

/// The message for an unknown name, suggesting a close match or listing the known ones.
pub fn unknown<'n>(name: &str, known: impl Iterator<Item = &'n str>) -> String {
    let known: Vec<&str> = known.collect();
    let near = known
        .iter()
        .map(|known| (distance(name, known), known))
        .min();
    match near {
        Some((edits, near)) if edits <= 2 && edits < near.len() => {
            format!("unknown name `{name}`; did you mean `{near}`?")
        }
        _ => {
            let known: Vec<String> = known.iter().map(|known| format!("`{known}`")).collect();
            format!(
                "unknown name `{name}`; expected one of {}",
                known.join(", ")
            )
        }
    }
}
