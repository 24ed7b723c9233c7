//! Masks a provider's key and the operator's secret headers where the provider repeats them.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::hash::BuildHasher as _;

use bytes::Bytes;
use foldhash::HashMap;
use foldhash::fast::FixedState;
use kgents_types::Payload;
use kgents_types::cause::mask_secrets;
use kgents_types::json::well_formed;
use memchr::memmem;
use serde_json::Value;

/// A shorter value is too likely to be ordinary text in an answer.
const SECRET_BYTES_MIN: usize = 8;
/// A shorter value that has only letters is a placeholder, such as `anything`.
const WORD_BYTES_MAX: usize = 16;
/// A shorter start of a secret delays no event: many words end in `s`, and `sk-` is public.
const HELD_BYTES_MIN: usize = 4;
/// The start of a secret is forgotten after this many events of other texts.
const IDLE_EVENTS_MAX: usize = 32;
/// Enough for a long key that arrives one character at a time.
const HELD_EVENTS_MAX: usize = 512;

/// The values that the mesh has sent to a provider, and that no caller may see.
#[derive(Default)]
pub(crate) struct Secrets {
    /// The key and all header values. They are masked in errors and response headers.
    pub all: Vec<String>,
    /// Those that are also masked in answers.
    credentials: Vec<String>,
}

impl Secrets {
    /// Adds a value. A setting, such as a title, is no credential.
    pub fn add(&mut self, value: &str, is_credential: bool) {
        let is_word = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphabetic());
        // A provider may quote a value without its scheme.
        let bare = match value.split_once(' ') {
            Some((_, token)) if is_credential && !token.contains(' ') => token,
            _ => value.trim_start_matches("Bearer "),
        };
        let is_placeholder = bare.len() < WORD_BYTES_MAX && is_word(bare);
        if is_credential && bare.len() >= SECRET_BYTES_MIN && !is_placeholder {
            self.credentials.push(bare.to_owned());
        }
        self.all.extend([value, bare].map(str::to_owned));
    }

    /// Masks the credentials in a body or an event. Without one, the bytes are returned as they are.
    pub fn mask(&self, body: Bytes) -> Bytes {
        let parsed = self.may_be_escaped(&body).then(|| parse(&body));
        let unescaped = parsed.flatten().map(|value| value.to_string());
        let text = unescaped.as_ref().map_or(&*body, String::as_bytes);
        let is_in_text = |secret: &String| memmem::find(text, secret.as_bytes()).is_some();
        if self.credentials.iter().any(is_in_text) {
            mask_secrets(&String::from_utf8_lossy(text), &self.credentials).into()
        } else {
            body
        }
    }

    /// Whether JSON escapes a character that a credential has, as some encoders do with `/`, `+` or `=`.
    fn may_be_escaped(&self, body: &[u8]) -> bool {
        let is_used = |char: char| self.credentials.iter().any(|secret| secret.contains(char));
        let escaped = |at: usize| match body.get(at + 1..)? {
            [b'/', ..] => Some('/'),
            [b'u', b'0', b'0', digits @ ..] => {
                let digits = str::from_utf8(digits.get(..2)?).ok()?;
                u8::from_str_radix(digits, 16).ok().map(char::from)
            }
            _ => None,
        };
        let escapes = memchr::memchr_iter(b'\\', body);
        escapes.filter_map(escaped).any(is_used)
    }

    /// The longest end of `text` with which a credential starts.
    fn started<'a>(&self, text: &'a str) -> Option<&'a str> {
        let ends = self.credentials.iter().filter_map(|secret| {
            let starts = text.len().saturating_sub(secret.len())..text.len();
            let mut ends = starts.filter_map(|start| text.get(start..));
            ends.find(|end| secret.starts_with(end))
        });
        ends.max_by_key(|end| end.len())
    }
}

/// Masks a credential that a stream splits over the deltas of one text. Events stay as they are, and
/// wait only while a text ends in the start of a credential.
#[derive(Default)]
pub(crate) struct SplitMask {
    /// For each such text: that start, and the number of events since.
    starts: HashMap<u64, (String, usize)>,
    held: VecDeque<Payload>,
}

impl SplitMask {
    /// Takes an event and its parsed data. Returns the events that can be sent.
    pub fn push(&mut self, secrets: &Secrets, event: Payload, data: &mut Value) -> Vec<Payload> {
        if secrets.credentials.is_empty() {
            return vec![event];
        }
        self.held.push_back(event);
        self.starts.retain(|_, (_, idle)| {
            *idle += 1;
            *idle <= IDLE_EVENTS_MAX
        });
        visit_deltas(data, (0, ""), false, &mut |id, delta| {
            let mut text = Cow::Borrowed(delta.as_str());
            if let Some((start, _)) = self.starts.remove(&id) {
                let joined = start + delta.as_str();
                text = mask_secrets(&joined, &secrets.credentials).into();
                if text != joined {
                    let same = joined.bytes().zip(text.bytes()).take_while(|(a, b)| a == b);
                    let kept = same.count().min(joined.len() - delta.len());
                    self.replace_end(id, joined.len() - kept, text.get(kept..).unwrap_or("***"));
                }
            }
            let start = secrets.started(&text).map(|it| (id, (it.to_owned(), 0)));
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
            visit_deltas(&mut value, (0, ""), false, &mut |id, delta| {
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
