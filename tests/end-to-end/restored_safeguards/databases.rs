//! The manual's recipe for a database that PostgreSQL's own tools have recovered.

use std::fs;

use kgents_tests::postgres::{Postgres, keep_state_in_folder};
use kgents_tests::{Mesh, Setup, until};
use serde_json::json;

use super::exports::WITH_EXPORT;
use super::offline_commands::events;
use super::{ERASED, OTHER, leave_data, restore, served};
use crate::governance::setup;
use crate::keys::Key;
use crate::restored_access::import;

/// A physical copy that ends now, as after point-in-time recovery.
fn recover_to_now(_mesh: &Mesh, database: &Postgres) -> Postgres {
    let recovered = database.standby();
    recovered.promote();
    recovered
}

fn load_dump(mesh: &Mesh, database: &Postgres) -> Postgres {
    let file = mesh.scratch().join("dump.sql");
    fs::write(&file, database.dump()).unwrap();
    let recovered = Postgres::start().unwrap();
    let mut psql = recovered.psql();
    psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", "-d", &recovered.url(), "-f"]);
    let output = psql.arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    recovered
}

/// Writes `mesh.tar` from a database on which no replica has started.
fn back_up(mesh: &Mesh, recovered: &Postgres) {
    let arguments = recovered.arguments(&recovered.url());
    let other = Mesh::folders(Setup::default());
    let mut export = vec!["state", "export", "--keep"];
    export.extend(arguments.iter().map(String::as_str));
    other.json(&export);
    let archive = mesh.scratch().join("mesh.tar");
    other.json(&["backup", archive.to_str().unwrap()]);
}

fn check(recover: fn(&Mesh, &Postgres) -> Postgres, is_database_lost: bool) {
    let _folder = keep_state_in_folder();
    if Postgres::start().is_none() {
        return;
    }
    let policy = "permit (principal is User, action, resource);";
    let mut mesh = Mesh::with(setup("", &[("policies/all.cedar", policy)]));
    let keys = ["kept", "revoked"].map(|user| Key::create(&mesh, &["--user", user]));
    ERASED.appear(&mesh);
    OTHER.appear(&mesh);
    leave_data(&mesh, &mesh.client_of("bobby"), "Bobbury");
    mesh.stop();
    let present = import(&mesh);
    mesh.up();
    let recovered = recover(&mesh, &present);
    ERASED.erase(&mesh);
    mesh.json(&["keys", "revoke", &keys[1].id]);
    mesh.json(&["identity", "revoke", "thief"]);
    mesh.json(&["router", "forget", "bobby"]);
    until("two events", || (events(&mesh).len() >= 2).then_some(()));
    // An export leaves out unsigned records, and a stop signs them.
    mesh.stop();
    mesh.json(&["audit", "export", "events.jsonl"]);

    back_up(&mesh, &recovered);
    let restored = if is_database_lost {
        fs::remove_dir_all(mesh.data()).unwrap();
        mesh.json(&WITH_EXPORT)
    } else {
        mesh.json(&["state", "export"]);
        restore(&mesh, "mesh.tar")
    };
    let is_unknown = &restored["undone"]["are_revocations_unknown"];
    assert_eq!(*is_unknown, is_database_lost, "{restored}");
    assert_eq!(restored["kept"]["revocations"], json!(["thief"]));
    let _new = import(&mesh);
    mesh.up();
    assert_eq!(ERASED.traces(&mesh), [false; 3]);
    assert_eq!(OTHER.traces(&mesh), [true; 3]);
    assert_eq!(served(&mesh, "Bobbury"), [true, false]);
    let statuses = keys.map(|key| key.client(&mesh).get("/v1/keys").status);
    assert_eq!(statuses, [200, 401]);
    assert_eq!(mesh.verified()["restores"].as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_point_in_time_recovery_keeps_the_later_changes_of_the_present_database() {
    check(recover_to_now, false);
}

#[test]
#[ignore = "slow"]
fn a_dump_of_a_lost_database_gets_the_later_changes_from_an_audit_export() {
    check(load_dump, true);
}
