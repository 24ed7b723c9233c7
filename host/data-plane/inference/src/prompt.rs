//! Counts a request's input roughly, and hashes its prefixes. Pure.
//!
//! The count is a sum of weights for pairs of bytes, over a sample of the text. It needs no
//! vocabulary, which most vendors do not publish. On prose, code, JSON, base64 and ten other
//! languages it is 0.75 to 1.15 times the count of OpenAI's `o200k_base`. `prefixes` corrects it by
//! what the provider has reported.

use std::hash::{BuildHasher, Hasher};

use foldhash::quality::FixedState;
use serde_json::{Map, Value};

use crate::features::is_known;
use crate::input::{Media, media};

/// A prefix ends after this much text, about 250 tokens.
const PIECE_BYTES: usize = 1024;
/// The start of each piece that is counted.
const SAMPLE_BYTES: usize = 128;
/// Prefixes beyond this many are not kept. They are longer than any model's context.
const MARKS_MAX: usize = 16_384;
/// Counts are in hundredths of a token until they are complete.
const TOKEN: u64 = 100;
/// Encrypted reasoning is the base64 form of text with about four bytes a token.
const ENCRYPTED_BYTES_PER_TOKEN: u64 = 6;
/// The typical token count of a screenshot.
const IMAGE_TOKENS: u64 = 1500;
/// A second of audio has 10 to 32 tokens, and 20 to 40 kB in base64.
const AUDIO_BYTES_PER_TOKEN: u64 = 1000;
/// A page of a PDF has about 2,000 tokens, and 80 kB in base64.
const FILE_BYTES_PER_TOKEN: u64 = 40;
const FILE_TOKENS_MAX: u64 = 100_000;
/// The estimate for input of unknown size: a file or other state by id, or a hosted tool's result.
pub(crate) const UNKNOWN_TOKENS: u64 = 4000;
/// The fields that a model reads, in the order in which providers cache them.
#[rustfmt::skip]
const PREAMBLE: [&str; 7] =
    ["tools", "functions", "response_format", "text", "system", "instructions", "prompt"];
const HISTORY: [&str; 2] = ["messages", "input"];
/// Members that a model does not read, or that a client changes from turn to turn.
#[rustfmt::skip]
const UNREAD: [&str; 9] = [
    "cache_control", "call_id", "id", "internal_chat_message_metadata_passthrough",
    "prompt_cache_breakpoint", "status", "tool_call_id", "tool_use_id", "type",
];

/// A prefix of a prompt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    pub hash: u64,
    pub tokens: u64,
}

/// The input that a request contains.
#[derive(Clone, Debug, Default)]
pub(crate) struct Prompt {
    /// The rough count.
    pub tokens: u64,
    /// The part of it that comes before the history: tools and instructions.
    pub preamble: u64,
    /// The hash of that part.
    pub preamble_hash: u64,
    /// Its prefixes, shortest first.
    pub marks: Vec<Mark>,
}

impl Prompt {
    pub fn of(fields: &Map<String, Value>) -> Self {
        let mut counter = Counter::default();
        let unknown = fields.iter().filter(|(name, _)| !is_known(name));
        for value in PREAMBLE.into_iter().filter_map(|name| fields.get(name)) {
            counter.value(value);
        }
        let preamble = counter.hundredths / TOKEN;
        let preamble_hash = counter.hash;
        let read = HISTORY.into_iter().filter_map(|name| fields.get(name));
        for value in read.chain(unknown.map(|(_, value)| value)) {
            counter.value(value);
        }
        Self {
            tokens: counter.hundredths.div_ceil(TOKEN),
            preamble,
            preamble_hash,
            marks: counter.marks,
        }
    }

    /// The rough count of the prefix that both prompts have.
    pub fn shared(&self, other: &Self) -> u64 {
        // Each hash covers all before it, so the marks that agree come first.
        let mut low = 0;
        let mut high = self.marks.len().min(other.marks.len());
        while low < high {
            let middle = low.midpoint(high);
            let hash = |prompt: &Self| prompt.marks.get(middle).map(|mark| mark.hash);
            if hash(self) == hash(other) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        let last = low.checked_sub(1).and_then(|index| self.marks.get(index));
        last.map_or(0, |mark| mark.tokens)
    }
}

#[derive(Default)]
struct Counter {
    hundredths: u64,
    hash: u64,
    /// The bytes since the last mark.
    unmarked: usize,
    marks: Vec<Mark>,
}

impl Counter {
    fn value(&mut self, value: &Value) {
        match value {
            Value::String(text) => self.text(text.as_bytes()),
            Value::Array(items) => items.iter().for_each(|item| self.value(item)),
            Value::Object(members) => match media(value) {
                Some((kind, data)) => self.add(data.as_bytes(), media_tokens(kind, data) * TOKEN),
                None => self.members(members),
            },
            Value::Null => {}
            Value::Bool(_) | Value::Number(_) => self.hundredths += TOKEN,
        }
    }

    fn members(&mut self, members: &Map<String, Value>) {
        let is_redacted = members
            .get("type")
            .is_some_and(|kind| kind == "redacted_thinking");
        for (name, value) in members
            .iter()
            .filter(|(name, _)| !UNREAD.contains(&name.as_str()))
        {
            self.hundredths += TOKEN;
            let is_encrypted = is_redacted || name == "signature" || name.starts_with("encrypted_");
            match value.as_str().filter(|_| is_encrypted) {
                Some(data) => {
                    let hundredths = data.len() as u64 * TOKEN / ENCRYPTED_BYTES_PER_TOKEN;
                    self.add(data.as_bytes(), hundredths);
                }
                None => self.value(value),
            }
        }
    }

    fn text(&mut self, text: &[u8]) {
        let mut before = b' ';
        for piece in text.chunks(PIECE_BYTES) {
            let sample = piece.get(..SAMPLE_BYTES).unwrap_or(piece);
            let mut hundredths = 0;
            for &byte in sample {
                hundredths += weight(before, byte);
                before = byte;
            }
            before = piece.last().copied().unwrap_or(before);
            self.add(piece, hundredths * piece.len() as u64 / sample.len() as u64);
        }
    }

    fn add(&mut self, bytes: &[u8], hundredths: u64) {
        let mut hasher = FixedState::default().build_hasher();
        hasher.write_u64(self.hash);
        hasher.write(bytes);
        self.hash = hasher.finish();
        self.hundredths += hundredths;
        self.unmarked += bytes.len();
        if self.unmarked >= PIECE_BYTES && self.marks.len() < MARKS_MAX {
            self.unmarked = 0;
            self.marks.push(Mark {
                hash: self.hash,
                tokens: self.hundredths / TOKEN,
            });
        }
    }
}

fn media_tokens(kind: Media, data: &str) -> u64 {
    let bytes = data.len() as u64;
    match kind {
        Media::Image | Media::OriginalImage => IMAGE_TOKENS,
        Media::Audio => bytes.div_ceil(AUDIO_BYTES_PER_TOKEN),
        Media::Other => (bytes / FILE_BYTES_PER_TOKEN).clamp(UNKNOWN_TOKENS, FILE_TOKENS_MAX),
    }
}

/// The chance, in percent, that a token starts at `byte`.
const fn weight(before: u8, byte: u8) -> u64 {
    match (before, byte) {
        (b'a'..=b'z' | b'A'..=b'Z' | 0x80.., b'a'..=b'z') => 4,
        (b'0'..=b'9', b'a'..=b'z') => 130,
        (..=b' ', b'a'..=b'z') => 95,
        (_, b'a'..=b'z') => 65,
        (b'A'..=b'Z', b'A'..=b'Z') => 30,
        (b'a'..=b'z' | b'0'..=b'9', b'A'..=b'Z') => 125,
        (_, b'A'..=b'Z') => 100,
        (b'0'..=b'9', b'0'..=b'9') => 35,
        (_, b'0'..=b'9') => 130,
        (_, b'\n') => 50,
        (..=b' ', ..=b' ') => 5,
        (_, ..=b' ' | 0x80..0xc0) => 0,
        // The first bytes of UTF-8: alphabets, then CJK, then emoji.
        (_, 0xc0..0xe3) => 35,
        (_, 0xe3..0xf0) => 80,
        (_, 0xf0..) => 200,
        // Punctuation.
        (..=b' ' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | 0x80.., _) => 65,
        _ => 30,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use serde_json::json;

    pub fn prompt(body: &Value) -> Prompt {
        Prompt::of(body.as_object().unwrap())
    }

    #[test]
    fn text_in_any_script_is_counted_within_a_third_of_a_tokenizer() {
        // A text, and its tokens in `o200k_base` when it is repeated 300 times.
        #[rustfmt::skip]
        let cases = [
            ("The gateway reserves tokens before a call, and charges the real use afterwards. ", 4501),
            ("    let total = items.iter().map(|item| item.price * 100).sum::<u64>();\n", 6600),
            ("Шлюз резервирует токены до вызова, а потом списывает их расход. ", 5401),
            ("网关在调用之前预留令牌，之后按实际用量计费。", 5400),
            ("q3Zx8Lk0+Tf7bWm2Yc9RvA1e/Hs5NdUo6JgPi4Kw", 10200),
        ];
        for (text, real) in cases {
            let counted = prompt(&json!({"input": text.repeat(300)})).tokens;
            assert!(counted.abs_diff(real) < real / 3, "{text}: {counted}");
        }
    }

    #[test]
    fn media_and_encrypted_reasoning_are_not_counted_as_text() {
        let data = "aB3/".repeat(150_000);
        for (part, thousands) in [
            (json!({"type": "input_image", "image_url": data}), 1),
            (json!({"type": "input_file", "file_data": data}), 15),
            (json!({"type": "reasoning", "encrypted_content": data}), 100),
            (json!({"type": "redacted_thinking", "data": data}), 100),
        ] {
            assert_eq!(prompt(&json!({"input": [part]})).tokens / 1000, thousands);
        }
    }

    #[test]
    fn a_prefix_survives_a_moved_cache_marker_but_not_an_edit() {
        let text = "word ".repeat(2000);
        let marked = json!([{"type": "text", "text": text, "cache_control": {"ttl": "1h"}}]);
        let first = prompt(&json!({"messages": [{"content": marked}], "metadata": {"turn": "1"}}));
        let later =
            |text: &str| prompt(&json!({"messages": [{"content": text}, {"content": text}]}));
        assert!(later(&text).shared(&first) > first.tokens * 9 / 10);
        assert_eq!(later(&format!("a {text}")).shared(&first), 0);
    }
}
