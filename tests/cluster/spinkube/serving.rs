//! `spinkube.serve`: calls pass the gateway and a SpinApp for each decider, also while pods go.

use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use kgents_tests::http::{Client, Request, message};
use kgents_tests::scripted::{Received, Reply, Scripted};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::manifests::policy;
use crate::process::{assert_has, eventually, has};

const APPS: [&str; 5] = ["gateway", "router", "policy", "pheromone", "health"];
const POLICIES: &str = r#"
permit (principal in Group::"namespace.spin", action in [Action::"use", Action::"ask", Action::"sense", Action::"emit"], resource);
forbid (principal, action == Action::"invoke", resource)
when { context has tool && context.tool == "refund" && context.args.amount > 500 };
@approval("large refunds need a person")
permit (principal in Group::"namespace.spin", action == Action::"invoke", resource)
when { context has tool && context.tool == "refund" && context.args.amount > 100 };
"#;

/// An MCP server with the tool `refund`.
fn shop(request: &Received, reply: &mut Reply) {
    let body = request.json();
    let schema = json!({ "type": "object", "required": ["amount"],
        "properties": { "amount": { "type": "integer" } } });
    let result = match body["method"].as_str().unwrap_or_default() {
        _ if request.method != "POST" => return reply.head(405, &[]),
        _ if body.get("id").is_none() => return reply.head(202, &[]),
        "server/discover" => return reply.head(400, &[]),
        "initialize" => json!({ "protocolVersion": "2025-06-18", "capabilities": { "tools": {} },
            "serverInfo": { "name": "shop", "version": "1" } }),
        "tools/list" => json!({ "tools": [{ "name": "refund", "inputSchema": schema }] }),
        "tools/call" => json!({ "content": [{ "type": "text", "text": "refunded" }] }),
        _ => json!({}),
    };
    reply.json(&request.result(&result));
}

fn refund(client: &Client, amount: u32) -> Request {
    let params = json!({ "name": "refund", "arguments": { "amount": amount } });
    client.mcp("/agents/shop/mcp", "tools/call", &params)
}

fn send(request: Request, expected: &str) -> Result<(), String> {
    let answer = request.try_send().map_err(|error| error.to_string())?;
    has(answer.text(), expected)
}

/// Makes calls that need the deciders: routed questions, a tool call and a list of pheromones.
fn call_each(client: &Client, number: u32) -> Result<(), String> {
    let question = message("What is the sum of 17 and 391?");
    send(client.rpc_request("/", "SendMessage", &question), "408")?;
    // The first route is cached. This question is new each time.
    let question = message(&format!("polish zorkmid {number}"));
    send(
        client.rpc_request("/", "SendMessage", &question),
        "NOBODY_FOUND",
    )?;
    send(refund(client, number % 100), "refunded")?;
    send(
        client.request("GET", "/v1/pheromones?type=WARNING"),
        "\"pheromones\"",
    )
}

/// Waits until each SpinApp has exactly two pods, both ready. Returns one pod of each.
fn two_pods_each(cluster: &Cluster) -> [String; 5] {
    APPS.map(|app| {
        let query = format!("-n kgents get pods -l core.spinkube.dev/app-name=kgents-{app}");
        // Ten pods compile their components at once.
        kgents_tests::until_computed(&format!("two ready pods of {app}"), || {
            thread::sleep(Duration::from_secs(1));
            let pods = cluster.json(&query)["items"].take();
            let pods = pods.as_array().unwrap();
            let is_ready = |pod: &Value| {
                pod["status"]["containerStatuses"][0]["ready"] == true
                    && pod["metadata"]["deletionTimestamp"].is_null()
            };
            (pods.len() == 2 && pods.iter().all(is_ready))
                .then(|| pods[0]["metadata"]["name"].as_str().unwrap().to_owned())
        })
    })
}

/// `values` are those of the SpinKube installation, and `token` is a caller in the namespace `spin`.
pub fn run(cluster: &Cluster, values: &str, node_ip: &str, token: &str) {
    let shop = Scripted::on(TcpListener::bind((node_ip, 0)).unwrap(), shop);
    let serving = format!(
        "spinkube.enabled=false,spinkube.serve=true,spinkube.gatewayReplicas=2,mesh.mcp.shop.url={}/mcp",
        shop.url
    );
    cluster.helm(&[values, &serving]);
    cluster.apply("kgents", &policy("refunds", POLICIES));
    let pods = two_pods_each(cluster);
    for app in APPS {
        let spinapp = cluster.json(&format!("-n kgents get spinapp kgents-{app}"));
        assert_has(
            spinapp["spec"]["image"].to_string(),
            &format!("/suite:test-{app}"),
        );
    }
    let gateway = cluster.json(&format!("-n kgents get pod {}", pods[0]));
    assert_eq!(gateway["spec"]["terminationGracePeriodSeconds"], 40);
    cluster.in_force("kgents", "policy/refunds");
    let address =
        cluster.kubectl("-n kgents get service kgents-gateway -o jsonpath={.spec.clusterIP}");
    let client = Client::new(&format!("http://{address}:80"), Some(token));
    eventually(|| call_each(&client, 1));
    eventually(|| {
        let status = cluster.try_kgents(&["status"])?;
        let domain = "kgents.svc.cluster.local";
        has(&status, "spinkube at ")?;
        let mut deciders = APPS.iter().skip(1);
        deciders
            .try_for_each(|name| has(&status, &format!("http://kgents-{name}.{domain} (sha256:")))
    });

    assert_has(refund(&client, 900).send().text(), "may not call the tool");
    let held = refund(&client, 300);
    let held = thread::spawn(move || send(held, "refunded"));
    let id = eventually(|| {
        let listed = cluster.try_kgents(&["approvals", "list", "--output", "json"])?;
        let listed: Value = serde_json::from_str(&listed).unwrap();
        let id = listed["approvals"][0]["id"].as_str();
        id.map(str::to_owned).ok_or(listed.to_string())
    });
    assert!(!held.is_finished());
    cluster.kgents(&["approvals", "approve", &id]);
    held.join().unwrap().unwrap();

    let is_done = AtomicBool::new(false);
    let results = thread::scope(|threads| {
        let calling = threads.spawn(|| {
            let numbers = (2..).take_while(|_| !is_done.load(Ordering::Relaxed));
            numbers
                .map(|number| call_each(&client, number))
                .collect::<Vec<_>>()
        });
        let deleted = threads.spawn(|| {
            cluster.kubectl(&format!("-n kgents delete pods {}", pods.join(" ")));
            two_pods_each(cluster)
        });
        let deleted = deleted.join();
        is_done.store(true, Ordering::Relaxed);
        deleted.unwrap();
        calling.join().unwrap()
    });
    let failures: Vec<_> = results.iter().filter(|result| result.is_err()).collect();
    assert!(
        results.len() > 10 && failures.is_empty(),
        "{failures:?} of {}",
        results.len()
    );
    println!(
        "spinkube: {} calls while one pod of each SpinApp was replaced",
        4 * results.len()
    );
    cluster.kubectl("-n kgents delete policy refunds");
}
