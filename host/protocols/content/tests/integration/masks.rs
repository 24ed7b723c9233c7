//! The masking of one caller's requests, with a rule that finds what `«` and `»` enclose.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kgents_content::{
    Delivery, Error, Masking, Masks, Recall, ResponseFilter, Restorer, Review, Rule, Unrestored,
    placeholder, request_text,
};
use kgents_types::Payload;
use serde_json::{Value, json};

use crate::rule::{CHAT, body, request, value};

pub const PASSWORD: &str = "Summer2024!x";

pub struct Caller {
    recall: Recall,
    /// Of the rule.
    version: &'static str,
    pub restore_at: Vec<String>,
    now_ms: u64,
    /// Of the last request.
    masks: Masks,
}

/// Applies to every call, and has an exception for the domain `example.test`.
struct Exception;

impl Review for Exception {
    fn applies(&self, _: &str, _: &str) -> bool {
        true
    }

    fn excepts(&self, _: &str, value: &str) -> bool {
        value.ends_with("@example.test")
    }
}

impl Caller {
    pub fn new() -> Self {
        Self {
            recall: Recall::default(),
            version: "1",
            restore_at: Vec::new(),
            now_ms: 0,
            masks: Masks::default(),
        }
    }

    /// Returns the request that the provider gets. A value with an `@` is an address.
    fn try_send(&mut self, marked: &Value) -> Result<Value, Error> {
        let json = marked.to_string();
        let call = request(CHAT, &json.replace(['«', '»'], ""));
        let maskings = ["secret", "email"].map(|category| {
            Arc::new(Masking {
                rule: "mask".into(),
                category: category.into(),
                restore_in: None,
                restore_at: self.restore_at.clone(),
            })
        });
        let mut matches = Vec::new();
        let mut offset = 0;
        let text = request_text(&request(CHAT, &json))?.text;
        for (index, piece) in text.split(['«', '»']).enumerate() {
            if index % 2 == 1 {
                let masking = &maskings[usize::from(piece.ends_with(".test"))];
                matches.push((offset..offset + piece.len(), Arc::clone(masking)));
            }
            offset += piece.len();
        }
        let hash = |value: &str| {
            let mut hasher = DefaultHasher::new();
            value.hash(&mut hasher);
            format!("{:016x}", hasher.finish())
        };
        let rule = Rule {
            maskings: &maskings,
            recall: &self.recall,
            model: marked["model"].as_str().unwrap_or_default(),
            version: self.version,
            hash: &hash,
            review: &Exception,
        };
        self.masks = Masks::default();
        let masked = self.masks.apply(&call, (matches, Vec::new()), &rule)?;
        self.now_ms += 1;
        self.recall.remember(masked.traces, None, self.now_ms);
        Ok(value(body(&masked.call.unwrap_or(call))))
    }

    pub fn send(&mut self, marked: &Value) -> Value {
        self.try_send(marked).unwrap()
    }

    /// Sends messages of the user and the model in turns. Returns their texts, with `#` for a placeholder.
    fn chat(&mut self, texts: &[&str]) -> Vec<String> {
        let sent = self.send(&chat(texts));
        let messages = sent["messages"].as_array().unwrap().iter();
        let texts = messages.map(|message| message["content"].as_str().unwrap());
        texts.map(|text| replace(text, "#")).collect()
    }

    fn restore(&self, answer: &str) -> String {
        let answer = json!({ "choices": [{ "message": { "content": answer } }] });
        let (events, _) = self.receive(&[answer]);
        events[0]["choices"][0]["message"]["content"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Returns the events of the last request's answer as the caller gets them, and the placeholders that
    /// stay in its tool calls.
    pub fn receive(&self, events: &[Value]) -> (Vec<Value>, Vec<Unrestored>) {
        let mut restorer = Restorer::new(Arc::new(self.masks.clone()));
        let mut filter = ResponseFilter::new(CHAT, Delivery::Incremental);
        let mut unrestored = Vec::new();
        let mut scan = |text, _| {
            let (edits, own) = restorer.scan(&text);
            unrestored.extend(own);
            Ok(edits)
        };
        let mut sent = Vec::new();
        for (number, event) in (1..).zip(events) {
            let is_last = number == events.len();
            sent.extend(filter.push(Payload::of(event), is_last, &mut scan).unwrap());
        }
        (sent.iter().map(value).collect(), unrestored)
    }
}

pub fn chat(texts: &[&str]) -> Value {
    let roles = ["user", "assistant"].into_iter().cycle();
    let messages = texts.iter().zip(roles);
    let messages = messages.map(|(text, role)| json!({ "role": role, "content": text }));
    json!({ "messages": messages.collect::<Vec<_>>() })
}

/// Replaces each placeholder.
fn replace(text: &str, with: &str) -> String {
    let mut replaced = String::new();
    let mut from = 0;
    for range in placeholder::find(text, false).map(|found| found.range) {
        replaced += &text[from..range.start];
        replaced += with;
        from = range.end;
    }
    replaced + &text[from..]
}

#[test]
fn a_value_is_masked_and_restored_after_the_text_that_named_it_is_gone() {
    let long = "0123456789abcdé".repeat(40);
    for secret in [
        PASSWORD,
        "pässw0rd",
        "48151623",
        "481516",
        "swordfish",
        "hunter2x",
        &long,
    ] {
        let mut caller = Caller::new();
        let first = caller.send(&chat(&[&format!("PASSWORD=«{secret}»")]));
        let again = caller.send(&chat(&[&format!("PASSWORD={secret}")]));
        assert_eq!(again, first);
        let sent = again["messages"][0]["content"].as_str().unwrap();
        assert_eq!(caller.restore(sent), format!("PASSWORD={secret}"));
        let bare = format!("é({secret})");
        assert_eq!(caller.chat(&[&bare, &bare]), ["é(#)", "é(#)"]);
        assert_eq!(Caller::new().chat(&[&bare]), [bare]);
    }
}

#[test]
fn an_ordinary_word_is_masked_again_only_where_the_model_wrote_it() {
    let mut caller = Caller::new();
    caller.chat(&["PASSWORD=«postgres»"]);
    let text = "postgres, postgresql";
    assert_eq!(caller.chat(&[text, text]), [text, "#, postgresql"]);
}

#[test]
fn a_text_that_a_model_has_got_stays_as_it_was_for_that_model() {
    let mut caller = Caller::new();
    let named = format!("PASSWORD=«{PASSWORD}»");
    let bare = format!("It is {PASSWORD}");
    for _ in 0..2 {
        let sent = caller.chat(&[PASSWORD, "Yes", &named, &bare]);
        assert_eq!(sent, [PASSWORD, "Yes", "PASSWORD=#", "It is #"]);
    }
    // The client has dropped the first text with the name, and a tool reads the file again.
    assert_eq!(caller.chat(&["Go on", &bare, &named])[1], "It is #");
    let mut other = chat(&[PASSWORD]);
    other["model"] = json!("other");
    assert!(!caller.send(&other).to_string().contains(PASSWORD));
}

#[test]
fn a_value_is_masked_outside_the_messages_except_in_a_providers_login() {
    let mut caller = Caller::new();
    let mut request = chat(&["Hi", "Hello", &format!("PASSWORD=«{PASSWORD}»")]);
    request["prediction"] = json!({ "content": PASSWORD });
    request["metadata"] = json!({ "note": PASSWORD });
    request["stop"] = json!([PASSWORD]);
    assert!(!caller.send(&request).to_string().contains(PASSWORD));

    let login =
        json!({ "type": "mcp", "headers": { "x-key": PASSWORD }, "authorization": PASSWORD });
    request["tools"] = json!([login, { "description": PASSWORD }]);
    let sent = caller.send(&request);
    assert_eq!(sent["tools"][0], login);
    assert_ne!(sent["tools"][1]["description"], PASSWORD);
}

#[test]
fn a_signed_summary_is_sent_back_as_it_came() {
    let block =
        json!({ "type": "compaction", "content": "Ask «root@acme.test»", "signature": "c2ln" });
    let request = json!({ "messages": [{ "role": "assistant", "content": [block] }] });
    let sent = Caller::new().send(&request).to_string();
    assert_eq!(sent, request.to_string().replace(['«', '»'], ""));
}

fn thinking(text: &str) -> Value {
    json!({ "type": "thinking", "thinking": text, "signature": "c2ln" })
}

/// Returns whether the provider gets a signed `thought`, which the model had between the first two `texts`.
/// It gets the block intact or not at all.
fn keeps_thought(caller: &mut Caller, texts: [&str; 3], thought: &str) -> bool {
    let mut request = chat(&texts);
    let other = thinking("Nothing to hide");
    request["messages"][1]["content"] =
        json!([other, thinking(thought), { "type": "text", "text": texts[1] }]);
    let sent = caller.send(&request);
    let blocks = sent["messages"][1]["content"].as_array().unwrap();
    assert_eq!(blocks[0], other);
    let is_kept = blocks[1] == thinking(&thought.replace(['«', '»'], ""));
    assert_eq!(blocks.len(), 2 + usize::from(is_kept));
    is_kept
}

#[test]
fn signed_thinking_with_a_callers_value_is_dropped_whole() {
    let named = format!("PASSWORD=«{PASSWORD}»");
    for thought in [PASSWORD, &named, "?p=Summer2024%21x"] {
        for texts in [[&named, "Yes", "Go on"], ["Hi", "Yes", &named]] {
            let mut caller = Caller::new();
            for texts in [texts, ["Hi", "Yes", "Go on"], ["Hi", &named, "Go on"]] {
                assert!(!keeps_thought(&mut caller, texts, thought), "{texts:?}");
            }
        }
    }
}

#[test]
fn signed_thinking_keeps_common_words_and_values_that_the_model_had_first() {
    let named = format!("PASSWORD=«{PASSWORD}»");
    for (texts, thought) in [
        (["Choose a password", &named, "Go on"], PASSWORD),
        ([PASSWORD, "Yes", &named], PASSWORD),
        (["PASSWORD=«postgres»", "Yes", "Go on"], "Start postgres"),
    ] {
        let mut caller = Caller::new();
        for texts in [texts, texts, ["Hi", "Yes", "Go on"]] {
            assert!(keeps_thought(&mut caller, texts, thought), "{texts:?}");
        }
    }
}

#[test]
fn a_signed_summary_keeps_a_remembered_value() {
    let mut caller = Caller::new();
    caller.chat(&[&format!("«{PASSWORD}»")]);
    let block = json!({ "type": "compaction", "content": PASSWORD, "signature": "c2ln" });
    let request = json!({ "messages": [{ "role": "assistant", "content": [block] }] });
    assert_eq!(caller.send(&request), request);
}

#[test]
fn a_value_is_masked_in_every_spelling_whichever_came_first() {
    let spellings = [
        ("Lynx0Horse!x9", "Lynx0Horse%21x9"),
        ("a1!*$&+(b2", "a1!*%24%26%2B(b2"),
        ("a1!*$&+(b2", "a1%21%2A%24%26%2B%28b2"),
        ("a1!*$&+(b2", "a1%21*%24%26%2b%28b2"),
        ("a1!*$&+(b2", "a1%2521%252A%2524%2526%252B%2528b2"),
        ("a1!*$&+(b2", r"a1\!\*\$\&+\(b2"),
        ("a1!*$&+(b2", r"a1!*\\$&+(b2"),
        ("a1!*$&+(b2", r"a1!*$\u0026\u002B(b2"),
        ("a1!*$&+(b2", "a1&#33;*$&amp;&#x2b;(b2"),
        ("a1 /~+@b2", "a1%20/~%2B%40b2"),
        ("a1 /~+@b2", "a1+%2F%7E%2B%40b2"),
        ("a1 /~+@b2", r"a1\ \/~+@b2"),
        ("a1+b2@c3", "a1+b2%40c3"),
        ("ä1😀b2€", "%C3%A41%f0%9f%98%80b2%E2%82%AC"),
        ("ä1😀b2€", r"\u00e41\ud83d\ude00b2\u20AC"),
        ("ä1b2c3ä", r"\xc3\xa41b2c3\xe4"),
        ("it's-1x", r"it'\''s-1x"),
        ("it's-1x", r"it'\\''s-1x"),
        ("it's-1x", r#"it'"'"'s-1x"#),
        ("it's-1x", "it''s-1x"),
        (r#"a"1%41\n"#, r#"a\"1%41\\n"#),
        (r#"a"1%41\n"#, "a%221%2541%5Cn"),
        (r#"a"1%41\n"#, "a%5C%221%2541%5C%5Cn"),
    ];
    for (plain, escaped) in spellings {
        for (first, later) in [(plain, escaped), (escaped, plain)] {
            let named = format!("«{first}»");
            let around = |value| format!("é%20\\t 5% \\\nplain\n%C3 p={value} %41\n{value}");
            let text = around(later);
            let mut caller = Caller::new();
            assert_eq!(caller.chat(&[&named, "Yes", &text])[2], around("#"));
            assert_eq!(caller.chat(&[&text]), [around("#")]);
            let sent = caller.send(&chat(&[&text]));
            let masked = sent["messages"][0]["content"].as_str().unwrap();
            assert_eq!(caller.restore(masked), text);
        }
    }
}

#[test]
fn a_value_is_masked_in_base64_and_hexadecimal() {
    let file = format!("{}\nDB={PASSWORD}\n{}", "#".repeat(48), "#".repeat(30));
    let wrapped = STANDARD.encode(file);
    for encoded in [
        STANDARD.encode(PASSWORD),
        STANDARD.encode(format!("{PASSWORD}\n")),
        STANDARD.encode(format!("app:{PASSWORD}")),
        URL_SAFE_NO_PAD.encode(format!("ä??{PASSWORD}>>")),
        format!("{}\n{}", &wrapped[..76], &wrapped[76..]),
        "53756d6d6572323032342178".to_owned(),
        "0x53756D6D65723230323421780A".to_owned(),
    ] {
        let other = STANDARD.encode("Nothing to hide");
        let around = |value: &str| format!("{other} x={value} \\n{value} camelCaseWord");
        let text = around(&encoded);
        let mut caller = Caller::new();
        assert_eq!(
            caller.chat(&[&format!("«{PASSWORD}»"), "Yes", &text])[2],
            around("#")
        );
        assert_eq!(caller.chat(&[&text]), [around("#")]);
        let sent = caller.send(&chat(&[&text]));
        assert_eq!(
            caller.restore(sent["messages"][0]["content"].as_str().unwrap()),
            text
        );
    }
    // As after `kubectl get secret`, and `base64 -d`.
    let mut caller = Caller::new();
    caller.chat(&[&format!("password: «{}»", STANDARD.encode(PASSWORD))]);
    assert_eq!(caller.chat(&[PASSWORD]), ["#"]);
}

#[test]
fn a_word_is_masked_between_escapes() {
    let mut caller = Caller::new();
    caller.chat(&["«swordfish»"]);
    let sent = caller.chat(&["p%3Dswordfish%26q%3Dswordfishes"]);
    assert_eq!(sent, ["p%3D#%26q%3Dswordfishes"]);
}

#[test]
fn a_list_of_addresses_does_not_evict_a_password() {
    let mut caller = Caller::new();
    caller.chat(&[&format!("«{PASSWORD}»")]);
    let addresses = (0..Recall::VALUES_MAX).map(|number| format!("«{number}@acme.test» "));
    caller.chat(&[&addresses.collect::<String>()]);
    assert_eq!(caller.recall.count(), Recall::VALUES_MAX);
    assert_eq!(caller.chat(&[PASSWORD]), ["#"]);
}

#[test]
fn after_a_change_of_the_rule_a_value_stays_masked_unless_the_rule_has_an_exception_for_it() {
    let mut caller = Caller::new();
    caller.chat(&[&format!("«{PASSWORD}» «ann@example.test»")]);
    caller.version = "2";
    let bare = format!("{PASSWORD} ann@example.test");
    for _ in 0..2 {
        assert_eq!(caller.chat(&[&bare, &bare]), ["# ann@example.test", "# #"]);
    }
}

#[test]
fn a_word_is_masked_as_a_whole_word_and_never_as_a_keyword() {
    let mut caller = Caller::new();
    caller.chat(&["«integer» «Password» «100000»"]);
    let text = r"integers, a\ninteger, Password, 100000";
    assert_eq!(caller.chat(&[text]), [r"integers, a\n#, Password, 100000"]);
    let mut request = chat(&["Hi"]);
    request["tools"] =
        json!([{ "parameters": { "properties": { "integer": { "type": "integer" } } } }]);
    request["novel"] = json!({ "type": "integer" });
    assert_eq!(caller.send(&request), request);
}

#[test]
fn a_word_that_the_model_got_before_it_was_a_password_is_ordinary() {
    let mut caller = Caller::new();
    let sent = caller.chat(&["Fix the garden app", "Yes", "garden: «garden»"]);
    assert_eq!(sent, ["Fix the garden app", "Yes", "garden: #"]);
    assert_eq!(caller.chat(&["A garden", "A garden"]), ["A garden", "A #"]);
}

#[test]
fn a_line_of_a_masked_key_is_masked_alone() {
    let lines = ["aB3/", "cD4+", "eF5x"].map(|digits| digits.repeat(16));
    for gap in ["\n", "\\n", "\\r\\n", "\n+", "\nkey.pem-12-"] {
        let mut caller = Caller::new();
        caller.chat(&[&format!("«BEGIN{gap}{}{gap}END»", lines.join(gap))]);
        for line in &lines {
            assert_eq!(caller.chat(&[&format!("7:{line}")]), ["7:#"], "{gap:?}");
        }
    }
}

#[test]
fn a_text_of_only_starts_of_remembered_values_is_refused_in_linear_time() {
    let mut caller = Caller::new();
    let values = (20..120).map(|length| format!("«{}B» ", "A".repeat(length)));
    caller.chat(&[&values.collect::<String>()]);
    let refused = caller.try_send(&chat(&[&"A".repeat(1000)]));
    assert_eq!(refused, Err(Error::TooManyValues));
}

#[test]
fn a_value_gets_the_escapes_of_the_place_that_the_model_moves_it_to() {
    let places = [
        ("DB_PASSWORD=§", r#"p@ss"w\0r&d"#),
        (r#"{"user": "app", "password": "§"}"#, r#"p@ss\"w\\0r&d"#),
        (r#"run --password "x §""#, r#"p@ss\"w\\0r&d"#),
        (r#""{\"password\": \"§\"}""#, r#"p@ss\\\"w\\\\0r&d"#),
        ("<password>§</password>", r#"p@ss"w\0r&amp;d"#),
        (r#"url = "db://app:§@db""#, "p%40ss%22w%5C0r&d"),
    ];
    for (source, read) in places {
        for (target, written) in places {
            let mut caller = Caller::new();
            caller.restore_at = vec!["db".to_owned()];
            let file = source.replace('§', &format!("«{read}»"));
            let sent = caller.send(&chat(&[&file])).to_string();
            let own = &sent[placeholder::find(&sent, false).next().unwrap().range];
            let answer = caller.restore(&target.replace('§', own));
            assert_eq!(answer, target.replace('§', written), "from {source}");
            assert_eq!(caller.chat(&["", &answer])[1], target.replace('§', "#"));
        }
    }
}

#[test]
fn a_repeated_text_gets_its_bytes_back_whatever_its_escapes() {
    let far = format!(r#""a": "{}«x\u00e4\/1»""#, "b".repeat(100));
    for text in [
        r#"A=«a"b1c2» "«a"b1c2»" '«it''s-1x»' "«a\qb1c2»" db://u:«p@ss1x»@h"#,
        r#""key": "«line1\nline2\n»""#,
        &far,
    ] {
        let mut caller = Caller::new();
        let sent = caller.send(&chat(&[text]));
        let restored = caller.restore(sent["messages"][0]["content"].as_str().unwrap());
        assert_eq!(restored, text.replace(['«', '»'], ""));
    }
}
