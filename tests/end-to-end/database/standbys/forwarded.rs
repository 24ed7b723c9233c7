//! The requests that need the leader.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use kgents_tests::http::{Request, message};
use kgents_tests::{Answer, Client, until};
use serde_json::json;

use super::{BODY_BYTES_MAX, REFUNDED, Replicas, SHOP, interactions};
use crate::database::{PARROT, arrivals};
use crate::governance::assert_has;

/// A call of `busy` sets a limit for all callers of `by-env`.
const LIMIT: &str = "
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: slow }
spec:
  trigger: { request: { from: busy } }
  then: [{ limit: { agent: by-env, rate: 5/h, for: 1h } }]
";

#[test]
#[ignore = "slow"]
fn what_needs_the_leader_works_through_a_standby_and_is_audited_once() {
    let Some(replicas) = Replicas::start() else {
        return;
    };
    // It is compiled during the other checks.
    replicas.leader.write("reflexes/slow.yaml", LIMIT);
    replicas.check(&[
        ("built-in agents", built_in_agents_answer),
        ("sessions", an_mcp_session_continues_through_any_replica),
        ("approvals", a_held_call_runs_once_it_is_approved),
        ("pheromones", a_pheromone_is_withdrawn),
        ("subjects", a_data_subject_is_recorded),
        ("tasks", tasks_are_listed_and_get_push_configs),
        ("pages", the_console_and_the_body_limit_apply),
        ("link", the_path_of_standbys_needs_their_key),
        ("rate limits", all_replicas_share_a_rate_limit),
    ]);
}

/// Sends a request to a standby. No standby may count it, and its trace must have these events.
#[track_caller]
fn forwarded(replicas: &Replicas, request: Request, events: &[&str]) -> Answer {
    static SENT: AtomicU64 = AtomicU64::new(1);
    let trace_id = format!("{:032x}", SENT.fetch_add(1, SeqCst));
    let counts = || replicas.standbys.each_ref().map(interactions);
    let before = counts();
    let parent = format!("00-{trace_id}-0000000000000001-00");
    let answer = request.header("traceparent", &parent).send();
    assert_eq!(counts(), before, "a standby served {}", answer.text());
    let trail = replicas.leader.trail();
    let recorded: Vec<&str> = trail
        .iter()
        .filter(|event| event["spec"]["trace"]["trace_id"] == trace_id)
        .map(|event| event["spec"]["action"]["type"].as_str().unwrap())
        .collect();
    assert_eq!(recorded, events, "{}", answer.text());
    answer
}

fn say(client: &Client, path: &str, text: &str) -> Request {
    client.rpc_request(path, "SendMessage", &message(text))
}

fn built_in_agents_answer(replicas: &Replicas) {
    let client = replicas.ada(&replicas.standbys[0]);
    for (path, text) in [("/agents/echo", "hello"), ("/", "@echo hello")] {
        let answer = forwarded(replicas, say(&client, path, text), &["INVOKE"]);
        assert_eq!(answer.words(), text);
        assert_eq!(answer.header("kgents-agent"), Some("echo"));
    }
}

fn an_mcp_session_continues_through_any_replica(replicas: &Replicas) {
    let [first, second] = replicas.standbys.each_ref().map(|standby| {
        let client = replicas.ada(standby);
        client.with("accept", "application/json, text/event-stream")
    });
    let hello = json!({ "protocolVersion": "2025-06-18", "capabilities": {},
        "clientInfo": { "name": "test", "version": "1" } });
    let request = first.rpc_request(SHOP, "initialize", &hello);
    let opened = forwarded(replicas, request.without("a2a-version"), &["DESCRIBE"]);
    let params = json!({ "name": "refund", "arguments": { "amount": 5 } });
    let request = second
        .rpc_request(SHOP, "tools/call", &params)
        .without("a2a-version")
        .header("mcp-session-id", opened.header("mcp-session-id").unwrap());
    assert_has(forwarded(replicas, request, &["INVOKE"]).text(), REFUNDED);
}

fn a_held_call_runs_once_it_is_approved(replicas: &Replicas) {
    let [first, second] = &replicas.standbys;
    let request = say(&first.client_of("intern"), PARROT, "supervised");
    let held = forwarded(replicas, request, &["HOLD_CALL"]).json();
    let task = held["result"]["task"]["id"].as_str().unwrap();
    assert_eq!(arrivals(&replicas.agent, "supervised"), 0);
    let id = task.strip_prefix("kgents-").unwrap();
    let path = format!("/v1/approvals/{id}/approve");
    let request = second.client().request("POST", &path).json(&json!({}));
    assert_eq!(forwarded(replicas, request, &["APPROVE"]).status, 200);
    let intern = second.client_of("intern");
    until("the approved call to end", || {
        let read = intern.rpc(PARROT, "GetTask", &json!({ "id": task })).text();
        read.contains("TASK_STATE_COMPLETED").then_some(())
    });
    assert_eq!(arrivals(&replicas.agent, "supervised"), 1);
}

fn a_pheromone_is_withdrawn(replicas: &Replicas) {
    let [first, second] = replicas.standbys.each_ref().map(|standby| standby.client());
    let draft = json!({ "type": "STATE", "target": "parrot" });
    let request = first.request("POST", "/v1/pheromones").json(&draft);
    let emitted = forwarded(replicas, request, &["EMIT"]).json();
    let path = format!("/v1/pheromones/{}", emitted["id"].as_str().unwrap());
    let request = second.request("DELETE", &path);
    assert_eq!(forwarded(replicas, request, &["WITHDRAW"]).status, 200);
    assert_eq!(
        first.get("/v1/pheromones?type=STATE").json()["pheromones"],
        json!([])
    );
}

fn a_data_subject_is_recorded(replicas: &Replicas) {
    let standby = &replicas.standbys[0];
    let client = replicas.ada(standby).with("x-kgents-subject", "customer-7");
    let answer = forwarded(replicas, say(&client, PARROT, "personal"), &["INVOKE"]);
    assert_eq!(answer.words(), "personal");
    assert_eq!(arrivals(&replicas.agent, "personal"), 1);
    let found = standby.client().get("/v1/audit/events?subject=customer-7");
    assert_has(found.text(), answer.header("kgents-event").unwrap());
}

fn tasks_are_listed_and_get_push_configs(replicas: &Replicas) {
    let [first, second] = replicas.standbys.each_ref().map(|it| replicas.ada(it));
    let begun = first.say(PARROT, "begin").json();
    let task = begun["result"]["task"]["id"].as_str().unwrap();
    let request = second.rpc_request("/", "ListTasks", &json!({}));
    assert_has(forwarded(replicas, request, &["LIST_TASKS"]).text(), task);
    let url = format!("http://{}/hook", replicas.agent.address());
    let config = json!({ "taskId": task, "url": url });
    let request = second.rpc_request(PARROT, "CreateTaskPushNotificationConfig", &config);
    assert_has(forwarded(replicas, request, &["PUSH_CONFIG"]).text(), &url);
    let path = format!("/tasks/{task}/pushNotificationConfigs");
    assert_has(first.rest("GET", &path, None).text(), &url);
}

fn the_console_and_the_body_limit_apply(replicas: &Replicas) {
    let standby = &replicas.standbys[0];
    let request = standby.anonymous_client().request("GET", "/ui/");
    let page = forwarded(replicas, request, &[]);
    assert_eq!(page.status, 200);
    assert_eq!(page.text(), replicas.leader.page("/ui/").text());
    let request = say(&replicas.ada(standby), PARROT, &"x".repeat(BODY_BYTES_MAX));
    let refusal = forwarded(replicas, request, &[]).refusal();
    assert_eq!(refusal.status, 413);
    assert_eq!(refusal.reason, "REQUEST_TOO_LARGE");
}

fn the_path_of_standbys_needs_their_key(replicas: &Replicas) {
    let operator = replicas.leader.token(&[]);
    for replica in replicas.all() {
        let client = Client::new(replica.url(), Some(&operator));
        let request = client.request("POST", "/v1/sidecar/standby");
        let with_wrong_key = request.clone().header("kgents-standby-key", "00");
        for answer in [request.send(), with_wrong_key.send()] {
            assert_eq!(answer.status, 403, "{}", answer.text());
            assert_has(answer.text(), "for the mesh's replicas");
        }
    }
}

fn all_replicas_share_a_rate_limit(replicas: &Replicas) {
    const LIMITED: &str = "/agents/by-env";
    let operator = replicas.leader.client();
    until("the reflex to run", || {
        (operator.get("/v1/reflexes/slow").json()["state"] == "running").then_some(())
    });
    let token = replicas.leader.token(&["--agent", "busy"]);
    let clients = replicas
        .all()
        .map(|replica| Client::new(replica.url(), Some(&token)));
    for (index, client) in clients.iter().cycle().take(8).enumerate() {
        let answer = forwarded(replicas, say(client, LIMITED, "limited"), &["INVOKE"]);
        match index {
            0..5 => assert_eq!(answer.words(), "limited"),
            _ => assert_eq!(answer.refusal().reason, "RATE_LIMITED"),
        }
    }
    // The limit also binds a caller whose calls do not trigger the reflex.
    for replica in replicas.all() {
        let answer = replicas.ada(replica).say(LIMITED, "limited");
        assert_eq!(answer.refusal().reason, "RATE_LIMITED");
    }
    assert_eq!(arrivals(&replicas.agent, "limited"), 5);
}
