//! "Who handles X?" in a federation.

use kgents_tests::{Client, Mesh, Setup, until};

use super::{Agents, Card, HOTELS};
use crate::federation::{join, setup, until_health};

const LEGAL: Card = (
    "legal",
    "Legal advice on contracts and GDPR compliance.",
    &[],
);
const COMPLIANCE: Card = (
    "compliance",
    "Handles GDPR compliance.",
    &["Is this GDPR compliant?", "Do we need consent for this?"],
);
const HIDDEN: &str = r#"forbid (principal == User::"eve", action == Action::"list", resource == Agent::"compliance--eu");"#;
const QUESTION: &str = "Who handles GDPR compliance?";

/// Asks, and returns the listed agents as `NAME in CLUSTER`, sorted, with a note on failed ones.
fn listed(client: &Client, question: &str) -> Vec<String> {
    let answer = client.say("/", question);
    assert_eq!(answer.header("kgents-agent"), Some("l-gent"), "{question}");
    let text = answer.words();
    let json = answer.json();
    let agents = &json["result"]["message"]["parts"][1]["data"]["agents"];
    let mut found = Vec::new();
    for agent in agents.as_array().unwrap() {
        let [name, cluster] = ["name", "cluster"].map(|key| agent[key].as_str().unwrap());
        assert!(agent["confidence"].as_f64().unwrap() >= 0.8, "{agent}");
        assert!(text.contains(&format!("%, cluster {cluster}")), "{text}");
        let note = if agent["health"] == "failed" {
            " (failed)"
        } else {
            ""
        };
        found.push(format!("{name} in {cluster}{note}"));
    }
    found.sort();
    found
}

fn check(model: bool) {
    let agents = Agents::start();
    let cluster = |name, cards: &[Card]| {
        let mut setup = agents.with(setup(name, ""), cards);
        setup.yaml = setup.yaml.replace("200ms", "1h");
        let policy = ("policies/hidden.cedar".to_owned(), HIDDEN.to_owned());
        setup.files.push(policy);
        Mesh::with(Setup { model, ..setup })
    };
    let us = cluster("us", &[LEGAL, HOTELS]);
    if model && us.cli(&["encoder", "status"]).code != 0 {
        println!("skipped: model: not installed; `kgents encoder install` does it");
        return;
    }
    let mut eu = cluster("eu", &[COMPLIANCE, LEGAL]);
    let apac = cluster("apac", &[]);
    join(&eu, &us);
    join(&apac, &us);
    for (mesh, expected) in [
        (
            &us,
            ["compliance--eu in eu", "legal in us", "legal--eu in eu"],
        ),
        (&eu, ["compliance in eu", "legal in eu", "legal--us in us"]),
        (
            &apac,
            ["compliance--eu in eu", "legal--eu in eu", "legal--us in us"],
        ),
    ] {
        for agent in expected.map(|entry| entry.split(' ').next().unwrap()) {
            until(agent, || {
                (mesh.cli(&["agents", "show", agent]).code == 0).then_some(())
            });
        }
        mesh.until_trained(|trained| trained["encoder"].is_string() || !model);
        for question in [
            QUESTION,
            "who is responsible for GDPR compliance?",
            "Which agents can help with GDPR compliance?",
            "who do I talk to about GDPR?",
            "is there an agent for GDPR compliance?",
        ] {
            assert_eq!(listed(&mesh.client(), question), expected, "{question}");
        }
        assert!(listed(&mesh.client(), "Who handles patents?").is_empty());
    }
    let for_eve = listed(&us.client_of("eve"), QUESTION);
    assert_eq!(for_eve, ["legal in us", "legal--eu in eu"]);

    eu.kill();
    until_health(&us, "compliance--eu", "failed");
    until_health(&us, "legal--eu", "failed");
    assert_eq!(
        listed(&us.client(), QUESTION),
        [
            "compliance--eu in eu (failed)",
            "legal in us",
            "legal--eu in eu (failed)"
        ]
    );
    let text = us.client().say("/", QUESTION).words();
    assert!(text.contains("legal best"), "{text}");
    let received = agents.0.received();
    assert!(received.iter().all(|request| request.method == "GET"));
}

#[test]
#[ignore = "slow"]
fn every_cluster_lists_the_matching_agents_of_all_and_calls_none() {
    check(false);
}

#[test]
#[ignore = "slow"]
fn every_cluster_lists_the_matching_agents_with_the_encoder() {
    check(true);
}
