//! A sidecar's refusal is explained as the sidecar's, and does not count against its agent.

use kgents_tests::{Agent, Answer, Client, Mesh, Setup, Sidecar, until};
use serde_json::Value;

use crate::federation;
use crate::governance::assert_has;

const PARROT: &str = "/agents/parrot";
const BY_SIDECAR: &str = "not from the agent";

/// Each reflex with its trigger, condition and action. Those with `to` run at the callee.
#[rustfmt::skip]
const RULES: [[&str; 4]; 4] = [
    ["at-caller", "request: { from: planner }", "request.text == 'early'", "deny: { reason: too early }"],
    ["at-callee", "request: { to: parrot }", "request.text == 'secret'", "deny: { reason: no secrets }"],
    ["on-response", "response: { calls: [messages], to: parrot }", "response.text.contains('leak')", "deny: { reason: a leak }"],
    ["slow", "request: { to: parrot }", "request.text == 'flood'", "limit: { agent: parrot, rate: 1/h, for: 1h }"],
];

fn setup() -> Setup {
    let mut setup = crate::sidecars::setup("");
    setup
        .files
        .extend(RULES.map(|[name, trigger, when, action]| {
        let rule = format!(
            "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: {name} }}\nspec:\n  \
             trigger: {{ {trigger} }}\n  when: \"{when}\"\n  then: [{{ {action} }}]\n"
        );
        (format!("reflexes/{name}.yaml"), rule)
    }));
    setup
}

/// Joins `planner`, and waits until it can call `parrot`.
fn planner_of(mesh: &Mesh) -> Sidecar {
    let planner = Sidecar::join(mesh, "planner", None);
    until_answered(&planner.client(), PARROT);
    planner
}

fn until_answered(client: &Client, path: &str) {
    until("an answer", || {
        client.say(path, "hello").json().get("result").map(drop)
    });
}

/// Repeats a call until its error has `words`.
#[track_caller]
fn until_refused(client: &Client, path: &str, text: &str, words: &str) -> Answer {
    let is_refused =
        |answer: &Answer| answer.json().get("error").is_some() && answer.text().contains(words);
    until(words, || Some(client.say(path, text)).filter(is_refused))
}

fn cause_of(answer: &Answer) -> Value {
    answer.json()["error"]["data"][0]["metadata"]["cause"].clone()
}

/// Waits until `asker` gets an explanation of the call with this step, and returns it.
#[track_caller]
fn explained(asker: &Client, answer: &Answer, step: &str) -> Value {
    let event = answer.header("kgents-event").unwrap();
    let found = until(&format!("the step `{step}` of {}", answer.text()), || {
        let found = asker.get(&format!("/v1/why?id={event}")).json();
        assert_ne!(found["cause"]["step"], "target", "{found}");
        (found["cause"]["step"] == step).then_some(found)
    });
    assert_eq!(found["cause"]["code"], answer.refusal().reason, "{found}");
    found
}

fn message(why: &Value) -> &str {
    why["cause"]["message"].as_str().unwrap()
}

#[track_caller]
fn assert_no_fault(mesh: &Mesh) {
    for event in mesh.trail() {
        assert!(event["spec"]["decision"]["fault"].is_null(), "{event}");
    }
}

#[test]
#[ignore = "slow"]
fn a_rule_in_either_sidecar_is_named_to_the_operator_and_to_the_caller() {
    let mesh = Mesh::with(setup());
    let agent = Agent::start();
    let _parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    let planner = planner_of(&mesh);
    let caller = planner.client();

    // The agent's own error stays its own.
    let failed = caller.say(PARROT, "fail");
    assert!(cause_of(&failed).is_null(), "{}", failed.text());
    let event = failed.header("kgents-event").unwrap();
    until("the agent's error", || {
        let found = caller.get(&format!("/v1/why?id={event}")).json();
        (found["cause"]["step"] == "target").then_some(())
    });

    for (text, rule, step, is_at_callee) in [
        ("early", "at-caller", "reflex", false),
        ("secret", "at-callee", "reflex", true),
        ("leak", "on-response", "reflex", true),
        ("flood", "slow", "rate-limit", true),
    ] {
        let refused = until_refused(&caller, PARROT, text, rule);
        assert_eq!(
            cause_of(&refused) == "SIDECAR_REFUSED",
            is_at_callee,
            "{rule}"
        );
        for asker in [&mesh.client(), &caller] {
            let found = until(rule, || {
                Some(explained(asker, &refused, step)).filter(|why| why["cause"]["name"] == rule)
            });
            until("the caller's record", || {
                let found = explained(asker, &refused, step);
                (message(&found).contains(BY_SIDECAR) == is_at_callee).then_some(())
            });
            assert_has(message(&found), rule);
        }
    }
    assert_no_fault(&mesh);
}

#[test]
#[ignore = "slow"]
fn a_refusal_is_the_sidecars_before_its_record_has_arrived() {
    let mut mesh = Mesh::with(setup());
    let agent = Agent::start();
    let mut parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    let planner = planner_of(&mesh);
    let caller = planner.client();
    until_refused(&caller, PARROT, "secret", "at-callee");

    mesh.kill();
    let refused = until_refused(&caller, PARROT, "secret", "at-callee");
    parrot.kill();
    mesh.up();
    for asker in [&mesh.client(), &caller] {
        assert_has(message(&explained(asker, &refused, "request")), BY_SIDECAR);
    }

    parrot.up();
    for asker in [&mesh.client(), &caller] {
        let found = explained(asker, &refused, "reflex");
        assert_eq!(found["cause"]["name"], "at-callee");
        assert_has(message(&found), BY_SIDECAR);
    }
}

#[test]
#[ignore = "slow"]
fn a_sidecar_that_cannot_write_its_log_is_blamed_instead_of_its_agent() {
    let mesh = Mesh::with(crate::sidecars::setup(""));
    let agent = Agent::start();
    let parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    let planner = planner_of(&mesh);
    std::fs::rename(parrot.data().join("audit"), parrot.data().join("moved")).unwrap();
    let refused = until_refused(&planner.client(), PARROT, "hello", "audit log");
    assert_eq!(cause_of(&refused), "SIDECAR_REFUSED");
    for asker in [mesh.client(), planner.client()] {
        assert_has(message(&explained(&asker, &refused, "mesh")), BY_SIDECAR);
    }
    assert_no_fault(&mesh);
}

#[test]
#[ignore = "slow"]
fn a_draining_sidecar_is_blamed_at_the_nucleus_and_in_another_cluster() {
    let [us, eu] = ["us", "eu"].map(|name| {
        let mut setup = federation::setup(name, "");
        let open = r#"permit (principal, action in [Action::"use", Action::"ask"], resource);"#;
        setup
            .files
            .push(("policies/open.cedar".into(), open.into()));
        Mesh::with(setup)
    });
    federation::join(&eu, &us);
    let agent = Agent::start();
    let parrot = Sidecar::join(&eu, "parrot", Some(&agent.card_url()));
    federation::until_health(&us, "parrot--eu", "healthy");
    until_answered(&us.client_of("ada"), "/agents/parrot--eu");

    // An open call keeps the sidecar draining.
    let holder = eu.client();
    let held = std::thread::spawn(move || holder.say(PARROT, "hold"));
    until("the open call", || {
        let mut seen = agent.seen().into_iter();
        seen.find(|request| request.text().contains("hold"))
    });
    parrot.terminate();
    for (mesh, path) in [(&eu, PARROT), (&us, "/agents/parrot--eu")] {
        let ada = mesh.client_of("ada");
        let refused = until_refused(&ada, path, "hello", "shutting down");
        assert_eq!(cause_of(&refused), "SIDECAR_REFUSED");
        for asker in [mesh.client(), ada] {
            let found = explained(&asker, &refused, "mesh");
            assert_has(message(&found), BY_SIDECAR);
            let names_cluster = message(&found).contains("in the cluster `eu`");
            assert_eq!(names_cluster, path != PARROT, "{found}");
        }
        assert_no_fault(mesh);
    }
    // In its own cluster, a visitor's call has not happened elsewhere.
    let is_visit = |event: &Value| {
        let spec = &event["spec"];
        spec["agent"]["cluster"] == "us" && spec["decision"]["reason"] == "UNAVAILABLE"
    };
    let visit = eu.trail().into_iter().find(is_visit).unwrap();
    let found = eu.json(&["why", visit["metadata"]["name"].as_str().unwrap()]);
    assert!(!message(&found).contains("in the cluster"), "{found}");
    assert_eq!(found["calls"][0]["target"], "parrot", "{found}");
    agent.release();
    held.join().unwrap();
}
