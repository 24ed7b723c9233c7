//! The pods of the mixed traffic: two upstreams with sidecars, two without, and a caller with one.

use std::process::Command;

use kgents_tests::mixed::{Flows, POLICY, Traffic, UPSTREAMS, folder, script};
use kgents_tests::root;
use serde_json::{Value, json};

use crate::cluster::{Cluster, kubectl};
use crate::manifests::{policy, resource};
use crate::process::{eventually, has, run, succeed};

/// The chart's values for the model.
pub const PROVIDER: &str =
    "mesh.providers.mixed.url=http://plain-agent.mixed/v1,mesh.providers.mixed.models[0]=m";
const SIDECAR: &str = "http://127.0.0.1:8422";

/// Deploys the pods and starts the traffic. `url` is the mesh's Service.
pub fn start(cluster: &Cluster, url: &str) -> Traffic {
    succeed(&mut Command::new(
        root().join("tests/cluster/python-image.sh"),
    ));
    cluster.namespace("mixed");
    cluster.kubectl("label namespace mixed kgents.io/inject=enabled");
    let probe = "-n mixed run probe --image none --dry-run=server -o yaml";
    eventually(|| has(run(&mut kubectl(probe), "")?, "kgents-sidecar"));
    let mut code = kubectl("-n mixed create configmap code --from-file serve.py,load.py,wire.py");
    succeed(code.current_dir(folder()));
    cluster.apply("kgents", &policy("mixed", POLICY));
    cluster.in_force("kgents", "policy/mixed");
    for name in UPSTREAMS {
        cluster.apply("mixed", &service_and_card(name));
        start_pod(cluster, name, url);
    }
    start_pod(cluster, "caller", url);
    cluster.kubectl("-n mixed wait --for condition=Ready --timeout 3m pods,agentcards --all");

    let token = cluster.pod_token("mixed", "default");
    let in_pod = "-n mixed exec -i caller -c app -- python3 /code/load.py";
    let mut direct = script("load.py");
    let mut injected = kubectl(in_pod);
    let callers = [direct.args([url, "--token", &token]), injected.arg(SIDECAR)];
    let reviewer = cluster.kgents(&["token"]);
    Traffic::start(callers, [url, reviewer.trim()])
}

/// Ends the traffic, and asserts that it has succeeded and is charged exactly.
pub fn finish(cluster: &Cluster, traffic: Traffic) -> Flows {
    let flows = traffic.finish();
    // A stopping sidecar ships its records and returns its lease.
    cluster.kubectl("-n mixed delete pods --all");
    cluster.kubectl("-n kgents delete policy/mixed");
    let account = eventually(|| {
        let text = cluster.try_kgents(&["budget", "show", "namespace.mixed", "-o", "json"])?;
        let account: Value = serde_json::from_str(&text).unwrap();
        (account["reserved"] == 0).then_some(account).ok_or(text)
    });
    assert_eq!(account["used"], flows.tokens(), "{account}");
    flows
}

fn service_and_card(name: &str) -> String {
    let port = if name.starts_with("plain") {
        8080
    } else {
        8423
    };
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": name },
        "spec": { "selector": { "app": name }, "ports": [{ "port": 80, "targetPort": port }] },
    });
    let card = if name.ends_with("tools") {
        json!({ "description": "Keeps sessions", "protocols": ["mcp"] })
    } else {
        json!({ "description": "Works for a while", "streaming": true })
    };
    format!("---\n{service}\n{}", resource("AgentCard", name, &card))
}

/// In the pod `caller`, the server only keeps the container running.
fn start_pod(cluster: &Cluster, name: &str, url: &str) {
    cluster.kubectl(&format!("-n mixed create serviceaccount {name}"));
    let mut metadata = json!({ "name": name, "labels": { "app": name } });
    let mut arguments = json!(["--mesh", SIDECAR]);
    if name.starts_with("plain") {
        metadata["labels"]["kgents.io/inject"] = json!("disabled");
        arguments = json!(["--mesh", url, "--token", cluster.pod_token("mixed", name)]);
    } else if name.starts_with("injected") {
        metadata["annotations"] = json!({ "kgents.io/upstream": "http://127.0.0.1:8080" });
    }
    let container = json!({
        "name": "app", "image": "docker.io/library/python:3-slim",
        "command": ["python3", "/code/serve.py", name, "0.0.0.0:8080"], "args": arguments,
        "startupProbe": { "tcpSocket": { "port": 8080 }, "periodSeconds": 1, "failureThreshold": 120 },
        "volumeMounts": [{ "name": "code", "mountPath": "/code" }],
    });
    let volume = json!({ "name": "code", "configMap": { "name": "code" } });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
        "spec": { "serviceAccountName": name, "containers": [container], "volumes": [volume] },
    });
    cluster.apply("mixed", &pod.to_string());
}
