//! Which roles of the database can use the mesh's tables and functions.

use kgents_storage_backend::postgres::Phase;
use kgents_tests::Postgres;
use kgents_tests::postgres::PASSWORD;

use super::{connect, lead};

/// As on hosts with an HTTP data API, whose user can switch to a role that gets all new objects.
fn start() -> Option<Postgres> {
    let server = Postgres::start()?;
    server.sql(&format!(
        "create role anon; grant anon to kgents; create role api login noinherit in role anon;
         create role reports login; create role backup login;
         create role writers; create role second login password '{PASSWORD}' in role writers;
         create role member login password '{PASSWORD}' in role kgents;
         alter default privileges for role kgents grant all on tables to anon, writers;
         alter default privileges for role kgents grant all on functions to anon;
         alter default privileges for role kgents in schema public grant select on tables to reports, public"
    ));
    Some(server)
}

/// PUBLIC is `-`.
fn grantees(server: &Postgres) -> String {
    server.sql(
        "select string_agg(distinct grantee::regrole::text, ' ') from (
           select relname, relacl from pg_class union all
           select proname, coalesce(proacl, acldefault('f', proowner)) from pg_proc
         ) objects, aclexplode(relacl) where relname ~ '^kgents_'",
    )
}

fn url_as(server: &Postgres, role: &str) -> String {
    server.url().replace("kgents:", &format!("{role}:"))
}

fn assert_can_lead(server: &Postgres, role: &str) {
    let (database, _lease) = lead(server, &url_as(server, role));
    database.documents().write(role, b"text").unwrap();
}

#[test]
#[ignore = "slow"]
fn a_new_schema_is_closed_to_other_roles_despite_default_privileges() {
    let Some(server) = start() else { return };
    assert_can_lead(&server, "kgents");
    assert_eq!(grantees(&server), "kgents");
    assert_can_lead(&server, "member");

    server.sql("grant all on all tables in schema public to second");
    let refused = connect(&server, &url_as(&server, "second")).migrate(Phase::Active);
    server.sql(
        refused
            .unwrap_err()
            .to_string()
            .split_once("run: ")
            .unwrap()
            .1,
    );
    assert_can_lead(&server, "kgents");
    assert_can_lead(&server, "second");
}

#[test]
#[ignore = "slow"]
fn an_open_schema_is_closed_except_to_replicas_and_grants_made_by_hand() {
    let Some(server) = start() else { return };
    let (database, _) = lead(&server, &server.url());
    // The privileges that earlier releases left.
    server.sql(
        "grant all on all tables in schema public to anon, writers;
         grant select on all tables in schema public to reports, backup, public;
         grant all on all functions in schema public to anon, public",
    );
    assert_can_lead(&server, "second");
    assert_can_lead(&server, "kgents");
    assert_eq!(grantees(&server), "backup kgents writers");
    assert_eq!(
        database.other_roles().unwrap(),
        ["backup", "second", "writers"]
    );
    assert_can_lead(&server, "second");

    server.sql("revoke writers from second; grant all on all tables in schema public to public");
    let running = connect(&server, &url_as(&server, "second"));
    running.require_active().unwrap();
    assert_can_lead(&server, "member");
    assert_eq!(grantees(&server), "backup kgents second");
    assert_can_lead(&server, "second");
}
