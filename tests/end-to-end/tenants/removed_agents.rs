//! The release of a tenant's agent ends only that tenant's identity.

use kgents_tests::{Agent, Client};
use serde_json::json;

use super::cluster::{Cluster, Key};
use crate::sidecars::pod::Pod;

#[test]
#[ignore = "slow"]
fn releasing_a_tenants_name_revokes_only_the_pods_of_its_namespace() {
    let cluster = Cluster::start("", "");
    let mesh = &cluster.mesh;
    let agent = Agent::start();
    let key = Key::new("AgentCard", "team", "calc");
    let address = agent
        .address()
        .replace("127.0.0.1", "calc.team.svc.localhost");
    let spec = json!({ "description": "Adds", "interfaces": [{ "url": format!("http://{address}/rpc") }] });
    cluster.apply(&key, &cluster.prepare(&key, &spec), 1);
    let _sidecars = ["calc.team", "calc.other", "calc"].map(|name| Pod::start(mesh, name));
    let pods = ["team", "other"].map(|namespace| cluster.pod(namespace, "calc"));
    let statuses = || pods.each_ref().map(|pod| pod.get("/v1/me").status);
    let created = mesh.json(&["keys", "create", "--agent", "calc"]);
    let job = Client::new(mesh.url(), created["key"].as_str());

    cluster.delete(&key);
    assert_eq!(statuses(), [401, 200]);
    assert_eq!(job.get("/v1/me").status, 200, "it is not the tenant's");
    cluster.apply(&key, &cluster.prepare(&key, &spec), 1);
    assert_eq!(statuses(), [200, 200]);
    cluster.delete(&key);
    let removed = mesh.json(&["agents", "remove", "calc"]);
    assert_eq!(
        removed["revoked"],
        json!(["identity:calc.team", created["id"]])
    );
    assert_eq!(statuses(), [401, 200]);
}

#[test]
fn the_next_token_of_a_removed_agents_pod_is_refused_until_its_card_returns() {
    let mut cluster = Cluster::start("", "");
    let agent = Agent::start();
    let key = Key::new("AgentCard", "team", "calc");
    let address = agent
        .address()
        .replace("127.0.0.1", "calc.team.svc.localhost");
    let spec = json!({ "description": "Adds", "interfaces": [{ "url": format!("http://{address}/rpc") }] });
    let remove = |cluster: &Cluster| {
        cluster.apply(&key, &cluster.prepare(&key, &spec), 1);
        cluster.delete(&key);
        cluster.mesh.json(&["agents", "remove", "calc"]);
    };
    let statuses = |cluster: &Cluster| {
        ["team", "other"].map(|namespace| cluster.pod(namespace, "calc").get("/v1/me").status)
    };

    remove(&cluster);
    assert_eq!(statuses(&cluster), [401, 200]);
    cluster.mesh.kill();
    cluster.mesh.up();
    assert_eq!(statuses(&cluster), [401, 200]);
    cluster.apply(&key, &cluster.prepare(&key, &spec), 1);
    assert_eq!(statuses(&cluster), [200, 200]);

    remove(&cluster);
    assert_eq!(statuses(&cluster), [401, 200]);
    let readmit = ["agents", "remove", "calc.team", "--keep-access"];
    cluster.mesh.json(&readmit);
    assert_eq!(statuses(&cluster), [200, 200]);
}
