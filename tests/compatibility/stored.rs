//! The current binary opens the state that an earlier release wrote, and loses nothing.

use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Mesh, Postgres, Sidecar, until};
use serde_json::{Value, json};

use super::expected::{Denial, Expected, OpenErasure, OpenProposal, StoredSidecar, Task};
use super::unpack::{Env, Source, clock, lock, unpack};
use super::{safeguards, tools, user};
use crate::replacements::{digest, until_running};
use crate::stats::stats;

/// The first bytes of a Zstandard frame (RFC 8878).
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

#[test]
fn the_data_of_every_release_opens_and_can_be_written_to() {
    for (release, expected) in releases() {
        check_release(&release, &expected, Source::Folder);
    }
}

#[test]
fn the_backup_of_an_earlier_release_restores() {
    for (release, expected) in releases() {
        if let Some(archive) = &expected.backup {
            check_release(&release, &expected, Source::Backup(archive));
        }
    }
}

#[test]
fn the_database_of_an_earlier_release_opens_and_can_be_written_to() {
    for (release, expected) in releases() {
        if let Some(dump) = &expected.dump
            && let Some(server) = Postgres::start()
        {
            check_release(&release, &expected, Source::Dump(dump, &server));
        }
    }
}

fn releases() -> impl Iterator<Item = (PathBuf, Expected)> {
    super::releases().into_iter().map(|release| {
        let expected = fs::read(release.join("stored.json")).unwrap();
        (release, serde_json::from_slice(&expected).unwrap())
    })
}

/// An imported mesh is exported at the end.
fn check_release(release: &Path, expected: &Expected, source: Source) {
    println!("{}", release.display());
    let Some(clock) = clock(release) else {
        return;
    };
    // Only the source decides whether these meshes use a database.
    let _folder = kgents_tests::keep_state_in_folder();
    let _ports = lock(release);
    let addresses = expected
        .agent_address
        .iter()
        .chain(&expected.peer_addresses);
    let _peers: Vec<Scripted> = addresses.copied().map(stored_peer).collect();
    let _user_peers = expected.user.as_ref().map(user::peers);
    let mut mesh = unpack(release, expected, source, &clock);
    let pinned = expected.pinned.as_ref();
    let _server = pinned.map(|pinned| Scripted::on(bind(pinned.address), tools::server(pinned)));

    if let (Source::Folder, Some(segment)) = (source, &expected.audit.compressed_segment) {
        let bytes = fs::read(mesh.data().join(segment)).unwrap();
        assert!(bytes.starts_with(&ZSTD_MAGIC));
    }
    let report = verify_audit(&mesh, expected);
    let old_events = mesh.trail();
    assert_eq!(report["events"], old_events.len(), "{report}");
    let added = &old_events[expected.audit.events..];
    if matches!(source, Source::Dump(..)) && !expected.replaced_deciders.is_empty() {
        // A mesh has run on the dump. It records its replaced deciders, and seals the old segment.
        let mut kinds = distinct(added, "/spec/action/type");
        kinds.remove("SEAL");
        assert_eq!(kinds, ["DECIDER_CHANGE"].into());
    } else {
        assert_eq!(added, [] as [Value; 0]);
        assert_eq!(report["head"]["root"], expected.audit.root, "{report}");
    }

    mesh.up();
    check_state(&mesh, expected, source);
    if let Some(denial) = &expected.denied_by_reflex {
        check_reflex(&mesh, denial);
    }
    if let Some(sidecar) = &expected.sidecar {
        resume_sidecar(&mesh, sidecar, clock);
    }
    // The second start reads what the current binary wrote over the old data.
    mesh.restart();
    check_state(&mesh, expected, source);
    if let Some(stored) = &expected.safeguards {
        safeguards::check(&mesh, stored);
    }
    if let Some(approval) = &expected.used_approval {
        check_approval(&mesh, approval, source);
    }
    if let Some(proposal) = &expected.proposal {
        merge_proposal(&mesh, proposal);
    }
    if let Some(erasure) = &expected.erasure {
        resume_erasure(&mesh, erasure);
    }
    if let Some(stored) = &expected.user {
        user::exhaust_cap(&mut mesh, stored);
    }
    mesh.terminate();
    assert!(mesh.ended().success());

    let events = mesh.trail();
    assert_eq!(verify_audit(&mesh, expected)["events"], events.len());
    let (old, new) = events.split_at(old_events.len());
    assert_eq!(old, old_events);
    // The same input hashes to the same value only under the stored HMAC key.
    let hashes = |events| distinct(events, "/spec/action/input_hash");
    assert!(!hashes(old).is_disjoint(&hashes(new)));
    assert_eq!(distinct(&events, "/metadata/name").len(), events.len());
    let gaps = new.iter().map(|event| &event["spec"]);
    let gaps = gaps.filter(|spec| spec["action"]["type"] == "GAP");
    let gaps: Vec<&Value> = gaps.map(|spec| &spec["decision"]["reason"]).collect();
    match source {
        Source::Backup(_) => assert_eq!(gaps, ["NUCLEUS_RESTORED"]),
        _ => assert!(gaps.is_empty(), "{gaps:?}"),
    }
    if matches!(source, Source::Import(_)) {
        export(&mut mesh, expected);
    }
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
    if let Some(stored) = &expected.user {
        user::check(mesh, stored, Source::Folder);
    }
}

/// Listens at a stored address, which the mesh calls.
pub fn bind(address: SocketAddr) -> TcpListener {
    assert!(address.ip().is_loopback());
    until(&format!("{address} to be free"), || {
        TcpListener::bind(address).ok()
    })
}

/// Serves no valid card, so the cards that the mesh shows can only be the stored ones.
fn stored_peer(address: SocketAddr) -> Scripted {
    Scripted::on(bind(address), |request, reply| {
        let id = &request.json()["params"]["id"];
        let task = json!({"id": id, "contextId": "c", "status": {"state": "TASK_STATE_COMPLETED"}});
        reply.json(&request.result(&task));
    })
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

fn check_state(mesh: &Mesh, expected: &Expected, source: Source) {
    check_keys_and_task(mesh, expected);
    let operator = mesh.client();
    for (path, fields) in &expected.resources {
        let actual = operator.get(path).json();
        assert!(contains(&actual, fields), "{path}: {actual} lacks {fields}");
    }
    for (query, fields) in &expected.statistics {
        let actual = stats(&operator, query);
        assert!(
            contains(&actual, fields),
            "{query}: {actual} lacks {fields}"
        );
    }
    for (line, fields) in &expected.commands {
        let actual = mesh.json(&line.split(' ').collect::<Vec<_>>());
        assert!(contains(&actual, fields), "{line}: {actual} lacks {fields}");
    }
    check_account(mesh, expected);
    for (decider, file) in &expected.replaced_deciders {
        check_replacement(mesh, decider, file);
    }
    let api_keys = expected.api_keys.as_ref();
    let caller = api_keys.map(|file| tools::check_api_keys(mesh, file));
    if let Some(pinned) = &expected.pinned {
        tools::check_pins(mesh, &caller.unwrap_or(operator), pinned);
    }
    if let Some(stored) = &expected.user {
        user::check(mesh, stored, source);
    }
}

/// The component that the release's WIT was compiled into is in force, and decides a new call.
fn check_replacement(mesh: &Mesh, decider: &str, file: &str) {
    let wasm = fs::read(mesh.dir().join(file)).unwrap();
    until_running(mesh, decider, Some(&wasm));
    let answer = mesh.client().say("/agents/echo", "hello");
    let event = mesh.event(answer.header("kgents-event").unwrap());
    assert_eq!(event["metadata"]["deciders"][decider], digest(&wasm));
}

fn check_account(mesh: &Mesh, expected: &Expected) {
    let Some(account) = &expected.account else {
        return;
    };
    let question = format!("balance {}", account["account"].as_str().unwrap());
    let balance = mesh.client().say("/agents/b-gent", &question).json();
    let parts = &balance["result"]["message"]["parts"];
    let data = json!([{"data": account}]);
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
fn resume_sidecar(mesh: &Mesh, stored: &StoredSidecar, clock: Env) {
    let mut sidecar = Sidecar::new(mesh, &[]);
    sidecar.env = clock;
    fs::rename(mesh.scratch().join("sidecar"), sidecar.data()).unwrap();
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

/// A backup has no approvals, since its restore could make a used one valid again.
fn check_approval(mesh: &Mesh, stored: &Value, source: Source) {
    let path = format!("/v1/approvals/{}", stored["id"].as_str().unwrap());
    let answer = mesh.client().get(&path);
    match source {
        Source::Backup(_) => assert!(answer.refusal().message.contains("not found")),
        _ => assert!(contains(&answer.json(), stored), "{}", answer.text()),
    }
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
    let is_built_in = denial.agent == "echo";
    let agent = (!is_built_in).then(|| Agent::named(denial.agent.clone().leak()));
    agent.iter().for_each(|agent| mesh.add(agent));
    let path = format!("/agents/{}", denial.agent);
    let client = mesh.client();
    let allowed = client.say(&path, "hello").json();
    assert!(allowed["result"].is_object(), "{allowed}");
    let client = match &denial.header {
        Some((name, value)) => client.with(name, value),
        None => client,
    };
    let text = denial.text.as_deref().unwrap_or("hello");
    let denied = client.say(&path, text).refusal();
    assert!(denied.message.contains(&denial.reason), "{denied:?}");
    if !is_built_in {
        mesh.json(&["agents", "remove", &denial.agent]);
    }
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

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn the_data_of_every_release_imports_runs_on_postgres_and_exports_again() {
        for (release, expected) in releases() {
            let Some(server) = Postgres::start() else {
                return;
            };
            check_release(&release, &expected, Source::Import(&server));
        }
    }
}
