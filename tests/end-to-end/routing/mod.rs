//! Routing by meaning in a mesh of office agents: conversations, agents that overlap, pasted text,
//! other languages and tool search.

mod about_agents;
mod builtin;
mod conversations;
mod feedback_privacy;
mod files;
mod lookup;
mod many_skills;
mod model_file;
mod overlap;
mod restarts;
mod teaching;
mod texts;
mod tool_search;

use kgents_tests::http::message;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Answer, Client, Mesh, Setup};
use serde_json::{Value, json};

/// An agent's name, description and examples.
pub type Card = (&'static str, &'static str, &'static [&'static str]);

pub const FLIGHTS: Card = (
    "flights",
    "Reserves seats on flights.",
    &[
        "book me a flight to Dublin",
        "I need to fly to Porto on Friday",
        "move my flight to the evening",
        "cancel my flight booking",
    ],
);
pub const HOTELS: Card = (
    "hotels",
    "Reserves hotel rooms.",
    &[
        "book me a hotel in Dublin",
        "I need a double room for three nights",
        "cancel my hotel booking",
        "a quiet hotel near the station",
    ],
);
const OFFICE: [Card; 5] = [
    FLIGHTS,
    HOTELS,
    (
        "leave",
        "Answers questions about holidays and sick leave.",
        &[
            "how many days of holiday are left?",
            "I am ill and stay at home",
            "apply for unpaid leave",
        ],
    ),
    (
        "translator",
        "Translates text.",
        &[
            "translate this into Italian",
            "put this text into Dutch",
            "what is this in English?",
            "translate the message to Polish",
        ],
    ),
    (
        "summarizer",
        "Summarizes texts.",
        &[
            "summarize this message",
            "give me the gist of this text",
            "what are the main points?",
            "write a short summary of this",
        ],
    ),
];

/// Serves any number of agents.
pub struct Agents(Scripted);

impl Agents {
    pub fn start() -> Self {
        Self(Scripted::start(|request, reply| {
            let asked = &request.json()["params"]["message"];
            let context = asked["contextId"].as_str().unwrap_or("new");
            let message = json!({ "messageId": "m", "contextId": context, "role": "ROLE_AGENT", "parts": [{ "text": "Done." }] });
            reply.json(&request.result(&json!({ "message": message })));
        }))
    }

    pub fn card(&self, name: &str, (skill, description, examples): Card) -> String {
        let card = json!({
            "name": name, "description": description, "version": "1",
            "supportedInterfaces": [{ "url": self.0.url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }],
            "skills": [{ "id": format!("{skill}-skill"), "name": skill, "description": description, "tags": [], "examples": examples }],
        });
        card.to_string()
    }

    /// Adds these agents to a setup, and permits everything.
    pub fn with(&self, mut setup: Setup, cards: &[Card]) -> Setup {
        if setup.yaml.is_empty() {
            setup.yaml = "upstreams: { allow: [loopback] }\nhealth: { every: 1h }\n".to_owned();
        }
        let policy = "permit (principal, action, resource);".to_owned();
        setup.files.push(("policies/all.cedar".to_owned(), policy));
        let file = |card: &Card| (format!("agents/{}.json", card.0), self.card(card.0, *card));
        setup.files.extend(cards.iter().map(file));
        setup
    }
}

/// Starts a mesh with the sentence encoder, and waits for its classifier. `None` if the encoder is
/// not installed.
fn with_encoder(setup: Setup) -> Option<Mesh> {
    let mesh = Mesh::with(Setup {
        model: true,
        ..setup
    });
    if mesh.cli(&["encoder", "status"]).code != 0 {
        println!("skipped: model: not installed; `kgents encoder install` does it");
        return None;
    }
    mesh.until_trained(|model| model["encoder"].is_string());
    Some(mesh)
}

/// The office agents and `more`, with the sentence encoder.
fn office(agents: &Agents, more: &[Card]) -> Option<Mesh> {
    with_encoder(agents.with(Setup::default(), &[&OFFICE, more].concat()))
}

fn route(client: &Client, text: &str) -> Value {
    client.post("/v1/route", &json!({ "text": text })).json()
}

fn send(client: &Client, context: &str, text: &str) -> Answer {
    let mut params = message(text);
    params["message"]["contextId"] = context.into();
    client.rpc("/", "SendMessage", &params)
}

/// Sends a routed message in a conversation, and returns the agent that got it.
pub fn turn(client: &Client, context: &str, text: &str) -> String {
    let answer = send(client, context, text);
    answer.header("kgents-agent").unwrap_or("nobody").to_owned()
}
