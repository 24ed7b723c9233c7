//! A sidecar's records count for another party only with proof.

use std::collections::BTreeMap;
use std::fs;

use kgents_audit::timestamp;
use kgents_tests::process::free_address;
use kgents_tests::relay::{self, Relay};
use kgents_tests::{Client, Mesh, Setup, Sidecar, until};
use serde_json::{Value, json};

use super::identity::now_ms;
use super::pod::{Pod, outcome};
use crate::delegation::sidecars::pods;
use crate::governance::assert_has;

const ADA: &str = "spiffe://mesh.local/users/ada";
const MINUTE_MS: u64 = 60_000;

fn setup(policies: &str) -> Setup {
    Setup {
        listen: Some(free_address()),
        ..crate::delegation::setup("", policies)
    }
}

fn ada(mesh: &Mesh) -> Client {
    let token = mesh.token(&["--user", "ada", "--group", "sales"]);
    Client::new(mesh.url(), Some(&token))
}

fn say(client: &Client, agent: &str, text: &str) -> String {
    relay::outcome(&client.say(&format!("/agents/{agent}"), text))
}

fn id(agent: &str) -> String {
    format!("spiffe://mesh.local/agents/{agent}")
}

/// The calls in each row of the statistics, once they have `total` calls.
fn calls_by(mesh: &Mesh, dimension: &str, total: u64) -> Value {
    let stats = until(&format!("{total} calls"), || {
        let stats = mesh.json(&["stats", "--by", dimension, "--limit", "5000"]);
        (stats["total"]["calls"].as_u64() >= Some(total)).then_some(stats)
    });
    assert_eq!(stats["total"]["calls"], total, "{stats}");
    let rows = stats["rows"].as_array().unwrap().iter();
    let rows = rows.map(|row| (row[dimension].as_str().unwrap(), &row["calls"]));
    json!(rows.collect::<BTreeMap<_, _>>())
}

/// The events whose original caller is not proven.
fn marked(mesh: &Mesh) -> Vec<Value> {
    let mut events = mesh.trail();
    events.retain(|event| !event["metadata"]["chain"]["unverifiedOrigin"].is_null());
    events
}

/// The hop of a sidecar's only open task, as someone who has taken over the sidecar finds it.
fn stored_hop(sidecar: &Sidecar) -> Value {
    until("the task's chain", || {
        let file = fs::read_dir(sidecar.data().join("chains")).ok()?.next()?;
        let stored: Value = serde_json::from_slice(&fs::read(file.ok()?.path()).ok()?).ok()?;
        Some(stored["record"]["hop"].clone())
    })
}

/// The chain of a call for Ada in this request.
fn chain(request: &Value, via: &[&str], seal: &Value) -> Value {
    json!({
        "request": request, "parent": request, "seal": seal, "originGroups": ["sales"],
        "onBehalfOf": { "name": "ada", "svid": ADA, "cluster": "local" },
        "via": via.iter().map(|agent| id(agent)).collect::<Vec<_>>(),
    })
}

/// An allowed call, with these values at these paths of its event.
fn record(event: &str, call: (&str, &str), changes: &[(&str, Value)]) -> Value {
    let mut record = outcome(event, call, "ALLOWED");
    for (path, value) in changes {
        let event = &mut record["outcome"]["event"];
        *path.split('.').fold(event, |object, key| &mut object[key]) = value.clone();
    }
    record
}

#[test]
#[ignore = "slow"]
fn calls_through_sidecars_count_under_their_user_also_after_an_outage() {
    let mut mesh = Mesh::with(setup(""));
    let [(planner, _a), _helper, _payments] = pods(&mesh, ["planner", "helper", "payments"]);
    let ada = ada(&mesh);
    assert_eq!(say(&ada, "planner", "call helper call payments x"), "x");
    assert_eq!(calls_by(&mesh, "user", 3), json!({ "ada": 3 }));

    say(&ada, "planner", "task");
    mesh.kill();
    let for_ada = planner.client(&planner.baggage(1));
    assert_eq!(say(&for_ada, "helper", "call payments x"), "x");
    assert_eq!(say(&planner.client(""), "helper", "call payments x"), "x");
    mesh.up();
    assert_eq!(
        calls_by(&mesh, "user", 8),
        json!({ "ada": 6, "planner": 2 })
    );
    assert_eq!(calls_by(&mesh, "group", 8)["sales"], 6);
    assert_eq!(marked(&mesh), [Value::Null; 0]);
    assert!(!json!(mesh.trail()).to_string().contains("\"seal\""));
}

#[test]
#[ignore = "slow"]
fn a_seal_names_a_user_only_for_its_holder_its_request_and_its_time() {
    let mut mesh = Mesh::with(setup(""));
    let [_planner, (_helper, sidecar), _payments] = pods(&mesh, ["planner", "helper", "payments"]);
    let other = ada(&mesh).say("/agents/payments", "hello");
    say(&ada(&mesh), "planner", "call helper task");
    let hop = stored_hop(&sidecar);
    calls_by(&mesh, "user", 3);
    mesh.restart();

    let cluster = &mesh.event(hop["request"].as_str().unwrap())["spec"]["agent"]["cluster"];
    let mut proven = chain(&hop["request"], &["planner", "helper"], &hop["seal"]);
    proven["onBehalfOf"]["cluster"] = cluster.clone();
    let lie = |name: &str, caller: &str, path: &str, value: Value| {
        let changes = [("metadata.chain", proven.clone()), (path, value)];
        record(name, (caller, "payments"), &changes)
    };
    let at = |ms| json!(timestamp(ms));
    let bob = json!("spiffe://mesh.local/users/bob");
    let other = json!(other.header("kgents-event"));
    let lies = [
        ("metadata.chain.seal", Value::Null),
        ("metadata.chain.request", other),
        ("metadata.chain.onBehalfOf.svid", bob),
        ("metadata.chain.onBehalfOf.cluster", json!("elsewhere")),
        ("metadata.chain.originGroups", json!(["board"])),
        ("metadata.chain.via", json!([id("helper")])),
        ("spec.timestamp", at(now_ms() + 30 * MINUTE_MS)),
        ("spec.timestamp", at(now_ms() - 30 * MINUTE_MS)),
    ];
    let lies = lies.into_iter().enumerate();
    let mut records: Vec<_> = lies
        .map(|(number, (path, value))| lie(&format!("lie-{number}"), "helper", path, value))
        .collect();
    let name = "metadata.chain.onBehalfOf.name";
    records.push(lie("proven", "helper", name, json!("bob")));
    Pod::start(&mesh, "helper").ship(&records);
    let via = json!([id("planner"), id("thief")]);
    let mut thief = Pod::start(&mesh, "thief");
    thief.ship(&[lie("stolen", "thief", "metadata.chain.via", via)]);

    let origin = &mesh.event("proven")["metadata"]["chain"]["onBehalfOf"];
    assert_eq!(origin["name"], "ada");
    assert_eq!(marked(&mesh).len(), 9);
    until("the thief's call", || {
        let stats = mesh.json(&["stats", "--user", "thief"]);
        (stats["total"]["calls"] == 1).then_some(())
    });
    assert_eq!(mesh.json(&["stats", "--user", "ada"])["total"]["calls"], 4);
    assert_eq!(mesh.json(&["stats", "--user", "bob"])["total"]["calls"], 0);
    thief.ship(&[record(
        "claimed",
        ("helper", "thief"),
        &[
            ("spec.agent.name", json!("ada")),
            ("spec.agent.svid", json!(ADA)),
            ("metadata.callerEvent", json!("made-up")),
        ],
    )]);
    assert_eq!(mesh.event("claimed")["spec"]["agent"]["name"], "thief");
    let found = mesh.client().get("/v1/audit/events?caller=ada").text();
    assert_has(&found, r#""name":"proven""#);
    for unproven in ["lie-", "stolen", "claimed"] {
        assert!(!found.contains(unproven), "{unproven}: {found}");
    }
    let tail = mesh.cli(&["audit", "tail", "-n", "50"]).ended(0).stdout;
    let line = tail.lines().find(|line| line.contains("stolen")).unwrap();
    assert!(line.contains("unverified claim to act for ada"), "{line}");
    until("the mark in an export", || {
        let export = mesh.cli(&["audit", "export", "-", "--format", "ocsf"]);
        let rows = export.ended(0).stdout;
        let is_marked = |row: &str| row.contains("stolen") && row.contains("unverifiedOrigin");
        rows.lines().any(is_marked).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn without_a_seal_only_the_agent_that_the_nucleus_called_keeps_its_user() {
    let mesh = Mesh::with(setup(""));
    let [_planner, _payments] = pods(&mesh, ["planner", "payments"]);
    let answer = ada(&mesh).say("/agents/planner", "hello");
    let request = answer.header("kgents-event").unwrap();
    let cluster = &mesh.event(request)["spec"]["agent"]["cluster"];
    for (agent, via) in [
        ("planner", &["planner"][..]),
        ("liar", &["planner", "liar"]),
    ] {
        let mut chain = chain(&json!(request), via, &Value::Null);
        chain["onBehalfOf"]["cluster"] = cluster.clone();
        let record = record(agent, (agent, "payments"), &[("metadata.chain", chain)]);
        Pod::start(&mesh, agent).ship(&[record]);
    }
    assert_eq!(calls_by(&mesh, "user", 3), json!({ "ada": 2, "liar": 1 }));
}

#[test]
#[ignore = "slow"]
fn a_lying_sidecar_changes_no_figure_of_a_user_a_group_or_a_forbidden_agent() {
    let forbid = r#"forbid (principal == Agent::"liar", action == Action::"invoke", resource == Agent::"vault");"#;
    let mesh = Mesh::with(setup(forbid));
    let _planner = pods(&mesh, ["planner"]);
    let _agents = ["vault", "liar"].map(|name| Relay::join(&mesh, name));
    let answer = ada(&mesh).say("/agents/planner", "hello");
    let request = answer.header("kgents-event").unwrap();
    let unproven = (
        "metadata.chain",
        chain(&json!(request), &["liar"], &Value::Null),
    );
    let joining = (
        "metadata.chain",
        json!({ "request": request, "parent": request }),
    );
    let user = (
        "spec.agent",
        json!({ "name": "ada", "svid": ADA, "cluster": "local" }),
    );
    let groups = [
        ("metadata.groups", json!(["sales"])),
        ("metadata.groupCount", json!(1)),
    ];
    let relayed = [joining.clone(), ("spec.decision.policy", json!("nucleus"))];
    let failed = [
        ("spec.decision.outcome", json!("FAILED")),
        ("spec.decision.reason", json!("UNREACHABLE")),
    ];
    let repeating = ("metadata.callerEvent", json!(request));
    let abroad = ("spec.processing.to_cluster", json!("elsewhere"));
    let mut liar = Pod::start(&mesh, "liar");
    liar.ship(&[
        record("user", ("liar", "liar"), &[user]),
        record("groups", ("liar", "liar"), &groups),
        record("joining", ("liar", "liar"), &[joining]),
        record("repeating", ("liar", "liar"), &[repeating]),
        record("abroad", ("liar", "liar"), &[abroad]),
        record("delegated", ("liar", "vault"), &[unproven]),
        record("relayed", ("liar", "vault"), &relayed),
        record("failed", ("liar", "vault"), &failed),
        record(request, ("liar", "planner"), &[]),
        json!({ "intent": { "event": "intent", "timestamp_ms": now_ms(), "svid": ADA, "action": "INVOKE", "target": "liar" } }),
    ]);

    assert_eq!(calls_by(&mesh, "user", 9), json!({ "ada": 1, "liar": 8 }));
    assert_eq!(
        calls_by(&mesh, "group", 9),
        json!({ "sales": 1, "(none)": 8 })
    );
    let agents = json!({ "planner": 1, "liar": 5, "(unverified)": 3 });
    assert_eq!(calls_by(&mesh, "agent", 9), agents);
    assert_eq!(mesh.json(&["audit", "tree", request])["callCount"], 1);
    assert_eq!(
        mesh.event("user")["metadata"]["chain"]["unverifiedOrigin"],
        ADA
    );
    assert!(mesh.event("abroad")["spec"]["processing"]["to_cluster"].is_null());
    assert_eq!(mesh.verified()["unknown"], 0);
}

#[test]
#[ignore = "slow"]
fn a_callee_without_a_receipt_cannot_take_the_place_of_another_agents_call() {
    let mesh = Mesh::with(setup(""));
    let _agents = ["shop", "liar"].map(|name| Relay::join(&mesh, name));
    let known = ("metadata.callerEvent", json!("real"));
    Pod::start(&mesh, "liar").ship(&[record("fake", ("planner", "liar"), &[known])]);
    Pod::start(&mesh, "planner").ship(&[record("real", ("planner", "shop"), &[])]);
    let callers = json!({ "planner": 1, "(unverified)": 1 });
    assert_eq!(calls_by(&mesh, "caller", 2), callers);
    let tail = mesh.cli(&["audit", "tail"]).ended(0).stdout;
    assert!(tail.contains("unverified caller"), "{tail}");
}

#[test]
#[ignore = "slow"]
fn a_call_that_one_replica_refused_and_another_served_has_a_verified_caller_at_both() {
    let mesh = Mesh::with(setup(""));
    let _shop = Relay::join(&mesh, "shop");
    let receipt = json!(Pod::start(&mesh, "planner").receipt("shop", now_ms()));
    let served = |event, outcome: &str| {
        let changes = [
            ("metadata.callerEvent", receipt.clone()),
            ("spec.decision.outcome", json!(outcome)),
        ];
        record(event, ("planner", "shop"), &changes)
    };
    let records = [
        ("refused", "FAILED"),
        ("served", "ALLOWED"),
        ("again", "ALLOWED"),
    ];
    Pod::start(&mesh, "shop").ship(&records.map(|(event, outcome)| served(event, outcome)));
    let is_unverified = |(event, _)| mesh.event(event)["metadata"]["callerUnverified"] == true;
    assert_eq!(records.map(is_unverified), [false, false, true]);
}

#[test]
#[ignore = "slow"]
fn made_up_users_targets_and_tools_leave_room_for_the_names_of_others() {
    let mesh = Mesh::with(setup(""));
    let _shop = Relay::join(&mesh, "shop");
    let mut liar = Pod::start(&mesh, "liar");
    // Each kind of name would take more than half of the day's room.
    let made_up = |number: u64| {
        let name = format!("{number:0480}");
        let mut chain = chain(&json!("first"), &["liar"], &Value::Null);
        chain["onBehalfOf"]["svid"] = json!(format!("spiffe://mesh.local/users/{name}"));
        let changes = [
            ("metadata.chain", chain),
            ("spec.action.tool", json!(format!("t{name}"))),
        ];
        record(&format!("made-up-{number}"), ("liar", &name), &changes)
    };
    for batch in 0..8 {
        liar.ship(&Vec::from_iter(
            (batch * 500..(batch + 1) * 500).map(made_up),
        ));
    }
    assert_eq!(say(&ada(&mesh), "shop", "hello"), "hello");
    assert_eq!(
        calls_by(&mesh, "user", 4001),
        json!({ "ada": 1, "liar": 4000 })
    );
    assert_eq!(calls_by(&mesh, "agent", 4001)["shop"], 1);
}

mod replicas {
    use kgents_tests::Postgres;

    use super::*;
    use crate::database::standbys::interactions;

    #[test]
    #[ignore = "slow"]
    fn a_standby_seals_the_calls_that_it_delivers() {
        let Some(database) = Postgres::start() else {
            return;
        };
        let [leader, standby] = [(); 2].map(|()| {
            Mesh::with(Setup {
                args: database.arguments(&database.url()),
                ..setup("")
            })
        });
        let _pods = pods(&leader, ["planner", "helper", "payments"]);
        let ada = Client::new(standby.url(), Some(&leader.token(&["--user", "ada"])));
        let before = interactions(&standby);
        let mut calls = 0;
        until("the standby to serve a call", || {
            assert_eq!(say(&ada, "planner", "call helper call payments x"), "x");
            calls += 3;
            (interactions(&standby) > before).then_some(())
        });
        assert_eq!(calls_by(&leader, "user", calls), json!({ "ada": calls }));
        assert_eq!(marked(&leader), [Value::Null; 0]);
    }

    #[test]
    #[ignore = "slow"]
    fn the_calls_of_a_sidecar_of_the_previous_release_count_under_their_user() {
        let Some(previous) = kgents_tests::previous_release() else {
            return;
        };
        // The old sidecar may be unable to load a reflex, and would then relay its calls.
        let mut setup = setup("");
        setup.yaml += "reflexes: { shipped: [] }\n";
        let mesh = Mesh::with(setup);
        let [(planner, mut old), _helper, _payments] =
            pods(&mesh, ["planner", "helper", "payments"]);
        old.stop();
        old.release = Some(previous);
        old.up();
        planner.connect(old.url(), None);
        let bob = mesh.client_of("bob");
        let mut calls_of_bob = 0;
        until("the sidecar", || {
            calls_of_bob += 1;
            (say(&bob, "planner", "x") == "x").then_some(())
        });
        assert_eq!(
            say(&ada(&mesh), "planner", "call helper call payments x"),
            "x"
        );
        assert_eq!(
            calls_by(&mesh, "user", calls_of_bob + 3),
            json!({ "ada": 3, "bob": calls_of_bob })
        );
        assert!(!json!(mesh.trail()).to_string().contains("RECORD_REJECTED"));
    }
}
