//! The stored routing model, across restarts, failovers, backups and deletions.

use std::fs;
use std::path::PathBuf;

use kgents_tests::mesh::leads;
use kgents_tests::{Mesh, Postgres, Setup, keep_state_in_folder, until};
use serde_json::{Value, json};

use super::{Agents, OFFICE, route};

const QUESTION: &str = "please book me a flight to Porto";
const RESTORED: &str = "routing model restored";

/// A trained mesh of the office agents.
fn trained(agents: &Agents, setup: Setup) -> Mesh {
    let mesh = Mesh::with(agents.with(setup, &OFFICE));
    mesh.until_trained(|_| true);
    mesh
}

/// The classifier's decision on [`QUESTION`].
fn decision(mesh: &Mesh) -> [Value; 3] {
    let mut decision = route(&mesh.client(), QUESTION);
    assert_eq!(decision["method"], "classifier", "{decision}");
    ["agent", "confidence", "alternatives"].map(|field| decision[field].take())
}

/// Gives feedback as `ada`, waits until it is trained on, and returns its id.
fn teach(mesh: &Mesh, text: &str) -> String {
    let before = mesh.until_trained(|_| true)["version"].take();
    let feedback =
        json!({ "decision": "none", "verdict": "right", "agent": "flights", "text": text });
    let given = mesh.client_of("ada").post("/v1/router/feedback", &feedback);
    assert_eq!(given.status, 200, "{}", given.text());
    mesh.until_trained(|model| model["version"] != before);
    given.json()["id"].as_str().unwrap().to_owned()
}

/// The files of the stored model, whose names are the checksum of their content.
fn parts(mesh: &Mesh) -> Vec<PathBuf> {
    let entries = fs::read_dir(mesh.data().join("classifier"));
    let paths = entries
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path());
    paths.collect()
}

#[test]
fn the_first_query_after_a_kill_gets_the_same_decision() {
    let agents = Agents::start();
    let mut mesh = trained(&agents, Setup::default());
    teach(&mesh, "book a seat on a flight to Faro");
    let before = decision(&mesh);
    let model = mesh.until_trained(|_| true);
    mesh.kill();
    let trainings = mesh.log().matches("routing model activated").count();
    mesh.up();
    assert_eq!(decision(&mesh), before);
    assert_eq!(mesh.until_trained(|_| true), model);
    assert!(mesh.log().contains(RESTORED), "{}", mesh.log());
    assert_eq!(
        mesh.log().matches("routing model activated").count(),
        trainings
    );
}

#[test]
fn a_stored_model_that_does_not_fit_is_reported_and_trained_again() {
    let _folder = keep_state_in_folder();
    let agents = Agents::start();
    let mut mesh = trained(&agents, Setup::default());
    let before = decision(&mesh);
    mesh.stop();
    let part = parts(&mesh).remove(0);
    let mut bytes = fs::read(&part).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(part, bytes).unwrap();
    mesh.up();
    mesh.until_trained(|_| true);
    assert_eq!(decision(&mesh), before);

    mesh.stop();
    fs::remove_file(mesh.dir().join("agents/flights.json")).unwrap();
    mesh.up();
    assert_ne!(route(&mesh.client(), QUESTION)["agent"], "flights");
    mesh.until_trained(|_| true);
    let log = mesh.log();
    for cause in [
        "it is damaged",
        "the card of `flights` was changed or removed",
    ] {
        assert!(log.contains(cause), "{log}");
    }
    assert!(!log.contains(RESTORED), "{log}");
}

#[test]
#[ignore = "slow"]
fn deleted_feedback_is_not_in_the_stored_model_after_a_kill() {
    let _folder = keep_state_in_folder();
    let agents = Agents::start();
    let mut mesh = trained(&agents, Setup::default());
    let untaught = mesh.until_trained(|_| true);
    let forget = ["router", "forget", "ada"];
    let ada = "spiffe://mesh.local/users/ada";
    for way in ["undo", "forget", "forget while stopped", "erase"] {
        let id = teach(&mesh, "a window seat for my quokka");
        let taught = parts(&mesh);
        assert!(!taught.is_empty(), "{way}");
        match way {
            "undo" => drop(mesh.json(&["router", "feedback", &id, "--undo"])),
            "forget" => assert_eq!(mesh.json(&forget)["feedback"], 1),
            "erase" => drop(mesh.json(&["compliance", "erase", "--subject", ada])),
            _ => {}
        }
        mesh.kill();
        if way == "forget while stopped" {
            assert_eq!(mesh.json(&forget)["feedback"], 1);
        }
        assert!(!taught.iter().any(|part| part.exists()), "{way}");
        mesh.up();
        assert_eq!(mesh.until_trained(|_| true), untaught, "{way}");
    }
}

#[test]
fn a_restored_backup_has_no_model_and_trains_the_same_one() {
    let _folder = keep_state_in_folder();
    let agents = Agents::start();
    let mut mesh = trained(&agents, Setup::default());
    let model = mesh.until_trained(|_| true);
    mesh.json(&["backup", "mesh.tar"]);
    mesh.stop();
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    assert!(parts(&mesh).is_empty());
    mesh.up();
    assert_eq!(mesh.until_trained(|_| true), model);
}

#[test]
#[ignore = "slow"]
fn the_model_moves_into_a_database_and_serves_the_first_query_after_a_failover() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let _folder = keep_state_in_folder();
    let agents = Agents::start();
    let mut first = trained(&agents, Setup::default());
    let before = decision(&first);
    first.stop();
    let args = server.arguments(&server.url());
    let import = ["state", "import"]
        .into_iter()
        .chain(args.iter().map(String::as_str));
    first.json(&import.collect::<Vec<_>>());
    assert!(parts(&first).is_empty());
    first.up();
    assert_eq!(decision(&first), before);
    assert!(first.log().contains(RESTORED), "{}", first.log());

    let setup = Setup {
        args,
        ..Setup::default()
    };
    let second = Mesh::with(agents.with(setup, &OFFICE));
    let id = teach(&first, "book a seat on a flight to Faro");
    let before = decision(&first);
    first.kill();
    until("the standby to lead", || leads(&second).then_some(()));
    assert_eq!(decision(&second), before);
    assert!(second.log().contains(RESTORED), "{}", second.log());

    let stored = || {
        server.sql("select encode(key, 'escape') from kgents_rows where position('classifier/' in encode(key, 'escape')) = 1")
    };
    let taught = stored();
    let part = taught.lines().next().unwrap();
    second.json(&["router", "feedback", &id, "--undo"]);
    assert!(!stored().contains(part));
}
