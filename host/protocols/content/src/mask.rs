//! Replaces values in a model request by placeholders that the answer can turn back.
//!
//! A restored value returns in the next request as history, often without the context in which a rule
//! found it. So a value is masked wherever it occurs, from the turn in which it was found. Earlier
//! turns have been sent, and must stay as they are for the provider's prompt cache.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use kgents_types::{Call, Operation};

use crate::field::FIELDS_MAX;
use crate::json::{self, Document};
use crate::source::{Section, Source};
use crate::{Error, Part, Redaction, Role, Text, placeholder, request};

/// A value of letters alone, or of digits alone, is an ordinary word or number below this length.
const PLAIN_BYTES_MIN: usize = 12;
/// Any value is an ordinary word below this length.
const VALUE_BYTES_MIN: usize = 6;
/// Where a request asks for an answer in JSON.
const FORMATS: [&[&str]; 4] = [
    &["response_format", "type"],
    &["text", "format", "type"],
    &["output_format", "type"],
    &["output_config", "format", "type"],
];

/// How a rule masks the values of one category.
#[derive(Debug, PartialEq, Eq)]
pub struct Masking {
    /// The rule.
    pub rule: Arc<str>,
    /// The category.
    pub category: String,
    /// The tools that get the values back; all if `None`.
    pub restore_in: Option<Vec<String>>,
}

/// The masked values of one request, by their placeholders in lower case. `Debug` hides them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Masks {
    values: HashMap<String, (String, Arc<Masking>)>,
    is_answer_json: bool,
}

impl std::fmt::Debug for Masks {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} masked values", self.values.len())
    }
}

/// A range of a request's text to mask.
pub type Match = (Range<usize>, Arc<Masking>);

impl Masks {
    /// Whether the request had no value to mask.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the text to put in place of a placeholder in this section of the answer.
    #[must_use]
    pub fn value(&self, placeholder: &str, section: &Section) -> Option<(String, &Masking)> {
        let (value, masking) = self.values.get(&placeholder::key(placeholder))?;
        let breaks_string = || serde_json::from_str::<String>(&format!("\"{value}\"")).is_err();
        let value = if self.is_answer_json && *section == Section::Text && breaks_string() {
            json::unquoted(&json::quote(value)).to_owned()
        } else {
            value.clone()
        };
        Some((value, masking))
    }

    /// Masks the `matches` in a call's [`crate::request_text`], and applies the `others`. `hash` returns
    /// a value's keyed hash, which ends in hexadecimal digits.
    ///
    /// # Errors
    /// As [`crate::redact_request`], or the values occur too often.
    pub fn apply(
        &mut self,
        call: &Call,
        (mut matches, mut others): (Vec<Match>, Vec<Redaction>),
        hash: &dyn Fn(&str) -> String,
    ) -> Result<Call, Error> {
        self.is_answer_json = asks_for_json(call);
        let text = request::request_text(call)?;
        matches.sort_by_key(|(range, _)| range.start);
        let mut placeholders = HashMap::new();
        for (range, masking) in without_placeholders(&text.text, occurrences(&text, matches)?) {
            let value = text.text.get(range.clone()).unwrap_or_default();
            let replacement = placeholders.entry(value).or_insert_with(|| {
                let placeholder = placeholder::new(&masking.category, &hash(value));
                let key = placeholder::key(&placeholder);
                self.values.insert(key, (value.to_owned(), masking));
                placeholder
            });
            others.push(Redaction {
                start: range.start as u32,
                end: range.end as u32,
                replacement: replacement.clone(),
            });
        }
        request::edit(call, others, true)
    }
}

fn asks_for_json(call: &Call) -> bool {
    let Operation::Infer(infer) = &call.operation else {
        return false;
    };
    Document::of(&infer.body).is_ok_and(|document| {
        let mut formats = FORMATS.iter().filter_map(|path| document.root().at(path));
        formats.any(|format| format.text().starts_with("json"))
    })
}

fn locate<'a>(text: &'a Text, range: &Range<usize>) -> Result<(&'a Part, &'a Source), Error> {
    let start = range.start as u32;
    let end = range.end as u32;
    let index = text.parts.partition_point(|part| part.end < start);
    let found = text.parts.get(index).zip(text.sources.get(index));
    let fits = |part: &Part| part.start <= start && end <= part.end;
    let found = found.filter(|(part, _)| fits(part) && text.text.get(range.clone()).is_some());
    found.ok_or(Error::OutOfRange { start, end })
}

/// Splits a match, such as a private key, into its lines without their margins. An agent's tools number
/// the lines of a file, and those numbers must not be written back as part of a value.
fn lines(text: &str, range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let value = text.get(range.clone());
    // An invalid range is reported where it is located.
    let invalid = value.is_none().then(|| range.clone());
    let mut end = range.start;
    let lines = value
        .into_iter()
        .flat_map(|text| text.split_inclusive('\n'));
    let ranges = lines.map(move |line| {
        let is_first = end == range.start;
        end += line.len();
        let rest = if is_first { line } else { without_margin(line) };
        let start = end - rest.len();
        start..start + rest.trim_end_matches(['\r', '\n']).len()
    });
    ranges.chain(invalid)
}

fn without_margin(line: &str) -> &str {
    let line = line.trim_start();
    let after_number = line.trim_start_matches(|letter: char| letter.is_ascii_digit());
    let rest = after_number.trim_start_matches(' ');
    let rest = rest.strip_prefix([':', '|', '→', '\t']);
    rest.filter(|_| after_number.len() < line.len())
        .map_or(line, str::trim_start)
}

/// Adds the further occurrences of the matched values, and merges the ranges that overlap.
///
/// The provider wrote a signed block, and refuses a changed one. So such a block is masked only where
/// it has a value from the caller, which means that it is older than the rule.
fn occurrences(text: &Text, matches: Vec<Match>) -> Result<Vec<Match>, Error> {
    let value = |range: &Range<usize>| text.text.get(range.clone()).unwrap_or_default();
    let is_signed = |source: &Source| source.section == Section::Thinking { is_signed: true };
    let mut first: HashMap<&str, (u32, Arc<Masking>)> = HashMap::new();
    let mut all = Vec::new();
    let matches = matches.into_iter().flat_map(|(range, masking)| {
        lines(&text.text, range).map(move |line| (line, Arc::clone(&masking)))
    });
    for (range, masking) in matches.filter(|(range, _)| !range.is_empty()) {
        let (_, source) = locate(text, &range)?;
        if !is_signed(source) {
            let turn = source.turn.max(1);
            let entry = first.entry(value(&range));
            let known = entry.or_insert((turn, Arc::clone(&masking)));
            if turn < known.0 {
                *known = (turn, Arc::clone(&masking));
            }
        }
        all.push((range, masking, source));
    }
    let mut all: Vec<Match> = all
        .into_iter()
        .filter_map(|(range, _, source)| {
            let (turn, masking) = first.get(value(&range))?;
            let is_kept = !is_signed(source) || (*turn < source.turn && turn % 2 == 1);
            is_kept.then(|| (range, Arc::clone(masking)))
        })
        .collect();
    let values: Vec<_> = first.into_iter().collect();
    let finder = AhoCorasick::builder()
        .kind(Some(AhoCorasickKind::ContiguousNFA))
        .build(values.iter().map(|(value, _)| value))
        .map_err(|_| Error::TooManyTexts)?;
    for (count, found) in finder.find_overlapping_iter(&text.text).enumerate() {
        if count > FIELDS_MAX {
            return Err(Error::TooManyTexts);
        }
        if let Some((value, (turn, masking))) = values.get(found.pattern().as_usize())
            && let Ok((part, source)) = locate(text, &found.range())
            && part.role != Role::Definition
            && !is_signed(source)
            && source.turn.max(1) >= *turn
            && (!is_word(value) || (source.is_from_model() && stands_alone(text, found.range())))
        {
            all.push((found.range(), Arc::clone(masking)));
        }
    }
    all.sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));
    all.dedup_by(|(next, _), (kept, _)| {
        let overlaps = next.start < kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    Ok(all)
}

/// Whether a value, such as the password `postgres`, also occurs as ordinary text. Masking all of that
/// would give the value away, so it is masked again only where the model may have written it.
fn is_word(value: &str) -> bool {
    let is_all = |class: fn(&u8) -> bool| value.as_bytes().iter().all(class);
    let is_plain = is_all(u8::is_ascii_lowercase) || is_all(u8::is_ascii_digit);
    value.len()
        < if is_plain {
            PLAIN_BYTES_MIN
        } else {
            VALUE_BYTES_MIN
        }
}

fn stands_alone(text: &Text, range: Range<usize>) -> bool {
    let is_letter = |at| {
        text.text
            .as_bytes()
            .get(at)
            .is_some_and(u8::is_ascii_alphanumeric)
    };
    !range.start.checked_sub(1).is_some_and(is_letter) && !is_letter(range.end)
}

/// Cuts the placeholders of an earlier rule out of sorted matches, so that no value contains one.
fn without_placeholders(text: &str, matches: Vec<Match>) -> Vec<Match> {
    let mut taken = placeholder::find(text, false)
        .map(|found| found.range)
        .peekable();
    let mut pieces = Vec::with_capacity(matches.len());
    for (mut range, masking) in matches {
        while let Some(next) = taken
            .peek()
            .filter(|other| other.start < range.end)
            .cloned()
        {
            pieces.push((range.start..next.start, Arc::clone(&masking)));
            range.start = range.start.max(next.end);
            if next.end > range.end {
                break;
            }
            taken.next();
        }
        pieces.push((range, masking));
    }
    pieces.retain(|(range, _)| !range.is_empty());
    pieces
}
