//! A secret in each place of each protocol, on each path through the mesh.

use std::path::PathBuf;

use kgents_tests::process::free_address;
use kgents_tests::{App, Client, Mesh, Postgres, Runtime, Setup, Sidecar, suite, until};
use serde_json::json;

use super::places::{Path, Run};
use super::secret::{fragments, is_leaked};
use super::tasks::read_in_every_way;
use super::upstream::Upstream;
use super::{TELLER, World, configure, redacting_rules, until_tools_are_listed};
use crate::federation;
use crate::governance::{is_stored, setup};

/// Starts a mesh that redacts, with the further agent `elder`.
fn start(mut setup: Setup) -> World {
    setup
        .env
        .push(("KGENTS_LOG".to_owned(), "debug".to_owned()));
    let world = World::with(setup, &redacting_rules());
    let card = world.upstream.card_url("elder");
    world.mesh.json(&["agents", "add", &card]);
    world
}

fn path(name: &'static str, client: &Client, suffix: &'static str) -> Path {
    let client = client.clone();
    Path {
        name,
        client,
        suffix,
    }
}

/// Waits until the path reaches its targets. It does not wait for the rules to apply.
fn until_open(path: &Path) {
    let client = &path.client;
    let suffix = path.suffix;
    until(&format!("the tools through {}", path.name), || {
        let tools = client.mcp("/mcp", "tools/list", &json!({})).send().text();
        let names = [
            format!("shop{suffix}__lookup"),
            format!("elder{suffix}__answer"),
        ];
        names.iter().all(|name| tools.contains(name)).then_some(())
    });
    until(&format!("an answer through {}", path.name), || {
        let answer = client.say(&format!("{TELLER}{suffix}"), "hello");
        (answer.words() == "fine").then_some(())
    });
}

/// Sends every case along each path. `mesh` has the rules.
fn check(upstream: &Upstream, mesh: &Mesh, paths: &[Path]) {
    let run = Run::new(upstream);
    for path in paths {
        until_open(path);
        run.send_all(path);
        read_in_every_way(&run, upstream, path);
    }
    run.assert_no_faults();
    run.check_trail(mesh);
    run.assert_no_faults();
    assert!(!is_leaked(&json!(mesh.trail_with_intents()).to_string()));
}

/// Searches the log and the data folder of a process.
#[track_caller]
fn assert_no_trace(log: &str, data: Option<PathBuf>) {
    assert_eq!(log.lines().find(|line| is_leaked(line)), None);
    for fragment in fragments() {
        let is_found = data.as_ref().is_some_and(|data| is_stored(data, fragment));
        assert!(!is_found, "`{fragment}` is in {data:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_secret_passes_neither_the_nucleus_nor_the_spin_gateway() {
    let World {
        mut mesh,
        upstream,
        ada,
    } = start(setup("history: { text: true }", &[]));
    let token = mesh.token(&["--gateway", "edge"]);
    let variables = [
        ("nucleus_url", mesh.nucleus_url()),
        ("gateway_token", &token),
    ];
    let arguments = ["--component-id", "gateway"];
    suite::compile();
    let gateway = App::with(&Runtime::Ours, &suite::manifest(), &variables, &arguments);
    let at_gateway = gateway.client(Some(&mesh.token(&["--user", "bob"])));
    let paths = [
        path("the nucleus", &ada, ""),
        path("the gateway", &at_gateway, ""),
    ];
    check(&upstream, &mesh, &paths);
    mesh.stop();
    assert_no_trace(&mesh.log(), Some(mesh.data()));
    assert_no_trace(&gateway.log(), None);
}

#[test]
#[ignore = "slow"]
fn a_secret_passes_no_sidecar() {
    let listen = Some(free_address());
    let World {
        mesh,
        upstream,
        ada,
    } = start(Setup {
        listen,
        ..setup("", &[])
    });
    let sidecars = [
        ("planner", None),
        ("teller-pod", Some(upstream.card_url("teller"))),
        ("elder-pod", Some(upstream.card_url("elder"))),
        ("shop-pod", Some(format!("{}/mcp", upstream.url()))),
    ];
    let sidecars = sidecars.map(|(agent, url)| Sidecar::join(&mesh, agent, url.as_deref()));
    let planner = sidecars[0].client();
    let paths = [
        path("two sidecars", &planner, "-pod"),
        path("the caller's sidecar", &planner, ""),
        path("the callee's sidecar", &ada, "-pod"),
    ];
    check(&upstream, &mesh, &paths);
    assert_no_trace(&mesh.log(), Some(mesh.data()));
    for sidecar in &sidecars {
        assert_no_trace(&sidecar.log(), Some(sidecar.data()));
    }
}

#[test]
#[ignore = "slow"]
fn a_secret_passes_no_standby() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let replica = || Setup {
        args: database.arguments(&database.url()),
        listen: Some(free_address()),
        ..setup("", &[])
    };
    let World { mesh, upstream, .. } = start(replica());
    let standby = Mesh::with(configure(replica(), &upstream, &redacting_rules()));
    let ada = Client::new(standby.url(), Some(&mesh.token(&["--user", "ada"])));
    check(&upstream, &mesh, &[path("a standby", &ada, "")]);
    for replica in [&mesh, &standby] {
        assert_no_trace(&replica.log(), Some(replica.data()));
    }
    assert_no_trace(&database.dump(), None);
}

#[test]
#[ignore = "slow"]
fn a_secret_passes_no_cluster_whichever_side_has_the_rule() {
    let World {
        mesh: eu,
        upstream,
        ada,
    } = start(federation::setup("eu", ""));
    let us = Mesh::with(configure(federation::setup("us", ""), &upstream, &[]));
    for agent in ["teller", "elder"] {
        us.json(&["agents", "add", &upstream.card_url(agent)]);
    }
    until_tools_are_listed(&us, "shop");
    federation::join(&us, &eu);
    let paths = [
        path("the callee's cluster", &us.client_of("ada"), "--eu"),
        path("the caller's cluster", &ada, "--us"),
    ];
    check(&upstream, &eu, &paths);
    for mesh in [&eu, &us] {
        assert_no_trace(&mesh.log(), Some(mesh.data()));
    }
}
