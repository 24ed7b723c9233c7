//! The CLI names what failed, and can finish what it starts.

use std::process::Command;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, CommandOutput, Mesh, Setup};
use serde_json::json;

use super::errors::with_files;

#[track_caller]
fn assert_says(output: &CommandOutput, text: &str) {
    assert!(output.stderr.contains(text), "{text}: {output:?}");
}

#[test]
fn a_failed_command_names_the_agent_the_event_and_the_next_step() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let failed = mesh.cli(&["call", "parrot", "fail", "--output", "json"]);
    let error = &failed.json()["error"];
    let event = error["event"].as_str().unwrap();
    assert_eq!(error["agent"], "parrot");
    assert_eq!(error["code"], "OUT_OF_PAPER");
    assert_eq!(error["message"], "the printer is out of paper");
    assert_eq!(mesh.event(event)["spec"]["action"]["target"], "parrot");
    assert_eq!(
        failed.stderr,
        format!("error: `parrot` failed: the printer is out of paper\nnext: kgents why {event}\n")
    );

    let task = json!({ "id": "t", "contextId": "c", "status": { "state": "TASK_STATE_FAILED" } });
    agent.answer_raw(json!({ "task": task }).to_string());
    let failed = mesh.cli(&["call", "parrot", "raw"]).ended(1);
    assert_says(&failed, "next: kgents why evt-");

    drop(agent);
    let failed = mesh.cli(&["call", "parrot", "hello", "--output", "json"]);
    assert_eq!(failed.json()["error"]["cause"], "CONNECTION_REFUSED");
    assert_says(&failed, "`parrot`");
}

#[test]
fn the_printed_command_replies_to_a_task_that_needs_input() {
    let agent = Scripted::start(|request, reply| {
        if request.method != "POST" {
            let interface =
                json!({ "url": "/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" });
            return reply.json(&json!({ "name": "expenses", "supportedInterfaces": [interface] }));
        }
        let body = request.json();
        let message = &body["params"]["message"];
        let (state, text) = if message["taskId"] == "it's 1" && message["contextId"] == "c1" {
            ("TASK_STATE_COMPLETED", message["parts"].clone())
        } else {
            (
                "TASK_STATE_INPUT_REQUIRED",
                json!([{ "text": "How much?" }]),
            )
        };
        let said = json!({ "messageId": "q", "role": "ROLE_AGENT", "parts": text });
        let task = json!({ "id": "it's 1", "contextId": "c1", "status": { "state": state, "message": said } });
        let is_read = body["method"] == "GetTask";
        reply.json(&request.result(&if is_read {
            task
        } else {
            json!({ "task": task })
        }));
    });
    let mesh = Mesh::start();
    mesh.cli(&["agents", "add", &agent.url]).ended(0);
    let asked = mesh.cli(&["call", "expenses", "my receipt"]).ended(0);
    let command = asked.stderr.trim().strip_prefix("reply with: ").unwrap();
    let replied = Command::new("sh")
        .args(["-c", &command.replace(" TEXT", " 40 EUR")])
        .env("USER", kgents_tests::mesh::OPERATOR)
        .output()
        .unwrap();
    assert!(replied.stdout.starts_with(b"40 EUR\n"), "{replied:?}");

    let replied = mesh.cli(&["tasks", "reply", "it's 1", "41 EUR"]).ended(0);
    assert!(replied.stdout.starts_with("41 EUR\n"), "{replied:?}");
    let unknown = mesh.cli(&["tasks", "reply", "other", "42 EUR", "--output", "json"]);
    assert_eq!(unknown.json()["error"]["code"], "TASK_NOT_FOUND");
}

#[test]
fn a_tool_is_called_by_name_and_each_mistake_is_explained() {
    let (mesh, _server) = with_files();
    let call = |more: &[&str]| mesh.cli(&[&["call", "files"][..], more].concat());
    let whole = r#"{"tool": "read", "arguments": {"path": "a"}}"#;
    for form in [
        &["--tool", "read", "--json", r#" {"path": "a"}"#][..],
        &["run", "--json", whole],
    ] {
        let read = call(form).ended(0);
        assert!(read.stdout.starts_with("the text of a\n"), "{read:?}");
    }
    for (form, code, expected) in [
        (
            &["--tool", "read", "--json", "{path"][..],
            2,
            "invalid JSON",
        ),
        (
            &["--tool", "read", "--json", "[]"],
            2,
            "must be a JSON object",
        ),
        (&["--tool", "read", "a"], 2, "cannot be used with"),
        (&["--tool", "raed"], 1, "did you mean `read`?"),
        (
            &["--tool", "read"],
            1,
            "`files` failed: KeyError\nhint: add the required arguments: `path`\nnext: kgents why evt-",
        ),
    ] {
        assert_says(&call(form).ended(code), expected);
    }
    let forbidden = call(&["--tool", "shredd"]).ended(1);
    assert!(!forbidden.stderr.contains("`shred`"), "{forbidden:?}");
}

#[test]
fn a_misspelt_name_gets_a_suggestion() {
    let reflex = "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: { name: banned }\nspec:\n  \
                  trigger: { request: { from: eve } }\n  when: has(request.skill)\n  \
                  then: [ { deny: { reason: banned } } ]\n";
    let budget = crate::governance::budget("mesh", "tokens: 1000");
    let files = [
        ("reflexes/banned.yaml", reflex.to_owned()),
        ("budgets/mesh.yaml", budget),
    ];
    let mesh = Mesh::with(Setup {
        files: files.map(|(path, text)| (path.to_owned(), text)).into(),
        ..Setup::default()
    });
    kgents_tests::until("the reflex", || {
        (mesh.client().get("/v1/reflexes/banned").status == 200).then_some(())
    });
    for (command, meant) in [
        (["call", "ecco", "hello"], "echo"),
        (["agents", "show", "b-gnet"], "b-gent"),
        (["budget", "show", "mseh"], "mesh"),
        (["reflex", "explain", "baned"], "banned"),
    ] {
        let failed = mesh.cli(&command).ended(1);
        assert_says(&failed, &format!("hint: did you mean `{meant}`?"));
    }
}
