//! Following one call in the debug log of a running mesh.

use kgents_tests::{Agent, Answer, Mesh, Sidecar, until};
use serde_json::{Value, json};

use crate::sidecars::setup;

const PARROT: &str = "/agents/parrot";
const CONTENT: &str = "the plans for the merger";

/// The debug lines of the call that got `answer`, once its settlement is among them.
fn lines_of(answer: &Answer, log: impl Fn() -> String) -> Vec<Value> {
    let event = answer.header("kgents-event").unwrap();
    until("the call's settlement", || {
        let lines: Vec<Value> = log()
            .lines()
            .filter(|line| line.contains(event) && line.contains("DEBUG"))
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        let is_settled = lines.iter().any(|line| line.get("outcome").is_some());
        is_settled.then_some(lines)
    })
}

fn verdicts(lines: &[Value]) -> Vec<(&str, &str)> {
    lines
        .iter()
        .filter_map(|line| Some((line["step"].as_str()?, line["verdict"].as_str()?)))
        .collect()
}

#[test]
fn a_call_logs_each_decision_with_its_event_and_without_its_content() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    mesh.client().say(PARROT, CONTENT);
    assert!(!mesh.log().contains("DEBUG"), "{}", mesh.log());

    let set = mesh.json(&["log-level", "debug"]);
    assert_eq!(set, json!({ "level": "debug" }));
    let token = mesh.token(&[]);
    let client = kgents_tests::Client::new(mesh.url(), Some(&token));
    let lines = lines_of(&client.say(PARROT, CONTENT), || mesh.log());
    let steps = verdicts(&lines);
    for step in ["target", "policy", "pause", "chain", "budget"] {
        assert!(steps.contains(&(step, "passed")), "{step}: {lines:#?}");
    }
    let has = |field: &str, value: Value| lines.iter().any(|line| line[field] == value);
    assert!(has("stage", json!("exact")), "the route: {lines:#?}");
    assert!(has("status", json!(200)), "the attempt: {lines:#?}");

    mesh.json(&["agents", "pause", "parrot"]);
    let lines = lines_of(&client.say(PARROT, CONTENT), || mesh.log());
    assert_eq!(verdicts(&lines).last(), Some(&("pause", "refused")));

    mesh.json(&["log-level", "default"]);
    let unlogged = client.say(PARROT, CONTENT);
    mesh.event(unlogged.header("kgents-event").unwrap());
    let log = mesh.log();
    assert!(!log.contains(unlogged.header("kgents-event").unwrap()));
    assert!(!log.contains(CONTENT) && !log.contains(&token), "{log}");
}

#[test]
fn only_an_administrator_changes_the_level_and_the_change_is_audited() {
    let mesh = Mesh::start();
    let change = |client: kgents_tests::Client, level: &str| {
        client.post("/v1/log-level", &json!({ "level": level }))
    };
    let refused = change(mesh.client_of("ada@example.com"), "debug");
    assert_eq!(refused.refusal().reason, "DENIED");
    let filter = change(mesh.client(), "hyper=trace");
    assert_eq!(filter.refusal().reason, "INVALID_PARAMS");
    let mistyped = mesh.cli(&["log-level", "verbose"]).ended(2);
    assert!(mistyped.stderr.contains("debug, trace or default"));
    assert_eq!(mesh.json(&["log-level"])["level"], "default");

    mesh.json(&["log-level", "warn"]);
    assert_eq!(mesh.json(&["log-level"])["level"], "warn");
    let is_change = |event: &Value| {
        let action = &event["spec"]["action"];
        action["type"] == "SET_LOG_LEVEL" && action["operation"] == "log level warn"
    };
    assert!(mesh.trail().iter().any(is_change));
}

#[test]
fn sidecars_follow_the_level_until_the_nucleus_restarts() {
    let agent = Agent::start();
    let mut mesh = Mesh::with(setup(""));
    let parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    mesh.json(&["log-level", "debug"]);
    let planner = Sidecar::join(&mesh, "planner", None);
    let has_attempt = |log: String, event: &str| {
        let mut lines = log.lines();
        lines.any(|line| line.contains(event) && line.contains(r#""status":200"#))
    };
    until("a call in the logs of both sidecars", || {
        let answer = planner.client().say(PARROT, CONTENT);
        let event = answer.header("kgents-event")?;
        (planner.log().contains(event) && has_attempt(parrot.log(), event)).then_some(())
    });
    until("a delivered call in the sidecar's log", || {
        let answer = mesh.client().say(PARROT, CONTENT);
        has_attempt(parrot.log(), answer.header("kgents-event")?).then_some(())
    });
    let relayed = planner.client().get("/v1/log-level");
    let event = relayed.header("kgents-event").unwrap();
    let link = format!(r#""caller_event":"{event}""#);
    until("a relayed call in the nucleus's log", || {
        mesh.log().find(&link)
    });
    assert!(!planner.log().contains(CONTENT) && !parrot.log().contains(CONTENT));

    mesh.restart();
    until("the default level", || {
        let log = planner.log();
        log.contains(r#""log_level":"default""#).then_some(())
    });
}
