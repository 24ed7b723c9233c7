//! A stopping leader hands over first, and then finishes its calls.

mod cases;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use kgents_tests::http::message;
use kgents_tests::mixed::assert_nothing_lost;
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Client, Mesh, Sidecar, until};
use serde_json::json;

use super::in_flight::{HELD_TOKENS, hold};
use super::{REFUNDED, Replicas, settled_use};
use crate::database::{arrivals, leads, occurrences};
use crate::governance::assert_has;

/// A test fails if anything waits for one of these timeouts.
const PATIENT: &str = "drain_timeout: 1h\napprovals: { wait: 30m }\n";

/// Sends SIGTERM to the leader, and moves its successor to the front of the standbys.
fn hand_over(replicas: &mut Replicas) {
    replicas.leader.terminate();
    let elected = until("a new leader", || replicas.standbys.iter().position(leads));
    replicas.standbys.swap(0, elected);
}

#[track_caller]
fn assert_exits(replica: &mut Mesh) {
    until("a replica to exit", || {
        (!replica.is_running()).then_some(())
    });
    assert!(replica.ended().success(), "{}", replica.log());
}

#[track_caller]
fn assert_recorded_once(leader: &Mesh, events: &[String]) {
    let trail = leader.trail();
    for event in events {
        assert_eq!(occurrences(&trail, event), 1, "{event}");
    }
}

#[test]
#[ignore = "slow"]
fn a_new_leader_serves_while_the_calls_of_the_former_one_go_on() {
    let Some(mut replicas) = Replicas::with(PATIENT, cases::POLICY) else {
        return;
    };
    let begun = cases::ALL.map(|(name, begin)| (name, begin(&replicas)));
    hand_over(&mut replicas);
    let params = json!({ "name": "shop__refund", "arguments": { "amount": 5 } });
    for replica in replicas.all() {
        let request = replicas.ada(replica).mcp("/mcp", "tools/call", &params);
        assert_has(request.send().text(), REFUNDED);
    }
    assert_eq!(replicas.leader.page("/readyz").status, 503);

    let mut failed = Vec::new();
    for (name, end) in begun {
        if catch_unwind(AssertUnwindSafe(|| end(&replicas, &replicas.standbys[0]))).is_err() {
            failed.push(name);
        }
    }
    assert!(failed.is_empty(), "these cases failed: {failed:?}");
    assert_exits(&mut replicas.leader);
    let leader = &replicas.standbys[0];
    settled_use(leader, "mesh");
    assert_nothing_lost(leader);
    leader.verified();
}

#[test]
#[ignore = "slow"]
fn a_former_leader_and_a_stopping_standby_serve_metrics_until_their_calls_end() {
    let Some(mut replicas) = Replicas::with(PATIENT, "") else {
        return;
    };
    let on_leader = hold(&replicas.ada(&replicas.leader), &replicas.agent);
    hand_over(&mut replicas);
    let standby = &replicas.standbys[1];
    let on_standby = hold(&replicas.ada(standby), &replicas.agent);
    standby.terminate();
    until("the standby to stop listening", || {
        let probe = standby.anonymous_client().request("GET", "/healthz");
        probe.try_send().err()
    });
    for replica in [&replicas.leader, standby] {
        let admin = Client::new(replica.admin_url(), None);
        let metrics = admin.get("/metrics").text();
        assert_has(&metrics, "\nkgents_leader 0");
        assert!(!metrics.contains("kgents_status_"), "{metrics}");
        assert_eq!(admin.get("/readyz").status, 503);
    }
    for call in [on_leader, on_standby] {
        replicas.agent.release();
        call.join().unwrap().unwrap();
    }
    assert_exits(&mut replicas.leader);
    assert_exits(&mut replicas.standbys[1]);
}

#[test]
#[ignore = "slow"]
fn calls_outlast_two_handovers_and_the_stop_of_all_replicas() {
    let Some(mut replicas) = Replicas::with(PATIENT, "") else {
        return;
    };
    let token = replicas.leader.token(&["--agent", "planner"]);
    let planner = |replica: &Mesh| Client::new(replica.url(), Some(&token));
    let on_first = hold(&planner(&replicas.leader), &replicas.agent);
    hand_over(&mut replicas);
    let agent = &replicas.agent;
    let first = &mut replicas.leader;
    let [second, third] = &mut replicas.standbys;
    let calls = [on_first, hold(&planner(second), agent)];
    second.terminate();
    until("the third replica to lead", || leads(third).then_some(()));
    calls.iter().for_each(|_| agent.release());
    let mut events = Vec::from(calls.map(|call| call.join().unwrap().unwrap()));
    assert_eq!(settled_use(third, "planner"), 2 * HELD_TOKENS);
    for replica in [&mut *first, &mut *second] {
        assert_exits(replica);
        replica.up();
    }

    // The agent answers in this order, so the leader has no call left while the standbys drain.
    let all = [&*third, &*first, &*second];
    let calls = all.map(|replica| hold(&planner(replica), agent));
    all.into_iter().rev().for_each(Mesh::terminate);
    for standby in &all[1..] {
        until("a standby to stop listening", || {
            let probe = standby.anonymous_client().request("GET", "/healthz");
            probe.try_send().err()
        });
    }
    for call in calls {
        agent.release();
        events.push(call.join().unwrap().unwrap());
    }
    [&mut *first, second, third]
        .into_iter()
        .for_each(assert_exits);
    first.up();
    until("the restarted replica to lead", || {
        leads(first).then_some(())
    });
    assert_eq!(settled_use(first, "planner"), 5 * HELD_TOKENS);
    assert_eq!(arrivals(agent, "hold"), 5);
    assert_recorded_once(first, &events);
    assert_nothing_lost(first);
    first.verified();
}

#[test]
#[ignore = "slow"]
fn a_capped_chain_outlasts_a_leader_that_never_hears_of_its_call() {
    const CLERK: &str = "/agents/clerk";
    let Some(mut replicas) = Replicas::with(PATIENT, "") else {
        return;
    };
    let [manager, _clerk] = ["manager", "clerk"].map(|name| Relay::join(&replicas.leader, name));
    let token = replicas.leader.token(&["--agent", "manager"]);
    let ada = replicas.ada(&replicas.leader);
    let capped = ada.with("x-kgents-cap", "calls=3");
    let outer = thread::spawn(move || capped.say("/agents/manager", "hold"));
    let baggage = manager.baggage(0);
    assert_eq!(outcome(&manager.client(&baggage).say(CLERK, "one")), "one");

    // As on a busy node, the first leader gets no processor while the second one leads.
    let first = &replicas.leader;
    first.terminate();
    until("the handover", || {
        first.log().contains("handed over").then_some(())
    });
    first.signal("STOP");
    let elected = until("a new leader", || replicas.standbys.iter().position(leads));
    replicas.standbys.swap(0, elected);
    let [second, third] = &replicas.standbys;
    second.terminate();
    until("the third replica to lead", || leads(third).then_some(()));
    first.signal("CONT");

    manager.connect(third.url(), Some(&token));
    let client = manager.client(&baggage);
    let outcomes = ["two", "three"].map(|text| outcome(&client.say(CLERK, text)));
    assert_eq!(outcomes, ["two", "BUDGET_EXHAUSTED"]);
    manager.release();
    assert_eq!(outcome(&outer.join().unwrap()), "released");
    assert_nothing_lost(third);
}

#[test]
#[ignore = "slow"]
fn sidecars_do_not_delay_a_stopping_standby_and_wait_through_an_election() {
    const HELPER: &str = "/agents/helper";
    let yaml = format!("{PATIENT}audit: {{ strict: true }}\n");
    let Some(mut replicas) = Replicas::with(&yaml, "") else {
        return;
    };
    let leader = &mut replicas.leader;
    let [standby, _] = &mut replicas.standbys;
    let helper = Relay::start("helper");
    let flags = [("--server", standby.url())];
    let _callee = Sidecar::join_with(leader, "helper", Some(helper.url()), &flags);
    let caller = Sidecar::join_with(leader, "planner", None, &flags);
    let client = caller.client();
    let wait_until_served = |client: &Client| {
        until("a call to reach the agent", || {
            (outcome(&client.say(HELPER, "hello")) == "hello").then_some(())
        });
    };
    wait_until_served(&client);
    let user = standby.client().with("accept", "*/*");
    let params = json!({ "protocolVersion": "2025-06-18", "capabilities": {} });
    let hello = json!({ "jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params });
    let opened = user.post("/mcp", &hello);
    let user = user.with("mcp-session-id", opened.header("mcp-session-id").unwrap());
    let notifications = user.request("GET", "/mcp").open();
    assert_eq!(
        notifications.header("content-type"),
        Some("text/event-stream")
    );
    standby.terminate();
    assert_exits(standby);
    standby.up();
    wait_until_served(&client);

    // The caller's sidecar has not seen this task, so it must ask for the owner.
    let direct = Client::new(leader.url(), Some(&leader.token(&["--agent", "planner"])));
    wait_until_served(&direct);
    let task = outcome(&direct.say(HELPER, "task"));
    leader.kill();
    let requests = [
        client.rpc_request(HELPER, "SendMessage", &message("strict")),
        client.rpc_request("/agents/echo", "SendMessage", &message("relayed")),
        client.rpc_request(HELPER, "GetTask", &json!({ "id": task })),
    ];
    let waiting = requests.map(|request| thread::spawn(move || request.send()));
    let [strict, relayed, read] = waiting.map(|call| call.join().unwrap());
    assert_eq!(outcome(&strict), "strict", "{}", strict.text());
    assert_eq!(relayed.words(), "relayed");
    assert_eq!(read.json()["result"]["id"], task, "{}", read.text());
    let leader = until("a new leader", || {
        replicas.standbys.iter().find(|it| leads(it))
    });
    let event = strict.header("kgents-event").unwrap();
    leader.event(event);
    assert_eq!(occurrences(&leader.trail(), event), 1);
    leader.verified();
}
