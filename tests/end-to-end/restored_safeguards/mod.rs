//! A restore keeps later erasures and key rotations, and its gap is told from other gaps.

mod databases;
mod erasures;
mod exports;
mod keys;
mod messages;
mod offline_commands;
mod usage;

use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::{Value, json};

use crate::governance::{is_stored, setup};

/// A data subject, and a word that only this subject's data has.
struct Person {
    subject: &'static str,
    word: &'static str,
}

const ERASED: Person = Person {
    subject: "zelda@example.com",
    word: "Quuxville",
};
const OTHER: Person = Person {
    subject: "customer-7",
    word: "Grault",
};

impl Person {
    /// Leaves two events, a pheromone and feedback.
    fn appear(&self, mesh: &Mesh) {
        leave_data(
            mesh,
            &mesh.client().with("x-kgents-subject", self.subject),
            self.word,
        );
    }

    fn erase(&self, mesh: &Mesh) {
        mesh.json(&["compliance", "erase", "--subject", self.subject]);
    }

    /// Whether the running mesh links events to the subject, and serves its pheromone and feedback.
    fn traces(&self, mesh: &Mesh) -> [bool; 3] {
        let path = format!("/v1/audit/events?subject={}", self.subject);
        let [pheromone, feedback] = served(mesh, self.word);
        [
            mesh.client().get(&path).json()["events"] != json!([]),
            pheromone,
            feedback,
        ]
    }

    #[track_caller]
    fn assert_gone(&self, mesh: &Mesh) {
        assert_eq!(self.traces(mesh), [false; 3]);
        assert!(!is_stored(&mesh.data(), self.word));
    }
}

fn leave_data(mesh: &Mesh, client: &Client, word: &str) {
    let pheromone = json!({ "type": "WARNING", "intensity": 1.0, "payload": { "town": word } });
    let emitted = client.post("/v1/pheromones", &pheromone);
    assert_eq!(emitted.status, 200, "{}", emitted.text());
    let text = format!("how many tokens has {word} left?");
    let routed = client.post("/v1/route", &json!({ "text": text })).json();
    let feedback =
        json!({ "decision": routed["id"], "verdict": "right", "agent": "b-gent", "text": text });
    let given = client.post("/v1/router/feedback", &feedback);
    assert_eq!(given.status, 200, "{}", given.text());
    mesh.event(given.header("kgents-event").unwrap());
}

fn served(mesh: &Mesh, word: &str) -> [bool; 2] {
    ["/v1/pheromones", "/v1/router/feedback"]
        .map(|path| mesh.client().get(path).text().contains(word))
}

fn start() -> (Mesh, Agent) {
    let mesh = Mesh::with(setup("", &[]));
    let agent = Agent::start();
    mesh.add(&agent);
    (mesh, agent)
}

fn restore(mesh: &Mesh, file: &str) -> Value {
    mesh.json(&["restore", file, "--yes"])
}

fn rotate_audit_key(mesh: &Mesh) -> Value {
    let key = mesh.json(&["audit", "rotate-key"])["key"].take();
    let next = mesh.data().join("identity/audit-next-signer.key");
    until("the rotation's end", || (!next.exists()).then_some(()));
    key
}
