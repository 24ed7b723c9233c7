//! Replacements of byte ranges. A list of them is sorted and free of overlaps, unless noted.

use std::ops::Range;

use kgents_types::Payload;

use crate::json::{self, Node};

#[derive(Clone, Debug)]
pub(crate) struct Splice {
    pub range: Range<usize>,
    pub text: String,
}

impl Splice {
    pub fn new(range: Range<usize>, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { range, text }
    }
}

/// Sorts any list. Overlapping splices become one, with the text of the first.
pub(crate) fn merged(mut splices: Vec<Splice>) -> Vec<Splice> {
    splices.sort_by_key(|splice| (splice.range.start, !splice.range.is_empty()));
    splices.dedup_by(|next, kept| {
        let overlaps = next.range.start < kept.range.end;
        if overlaps {
            kept.range.end = kept.range.end.max(next.range.end);
        }
        overlaps
    });
    splices
}

pub(crate) fn apply_bytes(source: &[u8], splices: &[Splice]) -> Vec<u8> {
    let mut result = Vec::new();
    let mut at = 0;
    for splice in splices {
        result.extend_from_slice(source.get(at..splice.range.start).unwrap_or_default());
        result.extend_from_slice(splice.text.as_bytes());
        at = splice.range.end;
    }
    result.extend_from_slice(source.get(at..).unwrap_or_default());
    result
}

pub(crate) fn apply(source: &str, splices: &[Splice]) -> String {
    String::from_utf8_lossy(&apply_bytes(source.as_bytes(), splices)).into_owned()
}

/// Applies any list. A changed payload loses the bytes of its original dialect.
pub(crate) fn payload(original: &Payload, splices: Vec<Splice>) -> Payload {
    if splices.is_empty() {
        return original.clone();
    }
    Payload::trusted(apply_bytes(original.as_bytes(), &merged(splices)).into())
}

/// The parts of `splices` within `window`, relative to its start. One that starts earlier only
/// deletes.
pub(crate) fn clipped(splices: &[Splice], window: &Range<usize>) -> Vec<Splice> {
    let first = splices.partition_point(|splice| splice.range.end <= window.start);
    let clip = |Splice { range, text }: &Splice| {
        let start = range.start.checked_sub(window.start);
        let end = range.end.min(window.end) - window.start;
        Splice::new(start.unwrap_or(0)..end, start.map_or("", |_| text))
    };
    let later = splices.get(first..).unwrap_or_default().iter();
    let within = later.take_while(|splice| splice.range.start < window.end);
    within.map(clip).collect()
}

/// Translates splices of a string's text to splices of its `literal`, which is at `offset`.
pub(crate) fn escaped(literal: &str, offset: usize, splices: &[Splice]) -> Vec<Splice> {
    let mut raw = 1;
    let mut decoded = 0;
    let mut advance = |target: usize| {
        while decoded < target {
            let rest = literal.as_bytes().get(raw..).unwrap_or_default();
            let window = rest.get(..target - decoded).unwrap_or(rest);
            let (text_bytes, raw_bytes) = match memchr::memchr(b'\\', window) {
                Some(0) => {
                    json::escape(rest).map_or((1, 1), |escape| (escape.0.len_utf8(), escape.1))
                }
                Some(plain) => (plain, plain),
                None => (target - decoded, target - decoded),
            };
            decoded += text_bytes;
            raw += raw_bytes;
        }
        offset + raw
    };
    let translate = |Splice { range, text }: &Splice| {
        let range = advance(range.start)..advance(range.end);
        Splice::new(range, json::unquoted(&json::quote(text)))
    };
    splices.iter().map(translate).collect()
}

/// Removes the marked items of an array or object, each with a comma.
pub(crate) fn removals(items: &[(Range<usize>, bool)]) -> Vec<Splice> {
    let last_kept = items.iter().rposition(|(_, is_removed)| !is_removed);
    let span = |index: usize| items.get(index).map(|(span, _)| span);
    let removed = items.iter().enumerate().filter(|(_, item)| item.1);
    let remove = |(index, (own, _)): (usize, &(Range<usize>, bool))| {
        let range = match (index.checked_sub(1).and_then(span), span(index + 1)) {
            (_, Some(next)) if Some(index) < last_kept => own.start..next.start,
            (Some(previous), _) => previous.end..own.end,
            (None, _) => own.clone(),
        };
        Splice::new(range, "")
    };
    removed.map(remove).collect()
}

/// Sets a member of `object` to `value`, which is JSON. A new member comes last.
pub(crate) fn set_member(object: Node<'_>, name: &str, value: &str) -> Vec<Splice> {
    let named = object.members().filter(|(key, _)| key.text() == name);
    let replace = |(_, old): (_, Node<'_>)| Splice::new(old.span(), value);
    let splices: Vec<_> = named.map(replace).collect();
    if !splices.is_empty() {
        return splices;
    }
    let comma = object.members().next().map_or("", |_| ",");
    let end = object.span().end - 1;
    let name = json::quote(name);
    vec![Splice::new(end..end, format!("{comma}{name}:{value}"))]
}
