//! The official Python SDKs of A2A 0.3 and 1.x: each as client of the other's agents, in
//! both bindings, through the mesh.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use kgents_tests::python::python;
use kgents_tests::{Mesh, Setup, root};
use serde_json::{Value, json};

/// Names of the agents that `versions.py` serves.
const AGENTS: &str = "old-rpc old-rest new-rpc new-rest";
/// Callers may use them all.
const EVERYONE: &str = "@id(\"versions\") permit (principal in Group::\"everyone\", \
    action in [Action::\"use\"], resource);";

/// A running `versions.py`.
struct Peer {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Peer {
    fn start(requirements: &str, mesh: &Mesh) -> Result<Self, String> {
        let python = python(&root().join("tests/clients").join(requirements))?;
        let mut child = Command::new(python)
            .arg(root().join("tests/clients/versions.py"))
            .env("KGENTS_MESH", mesh.url())
            .env("KGENTS_TOKEN", mesh.token(&[]))
            .env("NO_PROXY", "*")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let input = child.stdin.take().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let mut peer = Self {
            child,
            input,
            output,
        };
        assert_eq!(peer.line(), json!("ready"));
        Ok(peer)
    }

    fn line(&mut self) -> Value {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        // Errors are on standard error.
        serde_json::from_str(&line).expect("the script ended")
    }

    /// Calls these agents, and returns the number of successful exchanges.
    fn call_agents(&mut self, agents: &str) -> usize {
        writeln!(self.input, "{agents}").unwrap();
        let mut exchanges = 0;
        while self.line() != json!("done") {
            exchanges += 1;
        }
        exchanges
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
#[ignore = "slow"]
fn the_official_clients_of_both_versions_talk_to_the_agents_of_both() {
    let mesh = Mesh::with(Setup {
        files: vec![("policies/versions.cedar".into(), EVERYONE.into())],
        ..Setup::default()
    });
    let peers = ["requirements-old.txt", "requirements.txt"].map(|file| Peer::start(file, &mesh));
    let (mut old, mut new) = match peers {
        [Ok(old), Ok(new)] => (old, new),
        [Err(why), _] | [_, Err(why)] => return println!("skipped: a2a-sdk: {why}"),
    };
    // Four agents, two bindings, a message and a task, each unary and streamed.
    let all = 4 * 2 * 2 * 2;
    assert_eq!(old.call_agents(AGENTS), all);
    assert_eq!(new.call_agents(AGENTS), all);
}
