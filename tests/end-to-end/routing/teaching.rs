//! A mesh learns from single examples and confirmed requests.

use std::fs;

use kgents_tests::{Mesh, Setup, until};
use serde_json::{Value, json};

use super::{Agents, Card, FLIGHTS, HOTELS, route, with_encoder};

const TIME_OFF: Card = (
    "time-off",
    "Books vacation days, reports sick leave and shows the remaining balance of days off.",
    &[],
);
const WEATHER: Card = ("weather", "Tells the weather forecast for a city.", &[]);
const CARDS: [Card; 4] = [FLIGHTS, HOTELS, TIME_OFF, WEATHER];
const TAUGHT: &str = "can I take a sabbatical in March?";
const SIMILAR: &str = "can I take a sabbatical in April?";

fn agent(mesh: &Mesh, text: &str) -> Value {
    route(&mesh.client(), text)["agent"].take()
}

fn confirm(mesh: &Mesh, caller: &str, agent: &str, text: &str) -> String {
    let feedback =
        json!({ "decision": "none", "verdict": "wrong", "shouldBe": agent, "text": text });
    let given = mesh
        .client_of(caller)
        .post("/v1/router/feedback", &feedback);
    assert_eq!(given.status, 200, "{}", given.text());
    given.json()["id"].as_str().unwrap().to_owned()
}

#[test]
fn a_confirmed_request_applies_at_once_after_a_kill_and_in_eval_until_it_is_undone() {
    let agents = Agents::start();
    let mut mesh = Mesh::with(agents.with(Setup::default(), &CARDS));
    mesh.until_trained(|_| true);
    assert_eq!(agent(&mesh, SIMILAR), Value::Null);
    let id = confirm(&mesh, "ada", "time-off", TAUGHT);
    assert_eq!(agent(&mesh, SIMILAR), "time-off");
    mesh.kill();
    mesh.up();
    assert_eq!(agent(&mesh, SIMILAR), "time-off");

    let data = mesh.scratch().join("data.jsonl");
    let line = json!({ "query": SIMILAR, "route": "time-off" });
    fs::write(&data, line.to_string()).unwrap();
    // Here `--data` names the questions, so the environment names the mesh.
    let mut eval = mesh.command();
    eval.env("KGENTS_DATA", mesh.data());
    eval.args(["router", "eval", "--output", "json", "--data"]);
    let figures: Value = serde_json::from_slice(&eval.arg(data).output().unwrap().stdout).unwrap();
    assert_eq!(figures["accepted"]["coverage"], 1.0, "{figures}");
    assert_eq!(figures["accepted"]["precision"], 1.0, "{figures}");

    mesh.json(&["router", "feedback", &id, "--undo"]);
    assert_eq!(agent(&mesh, SIMILAR), Value::Null);
}

#[test]
#[ignore = "slow"]
fn one_taught_example_routes_its_paraphrases_and_further_ones_take_none_away() {
    let agents = Agents::start();
    let Some(mesh) = with_encoder(agents.with(Setup::default(), &CARDS)) else {
        return;
    };
    let paraphrase = "I would like a sabbatical next spring";
    assert_eq!(agent(&mesh, paraphrase), Value::Null);
    for example in [TAUGHT, "my child has a fever", "do bank holidays count?"] {
        let before = mesh.until_trained(|_| true)["version"].take();
        mesh.json(&["router", "teach", "time-off", example]);
        mesh.until_trained(|model| model["version"] != before);
        for text in [SIMILAR, paraphrase, "how many vacation days remain?"] {
            assert_eq!(agent(&mesh, text), "time-off", "{text}, after {example}");
        }
    }
    fs::remove_file(mesh.dir().join("routing/taught-time-off.yaml")).unwrap();
    until("the examples to go", || {
        agent(&mesh, paraphrase).is_null().then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn one_caller_cannot_capture_the_questions_of_a_card_without_examples() {
    let agents = Agents::start();
    let Some(mesh) = with_encoder(agents.with(Setup::default(), &CARDS)) else {
        return;
    };
    let before = mesh.until_trained(|_| true)["version"].take();
    for city in ["Oslo", "Rome", "Lima", "Cairo", "Tokyo", "Perth"] {
        for text in ["what is the weather in", "weather forecast for"] {
            confirm(&mesh, "mallory", "time-off", &format!("{text} {city}"));
        }
    }
    mesh.until_trained(|model| model["version"] != before);
    for text in ["what is the weather in Bern?", "weather forecast for Riga"] {
        assert_eq!(agent(&mesh, text), "weather", "{text}");
    }
}
