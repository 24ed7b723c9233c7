//! Removing an agent ends the identity of its sidecars.

use kgents_tests::{Agent, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::{Pair, is_answered, setup};
use crate::governance::assert_has;

const PARROT: &str = "/v1/agents/parrot";

fn revoked(mesh: &Mesh) -> Vec<Value> {
    let mut events = mesh.trail();
    events.retain(|event| event["spec"]["action"]["type"] == "REVOKE_KEY");
    let target = |event: &Value| event["spec"]["action"]["target"].clone();
    events.iter().map(target).collect()
}

fn until_refused(sidecar: &Sidecar) {
    until("the sidecar to learn of its revocation", || {
        sidecar.log().contains("revoked").then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_removal_revokes_the_agents_sidecars_and_tokens_also_across_a_kill() {
    let mut pair = Pair::start("");
    let unused = pair.mesh.cli(&["identity", "join", "parrot"]).ended(0);
    let removed = pair.mesh.json(&["agents", "remove", "parrot"]);
    assert_eq!(removed["revoked"], json!(["identity:parrot"]));
    pair.mesh.kill();
    pair.mesh.up();
    assert_eq!(revoked(&pair.mesh), ["identity:parrot"]);
    until_refused(&pair.parrot);
    let mut late = Sidecar::new(&pair.mesh, &["--join", unused.stdout.trim()]);
    assert!(!late.try_up(), "{}", late.log());
    assert_eq!(pair.mesh.client().get(PARROT).status, 404);

    // A new token gives the name to another agent.
    let next = Agent::start();
    let _next = Sidecar::join(&pair.mesh, "parrot", Some(&next.card_url()));
    let calls_before = pair.agent.seen().len();
    pair.until_answered();
    assert_eq!(pair.agent.seen().len(), calls_before);
}

#[test]
#[ignore = "slow"]
fn an_interrupted_removal_lets_no_sidecar_bring_the_agent_back() {
    let mut pair = Pair::start("");
    let mut command = pair.mesh.command();
    let command = command.args(["agents", "remove", "parrot"]);
    let mut removal = command.spawn().unwrap();
    until("the card to go", || {
        (pair.mesh.client().get(PARROT).status == 404).then_some(())
    });
    pair.mesh.kill();
    removal.wait().unwrap();
    pair.mesh.up();
    until_refused(&pair.parrot);
    assert_eq!(pair.mesh.client().get(PARROT).status, 404);
}

#[test]
#[ignore = "slow"]
fn a_removal_that_keeps_access_or_is_refused_revokes_no_sidecar() {
    let pair = Pair::start("");
    let kept = pair
        .mesh
        .json(&["agents", "remove", "parrot", "--keep-access"]);
    assert_eq!(kept["revoked"], Value::Null);
    until("the sidecar to register the card again", || {
        (pair.mesh.client().get("/v1/agents/parrot").status == 200).then_some(())
    });

    let card = pair.agent.card().to_string();
    let card = card
        .replace("parrot", "planner")
        .replace("Parrot", "planner");
    pair.mesh.write("agents/planner.json", &card);
    until("the card of the file", || {
        (pair.mesh.client().get("/v1/agents/planner").status == 200).then_some(())
    });
    pair.mesh.cli(&["agents", "remove", "planner"]).ended(1);
    // The file may be missing only during a deployment.
    std::fs::remove_file(pair.mesh.dir().join("agents/planner.json")).unwrap();
    until("the card to go", || {
        (pair.mesh.client().get("/v1/agents/planner").status == 404).then_some(())
    });
    let refused = pair.until_refused("hello", "UNAUTHENTICATED");
    assert!(revoked(&pair.mesh).is_empty(), "{}", refused.text());
    until("the reason", || {
        let answer = pair.say("hello").text();
        answer.contains("its card was deleted").then_some(())
    });
    pair.mesh.write("agents/planner.json", &card);
    pair.until_answered();

    std::fs::remove_file(pair.mesh.dir().join("agents/planner.json")).unwrap();
    until("the card to go again", || {
        (pair.mesh.client().get("/v1/agents/planner").status == 404).then_some(())
    });
    let removed = pair.mesh.json(&["agents", "remove", "planner"]);
    assert_eq!(removed["revoked"], json!(["identity:planner"]));
    until_refused(&pair.planner);
}

#[test]
#[ignore = "slow"]
fn registering_and_removing_a_name_does_not_revoke_anothers_sidecar() {
    let mut setup = setup("upstreams: { allow: [loopback] }");
    let policy = r#"@id("eve") permit (principal == User::"eve", action in [Action::"use", Action::"register", Action::"remove"], resource);"#;
    setup
        .files
        .push(("policies/eve.cedar".into(), policy.into()));
    let pair = Pair::in_mesh(Mesh::with(setup));
    let eve = pair.mesh.client_of("eve");
    let card = json!({ "name": "planner", "url": pair.agent.card_url() });
    let added = eve.post("/v1/agents", &card);
    assert!(added.status < 300, "{}", added.text());
    let removed = eve.request("DELETE", "/v1/agents/planner").send().json();
    assert_has(
        removed["notes"].to_string(),
        "kgents identity revoke planner",
    );
    assert!(revoked(&pair.mesh).is_empty());
    assert!(is_answered(&pair.say("hello")));

    // Nor does taking the name again while her removal still has it reserved.
    assert!(eve.post("/v1/agents", &card).status < 300);
    let other = Agent::start();
    let next = json!({ "name": "planner", "url": other.card_url() });
    let remover = pair.mesh.client_of("eve");
    std::thread::scope(|scope| {
        scope.spawn(move || {
            remover
                .request("DELETE", "/v1/agents/planner")
                .send()
                .status
        });
        until("the card to go", || {
            (eve.get("/v1/agents/planner").status == 404).then_some(())
        });
        let added = eve.post("/v1/agents", &next);
        assert!(added.status < 300, "{}", added.text());
    });
    assert!(revoked(&pair.mesh).is_empty());

    // The right to remove an agent covers the sidecars that registered it.
    let removed = eve.request("DELETE", PARROT).send().json();
    assert_eq!(removed["revoked"], json!(["identity:parrot"]));
}

#[test]
fn a_removal_does_not_charge_the_unused_lease_of_the_agents_sidecar() {
    let pair = Pair::start("");
    pair.mesh.json(&["agents", "remove", "parrot"]);
    let gap = pair.event_with("/spec/decision/reason", "SIDECAR_REVOKED");
    let used = &pair.mesh.json(&["budget", "show", "mesh"])["used"];
    assert_eq!(used, 0, "{gap}");
}
