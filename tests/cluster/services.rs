//! Headless Services, and Services that a deployment tool tracks.

use serde_json::{Value, json};

use crate::cluster::{Cluster, kubectl};
use crate::manifests::resource;
use crate::process::{assert_has, eventually, has, run};

fn service(name: &str, app: &str, target_port: &Value) -> Value {
    let ports = json!([{ "name": "http", "port": 80, "targetPort": target_port }]);
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": name },
        "spec": { "selector": { "app": app }, "ports": ports },
    })
}

pub fn headless(cluster: &Cluster) {
    let namespace = cluster.namespace("headless");
    cluster.deploy_agent(namespace, "backend");
    let mut agents = Vec::new();
    for (kind, target_port) in [("number", json!(8080)), ("named", json!("web"))] {
        let [implied, written, found] =
            ["implied", "written", "found"].map(|card| format!("{kind}-{card}"));
        for name in [&implied, &found] {
            let mut service = service(name, "backend", &target_port);
            service["spec"]["clusterIP"] = json!("None");
            cluster.apply(namespace, &service.to_string());
        }
        let mut spec = json!({ "description": "Is behind a headless Service" });
        cluster.apply(namespace, &resource("AgentCard", &implied, &spec));
        spec["interfaces"] = json!([{ "url": format!("http://{implied}"), "binding": "JSONRPC" }]);
        cluster.apply(namespace, &resource("AgentCard", &written, &spec));
        cluster.kubectl(&format!(
            "-n headless annotate service {found} kgents.io/agent=a2a"
        ));
        agents.extend([implied, written, found]);
    }
    assert_has(
        cluster.reason(namespace, "agentcard/named-implied", "ServiceNotFound"),
        "a port named `web`",
    );

    let container = json!({ "name": "agent", "ports": [{ "name": "web", "containerPort": 8080 }] });
    let patch = json!({ "spec": { "template": { "spec": { "containers": [container] } } } });
    cluster.kubectl(&format!("-n headless patch deployment backend -p {patch}"));
    for name in &agents {
        cluster.in_force(namespace, &format!("agentcard/{name}"));
        eventually(|| has(cluster.try_kgents(&["call", name, "add 40 and 2"])?, "42"));
    }
    cluster.kubectl("-n headless delete services,agentcards,deployments --all --ignore-not-found");
}

pub fn labels(cluster: &Cluster) {
    let namespace = cluster.namespace("labels");
    cluster.deploy_agent(namespace, "tracked");
    let labels = json!({
        "team": "shop",
        "app.kubernetes.io/instance": "shop",
        "app.kubernetes.io/managed-by": "Helm",
        "applyset.kubernetes.io/part-of": "shop",
        "argocd.argoproj.io/instance": "shop",
        "helm.sh/chart": "shop-1",
        "kapp.k14s.io/app": "1",
        "kustomize.toolkit.fluxcd.io/name": "shop",
    });
    let until_clean = |name: &str| {
        eventually(|| {
            let card = run(
                &mut kubectl(&format!("-n labels get agentcard {name} -o json")),
                "",
            )?;
            let metadata = &serde_json::from_str::<Value>(&card).unwrap()["metadata"];
            let expected = json!({ "team": "shop", "kgents.io/discovered": "true" });
            let is_clean = metadata["labels"] == expected && metadata["annotations"].is_null();
            is_clean.then_some(()).ok_or(card)
        });
    };
    // With a port that does not exist, the controller cannot read the agent's card.
    for (name, port) in [("readable", 80), ("unreadable", 81)] {
        let mut service = service(name, "tracked", &json!(8080));
        service["metadata"]["labels"] = labels.clone();
        service["metadata"]["annotations"] = json!({
            "kgents.io/agent": "a2a",
            "argocd.argoproj.io/tracking-id": "shop",
            "meta.helm.sh/release-name": "shop",
        });
        cluster.apply(namespace, &service.to_string());
        until_clean(name);

        // The card as an earlier release applied it.
        let mut card = cluster.json(&format!("-n labels get agentcard {name}"));
        card["metadata"] = json!({ "name": name, "labels": labels });
        card["metadata"]["labels"]["kgents.io/discovered"] = json!("true");
        let apply = "-n labels apply --server-side --field-manager kgents-controller -f -";
        run(&mut kubectl(apply), &card.to_string()).unwrap();
        cluster.kubectl(&format!(
            "-n labels annotate service {name} kgents.io/port={port}"
        ));
        until_clean(name);
    }
    cluster.kubectl("-n labels delete services,agentcards,deployments --all --ignore-not-found");
}
