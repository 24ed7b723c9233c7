//! A response with its per-call values (event and task ids) normalized.

use std::fmt;

use kgents_tests::Answer;
use kgents_tests::http::Client;

use crate::table::Request;

/// Headers that vary by connection or time, and the card's ETag, which differs because a gateway
/// omits gRPC.
const NOT_COMPARED: [&str; 5] = [
    "date",
    "connection",
    "content-length",
    "transfer-encoding",
    "etag",
];

/// Status, headers and body of an answer.
#[derive(Debug, PartialEq, Eq)]
pub struct Normalized {
    pub status: u16,
    headers: Vec<(String, String)>,
    body: String,
}

impl Normalized {
    /// Sends a request and normalizes the response.
    #[track_caller]
    pub fn of(client: &Client, request: &Request) -> Self {
        let mut sent = client
            .request(&request.method, &request.path)
            .body(request.body.as_str());
        for (name, value) in &request.headers {
            sent = sent.header(name, value);
        }
        Self::answer(&sent.send())
    }

    /// Normalizes a response.
    pub fn answer(answer: &Answer) -> Self {
        let compared = |(name, _): &&(String, String)| !NOT_COMPARED.contains(&name.as_str());
        let mut headers: Vec<(String, String)> = answer
            .headers
            .iter()
            .filter(compared)
            .map(|(name, value)| (name.clone(), alike(value)))
            .collect();
        headers.sort();
        Self {
            status: answer.status,
            headers,
            body: alike(&without_call_figures(&without_grpc(&answer.text()))),
        }
    }

    /// The normalized body.
    pub fn body(&self) -> &str {
        &self.body
    }
}

impl fmt::Display for Normalized {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}\n    {}", self.status, self.headers, self.body)
    }
}

/// Removes a card's gRPC interface, which Spin components cannot serve.
fn without_grpc(text: &str) -> String {
    let Some(at) = text.find(r#""protocolBinding":"GRPC""#) else {
        return text.to_owned();
    };
    let begin = text[..at].rfind('{').unwrap();
    let end = at + text[at..].find('}').unwrap() + 1;
    format!("{}{}", &text[..begin], text[end..].trim_start_matches(','))
}

/// Removes the `calls` of listed agents. They follow the audit trail with a delay, and depend on the time.
fn without_call_figures(text: &str) -> String {
    let mut parts = text.split(r#""calls":{"count":"#);
    let mut kept = parts.next().unwrap().to_owned();
    for part in parts {
        kept.push_str(&part[part.find(r#""deprecated":"#).unwrap()..]);
    }
    kept
}

/// Masks audit event names and task numbers, preserving their lengths.
pub fn alike(text: &str) -> String {
    let mut masked = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let (kept, length) = match rest {
            // evt-2026-11-27-202240-a959839dae
            _ if rest.starts_with("evt-") => ("evt-", hyphenated(&rest[4..])),
            _ if rest.starts_with("task-") => ("task-", digits(&rest[5..])),
            _ => ("", 0),
        };
        if length > 0 {
            masked.push_str(kept);
            masked.extend(std::iter::repeat_n('#', length));
            rest = &rest[kept.len() + length..];
            continue;
        }
        let next = rest.chars().next().map_or(1, char::len_utf8);
        masked.push_str(&rest[..next]);
        rest = &rest[next..];
    }
    masked
}

fn hyphenated(text: &str) -> usize {
    let is_name_byte = |byte: &u8| byte.is_ascii_hexdigit() || *byte == b'-';
    text.bytes().take_while(is_name_byte).count()
}

fn digits(text: &str) -> usize {
    text.bytes().take_while(u8::is_ascii_digit).count()
}

#[test]
fn only_event_ids_and_task_numbers_are_masked() {
    let masked = alike("evt-2026-11-27-202240-a959839dae, task-12 and événement");
    assert_eq!(
        masked,
        "evt-############################, task-## and événement"
    );
    assert_eq!(alike("event evt task- x"), "event evt task- x");
}
