//! The JSON walker behind reflexes on calls.

use kgents_content::{Delivery, Edits, Protocol, Redaction, ResponseFilter, Text};
use kgents_types::{InferenceApi, Payload};

const PROTOCOLS: [Protocol; 5] = [
    Protocol::A2a,
    Protocol::Mcp,
    Protocol::Model(InferenceApi::Chat),
    Protocol::Model(InferenceApi::Responses),
    Protocol::Model(InferenceApi::Messages),
];

/// A stream, one event a line. Without edits, whole delivery changes no byte. With edits, JSON
/// stays JSON.
pub fn events(bytes: &[u8]) {
    let lines = bytes.split(|byte| *byte == b'\n');
    let lines = lines.filter(|line| !line.is_empty());
    let events: Vec<_> = lines
        .map(|it| Payload::trusted(it.to_vec().into()))
        .collect();
    let is_json = |event: &Payload| Payload::parse(event.as_bytes().clone()).is_ok();
    for protocol in PROTOCOLS {
        if let Some(sent) = filter(protocol, Delivery::Whole, &events, |_| Edits::default()) {
            assert_eq!(sent, events);
        }
        for delivery in [Delivery::Incremental, Delivery::Whole] {
            let sent = filter(protocol, delivery, &events, edits).unwrap_or_default();
            assert!(sent.iter().all(is_json) || !events.iter().all(is_json));
        }
    }
}

fn filter(
    protocol: Protocol,
    delivery: Delivery,
    events: &[Payload],
    rule: fn(&Text) -> Edits,
) -> Option<Vec<Payload>> {
    let mut filter = ResponseFilter::new(protocol, delivery);
    let mut sent = Vec::new();
    let mut scan = |text, _| Ok(rule(&text));
    for event in events {
        sent.extend(filter.push(event.clone(), false, &mut scan).ok()?);
    }
    sent.extend(filter.finish(&mut scan).ok()?);
    Some(sent)
}

/// Redacts every other character, and holds the last one of each part.
fn edits(text: &Text) -> Edits {
    let mut edits = Edits::default();
    for part in &text.parts {
        let new = text.text.get(part.scan_from as usize..part.end as usize);
        assert!(new.is_some_and(|new| !new.is_empty()));
        let letters = new.unwrap_or_default().char_indices();
        let letters = letters.map(|(at, letter)| (part.scan_from + at as u32, letter));
        edits
            .holds
            .extend(letters.clone().next_back().map(|it| it.0));
        let redact = |(start, letter): (u32, char)| Redaction {
            start,
            end: start + letter.len_utf8() as u32,
            replacement: "\"\\\n".to_owned(),
        };
        edits.redactions.extend(letters.step_by(2).map(redact));
    }
    edits
}
