//! Calls between clusters, and the restrictions on a member cluster.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use kgents_replication::gossip::Message;
use kgents_tests::http::message;
use kgents_tests::{Agent, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::{agent_of, answered, cluster, federation, join, until_gone, until_health, until_peer};
use crate::servers::Server;
use crate::sidecars::identity::{authorities, now_ms, post_bytes, svid};

fn with_parrot() -> (Mesh, Mesh, Agent) {
    let [us, eu] = federation(["us", "eu"]);
    let agent = Agent::start();
    eu.cli(&["agents", "add", &agent.card_url()]).ended(0);
    until_health(&us, "parrot--eu", "healthy");
    (us, eu, agent)
}

fn spent(mesh: &Mesh) -> Value {
    let balance = mesh.json(&["call", "b-gent", "balance"]).to_string();
    let (_, rest) = balance
        .split_once("\"spent\":")
        .unwrap_or_else(|| panic!("{balance}"));
    rest.split([',', '}']).next().unwrap().parse().unwrap()
}

#[test]
fn a_remote_call_keeps_its_caller_charges_one_budget_and_is_traced_in_both_clusters() {
    let _folder = kgents_tests::keep_state_in_folder();
    let (us, eu, agent) = with_parrot();
    let answer = answered(us.client().say("/agents/parrot--eu", "use 70"));
    assert_eq!(
        (
            answer.header("kgents-agent"),
            answer.header("kgents-cluster")
        ),
        (Some("parrot--eu"), Some("eu"))
    );
    let local_event = us.event(answer.header("kgents-event").unwrap());
    let trace = &local_event["spec"]["trace"]["trace_id"];
    let remote_event = eu
        .trail()
        .into_iter()
        .find(|event| event["spec"]["trace"]["trace_id"] == *trace)
        .unwrap();
    assert_eq!(
        remote_event["spec"]["agent"],
        json!({ "name": "tester", "svid": "spiffe://us.example/users/tester", "cluster": "us" })
    );
    assert_eq!(remote_event["spec"]["decision"]["policy"], "visitors");
    assert!(
        agent
            .last_seen()
            .header("traceparent")
            .contains(trace.as_str().unwrap())
    );
    let other = eu.data().display().to_string();
    let report = |extra_args: &[&str]| {
        us.json(
            &[
                &[
                    "compliance",
                    "report",
                    "--start",
                    "2025-01-01",
                    "--end",
                    "9000-01-01",
                ],
                extra_args,
            ]
            .concat(),
        )
    };
    until("both events to be signed", || {
        (us.json(&[
            "audit",
            "search",
            "--trail",
            &other,
            "--trace",
            trace.as_str().unwrap(),
        ])["matches"]
            == 2)
            .then_some(())
    });
    assert!(report(&[])["warnings"].to_string().contains("not included"));
    assert_eq!(
        [report(&[]), report(&["--trail", &other])]
            .map(|figures| figures["interactions"]["cross_cluster"].clone()),
        [1, 1]
    );
    assert_eq!((spent(&us), spent(&eu)), (json!(70), json!(0)));
    assert!(
        !agent_of(&us, "parrot--eu")
            .unwrap()
            .to_string()
            .contains(&agent.address())
    );
}

#[test]
fn both_clusters_apply_their_policies() {
    let (us, eu, agent) = with_parrot();
    let reason = |user: &str| {
        us.client_of(user)
            .say("/agents/parrot--eu", "hello")
            .refusal()
            .reason
    };
    let seen = agent
        .seen()
        .iter()
        .filter(|seen| seen.text().contains("hello"))
        .count();
    assert_eq!(reason("ada"), "UNKNOWN_AGENT");
    us.write(
        "policies/ada.cedar",
        r#"permit (principal == User::"ada", action, resource);"#,
    );
    // The same user name in another cluster is a different principal.
    eu.write(
        "policies/ada.cedar",
        r#"permit (principal == User::"ada", action, resource);"#,
    );
    until("the other cluster's denial", || {
        (reason("ada") == "DENIED").then_some(())
    });
    assert_eq!(
        agent
            .seen()
            .iter()
            .filter(|seen| seen.text().contains("hello"))
            .count(),
        seen
    );
    eu.write("policies/region.cedar", r#"permit (principal in Group::"cluster.us", action in Action::"use", resource) when { principal has region && principal.region == "us-1" };"#);
    until("an answer", || {
        us.client_of("ada")
            .say("/agents/parrot--eu", "hello")
            .json()
            .get("result")
            .cloned()
    });

    eu.write(
        "policies/none.cedar",
        r#"forbid (principal, action == Action::"export", resource);"#,
    );
    until_gone(&us, "parrot--eu");
}

#[test]
fn streams_tasks_mcp_and_sidecars_reach_another_cluster() {
    let (us, eu, agent) = with_parrot();
    let client = us.client();
    let mut stream = client
        .rpc_request(
            "/agents/parrot--eu",
            "SendStreamingMessage",
            &message("stream"),
        )
        .open();
    let get = json!({ "id": stream.event().unwrap()["result"]["task"]["id"] });
    (0..3).for_each(|_| agent.release());
    assert!(std::iter::from_fn(|| stream.event()).count() > 0);
    answered(client.rpc("/", "GetTask", &get));
    assert_eq!(
        eu.client()
            .rpc("/agents/parrot", "GetTask", &get)
            .refusal()
            .reason,
        "TASK_NOT_FOUND"
    );

    let server = Server::of("shout");
    eu.cli(&[
        "agents",
        "add",
        "--mcp",
        &format!("http://{}/mcp", server.address),
        "--name",
        "tools",
    ])
    .ended(0);
    let name = until("the tool", || {
        let listed = client.mcp("/mcp", "tools/list", &json!({})).send().text();
        listed
            .split('"')
            .find(|word| word.starts_with("tools--eu") && word.ends_with("shout"))
            .map(str::to_owned)
    });
    let called = client
        .mcp(
            "/mcp",
            "tools/call",
            &json!({ "name": name, "arguments": {} }),
        )
        .send()
        .text();
    assert!(
        called.contains("\"content\"") && !called.contains("\"isError\":true"),
        "{called}"
    );

    for mesh in [&us, &eu] {
        mesh.write(
            "policies/agents.cedar",
            r#"permit (principal is Agent, action in Action::"use", resource);"#,
        );
    }
    let planner = Sidecar::join(&us, "planner", None);
    until("an answer", || {
        planner
            .client()
            .say("/agents/parrot--eu", "hello")
            .json()
            .get("result")
            .cloned()
    });
}

#[test]
fn a_call_loop_is_stopped_after_eight_hops() {
    let (us, _eu, agent) = with_parrot();
    let mut state = "vendor=1".to_owned();
    // The test acts as the agent: it calls again with the trace context that the agent received.
    let traced = us.client().with(
        "traceparent",
        "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    );
    for hops in 1..=8 {
        answered(
            traced
                .clone()
                .with("tracestate", &state)
                .say("/agents/parrot--eu", "again"),
        );
        let seen = agent
            .seen()
            .into_iter()
            .rfind(|seen| seen.text().contains("again"))
            .unwrap();
        state = seen.header("tracestate").to_owned();
        assert_eq!(state, format!("kgents-hops={hops},vendor=1"));
    }
    assert!(
        traced
            .with("tracestate", &state)
            .say("/agents/parrot--eu", "again")
            .text()
            .contains("in a loop")
    );
}

#[test]
fn a_member_that_misbehaves_is_refused_and_named() {
    let [us, mut eu, apac] = federation(["us", "eu", "apac"]);
    let private = Agent::named("private");
    let agent = Agent::start();
    [&private, &agent]
        .into_iter()
        .for_each(|agent| us.add(agent));
    apac.add(&agent);
    until_health(&us, "parrot--apac", "healthy");
    eu.kill();
    let address = us.json(&["federation", "status"])["address"]
        .as_str()
        .unwrap()
        .to_owned();
    let post = |id: &str, path: &str, body: &[u8]| {
        let config = svid(&us, &authorities(&eu), id, now_ms())
            .client("spiffe://us.example/nucleus")
            .unwrap();
        post_bytes(config, &address, &format!("/v1/federation/{path}"), body)
    };
    let as_eu = |path: &str, body: &[u8]| post("spiffe://eu.example/nucleus", path, body);
    let call = |caller: &str, agent: &str| {
        let call = json!({ "target": kgents_types::Target::Agent(agent.to_owned()), "request": { "a2a": ["SendMessage", message("hello")] },
            "context": { "traceparent": "", "propagated": [] }, "headers": [] });
        as_eu(
            "call",
            json!({ "caller": caller, "call": call })
                .to_string()
                .as_bytes(),
        )
    };
    assert!(call("spiffe://eu.example/users/tester", "parrot").contains("hello"));
    // The group `everyone` excludes other clusters.
    assert!(!call("spiffe://eu.example/users/ada", "parrot").contains("hello"));
    for caller in [
        "spiffe://us.example/users/tester",
        "spiffe://apac.example/users/tester",
    ] {
        assert!(call(caller, "parrot").starts_with("HTTP/1.1 403"));
    }
    for agent in ["private", "b-gent", "parrot--apac"] {
        assert!(
            call("spiffe://eu.example/users/tester", agent).starts_with("HTTP/1.1 404"),
            "{agent}"
        );
    }
    assert!(!as_eu("command", b"\"leave\"").starts_with("HTTP/1.1 200"));
    for id in [
        "spiffe://us.example/nucleus",
        "spiffe://apac.example/nucleus",
        "spiffe://eu.example/agents/planner",
    ] {
        assert_eq!(post(id, "command", b"\"leave\""), "", "{id}");
    }
    for reason in ["WRONG_IDENTITY", "NOT_EXPORTED", "CERTIFICATE_UNTRUSTED"] {
        until(reason, || {
            let mut events = us.trail().into_iter();
            events.find(|event| event["spec"]["decision"]["reason"] == reason)
        });
    }

    as_eu("gossip", b"nonsense");
    until_peer(&us, "eu", "problems", "malformed");
    as_eu("gossip", &vec![0; 9 << 20]);
    until_peer(&us, "eu", "problems", "size limit");
    let from_tomorrow = Message::default().encode(now_ms() + 86_400_000);
    as_eu("gossip", &from_tomorrow);
    until_peer(&us, "eu", "problems", "s ahead");
    answered(us.client().say("/agents/parrot--apac", "hello"));
}

/// The whole burst is one write on one connection, so the sender's speed does not matter.
#[test]
fn a_burst_of_messages_from_a_member_is_refused_and_named() {
    const BURST: usize = 300;
    let [us, mut eu] = federation(["us", "eu"]);
    until_peer(&us, "eu", "state", "live");
    eu.kill();
    let status = us.json(&["federation", "status"]);
    let credentials = svid(
        &us,
        &authorities(&eu),
        "spiffe://eu.example/nucleus",
        now_ms(),
    );
    let config = Arc::new(credentials.client("spiffe://us.example/nucleus").unwrap());
    let head = "POST /v1/federation/checkpoint HTTP/1.1\r\nhost: localhost\r\n";
    let burst = format!("{head}\r\n").repeat(BURST) + head + "connection: close\r\n\r\n";

    let session = rustls::ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
    let socket = TcpStream::connect(status["address"].as_str().unwrap()).unwrap();
    let mut stream = rustls::StreamOwned::new(session, socket);
    stream.write_all(burst.as_bytes()).unwrap();
    let mut responses = Vec::new();
    // The server may close without a TLS alert.
    let _ = stream.read_to_end(&mut responses);
    let responses = String::from_utf8_lossy(&responses);
    assert!(responses.contains("HTTP/1.1 429"), "{responses}");
    until_peer(&us, "eu", "problems", "messages in a second");
}

#[test]
fn a_webhook_can_be_added_to_a_task_of_another_cluster() {
    let mut setup = super::setup("us", "");
    setup
        .yaml
        .push_str("notifications: { allow: [loopback] }\n");
    let us = Mesh::with(setup);
    let eu = cluster("eu", "");
    let agent = Agent::start();
    let receiver = Agent::named("receiver");
    eu.add(&agent);
    join(&eu, &us);
    until_health(&us, "parrot--eu", "healthy");
    let client = us.client();
    let path = "/agents/parrot--eu";
    let begun = answered(client.say(path, "begin")).json();
    let task = begun["result"]["task"]["id"].as_str().unwrap();
    let config = json!({ "taskId": task, "url": format!("http://{}/hook", receiver.address()) });
    answered(client.rpc(path, "CreateTaskPushNotificationConfig", &config));
    agent.finish(task);
    until("the notification", || {
        receiver
            .seen()
            .into_iter()
            .find(|seen| seen.text().contains("TASK_STATE_COMPLETED"))
    });
}
