//! `kgents up --spin`: the processes, their addresses and the gateway's key.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use kgents_tests::process::{free_address, free_port};
use kgents_tests::{Agent, Client, Mesh, Postgres, Setup, Sidecar, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::{component, digest_of, with_flags};
use crate::governance::assert_has;
use crate::in_process::TestClock;

/// The processes that the mesh has started, with their command lines.
fn children(mesh: &Mesh) -> Vec<(Pid, String)> {
    let pid = mesh.pid();
    let listed = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    let child = |id: &str| {
        let line = fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap();
        (Pid::from_raw(id.parse().unwrap()).unwrap(), line)
    };
    listed.split_whitespace().map(child).collect()
}

/// Waits until nothing listens at the gateway's and the deciders' URLs.
fn until_closed(urls: &[String]) {
    for url in urls {
        let address = url.trim_start_matches("http://");
        until(&format!("{url} to close"), || {
            TcpStream::connect(address).err()
        });
    }
}

fn urls(mesh: &Mesh) -> [String; 2] {
    let deciders = component(mesh, "policy")["location"].take();
    [mesh.url(), deciders.as_str().unwrap()].map(str::to_owned)
}

#[test]
fn the_suite_serves_everything_but_the_deciders_at_the_public_address() {
    let port = free_port();
    let mesh = Mesh::with(Setup {
        listen: Some(format!("0.0.0.0:{port}")),
        ..with_flags("", &["--spin"])
    });
    assert_has(
        mesh.cli(&["ask", "how many tokens are left?"])
            .ended(0)
            .stdout,
        "tokens",
    );
    for name in ["router", "policy", "pheromone", "health"] {
        let decider = until("the first probe", || {
            Some(component(&mesh, name)).filter(|one| !one["digest"].is_null())
        });
        assert_eq!(decider["digest"], digest_of(&format!("{name}.wasm")));
        let url = decider["location"].as_str().unwrap();
        assert!(url.starts_with("http://127.0.0.1:"), "{decider}");
        let schema = format!("/v1/decide/{name}/schema");
        assert_eq!(Client::new(url, None).get(&schema).status, 200);
        assert_eq!(mesh.page(&schema).status, 401);
    }
    let gateway = component(&mesh, "gateway");
    assert_eq!(gateway["digest"], digest_of("suite/gateway.wasm"));
    assert_eq!(component(&mesh, "agents")["location"], "nucleus");

    let printed = |args: &[&str]| {
        let url = mesh.json(args)["url"].take();
        let path = url.as_str().unwrap().strip_prefix(mesh.url()).unwrap();
        path.split('#').next().unwrap().to_owned()
    };
    let console = mesh.page(&printed(&["ui", "--no-open"]));
    assert_has(console.text(), "app.js");
    assert!(console.header("content-security-policy").is_some());
    let tools = mesh
        .client()
        .mcp(&printed(&["mcp", "serve"]), "tools/list", &json!({}));
    assert_eq!(tools.send().status, 200);

    let direct = Client::new(
        &mesh.nucleus_url().replace("0.0.0.0", "127.0.0.1"),
        Some(&mesh.token(&[])),
    );
    assert_has(direct.get("/v1/agents").text(), "call its gateway");
}

#[test]
fn ctrl_c_finishes_the_calls_and_stops_every_process() {
    let agent = Agent::start();
    let mut mesh = Mesh::with(with_flags("", &["--spin"]));
    mesh.add(&agent);
    let urls = urls(&mesh);
    let client = mesh.client();
    let call = std::thread::spawn(move || client.say("/agents/parrot", "hold"));
    until("the call to arrive", || {
        agent
            .seen()
            .iter()
            .any(|it| it.text().contains("hold"))
            .then_some(())
    });
    mesh.signal("INT");
    until("the stop to begin", || {
        mesh.log().contains("stopping").then_some(())
    });
    agent.release();
    let answer = call.join().unwrap();
    assert!(answer.json().get("result").is_some(), "{}", answer.text());
    assert!(mesh.ended().success());
    until_closed(&urls);
}

#[test]
#[ignore = "slow"]
fn when_one_process_is_killed_the_others_end() {
    let mut mesh = Mesh::folders(Setup {
        listen: Some(free_address()),
        ..with_flags("", &["--spin"])
    });
    for name in ["gateway", "decide"] {
        mesh.up();
        let urls = urls(&mesh);
        let is_named = |(_, line): &(Pid, String)| line.contains(&format!("\0{name}\0"));
        let (pid, _) = children(&mesh).into_iter().find(is_named).unwrap();
        kill_process(pid, Signal::KILL).unwrap();
        assert_eq!(mesh.ended().code(), Some(5));
        assert_has(mesh.log(), &format!("error: the component `{name}` on "));
        until_closed(&urls);
    }
    mesh.up();
    let urls = urls(&mesh);
    mesh.kill();
    until_closed(&urls);
}

#[test]
fn a_suite_that_cannot_serve_says_why() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let mesh = Mesh::folders(Setup {
        listen: Some(taken.local_addr().unwrap().to_string()),
        ..with_flags("", &["--spin"])
    });
    assert_eq!(mesh.refuses_to_start().json()["error"]["code"], "ADDRESS");
    let mesh = Mesh::folders(with_flags("tls: { required: true }", &["--spin"]));
    assert_has(mesh.refuses_to_start().stdout, "sets `tls`");
}

#[test]
fn a_sidecar_that_is_given_the_gateways_address_says_which_address_it_needs() {
    let mesh = Mesh::with(with_flags("", &["--spin"]));
    let token = mesh.cli(&["identity", "join", "planner"]).ended(0).stdout;
    let mut sidecar = Sidecar::new(&mesh, &["--join", token.trim()]);
    sidecar.set_argument("--server", mesh.url());
    sidecar.start();
    until("the hint", || {
        sidecar.log().contains("`--nucleus-listen`").then_some(())
    });
    sidecar.kill();
    sidecar.set_argument("--server", mesh.nucleus_url());
    sidecar.up();
}

/// Revokes the key through `mesh`, and waits until the gateway of each replica has a new one.
fn revoke_the_gateways_key(mesh: &Mesh, replicas: &[&Mesh]) {
    let keys = mesh.json(&["keys", "list"])["keys"].take();
    mesh.cli(&["keys", "revoke", keys[0]["id"].as_str().unwrap()])
        .ended(0);
    for replica in replicas {
        until("a gateway with a new key", || {
            let has_restarted = replica.log().contains("restarting the gateway");
            (has_restarted && replica.cli(&["call", "echo", "hello"]).code == 0).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_gateways_key_is_kept_until_it_is_revoked_and_then_replaced() {
    let mut mesh = Mesh::with(with_flags("", &["--spin"]));
    let keys = |mesh: &Mesh| mesh.json(&["keys", "list"])["keys"].take();
    mesh.restart();
    assert_eq!(keys(&mesh).as_array().unwrap().len(), 1);
    revoke_the_gateways_key(&mesh, &[&mesh]);
    mesh.restart();
    assert_eq!(mesh.client().say("/agents/echo", "hello").status, 200);
    let mut created = mesh.trail();
    created.retain(|event| event["spec"]["action"]["type"] == "CREATE_KEY");
    assert_eq!(created.len(), 2);
    assert!(!mesh.log().contains("kgk_"));
}

#[test]
fn a_gateways_key_lasts_past_a_day_and_gives_no_other_right() {
    let clock = TestClock::new();
    let mesh = clock.start(with_flags("anonymous: allow", &[]));
    let key = mesh.json(&["keys", "create", "--gateway", "edge"])["key"].take();
    let gateway = Client::new(mesh.nucleus_url(), key.as_str());
    let register = json!({ "url": "http://agent.invalid/card.json" });
    assert!(gateway.post("/v1/agents", &register).status >= 400);
    clock.advance(Duration::from_secs(30 * 24 * 3600));
    let call = json!({ "target": "mesh", "operation": "card", "traceparent": null });
    let envelope = json!({ "version": 1, "base_url": "https://mesh.example", "call": call });
    assert_has(
        gateway.post("/v1/exchange", &envelope).text(),
        "\"answer\":{",
    );
}

#[test]
fn a_foreign_page_cannot_call_anonymously_through_the_gateway() {
    let mut setup = with_flags("anonymous: allow", &["--spin"]);
    let policy = r#"permit (principal, action in Action::"use", resource);"#;
    setup
        .files
        .push(("policies/all.cedar".into(), policy.into()));
    let mesh = Mesh::with(setup);
    let status = |client: Client| client.say("/agents/echo", "hello").status;
    assert_eq!(status(mesh.anonymous_client()), 200);
    for (name, value) in [("origin", "https://evil.example"), ("host", "evil.example")] {
        assert_eq!(
            status(mesh.anonymous_client().with(name, value)),
            403,
            "{name}"
        );
        assert_eq!(status(mesh.client().with(name, value)), 200, "{name}");
    }
}

#[test]
#[ignore = "slow"]
fn the_suite_of_a_standby_serves_before_and_after_its_election() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let replica = || {
        let mut setup = with_flags("", &["--spin"]);
        setup.args.extend(database.arguments(&database.url()));
        Mesh::with(setup)
    };
    let mut leader = replica();
    let standby = replica();
    assert_eq!(standby.client().say("/agents/echo", "hello").status, 200);
    revoke_the_gateways_key(&standby, &[&leader, &standby]);
    leader.stop();
    until("the election", || {
        kgents_tests::mesh::leads(&standby).then_some(())
    });
    assert_eq!(standby.client().say("/agents/echo", "hello").status, 200);
    let mut created = standby.trail();
    created.retain(|event| event["spec"]["action"]["type"] == "CREATE_KEY");
    assert_eq!(created.len(), 2);
}
