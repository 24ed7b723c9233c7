//! Concurrent calls spend a budget almost to its end, and no further. `SEED` chooses the calls.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::{env, thread};

use fastrand::Rng;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, until};
use serde_json::{Value, json};

use super::{RESPONSES, entry, refuse, settled, start, stream};

const CALLERS: u64 = 8;
/// Each caller goes on until it has been refused this often.
const REFUSALS: u32 = 5;
const IMAGE_TOKENS: u64 = 500;
const OUTPUT_TOKENS: u64 = 200;
/// A longer conversation is not continued, so that one call stays a small part of the budget.
const CONVERSATION_TOKENS_MAX: u64 = 2000;
/// The tokens of an interrupted stream: those that are sent, and those that the caller misses.
const SENT_TOKENS: u64 = 5;
const MISSED_TOKENS: u64 = 10;

/// A budget, in tokens or in millionths of the currency.
#[derive(Clone, Copy)]
struct Limit {
    spec: &'static str,
    total: u64,
    per_input_token: u64,
    per_output_token: u64,
    /// Reads the use from `kgents budget show`.
    used: fn(&Value) -> u64,
}

/// The provider's own books.
#[derive(Default)]
struct Books {
    /// What it has served, in the unit of the limit.
    served: u64,
    /// The total tokens of each response, by its id.
    responses: HashMap<String, u64>,
}

/// A provider that counts as much input as it may, and generates up to the cap. The request's
/// `metadata` has the response's id and a fault.
fn serve(limit: Limit, books: &Mutex<Books>, request: &Received, reply: &mut Reply) {
    let body = request.json();
    let id = body["metadata"]["name"].as_str().unwrap();
    let fault = body["metadata"]["fault"].as_str();
    let is_stream = body["stream"] == true;
    match fault {
        Some("error") => return refuse(reply, 500, "Internal error"),
        Some("close") => return,
        _ => {}
    }
    let parts = body["input"][0]["content"].as_array().unwrap();
    let size = |part: &Value| {
        part["text"]
            .as_str()
            .map_or(IMAGE_TOKENS, |text| text.len() as u64)
    };
    let cap = body["max_output_tokens"].as_u64().unwrap_or(OUTPUT_TOKENS);
    let output = match fault {
        Some("break") if is_stream => SENT_TOKENS,
        Some("disconnect") if is_stream => cap.min(SENT_TOKENS + MISSED_TOKENS),
        _ => cap,
    };
    let input = {
        let mut books = books.lock().unwrap();
        let previous = body["previous_response_id"].as_str();
        let input =
            parts.iter().map(size).sum::<u64>() + previous.map_or(0, |id| books.responses[id]);
        books.served += input * limit.per_input_token + output * limit.per_output_token;
        books.responses.insert(id.to_owned(), input + output);
        input
    };
    let usage =
        json!({ "input_tokens": input, "output_tokens": output, "total_tokens": input + output });
    let response = json!({ "id": id, "output": [], "usage": usage });
    if is_stream {
        let text = "x".repeat(SENT_TOKENS as usize);
        stream(
            reply,
            &[json!({ "type": "response.output_text.delta", "delta": text })],
        );
    }
    match fault {
        Some("disconnect") => reply.wait_for_close(),
        Some("break") if is_stream => {}
        _ if is_stream => {
            let last = json!({ "type": "response.completed", "response": response });
            reply.write(&format!("data: {last}\n\n"));
        }
        _ => reply.json(&response),
    }
}

fn random_call(rng: &mut Rng, id: &str) -> Value {
    let mut parts = vec![json!({ "type": "input_text", "text": "x".repeat(rng.usize(1..600)) })];
    if rng.u8(..3) == 0 {
        let url = format!("data:image/png;base64,{}", "A".repeat(20_000));
        parts.push(json!({ "type": "input_image", "image_url": url }));
    }
    let faults = ["error", "close", "break", "disconnect"];
    let fault = faults.get(rng.usize(..20)).copied().unwrap_or("none");
    let mut body = json!({
        "model": "m", "stream": rng.bool(), "input": [{ "role": "user", "content": parts }],
        "metadata": { "name": id, "fault": fault },
    });
    if rng.u8(..4) != 0 {
        body["max_output_tokens"] = json!(rng.u64(16..=OUTPUT_TOKENS));
    }
    body
}

/// What the callers share.
struct Run<'a> {
    client: Client,
    books: &'a Mutex<Books>,
    served_at_first_refusal: OnceLock<u64>,
}

impl Run<'_> {
    fn call_until_refused(&self, mut rng: Rng) {
        let mut previous = None::<String>;
        let mut refusals = 0;
        while refusals < REFUSALS {
            let id = format!("resp_{}", rng.u64(..));
            let mut body = random_call(&mut rng, &id);
            if let Some(previous) = previous.take() {
                body["previous_response_id"] = json!(previous);
            }
            let request = self.client.request("POST", RESPONSES).json(&body);
            let tokens = || self.books.lock().unwrap().responses.get(&id).copied();
            let fault = body["metadata"]["fault"].as_str().unwrap();
            if fault == "disconnect" && body["stream"] == false {
                let _connection = request.start().unwrap();
                until("the call to arrive, or the budget to end", || {
                    tokens().or(self.served_at_first_refusal.get().copied())
                });
                continue;
            }
            let status = match fault {
                "disconnect" => {
                    let mut events = request.open();
                    let _ = events.try_event();
                    events.status
                }
                _ => request.send().status,
            };
            if status == 429 {
                let served = self.books.lock().unwrap().served;
                let _ = self.served_at_first_refusal.set(served);
                refusals += 1;
            } else if fault == "none" {
                assert_eq!(status, 200);
                let is_short = tokens().unwrap() < CONVERSATION_TOKENS_MAX;
                previous = (is_short && rng.bool()).then(|| id.clone());
            }
        }
    }
}

fn check(limit: Limit) {
    let seed = env::var("SEED").map_or(1, |seed| seed.parse::<u64>().unwrap());
    println!("SEED={seed}");
    let books = Arc::new(Mutex::new(Books::default()));
    let shared = Arc::clone(&books);
    let server = Scripted::start(move |request, reply| serve(limit, &shared, request, reply));
    let keys = json!({
        "image_tokens": IMAGE_TOKENS, "output_tokens": OUTPUT_TOKENS,
        "prices": { "*": { "input": limit.per_input_token, "output": limit.per_output_token } },
    });
    let mesh = start(
        &json!({ "providers": { "p": entry(&server, &keys) } }),
        limit.spec,
    );
    let run = Run {
        client: mesh.client_of("ada"),
        books: &books,
        served_at_first_refusal: OnceLock::new(),
    };
    thread::scope(|scope| {
        for caller in 0..CALLERS {
            let run = &run;
            let rng = Rng::with_seed(seed * CALLERS + caller);
            scope.spawn(move || run.call_until_refused(rng));
        }
    });
    let total = limit.total;
    let first = *run.served_at_first_refusal.get().unwrap();
    assert!(first * 10 >= total * 9, "refused at {first} of {total}");
    let served = books.lock().unwrap().served;
    let used = (limit.used)(&settled(&mesh));
    assert!(
        served <= used && used <= total,
        "served {served} and charged {used} of {total}"
    );
}

#[test]
fn mixed_concurrent_calls_use_nine_tenths_of_a_token_limit_and_never_exceed_it() {
    check(Limit {
        spec: "tokens: 250000",
        total: 250_000,
        per_input_token: 1,
        per_output_token: 1,
        used: |account| account["used"].as_u64().unwrap(),
    });
}

#[test]
fn mixed_concurrent_calls_use_nine_tenths_of_a_cost_limit_and_never_exceed_it() {
    check(Limit {
        spec: "tokens: 100000000, cost: 0.7",
        total: 700_000,
        per_input_token: 2,
        per_output_token: 8,
        used: |account| (account["cost_used"].as_f64().unwrap() * 1e6).round() as u64,
    });
}
