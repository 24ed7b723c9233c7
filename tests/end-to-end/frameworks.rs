//! Released A2A frameworks and MCP servers, each added with one command and called through the mesh.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use kgents_tests::python::python;
use kgents_tests::{Mesh, root};
use serde_json::json;

const PRODUCTION: &str = "tests/cluster/production";
const ANSWER: &str = "high tide is at noon";

/// A running `tides.py`.
struct Tides(Child);

impl Drop for Tides {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn environment(requirements: &str) -> Option<PathBuf> {
    let interpreter = python(&root().join("tests").join(requirements));
    interpreter
        .inspect_err(|why| println!("skipped: {requirements}: {why}"))
        .ok()
}

/// Starts an agent built on `framework`, registers it with `path` and `flags`, and makes a unary
/// call. An A2A agent also gets a streaming call.
fn check(requirements: &str, framework: &str, (path, flags): (&str, &[&str])) {
    let Some(python) = environment(requirements) else {
        return;
    };
    let mut command = Command::new(python);
    command
        .arg(root().join("tests/peers/tides.py"))
        .arg(framework);
    let mut tides = Tides(command.stdout(Stdio::piped()).spawn().unwrap());
    let port = BufReader::new(tides.0.stdout.take().unwrap())
        .lines()
        .next();
    let url = format!("http://127.0.0.1:{}{path}", port.unwrap().unwrap());

    let mesh = Mesh::start();
    mesh.cli(&[&["agents", "add", &url], flags].concat())
        .ended(0);
    let called = mesh
        .cli(&["call", "tides", "when", "is", "high", "tide?"])
        .ended(0);
    assert!(called.stdout.starts_with(ANSWER), "{called:?}");
    if flags.is_empty() {
        let streamed = mesh.cli(&["ask", "@tides when?", "--stream"]).ended(0);
        assert_eq!(streamed.stdout.matches(ANSWER).count(), 1, "{streamed:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a2a_sdk_0_2_answers() {
    check("peers/requirements-a2a-0.2.txt", "a2a-0", ("", &[]));
}

#[test]
#[ignore = "slow"]
fn a2a_sdk_0_3_answers() {
    check("clients/requirements-old.txt", "a2a-0", ("", &[]));
}

#[test]
#[ignore = "slow"]
fn a2a_sdk_1_answers() {
    check("clients/requirements.txt", "a2a-1", ("", &[]));
}

#[test]
#[ignore = "slow"]
fn fasta2a_0_6_answers() {
    check("peers/requirements-fasta2a-0.6.txt", "fasta2a", ("", &[]));
}

#[test]
#[ignore = "slow"]
fn fasta2a_2_answers() {
    check("peers/requirements-fasta2a-2.txt", "fasta2a", ("", &[]));
}

#[test]
#[ignore = "slow"]
fn an_mcp_server_on_http_with_sse_answers() {
    check(
        "peers/requirements-mcp-1.9.txt",
        "mcp-sse",
        ("/sse", &["--mcp"]),
    );
}

#[test]
#[ignore = "slow"]
fn an_mcp_server_that_redirects_to_a_trailing_slash_answers() {
    check(
        "peers/requirements-mcp-1.9.txt",
        "mcp-http",
        ("/mcp", &["--mcp"]),
    );
}

#[test]
#[ignore = "slow"]
fn the_reference_mcp_servers_are_imported_from_a_clients_settings() {
    let Some(python) = environment("peers/requirements-tools.txt") else {
        return;
    };
    let Some(programs) = kgents_tests::node::reference_servers() else {
        return;
    };
    let mesh = Mesh::start();
    let files = mesh.scratch().join("files");
    std::fs::create_dir(&files).unwrap();
    let program = |name: &str| programs.join(name);
    let settings = json!({"mcpServers": {
        "Time": {"command": python, "args": ["-m", "mcp_server_time", "--local-timezone", "UTC"]},
        "files": {"command": program("mcp-server-filesystem"), "args": [files]},
        "everything": {"command": program("mcp-server-everything")},
    }});
    let file = mesh.scratch().join("claude_desktop_config.json");
    std::fs::write(&file, settings.to_string()).unwrap();
    let report = mesh.json(&["agents", "add", file.to_str().unwrap()]);
    assert_eq!(report["added"].as_array().unwrap().len(), 3, "{report}");
    assert!(!report.to_string().contains("left out"), "{report}");

    for (server, tool, arguments, expected) in [
        (
            "time",
            "get_current_time",
            json!({"timezone": "Asia/Tokyo"}),
            "+09:00",
        ),
        ("files", "list_allowed_directories", json!({}), "/files"),
        ("everything", "echo", json!({"message": "hello"}), "hello"),
    ] {
        let data = json!({"tool": tool, "arguments": arguments}).to_string();
        let called = mesh.cli(&["call", server, "run", "--json", &data]).ended(0);
        assert!(called.stdout.contains(expected), "{called:?}");
    }
    let asked = mesh
        .cli(&["ask", "@files how do I create a directory?"])
        .ended(1);
    assert!(asked.stderr.contains("`create_directory`"), "{asked:?}");
    assert_eq!(files.read_dir().unwrap().count(), 0);
}

#[test]
fn the_python_peers_pass_the_linter() {
    let Some(python) = environment("peers/requirements-tools.txt") else {
        return;
    };
    let fitting = root().join("components/router/conversation");
    let onnx_peer = root().join("tests/bench/routing/onnx_peer.py");
    let mut ruff = Command::new(&python);
    let linted = ruff
        .args(["-m", "ruff", "check", "--no-cache"])
        // It takes the folders of its working directory for the project's own packages.
        .current_dir(root())
        .args(
            ["tests/peers", "tests/third-party", "tests/cluster"].map(|folder| root().join(folder)),
        )
        .arg(root().join("tests/bench/agentdojo"))
        .arg(root().join("tests/clients/delegation"))
        .arg(root().join("tests/clients/models"))
        .arg(root().join("host/wasm/reflex-compiler/examples"))
        .arg(root().join("docs/guides/frameworks/examples"))
        .args([&fitting, &onnx_peer])
        .output()
        .unwrap();
    assert!(
        linted.status.success(),
        "{}",
        String::from_utf8_lossy(&linted.stdout)
    );
    let mut mypy = Command::new(python);
    mypy.args([
        "-m",
        "mypy",
        "--strict",
        "--ignore-missing-imports",
        "--cache-dir=/dev/null",
    ]);
    // Without the SDKs installed, their classes and decorators have no types.
    mypy.args(["--allow-subclassing-any", "--exclude", "test_judge"]);
    mypy.args([fitting, onnx_peer]);
    let checked = mypy.arg(root().join(PRODUCTION)).output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
}

#[test]
fn the_judge_of_the_production_scenario_finds_each_planted_fault() {
    if kgents_tests::process::has("python3") {
        let mut python = Command::new("python3");
        let test = root().join(PRODUCTION).join("test_judge.py");
        kgents_tests::process::run(python.arg("-B").arg(test)).unwrap();
    }
}
