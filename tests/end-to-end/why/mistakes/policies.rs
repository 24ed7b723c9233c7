//! Mistakes with policies and grants. Each has a user of its own.

use kgents_tests::process::has;
use kgents_tests::relay::Relay;
use kgents_tests::{Agent, Mesh, Setup};
use serde_json::json;

use super::programs::{install, server};
use super::symptom::{Outcome, Symptom, answered, call_tool, checked, cli_as};
use super::{Fix, Mistake, check, register, remove, write_card};

fn grant(mesh: &Mesh, flags: &str) {
    let words: Vec<_> = flags.split(' ').collect();
    mesh.json(&[&["access", "grant"], &*words].concat());
}

fn call(mesh: &Mesh, user: &str) -> Outcome {
    cli_as(mesh, user, &["call", "expenses", "hello"])
}

fn search(mesh: &Mesh, user: &str) -> Outcome {
    call_tool(&mesh.client_of(user), "files", "search", &json!({}))
}

/// Has `planner` call an agent. It answers with what it got, so only `why` sees the failure.
fn delegate(mesh: &Mesh, user: &str, agent: &str) -> Outcome {
    let text = format!("call {agent} hello");
    let answer = mesh.client_of(user).say("/agents/planner", &text);
    answered(&answer)?;
    if answer.words() == "hello" {
        return Ok(());
    }
    Err(Symptom {
        event: answer.header("kgents-event").map(str::to_owned),
        ..Symptom::default()
    })
}

fn write_secrets_policy(mesh: &Mesh, guard: &str) {
    let condition = format!(r#"context has tool && {guard}context.args.query like "*secret*""#);
    let scope = r#"principal == User::"eve", action == Action::"invoke", resource"#;
    let policy = format!(r#"@id("no-secrets") forbid ({scope}) when {{ {condition} }};"#);
    mesh.write("policies/no-secrets.cedar", &policy);
}

const TEAM: &str = r#"@id("team") permit (principal in Group::"team", action, resource is Agent)"#;

pub const MISTAKES: &[Mistake<Mesh>] = &[
    Mistake {
        title: "The agent was added without `--allow` or a grant",
        stage: |_| {},
        attempt: |mesh| call(mesh, "sam"),
        names: &["sam", "`expenses`", "polic"],
        fix: Fix::Run("kgents access grant"),
    },
    Mistake {
        title: "The grant is for other tools",
        stage: |mesh| grant(mesh, "--user kim --agent files --tools read"),
        attempt: |mesh| search(mesh, "kim"),
        names: &["kim", "search", "polic"],
        fix: Fix::Run("kgents access grant"),
    },
    Mistake {
        title: "A `forbid` wins over the grant",
        stage: |mesh| {
            let scope = r#"principal == User::"sam", action == Action::"invoke", resource"#;
            mesh.write(
                "policies/freeze.cedar",
                &format!(r#"@id("freeze") forbid ({scope});"#),
            );
        },
        attempt: |mesh| call(mesh, "sam"),
        names: &["`freeze`"],
        fix: Fix::Edit("`freeze`", |mesh| remove(mesh, "policies/freeze.cedar")),
    },
    Mistake {
        title: "A policy reads an optional argument without `has`",
        stage: |mesh| {
            write_secrets_policy(mesh, "");
            grant(mesh, "--user eve --agent files");
        },
        attempt: |mesh| search(mesh, "eve"),
        names: &["no-secrets", "query"],
        fix: Fix::Edit("`has`", |mesh| {
            write_secrets_policy(mesh, "context.args has query && ")
        }),
    },
    Mistake {
        title: "The call waits for an approval",
        stage: |mesh| grant(mesh, "--user joe --agent files --approval"),
        attempt: |mesh| search(mesh, "joe"),
        names: &["approv"],
        fix: Fix::Run("kgents approvals approve"),
    },
    Mistake {
        title: "The user has a grant, but the agent that calls for her has none",
        stage: |mesh| grant(mesh, "--user sam --agent planner"),
        attempt: |mesh| delegate(mesh, "sam", "expenses"),
        names: &["planner", "`expenses`", "polic"],
        fix: Fix::Run("kgents access grant"),
    },
    Mistake {
        title: "Under enforced delegation, the agent has a grant, but its user has none",
        stage: |mesh| grant(mesh, "--user ann --agent planner"),
        attempt: |mesh| delegate(mesh, "ann", "expenses"),
        names: &["ann", "`expenses`"],
        fix: Fix::Run("kgents access grant"),
    },
    Mistake {
        title: "A policy has a syntax error, so its last valid version stays in force",
        stage: |mesh| mesh.write("policies/team.cedar", TEAM),
        attempt: |mesh| checked(mesh, "team.cedar"),
        names: &["team.cedar:1", "`;`"],
        fix: Fix::Edit("correct", |mesh| {
            mesh.write("policies/team.cedar", &format!("{TEAM};"))
        }),
    },
];

#[test]
#[ignore = "slow"]
fn each_mistake_is_named_and_its_advice_mends_it() {
    if !has("python3") {
        return;
    }
    let mut mesh = Mesh::folders(Setup {
        yaml: "delegation: { enforce: true }\napprovals: { wait: 100ms }".to_owned(),
        ..Setup::default()
    });
    let agent = Agent::start();
    register(&mesh, &agent);
    install(&mesh, "server", &server("Finds files"));
    write_card(
        &mesh,
        "files",
        json!({ "program": { "command": ["./server"] } }),
    );
    mesh.up();
    super::retry(|| search(&mesh, kgents_tests::mesh::OPERATOR).map_err(|it| it.text)).unwrap();
    let _planner = Relay::join(&mesh, "planner");
    check("Policies", mesh, MISTAKES);
}
