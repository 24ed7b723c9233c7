//! The current binary opens a data folder that an earlier release wrote, and loses nothing.

use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;

use kgents_tests::http::message;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Mesh, Postgres, Setup, Sidecar, until};
use serde_json::{Value, json};

use super::expected::{Denial, Expected, OpenErasure, OpenProposal, StoredSidecar, Task};
use crate::sidecars::identity::now_ms;

/// Permissions that the checks need and the stored policies do not grant.
const POLICIES: &str = r#"
@id("govern") permit (principal is Reflex, action in [Action::"govern"], resource);
@id("review") permit (principal is User, action == Action::"approve", resource);
"#;

#[test]
fn the_data_of_every_release_opens_and_can_be_written_to() {
    let _folder = kgents_tests::keep_state_in_folder();
    for release in super::releases() {
        println!("{}", release.display());
        check_release(&release, None);
    }
}

#[test]
#[ignore = "replicas"]
fn the_data_of_every_release_imports_runs_on_postgres_and_exports_again() {
    // Only the import moves these meshes to a database.
    let _folder = kgents_tests::keep_state_in_folder();
    for release in super::releases() {
        let Some(server) = Postgres::start() else {
            return;
        };
        println!("{}", release.display());
        check_release(&release, Some(&server));
    }
}

/// With a database, the mesh is imported first and exported at the end.
fn check_release(release: &Path, database: Option<&Postgres>) {
    let expected = fs::read(release.join("stored.json")).unwrap();
    let expected: Expected = serde_json::from_slice(&expected).unwrap();
    let addresses = expected
        .agent_address
        .iter()
        .chain(&expected.peer_addresses);
    let _peers: Vec<Scripted> = addresses.copied().map(stored_peer).collect();
    let mut mesh = unpack(release, &expected);
    if let Some(server) = database {
        import(&mesh, server);
    }

    let report = verify_audit(&mesh, &expected);
    assert_eq!(report["events"], expected.audit.events, "{report}");
    assert_eq!(report["head"]["root"], expected.audit.root, "{report}");
    let old_events = mesh.trail();
    assert_eq!(old_events.len(), expected.audit.events);

    mesh.up();
    check_state(&mesh, &expected);
    if let Some(denial) = &expected.denied_by_reflex {
        check_reflex(&mesh, denial);
    }
    if let Some(sidecar) = &expected.sidecar {
        resume_sidecar(&mesh, sidecar);
    }
    // The second start reads what the current binary wrote over the old data.
    mesh.restart();
    check_state(&mesh, &expected);
    if let Some(proposal) = &expected.proposal {
        merge_proposal(&mesh, proposal);
    }
    if let Some(erasure) = &expected.erasure {
        resume_erasure(&mesh, erasure);
    }
    mesh.terminate();
    assert!(mesh.ended().success());

    let events = mesh.trail();
    assert_eq!(verify_audit(&mesh, &expected)["events"], events.len());
    let (old, new) = events.split_at(old_events.len());
    assert_eq!(old, old_events);
    // The same input hashes to the same value only under the stored HMAC key.
    let hashes = |events| distinct(events, "/spec/action/input_hash");
    assert!(!hashes(old).is_disjoint(&hashes(new)));
    assert_eq!(distinct(&events, "/metadata/name").len(), events.len());
    assert!(!distinct(new, "/spec/action/type").contains("GAP"));
    if database.is_some() {
        export(&mut mesh, &expected);
    }
}

fn import(mesh: &Mesh, server: &Postgres) {
    let events = mesh.trail();
    let (url, key) = (server.url(), server.key_file().display().to_string());
    mesh.json(&["state", "import", "--state", &url, "--state-key", &key]);
    assert!(!mesh.data().join("audit/vkey").exists());
    assert_eq!(mesh.trail(), events);
}

fn export(mesh: &mut Mesh, expected: &Expected) {
    let events = mesh.trail();
    let root = verify_audit(mesh, expected)["head"]["root"].take();
    assert_eq!(mesh.json(&["state", "export"])["root"], root);
    assert!(!mesh.data().join("state.json").exists());
    assert_eq!(verify_audit(mesh, expected)["head"]["root"], root);
    assert_eq!(mesh.trail(), events);
    mesh.up();
    check_keys_and_task(mesh, expected);
    check_account(mesh, expected);
}

/// Listens at a stored address, which the mesh calls. It serves no valid card, so the cards that
/// the mesh shows can only be the stored ones.
fn stored_peer(address: SocketAddr) -> Scripted {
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
    // `-m` resets modification times, because caches evict files unused for 30 days.
    let status = Command::new("tar")
        .arg("-xzmf")
        .arg(release.join("stored.tgz"))
        .current_dir(mesh.scratch())
        .status();
    assert!(status.unwrap().success());
    mesh.write("policies/checks.cedar", POLICIES);
    if let Some(proposal) = &expected.proposal {
        postpone_expiry(&mesh, proposal);
    }
    mesh
}

/// Sets a proposal's creation time to now, because it expires after a day. Nothing else changes.
fn postpone_expiry(mesh: &Mesh, proposal: &OpenProposal) {
    let path = mesh.data().join(format!("proposals/{}.json", proposal.id));
    let text = fs::read_to_string(&path).unwrap();
    let stored: Value = serde_json::from_str(&text).unwrap();
    let field = |ms: u64| format!("\"created_ms\":{ms}");
    let created = field(stored["created_ms"].as_u64().unwrap());
    assert!(text.contains(&created), "{text}");
    fs::write(path, text.replace(&created, &field(now_ms()))).unwrap();
}

/// Verifies the audit log and the signed report against the public key that the release published.
fn verify_audit(mesh: &Mesh, expected: &Expected) -> Value {
    fs::write(mesh.scratch().join("audit.key"), &expected.audit.key).unwrap();
    if let Some(report) = &expected.report {
        mesh.json(&["compliance", "verify", report, "--key", "audit.key"]);
    }
    let report = mesh.json(&["audit", "verify", "--key", "audit.key"]);
    assert_eq!(report["ok"], true, "{report}");
    assert_eq!(report["unknown"], 0, "{report}");
    report
}

/// The strings that the events have at a JSON pointer.
fn distinct<'a>(events: &'a [Value], pointer: &str) -> BTreeSet<&'a str> {
    let fields = events.iter().filter_map(|event| event.pointer(pointer));
    fields.filter_map(Value::as_str).collect()
}

fn check_keys_and_task(mesh: &Mesh, expected: &Expected) {
    let token = jsonwebtoken::decode_header(mesh.token(&[])).unwrap();
    assert_eq!(token.kid.as_ref(), Some(&expected.token_key_id));
    if let Some(task) = &expected.task {
        check_task(mesh, task);
    }
}

fn check_state(mesh: &Mesh, expected: &Expected) {
    check_keys_and_task(mesh, expected);
    let operator = mesh.client();
    for (path, fields) in &expected.resources {
        let actual = operator.get(path).json();
        assert!(contains(&actual, fields), "{path}: {actual} lacks {fields}");
    }
    for (line, fields) in &expected.commands {
        let actual = mesh.json(&line.split(' ').collect::<Vec<_>>());
        assert!(contains(&actual, fields), "{line}: {actual} lacks {fields}");
    }
    check_account(mesh, expected);
}

fn check_account(mesh: &Mesh, expected: &Expected) {
    let question = format!("balance {}", expected.account["account"].as_str().unwrap());
    let balance = mesh.client().say("/agents/b-gent", &question).json();
    let parts = &balance["result"]["message"]["parts"];
    let data = json!([{"data": expected.account}]);
    assert!(contains(parts, &data), "{balance} lacks {data}");
}

/// The request names no agent: the mesh must know the task's agent and its owner.
fn check_task(mesh: &Mesh, task: &Task) {
    let params = json!({"id": task.id});
    let get_task = |user| mesh.client_of(user).rpc("/", "GetTask", &params);
    let found = get_task(&task.owner).json();
    assert_eq!(found["result"]["id"], task.id, "{found}");
    assert_eq!(get_task("stranger").refusal().reason, "TASK_NOT_FOUND");
}

/// The sidecar starts without a join token, keeps its id, and ships what it records next.
fn resume_sidecar(mesh: &Mesh, stored: &StoredSidecar) {
    let mut sidecar = Sidecar::new(mesh, &[]);
    fs::rename(mesh.scratch().join("sidecar"), sidecar.data()).unwrap();
    // The nucleus may have forgotten it by now. The sidecar knows that from this file's age.
    let shipped = fs::File::open(sidecar.data().join("shipped.json")).unwrap();
    shipped.set_modified(std::time::UNIX_EPOCH).unwrap();
    let own_events = |sidecar: &Sidecar| {
        let mut verify = Command::new(kgents_tests::binary());
        verify.args(["audit", "verify", "-o", "json", "--data"]);
        let report = kgents_tests::process::run(verify.arg(sidecar.data())).unwrap();
        serde_json::from_str::<Value>(&report).unwrap()["events"].take()
    };
    assert_eq!(own_events(&sidecar), stored.events);
    sidecar.up();
    assert_eq!(sidecar.id(), stored.id);
    let answer = sidecar.client().say("/agents/echo", "hello");
    let event = mesh.event(answer.header("kgents-event").unwrap());
    assert_eq!(event["metadata"]["recordedBy"], stored.id, "{event}");
    sidecar.stop();
    assert_eq!(own_events(&sidecar), stored.events + 1);
}

fn merge_proposal(mesh: &Mesh, proposal: &OpenProposal) {
    let path = format!("/v1/proposals/{}", proposal.id);
    for number in 0..proposal.approvals {
        let reviewer = mesh.client_of(&format!("reviewer-{number}"));
        let answer = reviewer.post(&format!("{path}/approve"), &json!({}));
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    let operator = mesh.client();
    let merged = until("the stored proposal to merge", || {
        Some(operator.get(&path).json()).filter(|shown| shown["phase"] == "Merged")
    });
    let written = fs::read_to_string(mesh.dir().join(&proposal.file)).unwrap();
    assert_eq!(merged["after"], written);
}

/// The stored hold blocks the erasure. After its release, the same request continues.
fn resume_erasure(mesh: &Mesh, erasure: &OpenErasure) {
    let request = json!({"subject": erasure.subject});
    let erase = || mesh.client().post("/v1/compliance/erasures", &request);
    let held = erase().text();
    assert!(held.contains("legal hold"), "{held}");
    mesh.json(&["compliance", "hold", &erasure.hold, "--release"]);
    let resumed = erase().json();
    assert_eq!(resumed["request"], erasure.request, "{resumed}");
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
