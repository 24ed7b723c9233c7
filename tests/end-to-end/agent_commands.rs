//! The commands that show an agent's calls, pause and restart it, and give it its own settings.

use std::fs;
use std::process::Command;

use kgents_tests::process::{Killed, has, run};
use kgents_tests::{Agent, Mesh, Setup, root, until};
use serde_json::json;

use crate::governance::{assert_has, setup};

/// Fails five calls of two callers to a mock agent, and waits until the mesh has noticed.
pub fn fail_calls(mesh: &Mesh, name: &str) {
    let path = format!("/agents/{name}");
    for (client, calls) in [(mesh.client(), 3), (mesh.client_of("second"), 2)] {
        (0..calls).for_each(|_| drop(client.say(&path, "garbage")));
    }
    until("the failed calls to show", || {
        let alerts = mesh.client().get("/v1/status").json()["alerts"].to_string();
        alerts.contains("AgentCallsFailing").then_some(())
    });
}

/// Adds an MCP server that the mesh runs as a program. Needs python3.
pub fn add_program(mesh: &Mesh, name: &str, options: &[&str]) {
    let script = root().join("tests/peers/tools.py").display().to_string();
    let add = ["agents", "add", "--mcp", "--name", name];
    let program = ["--", "python3", &script, "[]"];
    mesh.cli(&[&add, options, &program].concat()).ended(0);
}

fn text(mesh: &Mesh, arguments: &[&str]) -> String {
    mesh.cli(arguments).ended(0).stdout
}

/// The agent's row in `agents list`, with single spaces.
fn row(mesh: &Mesh, name: &str) -> String {
    let list = text(mesh, &["agents", "list"]);
    let row = list.lines().find(|line| line.starts_with(name)).unwrap();
    row.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_commands_show_an_agents_calls_and_speak_of_failures_only_after_one() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    mesh.client().say("/agents/parrot", "hello");
    until("the call to show", || {
        row(&mesh, "parrot").contains("1.0 100.0%").then_some(())
    });
    let shown = text(&mesh, &["agents", "show", "parrot"]);
    assert_has(&shown, "1.0 a minute, 100.0% ok, p50 ");
    let all = (shown + row(&mesh, "parrot").as_str()).to_lowercase();
    for word in ["fail", "error", "degraded", "success"] {
        assert!(!all.contains(word), "{all}");
    }

    fail_calls(&mesh, "parrot");
    for part in ["parrot degraded", "16.7%", "MALFORMED, "] {
        assert_has(row(&mesh, "parrot"), part);
    }
    assert_has(
        text(&mesh, &["agents", "show", "parrot"]),
        "failure     MALFORMED, ",
    );
    assert_has(
        text(&mesh, &["status"]),
        "agents whose calls fail: 1 (parrot)",
    );
    assert_has(
        text(&mesh, &["call", "l-gent", "are all agents healthy?"]),
        "parrot: degraded",
    );
}

#[test]
fn a_paused_agent_shows_as_paused_and_gets_no_calls_until_it_is_resumed() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    assert_has(
        text(&mesh, &["agents", "pause", "parrot"]),
        "kgents agents resume parrot",
    );
    assert_has(
        mesh.cli(&["call", "parrot", "hello"]).ended(5).stderr,
        "paused",
    );
    assert_has(row(&mesh, "parrot"), "parrot paused");
    assert_has(text(&mesh, &["agents", "show", "parrot"]), "\npaused ");
    assert_has(text(&mesh, &["status"]), "Paused             1 (parrot)");
    assert_has(
        text(&mesh, &["call", "l-gent", "are all agents healthy?"]),
        "parrot: paused",
    );
    assert_eq!(
        mesh.json(&["agents", "resume", "parrot"]),
        json!({ "name": "parrot", "paused": false })
    );
    mesh.cli(&["call", "parrot", "hello"]).ended(0);
    for command in [
        ["pause", "nobody"],
        ["pause", "echo"],
        ["restart", "parrot"],
    ] {
        mesh.cli(&["agents", command[0], command[1]]).ended(1);
    }
}

#[test]
fn l_gent_describes_a_paused_agent_as_paused() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    text(&mesh, &["agents", "pause", "parrot"]);
    assert_has(
        text(&mesh, &["call", "l-gent", "describe parrot"]),
        "has paused it",
    );
}

#[test]
fn a_program_takes_a_timeout_and_can_be_restarted() {
    if !has("python3") {
        return;
    }
    let mesh = Mesh::start();
    add_program(&mesh, "files", &["--call-timeout", "5m"]);
    assert_has(
        fs::read_to_string(mesh.dir().join("agents/files.yaml")).unwrap(),
        "timeout: 5m",
    );
    assert_eq!(
        text(&mesh, &["agents", "restart", "files"]),
        "restarted files\n"
    );
}

#[test]
fn an_explained_route_marks_the_steering_that_replaced_its_agent() {
    let mesh = Mesh::with(setup("", &[]));
    let agent = Agent::start();
    mesh.add(&agent);
    text(
        &mesh,
        &["agents", "add", &agent.card_url(), "--name", "copy"],
    );
    fail_calls(&mesh, "parrot");
    let skill = agent.card()["skills"][0]["id"].as_str().unwrap().to_owned();
    assert_has(
        text(&mesh, &["route", "--explain", &skill])
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" "),
        "→ steering `parrot` is ejected because its calls fail, so `copy` takes over",
    );
}

#[test]
fn invalid_call_settings_add_nothing() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    fs::write(mesh.scratch().join("empty.pem"), "").unwrap();
    for (options, exit, message) in [
        (["--call-timeout", "2h"], 2, "at most `1h`"),
        (["--forward-header", "Authorization"], 2, "cannot include"),
        (["--ca-file", "empty.pem"], 1, "empty.pem"),
    ] {
        let output = mesh.cli(&["agents", "add", &agent.card_url(), options[0], options[1]]);
        assert_has(output.ended(exit).stderr, message);
        assert!(!mesh.dir().join("agents/parrot.yaml").exists());
    }
}

#[test]
#[ignore = "slow"]
fn an_added_agent_is_called_with_its_own_ca_timeout_and_headers() {
    if !(has("python3") && has("openssl")) {
        return;
    }
    let mesh = Mesh::with(Setup {
        yaml: "upstreams: { allow: [loopback], timeout: 1s }".to_owned(),
        ..setup("", &[])
    });
    let certificate = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=private \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -keyout key.pem -out cert.pem";
    run(Command::new("openssl")
        .current_dir(mesh.scratch())
        .args(certificate.split(' ')))
    .unwrap();
    let log = mesh.scratch().join("agent.log");
    let mut python = Command::new("python3");
    python
        .current_dir(mesh.scratch())
        .arg(root().join("tests/peers/tls_agent.py"));
    let _agent = Killed::start(&mut python, &log);
    let url = until("the agent", || {
        Some(
            fs::read_to_string(&log)
                .ok()?
                .split_once('\n')?
                .0
                .to_owned(),
        )
    });

    let add = [
        "agents",
        "add",
        &url,
        "--call-timeout",
        "1m",
        "--forward-header",
        "X-Tenant",
    ];
    assert_has(mesh.cli(&add).ended(5).stderr, "certificate");
    text(&mesh, &[&add[..], &["--ca-file", "cert.pem"]].concat());
    assert_has(text(&mesh, &["call", "private", "hello"]), "tenant None");
    let answer = mesh
        .client()
        .with("x-tenant", "acme")
        .say("/agents/private", "hello");
    assert_has(answer.text(), "tenant acme");
}
