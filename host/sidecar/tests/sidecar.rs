//! The sidecar as a process, and what it links.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot go on should stop where it stands"
)]

use kgents_tests::{Agent, Client, components};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const POLICY: &str = r#"
@id("planner-uses-weather")
permit (principal == Agent::"planner", action in [Action::"use"], resource == Agent::"weather");
@id("planner-asks")
permit (principal == Agent::"planner", action == Action::"ask", resource);
"#;

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn snapshot(cards: &Value, policy: &str) -> Value {
    json!({
        "trust_domain": "mesh.local", "cluster": "local", "agent": "planner",
        "cards": cards, "policies": { "planner.cedar": policy },
    })
}

fn sidecar(folder: &Path, snapshot: &Value, listen: &str) -> Command {
    let file = folder.join("snapshot.json");
    std::fs::write(&file, snapshot.to_string()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_kgents-sidecar"));
    command
        .arg("--snapshot")
        .arg(file)
        .arg("--deciders")
        .arg(components());
    command.arg("--data").arg(folder).args(["--listen", listen]);
    command
}

#[test]
fn a_request_is_routed_authorized_forwarded_and_audited() {
    let (weather, secret) = (Agent::named("weather"), Agent::named("secret"));
    let folder = tempfile::tempdir().unwrap();
    let cards = json!({ "weather": weather.card(), "secret": secret.card() });
    let mut command = sidecar(folder.path(), &snapshot(&cards, POLICY), "127.0.0.1:0");
    let mut child = Killed(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut line = String::new();
    BufReader::new(child.0.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    let client = Client::new(line.trim().strip_prefix("listening on ").unwrap(), None);

    let named = client.say("/agents/weather", "hello");
    assert!(named.json()["result"].is_object(), "{}", named.text());
    assert!(weather.last_seen().text().contains("hello"));
    let routed = client.say("/", "weather");
    assert_eq!(
        routed.header("kgents-agent"),
        Some("weather"),
        "{}",
        routed.text()
    );

    let denied = client.say("/agents/secret", "hello");
    assert_eq!(denied.refusal().reason, "UNKNOWN_AGENT");
    let from_a_page = client.clone().with("origin", "https://example.org");
    assert_eq!(
        from_a_page.say("/agents/weather", "hello").refusal().reason,
        "DENIED"
    );
    assert!(secret.seen().is_empty());
    assert!(client.get("/v1/agents").status >= 400);

    drop(child);
    let log = std::fs::read(folder.path().join("audit/00000000000000000000.log")).unwrap();
    let log = String::from_utf8_lossy(&log);
    for answer in [&named, &routed, &denied] {
        assert!(log.contains(answer.header("kgents-event").unwrap()));
    }
    assert!(log.contains("planner-uses-weather") && log.contains("DENIED"));
}

#[test]
fn it_refuses_to_start_with_invalid_input() {
    let folder = tempfile::tempdir().unwrap();
    let with_secret = json!({ "weather": {
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": { "name": "weather" },
        "spec": {
            "description": "Tells the weather",
            "interfaces": [{ "url": "http://127.0.0.1:9/", "binding": "JSONRPC", "version": "1.0" }],
                "skills": [{ "id": "forecast", "name": "forecast", "description": "forecast", "tags": ["weather"] }],
            "credentials": { "bearerEnv": "SECRET" },
        },
    }});
    let cases = [
        (
            snapshot(&with_secret, POLICY),
            "127.0.0.1:0",
            "a snapshot may not",
        ),
        (snapshot(&json!({}), POLICY), "0.0.0.0:0", "loopback"),
        (
            snapshot(&json!({}), "permit ("),
            "127.0.0.1:0",
            "planner.cedar",
        ),
        (
            snapshot(&json!({ "weather": {} }), POLICY),
            "127.0.0.1:0",
            "cards.weather",
        ),
        (json!({ "agnet": "planner" }), "127.0.0.1:0", "agnet"),
    ];
    for (snapshot, listen, cause) in cases {
        let output = sidecar(folder.path(), &snapshot, listen).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(cause), "{error}");
    }
}

/// The names of the crates that `package` links when it is built alone.
fn linked(package: &str) -> Vec<String> {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--locked",
            "--offline",
            "--edges",
            "normal",
            "--prefix",
            "none",
            "-p",
            package,
        ])
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let tree = String::from_utf8(output.stdout).unwrap();
    tree.lines()
        .filter_map(|line| Some(line.split(' ').next()?.to_owned()))
        .collect()
}

#[test]
fn it_links_no_compiler_database_trainer_or_oci_client() {
    let (sidecar, nucleus) = (linked("kgents-sidecar"), linked("kgents"));
    let forbidden = [
        "cranelift-codegen",
        "wasmtime-wasi",
        "redb",
        "redis",
        "kgents-classifier-training",
        "kgents-learning",
        "kgents-oci",
        "kgents-reflex-compiler",
        "kgents-nucleus",
    ];
    for name in forbidden.map(str::to_owned) {
        // Otherwise a renamed crate would pass unnoticed.
        assert!(
            nucleus.contains(&name),
            "`{name}` is not a dependency of kgents"
        );
        assert!(!sidecar.contains(&name), "the sidecar links `{name}`");
    }
    assert!(sidecar.contains(&"kgents-exchange".to_owned()));
}
