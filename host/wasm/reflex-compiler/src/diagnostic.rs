//! Compiler diagnostics, and their rendering with the source line underlined.

use std::fmt::Write as _;
use std::ops::Range;

use kgents_config_yaml::{Node, distance};
use serde::{Serialize, Serializer};

use crate::source_map::SourceMap;

/// Something that is wrong with a specification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mistake {
    /// What kind of mistake it is; in JSON by its code.
    #[serde(rename = "code")]
    pub kind: MistakeKind,
    /// 1-based; 0 when it concerns the whole file.
    pub line: u64,
    /// In characters, 1-based; 0 when it concerns the whole line.
    pub column: u64,
    /// Characters on that line that it is about; at least 1.
    pub width: u64,
    /// Where in the document, dotted, for example `spec.then[1].limit.factor`; empty for
    /// the whole file.
    pub path: String,
    /// What is wrong; starts small and ends without a stop.
    pub message: String,
    /// What to do about it, if that is not said yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// Kinds of mistakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MistakeKind {
    /// The document is no ReflexSpec, or an expression in it is wrong.
    Wrong,
    /// It asks for what no reflex can do: an agent of its own can.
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

/// What to do where a reflex is not enough.
pub const AN_AGENT: &str =
    "implement this as an agent in a container, and `call` it from the reflex";
/// Why a reflex has no language model.
pub const NO_MODEL: &str = "a reflex cannot use a language model: it must decide in microseconds";

/// Characters of a line that are shown; of a longer one, those around the mistake.
const SHOWN_MAX: usize = 100;
/// Of these, how many before the mistake.
const BEFORE: usize = 40;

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

    /// The same with what to do about it.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// The same as something that no reflex can do.
    #[must_use]
    pub const fn too_complex(mut self) -> Self {
        self.kind = MistakeKind::ReflexTooComplex;
        self
    }

    /// Underlines the whole word that the message quotes, where it stands on `line`.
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

    /// What is wrong with the text that `node` of `file` holds at `path`.
    pub fn of_text(
        file: &str,
        node: &Node,
        path: &str,
        problems: Vec<Problem>,
    ) -> impl Iterator<Item = Self> {
        let text = node.text().unwrap_or_default();
        let places = (!problems.is_empty()).then(|| SourceMap::new(file, node, text));
        let path = path.to_owned();
        problems.into_iter().filter_map(move |problem| {
            let (place, width) = places.as_ref()?.find(problem.at.start, problem.at.end);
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

    /// The mistake with its line underlined, as plain text of several lines; `file` is
    /// what it is called and `text` what is in it.
    pub fn shown(&self, file: &str, text: &str) -> String {
        let mut shown = match self.kind {
            MistakeKind::Wrong => format!("error: {}\n", self.message),
            kind => format!("error[{}]: {}\n", kind.code(), self.message),
        };
        let index = usize::try_from(self.line).unwrap_or(0).checked_sub(1);
        let line = index.and_then(|index| text.lines().nth(index));
        let margin = " ".repeat(self.line.to_string().len());
        // Writing to a string cannot fail.
        let _ = match line {
            None => writeln!(shown, "{margin}--> {file}"),
            Some(line) => {
                let (line, underline) = self.excerpt(line);
                let (number, column) = (self.line, self.column.max(1));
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

    /// The part of the line around the mistake, harmless to a terminal, and what
    /// underlines it.
    fn excerpt(&self, line: &str) -> (String, String) {
        let harmless = |c: char| if is_hidden(c) { '\u{fffd}' } else { c };
        let letters: Vec<char> = line
            .chars()
            .map(|c| if c == '\t' { ' ' } else { harmless(c) })
            .collect();
        let column = usize::try_from(self.column).unwrap_or(0).saturating_sub(1);
        let column = column.min(letters.len());
        let from = if letters.len() > SHOWN_MAX {
            column.saturating_sub(BEFORE)
        } else {
            0
        };
        let part: String = letters.iter().skip(from).take(SHOWN_MAX).collect();
        let room = part.chars().count().saturating_sub(column - from).max(1);
        let width = usize::try_from(self.width).unwrap_or(1).clamp(1, room);
        let underline = format!("{}{}", " ".repeat(column - from), "^".repeat(width));
        (part, underline)
    }
}

/// Characters that change how others are shown without being seen: controls, and marks
/// that turn the direction of text around. Source: CVE-2021-42574.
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

/// Something that is wrong with an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Bytes of the text it is about.
    pub at: Range<usize>,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
    /// Whether no reflex can do this, however it is written.
    pub too_complex: bool,
}

impl Problem {
    /// A problem with what stands `at` these bytes.
    pub fn new(at: Range<usize>, message: impl Into<String>) -> Self {
        Self {
            at,
            message: message.into(),
            hint: None,
            too_complex: false,
        }
    }

    /// The same with what to do about it.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// The same as something that no reflex can do.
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
