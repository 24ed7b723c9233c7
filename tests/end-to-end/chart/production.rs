//! The values of `spinkube/production`, and what the chart does for nodes that are drained.

use kgents_tests::{Agent, Mesh};
use serde_json::{Value, json};

use super::{Helm, config, objects, spec};
use crate::governance::setup;

fn render(helm: &Helm, cluster: &str) -> Vec<Value> {
    let own = format!("spinkube/production/{cluster}.yaml");
    let files = ["-f", "spinkube/production/values.yaml", "-f", &own];
    let text = helm.template(&files).unwrap();
    assert!(!text.contains("# WARNING"), "{text}");
    objects(&text)
}

#[test]
fn the_residency_policy_refuses_eu_data_and_a_misspelt_class_outside_the_eu() {
    let rules = objects(include_str!("../../../spinkube/production/rules.yaml"));
    let residency = rules
        .iter()
        .find(|object| object["metadata"]["name"] == "residency");
    let cedar = residency.unwrap()["spec"]["cedar"].as_str().unwrap();
    let files = [("policies/residency.cedar", cedar)];
    let agent = Agent::start();
    for (region, allowed) in [
        ("us-east", [true, false, false]),
        ("eu-frankfurt", [true, true, false]),
    ] {
        let mesh = Mesh::with(setup(&format!("region: {region}"), &files));
        mesh.add(&agent);
        let answered = [None, Some("eu-personal"), Some("eu-persnal")].map(|class| {
            let client = match class {
                Some(class) => mesh.client().with("x-kgents-data-class", class),
                None => mesh.client(),
            };
            let answer = client.say("/agents/parrot", "hello");
            answer.json().get("result").is_some()
        });
        assert_eq!(answered, allowed, "{region}");
    }
}

#[test]
fn a_drain_evicts_one_pod_of_each_spinapp_at_a_time() {
    let Some(helm) = Helm::find() else { return };
    let protected = |objects: &[Value]| -> Vec<Value> {
        let budgets = objects
            .iter()
            .filter(|object| object["kind"] == "PodDisruptionBudget");
        let labels = budgets.map(|budget| &budget["spec"]["selector"]["matchLabels"]);
        let apps = labels.filter_map(|labels| labels.get("core.spinkube.dev/app-name"));
        apps.cloned().collect()
    };
    let all = ["gateway", "router", "policy", "pheromone", "health"];
    let expected = all.map(|name| format!("kgents-{name}"));
    assert_eq!(protected(&render(&helm, "us")), expected);
    // A single pod cannot be protected without blocking the drain.
    let one_decider = helm.render("spinkube.enabled=true").unwrap();
    assert_eq!(protected(&one_decider), ["kgents-gateway"]);
}

#[test]
fn the_gateway_gets_the_grace_period_of_the_nucleus() {
    let Some(helm) = Helm::find() else { return };
    let objects = render(&helm, "eu");
    let pod = &spec(&objects, "Deployment")["template"]["spec"];
    assert_eq!(pod["terminationGracePeriodSeconds"], 150);
    let gateway = &config(&objects, "kgents-spinkube", "spinkube.json")["gateway"];
    let annotations = &gateway["metadata"]["annotations"];
    assert_eq!(
        *annotations,
        json!({ "kgents.io/termination-grace-period-seconds": "150" })
    );
}

#[test]
fn replicas_prefer_different_nodes_also_without_zones() {
    let Some(helm) = Helm::find() else { return };
    let affinity =
        |objects: &[Value]| spec(objects, "Deployment")["template"]["spec"]["affinity"].take();
    let default = affinity(&render(&helm, "us"));
    let terms = &default["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
    assert_eq!(
        terms[0]["podAffinityTerm"]["topologyKey"],
        "kubernetes.io/hostname"
    );

    let own = format!("{},nucleus.affinity.nodeAffinity.own=1", super::DATABASE);
    let replaced = affinity(&helm.render(&own).unwrap());
    assert_eq!(replaced, json!({ "nodeAffinity": { "own": 1 } }));
}

#[test]
fn a_new_leader_stays_in_the_service_for_as_long_as_callers_wait() {
    let Some(helm) = Helm::find() else { return };
    let pod = &spec(&render(&helm, "us"), "Deployment")["template"]["spec"];
    let probe = &pod["containers"][0]["readinessProbe"];
    let failures = probe["failureThreshold"].as_u64().unwrap_or(3);
    assert!(failures * probe["timeoutSeconds"].as_u64().unwrap() >= 30);
}
