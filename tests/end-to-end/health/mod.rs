//! Agents that fail, and how the mesh and its operator react.

pub mod alert_subjects;
mod connections;
mod ejection;
mod example_decider;
mod pauses;
mod pheromones;
mod programs;
mod remote_pauses;
mod shown_settings;
mod withdrawal;

use kgents_tests::http::{Answer, message};
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

const EVERYONE_MAY: &str = r#"
    permit (principal, action in Action::"use", resource);
    permit (principal, action in [Action::"ask", Action::"emit"], resource);"#;

/// A name, and the examples of the one skill. The first is the question that tests ask.
type Topic = (&'static str, [&'static str; 3]);

const WEATHER: Topic = (
    "weather",
    [
        "will it rain in Oslo tomorrow?",
        "is it sunny in Rome today?",
        "how cold will it be tonight?",
    ],
);

/// How an agent answers messages. It always answers its probes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    Works,
    Disconnects,
    Hangs,
    Status(u16),
    RpcError(i64),
    Html,
    TaskState(&'static str),
}

/// An A2A agent whose mode a test sets. It answers 500 to the word `poison`, and 429 to `flood`.
struct Flaky {
    name: String,
    card: Value,
    server: Scripted,
    mode: Arc<Mutex<Mode>>,
}

impl Flaky {
    fn start((topic, examples): Topic, suffix: &str) -> Self {
        let name = format!("{topic}-{suffix}");
        let mode = Arc::new(Mutex::new(Mode::Works));
        let current = Arc::clone(&mode);
        let server = Scripted::start(move |request, reply| {
            let mode = *current.lock().unwrap();
            answer(mode, request, reply);
        });
        let skill = json!({"id": "work", "description": format!("Knows about {topic}."), "examples": examples});
        let card = json!({
            "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": name},
            "spec": {"description": format!("Knows about {topic}."), "interfaces": [{"url": server.url}], "skills": [skill]},
        });
        Self {
            name,
            card,
            server,
            mode,
        }
    }

    /// Two copies. The first gets the questions.
    fn pair(topic: Topic) -> [Self; 2] {
        ["a", "b"].map(|suffix| Self::start(topic, suffix))
    }

    fn set(&self, mode: Mode) {
        *self.mode.lock().unwrap() = mode;
    }

    fn path(&self) -> String {
        format!("/agents/{}", self.name)
    }

    /// The messages that it has received.
    fn calls(&self) -> Vec<Received> {
        let mut all = self.server.received();
        all.retain(|request| request.method == "POST");
        all
    }
}

fn answer(mode: Mode, request: &Received, reply: &mut Reply) {
    let sent = &request.json()["params"]["message"];
    let context = sent["contextId"].as_str().unwrap_or("unused");
    match mode {
        _ if request.method != "POST" => reply.json(&json!({})),
        _ if request.body.contains("poison") => reply.head(500, &[]),
        _ if request.body.contains("flood") => reply.head(429, &[("retry-after", "17")]),
        Mode::Works => {
            let mut said =
                json!({"messageId": "m", "role": "ROLE_AGENT", "parts": [{"text": "done"}]});
            if sent["contextId"].is_string() {
                said["contextId"] = json!(context);
            }
            reply.json(&request.result(&json!({ "message": said })));
        }
        Mode::Disconnects => {}
        Mode::Hangs => reply.wait_for_close(),
        Mode::Status(status) => reply.head(status, &[]),
        Mode::RpcError(code) => {
            let error = json!({"code": code, "message": "no"});
            reply.json(&json!({"jsonrpc": "2.0", "id": request.json()["id"], "error": error}));
        }
        Mode::Html => {
            reply.head(200, &[("content-type", "text/html")]);
            reply.write("<h1>Please log in</h1>");
        }
        Mode::TaskState(state) => {
            let id = sent["taskId"].as_str().or(sent["messageId"].as_str());
            let task = json!({"id": id, "contextId": context, "status": {"state": state}});
            reply.json(&request.result(&json!({ "task": task })));
        }
    }
}

/// Adds these agents to `setup`, for everyone.
fn with_agents<'a>(mut setup: Setup, agents: impl IntoIterator<Item = &'a Flaky>) -> Setup {
    let file = |agent: &Flaky| {
        (
            format!("agents/{}.json", agent.name),
            agent.card.to_string(),
        )
    };
    setup.files.extend(agents.into_iter().map(file));
    setup
        .files
        .push(("policies/open.cedar".into(), EVERYONE_MAY.into()));
    setup
}

/// Starts a mesh at default settings, and waits until it routes to these agents.
fn mesh_of<'a>(agents: impl IntoIterator<Item = &'a Flaky>) -> Mesh {
    let mesh = Mesh::with(with_agents(Setup::default(), agents));
    mesh.until_trained(|_| true);
    mesh
}

fn ask(client: &Client, (_, [question, ..]): Topic) -> Answer {
    client.rpc("/", "SendMessage", &message(question))
}

/// The agent that has answered; `None` if the call failed.
fn answerer(answer: &Answer) -> Option<&str> {
    answer
        .json()
        .get("result")
        .and(answer.header("kgents-agent"))
}

/// The decision for a question about the weather.
fn route(client: &Client) -> Value {
    let question = json!({"text": WEATHER.1[0], "explain": true});
    client.post("/v1/route", &question).json()
}

/// Waits for a decision whose reason has these words.
#[track_caller]
fn until_reason(client: &Client, words: &str) -> Value {
    let has_words = |decision: &Value| decision["reason"].as_str().unwrap().contains(words);
    until(words, || Some(route(client)).filter(has_words))
}

/// Waits until the mesh has counted this many calls of an agent, and returns the agent.
#[track_caller]
fn until_counted(mesh: &Mesh, agent: &str, count: u64) -> Value {
    let shown = || mesh.client().get(&format!("/v1/agents/{agent}")).json();
    until("the calls", || {
        Some(shown()).filter(|it| it["calls"]["count"] == count)
    })
}

fn alerts(mesh: &Mesh) -> String {
    mesh.client().get("/v1/status").json()["alerts"].to_string()
}
