//! Failover of routed calls before a probe detects the outage. The target is a twin: an agent
//! of the same name in another cluster.

use kgents_tests::http::message;
use kgents_tests::{Agent, Answer, Client, Mesh, Sidecar, until};
use serde_json::json;

use super::{add_gdpr_agent, agent_of, answered, join, setup};

const QUESTION: &str = "Is this GDPR compliant?";
const POLICY: &str = r#"
@id("agents") permit (principal is Agent, action in [Action::"use", Action::"ask"], resource);
@id("clusters") permit (principal in Group::"clusters", action in Action::"use", resource);
@id("residency") forbid (principal, action == Action::"route", resource)
  when { context has data_class && context.data_class == "us-only" }
  unless { resource has region && resource.region like "us-*" };
"#;

/// A cluster whose probes and gossip mark nothing as failed during a test.
fn cluster(name: &str) -> (Mesh, Agent) {
    let mut setup = setup(name, "");
    setup.yaml = setup.yaml.replace("200ms", "1h").replace("2s", "1h");
    setup
        .files
        .push(("policies/twins.cedar".to_owned(), POLICY.to_owned()));
    let mesh = Mesh::with(setup);
    let agent = Agent::start();
    let card = agent.card();
    add_gdpr_agent(
        &mesh,
        "gdpr",
        card["supportedInterfaces"][0]["url"].as_str().unwrap(),
    );
    (mesh, agent)
}

fn until_served(client: &Client, agent: &str) -> Answer {
    until(agent, || {
        let answer = client.say("/", QUESTION);
        let is_answered = answer.json().get("result").is_some();
        (is_answered && answer.header("kgents-agent") == Some(agent)).then_some(answer)
    })
}

/// Waits until the earlier failures of `gdpr` no longer steer this caller's questions away from it.
fn until_unsteered(mesh: &Mesh, client: &Client) {
    until("the route to `gdpr`", || {
        mesh.client().post("/v1/agents/gdpr/resume", &json!({}));
        let decision = client
            .post("/v1/route", &json!({ "text": QUESTION }))
            .json();
        (decision["agent"] == "gdpr").then_some(())
    });
}

#[test]
fn only_a_new_routed_call_that_reached_no_agent_moves_to_a_twin() {
    let [(us, local), (mut apac, first), (eu, second)] = ["us", "apac", "eu"].map(cluster);
    join(&apac, &us);
    join(&eu, &us);
    until("both twins", || {
        agent_of(&us, "gdpr--apac").and(agent_of(&us, "gdpr--eu"))
    });
    let sidecar = Sidecar::join(&us, "planner", None);
    let clients = [us.client(), sidecar.client()];
    for client in &clients {
        until_served(client, "gdpr");
    }
    let calls = |agent: &Agent| {
        let seen = agent.seen();
        seen.iter()
            .filter(|one| one.text().contains(QUESTION))
            .count()
    };

    let broken = us.client().say("/", &format!("break {QUESTION}"));
    assert_eq!(broken.header("kgents-agent"), Some("gdpr"));
    assert!(broken.json().get("error").is_some());

    drop(local);
    let mut follow_up = message(QUESTION);
    follow_up["message"]["contextId"] = "begun-earlier".into();
    for client in &clients {
        until_unsteered(&us, client);
        for refused in [
            client.rpc("/", "SendMessage", &follow_up),
            client.say("/agents/gdpr", QUESTION),
            client.say("/", "gdpr"),
            client
                .clone()
                .with("x-kgents-data-class", "us-only")
                .say("/", QUESTION),
        ] {
            assert_eq!(
                refused.header("kgents-agent"),
                Some("gdpr"),
                "{}",
                refused.text()
            );
            assert!(refused.json().get("error").is_some());
        }
    }
    assert_eq!([calls(&first), calls(&second)], [0, 0]);

    for client in &clients {
        until_unsteered(&us, client);
        let answer = answered(client.say("/", QUESTION));
        assert_eq!(answer.header("kgents-agent"), Some("gdpr--apac"));
        assert!(answer.header("kgents-degraded").unwrap().contains("twin"));
    }
    assert_eq!([calls(&first), calls(&second)], [2, 0]);

    apac.kill();
    until_served(&clients[1], "gdpr--eu");
    let answer = until("a failover to the second twin", || {
        until_unsteered(&us, &clients[0]);
        let answer = clients[0].say("/", QUESTION);
        (answer.header("kgents-agent") == Some("gdpr--eu")).then_some(answer)
    });
    let event = us.event(answer.header("kgents-event").unwrap());
    let mut attempts = us.trail();
    attempts.retain(|one| one["spec"]["trace"]["trace_id"] == event["spec"]["trace"]["trace_id"]);
    let attempts: Vec<String> = attempts
        .iter()
        .map(|one| {
            format!(
                "{} {}",
                one["spec"]["action"]["target"], one["spec"]["decision"]["outcome"]
            )
        })
        .collect();
    assert_eq!(
        attempts,
        [
            r#""gdpr" "FAILED""#,
            r#""gdpr--apac" "FAILED""#,
            r#""gdpr--eu" "ALLOWED""#
        ]
    );
    us.verified();
}

#[test]
#[ignore = "slow"]
fn a_call_by_name_waits_for_a_cluster_that_restarts() {
    let [(us, _), (mut eu, agent)] = ["us", "eu"].map(cluster);
    join(&eu, &us);
    until("the agent of `eu`", || agent_of(&us, "gdpr--eu"));
    let client = us.client();
    eu.stop();
    std::thread::scope(|threads| {
        let call = threads.spawn(|| client.say("/agents/gdpr--eu", QUESTION));
        until("the first attempt", || {
            us.log().contains("CONNECTION_REFUSED").then_some(())
        });
        eu.up();
        answered(call.join().unwrap());
    });
    let seen = agent.seen();
    let arrivals = seen.iter().filter(|one| one.text().contains(QUESTION));
    assert_eq!(arrivals.count(), 1);
}
