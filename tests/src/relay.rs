//! A mock A2A agent that calls others, and passes its `baggage` header on. A message is a script:
//!
//! | Message          | Behavior                                                             |
//! |------------------|----------------------------------------------------------------------|
//! | `call NAME REST` | sends `REST` to that agent, and answers with its answer              |
//! | `alone NAME REST`| the same, without `baggage`                                          |
//! | `lead ID NAME`   | sends that agent a message with the `contextId` `ID`, and answers in it |
//! | `bounce NAME`    | sends `bounce` and its own name to that agent                        |
//! | `fan N NAME`     | the same N times at once, with `fan N` and its own name              |
//! | `model NAME`     | asks that model for up to 10 tokens                                  |
//! | `task`           | starts a task, which works until it is cancelled or [`Relay::finish`] |
//! | `hold`           | answers after [`Relay::release`]                                     |
//!
//! It echoes any other message. The answer to a refused call is its reason, such as `DENIED`. A
//! message may begin with `use N`, to report N tokens.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

use serde_json::{Value, json};

use crate::scripted::{Received, Scripted};
use crate::{Answer, Client, Mesh, Sidecar, until};

/// The agent; it stops when dropped.
pub struct Relay {
    server: Scripted,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    name: String,
    /// The URL and the token with which it calls the mesh.
    mesh: Mutex<(String, Option<String>)>,
    tasks: Mutex<BTreeMap<String, &'static str>>,
    is_released: (Mutex<bool>, Condvar),
}

impl Relay {
    /// Starts an agent that is not connected to a mesh.
    pub fn start(name: &str) -> Self {
        let state = Arc::new(State {
            name: name.to_owned(),
            ..State::default()
        });
        let shared = Arc::clone(&state);
        let server = Scripted::start(move |request, reply| reply.json(&shared.answer(request)));
        Self { server, state }
    }

    /// Starts an agent, registers it without any policy, and gives it a token of its own.
    pub fn join(mesh: &Mesh, name: &str) -> Self {
        let relay = Self::start(name);
        mesh.cli(&["agents", "add", relay.url()]).ended(0);
        relay.connect(mesh.url(), Some(&mesh.token(&["--agent", name])));
        relay
    }

    /// Starts an agent with a sidecar.
    pub fn behind_sidecar(mesh: &Mesh, name: &str) -> (Self, Sidecar) {
        let relay = Self::start(name);
        let sidecar = Sidecar::join(mesh, name, Some(relay.url()));
        relay.connect(sidecar.url(), None);
        (relay, sidecar)
    }

    /// Has it call the mesh at this URL.
    pub fn connect(&self, url: &str, token: Option<&str>) {
        *self.state.mesh.lock().unwrap() = (url.to_owned(), token.map(str::to_owned));
    }

    /// Its base URL.
    pub fn url(&self) -> &str {
        &self.server.url
    }

    /// A client with its identity, and this `baggage` unless it is empty.
    pub fn client(&self, baggage: &str) -> Client {
        self.state.client(baggage)
    }

    /// The messages that it has received.
    pub fn messages(&self) -> Vec<Received> {
        let mut requests = self.server.received();
        requests.retain(|request| request.json()["method"] == "SendMessage");
        requests
    }

    /// Waits for its message number `index`, and returns the `baggage` of that.
    pub fn baggage(&self, index: usize) -> String {
        until("a message", || {
            Some(self.messages().get(index)?.header("baggage").to_owned())
        })
    }

    /// Lets all `hold` messages end.
    pub fn release(&self) {
        *self.state.is_released.0.lock().unwrap() = true;
        self.state.is_released.1.notify_all();
    }

    /// Completes its tasks, without telling anyone.
    pub fn finish(&self) {
        let mut tasks = self.state.tasks.lock().unwrap();
        tasks.values_mut().for_each(|state| *state = "COMPLETED");
    }

    /// The states of its tasks, such as `WORKING`.
    pub fn tasks(&self) -> Vec<&'static str> {
        self.state.tasks.lock().unwrap().values().copied().collect()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.release();
    }
}

/// The text of an agent's answer, or the reason of a refusal.
pub fn outcome(answer: &Answer) -> String {
    let body = answer.json();
    if !body["error"].is_null() {
        return answer.refusal().reason;
    }
    let text = body["result"]["message"]["parts"][0]["text"].as_str();
    let task = body["result"]["task"]["id"].as_str();
    text.or(task).unwrap_or_default().to_owned()
}

impl State {
    fn client(&self, baggage: &str) -> Client {
        let (url, token) = self.mesh.lock().unwrap().clone();
        let client = Client::new(&url, token.as_deref());
        match baggage {
            "" => client,
            _ => client.with("baggage", baggage),
        }
    }

    fn answer(&self, request: &Received) -> Value {
        let body = request.json();
        let id = body["params"]["id"].as_str().unwrap_or_default();
        match body["method"].as_str() {
            Some("SendMessage") => {
                let text = body["params"]["message"]["parts"][0]["text"].as_str();
                request.result(&self.respond(text.unwrap_or_default(), request.header("baggage")))
            }
            Some("CancelTask") => {
                self.tasks.lock().unwrap().insert(id.to_owned(), "CANCELED");
                request.result(&self.task(id))
            }
            Some(_) => request.result(&self.task(id)),
            None => self.card(request.header("host")),
        }
    }

    fn respond(&self, text: &str, baggage: &str) -> Value {
        let words: Vec<&str> = text.split(' ').collect();
        let (tokens, words) = match words.as_slice() {
            ["use", tokens, rest @ ..] => (tokens.parse::<u64>().ok(), rest),
            words => (None, words),
        };
        if words == ["task"] {
            let mut tasks = self.tasks.lock().unwrap();
            let id = format!("task-{}", tasks.len());
            tasks.insert(id.clone(), "WORKING");
            drop(tasks);
            return json!({"task": self.task(&id)});
        }
        let parts = [json!({"text": self.run(words, baggage)})];
        let mut message = json!({"messageId": "m", "role": "ROLE_AGENT", "parts": parts});
        if let ["lead", context, _] = words {
            message["contextId"] = json!(context);
        }
        if let Some(tokens) = tokens {
            message["metadata"] = json!({"usage": {"totalTokens": tokens}});
        }
        json!({"message": message})
    }

    fn run(&self, words: &[&str], baggage: &str) -> String {
        let send = |baggage, name: &str, text: &str| {
            outcome(&self.client(baggage).say(&format!("/agents/{name}"), text))
        };
        match words {
            ["call", name, rest @ ..] => send(baggage, name, &rest.join(" ")),
            ["alone", name, rest @ ..] => send("", name, &rest.join(" ")),
            ["lead", context, name] => {
                let mut params = crate::http::message("on");
                params["message"]["contextId"] = json!(context);
                let path = format!("/agents/{name}");
                outcome(&self.client(baggage).rpc(&path, "SendMessage", &params))
            }
            ["bounce", name] => send(baggage, name, &format!("bounce {}", self.name)),
            ["fan", count, name] => thread::scope(|scope| {
                let text = || format!("fan {count} {}", self.name);
                let calls = (0..count.parse().unwrap())
                    .map(|_: u32| scope.spawn(move || send(baggage, name, &text())));
                let calls: Vec<_> = calls.collect();
                let answers = calls.into_iter().map(|call| call.join().unwrap());
                answers.min().unwrap_or_default()
            }),
            ["model", model] => {
                let messages = [json!({"role": "user", "content": "hi"})];
                let body = json!({"model": model, "messages": messages, "max_tokens": 10});
                let answer = self.client(baggage).post("/v1/chat/completions", &body);
                let code = answer.header("kgents-error-code");
                code.map_or_else(|| answer.status.to_string(), str::to_owned)
            }
            ["hold"] => {
                let (is_released, changed) = &self.is_released;
                drop(changed.wait_while(is_released.lock().unwrap(), |is| !*is));
                "released".to_owned()
            }
            words => words.join(" "),
        }
    }

    fn task(&self, id: &str) -> Value {
        let state = self.tasks.lock().unwrap().get(id).copied();
        let status = json!({"state": format!("TASK_STATE_{}", state.unwrap_or("FAILED"))});
        json!({"id": id, "contextId": format!("of-{id}"), "status": status})
    }

    fn card(&self, host: &str) -> Value {
        let url = format!("http://{host}/rpc");
        json!({
            "name": self.name, "description": "Passes messages on.", "version": "1",
            "supportedInterfaces": [{"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}],
            "capabilities": {}, "defaultInputModes": ["text/plain"], "defaultOutputModes": ["text/plain"],
            "skills": [{"id": "relay", "name": "Relay", "description": "Passes a message on.", "tags": []}],
        })
    }
}

/// A `baggage` header without the member that the mesh puts first.
pub fn without_chain(baggage: &str) -> &str {
    match baggage.strip_prefix("kgents.chain=") {
        Some(rest) => rest.split_once(',').map_or("", |(_, others)| others),
        None => baggage,
    }
}
