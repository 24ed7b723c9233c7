//! Masks a credential that is split over the events of a stream, or over the parts of an A2A text.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::hash::BuildHasher as _;

use bytes::Bytes;
use foldhash::HashMap;
use foldhash::fast::FixedState;
use kgents_types::Payload;
use kgents_types::json::well_formed;
use serde_json::Value;

use super::{Place, Secrets, json};

/// A shorter start of a secret delays no event: many words end in `s`, and `sk-` is public.
const HELD_BYTES_MIN: usize = 4;
/// The start of a secret is forgotten after this many events of other texts.
const IDLE_EVENTS_MAX: usize = 32;
/// Enough for a long key that arrives one character at a time.
const HELD_EVENTS_MAX: usize = 512;
/// Where an A2A event has the parts that continue a text.
const PART_HOLDERS: [&str; 2] = ["/artifactUpdate/artifact", "/statusUpdate/status/message"];

/// The longest end of `text` with which a credential starts.
fn started<'a>(secrets: &Secrets, text: &'a str) -> Option<&'a str> {
    let ends = secrets.values(Place::Result).filter_map(|secret| {
        let starts = text.len().saturating_sub(secret.len())..text.len();
        let mut ends = starts.filter_map(|start| text.get(start..));
        ends.find(|end| secret.starts_with(end))
    });
    ends.max_by_key(|end| end.len())
}

/// Masks a credential that a stream splits over the deltas of one text. Events stay as they are, and
/// wait only while a text ends in the start of a credential.
#[derive(Default)]
pub struct SplitMask {
    /// For each such text: that start, and the number of events since.
    starts: HashMap<u64, (String, usize)>,
    held: VecDeque<Payload>,
}

impl SplitMask {
    /// Takes an event and its parsed data. Returns the events that can be sent.
    pub fn push(&mut self, secrets: &Secrets, event: Payload, data: &mut Value) -> Vec<Payload> {
        if secrets.values(Place::Result).next().is_none() {
            return vec![event];
        }
        self.held.push_back(event);
        self.starts.retain(|_, (_, idle)| {
            *idle += 1;
            *idle <= IDLE_EVENTS_MAX
        });
        visit_texts(data, &mut |id, delta| {
            let mut text = Cow::Borrowed(delta.as_str());
            if let Some((start, _)) = self.starts.remove(&id) {
                let joined = start + delta.as_str();
                text = secrets.mask_text(&joined).into();
                if text != joined {
                    let same = joined.bytes().zip(text.bytes()).take_while(|(a, b)| a == b);
                    let kept = same.count().min(joined.len() - delta.len());
                    self.replace_end(id, joined.len() - kept, text.get(kept..).unwrap_or("***"));
                }
            }
            let start = started(secrets, &text).map(|it| (id, (it.to_owned(), 0)));
            self.starts.extend(start);
        });
        let waits = self
            .starts
            .values()
            .any(|(start, _)| start.len() >= HELD_BYTES_MIN);
        let kept = if waits { HELD_EVENTS_MAX } else { 0 };
        let count = self.held.len().saturating_sub(kept);
        self.held.drain(..count).collect()
    }

    /// Like [`Self::push`], for an A2A event that is not parsed yet.
    pub(crate) fn push_a2a(&mut self, secrets: &Secrets, event: Payload) -> Vec<Payload> {
        let has_text = json::texts(event.as_bytes()).next().is_some();
        let data = has_text.then(|| parse(event.as_bytes())).flatten();
        self.push(secrets, event, &mut data.unwrap_or_default())
    }

    pub(crate) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns the events that still wait, at the end of a complete stream.
    pub fn finish(&mut self) -> VecDeque<Payload> {
        std::mem::take(&mut self.held)
    }

    /// Replaces the last `bytes` of a text, as far as they are held.
    fn replace_end(&mut self, text: u64, mut bytes: usize, mut replacement: &str) {
        for event in self.held.iter_mut().rev() {
            let Some(mut value) = parse(event.as_bytes()).filter(|_| bytes > 0) else {
                break;
            };
            visit_texts(&mut value, &mut |id, delta| {
                if id == text {
                    let kept = delta.len().saturating_sub(bytes);
                    bytes = bytes.saturating_sub(delta.len());
                    let start = delta.get(..kept).unwrap_or_default();
                    *delta = format!("{start}{}", std::mem::take(&mut replacement));
                }
            });
            *event = Payload::of(&value);
        }
    }
}

/// Masks the credentials that span the parts of a message or artifact, as in a task that was streamed.
/// `None` if there is none.
pub(super) fn mask_parts(secrets: &Secrets, body: &[u8]) -> Option<Bytes> {
    let texts = Vec::from_iter(json::texts(body));
    if texts.len() < 2 || !secrets.may_be_in(Place::Result, &texts.concat()) {
        return None;
    }
    let original = parse(body)?;
    let mut masked = original.clone();
    let mut pending = vec![&mut masked];
    while let Some(value) = pending.pop() {
        edit_parts(value, |text| *text = secrets.mask_text(text));
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(members) => pending.extend(members.values_mut()),
            _ => {}
        }
    }
    (masked != original).then(|| masked.to_string().into())
}

/// Edits the text parts of a message or artifact as one text. The first part gets a changed text.
fn edit_parts(holder: &mut Value, edit: impl FnOnce(&mut String)) {
    let Some(Value::Array(parts)) = holder.get_mut("parts") else {
        return;
    };
    let texts = parts.iter().filter_map(|part| part.get("text")?.as_str());
    let joined: String = texts.collect();
    if joined.is_empty() {
        return;
    }
    let mut edited = joined.clone();
    edit(&mut edited);
    if edited != joined {
        for text in parts.iter_mut().filter_map(|part| part.get_mut("text")) {
            *text = std::mem::take(&mut edited).into();
        }
    }
}

/// Visits the strings of an event that continue a text, each with the id of that text.
fn visit_texts(event: &mut Value, visit: &mut impl FnMut(u64, &mut String)) {
    for pointer in PART_HOLDERS {
        if let Some(holder) = event.pointer_mut(pointer) {
            let artifact = holder.get("artifactId").and_then(Value::as_str);
            let id = FixedState::default().hash_one(artifact);
            return edit_parts(holder, |text| visit(id, text));
        }
    }
    visit_deltas(event, (0, ""), false, visit);
}

fn parse(json: &[u8]) -> Option<Value> {
    serde_json::from_slice(&well_formed(json)).ok()
}

/// Visits the strings that continue a text, in any model API. A text's id is a hash of its field's name,
/// and of the indexes around it.
fn visit_deltas(
    value: &mut Value,
    (mut indexes, field): (u64, &str),
    is_in_delta: bool,
    visit: &mut impl FnMut(u64, &mut String),
) {
    let hasher = FixedState::default();
    match value {
        Value::String(text) if is_in_delta && !text.is_empty() => {
            visit(hasher.hash_one((indexes, field)), text);
        }
        Value::Array(items) => {
            for item in items {
                visit_deltas(item, (indexes, field), is_in_delta, visit);
            }
        }
        Value::Object(members) => {
            for (name, index) in members.iter().filter(|(name, _)| name.ends_with("index")) {
                indexes = hasher.hash_one((indexes, name, index.as_u64()));
            }
            for (name, member) in members {
                let is_in_delta = is_in_delta || name == "delta" || name == "content_block";
                visit_deltas(member, (indexes, name), is_in_delta, visit);
            }
        }
        _ => {}
    }
}
