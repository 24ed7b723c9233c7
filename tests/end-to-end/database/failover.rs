//! A leader and a standby, as processes.

use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

use kgents_tests::{Agent, Client, Mesh, Postgres, until};

use super::{SPEND, SetOnDrop, TOKENS, Task, arrivals, call, leads, occurrences, replica, start};
use crate::routing::{Agents, FLIGHTS, HOTELS, turn};

/// What a data folder may hold when the state is in a database.
const LOCAL_FILES: [&str; 19] = [
    ".audit-anchor.json",
    ".configuration",
    ".configuration.json",
    ".last-run.json",
    ".mesh-folder",
    ".mesh-owner.json",
    ".reserve",
    "apps",
    "lock",
    "run.json",
    "state.json",
    "listen-error.txt",
    "vectors.redb",
    "history",
    "reflexes",
    "mcp-sessions",
    "pods.json",
    "sidecars",
    "replaced",
];

/// The value from which Prometheus raises `KgentsLeaderFailed`.
fn failover_seconds(leader: &Mesh) -> u64 {
    let metrics = leader.metrics();
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix("kgents_failover_timestamp_seconds "));
    value.unwrap().parse().unwrap()
}

#[test]
#[ignore = "slow"]
fn a_conversations_agent_survives_a_failover() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let agent = Agent::start();
    let agents = Agents::start();
    let setup = || {
        agents.with(
            replica(&server, &server.url(), 3 * TOKENS),
            &[FLIGHTS, HOTELS],
        )
    };
    let [mut first, second] = start(&agent, setup);
    for (replica, context) in [(&first, "at-leader"), (&second, "at-standby")] {
        for name in ["hotels", "flights"] {
            assert_eq!(turn(&replica.client(), context, name), name);
        }
    }
    first.kill();
    until("the standby to lead", || leads(&second).then_some(()));
    for context in ["at-leader", "at-standby"] {
        assert_eq!(turn(&second.client(), context, "on the ninth"), "flights");
    }
}

#[test]
fn a_standby_takes_over_with_all_state_after_a_kill_and_fails_no_call_in_a_stop() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let agent = Agent::start();
    let [mut first, mut second] = start(&agent, || replica(&server, &server.url(), 3 * TOKENS));
    assert!(leads(&first) && !leads(&second));
    assert_eq!(failover_seconds(&first), 0);
    let token = second.token(&["--agent", "planner"]);
    let planner = |replica: &Mesh| Client::new(replica.url(), Some(&token));
    let key = second.json(&["keys", "create", "--user", "sam"]);
    let task = Task::begin(&first);
    let mut events = Vec::new();
    for replica in [&first, &second] {
        events.push(call(&planner(replica), SPEND).unwrap());
        task.assert_only_its_owner_reads_it(replica);
    }

    assert_eq!(
        second.json(&["sidecars", "list"]),
        first.json(&["sidecars", "list"])
    );
    assert_eq!(second.admin_client().get("/policies").status, 200);
    for (token, status) in [(None, 401), (Some(second.token(&["--user", "eve"])), 403)] {
        let admin = Client::new(second.admin_url(), token.as_deref());
        assert_eq!(admin.get("/servers").status, status);
    }
    let eve = second.client_of("eve");
    call(&eve, "use 1").unwrap();
    let forbid = r#"@id("no-eve") forbid (principal == User::"eve", action, resource);"#;
    second.write("policies/later.cedar", forbid);

    first.kill();
    // The standby holds this call until it leads.
    events.push(call(&planner(&second), SPEND).unwrap());
    assert!(leads(&second));
    let failover = failover_seconds(&second);
    assert_ne!(failover, 0);
    call(&eve, "use 1").expect("a failover applies no file that only the standby has");
    let admin = Client::new(second.admin_url(), None);
    assert_eq!(admin.get("/readyz").status, 200);
    let refused = call(&planner(&second), SPEND).unwrap_err();
    assert!(refused.contains("BUDGET_EXHAUSTED"), "{refused}");
    assert_eq!(arrivals(&agent, SPEND), 3);
    events.push(call(&Client::new(second.url(), key["key"].as_str()), "hello").unwrap());
    task.assert_only_its_owner_reads_it(&second);
    let spent = crate::stats::stats(&second.client(), "user=planner");
    assert_eq!(spent["total"]["agent_tokens"], 3 * TOKENS);
    second.verified();

    first.up();
    assert!(!leads(&first));
    events.extend(stop_under_load(&mut second, &first));
    assert_eq!(
        failover_seconds(&first),
        failover,
        "a handover neither hides a failover nor counts as one"
    );
    first.verified();
    let trail = first.trail();
    for event in &events {
        assert_eq!(occurrences(&trail, event), 1, "{event}");
    }
    for replica in [&first, &second] {
        for entry in fs::read_dir(replica.data()).unwrap() {
            let entry = entry.unwrap();
            let name = entry.file_name().into_string().unwrap();
            let is_empty_folder = fs::read_dir(entry.path()).is_ok_and(|it| it.count() == 0);
            assert!(
                is_empty_folder || LOCAL_FILES.contains(&name.as_str()),
                "{name} is local"
            );
        }
    }
}

/// Stops the leader during calls through the standby, which must all succeed. Returns their events.
fn stop_under_load(leader: &mut Mesh, standby: &Mesh) -> Vec<String> {
    let client = standby.client();
    let results = Mutex::new(Vec::new());
    let is_stopped = AtomicBool::new(false);
    let until_more_calls = || {
        let count = || results.lock().unwrap().len();
        let enough = count() + 3;
        until("more calls", || (count() >= enough).then_some(()));
    };
    thread::scope(|scope| {
        let _stop = SetOnDrop(&is_stopped);
        scope.spawn(|| {
            while !is_stopped.load(SeqCst) {
                let result = call(&client, "use 1");
                results.lock().unwrap().push(result);
            }
        });
        until_more_calls();
        leader.terminate();
        assert!(leader.ended().success());
        until("the standby to lead", || leads(standby).then_some(()));
        until_more_calls();
    });
    let results = results.into_inner().unwrap();
    results.into_iter().map(Result::unwrap).collect()
}

#[test]
#[ignore = "slow"]
fn an_audit_key_that_is_rotated_at_a_standby_signs_after_a_failover() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let agent = Agent::start();
    let [mut first, second] = start(&agent, || replica(&server, &server.url(), TOKENS));
    let key = second.json(&["audit", "rotate-key"])["key"].clone();
    first.stop();
    until("the new leader", || leads(&second).then_some(()));
    let event = until("a call", || call(&second.client(), "hello").ok());
    let prove = ["audit", "prove", &event, "-o", "json"];
    let proof = until("a checkpoint", || {
        Some(second.cli(&prove)).filter(|ran| ran.code == 0)
    });
    assert_eq!(proof.json()["key"], key);
    crate::governance::key_rotation::trusting(&second, &key, &["audit", "verify"]).ended(0);
}
