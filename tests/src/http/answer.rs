//! HTTP responses and event streams.

use std::io;

use serde_json::Value;

use super::{Connection, Framing};

/// A complete response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// HTTP status.
    pub status: u16,
    /// Headers in the order received, with lower-case names.
    pub headers: Vec<(String, String)>,
    /// The body, with chunked encoding removed.
    pub body: Vec<u8>,
}

/// The fields of an error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// HTTP status.
    pub status: u16,
    /// `error.code`.
    pub code: i64,
    /// The ErrorInfo's reason; empty when there is none.
    pub reason: String,
    /// The hint; empty if there is none.
    pub hint: String,
    /// The error message.
    pub message: String,
}

impl Answer {
    /// A header's value.
    pub fn header(&self, name: &str) -> Option<&str> {
        find(&self.headers, name)
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON. Panics if it is invalid.
    #[track_caller]
    pub fn json(&self) -> Value {
        match serde_json::from_slice(&self.body) {
            Ok(value) => value,
            Err(error) => panic!("{error}: {} {}", self.status, self.text()),
        }
    }

    /// The first text part of an A2A response in either binding.
    #[track_caller]
    pub fn words(&self) -> String {
        let body = self.json();
        let result = body.get("result").unwrap_or(&body);
        let text = result.pointer("/message/parts/0/text");
        match text.and_then(Value::as_str) {
            Some(text) => text.to_owned(),
            None => body.to_string(),
        }
    }

    /// Parses an error response of any binding. Panics on other responses.
    #[track_caller]
    pub fn refusal(&self) -> Refusal {
        let body = self.json();
        let Some(error) = body.get("error") else {
            panic!("not refused: {} {body}", self.status);
        };
        let details = error.get("data").or_else(|| error.get("details"));
        let info = details
            .and_then(Value::as_array)
            .and_then(|details| details.iter().find(|one| one.get("reason").is_some()));
        let text = |at: &str| {
            let found = info.and_then(|info| info.pointer(at));
            found.and_then(Value::as_str).unwrap_or_default().to_owned()
        };
        Refusal {
            status: self.status,
            code: error.get("code").and_then(Value::as_i64).unwrap_or(0),
            reason: text("/reason"),
            hint: text("/metadata/hint"),
            message: error
                .get("message")
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned(),
        }
    }
}

pub(super) fn find<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers
        .iter()
        .find(|(other, _)| other == name)
        .map(|(_, value)| value.as_str())
}

/// A response whose body is read incrementally.
#[derive(Debug)]
pub struct Stream {
    /// HTTP status.
    pub status: u16,
    /// Headers with lower-case names.
    pub headers: Vec<(String, String)>,
    pub(super) connection: Connection,
    pub(super) framing: Framing,
    pub(super) text: String,
}

impl Stream {
    /// A header's value.
    pub fn header(&self, name: &str) -> Option<&str> {
        find(&self.headers, name)
    }

    /// Waits for the next Server-Sent Event and returns its data, or `None` at the end.
    ///
    /// # Errors
    /// On a connection error or a timeout.
    pub fn try_event(&mut self) -> io::Result<Option<String>> {
        loop {
            if let Some((event, rest)) = self.text.split_once("\n\n") {
                let event = event.to_owned();
                let rest = rest.to_owned();
                self.text = rest;
                let data: Vec<&str> = event
                    .lines()
                    .filter_map(|line| line.strip_prefix("data:"))
                    .map(|data| data.strip_prefix(' ').unwrap_or(data))
                    .collect();
                if !data.is_empty() {
                    return Ok(Some(data.join("\n")));
                }
                continue;
            }
            match self.connection.chunk(&mut self.framing)? {
                Some(piece) => self.text.push_str(&String::from_utf8_lossy(&piece)),
                None => return Ok(None),
            }
        }
    }

    /// Waits for the next SSE comment, skipping events. Returns `None` at the end.
    ///
    /// # Errors
    /// On a connection error or a timeout.
    pub fn comment(&mut self) -> io::Result<Option<String>> {
        loop {
            while let Some((line, rest)) = self.text.split_once('\n') {
                let line = line.to_owned();
                let rest = rest.to_owned();
                self.text = rest;
                if let Some(comment) = line.strip_prefix(':') {
                    return Ok(Some(comment.to_owned()));
                }
            }
            match self.connection.chunk(&mut self.framing)? {
                Some(piece) => self.text.push_str(&String::from_utf8_lossy(&piece)),
                None => return Ok(None),
            }
        }
    }

    /// The next event, parsed.
    ///
    /// # Panics
    /// On a connection error or a timeout, or if the event is not JSON.
    #[track_caller]
    pub fn event(&mut self) -> Option<Value> {
        match self.try_event() {
            Ok(text) => text.map(|text| match serde_json::from_str(&text) {
                Ok(value) => value,
                Err(error) => panic!("{error}: {text}"),
            }),
            Err(error) => panic!("the stream broke off: {error}"),
        }
    }
}
