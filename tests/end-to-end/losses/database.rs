//! An audit log that is deleted, altered or rolled back in PostgreSQL.

use kgents_tests::{Mesh, Postgres, Setup};

use super::*;

/// Has the chunk of the log with the last record.
const LAST_CHUNK: &str = "(file, start) = (select file, max(start) from kgents_chunks where file = \
    (select id from kgents_files where name like '%0.log') group by file)";

fn start(server: &Postgres) -> Mesh {
    Mesh::with(Setup {
        args: server.arguments(&server.url()),
        ..Setup::default()
    })
}

#[test]
#[ignore = "slow"]
fn a_log_that_was_deleted_from_the_database_leaves_a_gap() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let mut mesh = start(&server);
    assert_gaps(&mesh, &[]);
    mesh.stop();
    server.sql("delete from kgents_chunks; delete from kgents_files");
    assert_has(mesh.cli(&VERIFY).ended(1).stdout, "gap the log lacks");
    mesh.up();
    assert_gaps(&mesh, &["LOG_LOST"]);
}

#[test]
#[ignore = "slow"]
fn an_altered_log_in_the_database_fails_the_backup_and_is_repaired_in_place() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let mut mesh = start(&server);
    let kept = signed_call(&mesh);
    signed_call(&mesh);
    mesh.stop();
    server.sql(&format!(
        "update kgents_chunks set bytes = set_byte(bytes, 60, 0) where {LAST_CHUNK}"
    ));
    assert_has(
        mesh.cli(&["backup", "mesh.tar"]).ended(1).stderr,
        "damaged files",
    );
    let other = Mesh::folders(Setup::default());
    let archive = mesh.scratch().join("mesh.tar");
    let restored = other.cli(&["restore", archive.to_str().unwrap(), "--yes"]);
    assert_has(restored.ended(0).stdout, "set aside");
    assert_has(
        mesh.refuses_to_start().ended(1).stdout,
        "kgents audit repair",
    );
    assert_eq!(mesh.json(&["audit", "repair", "--yes"])["gap"], true);
    mesh.up();
    assert_gaps(&mesh, &["LOG_LOST"]);
    assert!(has_event(&mesh, &kept));
}

#[test]
#[ignore = "slow"]
fn a_replica_that_has_led_records_that_its_database_went_back() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let mut mesh = start(&server);
    signed_call(&mesh);
    mesh.stop();
    let tables = server.sql("select tablename from pg_tables where tablename like 'kgents\\_%'");
    let for_each_table = |statement: &str| {
        let all = tables
            .split_whitespace()
            .map(|table| statement.replace("TABLE", table));
        let all: String = all.collect();
        server.sql(&format!("set session_replication_role = replica; {all}"));
    };
    for_each_table("create table old_TABLE as select * from TABLE;");
    mesh.up();
    signed_call(&mesh);
    mesh.stop();
    for_each_table("delete from TABLE; insert into TABLE select * from old_TABLE;");
    for _ in 0..2 {
        mesh.up();
        assert_gaps(&mesh, &["DATABASE_LOST_WRITES"]);
        mesh.stop();
    }
}
