//! Approvals with the official MCP clients, which the scripts `tests/clients/mcp_approval.*` drive.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use kgents_tests::process::Killed;
use kgents_tests::python::python;
use kgents_tests::{node, root, until};
use serde_json::{Value, json};

use super::server::DONE;
use super::{Shop, large_refund};

/// A script that starts a call for each line of its input.
struct Script {
    process: Killed,
    output: PathBuf,
    /// The number of the latest call.
    calls: u32,
}

impl Script {
    fn start(command: &mut Command, shop: &Shop) -> Self {
        let output = shop.mesh.scratch().join("client");
        command
            .env("KGENTS_MESH", shop.mesh.url())
            .env("KGENTS_TOKEN", shop.mesh.token(&["--user", "ada"]))
            .stdin(Stdio::piped())
            .stdout(File::create(&output).unwrap());
        Self {
            process: Killed(command.spawn().unwrap()),
            output,
            calls: 0,
        }
    }

    fn send(&mut self, mut line: Value) {
        self.calls += 1;
        line["id"] = json!(self.calls);
        writeln!(self.process.0.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    fn call(&mut self, arguments: &Value) {
        self.send(json!({ "arguments": arguments, "timesOut": false }));
    }

    /// Waits until the latest call reports `text`.
    #[track_caller]
    fn until_reported(&mut self, text: &str) {
        let prefix = format!("{} ", self.calls);
        until(text, || {
            let output = fs::read_to_string(&self.output).unwrap();
            assert_eq!(self.process.0.try_wait().unwrap(), None, "{output}");
            let reports = || output.lines().filter_map(|line| line.strip_prefix(&prefix));
            let is_reported = reports().any(|report| report.contains(text));
            let has_ended =
                output.ends_with('\n') && reports().any(|report| report.starts_with("ended"));
            assert!(is_reported || !has_ended, "no `{text}` in: {output}");
            is_reported.then_some(())
        });
    }

    /// Waits for the latest call's progress notification, and returns its approval's id.
    #[track_caller]
    fn held(&mut self, shop: &Shop) -> String {
        self.until_reported("waiting for approval");
        let id = shop.pending();
        self.until_reported(&id);
        id
    }

    #[track_caller]
    fn assert_held_and_deny(&mut self, shop: &Shop) {
        shop.deny(&self.held(shop));
        self.until_reported("wrong order");
    }
}

fn check(command: &mut Command) {
    let mut shop = Shop::start("");
    let mut script = Script::start(command, &shop);
    let [approved, denied, repeated, interrupted] =
        ["approved", "denied", "repeated", "interrupted"].map(large_refund);

    script.call(&approved);
    let id = script.held(&shop);
    shop.server.assert_not_called();
    shop.approve(&id);
    script.until_reported(DONE);

    script.call(&denied);
    script.assert_held_and_deny(&shop);
    script.call(&denied);
    script.until_reported("wrong order");

    script.send(json!({ "arguments": repeated, "timesOut": true }));
    script.until_reported("timed out");
    shop.approve(&script.held(&shop));
    script.until_reported(DONE);

    script.call(&interrupted);
    let id = script.held(&shop);
    shop.crash();
    assert_eq!(shop.pending(), id);
    shop.approve(&id);
    shop.crash();
    script.call(&json!({ "order": "interrupted", "amount": 301 }));
    script.assert_held_and_deny(&shop);
    script.call(&interrupted);
    script.until_reported(DONE);
    shop.crash();
    assert_eq!(shop.approval(&id)["status"], "used");
    script.call(&interrupted);
    script.assert_held_and_deny(&shop);
    script.call(&denied);
    script.until_reported("wrong order");

    assert_eq!(shop.server.calls(), [approved, repeated, interrupted]);
}

#[test]
#[ignore = "slow"]
fn with_the_python_client_an_approved_call_runs_once_and_no_other_also_across_kill_9() {
    let python = match python(&root().join("tests/clients/requirements-mcp.txt")) {
        Ok(python) => python,
        Err(why) => {
            println!("skipped: mcp-sdk: {why}");
            return;
        }
    };
    let script = root().join("tests/clients/mcp_approval.py");
    for mode in ["auto", "legacy"] {
        check(Command::new(&python).arg(&script).arg(mode));
    }
}

#[test]
fn with_the_typescript_client_an_approved_call_runs_once_and_no_other_also_across_kill_9() {
    let folder = match node::installed("clients") {
        Ok(folder) => folder,
        Err(why) => {
            println!("skipped: npm: {why}");
            return;
        }
    };
    // Node looks for packages next to the script.
    let script = folder.join("mcp_approval.mjs");
    fs::copy(root().join("tests/clients/mcp_approval.mjs"), &script).unwrap();
    check(Command::new(node::program(&folder)).arg(script));
}
