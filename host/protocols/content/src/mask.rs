//! Replaces values in a model request by placeholders that the answer can turn back.

mod occurrences;

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use kgents_types::{Call, Operation};

use self::occurrences::Search;
use crate::escaping::{self, CONTEXT_BYTES, Escaping};
use crate::json::Document;
use crate::pairing::MaskedRequest;
use crate::recall::{Recall, Trace};
use crate::source::Section;
use crate::{Error, Redaction, Text, placeholder, request};

/// How far before a value of a request its opening quote is looked for.
const SOURCE_CONTEXT_BYTES: usize = 256;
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
    pub category: Arc<str>,
    /// The tools that get the values back; all if `None`.
    pub restore_in: Option<Vec<String>>,
    /// The hosts that get the values in addresses without a pairing, in lower case.
    pub restore_at: Vec<String>,
}

/// One rule's masking of one caller's request.
pub struct Rule<'a> {
    /// One for each category that the rule restores.
    pub maskings: &'a [Arc<Masking>],
    /// The values that the rule has masked for this caller.
    pub recall: &'a Recall,
    /// The model that gets the request.
    pub model: &'a str,
    /// The version of the rule.
    pub version: &'a str,
    /// Returns a value's keyed hash, which ends in hexadecimal digits. The key of `recall` is derived
    /// from it too, so it must be the same for each request of the caller.
    pub hash: &'a dyn Fn(&str) -> String,
    /// Decides about remembered values.
    pub review: &'a dyn Review,
}

/// Asks a rule about a remembered value, which the rule cannot find by itself.
pub trait Review {
    /// Whether the rule masks such values in this call.
    fn applies(&self, category: &str, value: &str) -> bool;

    /// Whether the rule leaves this value as it is, although an earlier version masked it.
    fn excepts(&self, category: &str, value: &str) -> bool;
}

/// The result of [`Masks::apply`].
pub struct Masked {
    /// The request, if it has changed.
    pub call: Option<Call>,
    /// The categories of the masked values.
    pub categories: BTreeSet<Arc<str>>,
    /// The values for [`Recall::remember`].
    pub traces: Vec<Trace>,
}

#[derive(Clone, PartialEq, Eq)]
struct Value {
    /// As the request has it, with its escapes.
    text: String,
    masking: Arc<Masking>,
    /// The escapings of the places that have this text, the first place's first. Empty if the text is
    /// the same in all.
    escapings: Vec<Escaping>,
}

/// The masked values of one request, by their placeholders in lower case. `Debug` hides them.
#[derive(Clone, Default, PartialEq)]
pub struct Masks {
    values: HashMap<String, Value>,
    /// One for each rule that has masked a value. They share the bytes of their bodies with the calls.
    pub(crate) requests: Vec<MaskedRequest>,
    pub(crate) is_answer_json: bool,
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

    /// Returns the text to put in place of a placeholder that follows `before` in this section of the
    /// answer.
    pub(crate) fn value(
        &self,
        before: &str,
        placeholder: &str,
        section: &Section,
    ) -> Option<(String, Arc<Masking>)> {
        let value = self.values.get(&placeholder::key(placeholder))?;
        let is_in_json = self.is_answer_json && *section == Section::Text;
        let escaping = match Escaping::after(before, CONTEXT_BYTES) {
            Escaping::None if is_in_json => Escaping::Quoted,
            escaping => escaping,
        };
        let starts_line = before.is_empty() || before.ends_with('\n');
        let mut text = value.written(escaping, starts_line);
        if is_in_json && escaping::unescape(&text).is_none() {
            text = Escaping::Quoted.encode(&text);
        }
        Some((text, Arc::clone(&value.masking)))
    }

    /// Masks the `matches` in a call's [`crate::request_text`] and the values that the rule remembers,
    /// and applies the `others`.
    ///
    /// # Errors
    /// As [`crate::redact_request`], or the values occur too often.
    pub fn apply(
        &mut self,
        call: &Call,
        (matches, mut others): (Vec<Match>, Vec<Redaction>),
        rule: &Rule<'_>,
    ) -> Result<Masked, Error> {
        let text = request::request_text(call)?;
        let (found, traces) = Search::run(&text, rule, matches)?;
        let found = without_placeholders(&text.text, found);
        let categories = found.iter().map(|(_, own)| Arc::clone(&own.category));
        let categories = categories.collect();
        let redactions = self.add(&text, found, rule.hash)?;
        if !redactions.is_empty() {
            others.extend_from_slice(&redactions);
            let call = call.clone();
            self.requests.push(MaskedRequest { call, redactions });
        }
        let call = if others.is_empty() {
            None
        } else {
            self.is_answer_json = asks_for_json(call);
            Some(request::edit(call, others, true)?)
        };
        Ok(Masked {
            call,
            categories,
            traces,
        })
    }

    /// Keeps the values at these sorted ranges, and returns the redactions that mask them.
    fn add(
        &mut self,
        text: &Text,
        found: Vec<Match>,
        hash: &dyn Fn(&str) -> String,
    ) -> Result<Vec<Redaction>, Error> {
        let slice = |range: Range<usize>| text.text.get(range).unwrap_or_default();
        let mut placeholders = HashMap::new();
        let mut redactions = Vec::with_capacity(found.len());
        // The end of the text as the model sees it, so that a repeated line gets the same escaping.
        let mut seen = String::new();
        let mut seen_end = 0;
        for (range, masking) in found {
            let (part, _) = occurrences::locate(text, &range)?;
            let near = range.start.saturating_sub(SOURCE_CONTEXT_BYTES);
            let start = text.text.floor_char_boundary(near).max(part.start as usize);
            if start > seen_end {
                seen.clear();
            }
            seen.push_str(slice(start.max(seen_end)..range.start));
            let own = slice(range.clone());
            let replacement = placeholders
                .entry(own)
                .or_insert_with(|| placeholder::new(&masking.category, &hash(own)));
            let entry = self.values.entry(placeholder::key(replacement));
            let value = entry.or_insert_with(|| Value {
                text: own.to_owned(),
                masking,
                escapings: Vec::new(),
            });
            value.note_place(&seen);
            seen.push_str(replacement);
            seen_end = range.end;
            redactions.push(Redaction {
                start: range.start as u32,
                end: range.end as u32,
                replacement: replacement.clone(),
            });
        }
        Ok(redactions)
    }
}

impl Value {
    /// Notes that the value follows `before`. An answer shows less of a line than a request does, so
    /// both readings count.
    fn note_place(&mut self, before: &str) {
        if escaping::is_plain(&self.text) {
            return;
        }
        for bytes in [SOURCE_CONTEXT_BYTES, CONTEXT_BYTES] {
            let escaping = Escaping::after(before, bytes);
            if !self.escapings.contains(&escaping) {
                self.escapings.push(escaping);
            }
        }
    }

    /// Returns the value for a place with this escaping. A place like one of the request's gets the
    /// original bytes.
    fn written(&self, escaping: Escaping, starts_line: bool) -> String {
        let source = self.escapings.first();
        let Some(source) = source.filter(|_| !self.escapings.contains(&escaping)) else {
            return self.text.clone();
        };
        let text = escaping.encode(&source.decode(&self.text));
        // A key's line breaks belong in a file of its own, but would end a setting.
        if text.contains(char::is_control) && !starts_line {
            return self.text.clone();
        }
        text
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
