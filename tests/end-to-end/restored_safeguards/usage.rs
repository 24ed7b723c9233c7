//! A restore does not hand back what was spent since the backup.

use std::fs;

use kgents_tests::postgres::{Postgres, keep_state_in_folder};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Mesh, Sidecar, until};
use serde_json::json;

use super::exports::WITH_EXPORT;
use super::restore;
use crate::governance::budget;
use crate::governance::ledger::{ask, mesh_with, provider, used};
use crate::restored_access::{import, lose_machine};

const USERS: [&str; 2] = ["ada@example.com", "bob@example.com"];

/// Each user spends 50,000 tokens for 0.10.
fn spend(mesh: &Mesh) {
    for user in USERS {
        let answer = ask(mesh, user, json!({ "metadata": { "tokens": 50_000 } }));
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
}

/// Checks the usage after so many rounds of [`spend`]. One user has a Budget, and one the default.
#[track_caller]
fn assert_spent(mesh: &Mesh, rounds: u64) {
    let times = |calls: u64| (calls * 50_000, calls as f64 / 10.0);
    assert_eq!(
        ["ada", USERS[1], "mesh"].map(|account| used(mesh, account)),
        [times(rounds), times(rounds), times(2 * rounds)]
    );
}

fn start(provider: &Scripted) -> Mesh {
    let budgets = [
        (
            "mesh",
            "tokens: 9000000, window: total, perUser: {tokens: 1000000}",
        ),
        (
            "ada",
            "tokens: 1000000, window: total, user: ada@example.com",
        ),
    ];
    mesh_with(provider, "", &budgets)
}

fn spend_around_a_backup(mesh: &Mesh) {
    spend(mesh);
    mesh.json(&["backup", "mesh.tar"]);
    spend(mesh);
}

#[test]
fn later_usage_stays_through_repeated_restores_and_the_loss_of_the_state_or_the_trail() {
    let _folder = keep_state_in_folder();
    let provider = provider();
    let mut mesh = start(&provider);
    spend_around_a_backup(&mesh);
    mesh.kill();
    fs::write(mesh.data().join("state.redb"), "damaged").unwrap();
    assert_eq!(restore(&mesh, "mesh.tar")["kept"]["tokens_spent"], 100_000);
    restore(&mesh, "mesh.tar");
    mesh.up();
    assert_spent(&mesh, 2);

    spend(&mesh);
    mesh.kill();
    restore(&mesh, "mesh.tar");
    mesh.up();
    mesh.kill();
    mesh.up();
    assert_spent(&mesh, 3);

    mesh.stop();
    fs::remove_dir_all(mesh.data().join("audit")).unwrap();
    restore(&mesh, "mesh.tar");
    mesh.up();
    assert_spent(&mesh, 3);
}

#[test]
fn the_usage_in_audit_exports_counts_once_with_or_without_the_data_folder() {
    let _folder = keep_state_in_folder();
    let provider = provider();
    let mut mesh = start(&provider);
    spend_around_a_backup(&mesh);
    mesh.stop();
    mesh.json(&["audit", "export", "events.jsonl"]);
    let twice = [&WITH_EXPORT[..], &WITH_EXPORT[3..]].concat();
    for is_lost in [false, true] {
        if is_lost {
            lose_machine(&mesh);
        }
        assert_eq!(mesh.json(&twice)["kept"]["tokens_spent"], 100_000);
        mesh.up();
        assert_spent(&mesh, 2);
        mesh.stop();
    }
}

#[test]
#[ignore = "slow"]
fn later_usage_stays_through_a_restore_into_a_new_database() {
    let _folder = keep_state_in_folder();
    if Postgres::start().is_none() {
        return;
    }
    let provider = provider();
    let mut mesh = start(&provider);
    mesh.stop();
    let _present = import(&mesh);
    mesh.up();
    spend_around_a_backup(&mesh);
    mesh.stop();
    mesh.json(&["state", "export"]);
    restore(&mesh, "mesh.tar");
    let _new = import(&mesh);
    mesh.up();
    assert_spent(&mesh, 2);
}

#[test]
#[ignore = "slow"]
fn what_a_running_sidecar_has_reported_is_charged_once_after_a_restore() {
    for has_export in [false, true] {
        let _folder = keep_state_in_folder();
        let mut setup = crate::sidecars::setup("");
        let limit = budget("planner", "tokens: 1000000, window: total");
        setup.files.push(("budgets/planner.yaml".to_owned(), limit));
        let mut mesh = Mesh::with(setup);
        let agent = Agent::start();
        let _parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
        let mut planner = Sidecar::join(&mesh, "planner", None);
        let client = planner.client();
        let say = |text| {
            client
                .say("/agents/parrot", text)
                .json()
                .get("result")
                .cloned()
        };
        until("the agent", || say("use 0"));
        mesh.json(&["backup", "mesh.tar"]);
        assert!(say("use 700").is_some());
        until("the report", || {
            (used(&mesh, "planner").0 == 700).then_some(())
        });
        if has_export {
            // An export has only signed records, and stopping signs the last ones.
            mesh.stop();
            mesh.json(&["audit", "export", "events.jsonl"]);
            lose_machine(&mesh);
            mesh.json(&WITH_EXPORT);
        } else {
            mesh.kill();
            restore(&mesh, "mesh.tar");
        }
        mesh.up();
        assert_eq!(used(&mesh, "planner").0, 700);
        until("the next call", || say("use 20"));
        planner.stop();
        let account = mesh.json(&["budget", "show", "planner"]);
        assert_eq!(
            [&account["used"], &account["reserved"]],
            [720, 0],
            "{has_export}"
        );
    }
}
