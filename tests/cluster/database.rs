//! The mesh moves from its volume to PostgreSQL. With three replicas, a rolling upgrade and deleted
//! pods then fail no call of mixed traffic, with and without sidecars.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use kgents_tests::Postgres;
use kgents_tests::http::{Client, message};
use serde_json::{Value, json};

use crate::cluster::{Cluster, kubectl};
use crate::durability::Stop;
use crate::manifests::budget;
use crate::mixed::{self, PROVIDER};
use crate::process::{assert_has, eventually, has, run as try_run};
use crate::sidecars::{job, output};

const NAMESPACE: &str = "failover";
const REPLICAS: &str =
    "nucleus.replicas=3,state.existingSecret=postgres,budget.share.tokens=900000000";
const DONE: &str = "state.migration=done";
const CALL_EVERY: Duration = Duration::from_millis(100);

pub fn run(cluster: &Cluster) {
    let postgres = Postgres::start().unwrap();
    cluster.namespace(NAMESPACE);
    cluster.deploy_agent(NAMESPACE, "tireless");
    cluster.kubectl(&format!(
        "label namespace {NAMESPACE} kgents.io/inject=enabled"
    ));
    let probe = format!("-n {NAMESPACE} run probe --image none --dry-run=server -o yaml");
    eventually(|| has(try_run(&mut kubectl(&probe), "")?, "kgents-sidecar"));
    let address = cluster.kubectl("-n kgents get service kgents -o jsonpath={.spec.clusterIP}");
    let token = cluster.pod_token(NAMESPACE, "default");
    let url = format!("http://{address}:8420");
    let client = Client::new(&url, Some(&token));
    let first = eventually(|| call(&client));

    import(cluster, &postgres);
    eventually(|| call(&client));
    let mut traffic = mixed::start(cluster, &url);
    let mut events = under_load(&client, || {
        println!("database: a rolling upgrade");
        cluster.helm(&[
            REPLICAS,
            DONE,
            PROVIDER,
            "nucleus.podAnnotations.round=second",
        ]);
        for (name, is_leader) in [("leader", true), ("standby", false)] {
            let pod = settled_pod(cluster, is_leader);
            println!("database: deleting the {name} {pod}");
            cluster.kubectl(&format!("-n kgents delete pod {pod} --wait=false"));
            // Until the pod's `preStop` delay ends, nothing has changed for a new sidecar.
            thread::sleep(Duration::from_secs(4));
            cluster.apply(NAMESPACE, &job(name, &["tireless", "add 40 and 2"]));
            assert_has(output(cluster, NAMESPACE, name), "42");
        }
        settled_pod(cluster, true);
        traffic.wait_for_round();
    });
    let flows = mixed::finish(cluster, traffic);

    events.push(first);
    let trail =
        cluster.kubectl("-n kgents exec svc/kgents -- kgents audit tail -n 1000000 -o json");
    events.retain(|event| !trail.contains(event));
    assert!(events.is_empty(), "lost {events:?}");
    let trail: Value = serde_json::from_str(&trail).unwrap();
    flows.assert_recorded_once(trail["events"].as_array().unwrap());
    cluster.kubectl("-n kgents exec svc/kgents -- kgents audit verify");
    // The controller has found the new leader.
    cluster.apply(NAMESPACE, &budget("later", 1));
    cluster.in_force(NAMESPACE, "budget/later");
    assert_has(
        cluster.try_helm(&[]).unwrap_err(),
        "keep state.existingSecret",
    );
}

fn import(cluster: &Cluster, postgres: &Postgres) {
    let address = expose(postgres.address()).to_string();
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "postgres" },
        "stringData": {
            "url": format!("{}?sslmode=disable", Postgres::url_of(&[&address])),
            "key": fs::read_to_string(postgres.key_file()).unwrap(),
        },
    });
    cluster.apply("kgents", &secret.to_string());
    assert_has(
        cluster.try_helm(&[REPLICAS]).unwrap_err(),
        "state.migration=import",
    );
    cluster.helm(&[REPLICAS, "state.migration=import"]);
    cluster.kubectl("-n kgents wait --for condition=Complete --timeout 2m job/kgents-import");
    cluster.helm(&[REPLICAS, DONE, PROVIDER]);
    assert_has(cluster.kubectl("-n kgents get pvc data-kgents-0"), "Bound");
}

/// Relays a port on the node's address, which pods can reach, to a loopback address.
fn expose(target: &str) -> SocketAddr {
    let node = std::env::var("NODE_IP").unwrap();
    let listener = TcpListener::bind(format!("{node}:0")).unwrap();
    let address = listener.local_addr().unwrap();
    let target = target.to_owned();
    let copy = |from: &TcpStream, to: &TcpStream| {
        let mut from = from.try_clone().unwrap();
        let mut to = to.try_clone().unwrap();
        thread::spawn(move || {
            let _ = to.set_nodelay(true);
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            if let Ok(server) = TcpStream::connect(&target) {
                copy(&client, &server);
                copy(&server, &client);
            }
        }
    });
    address
}

/// Returns the call's event.
fn call(client: &Client) -> Result<String, String> {
    let request = client.rpc_request("/agents/tireless", "SendMessage", &message("add 1 and 2"));
    let answer = request.try_send().map_err(|error| error.to_string())?;
    match serde_json::from_slice::<Value>(&answer.body) {
        Ok(body) if body.get("result").is_some() => {
            Ok(answer.header("kgents-event").unwrap().to_owned())
        }
        _ => Err(format!("{} {}", answer.status, answer.text())),
    }
}

/// Calls for as long as `meanwhile` takes. All calls must succeed; returns their events.
fn under_load(client: &Client, meanwhile: impl FnOnce()) -> Vec<String> {
    let results = Mutex::new(Vec::new());
    let stop = AtomicBool::new(false);
    thread::scope(|threads| {
        let _stop = Stop(&stop);
        for _ in 0..2 {
            threads.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let result = call(client).inspect_err(|why| println!("a call failed: {why}"));
                    results.lock().unwrap().push(result);
                    thread::sleep(CALL_EVERY);
                }
            });
        }
        meanwhile();
    });
    let results = results.into_inner().unwrap();
    let calls = results.len();
    let events: Vec<String> = results.into_iter().flatten().collect();
    println!("database: {} of {calls} calls succeeded", events.len());
    assert!(calls > 0 && events.len() == calls);
    events
}

/// Waits until there are exactly three pods, all ready and in the status. Returns one with this role.
fn settled_pod(cluster: &Cluster, is_leader: bool) -> String {
    eventually(|| {
        let listed = cluster.json("-n kgents get pods -l app.kubernetes.io/component=nucleus");
        let pods = listed["items"].as_array().unwrap();
        let is_ready = |pod: &Value| {
            pod["metadata"]["deletionTimestamp"].is_null()
                && pod["status"]["containerStatuses"][0]["ready"] == true
        };
        if pods.len() != 3 || !pods.iter().all(is_ready) {
            return Err(cluster.kubectl("-n kgents get pods"));
        }
        let text = cluster.try_kgents(&["status", "-o", "json"])?;
        let status: Value = serde_json::from_str(&text).unwrap();
        let replicas = status["database"]["replicas"].as_array();
        let replicas = replicas.filter(|all| all.len() == 3).ok_or(text.clone())?;
        let has_role = |pod: &&Value| {
            let address = format!("{}:8420", pod["status"]["podIP"].as_str().unwrap());
            replicas
                .iter()
                .any(|it| it["address"] == address && it["is_leader"] == is_leader)
        };
        let pod = pods.iter().find(has_role).ok_or(text)?;
        Ok(pod["metadata"]["name"].as_str().unwrap().to_owned())
    })
}
