//! Registrations at a replica cluster, which its primary authorizes and records.

use kgents_tests::{Agent, Mesh, Setup, until};
use serde_json::{Value, json};

use super::{agent_of, answered, cluster, join, setup, until_gone, until_health};
use crate::servers::Server;
use crate::sidecars::identity::{authorities, now_ms, post_bytes, svid};

const REPLICAS: &str = r#"
@id("replicas") permit (principal in Group::"cluster.eu", action in Action::"manage", resource)
  unless { resource == Agent::"banned" };"#;

/// The primary `us`, which may not dial the agents on loopback, and its replica `eu`.
fn with_distant_primary() -> [Mesh; 2] {
    let us = primary();
    let yaml = us.yaml.replace("allow: [loopback]", "allow: []");
    with_replica(Setup { yaml, ..us })
}

fn primary() -> Setup {
    let mut us = setup("us", "primary: us");
    let policy = ("policies/replicas.cedar".to_owned(), REPLICAS.to_owned());
    us.files.push(policy);
    us
}

fn with_replica(primary: Setup) -> [Mesh; 2] {
    let [us, eu] = [Mesh::with(primary), cluster("eu", "primary: us")];
    join(&eu, &us);
    [us, eu]
}

/// The caller's cluster and the target of each registration that succeeded.
fn registrations(mesh: &Mesh) -> Vec<Value> {
    let specs = mesh.trail().into_iter().map(|event| event["spec"].clone());
    specs
        .filter(|it| it["action"]["type"] == "REGISTER" && it["decision"]["outcome"] == "ALLOWED")
        .map(|it| json!([it["agent"]["cluster"], it["action"]["target"]]))
        .collect()
}

#[test]
fn an_agent_that_is_added_at_a_replica_stays_there_and_is_served_without_the_primary() {
    let [mut us, mut eu] = with_distant_primary();
    let agent = Agent::start();
    us.cli(&["agents", "add", &agent.card_url()]).ended(1);
    let added = eu.json(&["agents", "add", &agent.card_url()]);
    assert_eq!(added["name"], "parrot");
    until_health(&us, "parrot--eu", "healthy");
    assert!(agent_of(&us, "parrot").is_none() && agent_of(&eu, "parrot--us").is_none());
    assert_eq!(registrations(&us), [json!(["eu", "parrot--eu"])]);
    answered(us.client().say("/agents/parrot--eu", "hello"));

    us.kill();
    eu.restart();
    let client = eu.client().with("x-kgents-data-class", "eu-personal");
    let answer = answered(client.say("/agents/parrot", "hello"));
    let event = eu.event(answer.header("kgents-event").unwrap());
    assert_eq!(event["spec"]["processing"]["to_region"], "eu-1");

    // Neither a new agent nor a new card is stored without the primary.
    let other = Agent::named("other");
    for name in ["other", "parrot"] {
        let refused = eu.cli(&["agents", "add", &other.card_url(), "--name", name]);
        let expected = format!("the primary `us` did not authorize `{name}`");
        assert!(refused.stderr.contains(&expected), "{}", refused.stderr);
    }
    assert!(agent_of(&eu, "other").is_none());
    answered(client.say("/agents/parrot", "still here"));
    assert!(agent.last_seen().text().contains("still here"));

    for verb in ["pause", "resume", "remove"] {
        eu.cli(&["agents", verb, "parrot"]).ended(0);
    }
    us.up();
    until_gone(&us, "parrot--eu");
}

#[test]
fn the_primary_authorizes_each_kind_of_registration_by_the_agents_name() {
    let [us, eu] = with_distant_primary();
    let agent = Agent::named("banned");
    let server = Server::of("shout");
    let sources = [
        ("url", json!(agent.card_url())),
        ("card", agent.card()),
        ("mcp", json!(format!("http://{}/mcp", server.address))),
    ];
    let register = |body: Value| eu.client().post("/v1/agents", &body);
    for (key, source) in &sources {
        let refused = register(json!({ *key: source, "name": "banned" }));
        assert_eq!(refused.status, 403, "{}", refused.text());
        for is_new in [true, false] {
            let added = register(json!({ *key: source, "name": key })).json();
            assert_eq!(
                [&added["name"], &added["created"]],
                [&json!(key), &json!(is_new)]
            );
        }
    }
    // The name that the card gives counts too.
    assert_eq!(register(json!({ "url": agent.card_url() })).status, 403);
    assert!(agent_of(&eu, "banned").is_none());
    // Only another cluster can register a bare name.
    for mesh in [&us, &eu] {
        let bare = mesh.client().post("/v1/agents", &json!({ "name": "bare" }));
        assert!(bare.text().contains("exactly one of"), "{}", bare.text());
    }
    let expected = ["url", "url", "card", "card", "mcp", "mcp"];
    let expected = expected.map(|name| json!(["eu", format!("{name}--eu")]));
    until("the primary's records", || {
        (registrations(&us) == expected).then_some(())
    });
}

#[test]
fn an_agent_that_an_earlier_replica_left_at_the_primary_is_served_until_it_is_removed() {
    let [us, eu] = with_replica(primary());
    let earlier = Agent::start();
    let own = Agent::start();
    // An earlier release forwards the whole registration.
    let operation = json!({ "register_agent": { "url": earlier.card_url() } });
    let call = json!({ "target": "mesh", "request": { "other": operation },
        "context": { "traceparent": "", "propagated": [] }, "headers": [] });
    let message = json!({ "caller": "spiffe://eu.example/users/tester", "call": call });
    let identity = svid(
        &us,
        &authorities(&eu),
        "spiffe://eu.example/nucleus",
        now_ms(),
    );
    let config = identity.client("spiffe://us.example/nucleus").unwrap();
    let status = us.json(&["federation", "status"]);
    let address = status["address"].as_str().unwrap();
    post_bytes(
        config,
        address,
        "/v1/federation/call",
        message.to_string().as_bytes(),
    );
    until_health(&eu, "parrot--us", "healthy");

    let added = eu.cli(&["agents", "add", &own.card_url()]).ended(0);
    assert!(
        added.stderr.contains("remove `parrot--us`"),
        "{}",
        added.stderr
    );
    for (name, agent) in [("parrot", &own), ("parrot--us", &earlier)] {
        answered(eu.client().say(&format!("/agents/{name}"), name));
        let sent = format!(r#""text":"{name}""#);
        assert!(agent.last_seen().text().contains(&sent));
    }
    eu.cli(&["agents", "remove", "parrot--us"]).ended(0);
    assert!(agent_of(&us, "parrot").is_none());
    until_health(&us, "parrot--eu", "healthy");
}
