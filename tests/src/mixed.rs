//! Runs the mixed traffic of `tests/cluster/mixed`, and compares its flows with the audit trail.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::PathBuf;
use std::process::{ChildStdout, Command, Stdio};

use serde_json::Value;

use crate::process::Killed;
use crate::root;

/// The policies that the traffic needs.
pub const POLICY: &str = include_str!("../cluster/mixed/policy.cedar");
/// The names for `serve.py`. The upstreams named `injected-…` need a sidecar.
pub const UPSTREAMS: [&str; 4] = [
    "plain-agent",
    "plain-tools",
    "injected-agent",
    "injected-tools",
];

/// The folder of the scripts.
pub fn folder() -> PathBuf {
    root().join("tests/cluster/mixed")
}

/// The command that runs a script on this machine.
pub fn script(name: &str) -> Command {
    let mut command = Command::new("python3");
    command.arg("-B").arg(folder().join(name));
    command
}

/// The `load.py` processes of a caller with a token and of a caller with a sidecar.
pub struct Traffic([(Killed, Lines<BufReader<ChildStdout>>); 2]);

impl Traffic {
    /// Starts both commands with the reviewer's URL and token, and waits for their first round.
    pub fn start(callers: [&mut Command; 2], reviewer: [&str; 2]) -> Self {
        let mut traffic = Self(callers.map(|command| {
            command.arg("--reviewer").args(reviewer);
            command.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut process = Killed(command.spawn().unwrap());
            let lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
            (process, lines)
        }));
        traffic.wait_for_round();
        traffic
    }

    /// Waits until each caller has run every kind of flow again.
    pub fn wait_for_round(&mut self) {
        for (process, _) in &mut self.0 {
            writeln!(process.0.stdin.as_mut().unwrap()).unwrap();
        }
        for (_, lines) in &mut self.0 {
            assert_eq!(lines.next().expect("load.py has failed").unwrap(), "round");
        }
    }

    /// Ends the traffic, and asserts that no flow has failed.
    pub fn finish(mut self) -> Flows {
        for (process, _) in &mut self.0 {
            process.0.stdin = None;
        }
        let mut flows = Vec::new();
        for (_, lines) in &mut self.0 {
            let line = lines.next().expect("load.py has failed").unwrap();
            flows.extend(serde_json::from_str::<Vec<Value>>(&line).unwrap());
        }
        let delays = flows.iter().filter_map(|flow| flow["delay"].as_f64());
        let delay_max = delays.fold(0.0, f64::max);
        println!(
            "{} mixed flows, delayed by up to {delay_max} s",
            flows.len()
        );
        let failed = flows.iter().filter(|flow| flow["error"].is_string());
        assert_none("flows failed", failed.map(Value::to_string));
        Flows(flows)
    }
}

/// Successful flows. Each has a trace id of its own.
pub struct Flows(Vec<Value>);

impl Flows {
    /// The tokens that the upstreams have reported.
    pub fn tokens(&self) -> u64 {
        self.0
            .iter()
            .map(|flow| flow["tokens"].as_u64().unwrap())
            .sum()
    }

    /// Asserts that each call has one event, and that delegated calls name their original caller.
    pub fn assert_recorded_once(&self, trail: &[Value]) {
        let misrecorded = self.0.iter().filter_map(|flow| {
            let calls: Vec<&Value> = trail
                .iter()
                .filter(|event| event["spec"]["trace"]["trace_id"] == flow["trace"])
                .filter(|event| matches!(action(event), "INVOKE" | "INFER"))
                .collect();
            let is_right = flow["calls"] == calls.len() && is_one_request(&calls);
            (!is_right).then(|| format!("{flow}: {}", serde_json::json!(calls)))
        });
        assert_none("flows have wrong events", misrecorded);
    }
}

/// The type of an event. An intent without an outcome has no `spec`.
fn action(event: &Value) -> &str {
    event["spec"]["action"]["type"]
        .as_str()
        .unwrap_or("UNFINISHED")
}

/// Whether one of the calls began a request, and all others were made on behalf of its caller.
fn is_one_request(calls: &[&Value]) -> bool {
    calls.iter().any(|first| {
        // A chain names an event as its caller was told, and a sidecar tells its own.
        let metadata = &first["metadata"];
        let request = metadata.get("callerEvent").unwrap_or(&metadata["name"]);
        calls.iter().filter(|call| *call != first).all(|call| {
            let chain = &call["metadata"]["chain"];
            chain["invalid"].is_null()
                && chain["request"] == *request
                && chain["onBehalfOf"]["name"] == first["spec"]["agent"]["name"]
        })
    })
}

/// Asserts that the trail reports no lost call and no lost record.
#[track_caller]
pub fn assert_nothing_lost(mesh: &crate::Mesh) {
    let trail = mesh.trail_with_intents();
    let notices = trail
        .iter()
        .filter(|event| matches!(action(event), "RECOVER" | "GAP" | "UNFINISHED"));
    assert_none("events report a loss", notices.map(Value::to_string));
}

#[track_caller]
fn assert_none(what: &str, problems: impl Iterator<Item = String>) {
    let problems: Vec<String> = problems.collect();
    let count = problems.len();
    let list = problems.join("\n");
    assert!(problems.is_empty(), "{count} {what}:\n{list}");
}
