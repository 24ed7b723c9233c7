//! Owners expire alike in a data folder and in PostgreSQL.

use std::sync::Arc;
use std::time::Duration;

use kgents_ports::affinity::ReplicaId;
use kgents_ports::delegation::OpenCalls;
use kgents_ports::ownership::first_use::FIRST_USES;
use kgents_ports::ownership::{ANY_CALLER, Holder, TaskOwner};
use kgents_records::store::{FileTables, Retention, Store, TABLES};
use kgents_records::tasks::Tasks;
use kgents_storage_api::{Table, Tables};
use kgents_tests::Postgres;

const ADA: &str = "user/ada";
const DAY: Duration = Duration::from_secs(24 * 3600);

#[test]
fn owners_expire_in_a_data_folder() {
    let folder = tempfile::tempdir().unwrap();
    let tables = FileTables::open(&folder.path().join("state.redb"), &TABLES).unwrap();
    check(&(Arc::new(tables) as _));
}

#[test]
fn owners_expire_in_postgres() {
    if let Some(server) = Postgres::start() {
        let (database, _lease) = super::lead(&server, &server.url());
        check(&database.tables());
    }
}

fn task(id: &str, caller: &str, replica: Option<u64>) -> TaskOwner {
    TaskOwner {
        replica: replica.map(ReplicaId),
        ..TaskOwner::new("a".into(), id.into(), caller.into())
    }
}

/// More than two pages of rows, of every kind.
fn owners() -> Vec<TaskOwner> {
    let conversation = |id| TaskOwner::of_conversation("a", id, ADA.into()).unwrap();
    let holder = Holder {
        agent: "a".into(),
        has_asked: false,
    };
    let tasks = (3..600).map(|id| task(&format!("{id:032}"), ADA, None));
    let short = ["0", "1", "2"].map(|id| task(id, ADA, None));
    tasks
        .chain(short)
        .chain([
            task("reused", ADA, Some(u64::MAX)),
            task("response", "inference/user/ada", None),
            TaskOwner {
                on_behalf_of: Some("user/bob".into()),
                ..conversation("chat")
            },
            conversation("mcp-session/1"),
            TaskOwner::of_holder(ADA.into(), "chat", holder).unwrap(),
        ])
        .collect()
}

fn check(tables: &Arc<dyn Tables>) {
    let folder = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::in_database(tables.clone(), folder.path()));
    let tasks = Arc::new(Tasks::new(store.clone()));
    let calls = Arc::new(OpenCalls::new().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    // Returns the rows that are left.
    let sweep = |day: u64, tombstones| -> Vec<String> {
        let retention = Retention {
            owners: 30 * DAY,
            tombstones,
        };
        runtime
            .block_on(tasks.sweep(&store, &calls, retention, day * 86_400_000))
            .unwrap();
        let rows = ["tasks/1", "callers/1"].map(|name| tables.scan(Table(name), "").unwrap());
        rows.concat()
            .into_iter()
            .map(|(key, row)| key + &*String::from_utf8_lossy(&row))
            .collect()
    };
    store.write_owners(&owners()).unwrap();
    let earlier_release = r#"{"agent":"a","task":"old","caller":"user/ada"}"#;
    tables
        .commit(&[Table("tasks/1").put("user/ada\0old\0a", earlier_release)])
        .unwrap();
    let webhook = [ADA, "2", "a"].join("\0");
    store.change_push(&webhook, Some(b"{}")).unwrap();
    // The clock is ahead at first.
    for day in [9000, 100, 129] {
        assert_eq!(sweep(day, None).len(), 1209);
    }

    assert_eq!(tasks.records(ADA, "1").unwrap().len(), 1);
    sweep(130, None);
    assert!(tasks.owned(ADA).unwrap()["a"].keys().eq(["1", "2"]));
    store.change_push(&webhook, None).unwrap();
    let left = sweep(160, None);
    assert!(
        left.len() == 14 && !left.concat().contains("user/"),
        "{left:?}"
    );
    assert_eq!(sweep(9000, None), left);

    assert_eq!(tasks.records(ADA, "1").unwrap(), []);
    assert!(tasks.records(ANY_CALLER, "1").unwrap()[0].is_tombstone());
    let chat = &tasks.records("context/a", "chat").unwrap()[0];
    assert!(chat.belongs_to(ADA) && !chat.belongs_to("user/eve") && chat.on_behalf_of.is_some());
    let first_use = &tasks.records(FIRST_USES, "chat").unwrap()[0];
    assert!(first_use.belongs_to(ADA) && first_use.is_for("user/bob"));
    assert!(tasks.records(ANY_CALLER, "response").unwrap()[0].is_tombstone());
    store
        .write_owners(&[task("reused", "user/eve", Some(2))])
        .unwrap();
    assert!(tasks.records("user/eve", "reused").unwrap()[0].is_ambiguous);

    let left = [9001, 9031, 9032, 9033].map(|day| sweep(day, Some(DAY)).len());
    assert_eq!((left[0], left[3]), (14, 0));
}
