//! However a stream splits its texts, a client assembles the result of the unstreamed texts.

use kgents_content::{Delivery, Edits, Protocol, ResponseFilter, Text};
use kgents_types::Payload;
use serde_json::{Value, json};

use crate::rule::{CHAT, MESSAGES, RESPONSES, redaction, stream, value};

const SEEDS: u64 = 50;
const WORDS: [&str; 14] = [
    "key-12345678",
    "key-12",
    "key-",
    "k",
    "9999",
    "1234",
    " ",
    " ",
    "\n",
    "\"",
    "\\",
    "é😀",
    "x",
    "}",
];

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed >> 33) as usize % end
    }

    fn text(&mut self) -> String {
        (0..self.below(40))
            .map(|_| WORDS[self.below(WORDS.len())])
            .collect()
    }

    fn document(&mut self, depth: usize) -> Value {
        let count = self.below(4);
        match self.below(if depth == 0 { 2 } else { 8 }) {
            0 if depth < 4 => (0..count).map(|_| self.document(depth + 1)).collect(),
            1 if depth < 4 => (0..count)
                .map(|_| (self.text(), self.document(depth + 1)))
                .collect(),
            2 => json!(99_991_234),
            3 => json!(-99_991_234.5),
            4 => json!(null),
            _ => json!(self.text() + "\u{1}"),
        }
    }

    /// Splits two texts and a tool's arguments, and interleaves their pieces.
    fn pieces(&mut self, texts: &[String; 3]) -> Vec<(usize, String)> {
        let mut rests = texts.each_ref().map(|text| text.chars().peekable());
        let mut pieces = Vec::new();
        let length_max = 2 + self.below(20);
        while rests.iter_mut().any(|rest| rest.peek().is_some()) {
            let index = self.below(3);
            pieces.push((
                index,
                rests[index].by_ref().take(self.below(length_max)).collect(),
            ));
        }
        pieces
    }
}

pub fn delta(protocol: Protocol, index: usize, text: &str) -> Value {
    let chunk = match (protocol, index) {
        (Protocol::A2a, _) => {
            let artifact = json!({"artifactId": index.to_string(), "parts": [{"text": text}]});
            return json!({"artifactUpdate":
                {"taskId": "t", "contextId": "c", "append": true, "artifact": artifact}});
        }
        (CHAT, 2) => json!({"id": "c", "choices": [{"index": 2, "finish_reason": null,
            "delta": {"tool_calls": [{"index": 0, "function": {"arguments": text}}]}}]}),
        (CHAT, _) => json!({"id": "c", "choices":
            [{"index": index, "finish_reason": null, "delta": {"content": text}}]}),
        (RESPONSES, 2) => json!({"type": "response.function_call_arguments.delta",
            "output_index": 2, "delta": text}),
        (RESPONSES, _) => json!({"type": "response.output_text.delta", "item_id": "i",
            "output_index": index, "content_index": 0, "delta": text, "logprobs": []}),
        (_, 2) => json!({"type": "content_block_delta", "index": 2,
            "delta": {"type": "input_json_delta", "partial_json": text}}),
        _ => json!({"type": "content_block_delta", "index": index,
            "delta": {"type": "text_delta", "text": text}}),
    };
    json!({ "chunk": chunk })
}

/// The event that ends a text.
pub fn stop(protocol: Protocol, index: usize) -> Value {
    let chunk = match protocol {
        Protocol::A2a => {
            let artifact = json!({"artifactId": index.to_string(), "parts": []});
            return json!({"artifactUpdate": {"append": true, "lastChunk": true, "artifact": artifact}});
        }
        CHAT => json!({"choices": [{"index": index, "delta": {}, "finish_reason": "stop"}]}),
        RESPONSES => json!({"type": "response.output_item.done", "output_index": index}),
        _ => json!({"type": "content_block_stop", "index": index}),
    };
    json!({ "chunk": chunk })
}

/// A whole response with the three texts, and the pointers to them.
fn unstreamed(protocol: Protocol, [a, b, c]: &[String; 3]) -> (Value, [&'static str; 3]) {
    if protocol == Protocol::A2a {
        let parts = [a, b, c].map(|text| json!({ "text": text }));
        let pointers = [
            "/message/parts/0/text",
            "/message/parts/1/text",
            "/message/parts/2/text",
        ];
        return (json!({"message": {"parts": parts}}), pointers);
    }
    let output = json!({"output": [{"text": a}, {"text": b}, {"arguments": c}]});
    (
        output,
        ["/output/0/text", "/output/1/text", "/output/2/arguments"],
    )
}

/// Assembles the texts. Every event must be a well-formed delta of a text that has not ended.
fn assemble(protocol: Protocol, events: &[Value]) -> [String; 3] {
    let pointers = [
        "/artifactUpdate/artifact/parts/0/text",
        "/chunk/choices/0/delta/content",
        "/chunk/choices/0/delta/tool_calls/0/function/arguments",
        "/chunk/delta",
        "/chunk/delta/text",
        "/chunk/delta/partial_json",
    ];
    let mut texts = <[String; 3]>::default();
    let mut open = vec![0, 1, 2];
    for event in events {
        let Some(text) = pointers.iter().find_map(|it| event.pointer(it)?.as_str()) else {
            open.retain(|index| stop(protocol, *index) != *event);
            continue;
        };
        let index = open
            .iter()
            .find(|index| delta(protocol, **index, text) == *event);
        texts[*index.unwrap_or_else(|| panic!("unexpected event {event}"))].push_str(text);
    }
    texts
}

#[test]
fn every_split_gives_the_unstreamed_result() {
    for seed in 0..SEEDS {
        let mut random = Random(seed);
        let mut arguments = json!({ random.text(): [random.text(), 99991234] }).to_string();
        if random.below(5) == 0 {
            // The model ran out of tokens.
            arguments.pop();
        }
        let texts = [random.text(), random.document(0).to_string(), arguments];
        for protocol in [Protocol::A2a, CHAT, RESPONSES, MESSAGES] {
            let (whole, pointers) = unstreamed(protocol, &texts);
            let whole = stream(protocol, Delivery::Whole, &[whole]).remove(0);
            let expected = pointers.map(|it| whole.pointer(it).unwrap().as_str().unwrap());
            assert!(
                expected[1].parse::<Value>().is_ok(),
                "seed {seed}: {}",
                expected[1]
            );
            let pieces = random.pieces(&texts).into_iter();
            let mut events: Vec<_> = pieces
                .map(|(at, text)| delta(protocol, at, &text))
                .collect();
            events.extend(
                (0..3)
                    .filter(|_| random.below(4) > 0)
                    .map(|at| stop(protocol, at)),
            );
            events.push(json!({"end": true}));
            for delivery in [Delivery::Incremental, Delivery::Whole] {
                let sent = stream(protocol, delivery, &events);
                let case = format!("seed {seed}, {protocol:?}, {delivery:?}");
                assert_eq!(assemble(protocol, &sent), expected, "{case}");
                assert_eq!(sent.last(), events.last(), "{case}");
            }
        }
    }
}

#[test]
fn a_text_that_is_json_stays_json_whichever_range_is_redacted() {
    for seed in 0..SEEDS * 40 {
        let mut random = Random(seed);
        let source = match seed % 2 {
            0 => random.document(0).to_string(),
            _ => format!("{:#}\n", random.document(0)),
        };
        let mut offsets =
            [(); 4].map(|()| source.floor_char_boundary(random.below(source.len() + 8)) as u32);
        offsets.sort_unstable();
        let redactions = offsets.chunks(2).map(|range| redaction(range[0], range[1]));
        let edits = Edits {
            redactions: redactions.collect(),
            ..Edits::default()
        };
        let event = Payload::of(&json!({"output": [{"text": source}]}));
        let mut filter = ResponseFilter::new(RESPONSES, Delivery::Whole);
        let sent = filter.push(event, true, &mut |_: Text, _| Ok(edits.clone()));
        let sent = value(&sent.unwrap()[0]);
        let text = sent["output"][0]["text"].as_str().unwrap();
        assert!(
            text.parse::<Value>().is_ok(),
            "seed {seed}: {source} with {offsets:?} became {text}"
        );
    }
}
