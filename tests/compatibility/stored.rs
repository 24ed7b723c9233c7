//! The current binary opens a data folder that an earlier release wrote, and loses nothing.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;

use kgents_tests::http::message;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Mesh, Setup, until};
use serde::Deserialize;
use serde_json::{Value, json};

/// A release's `stored.json`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    operator: String,
    agent_address: SocketAddr,
    task: Task,
    /// Fields of b-gent's balance, for an account whose window never ends.
    account: Value,
    token_key_id: String,
    audit: Audit,
    denied_by_reflex: Denial,
    /// What a GET of each path must contain.
    resources: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
struct Task {
    id: String,
    owner: String,
}

#[derive(Deserialize)]
struct Audit {
    key: String,
    events: usize,
    root: String,
}

/// A request that the stored reflex denies, with the reason from the rule's own text.
#[derive(Deserialize)]
struct Denial {
    agent: String,
    header: (String, String),
    reason: String,
}

#[test]
fn the_data_of_every_release_opens_and_can_be_written_to() {
    for release in super::releases() {
        println!("{}", release.display());
        let expected = fs::read(release.join("stored.json")).unwrap();
        let expected: Expected = serde_json::from_slice(&expected).unwrap();
        let _agent = stored_agent(expected.agent_address);
        let mut mesh = unpack(&release, &expected);

        let report = verify_audit(&mesh, &expected.audit);
        assert_eq!(report["events"], expected.audit.events, "{report}");
        assert_eq!(report["head"]["root"], expected.audit.root, "{report}");
        let old_events = mesh.trail();
        assert_eq!(old_events.len(), expected.audit.events);

        mesh.up();
        check_state(&mesh, &expected);
        check_reflex(&mesh, &expected.denied_by_reflex);
        // The second start reads what the current binary wrote over the old data.
        mesh.restart();
        check_state(&mesh, &expected);
        mesh.terminate();
        assert!(mesh.ended().success());

        let events = mesh.trail();
        assert_eq!(verify_audit(&mesh, &expected.audit)["events"], events.len());
        let (old, new) = events.split_at(old_events.len());
        assert_eq!(old, old_events);
        // The same input hashes to the same value only under the stored HMAC key.
        assert_eq!(feedback_list_hash(new), feedback_list_hash(old));
    }
}

/// Listens at the stored agent's address, which the mesh probes. It serves no valid card, so
/// the card that the mesh shows can only be the stored one.
fn stored_agent(address: SocketAddr) -> Scripted {
    assert!(address.ip().is_loopback());
    let listener = until(&format!("{address} to be free"), || {
        TcpListener::bind(address).ok()
    });
    Scripted::on(listener, |request, reply| {
        let id = &request.json()["params"]["id"];
        let task = json!({"id": id, "contextId": "c", "status": {"state": "TASK_STATE_COMPLETED"}});
        reply.json(&request.result(&task));
    })
}

fn unpack(release: &Path, expected: &Expected) -> Mesh {
    let mesh = Mesh::folders(Setup {
        operator: Some(expected.operator.clone()),
        // Without a compiler the reflex can only run from the stored component.
        env: vec![("PATH".to_owned(), String::new())],
        ..Setup::default()
    });
    fs::remove_dir_all(mesh.dir()).unwrap();
    // `-m` dates the files today: caches drop files that were unused for 30 days.
    let status = Command::new("tar")
        .arg("-xzmf")
        .arg(release.join("stored.tgz"))
        .current_dir(mesh.scratch())
        .status();
    assert!(status.unwrap().success());
    // The stored policies do not let the reflex deny requests.
    let permit =
        r#"@id("govern") permit (principal is Reflex, action in [Action::"govern"], resource);"#;
    mesh.write("policies/govern.cedar", permit);
    mesh
}

/// Verifies the audit log against the public key that the release published.
fn verify_audit(mesh: &Mesh, audit: &Audit) -> Value {
    fs::write(mesh.scratch().join("audit.key"), &audit.key).unwrap();
    let report = mesh.json(&["audit", "verify", "--key", "audit.key"]);
    assert_eq!(report["ok"], true, "{report}");
    assert_eq!(report["unknown"], 0, "{report}");
    report
}

fn feedback_list_hash(events: &[Value]) -> &str {
    let mut actions = events.iter().map(|event| &event["spec"]["action"]);
    let action = actions.find(|action| action["method"] == "ListFeedback");
    action.unwrap()["input_hash"].as_str().unwrap()
}

fn check_state(mesh: &Mesh, expected: &Expected) {
    let token = jsonwebtoken::decode_header(mesh.token(&[])).unwrap();
    assert_eq!(token.kid.as_ref(), Some(&expected.token_key_id));

    // The request names no agent: the mesh must know the task's agent and its owner.
    let task = json!({"id": expected.task.id});
    let get_task = |user| mesh.client_of(user).rpc("/", "GetTask", &task);
    let found = get_task(&expected.task.owner).json();
    assert_eq!(found["result"]["id"], expected.task.id, "{found}");
    assert_eq!(get_task("stranger").refusal().reason, "TASK_NOT_FOUND");

    let operator = mesh.client();
    for (path, fields) in &expected.resources {
        let actual = operator.get(path).json();
        assert!(contains(&actual, fields), "{path}: {actual} lacks {fields}");
    }

    let question = format!("balance {}", expected.account["account"].as_str().unwrap());
    let balance = operator.say("/agents/b-gent", &question).json();
    let parts = &balance["result"]["message"]["parts"];
    let data = json!([{"data": expected.account}]);
    assert!(contains(parts, &data), "{balance} lacks {data}");
}

fn check_reflex(mesh: &Mesh, denial: &Denial) {
    let agent = Agent::named(denial.agent.clone().leak());
    mesh.add(&agent);
    let path = format!("/agents/{}", denial.agent);
    let request = mesh
        .client()
        .rpc_request(&path, "SendMessage", &message("hello"));
    let allowed = request.clone().send().json();
    assert!(allowed["result"].is_object(), "{allowed}");
    let (name, value) = &denial.header;
    let denied = request.header(name, value).send().refusal();
    assert!(denied.message.contains(&denial.reason), "{denied:?}");
    mesh.json(&["agents", "remove", &denial.agent]);
}

/// Whether `actual` has every field and array element of `expected`. It may have more.
fn contains(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => fields
            .iter()
            .all(|(name, field)| contains(&actual[name], field)),
        (Value::Array(actual), Value::Array(expected)) => expected
            .iter()
            .all(|expected| actual.iter().any(|actual| contains(actual, expected))),
        _ => actual == expected,
    }
}
