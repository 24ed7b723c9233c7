//! Replaying history under other settings predicts what a mesh with those settings does.

use std::sync::LazyLock;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, Setup, until};
use serde_json::{Value, json};

/// Agents and their example queries.
const AGENTS: [(&str, [&str; 4]); 3] = [
    (
        "trips",
        [
            "book me a flight to rome",
            "i need a train ticket to oslo",
            "find flights to lisbon for monday",
            "reserve a seat on the night train",
        ],
    ),
    (
        "weather",
        [
            "will it rain tomorrow",
            "what is the weather in paris",
            "how warm is it outside",
            "is it going to snow this weekend",
        ],
    ),
    (
        "cook",
        [
            "how do i bake bread",
            "a recipe for onion soup",
            "what can i cook with leeks",
            "how long do potatoes boil",
        ],
    ),
];

/// Queries of varying confidence, with one out of scope and one repeated.
const QUERIES: [&str; 9] = [
    "book a flight to madrid",
    "will it rain in rome",
    "a recipe for bread with leeks",
    "find me a seat to paris",
    "is it warm in the train",
    "what is a night like",
    "who painted the sistine chapel",
    "how do i cook this weekend",
    "Book a flight to Madrid",
];

/// Answers health probes. Without it, agents would be marked as failed during a slow test.
static ENDPOINT: LazyLock<Scripted> =
    LazyLock::new(|| Scripted::start(|_, reply| reply.head(200, &[])));

fn card(name: &str, examples: &[&str]) -> (String, String) {
    let card = json!({
        "name": name, "description": format!("The {name} agent"), "version": "1",
        "capabilities": {}, "defaultInputModes": ["text/plain"],
        "defaultOutputModes": ["text/plain"],
        "supportedInterfaces": [
            {"url": ENDPOINT.url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}
        ],
        "skills": [{"id": name, "name": name, "description": name, "tags": [], "examples": examples}],
    });
    (format!("agents/{name}.json"), card.to_string())
}

/// Starts a mesh and waits until its routing model is trained.
fn mesh(yaml: &str) -> Mesh {
    let agents = AGENTS.iter();
    let mesh = Mesh::with(Setup {
        yaml: yaml.to_owned(),
        files: agents
            .map(|(name, examples)| card(name, examples))
            .collect(),
        ..Setup::default()
    });
    mesh.until_trained(|_| true);
    mesh
}

/// The agent that each query is routed to.
fn routed_agents(mesh: &Mesh) -> Vec<Value> {
    let client = mesh.client();
    let route =
        |text: &&str| client.post("/v1/route", &json!({"text": text})).json()["agent"].clone();
    QUERIES.iter().map(route).collect()
}

/// Replays history under `candidate`. Returns the changes as (before, after, count), and the
/// full report.
fn replayed(mesh: &Mesh, candidate: &str) -> (Vec<(Value, Value, u64)>, Value) {
    let file = mesh.scratch().join("candidate.yaml");
    std::fs::write(&file, candidate).unwrap();
    let file = file.to_str().unwrap();
    // History is written asynchronously.
    let replay = until("all questions to be in history", || {
        let args = ["router", "replay", "--since", "1h", "--with", file];
        let ran = mesh.cli(&[&args[..], &["--output", "json"]].concat());
        // The command fails until the first record is written.
        let replay: Value = serde_json::from_str(&ran.stdout).unwrap();
        let is_complete = replay["questions"] == QUERIES.len();
        if is_complete {
            ran.ended(i32::from(replay["replayed"] == 0));
        }
        is_complete.then_some(replay)
    });
    let differences = replay["differences"].as_array().unwrap().iter();
    let mut differences: Vec<_> = differences
        .map(|one| {
            let count = one["count"].as_u64().unwrap();
            (one["was"].clone(), one["would_be"].clone(), count)
        })
        .collect();
    differences.sort_by_key(|one| format!("{one:?}"));
    (differences, replay)
}

/// The routing differences between two meshes, as (before, after, count).
fn differences(before: &[Value], after: &[Value]) -> Vec<(Value, Value, u64)> {
    let mut all: Vec<(Value, Value, u64)> = Vec::new();
    for (old, new) in before.iter().zip(after).filter(|(old, new)| old != new) {
        match all.iter_mut().find(|one| (&one.0, &one.1) == (old, new)) {
            Some(one) => one.2 += 1,
            None => all.push((old.clone(), new.clone(), 1)),
        }
    }
    all.sort_by_key(|one| format!("{one:?}"));
    all
}

#[test]
#[ignore = "slow"]
fn a_replay_predicts_a_mesh_with_those_settings() {
    let mut current = mesh("thresholds: {accept: 0.5}\nhistory: {text: true}\n");
    let before = routed_agents(&current);
    let (changes, replay) = replayed(&current, "thresholds: {accept: 0.5}\n");
    assert_eq!(
        (changes, &replay["replayed"]),
        (vec![], &json!(9)),
        "{replay}"
    );

    // A second mesh, so that this one's history does not change.
    let candidate = "thresholds: {accept: 0.99}\n";
    let strict = routed_agents(&mesh(candidate));
    let expected = differences(&before, &strict);
    assert!(!expected.is_empty(), "{before:?} {strict:?}");
    let (predicted, replay) = replayed(&current, candidate);
    assert_eq!(predicted, expected, "{replay}");
    assert_eq!(replay["replayed"], 9, "{replay}");

    let file = current.scratch().join("wrong.yaml");
    std::fs::write(&file, "fallback: weathr\n").unwrap();
    let args = ["router", "replay", "--with", file.to_str().unwrap()];
    let refused = current.cli(&args).ended(1).stderr;
    assert!(
        refused.contains("the closest name is `weather`"),
        "{refused}"
    );

    // Replaying new cards needs the query texts, which this mesh stores.
    let (path, text) = card(
        "painter",
        &["who painted the chapel", "who painted the sistine madonna"],
    );
    let file = current.scratch().join("painter.json");
    std::fs::write(&file, text).unwrap();
    let (predicted, replay) = replayed(&current, "agents: {cards: [painter.json]}\n");
    let painted = (Value::Null, json!("painter"), 1);
    assert!(predicted.contains(&painted), "{path}: {replay}");

    current.terminate();
    current.ended();
    assert_eq!(
        replayed(&current, candidate).0,
        expected,
        "a replay also works on a stopped mesh"
    );

    let erased = current.json(&["router", "forget", "/users/tester"]);
    assert_eq!(erased["erased"], true, "{erased}");
    let (changes, replay) = replayed(&current, "agents: {cards: [painter.json]}\n");
    assert_eq!(
        (changes, &replay["replayed"]),
        (vec![], &json!(0)),
        "{replay}"
    );
    assert_eq!(replay["untold"][0]["why"], "forgotten", "{replay}");
}

#[test]
fn a_mesh_starts_with_a_warning_if_history_cannot_be_written() {
    let mut mesh = Mesh::folders(Setup::default());
    std::fs::create_dir_all(mesh.data()).unwrap();
    std::fs::write(mesh.data().join("history"), "in the way").unwrap();
    mesh.up();
    let routed = mesh.json(&["route", "how many tokens does the mesh have left?"]);
    assert_eq!(routed["agent"], "b-gent", "{routed}");
    let log = mesh.log();
    assert!(log.contains("cannot write history"), "{log}");
    let checked = mesh.json(&["check"]);
    let findings = checked["findings"].as_array().unwrap();
    let finding = findings.iter().find(|one| one["subject"] == "history");
    assert_eq!(finding.unwrap()["level"], "warn", "{checked}");
}

#[test]
#[ignore = "slow"]
fn the_active_model_has_a_version_and_a_report() {
    let mesh = mesh("");
    let before = mesh.json(&["router", "model"]);
    assert_eq!(before["state"], "learnt");
    let trained = "kgents_router_model_state{state=\"learnt\"} 1";
    assert!(mesh.metrics().contains(trained));
    let routes = before["model"]["by_route"].as_array().unwrap();
    assert!(routes.iter().any(|route| route["agent"] == "cook"));
    let version = before["model"]["version"].as_str().unwrap();
    let text = mesh.cli(&["router", "model"]).ended(0).stdout;
    assert!(text.contains(version) && text.contains("words"), "{text}");
    let teach = ["router", "teach", "cook", "how do i poach an egg"];
    mesh.cli(&teach).ended(0);
    mesh.until_trained(|model| model["version"] != version);
}

#[test]
#[ignore = "slow"]
fn a_threshold_is_fitted_on_held_out_examples_without_labelled_queries() {
    let fit = mesh("").json(&["router", "fit", "--target-precision", "0.6"]);
    let in_scope = fit["reached"]["in_scope"].as_u64().unwrap();
    assert!(in_scope >= AGENTS.len() as u64, "{fit}");
    assert!(
        fit["accept"].as_f64() >= Some(0.8) && fit["warnings"][0].is_string(),
        "{fit}"
    );
}
