//! `kgents state import` and `export`, against a real PostgreSQL server.

use std::fs;
use std::process::Command;

use kgents_tests::postgres::keep_state_in_folder;
use kgents_tests::{Agent, Client, CommandOutput, Mesh, Postgres, Setup, process};
use serde_json::Value;

/// Runs `kgents state import` or `kgents state export` on the mesh's data folder.
pub fn run(mesh: &Mesh, direction: &str, database: &Postgres) -> CommandOutput {
    let arguments = database.arguments(&database.url());
    let mut line = vec!["state", direction, "--output", "json"];
    line.extend(arguments.iter().map(String::as_str));
    mesh.cli(&line)
}

#[track_caller]
fn refusal(output: CommandOutput) -> Value {
    output.ended(1).json()["error"]["code"].take()
}

fn stop(mesh: &mut Mesh) {
    mesh.terminate();
    assert!(mesh.ended().success(), "{}", mesh.log());
}

/// The levels of the findings that `kgents check` has for a subject.
fn levels(mesh: &Mesh, subject: &str) -> Vec<Value> {
    let report = mesh.cli(&["check", "--output", "json"]).json();
    let findings = report["findings"].as_array().unwrap().iter();
    let matching = findings.filter(|finding| finding["subject"] == subject);
    matching.map(|finding| finding["level"].clone()).collect()
}

#[test]
#[ignore = "slow"]
fn a_mesh_moves_to_a_database_and_back_and_runs_in_one_place() {
    let _folder = keep_state_in_folder();
    let Some(database) = Postgres::start() else {
        return;
    };
    let agent = Agent::named("parrot");
    let mut mesh = Mesh::start();
    mesh.add(&agent);
    let token = mesh.token(&["--user", "alice"]);
    let call = |mesh: &Mesh| {
        let answer = Client::new(mesh.url(), Some(&token)).say("/agents/parrot", "hello");
        assert!(answer.json()["result"].is_object(), "{}", answer.text());
    };
    call(&mesh);
    stop(&mut mesh);
    let events = mesh.trail();
    let head = mesh.verified()["head"].take();

    let imported = run(&mesh, "import", &database).ended(0).json();
    assert_eq!(imported["root"], head["root"]);
    assert_eq!(mesh.verified()["head"], head);
    assert!(!mesh.data().join("identity/authority.p8").exists());
    assert_eq!(
        refusal(run(&mesh, "import", &database)),
        "STATE_IN_DATABASE"
    );
    assert_eq!(levels(&mesh, "leader"), ["warn"]);
    let mut other = Mesh::start();
    stop(&mut other);
    assert_eq!(refusal(run(&other, "import", &database)), "STATE_NOT_EMPTY");

    mesh.up();
    call(&mesh);
    // The server has neither `fsync` nor a standby.
    assert_eq!(levels(&mesh, "database"), ["ok", "warn", "warn"]);
    assert_eq!(levels(&mesh, "leader"), ["ok"]);
    assert_eq!(levels(&mesh, "audit trail"), ["ok"]);
    let replica = Mesh::folders(Setup {
        args: database.arguments(&database.url()),
        ..Setup::default()
    });
    assert_eq!(
        refusal(run(&replica, "export", &database)),
        "ALREADY_RUNNING"
    );
    stop(&mut mesh);

    let head = mesh.verified()["head"].take();
    assert_eq!(mesh.json(&["state", "export"])["root"], head["root"]);
    assert_eq!(refusal(replica.refuses_to_start()), "STATE_EXPORTED");
    drop(database);
    mesh.up();
    call(&mesh);
    assert!(mesh.trail().starts_with(&events));
    mesh.verified();
}

#[test]
fn an_interrupted_import_is_completed_and_keeps_the_gap_of_a_restore() {
    let _folder = keep_state_in_folder();
    let Some(database) = Postgres::start() else {
        return;
    };
    let mut mesh = Mesh::start();
    stop(&mut mesh);
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    let whole = mesh.scratch().join("whole");
    process::run(Command::new("cp").arg("-a").arg(mesh.data()).arg(&whole)).unwrap();
    let mut imported = run(&mesh, "import", &database).ended(0).json();
    // Undoes the last three steps of the import, and then only the last.
    for phase in ["importing", "active"] {
        let old = imported["replaced"].as_str().unwrap();
        fs::rename(old, mesh.data().join(".import")).unwrap();
        database.sql(&format!("update kgents_mesh set phase = '{phase}'"));
        if phase == "importing" {
            // The keys are removed only once the database is active.
            let old = mesh.data().join(".import");
            fs::remove_dir_all(old.join("identity")).unwrap();
            for name in ["identity", "restored.json"] {
                fs::rename(whole.join(name), old.join(name)).unwrap();
            }
            assert_eq!(refusal(mesh.refuses_to_start()), "STATE_IMPORTING");
        }
        assert_eq!(refusal(run(&mesh, "export", &database)), "STATE_UNFINISHED");
        let repeated = run(&mesh, "import", &database).ended(0).json();
        assert_eq!(repeated["root"], imported["root"]);
        imported = repeated;
    }
    mesh.up();
    mesh.restart();
    let is_gap = |event: &Value| event["spec"]["action"]["type"] == "GAP";
    assert_eq!(mesh.trail().into_iter().filter(is_gap).count(), 1);
    mesh.verified();
}
