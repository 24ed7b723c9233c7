//! The tree of a request, and stopping it.

use std::thread;

use kgents_tests::relay::Relay;
use kgents_tests::{Answer, Client, Mesh, Setup, until};
use serde_json::{Value, json};

use super::budgets::with_model;
use super::credentials::card;
use super::credentials::servers::mcp_server;
use super::sidecars::pods;
use super::{say, setup};
use crate::federation;
use crate::governance::assert_has;

fn name_of(answer: &Answer) -> String {
    answer.header("kgents-event").unwrap().to_owned()
}

/// Sends `text` to an agent, and returns the name of the call's event.
fn send(client: &Client, agent: &str, text: &str) -> String {
    name_of(&client.say(&format!("/agents/{agent}"), text))
}

fn tree(mesh: &Mesh, event: &str) -> Value {
    mesh.json(&["audit", "tree", event])
}

/// The calls below `node`, each as `caller>target OUTCOME(calls)`, sorted.
fn outline(node: &Value) -> String {
    let show = |call: &Value| {
        let caller = &call["caller"];
        let target = &call["target"];
        let outcome = &call["outcome"];
        format!("{caller}>{target} {outcome}({})", outline(call)).replace('"', "")
    };
    let mut calls: Vec<_> = node["calls"].as_array().unwrap().iter().map(show).collect();
    calls.sort();
    calls.join(", ")
}

/// Has `planner` use a model and `payments` through `helper`, for a user who may not pay.
fn check_tree(mesh: &Mesh, planner: &Relay) {
    let first = send(&mesh.client_of("bob"), "planner", "task");
    let acting = planner.client(&planner.baggage(0));
    let second = send(&acting, "helper", "use 7 model m");
    send(&acting, "helper", "call payments paid");
    send(&mesh.client_of("ada"), "planner", "call helper unrelated");
    let whole = until("all events of the request", || {
        let tree = tree(mesh, &first);
        let is_whole = tree["callCount"].as_u64() >= Some(5) && tree["agentTokens"] != 0;
        (is_whole && !outline(&tree).contains("UNKNOWN")).then_some(tree)
    });
    let expected = "bob>planner ALLOWED(planner>helper ALLOWED(helper>model:m ALLOWED()), \
                    planner>helper ALLOWED(helper>payments DENIED()))";
    assert_eq!(outline(&whole), expected);
    let totals = ["callCount", "deniedCount", "tokens", "agentTokens", "cost"];
    let totals = totals.map(|name| &whole[name]);
    assert_eq!(json!(totals), json!([5, 1, 20, 7, 0.03]), "{whole}");
    let calls = whole["calls"][0]["calls"].as_array().unwrap();
    let is_second = |call: &&Value| call["event"] == second;
    let model = &calls.iter().find(is_second).unwrap()["calls"][0];
    let figures = json!([model["kind"], model["tokens"], model["cost"]]);
    assert_eq!(figures, json!(["model", 20, 0.03]));
    for event in [second.as_str(), model["event"].as_str().unwrap()] {
        let same = tree(mesh, event);
        assert_eq!(same["request"], first);
        assert_eq!(outline(&same), expected);
    }
    let text = mesh.cli(&["audit", "tree", &first]).ended(0).stdout;
    for part in ["\n├─ planner → helper", "└─ helper → payments", "1 denied"] {
        assert_has(&text, part);
    }
}

#[test]
fn any_event_gives_the_tree_of_its_request_with_refusals_and_cost() {
    let (mesh, _provider) = with_model("{enforce: true}");
    let agents = ["planner", "helper", "payments"].map(|name| Relay::join(&mesh, name));
    check_tree(&mesh, &agents[0]);
}

#[test]
fn a_call_that_sidecars_recorded_too_is_in_the_tree_once() {
    let (mesh, _provider) = with_model("{enforce: true}");
    let agents = pods(&mesh, ["planner", "helper", "payments"]);
    check_tree(&mesh, &agents[0].0);
}

#[test]
fn a_running_request_has_a_tree_and_can_be_stopped() {
    let mesh = Mesh::with(setup("", ""));
    let [a, _b] = ["a", "b"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada");
    let holding = thread::spawn(move || send(&ada, "a", "hold"));
    let acting = a.client(&a.baggage(0));
    let second = send(&acting, "b", "hello");
    let stopped = mesh.json(&["requests", "stop", &second]);
    assert_eq!(say(&acting, "b", "again"), "DENIED");
    let running = until("the refusal", || {
        Some(tree(&mesh, &second)).filter(|tree| tree["deniedCount"] == 1)
    });
    let expected = "ada>a RUNNING(a>b ALLOWED(), a>b DENIED())";
    assert_eq!(outline(&running), expected);
    assert_eq!(running["stopped"], true);
    a.release();
    assert_eq!(stopped["request"], holding.join().unwrap());
    assert_eq!(say(&acting, "b", "after its call"), "DENIED");
}

#[test]
fn a_stop_refuses_calls_cancels_tasks_and_survives_a_restart() {
    let listen = crate::sidecars::setup("").listen;
    let mut mesh = Mesh::with(Setup {
        listen,
        ..setup("", "")
    });
    let [a, b, _c] = ["a", "b", "c"].map(|name| Relay::join(&mesh, name));
    let requests = [0, 1].map(|_| send(&mesh.client_of("ada"), "a", "task"));
    let second = send(&a.client(&a.baggage(0)), "b", "task");
    let stopped = mesh.json(&["requests", "stop", &second]);
    assert_eq!(stopped, json!({"request": requests[0], "assumed": false}));
    until("the cancellations", || {
        (a.tasks() == ["CANCELED", "WORKING"] && b.tasks() == ["CANCELED"]).then_some(())
    });
    let go_on = |agent: &Relay, index| say(&agent.client(&agent.baggage(index)), "c", "on");
    assert_eq!([go_on(&a, 0), go_on(&a, 1)], ["DENIED", "on"]);
    mesh.restart();
    assert_eq!([go_on(&b, 0), go_on(&a, 1)], ["DENIED", "on"]);
    let path = "/v1/audit/events?action=STOP_REQUEST";
    let recorded = &mesh.client().get(path).json()["events"][0]["spec"];
    assert_eq!(recorded["action"]["target"], requests[0]);
    assert_eq!(recorded["agent"]["name"], "tester");
}

#[test]
fn a_stop_reaches_sidecars() {
    let mesh = Mesh::with(setup("", ""));
    let [(a, _a), (b, _b)] = pods(&mesh, ["a", "b"]);
    let first = send(&mesh.client_of("ada"), "a", "task");
    let acting = a.client(&a.baggage(0));
    send(&acting, "b", "task");
    mesh.cli(&["requests", "stop", &first]).ended(0);
    until("the cancellations", || {
        (a.tasks() == ["CANCELED"] && b.tasks() == ["CANCELED"]).then_some(())
    });
    until("the refusal", || {
        (say(&acting, "b", "on") == "DENIED").then_some(())
    });
}

#[test]
fn a_tree_needs_audit_and_a_stop_of_anothers_request_needs_stop_request() {
    let policy = r#"@id("on-call") permit (principal == User::"sam", action == Action::"stop-request", resource);"#;
    let mesh = Mesh::with(setup("", policy));
    let a = Relay::join(&mesh, "a");
    let [ada, bob, sam] = ["ada", "bob", "sam"].map(|user| mesh.client_of(user));
    let requests = [0, 1].map(|_| send(&ada, "a", "task"));
    let stop = |client: &Client, event: &str| {
        let path = format!("/v1/requests/{event}/stop");
        client.post(&path, &json!({})).status
    };
    let first = requests[0].as_str();
    let unknown = "evt-2025-12-11-143052-b7d9f0a1c2";
    for client in [&bob, &a.client(&a.baggage(0))] {
        assert_eq!([stop(client, first), stop(client, unknown)], [403, 403]);
    }
    for client in [&ada, &sam] {
        let paths = [
            format!("/v1/audit/events/{first}/tree"),
            format!("/v1/audit/calls?events={first}"),
        ];
        assert_eq!(paths.map(|path| client.get(&path).status), [403, 403]);
    }
    assert_eq!(tree(&mesh, first)["stopped"], false);
    assert_eq!([stop(&sam, unknown), stop(&sam, "a-task")], [422, 400]);
    assert_eq!([stop(&ada, first), stop(&sam, &requests[1])], [200, 200]);
    until("the cancellations", || {
        (a.tasks() == ["CANCELED", "CANCELED"]).then_some(())
    });
    let failed = mesh.cli(&["audit", "tree", unknown]).ended(1);
    assert_has(failed.stderr, "found no call");
}

#[test]
fn a_tree_spans_clusters_and_names_those_that_it_cannot_read() {
    let [west, east] = ["west", "east"].map(|name| {
        let mut setup = federation::setup(name, "");
        let agents = r#"permit (principal is Agent, action in Action::"use", resource);"#;
        let file = ("policies/agents.cedar".to_owned(), agents.to_owned());
        setup.files.push(file);
        Mesh::with(setup)
    });
    federation::join(&east, &west);
    let _agents = ["a", "b"].map(|name| Relay::join(&east, name));
    federation::until_health(&west, "a--east", "healthy");
    let first = send(&west.client(), "a--east", "call b hello");
    let partial = tree(&west, &first);
    assert_eq!(outline(&partial), "tester>a--east ALLOWED()");
    assert_eq!(partial["missing"][0]["cluster"], "east");
    let text = west.cli(&["audit", "tree", &first]).ended(0).stdout;
    assert_has(text, "incomplete: cannot read `east`");

    let policy = r#"permit (principal, action == Action::"audit", resource)
        when { principal has spiffe_id && principal.spiffe_id == "spiffe://west.example/users/tester" };"#;
    east.write("policies/audit.cedar", policy);
    let whole = until("the policy", || {
        Some(tree(&west, &first)).filter(|tree| tree["missing"] == json!([]))
    });
    assert_eq!(outline(&whole), "tester>a--east ALLOWED(a>b ALLOWED())");
    let remote = &whole["calls"][0]["calls"][0];
    assert_eq!(remote["cluster"], "east");
    let same = tree(&west, remote["event"].as_str().unwrap());
    assert_eq!(same["request"], first);
    assert_eq!(outline(&same), outline(&whole));
}

#[test]
fn a_tree_has_waits_and_refused_connections_and_a_stop_withdraws_the_approval() {
    let policies = r#"
        @id("held") @approval("money") permit (principal is Agent, action == Action::"invoke", resource == Agent::"payments");"#;
    let mesh = Mesh::with(setup("delegation: {enforce: true}", policies));
    let server = mcp_server();
    let planner = Relay::join(&mesh, "planner");
    let url = format!("{}/mcp", server.url);
    let interface = json!({"url": url, "binding": "MCP"});
    let (path, text) = card("payments", interface, json!("svid"));
    mesh.write(&path, &text);
    until("the server", || {
        (mesh.client().get("/v1/agents/payments").status == 200).then_some(())
    });
    let [of_ada, of_bob] = ["ada", "bob"].map(|it| send(&mesh.client_of(it), "planner", "task"));
    let [ada, bob] = [0, 1].map(|index| planner.client(&planner.baggage(index)));
    let path = "/agents/payments/mcp";

    bob.mcp(path, "tools/list", &json!({})).send();
    let refused = tree(&mesh, &of_bob);
    assert_eq!(outline(&refused["calls"][0]), "planner>payments DENIED()");
    assert_eq!(refused["calls"][0]["calls"][0]["kind"], "tool");

    until("the server's tools", || {
        let list = ada.mcp(path, "tools/list", &json!({})).send();
        list.text().contains("whoami").then_some(())
    });
    let call = json!({"name": "whoami", "arguments": {}});
    let waiting = thread::spawn(move || ada.mcp(path, "tools/call", &call).send());
    until("the wait in the tree", || {
        (outline(&tree(&mesh, &of_ada)["calls"][0]) == "planner>payments HELD()").then_some(())
    });
    let id = mesh.json(&["approvals", "list"])["approvals"][0]["id"].clone();
    mesh.json(&["requests", "stop", &of_ada]);
    waiting.join().unwrap();
    until("the withdrawal", || {
        let approval = mesh.json(&["approvals", "show", id.as_str().unwrap()]);
        (approval["status"] == "cancelled").then_some(())
    });
    let is_call = |it: &kgents_tests::scripted::Received| it.body.contains("tools/call");
    assert!(!server.received().iter().any(is_call));
}
