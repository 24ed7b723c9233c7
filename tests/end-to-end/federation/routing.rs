//! Routing across clusters.

use kgents_tests::{Agent, Mesh, root, until};
use serde_json::Value;

use super::{add_gdpr_agent, answered, federation, until_health};

const QUESTION: &str = "Is this GDPR compliant?";

fn url(agent: &Agent) -> String {
    agent.card()["supportedInterfaces"][0]["url"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[track_caller]
fn until_routed(mesh: &Mesh, arguments: &[&str], agent: &str) -> Value {
    until(agent, || {
        Some(
            mesh.cli(&[&["route", "--output", "json"], arguments].concat())
                .json(),
        )
        .filter(|route| route["agent"] == agent)
    })
}

#[test]
#[ignore = "slow"]
fn a_query_is_routed_locally_to_another_cluster_or_to_a_twin_on_failure() {
    let [us, eu, apac] = federation(["us", "eu", "apac"]);
    let remote = Agent::start();
    add_gdpr_agent(&eu, "compliance-gent", &url(&remote));
    let route = until_routed(&us, &["--explain", QUESTION], "compliance-gent--eu");
    assert_eq!(
        (&route["method"], &route["cluster"]),
        (&"federated".into(), &"eu".into())
    );
    let stages = route["explanation"]["rungs"].as_array().unwrap();
    let decided: Vec<_> = stages
        .iter()
        .filter(|stage| stage["decided"] == true)
        .collect();
    assert!(
        decided.len() == 1
            && decided[0]["says"]
                .as_str()
                .unwrap()
                .contains("locality penalty"),
        "{route}"
    );
    assert_eq!(
        us.cli(&["route", "--output", "json", "bake me a lemon cake"])
            .json()["fallback"],
        true
    );

    // Twins (agents of the same name in other clusters) do not split the confidence.
    add_gdpr_agent(&apac, "compliance-gent", &url(&remote));
    until_health(&us, "compliance-gent--apac", "healthy");
    until_routed(&us, &[QUESTION], "compliance-gent--apac");
    let local = Agent::start();
    add_gdpr_agent(&us, "compliance-gent", &url(&local));
    assert_ne!(
        until_routed(&us, &[QUESTION], "compliance-gent")["method"],
        "federated"
    );

    drop(local);
    until_health(&us, "compliance-gent", "failed");
    let route = until_routed(&us, &[QUESTION], "compliance-gent--apac");
    assert!(
        route["reason"].as_str().unwrap().contains("its twin"),
        "{route}"
    );
    let answer = answered(us.client().say("/", QUESTION));
    assert!(answer.header("kgents-degraded").unwrap().contains("twin"));
}

#[test]
#[ignore = "slow"]
fn eu_data_stays_in_the_eu() {
    let [us, eu] = federation(["us", "eu"]);
    let agent = Agent::start();
    let manual = std::fs::read_to_string(root().join("docs/operate/federation.md")).unwrap();
    let recipe = manual
        .split("```")
        .find(|block| block.contains("eu-data-stays-in-eu"))
        .unwrap();
    us.write(
        "policies/residency.cedar",
        recipe.strip_prefix("cedar").unwrap(),
    );
    [&us, &eu]
        .into_iter()
        .for_each(|mesh| add_gdpr_agent(mesh, "compliance-gent", &url(&agent)));
    until_routed(
        &us,
        &["--data-class", "eu-personal", QUESTION],
        "compliance-gent--eu",
    );
    until_routed(&us, &[QUESTION], "compliance-gent");
    let reason = |class| {
        us.client()
            .with("x-kgents-data-class", class)
            .say("/agents/compliance-gent", "hello")
            .refusal()
            .reason
    };
    assert_eq!(
        [reason("eu-personal"), reason("EU personal")],
        ["DENIED", "INVALID_PARAMS"]
    );
}

#[test]
#[ignore = "slow"]
fn the_demo_with_three_clusters_passes() {
    let ran = Mesh::folders(kgents_tests::Setup::default()).cli(&["demo", "--clusters", "3"]);
    assert!(
        ran.code == 0 && ran.stdout.contains("federated"),
        "{}{}",
        ran.stdout,
        ran.stderr
    );
}
