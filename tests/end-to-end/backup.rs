//! `kgents backup` and `kgents restore`.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use kgents_tests::http::message;
use kgents_tests::{Agent, Mesh, binary, until};
use serde_json::{Value, json};

fn call(mesh: &Mesh, text: &str) -> String {
    let answer = mesh.client().say("/agents/parrot", text);
    assert!(answer.json().get("result").is_some(), "{}", answer.text());
    answer.header("kgents-event").unwrap().to_owned()
}

fn error_code(mesh: &Mesh, args: &[&str], exit: i32) -> Value {
    let ran = mesh.cli(&[args, &["--output", "json"]].concat());
    ran.ended(exit).json()["error"]["code"].take()
}

fn gaps(mesh: &Mesh) -> usize {
    let is_gap = |event: &Value| event["spec"]["decision"]["reason"] == "NUCLEUS_RESTORED";
    mesh.trail().into_iter().filter(is_gap).count()
}

#[test]
fn a_backup_under_load_restores_every_earlier_call_and_leaves_a_gap() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let is_done = AtomicBool::new(false);
    let (earlier, backup) = std::thread::scope(|scope| {
        let earlier = call(&mesh, "hello");
        for _ in 0..3 {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    call(&mesh, "hello");
                }
            });
        }
        let backup = mesh.cli(&["backup", "mesh.tar"]);
        is_done.store(true, Ordering::Relaxed);
        (earlier, backup)
    });
    backup.ended(0);
    let archive = mesh.scratch().join("mesh.tar").metadata().unwrap();
    assert_eq!(archive.permissions().mode() & 0o777, 0o600);

    mesh.kill();
    fs::remove_dir_all(mesh.data()).unwrap();
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    mesh.verified();
    mesh.up();
    mesh.event(&earlier);
    call(&mesh, "hello");
    mesh.restart();
    assert_eq!(gaps(&mesh), 1);
    mesh.verified();
}

#[test]
fn a_restore_says_what_it_undoes_and_changes_nothing_until_confirmed() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.add(&agent);
    let later = call(&mesh, "use 40");
    mesh.json(&["identity", "revoke", "thief"]);
    mesh.json(&["identity", "rotate"]);
    mesh.json(&["compliance", "hold", "case", "--reason", "a dispute"]);

    let plan = mesh.json(&["restore", "mesh.tar", "--dry-run"]);
    assert_eq!(plan["kept"]["revocations"], json!(["thief"]), "{plan}");
    let undone = &plan["undone"];
    assert_eq!(plan["kept"]["key_rotations"], json!(["ca.json"]), "{plan}");
    assert_eq!(plan["kept"]["holds_placed"], json!(["case"]), "{plan}");
    assert_eq!(undone["agents_registered"], json!(["parrot"]), "{undone}");
    assert_eq!(undone["warnings"], json!([]), "{undone}");
    assert!(undone["audit_records"].as_u64() > Some(0), "{undone}");
    assert_eq!(plan["kept"]["tokens_spent"], 40, "{plan}");
    let restore = ["restore", "mesh.tar", "--yes"];
    assert_eq!(error_code(&mesh, &restore, 1), "ALREADY_RUNNING");

    mesh.kill();
    assert_eq!(error_code(&mesh, &restore[..2], 2), "NOT_CONFIRMED");
    let bytes = fs::read(mesh.scratch().join("mesh.tar")).unwrap();
    fs::write(mesh.scratch().join("cut.tar"), &bytes[..bytes.len() / 2]).unwrap();
    let restore_truncated = ["restore", "cut.tar", "--yes"];
    assert_eq!(error_code(&mesh, &restore_truncated, 1), "BACKUP_DAMAGED");
    mesh.event(&later);

    let restored = mesh.json(&restore);
    assert!(mesh.data().join("holds.json").exists());
    let replaced = std::path::Path::new(restored["replaced"].as_str().unwrap());
    assert!(replaced.join("holds.json").exists());
    mesh.up();
    assert_ne!(mesh.cli(&["agents", "show", "parrot"]).code, 0);
}

#[test]
fn a_restore_says_what_the_calls_that_were_running_are_charged() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let reserved = |mesh: &Mesh, file: &str| {
        mesh.json(&["backup", file]);
        mesh.json(&["restore", file, "--dry-run"])["undone"]["tokens_reserved"].as_u64()
    };
    call(&mesh, "use 40");
    assert_eq!(reserved(&mesh, "idle.tar"), Some(0));
    let client = mesh.client();
    let request = client.rpc_request("/agents/parrot", "SendMessage", &message("hang"));
    let running = std::thread::spawn(move || request.try_send().is_ok());
    until("the call to reach the agent", || {
        (agent.seen().len() == 2).then_some(())
    });
    // A record reaches the disk shortly after the call has begun.
    until("the reservation to be in a backup", || {
        let _ = fs::remove_file(mesh.scratch().join("busy.tar"));
        reserved(&mesh, "busy.tar").filter(|tokens| *tokens > 0)
    });
    mesh.kill();
    running.join().unwrap();
}

#[test]
fn a_stopped_mesh_is_backed_up_and_restored_through_standard_streams() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    mesh.kill();
    let archive = mesh.scratch().join("mesh.tar");
    let kgents = |args: &[&str]| {
        let mut command = Command::new(binary());
        command.arg("--data").arg(mesh.data()).args(args);
        command
    };
    let output = File::create(&archive).unwrap();
    let backup = kgents(&["backup", "-"]).stdout(output).status();
    assert!(backup.unwrap().success());
    fs::write(mesh.data().join("state.redb"), "damaged").unwrap();
    let input = File::open(&archive).unwrap();
    let restore = kgents(&["restore", "-", "--yes"]).stdin(input).output();
    assert!(restore.unwrap().status.success());
    mesh.up();
    call(&mesh, "hello");
}

#[test]
fn a_conversation_that_began_after_the_backup_keeps_its_owner() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::with(crate::sidecars::setup(""));
    let agent = Agent::start();
    mesh.add(&agent);
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().join("mesh.tar").display().to_string();
    mesh.cli(&["backup", &archive]).ended(0);
    let mut params = kgents_tests::http::message("hello");
    params["message"]["contextId"] = json!("ticket-42");
    let is_answered = |mesh: &Mesh, user: &str| {
        let answer = mesh
            .client_of(user)
            .rpc("/agents/parrot", "SendMessage", &params);
        answer.json().get("result").is_some()
    };
    assert!(is_answered(&mesh, "alice"));
    mesh.kill();
    mesh.cli(&["restore", &archive, "--yes"]).ended(0);
    mesh.up();
    assert!(!is_answered(&mesh, "bob") && is_answered(&mesh, "alice"));
}
