//! When a stream's text is held and released.

use kgents_content::{Delivery, Edits, Protocol, ResponseFilter, Text};
use kgents_types::{Failure, FailureKind, Payload};
use serde_json::{Value, json};

use crate::rule::{self, CHAT, MASK, MESSAGES, RESPONSES, SECRET, edits, push, stream};
use crate::splits::{delta, stop};

fn status(state: &str) -> Value {
    json!({"statusUpdate": {"status": {"state": format!("TASK_STATE_{state}")}}})
}

fn artifact(text: &str) -> Value {
    delta(Protocol::A2a, 0, text)
}

fn hold_all(text: Text, _: bool) -> Result<Edits, Failure> {
    let holds = text.parts.iter().map(|part| part.scan_from).collect();
    Ok(Edits {
        holds,
        ..Edits::default()
    })
}

// In another guard, a carry-over buffer found the match after its start had been sent.
#[test]
fn only_what_could_still_match_is_held() {
    let mut filter = ResponseFilter::new(CHAT, Delivery::Incremental);
    let masked = format!("{MASK} mon");
    let steps = [
        ("a ke", "a "),
        ("y-1234", ""),
        ("5 mon", &masked),
        ("key-1234 k", "key-1234 "),
    ];
    for (text, sent) in steps {
        assert_eq!(
            push(&mut filter, &delta(CHAT, 0, text), false),
            [delta(CHAT, 0, sent)]
        );
    }
    let rest = filter.finish(&mut |text, _| Ok(edits(&text))).unwrap();
    assert_eq!(
        rest.iter().map(rule::value).collect::<Vec<_>>(),
        [delta(CHAT, 0, "k")]
    );
}

#[test]
fn a_hold_inside_a_redaction_holds_all_of_it() {
    let mut filter = ResponseFilter::new(CHAT, Delivery::Incremental);
    let redactions = vec![rule::redaction(1, 4), rule::redaction(4, 5)];
    let edits = Edits {
        is_verbatim: false,
        redactions,
        holds: vec![5, 3],
    };
    let sent = filter.push(
        Payload::of(&delta(CHAT, 0, "abcdef")),
        false,
        &mut |_, _| Ok(edits.clone()),
    );
    assert_eq!(rule::value(&sent.unwrap()[0]), delta(CHAT, 0, "a"));
    let sent = filter.push(Payload::of(&delta(CHAT, 0, "g")), false, &mut |text, _| {
        assert_eq!((&*text.text, text.parts[0].scan_from), ("abcdefg", 1));
        let redactions = vec![rule::redaction(0, 2)];
        Ok(Edits {
            redactions,
            ..Edits::default()
        })
    });
    assert_eq!(sent.unwrap_err().kind, FailureKind::Internal);
}

#[test]
fn held_text_shows_in_no_logprobs_and_repeats_no_usage() {
    let mut first = delta(CHAT, 0, "key");
    first["chunk"]["usage"] = json!({"total_tokens": 1});
    first["chunk"]["choices"][0]["logprobs"] = json!({"content": [{"token": "key"}]});
    let sent = stream(CHAT, Delivery::Incremental, &[first, stop(CHAT, 0)]);
    assert!(!sent[0].to_string().contains("key"));
    assert_eq!(sent[1..], [delta(CHAT, 0, "key"), stop(CHAT, 0)]);
}

#[test]
fn a_closing_event_with_text_carries_the_rest() {
    let last = |text: &str| {
        let mut event = artifact(text);
        event["artifactUpdate"]["lastChunk"] = json!(true);
        event
    };
    let events = [artifact("key-12"), last("34"), status("COMPLETED")];
    let sent = stream(Protocol::A2a, Delivery::Incremental, &events);
    assert_eq!(sent, [artifact(""), last(MASK), status("COMPLETED")]);
}

#[test]
fn a_tools_arguments_are_sent_once_they_are_complete() {
    let mut filter = ResponseFilter::new(MESSAGES, Delivery::Incremental);
    let whole = json!({"a": format!("\"}} {MASK}")}).to_string();
    for (text, sent) in [(r#"{"a":"\"} key"#, ""), (r#"-1234"}"#, &whole)] {
        let event = delta(MESSAGES, 2, text);
        assert_eq!(push(&mut filter, &event, false), [delta(MESSAGES, 2, sent)]);
    }
}

// In another guard, streams of the Responses API could be blocked, but not masked.
#[test]
fn events_that_repeat_the_text_agree_with_the_deltas() {
    let repeats = |text: &str| {
        let output = json!([{"content": [{"text": text}]}]);
        [
            json!({"chunk": {"type": "response.output_text.done", "output_index": 0,
                "content_index": 0, "text": text}}),
            json!({"chunk": {"type": "response.completed", "response": {"output": output}}}),
        ]
    };
    let events = [&[delta(RESPONSES, 0, SECRET)], &repeats(SECRET)[..]].concat();
    let sent = stream(RESPONSES, Delivery::Incremental, &events);
    assert_eq!(
        sent[..2],
        [delta(RESPONSES, 0, ""), delta(RESPONSES, 0, MASK)]
    );
    assert_eq!(sent[2..], repeats(MASK));
}

// In another guard, thinking was streamed past the guard.
#[test]
fn thinking_is_released_before_its_signature() {
    let event =
        |delta| json!({"chunk": {"type": "content_block_delta", "index": 0, "delta": delta}});
    let thinking = |text: &str| event(json!({"type": "thinking_delta", "thinking": text}));
    let signature = event(json!({"type": "signature_delta", "signature": "s"}));
    let events = [
        thinking("key-"),
        thinking("1234"),
        signature.clone(),
        stop(MESSAGES, 0),
    ];
    let sent = stream(MESSAGES, Delivery::Incremental, &events);
    assert_eq!(
        sent[..4],
        [thinking(""), thinking(""), thinking(MASK), signature]
    );
}

#[test]
fn appends_continue_the_snapshot_of_a_running_task() {
    let snapshot = |text: &str| {
        json!({"task": {"id": "t", "contextId": "c", "status": {"state": "TASK_STATE_WORKING"},
            "artifacts": [{"artifactId": "0", "parts": [{"text": text}]}]}})
    };
    let events = [
        artifact("a key"),
        snapshot("a key-12"),
        artifact("34."),
        status("COMPLETED"),
    ];
    let sent = stream(Protocol::A2a, Delivery::Incremental, &events);
    assert_eq!(
        sent[..3],
        [
            artifact("a "),
            snapshot("a "),
            artifact(&format!("{MASK}."))
        ]
    );
    let sent = stream(Protocol::A2a, Delivery::Whole, &events);
    assert_eq!(
        sent[..3],
        [
            artifact("a "),
            snapshot(&format!("a {MASK}")),
            artifact(".")
        ]
    );
}

#[test]
fn a_task_that_waits_for_input_releases_everything() {
    let mut filter = ResponseFilter::new(Protocol::A2a, Delivery::Whole);
    assert!(push(&mut filter, &artifact(SECRET), false).is_empty());
    let sent = push(&mut filter, &status("INPUT_REQUIRED"), false);
    assert_eq!(sent, [artifact(MASK), status("INPUT_REQUIRED")]);

    let mut filter = ResponseFilter::new(Protocol::A2a, Delivery::Incremental);
    assert_eq!(push(&mut filter, &artifact(SECRET), false), [artifact("")]);
    let sent = push(&mut filter, &status("AUTH_REQUIRED"), false);
    assert_eq!(sent, [artifact(MASK), status("AUTH_REQUIRED")]);
}

#[test]
fn a_secret_in_consecutive_messages_is_not_delivered_whole() {
    let message = |text: &str| json!({"role": "ROLE_AGENT", "parts": [{"text": text}]});
    let working = |text: &str| {
        let mut event = status("WORKING");
        event["statusUpdate"]["status"]["message"] = message(text);
        event
    };
    let pieces = ["a key", "-12", "34 b"];
    let sent = stream(Protocol::A2a, Delivery::Incremental, &pieces.map(working));
    assert_eq!(sent, ["a key", "-12", &format!("{MASK} b")].map(working));
    let masked = [&format!("a {MASK}"), "", " b"];
    let sent = stream(Protocol::A2a, Delivery::Whole, &pieces.map(working));
    assert_eq!(sent, masked.map(working));
    let task = |texts: [&str; 3]| json!({"history": texts.map(message)});
    assert_eq!(
        stream(Protocol::A2a, Delivery::Incremental, &[task(pieces)]),
        [task(masked)]
    );
    // The end of one message does not hide the word boundary at the start of the next.
    let sent = stream(
        Protocol::A2a,
        Delivery::Incremental,
        &["step", SECRET].map(working),
    );
    assert_eq!(sent, ["step", MASK].map(working));
}

#[test]
fn mcp_events_are_never_held() {
    let progress = |text: &str| json!({"method": "m", "params": {"message": text}});
    let mut filter = ResponseFilter::new(Protocol::Mcp, Delivery::Whole);
    assert_eq!(
        push(&mut filter, &progress(SECRET), false),
        [progress(MASK)]
    );
}

#[test]
fn an_event_without_text_is_not_scanned_and_a_failure_drops_held_text() {
    let mut filter = ResponseFilter::new(CHAT, Delivery::Incremental);
    push(&mut filter, &delta(CHAT, 0, "key-12"), false);
    let empty = Payload::of(&delta(CHAT, 0, ""));
    let sent = filter.push(empty.clone(), false, &mut |_, _| panic!("scanned"));
    assert_eq!(sent, Ok(vec![empty]));
    let failure = Failure::new(FailureKind::TimedOut, "late");
    let result = filter.fail(failure.clone(), &mut |text, _| {
        assert_eq!(text.text, "late");
        Ok(Edits::default())
    });
    assert_eq!(result, Ok(failure));
    assert_eq!(filter.finish(&mut hold_all), Ok(Vec::new()));
}

// Peers ran out of memory on accumulated answers.
#[test]
fn held_text_is_scanned_in_linear_time_up_to_a_limit() {
    let event = Payload::of(&delta(CHAT, 0, &"x".repeat(4096)));
    for (delivery, events_max) in [(Delivery::Incremental, 1024), (Delivery::Whole, 4096)] {
        let mut filter = ResponseFilter::new(CHAT, delivery);
        let mut scanned = 0;
        let mut scan = |text: Text, is_last| {
            scanned += text.text.len();
            hold_all(text, is_last)
        };
        for _ in 0..events_max {
            filter.push(event.clone(), false, &mut scan).unwrap();
        }
        let failure = filter.push(event.clone(), false, &mut scan).unwrap_err();
        assert_eq!(failure.kind, FailureKind::TooLarge);
        assert!(scanned < 6 * events_max * 4096, "{scanned} bytes scanned");
    }
}

#[test]
fn held_events_are_limited_also_without_text() {
    let event = rule::payload(&format!(
        r#"{{"chunk":{{"id":"{}"}}}}"#,
        "x".repeat(1 << 20)
    ));
    let mut filter = ResponseFilter::new(CHAT, Delivery::Whole);
    let failed = (1..=64).find(|_| filter.push(event.clone(), false, &mut hold_all).is_err());
    assert_eq!(failed, Some(64));
}
