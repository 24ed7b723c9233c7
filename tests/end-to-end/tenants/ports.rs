//! Calls from one tenant to another go through the nucleus, which charges and checks them.

use kgents_tests::{Agent, Client, Sidecar, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, Key, MESH};
use super::limits::open_agent;
use crate::sidecars::identity::{hello, post_bytes};
use crate::sidecars::pod::Pod;

/// A sidecar with a ServiceAccount's token.
fn sidecar(cluster: &Cluster, (namespace, account): (&str, &str), flags: &[&str]) -> Sidecar {
    let file = cluster
        .mesh
        .scratch()
        .join(format!("{account}.{namespace}"));
    std::fs::write(&file, cluster.token(namespace, account)).unwrap();
    let shown = cluster.mesh.json(&["identity", "show"]);
    let file = file.to_str().unwrap();
    let key = shown["mesh_key"].as_str().unwrap();
    let arguments = [&["--token-file", file, "--mesh-key", key], flags].concat();
    let mut sidecar = Sidecar::new(&cluster.mesh, &arguments);
    sidecar.up();
    sidecar
}

/// Has the operator add a `!` after each `?` of every message. A second pass would add another.
fn add_rule(cluster: &Cluster) {
    let cedar = r#"permit (principal is Reflex, action == Action::"screen", resource);
        permit (principal, action == Action::"route", resource);"#;
    let rule = json!({
        "trigger": { "request": { "calls": ["messages"] } },
        "then": [{ "redact": { "pattern": "[?]", "with": "?!" } }],
    });
    for (kind, spec) in [("Policy", json!({ "cedar": cedar })), ("Reflex", rule)] {
        let key = Key::new(kind, MESH, "mark");
        cluster.apply(&key, &cluster.prepare(&key, &spec), 1);
    }
}

#[test]
#[ignore = "slow"]
fn a_pod_cannot_skip_its_budget_or_the_operators_rules_at_another_tenants_port() {
    let mut cluster = Cluster::start("", "");
    let agent = Agent::start();
    open_agent(&cluster, ("acme", "shop"), &agent);
    add_rule(&cluster);
    let shop = sidecar(
        &cluster,
        ("acme", "shop"),
        &["--upstream", &agent.card_url()],
    );
    let call_port = |pod: &Pod| pod.call_directly(&shop, "SendMessage", &hello()["params"]);
    for trusted in ["courier.acme", "courier.kgents"] {
        let pod = Pod::start(&cluster.mesh, trusted);
        until("the port to serve", || {
            call_port(&pod).contains("ROLE_AGENT").then_some(())
        });
    }
    let stranger = Pod::start(&cluster.mesh, "spy.zoo");
    let tls = stranger.client("agents/shop.acme");
    let plain = post_bytes(tls, shop.inbound(), "/", hello().to_string().as_bytes());
    for refused in [call_port(&stranger), plain] {
        assert!(refused.contains("pods of another tenant"), "{refused}");
    }
    until("the refusal's event", || {
        let mut trail = cluster.mesh.trail().into_iter();
        trail.find(|it| {
            it["spec"]["agent"]["name"] == "spy.zoo"
                && it["spec"]["decision"]["outcome"] == "DENIED"
        })
    });

    let [buyer, clerk] = [("zoo", "buyer"), ("acme", "clerk")].map(|it| sidecar(&cluster, it, &[]));
    let received = |client: &Client, path: &str, text: &str| {
        let answer = client.say(path, text);
        assert!(answer.json().get("result").is_some(), "{}", answer.text());
        let mut seen = agent.seen().into_iter();
        let body = seen.rfind(|it| it.line.starts_with("POST")).unwrap().text();
        let mut request: Value = serde_json::from_str(&body).unwrap();
        request["params"]["message"]["parts"][0]["text"].take()
    };
    assert_eq!(received(&buyer.client(), "/agents/shop", "why?"), "why?!");
    assert_eq!(received(&buyer.client(), "/", "shop?"), "shop?!");
    let used = || {
        cluster.mesh.json(&["budget", "show", "namespace.zoo"])["used"]
            .as_u64()
            .unwrap()
    };
    let before = used();
    received(&buyer.client(), "/agents/shop", "use 700");
    assert_eq!(used() - before, 700);

    // Calls within a namespace stay direct.
    received(&clerk.client(), "/agents/shop", "hello");
    cluster.mesh.kill();
    assert_eq!(received(&clerk.client(), "/agents/shop", "why?"), "why?!");
}
