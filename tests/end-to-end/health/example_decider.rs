//! The example decider changes a route in each kind of process, and in the Spin application.

use std::fs;
use std::thread;
use std::time::Duration;

use kgents_engine::checksummed::Digest;
use kgents_tests::process::free_address;
use kgents_tests::scripted::Scripted;
use kgents_tests::{App, Client, Mesh, Postgres, Runtime, Setup, Sidecar};
use kgents_tests::{example_decider, suite, until};
use serde_json::{Value, json};

use super::{Flaky, Mode, WEATHER, answer, answerer, ask, with_agents};
use crate::database::standbys::interactions;
use crate::sidecars;

/// Too slow for the example, and healthy for the built-in decider.
const PROBE_LATENCY: Duration = Duration::from_millis(1100);
const SETTINGS: &str = "health: { every: 1s }\n";
const SLOW: &str = "weather-a";
const FAST: &str = "weather-b";

/// Two copies. The first is slow to answer its probes, and gets the questions while it is healthy.
fn slow_and_fast() -> [Flaky; 2] {
    let [mut slow, fast] = Flaky::pair(WEATHER);
    slow.server = Scripted::start(|request, reply| {
        if request.method == "GET" {
            thread::sleep(PROBE_LATENCY);
        }
        answer(Mode::Works, request, reply);
    });
    slow.card["spec"]["interfaces"][0]["url"] = json!(slow.server.url);
    [slow, fast]
}

fn replace(mesh: &Mesh, wasm: &[u8]) {
    fs::create_dir_all(mesh.dir().join("deciders")).unwrap();
    fs::write(mesh.dir().join("deciders/health.wasm"), wasm).unwrap();
    let key = "deciders: { health: deciders/health.wasm }\n";
    mesh.write("mesh.yaml", &format!("{SETTINGS}{key}"));
}

fn remove_replacement(mesh: &Mesh) {
    mesh.write("mesh.yaml", SETTINGS);
}

/// Waits for the slow agent's health.
#[track_caller]
fn until_health(mesh: &Mesh, health: &str) {
    let client = mesh.client();
    until(health, || {
        let agent = client.get(&format!("/v1/agents/{SLOW}")).json();
        (agent["health"] == health).then_some(())
    });
}

/// Asks until `agent` answers, and returns the name of that call's event.
#[track_caller]
fn until_routed(client: &Client, agent: &str) -> String {
    until(agent, || {
        let answer = ask(client, WEATHER);
        let event = answer.header("kgents-event").map(str::to_owned);
        event.filter(|_| answerer(&answer) == Some(agent))
    })
}

fn health_decider(mesh: &Mesh) -> Value {
    let status = mesh.json(&["status"]);
    let mut components = status["components"].as_array().unwrap().iter();
    let health = components.find(|component| component["name"] == "health");
    health.unwrap().clone()
}

fn digest(wasm: &[u8]) -> String {
    format!("sha256:{}", Digest::of(wasm))
}

#[test]
fn the_example_changes_a_route_at_the_leader_and_a_sidecar_until_its_key_is_removed() {
    let wasm = example_decider::component();
    let agents = slow_and_fast();
    let mesh = Mesh::with(with_agents(sidecars::setup(SETTINGS), &agents));
    mesh.until_trained(|_| true);
    let _callee = Sidecar::join(&mesh, FAST, Some(&agents[1].server.url));
    let caller = Sidecar::join(&mesh, "planner", None);
    let ada = mesh.client_of("ada");
    let built_in = health_decider(&mesh);
    until_health(&mesh, "healthy");
    until_routed(&ada, SLOW);
    until_routed(&caller.client(), SLOW);

    replace(&mesh, &wasm);
    until_health(&mesh, "failed");
    assert_eq!(health_decider(&mesh)["digest"], digest(&wasm));
    until_routed(&ada, FAST);
    // Only a call that the sidecar has routed itself goes directly to the other sidecar.
    until("a direct call", || {
        let event = mesh.event(&until_routed(&caller.client(), FAST));
        (event["metadata"]["recordedBy"] == caller.id()).then_some(())
    });

    remove_replacement(&mesh);
    until_health(&mesh, "healthy");
    assert_eq!(health_decider(&mesh)["digest"], built_in["digest"]);
    until_routed(&ada, SLOW);
    until_routed(&caller.client(), SLOW);
}

#[test]
fn the_example_changes_a_route_at_a_standby_until_its_key_is_removed() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let wasm = example_decider::component();
    let agents = slow_and_fast();
    let replica = || {
        let setup = Setup {
            yaml: SETTINGS.to_owned(),
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..Setup::default()
        };
        Mesh::with(with_agents(setup, &agents))
    };
    let leader = replica();
    let standby = replica();
    leader.until_trained(|_| true);
    let ada = Client::new(standby.url(), Some(&leader.token(&["--user", "ada"])));
    let until_standby_routes = |agent| {
        until("a call that the standby does not forward", || {
            let before = interactions(&standby);
            let is_routed = answerer(&ask(&ada, WEATHER)) == Some(agent);
            (is_routed && interactions(&standby) > before).then_some(())
        });
    };
    until_health(&leader, "healthy");
    until_standby_routes(SLOW);

    for replica in [&leader, &standby] {
        replace(replica, &wasm);
    }
    until_health(&leader, "failed");
    until_standby_routes(FAST);

    for replica in [&leader, &standby] {
        remove_replacement(replica);
    }
    until_health(&leader, "healthy");
    until_standby_routes(SLOW);
}

/// Serves the exported example on `runtime`, and makes it the health decider of a mesh.
fn check_export(runtime: &Runtime) {
    let wasm = example_decider::component();
    let author = Mesh::folders(Setup::default());
    fs::write(author.scratch().join("strict.wasm"), &wasm).unwrap();
    author.json(&["app", "export", "suite", "--decider", "health=strict.wasm"]);
    let manifest = author.scratch().join("suite/spin.toml");
    let flags = ["--component-id", "health"];
    let app = App::with(runtime, &manifest, &suite::UNUSED_VARIABLES, &flags);

    let agents = slow_and_fast();
    let setup = Setup {
        yaml: format!("{SETTINGS}deciders: {{ health: '{}' }}\n", app.url()),
        ..Setup::default()
    };
    let mesh = Mesh::with(with_agents(setup, &agents));
    mesh.until_trained(|_| true);
    until_health(&mesh, "failed");
    until_routed(&mesh.client_of("ada"), FAST);
    until("the file's digest", || {
        (health_decider(&mesh)["digest"] == digest(&wasm)).then_some(())
    });

    // The example lacks `outcomes`, so the built-in decider ejects an agent whose calls fail.
    let faults = json!(vec![json!({ "atMs": 1000, "fault": "timeout" }); 3]);
    let request = json!({ "assess": {
        "probed": { "status": "healthy", "reason": "" }, "probes": [], "callers": [faults], "nowMs": 2000,
    } });
    let assessed = app.client(None).post("/v1/decide/health", &request).json();
    assert_eq!(
        assessed["assess"]["ejections"][0]["caller"], 0,
        "{assessed}"
    );
}

#[test]
fn the_exported_example_changes_a_route_on_the_kgents_runtime() {
    check_export(&Runtime::Ours);
}

#[test]
#[ignore = "slow"]
fn the_exported_example_changes_a_route_on_spin() {
    match Runtime::spin() {
        Some(spin) => check_export(&spin),
        None => println!("skipped: spin: no `spin` on the path (cargo xtask test --spin PATH)"),
    }
}
