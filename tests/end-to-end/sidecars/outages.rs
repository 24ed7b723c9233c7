//! Nucleus outages and lost sidecars.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use kgents_tests::{Mesh, Postgres, Setup, until};

use super::{Pair, event_of, setup};

fn until_in_trail(pair: &Pair, events: &[String]) {
    let names = until("every call in the trail", || {
        let names: Vec<String> = pair
            .mesh
            .trail()
            .iter()
            .filter_map(|one| Some(one["metadata"]["name"].as_str()?.to_owned()))
            .collect();
        let known: BTreeSet<&String> = names.iter().collect();
        events
            .iter()
            .all(|event| known.contains(event))
            .then(|| names.clone())
    });
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
}

#[test]
#[ignore = "slow"]
fn calls_continue_for_a_minute_without_the_nucleus_and_are_audited_afterwards() {
    let mut pair = Pair::start("sidecars: { allowance: 3200 }");
    let mut events = vec![event_of(&pair.say("use 5"))];
    pair.mesh.kill();
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(60) {
        events.push(event_of(&pair.say("use 5")));
        sleep(Duration::from_millis(200));
    }
    event_of(&pair.planner.client().say("/", "parrot"));
    assert_eq!(
        pair.planner
            .client()
            .say("/agents/echo", "hello")
            .refusal()
            .reason,
        "UNAVAILABLE"
    );
    let refused = pair.until_refused("use 100", "BUDGET_EXHAUSTED");
    assert!(refused.header("retry-after").is_some());

    pair.mesh.up();
    pair.until_answered();
    until_in_trail(&pair, &events);
    pair.mesh.verified();
}

#[test]
#[ignore = "slow"]
fn a_stopping_pod_ships_its_records_after_a_slow_failover() {
    let mut pair = Pair::start("");
    pair.planner.stop();
    let in_pod = ("KUBERNETES_SERVICE_HOST".to_owned(), "127.0.0.1".to_owned());
    pair.planner.env.push(in_pod);
    pair.planner.up();
    pair.until_answered();
    pair.mesh.kill();
    let event = event_of(&pair.say("hello"));
    pair.planner.terminate();
    // Longer than a sidecar outside a pod waits.
    sleep(Duration::from_secs(15));

    pair.mesh.up();
    assert!(pair.planner.exited().success());
    until_in_trail(&pair, &[event]);
    let listed = pair.mesh.json(&["sidecars", "list", "--all"]);
    let mut sidecars = listed["sidecars"].as_array().unwrap().iter();
    let planner = sidecars.find(|one| one["id"] == pair.planner.id());
    assert_eq!(planner.unwrap()["state"], "stopped");
}

#[test]
#[ignore = "slow"]
fn a_repeated_batch_is_not_acknowledged_while_its_first_write_waits() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let pair = Pair::in_mesh(Mesh::with(Setup {
        args: server.arguments(&server.url()),
        ..setup("")
    }));
    server.set("synchronous_standby_names", "absent");
    server.until_true("select count(*) > 0 from pg_stat_activity where wait_event = 'SyncRep'");
    let event = event_of(&pair.say("hello"));
    until("the first batch to time out", || {
        let log = pair.planner.log();
        log.contains("cannot ship audit records").then_some(())
    });
    // The sidecar repeats the batch at once.
    sleep(Duration::from_secs(2));
    let log = pair.planner.log();
    assert!(!log.contains("can ship audit records again"), "{log}");

    server.set("synchronous_standby_names", "");
    until_in_trail(&pair, &[event]);
    let trail = pair.mesh.trail();
    assert!(
        trail
            .iter()
            .all(|one| one["spec"]["action"]["type"] != "GAP")
    );
}

#[test]
#[ignore = "slow"]
fn an_idle_caller_spends_its_allowance_without_the_nucleus_and_no_more() {
    let mut pair = Pair::start("sidecars: { allowance: 40000 }");
    pair.mesh.kill();
    for _ in 0..20 {
        event_of(&pair.say("use 2000"));
    }
    assert_eq!(pair.say("hello").refusal().reason, "BUDGET_EXHAUSTED");
}

#[test]
#[ignore = "slow"]
fn a_stale_replica_allows_nothing_until_the_nucleus_is_back() {
    let mut pair = Pair::start("sidecars: { max_age: 3s }");
    pair.mesh.kill();
    let refused = pair.until_refused("hello", "UNAVAILABLE");
    assert!(refused.text().contains("max_age"), "{}", refused.text());
    pair.mesh.up();
    pair.until_answered();
}

#[test]
#[ignore = "slow"]
fn with_strict_audit_no_call_is_made_without_the_nucleus() {
    let mut pair = Pair::start("audit: { strict: true }");
    let event = event_of(&pair.say("hello"));
    assert!(
        pair.mesh
            .trail()
            .iter()
            .any(|one| one["metadata"]["name"] == *event)
    );
    pair.mesh.kill();
    let seen = pair.agent.seen().len();
    assert_eq!(pair.say("hello").refusal().reason, "UNAVAILABLE");
    assert_eq!(pair.agent.seen().len(), seen);
}

#[test]
#[ignore = "slow"]
fn a_lost_sidecar_shows_as_a_gap_and_fills_it_if_it_returns() {
    let mut pair = Pair::start("sidecars: { max_age: 8s }");
    pair.mesh.kill();
    let events = [event_of(&pair.say("hello"))];
    pair.planner.kill();
    pair.mesh.up();
    let gap = pair.event_with("/spec/action/type", "GAP");
    assert_eq!(
        gap["spec"]["action"]["target"],
        format!("sidecar:{}", pair.planner.id())
    );
    assert!(
        gap["spec"]["action"]["operation"]
            .as_str()
            .unwrap()
            .contains("25000 leased tokens count as spent"),
        "{gap}"
    );
    pair.event_with("/metadata/callerEvent", &events[0]);

    let gaps = |pair: &Pair| crate::governance::report(&pair.mesh, &[])["audit"]["gaps"].clone();
    until("the gap in a report", || {
        (gaps(&pair).as_u64() > Some(0)).then_some(())
    });

    pair.planner.up();
    until_in_trail(&pair, &events);
    pair.until_answered();
    until("the gap to close", || (gaps(&pair) == 0).then_some(()));
}
