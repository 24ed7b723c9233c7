//! A tenant exhausts each limit that all share: stops, cancellations, searches and the audit disk.

use std::collections::BTreeMap;
use std::thread;

use kgents_tests::{Agent, Answer, Client, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, Key};
use super::summary;
use crate::sidecars::pod::{Pod, outcome};

/// The `audit.capacity` of the meshes that these functions get.
pub const CAPACITY_BYTES: u64 = 24 << 20;

fn stop(client: &Client, begun: &Answer) -> Answer {
    let event = begun.header("kgents-event").unwrap();
    client.post(&format!("/v1/requests/{event}/stop"), &json!({}))
}

/// Stops new requests to `shop` until that is refused, and returns how many were stopped.
fn stop_until_refused(client: &Client) -> usize {
    let stops = (0..1100).map(|_| stop(client, &client.say("/agents/shop", "begin")));
    let is_accepted = |answer: &Answer| {
        assert!(matches!(answer.status, 200 | 429), "{}", answer.text());
        answer.status == 200
    };
    stops.take_while(is_accepted).count()
}

pub fn exhaust_stops(cluster: &Cluster, namespace: &str) {
    let stopped: usize = thread::scope(|scope| {
        let pods = (0..8).map(|number| cluster.pod(namespace, &format!("pod-{number}")));
        let threads: Vec<_> = pods
            .map(|pod| scope.spawn(move || stop_until_refused(&pod)))
            .collect();
        threads.into_iter().map(|it| it.join().unwrap()).sum()
    });
    assert_eq!(stopped, 2000);
}

/// The stops and cancellations that the nucleus sends to sidecars.
fn announced(sidecar: &mut Pod) -> BTreeMap<String, u64> {
    sidecar.snapshot();
    serde_json::from_slice(&sidecar.items["stopped"]).unwrap()
}

/// The sidecar of `shop` reports twice as many cancelled calls as its namespace may have.
pub fn exhaust_cancellations(cluster: &Cluster, namespace: &str) {
    let name = format!("shop.{namespace}");
    let mut sidecar = Pod::start(&cluster.mesh, &name);
    let before = announced(&mut sidecar);
    assert!(before.keys().any(|name| name.starts_with("cancel-")));
    let record = |task| {
        let mut record = outcome(&format!("cancel-{task}"), (&name, "shop"), "ALLOWED");
        record["outcome"]["event"]["spec"]["processing"] = json!({ "task": format!("t-{task}") });
        record["outcome"]["carried"] = (0..256).map(|call| format!("{task}-{call}")).collect();
        record
    };
    sidecar.ship(&(0..32).map(record).collect::<Vec<_>>());
    let after = announced(&mut sidecar);
    assert_eq!(after.len(), before.len() + 4096);
    assert!(before.keys().all(|name| after.contains_key(name)));
}

/// Runs `work` while many pods of the namespace search the whole trail.
pub fn while_searching<T>(cluster: &Cluster, namespace: &str, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        for number in 0..16 {
            let pod = cluster.pod(namespace, &format!("pod-{number}"));
            scope.spawn(move || {
                let answer = pod.get("/v1/why?id=no-such-task");
                assert!(answer.text().contains("found no call"), "{}", answer.text());
            });
        }
        work()
    })
}

/// The namespace's sidecar ships large records until it is refused, and then its pods call on.
pub fn exhaust_disk(cluster: &Cluster, namespace: &str) {
    let name = format!("writer.{namespace}");
    let sidecar = Pod::start(&cluster.mesh, &name);
    let mut record = outcome("large", (&name, "mesh"), "ALLOWED");
    record["outcome"]["event"]["spec"]["action"]["operation"] = "x".repeat(100_000).into();
    let mut shipped = 0;
    let ship = |from: u64| {
        let records: Vec<_> = (from..from + 10).map(|index| (index, &record)).collect();
        sidecar.post(
            "audit",
            &json!({ "id": sidecar.id, "from": from, "records": records }),
        )
    };
    let warning = format!("/{namespace}` has used its share");
    // Until the disk is low, each new measurement admits the namespace again.
    until("the namespace to use up its share", || {
        assert!(shipped * 100_000 < CAPACITY_BYTES, "the trail is full");
        if let (200, count) = ship(shipped) {
            shipped = serde_json::from_slice(&count).unwrap();
        }
        cluster.mesh.log().contains(&warning).then_some(())
    });
    let records = || cluster.mesh.verified()["events"].as_u64().unwrap();
    let before = records();
    for number in 0..400 {
        let pod = cluster.pod(namespace, &format!("pod-{number}"));
        let answer = pod.say("/agents/no-such-agent", "hello");
        assert_eq!(answer.refusal().reason, "RATE_LIMITED");
        assert!(answer.text().contains("audit trail is nearly full"));
    }
    assert!(records() - before < 200, "each refusal has a record");
}

/// A caller uses each of the shared limits, with requests to `agent`.
pub fn use_each(client: &Client, agent: &str) -> [Value; 4] {
    let path = format!("/agents/{agent}");
    let [first, second] = [(); 2].map(|()| client.say(&path, "begin"));
    let task = json!({ "id": second.json()["result"]["task"]["id"] });
    let event = first.header("kgents-event").unwrap();
    let explained = client.get(&format!("/v1/why?id={event}"));
    assert_eq!(explained.status, 200, "{}", explained.text());
    [
        summary(&first),
        summary(&explained),
        summary(&stop(client, &first)),
        summary(&client.rpc(&path, "CancelTask", &task)),
    ]
}

/// Whether each of these summaries is that of a success.
pub fn are_served(summaries: &[Value]) -> bool {
    summaries
        .iter()
        .all(|it| it[0] == 200 && it.get(2).is_none())
}

/// A mesh with the agent `shop` of the namespace `acme`, which everyone may use.
fn shop(agent: &Agent) -> Cluster {
    let cluster = Cluster::start("", &format!("audit: {{ capacity: {CAPACITY_BYTES} }}"));
    open_agent(&cluster, ("acme", "shop"), agent);
    cluster
}

/// Adds an agent that everyone may use.
pub fn open_agent(cluster: &Cluster, (namespace, name): (&str, &str), agent: &Agent) {
    let address = agent.address();
    let (_, port) = address.rsplit_once(':').unwrap();
    let url = format!("http://{name}.{namespace}.svc.localhost:{port}/rpc");
    let card =
        json!({ "description": name, "interfaces": [{ "url": url }], "skills": [{ "id": name }] });
    let policy = json!({ "cedar": "permit (principal, action, resource);" });
    for (kind, spec) in [("AgentCard", card), ("Policy", policy)] {
        let key = Key::new(kind, namespace, name);
        cluster.apply(&key, &cluster.prepare(&key, &spec), 1);
    }
}

#[test]
#[ignore = "slow"]
fn one_callers_stops_leave_those_of_others_and_still_count_after_a_crash() {
    let agent = Agent::start();
    let mut cluster = shop(&agent);
    assert_eq!(stop_until_refused(&cluster.mesh.client_of("app")), 1000);
    cluster.mesh.kill();
    cluster.mesh.up();
    let app = cluster.mesh.client_of("app");
    let begun = app.say("/agents/shop", "begin");
    let refused = stop(&app, &begun);
    assert!(
        refused.text().contains("too many stops"),
        "{}",
        refused.text()
    );
    assert_eq!(stop(&cluster.operator, &begun).status, 200);
    assert!(are_served(&use_each(
        &cluster.mesh.client_of("bob"),
        "shop"
    )));
}

#[test]
#[ignore = "slow"]
fn a_tenant_that_fills_the_trail_is_refused_alone_and_until_there_is_room() {
    let agent = Agent::start();
    let mut cluster = shop(&agent);
    exhaust_disk(&cluster, "acme");
    for caller in [cluster.pod("other", "default"), cluster.operator.clone()] {
        assert!(are_served(&use_each(&caller, "shop")));
    }
    until("the alert", || {
        let status = cluster.operator.get("/v1/status").text();
        status.contains("DiskFilling").then_some(())
    });

    let file = cluster.mesh.dir().join("mesh.yaml");
    let larger = std::fs::read_to_string(&file).unwrap();
    let larger = larger.replace(&CAPACITY_BYTES.to_string(), "1000000000");
    std::fs::write(file, larger).unwrap();
    cluster.mesh.restart();
    assert!(are_served(&use_each(&cluster.pod("acme", "pod-0"), "shop")));
}
