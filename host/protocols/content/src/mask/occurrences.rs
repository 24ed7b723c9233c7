//! Finds every place of a request at which a masked value occurs.
//!
//! A restored value returns in the next request as history, often without the context in which a rule
//! found it. So a value is masked wherever it occurs, from the turn in which it was found. Earlier
//! turns have been sent, and must stay as they are for the provider's prompt cache.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use aho_corasick::{AhoCorasick, AhoCorasickKind};

use super::{Masking, Match, Rule};
use crate::field::FIELDS_MAX;
use crate::reading::{self, Reading};
use crate::recall::{Key, Trace};
use crate::source::{Section, Source};
use crate::wording::Wording;
use crate::{Error, Part, Role, Text};

/// The lengths of a private key's lines.
const KEY_LINE_BYTES: [usize; 3] = [64, 70, 76];
/// The most earlier texts that keep a value. Further ones are masked from the next request on.
const SENT_TEXTS_MAX: usize = 16;

/// The first turn in which a rule found a value, and how it masks the value.
type Origin = (u32, Arc<Masking>);

/// An occurrence of a value.
#[derive(Clone)]
struct Place<'a> {
    range: Range<usize>,
    part: &'a Part,
    source: &'a Source,
}

impl Place<'_> {
    /// Returns the turn since which its text is part of the prompt. Metadata, a prediction and other
    /// settings have none.
    fn cached_turn(&self) -> Option<u32> {
        let turn = self.source.turn;
        let is_prompt = turn > 0 || matches!(self.part.role, Role::System | Role::Definition);
        is_prompt.then(|| turn.max(1))
    }
}

/// A search of one request for one rule's values.
pub(crate) struct Search<'a> {
    text: &'a Text,
    rule: &'a Rule<'a>,
    key: Key,
    /// The hashes of the rule's version and of the model.
    version: u64,
    model: u64,
    found: Vec<Match>,
    traces: HashMap<u64, Trace>,
    /// The hashes of parts, by their starts.
    hashes: HashMap<u32, u64>,
}

impl<'a> Search<'a> {
    /// Returns the rule's `matches` and all other occurrences of its values, in order and without
    /// overlaps, and the values to remember.
    pub fn run(
        text: &'a Text,
        rule: &'a Rule<'a>,
        matches: Vec<Match>,
    ) -> Result<(Vec<Match>, Vec<Trace>), Error> {
        let key = Key::derive(rule.hash);
        let mut search = Self {
            text,
            rule,
            version: key.hash_name(rule.version),
            model: key.hash_name(rule.model),
            key,
            found: Vec::new(),
            traces: HashMap::new(),
            hashes: HashMap::new(),
        };
        let origins = search.add_matches(matches)?;
        if rule.recall.count() > 0 {
            let mut applies = HashMap::new();
            Reading::each(&text.text, |reading| {
                search.add_remembered(reading, &mut applies)
            })?;
        }
        search.add_repetitions(origins)?;
        let mut all = search.found;
        all.sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));
        all.dedup_by(|(next, _), (kept, _)| {
            let overlaps = next.start < kept.end;
            if overlaps {
                kept.end = kept.end.max(next.end);
            }
            overlaps
        });
        Ok((all, search.traces.into_values().collect()))
    }

    /// Adds the rule's own matches, and returns the origin of each value.
    ///
    /// A signed block is dropped if it is masked. So a match in one counts only if the caller had the
    /// value first.
    fn add_matches(&mut self, mut matches: Vec<Match>) -> Result<HashMap<&'a str, Origin>, Error> {
        let text = self.text;
        let value = |range: &Range<usize>| text.text.get(range.clone()).unwrap_or_default();
        let mut origins: HashMap<&str, Origin> = HashMap::new();
        let mut located = Vec::new();
        matches.sort_by_key(|(range, _)| range.start);
        let matches = matches.into_iter().flat_map(|(range, masking)| {
            lines(&text.text, range).map(move |line| (line, Arc::clone(&masking)))
        });
        for (range, masking) in matches.filter(|(range, _)| !range.is_empty()) {
            let (_, source) = locate(text, &range)?;
            if !is_signed(source) {
                let turn = source.turn.max(1);
                let entry = origins.entry(value(&range));
                let known = entry.or_insert((turn, Arc::clone(&masking)));
                if turn < known.0 {
                    *known = (turn, masking);
                }
            }
            located.push((range, source));
        }
        for (range, source) in located {
            if let Some((turn, masking)) = origins.get(value(&range))
                && (!is_signed(source) || (*turn < source.turn && turn % 2 == 1))
            {
                self.found.push((range, Arc::clone(masking)));
            }
        }
        Ok(origins)
    }

    /// Adds the values that earlier requests had. `applies` keeps the rule's answer for each category.
    fn add_remembered(
        &mut self,
        reading: &Reading<'_>,
        applies: &mut HashMap<&'a str, bool>,
    ) -> Result<(), Error> {
        let rule = self.rule;
        for (read, trace) in rule.recall.find(&self.key, &reading.text)? {
            let value = reading.text.get(read.clone()).unwrap_or_default();
            let category = &*trace.category;
            let mut maskings = rule.maskings.iter();
            let masking = maskings.find(|own| *own.category == *category);
            let Some((masking, place)) = masking.zip(maskable(self.text, reading, read)) else {
                continue;
            };
            let ask = || rule.review.applies(category, value);
            if !*applies.entry(category).or_insert_with(ask) {
                continue;
            }
            let version = self.version;
            let reviewed = self.traces.entry(trace.id()).or_insert_with(|| {
                let mut own = trace.clone();
                if own.version != version && !rule.review.excepts(category, value) {
                    own.version = version;
                }
                own
            });
            let was_sent = !trace.sent_in.is_empty();
            let is_secret = reviewed.version == version && !is_ordinary(value, was_sent);
            if self.hides(place.source, is_secret, Some(trace))
                && !(was_sent && trace.sent_in.contains(&self.hash(place.part)))
            {
                self.found.push((place.range, Arc::clone(masking)));
            }
        }
        Ok(())
    }

    /// Adds the further occurrences of the values that the rule has found in this request.
    fn add_repetitions(&mut self, origins: HashMap<&str, Origin>) -> Result<(), Error> {
        let mut earliest: HashMap<String, &Origin> = HashMap::new();
        for (matched, origin) in &origins {
            let lines = key_lines(matched).map(str::to_owned);
            for value in reading::values(matched).into_iter().chain(lines) {
                let known = earliest.entry(value).or_insert(origin);
                if (origin.0, &origin.1.category) < (known.0, &known.1.category) {
                    *known = origin;
                }
            }
        }
        let mut values: Vec<_> = earliest.into_iter().collect();
        // Where two values have one spelling, each request must choose the same.
        values.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let places = self.places(values.iter().map(|(value, _)| value))?;
        for ((value, (turn, masking)), places) in values.into_iter().zip(places) {
            let mut sent_in = Vec::new();
            let mut repetitions = Vec::new();
            for place in places {
                if is_signed(place.source) || place.cached_turn().is_none_or(|own| own >= *turn) {
                    repetitions.push(place);
                } else if sent_in.len() < SENT_TEXTS_MAX {
                    let hash = self.hash(place.part);
                    if !sent_in.contains(&hash) {
                        sent_in.push(hash);
                    }
                }
            }
            let was_sent = !sent_in.is_empty();
            let known_to = (was_sent || turn.is_multiple_of(2)).then_some(self.model);
            let category = Arc::clone(&masking.category);
            let trace = Trace::new(&self.key, &value, category, self.version);
            let trace = trace.map(|own| own.with_exposure(self.rule.recall, &sent_in, known_to));
            let is_secret = !is_ordinary(&value, was_sent);
            for place in repetitions {
                if self.hides(place.source, is_secret, trace.as_ref()) {
                    self.found.push((place.range, Arc::clone(masking)));
                }
            }
            self.traces.extend(trace.map(|trace| (trace.id(), trace)));
        }
        Ok(())
    }

    /// Returns the places of each value, in any spelling.
    fn places<'v>(
        &self,
        values: impl ExactSizeIterator<Item = &'v String>,
    ) -> Result<Vec<Vec<Place<'a>>>, Error> {
        let mut places = vec![Vec::new(); values.len()];
        if places.is_empty() {
            return Ok(places);
        }
        let finder = AhoCorasick::builder()
            .kind(Some(AhoCorasickKind::ContiguousNFA))
            .build(values)
            .map_err(|_| Error::TooManyValues)?;
        Reading::each(&self.text.text, |reading| {
            for (count, found) in finder.find_overlapping_iter(&*reading.text).enumerate() {
                if count > FIELDS_MAX {
                    return Err(Error::TooManyValues);
                }
                if let Some(own) = places.get_mut(found.pattern().as_usize()) {
                    own.extend(maskable(self.text, reading, found.range()));
                }
            }
            Ok(())
        })?;
        Ok(places)
    }

    /// Whether a value is masked in a text. The model's messages may have had it restored, but its
    /// signed thinking has not. That is dropped if it is masked, so it keeps what the model knows.
    fn hides(&self, source: &Source, is_secret: bool, trace: Option<&Trace>) -> bool {
        if !is_signed(source) {
            return is_secret || source.is_from_model();
        }
        let is_known = |trace: &Trace| trace.known_to == Some(self.model);
        is_secret && !trace.is_some_and(is_known)
    }

    fn hash(&mut self, part: &Part) -> u64 {
        let text = self.text.text.get(part.start as usize..part.end as usize);
        let hash = || self.key.hash_sent(self.model, text.unwrap_or_default());
        *self.hashes.entry(part.start).or_insert_with(hash)
    }
}

fn is_signed(source: &Source) -> bool {
    matches!(
        source.section,
        Section::Thinking {
            is_signed: true,
            ..
        }
    )
}

/// Whether a value also occurs as ordinary text, as a word does that the model got before a rule found
/// it. Such a value is masked again only where the model may have written it.
fn is_ordinary(value: &str, was_sent: bool) -> bool {
    match Wording::of(value) {
        Wording::Ordinary => true,
        Wording::Word => was_sent,
        Wording::Distinct => false,
    }
}

/// Returns the place of an occurrence that the rule has not matched itself, if it may be masked.
fn maskable<'a>(text: &'a Text, reading: &Reading<'_>, read: Range<usize>) -> Option<Place<'a>> {
    let range = reading.original(read.clone());
    let (part, source) = locate(text, &range).ok()?;
    // A provider refuses a schema or a block whose keyword has changed.
    let is_keyword = range.len() == (part.end - part.start) as usize
        && (part.role == Role::Definition
            || matches!(&source.names, [Some(key), _] if &**key == "type"));
    let is_value = (reading.stands_alone(&read) && !is_keyword)
        || Wording::of(reading.text.get(read)?) == Wording::Distinct;
    let is_login = part.role == Role::Definition && source.is_login();
    // Without its signed summary, a conversation would lose its past.
    let is_summary = matches!(
        source.section,
        Section::Thinking {
            is_summary: true,
            ..
        }
    );
    (is_value && !is_summary && !is_login).then_some(Place {
        range,
        part,
        source,
    })
}

/// Returns the lines of a private key in a value, without escaped line breaks and margins. A tool may
/// print one of them alone.
fn key_lines(value: &str) -> impl Iterator<Item = &str> {
    let is_digit = |letter: char| letter.is_ascii_alphanumeric() || "+/".contains(letter);
    let lines = value.split("\\n");
    let words = lines.flat_map(move |line| line.split(move |letter| !is_digit(letter)));
    words
        .map(|word| {
            word.strip_prefix('+')
                .filter(|_| word.len() % 2 == 1)
                .unwrap_or(word)
        })
        .filter(|word| KEY_LINE_BYTES.contains(&word.len()))
}

pub(crate) fn locate<'a>(
    text: &'a Text,
    range: &Range<usize>,
) -> Result<(&'a Part, &'a Source), Error> {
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
