//! Each kind of resource takes effect, and a broken one says why and changes nothing.

use kgents_tests::root;
use serde_json::json;

use crate::cluster::Cluster;
use crate::manifests::{budget, filter, policy, reflexes_may, resource};
use crate::process::{assert_has, eventually, has};

pub fn run(cluster: &Cluster) {
    let namespace = cluster.namespace("kinds");
    cluster.deploy_agent(namespace, "adder");
    let call = || cluster.try_kgents(&["call", "adder", "add 1 and 2"]);

    let refused = |manifest: &str| cluster.try_apply(namespace, manifest).unwrap_err();
    assert_has(refused(&budget("none", 0)), "spec.tokens");
    assert_has(
        refused(&resource("Policy", "p", &json!({ "ceder": "x" }))),
        "ceder",
    );
    assert_has(
        refused(&resource("Pheromone", "p", &json!({ "type": "SMELL" }))),
        "WARNING",
    );

    let forbid = "forbid (principal, action == Action::\"invoke\", resource);";
    cluster.apply(
        namespace,
        &policy("stop", &format!("@id(\"stop\")\n{forbid}")),
    );
    cluster.in_force(namespace, "policy/stop");
    assert_has(call().unwrap_err(), "may not invoke");
    cluster.apply(
        namespace,
        &policy("stop", "// broken\nforbid (principal action, resource);"),
    );
    let message = cluster.reason(namespace, "policy/stop", "Invalid");
    assert_has(&message, "spec.cedar, line 2, column 19: ");
    assert_has(&message, "the last good version stays in force");
    assert_has(cluster.event(namespace, "Invalid"), "line 2");
    assert_has(call().unwrap_err(), "may not invoke");
    // A policy with a duplicate id stays pending, and disables no other policy.
    cluster.apply(
        namespace,
        &policy(
            "twin",
            "@id(\"stop\")\npermit (principal, action, resource);",
        ),
    );
    assert_has(
        cluster.reason(namespace, "policy/twin", "Invalid"),
        "already used",
    );
    cluster.kubectl("-n kinds delete policy stop");
    cluster.in_force(namespace, "policy/twin");
    call().unwrap();

    let examples = json!({ "agent": "adder", "examples": ["tally my zorkmids"] });
    let signal =
        json!({ "type": "OPPORTUNITY", "target": "adder", "payload": { "offer": "half price" } });
    let all = budget("crew", 5000)
        + &resource("RoutingExamples", "slang", &examples)
        + &resource("Pheromone", "sale", &signal);
    cluster.apply(namespace, &all);
    for one in ["budget/crew", "routingexamples/slang", "pheromone/sale"] {
        cluster.in_force(namespace, one);
    }
    assert_has(
        cluster.kgents(&["call", "b-gent", "balance of crew.kinds", "-o", "json"]),
        "5000",
    );
    let routed = || cluster.try_kgents(&["route", "tally my zorkmids", "-o", "json"]);
    eventually(|| has(routed()?, "\"exact\""));
    assert_has(routed().unwrap(), "adder");
    cluster.kubectl("-n kinds delete routingexamples slang");
    eventually(|| match routed() {
        Ok(decision) if decision.contains("\"exact\"") => Err(decision),
        _ => Ok(()),
    });
    let sensed = || cluster.kgents(&["pheromones", "list", "-o", "json"]);
    assert_has(sensed(), "half price");
    cluster.kubectl("-n kinds delete pheromone sale");
    eventually(|| {
        has(sensed(), "half price")
            .err()
            .ok_or("it is still sensed".to_owned())
    });
    assert_has(
        cluster
            .try_kgents(&["agents", "remove", "adder"])
            .unwrap_err(),
        "defined in Kubernetes",
    );

    cluster.kubectl("-n kinds expose deployment adder --name found --port 80 --target-port 8080");
    cluster.kubectl("-n kinds annotate service found kgents.io/agent=a2a kgents.io/port=81");
    assert_has(cluster.event(namespace, "DiscoveryFailed"), "no port `81`");
    cluster.kubectl("-n kinds annotate service found kgents.io/port-");
    cluster.in_force(namespace, "agentcard/found");
    assert_has(
        cluster.kgents(&["agents", "show", "found"]),
        "Calculates the sum",
    );
    assert_has(cluster.kgents(&["call", "found", "add 5 and 6"]), "11");
    cluster.kubectl("-n kinds annotate service found kgents.io/agent-");
    eventually(|| {
        cluster
            .try_kgents(&["agents", "show", "found"])
            .err()
            .ok_or("still there".to_owned())
    });
}

pub fn reflexes(cluster: &Cluster) {
    let namespace = cluster.namespace("rules");
    cluster.deploy_agent(namespace, "worker");
    let call = |text: &str| cluster.try_kgents(&["call", "worker", &format!("add 1 and 2 {text}")]);

    // The files of a mesh folder are resources as they are.
    let examples = root().join("reflexes");
    let files = examples
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path());
    for file in files.filter(|file| file.extension().is_some_and(|ending| ending == "yaml")) {
        cluster.kubectl(&format!(
            "-n rules apply --dry-run=server -f {}",
            file.display()
        ));
    }

    let mut spec = filter("worker", "spam");
    cluster.apply(namespace, &resource("Reflex", "filter", &spec));
    assert_has(
        cluster.reason(namespace, "reflex/filter", "NotPermitted"),
        "rules--filter",
    );
    cluster.apply(namespace, &reflexes_may());
    cluster.in_force(namespace, "reflex/filter");
    spec["when"] = "true &&\n request.txt == \"\"".into();
    cluster.apply(namespace, &resource("Reflex", "filter", &spec));
    assert_has(
        cluster.reason(namespace, "reflex/filter", "Invalid"),
        "spec.when, line 2, column 10: ",
    );
    assert_has(call("spam").unwrap_err(), "no spam here");
    cluster.kubectl("-n rules delete reflex filter");
    eventually(|| call("spam"));

    let actions = json!({
        "io_pattern": "k8s-api",
        "trigger": { "request": { "to": "worker" } },
        "when": "request.text.contains(\"grow\")",
        "then": [
            { "event": { "agent": "worker", "reason": "Growing", "text": "asked by ${request.caller}" } },
            { "annotate": { "agent": "worker", "key": "example.com/why", "value": "${request.text}" } },
            { "scale": { "agent": "worker", "replicas": "${uint(request.text.split(\"!\").size())}" } },
        ],
        "examples": [{ "name": "grows", "given": { "request": { "text": "grow!" } }, "expect": [{ "scale": { "replicas": 2 } }] }],
    });
    let cap =
        "forbid (principal, action == Action::\"scale\", resource) when { context.replicas > 2 };";
    cluster.apply(
        namespace,
        &(policy("cap", cap) + &resource("Reflex", "grow", &actions)),
    );
    cluster.in_force(namespace, "reflex/grow");
    let explain = || cluster.kgents(&["reflex", "explain", "rules--grow", "-o", "json"]);
    let deployment = || cluster.json("-n rules get deployment worker");
    call("grow!").unwrap();
    eventually(|| has(explain(), "reflexes.namespaces"));
    assert_eq!(deployment()["spec"]["replicas"], 1);

    cluster.helm(&["reflexes.namespaces={rules}"]);
    call("grow!! too far").unwrap();
    eventually(|| has(explain(), "denies the action `scale`"));
    assert_eq!(deployment()["spec"]["replicas"], 1);
    call("grow! \"quoted\"").unwrap();
    eventually(|| has(deployment()["spec"]["replicas"].to_string(), "2"));
    let why = || {
        deployment()["metadata"]["annotations"]["example.com/why"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    eventually(|| has(why(), "grow! \"quoted\""));
    assert_has(cluster.event(namespace, "Growing"), "asked by k8s.");
    assert_has(
        cluster.kubectl("-n kgents exec kgents-0 -- kgents audit tail -o json"),
        "scale worker",
    );
    cluster.helm(&[]);
}
