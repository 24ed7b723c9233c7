//! An alert names its subject, and ends with its cause.

use super::*;
use crate::governance::{assert_has, setup};
use crate::keys::Key;
use kgents_tests::{Agent, Sidecar};

const WATCHER: &str =
    r#"permit (principal == User::"watcher", action == Action::"observe", resource);"#;

fn alert(client: &Client, name: &str) -> Option<Value> {
    let status = client.get("/v1/status").json();
    let mut all = status["alerts"].as_array().unwrap().iter();
    all.find(|alert| alert["name"] == name).cloned()
}

/// Waits until the status and the metrics name `subject`, and returns the alert's message.
#[track_caller]
pub fn until_named(mesh: &Mesh, name: &str, subject: &str) -> String {
    let found = until(&format!("{name} about {subject}"), || {
        alert(&mesh.client(), name).filter(|alert| alert["subjects"] == json!([subject]))
    });
    assert_has(
        mesh.metrics(),
        &format!(r#"{{alert="{name}",subject="{subject}","#),
    );
    let message = found["message"].as_str().unwrap().to_owned();
    assert_has(&message, subject);
    message
}

#[track_caller]
pub fn until_ended(mesh: &Mesh, name: &str) {
    until(&format!("the end of {name}"), || {
        alert(&mesh.client(), name).is_none().then_some(())
    });
    assert!(
        !mesh
            .metrics()
            .contains(&format!(r#"alert="{name}",subject"#))
    );
}

#[test]
fn anomalies_names_a_blocked_caller_to_auditors_until_she_is_allowed_or_her_key_is_revoked() {
    let mesh = Mesh::with(setup("", &[("policies/watcher.cedar", WATCHER)]));
    let ada = mesh.client_of("ada@example.com");
    ada.say("/agents/echo", "hello");
    assert_has(
        until_named(&mesh, "Anomalies", "ada@example.com"),
        "kgents why evt-",
    );
    let seen = alert(&mesh.client_of("watcher"), "Anomalies").unwrap();
    assert!(!seen.to_string().contains("ada"), "{seen}");
    let grant = [
        "access",
        "grant",
        "--user",
        "ada@example.com",
        "--agent",
        "echo",
    ];
    mesh.cli(&grant).ended(0);
    until("her call", || {
        ada.say("/agents/echo", "hello")
            .json()
            .get("result")
            .cloned()
    });
    until_ended(&mesh, "Anomalies");

    let key = Key::create(&mesh, &["--user", "eve"]);
    key.client(&mesh).say("/agents/echo", "hello");
    until_named(&mesh, "Anomalies", "eve");
    mesh.cli(&["keys", "revoke", &key.id]).ended(0);
    until_ended(&mesh, "Anomalies");
}

#[test]
fn policies_invalid_names_the_file_until_it_is_fixed() {
    let mesh = Mesh::start();
    mesh.write("policies/broken.cedar", "permit (");
    until_named(&mesh, "PoliciesInvalid", "broken.cedar");
    mesh.write("policies/broken.cedar", WATCHER);
    until_ended(&mesh, "PoliciesInvalid");
}

#[test]
fn sidecar_not_joined_names_the_agent_until_it_joins() {
    let mesh = Mesh::start();
    let expired = mesh.json(&["identity", "join", "planner", "--ttl", "1ms"]);
    let mut refused = Sidecar::new(&mesh, &["--join", expired["token"].as_str().unwrap()]);
    assert!(!refused.try_up());
    until_named(&mesh, "SidecarNotJoined", "planner");
    let _joined = Sidecar::join(&mesh, "planner", None);
    until_ended(&mesh, "SidecarNotJoined");
}

#[test]
fn agent_calls_failing_takes_two_callers_and_ends_with_a_resume() {
    let agents = Flaky::pair(WEATHER);
    let mesh = Mesh::with(with_agents(Setup::default(), &agents));
    let modes = [Mode::Status(500), Mode::TaskState("TASK_STATE_FAILED")];
    for (agent, mode) in agents.iter().zip(modes) {
        agent.set(mode);
        let call = |user, times| {
            let client = mesh.client_of(user);
            (0..times).for_each(|_| drop(client.say(&agent.path(), "hello")));
        };
        call("eve", 8);
        until("the status to count the calls", || {
            let status = mesh.client().get("/v1/status").json();
            let is_counted = |one: &Value| one["name"] == agent.name && one["calls"]["failed"] == 8;
            status["agents"]["listed"]
                .as_array()?
                .iter()
                .any(is_counted)
                .then_some(())
        });
        assert_eq!(alert(&mesh.client(), "AgentCallsFailing"), None, "{mode:?}");
        call("ada", 2);
        until_named(&mesh, "AgentCallsFailing", &agent.name);
        mesh.cli(&["agents", "resume", &agent.name]).ended(0);
        until_ended(&mesh, "AgentCallsFailing");
    }
}

#[test]
fn agent_calls_failing_ends_when_the_agent_is_removed() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    crate::agent_commands::fail_calls(&mesh, "parrot");
    until_named(&mesh, "AgentCallsFailing", "parrot");
    mesh.cli(&["agents", "remove", "parrot"]).ended(0);
    until_ended(&mesh, "AgentCallsFailing");
}
