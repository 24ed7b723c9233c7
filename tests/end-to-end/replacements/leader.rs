//! Replacements in a mesh of one process.

use kgents_tests::{Agent, Mesh, until};
use serde_json::{Value, json};

use super::{
    allows, call, components, configure, digest, rows, save, set_key, setup, until_running,
    until_warned,
};
use crate::governance::assert_has;

fn start(agent: &Agent) -> Mesh {
    let mesh = Mesh::with(setup());
    mesh.json(&["agents", "add", &agent.card_url()]);
    mesh
}

/// Waits for this many `DECIDER_CHANGE` events, and returns the diff of the last.
#[track_caller]
fn change(mesh: &Mesh, count: usize) -> String {
    let changes = until("a change of the deciders", || {
        let mut trail = mesh.trail();
        trail.retain(|event| event["spec"]["action"]["type"] == "DECIDER_CHANGE");
        (trail.len() >= count).then_some(trail)
    });
    assert_eq!(changes.len(), count, "{changes:#?}");
    let diff = &changes[count - 1]["spec"]["action"]["diff"];
    diff.as_str().unwrap().to_owned()
}

#[test]
fn a_policy_decider_is_swapped_without_a_restart_and_each_event_names_it() {
    let agent = Agent::start();
    let mut mesh = start(&agent);
    let deciders_of_call = |mesh: &Mesh, user: &str| -> Value {
        let event = mesh.event(call(mesh, user).header("kgents-event").unwrap());
        event["metadata"]["deciders"].clone()
    };
    // This verdict is cached.
    assert!(allows(&mesh, "eve"));
    let built_in = rows(&mesh, "policy")[0]["digest"].clone();
    let built_in = built_in.as_str().unwrap();

    let wasm = components::policy(&mesh);
    let replaced = digest(&wasm);
    configure(&mesh, "policy", &wasm);
    until_running(&mesh, "policy", Some(&wasm));
    assert!(!allows(&mesh, "eve") && allows(&mesh, "ada"));
    for user in ["eve", "ada"] {
        assert_eq!(deciders_of_call(&mesh, user), json!({ "policy": replaced }));
    }
    assert_eq!(
        change(&mesh, 1),
        format!("-policy {built_in}\n+policy {replaced}\n")
    );
    assert_has(mesh.cli(&["status"]).stdout, "deciders/policy.wasm");
    assert!(!mesh.log().contains("restart the mesh"));
    let denied = call(&mesh, "eve");
    let why = mesh.cli(&["why", denied.header("kgents-event").unwrap()]);
    assert_has(why.stdout, &format!("policy {replaced:.19}"));

    mesh.kill();
    mesh.up();
    assert!(!allows(&mesh, "eve"));

    set_key(&mesh, None);
    until_running(&mesh, "policy", None);
    assert!(allows(&mesh, "eve"));
    assert_eq!(deciders_of_call(&mesh, "eve"), Value::Null);
    assert_eq!(
        change(&mesh, 2),
        format!("-policy {replaced}\n+policy {built_in}\n")
    );
}

#[test]
fn a_policy_decider_that_traps_loops_exhausts_its_memory_or_omits_a_verdict_allows_no_call() {
    let agent = Agent::start();
    let mesh = start(&agent);
    let wasm = components::policy(&mesh);
    configure(&mesh, "policy", &wasm);
    until_running(&mesh, "policy", Some(&wasm));
    for (user, code, problem) in [
        ("kim", "decider-trapped", "trapped"),
        ("lee", "decider-deadline", "was stopped after 1000 ms"),
        ("max", "decider-memory", "exceeded its memory limit"),
        ("sue", "decider-contract", "returned an invalid result"),
    ] {
        let answer = mesh.client_of(user).say("/agents/parrot", "forbidden");
        assert_eq!(answer.status, 503, "{}", answer.text());
        let named = "`deciders/policy.wasm`, the replacement of the decider `policy`";
        assert_has(answer.text(), &format!("{named}, failed ({code})"));
        assert_has(
            rows(&mesh, "policy")[0]["problem"].to_string(),
            &format!("`deciders/policy.wasm`: decider `policy` {problem}"),
        );
        assert!(allows(&mesh, "ada"));
    }
    let seen = agent.seen();
    assert!(!seen.iter().any(|call| call.text().contains("forbidden")));
}

#[test]
fn an_unusable_file_is_refused_by_name_and_the_active_decider_stays_also_after_a_restart() {
    let agent = Agent::start();
    let mut mesh = start(&agent);
    let good = components::policy(&mesh);
    configure(&mesh, "policy", &good);
    until_running(&mesh, "policy", Some(&good));
    let wat = |text: &str| wat::parse_str(text).unwrap();
    let importing =
        r#"(component (import "wasi:random/random@0.2.0" (instance (export "get" (func)))))"#;
    for (wasm, problem) in [
        (wat(importing), "imports `wasi:random/random@0.2.0`"),
        (wat("(module)"), "it is a core module"),
        (b"<html>404</html>".to_vec(), "not a WebAssembly component"),
        (Vec::new(), "the file is empty"),
        (good[..good.len() / 2].to_vec(), "unexpected end"),
        (
            components::trapping("health"),
            "it is a component for `health`",
        ),
        (components::trapping("policy"), "decider `policy` trapped"),
        (vec![0; 33 << 20], "larger than the limit"),
    ] {
        save(&mesh, "deciders/policy.wasm", &wasm);
        let row = until_warned(&mesh, "policy", problem);
        assert_has(row["warning"].to_string(), "deciders/policy.wasm");
        assert_eq!(row["digest"], digest(&good));
        assert!(!allows(&mesh, "eve") && allows(&mesh, "ada"));
    }
    std::fs::remove_file(mesh.dir().join("deciders/policy.wasm")).unwrap();
    until_warned(&mesh, "policy", "cannot be read");
    assert_has(mesh.cli(&["check"]).stdout, "deciders/policy.wasm");

    save(
        &mesh,
        "deciders/policy.wasm",
        &components::trapping("policy"),
    );
    mesh.restart();
    assert!(!allows(&mesh, "eve"));
    until_warned(&mesh, "policy", "trapped");
}

#[test]
fn no_mistake_in_mesh_yaml_lifts_a_replacement() {
    let agent = Agent::start();
    let mut mesh = start(&agent);
    let wasm = components::policy(&mesh);
    configure(&mesh, "policy", &wasm);
    until_running(&mesh, "policy", Some(&wasm));
    let good = std::fs::read(mesh.dir().join("mesh.yaml")).unwrap();

    set_key(&mesh, Some("policy: registry.example/acme/policy:latest"));
    let row = until("the mistake", || rows(&mesh, "deciders").pop());
    assert_has(row["warning"].to_string(), "`deciders.policy` is invalid");
    assert!(!allows(&mesh, "eve"));

    set_key(&mesh, Some("health: deciders/policy.wasm"));
    until_warned(&mesh, "policy", "under the key of another decider");
    assert!(rows(&mesh, "deciders").is_empty());
    assert!(!allows(&mesh, "eve"));

    set_key(&mesh, Some("policy: "));
    let row = until("the missing value", || rows(&mesh, "deciders").pop());
    assert_has(row["warning"].to_string(), "`deciders.policy` is invalid");
    assert!(!allows(&mesh, "eve"));

    // As by a failed `render >mesh.yaml`.
    save(&mesh, "mesh.yaml", b"");
    for _ in 0..2 {
        until("the empty file", || {
            let warning = rows(&mesh, "deciders").pop()?["warning"].to_string();
            warning.contains("mesh.yaml is empty").then_some(())
        });
        assert!(!allows(&mesh, "eve"));
        mesh.kill();
        mesh.up();
    }
    save(&mesh, "mesh.yaml", &good);
    until_running(&mesh, "policy", Some(&wasm));
    assert_has(change(&mesh, 1), &digest(&wasm));
}

#[test]
fn a_mesh_does_not_start_with_the_built_in_decider_in_place_of_an_unusable_one() {
    let mesh = Mesh::folders(setup());
    configure(&mesh, "policy", &components::trapping("policy"));
    let refused = mesh.refuses_to_start();
    assert_has(
        refused.stdout + refused.stderr.as_str(),
        "`deciders.policy`: `deciders/policy.wasm`: decider `policy` trapped",
    );
}

#[test]
fn a_router_with_only_its_first_interface_makes_every_decision_and_gets_no_cached_one() {
    let agent = Agent::start();
    let mesh = start(&agent);
    let route = || {
        let mut routed = mesh.cli(&["route", "repeat what I say", "--output", "json"]);
        routed.stdout.push_str(&routed.stderr);
        routed.stdout
    };
    let before = [route(), route()];
    let wasm = components::router();
    configure(&mesh, "router", &wasm);
    until_running(&mesh, "router", Some(&wasm));
    assert_has(route(), "the replacement chooses nobody");
    set_key(&mesh, None);
    until_running(&mesh, "router", None);
    for routed in before.into_iter().chain([route()]) {
        assert!(!routed.contains("nobody"), "{routed}");
    }
}

#[test]
fn the_other_deciders_can_be_replaced_too_and_their_traps_stop_no_call() {
    let agent = Agent::start();
    let mesh = start(&agent);
    let deciders = ["pheromone", "health", "agents"];
    for decider in deciders {
        let path = format!("deciders/{decider}.wasm");
        save(&mesh, &path, &components::trapping(decider));
    }
    let key = deciders.map(|decider| format!("{decider}: deciders/{decider}.wasm"));
    set_key(&mesh, Some(&key.join(", ")));
    for decider in deciders {
        until_running(&mesh, decider, Some(&components::trapping(decider)));
    }
    assert!(allows(&mesh, "ada"));
    until("an unknown health", || {
        let shown = mesh.cli(&["agents", "show", "parrot"]).stdout;
        shown
            .contains("unknown (its probes cannot be judged")
            .then_some(())
    });
    let asked = mesh.client().say("/agents/b-gent", "what is my balance?");
    assert!(asked.json().get("result").is_none(), "{}", asked.text());
    assert_has(
        rows(&mesh, "agents")[0]["problem"].to_string(),
        "`deciders/agents.wasm`: decider `agents` trapped",
    );
}
