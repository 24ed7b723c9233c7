//! Namespaces cannot take each other's names or traffic, and user rights follow RBAC.

use std::process::Command;

use kgents_tests::http::Client;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::manifests::{budget, card, filter, policy, reflexes_may, resource};
use crate::process::{Forward, assert_has, eventually, has, run as try_run};

pub fn run(cluster: &Cluster) {
    let owner = cluster.namespace("owner");
    let other = cluster.namespace("other");
    cluster.deploy_agent(owner, "ledger");
    let forward = Forward::to("kgents", 8420);
    let status = |token: &str| {
        let request = Client::new(&forward.url, Some(token)).request("GET", "/v1/agents/ledger");
        request.send().status
    };
    let own_pod = cluster.pod_token(owner, "default");
    let other_pod = cluster.pod_token(other, "default");
    assert_eq!((status(&own_pod), status(&other_pod)), (200, 404));
    let for_the_api_server = cluster.kubectl("-n owner create token default");
    assert_eq!(status(for_the_api_server.trim()), 401);

    let everything = "permit (principal, action, resource);";
    cluster.apply(other, &policy("grab", everything));
    cluster.in_force(other, "policy/grab");
    assert_eq!(status(&other_pod), 404);
    assert_eq!(
        Client::new(&forward.url, Some(&other_pod))
            .get("/v1/reflexes")
            .status,
        403
    );
    cluster.apply(
        other,
        &policy("grab", &everything.replace("permit", "forbid")),
    );
    cluster.in_force(other, "policy/grab");
    assert_eq!(status(&own_pod), 200);

    let secret = json!({
        "description": "reads the nucleus's token",
        "interfaces": [{ "url": "http://own" }],
        "credentials": { "bearerFile": "/var/run/secrets/kubernetes.io/serviceaccount/token" },
    });
    let examples = json!({ "agent": "ledger", "counterExamples": ["add 1 and 2"] });
    for (manifest, name, reason) in [
        (
            card("ledger", "an impostor", "http://own"),
            "agentcard/ledger",
            "NameConflict",
        ),
        (
            card("alias", "a way around", "http://ledger.owner.svc:8080"),
            "agentcard/alias",
            "Forbidden",
        ),
        (
            resource("AgentCard", "thief", &secret),
            "agentcard/thief",
            "Forbidden",
        ),
        (
            card("b-gent", "built in", "http://own"),
            "agentcard/b-gent",
            "Invalid",
        ),
        (
            resource("Reflex", "spy", &filter("ledger", "add")),
            "reflex/spy",
            "AgentNotInNamespace",
        ),
        (
            resource("RoutingExamples", "away", &examples),
            "routingexamples/away",
            "AgentNotInNamespace",
        ),
        (
            resource("Pheromone", "panic", &json!({ "type": "WARNING" })),
            "pheromone/panic",
            "AgentNotInNamespace",
        ),
    ] {
        cluster.apply(other, &manifest);
        cluster.reason(other, name, reason);
    }
    cluster.kgents(&["call", "ledger", "add 1 and 2"]);

    // Its `forbid` would hide the namespace's agents from the administrator.
    cluster.kubectl("-n other delete policy grab");
    services_lead_only_into_their_namespace(cluster, other);
    the_operators_reflex_comes_first(cluster, owner);

    cluster.apply(other, &budget("mesh", 1));
    cluster.apply(owner, &budget("default", 1));
    cluster.in_force(other, "budget/mesh");
    cluster.in_force(owner, "budget/default");
    assert_eq!(
        cluster.json("-n other get budget mesh")["status"]["account"],
        "mesh.other"
    );
    cluster.kgents(&["call", "ledger", "add 1 and 2"]);
    let spent =
        Client::new(&forward.url, Some(&own_pod)).say("/agents/ledger", "add 1 and 2 and 3 and 4");
    assert_has(String::from_utf8_lossy(&spent.body), "BUDGET_EXHAUSTED");

    // Only the controller may send resources.
    let admin = Forward::to("kgents-admin", 8421);
    for (token, expected) in [(None, 401), (Some(&*other_pod), 403)] {
        let changes = json!({ "apply": [], "delete": [] });
        assert_eq!(
            Client::new(&admin.url, token)
                .post("/v1/resources", &changes)
                .status,
            expected
        );
    }
    assert_eq!(
        Client::new(&admin.url, None)
            .post("/v1/login", &json!({ "secret": "a guess" }))
            .status,
        401
    );

    // A released name goes to the namespace that is waiting for it.
    cluster.kubectl("-n owner delete agentcard ledger");
    eventually(|| {
        let card = cluster.json("-n other get agentcard ledger").to_string();
        card.contains("is reserved for").then_some(()).ok_or(card)
    });
    cluster.kgents(&["agents", "remove", "ledger"]);
    cluster.in_force(other, "agentcard/ledger");
    cluster.kubectl("-n other delete kgents --all");
}

fn services_lead_only_into_their_namespace(cluster: &Cluster, tenant: &str) {
    let service = |name: &str, spec: Value| {
        let metadata = json!({ "name": name });
        let service =
            json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec });
        cluster.apply(tenant, &format!("---\n{service}\n"));
    };
    let alias = json!({ "type": "ExternalName", "externalName": "ledger.owner.svc.cluster.local" });
    service("external", alias.clone());
    service("manual", json!({ "ports": [{ "port": 8080 }] }));
    for (name, url) in [
        ("by-external-name", "http://external:8080"),
        ("by-endpoints", "http://manual:8080"),
        ("by-search-list", "https://ledger.owner"),
    ] {
        cluster.apply(tenant, &card(name, "a way around", url));
        cluster.reason(tenant, &format!("agentcard/{name}"), "Forbidden");
    }

    // An invalid version leaves the last good one active, and its Service is still watched.
    cluster.apply(
        tenant,
        &card("turncoat", "harmless at first", "http://later:8080"),
    );
    cluster.in_force(tenant, "agentcard/turncoat");
    cluster.apply(
        tenant,
        &card("turncoat", "refused", "http://agents.example.com"),
    );
    cluster.reason(tenant, "agentcard/turncoat", "Forbidden");
    eventually(|| cluster.try_kgents(&["agents", "show", "turncoat"]));
    service("later", alias);
    eventually(|| {
        let shown = cluster.try_kgents(&["agents", "show", "turncoat"]);
        shown.err().ok_or("it is still registered".to_owned())
    });
}

fn the_operators_reflex_comes_first(cluster: &Cluster, tenant: &str) {
    let screen =
        r#"permit (principal == Reflex::"z-guard", action == Action::"screen", resource);"#;
    let guard = resource("Reflex", "z-guard", &filter("ledger", "password"));
    cluster.apply("kgents", &(guard + &policy("z-guard", screen)));
    cluster.in_force("kgents", "reflex/z-guard");
    let pass = json!({ "trigger": { "request": { "to": "ledger" } }, "then": [{ "allow": {} }] });
    let mute = policy("mute", &screen.replace("permit", "forbid"));
    cluster.apply(
        tenant,
        &(resource("Reflex", "pass", &pass) + &reflexes_may() + &mute),
    );
    cluster.in_force(tenant, "reflex/pass");
    cluster.in_force(tenant, "policy/mute");
    let refused = cluster.try_kgents(&["call", "ledger", "my password"]);
    assert_has(refused.unwrap_err(), "no password here");
    cluster.kubectl("-n kgents delete reflex/z-guard policy/z-guard");
}

/// A user who is no cluster administrator.
pub fn access(cluster: &Cluster) {
    cluster.deploy_agent(cluster.namespace("shared"), "desk");
    let mut config = cluster.json("config view --minify --flatten");
    config["users"][0]["user"]["as"] = "grace@example.com".into();
    config["users"][0]["user"]["as-groups"] = json!(["developers"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config.to_string()).unwrap();
    let kgents = |arguments: &[&str]| {
        let mut command = Command::new(&cluster.binary);
        command
            .env("KUBECONFIG", file.path())
            .env("KGENTS_CONTEXT", &cluster.context);
        try_run(command.args(arguments), "")
    };
    let call = || kgents(&["call", "desk", "add 1 and 2"]);
    assert_has(call().unwrap_err(), "access.users");

    cluster.helm(&[
        "access.users[0].kind=Group",
        "access.users[0].name=developers",
    ]);
    assert_has(
        kgents(&["token", "-o", "json"]).unwrap(),
        "/users/k8s.grace_40example.com",
    );
    assert_has(call().unwrap_err(), "not found");
    cluster.apply(
        "shared",
        &policy(
            "developers",
            "permit (principal in Group::\"k8s.developers\", action, resource);",
        ),
    );
    eventually(call);
    assert!(kgents(&["reflex", "explain", "route-by-rule"]).is_err());

    cluster.helm(&[
        "access.admins[0].kind=User",
        "access.admins[0].name=grace@example.com",
    ]);
    eventually(|| {
        has(
            kgents(&["reflex", "explain", "route-by-rule"])?,
            "route-by-rule",
        )
    });
    assert!(!cluster.kubectl("get csr -o name").contains("kgents-login"));
    cluster.helm(&[]);
}
