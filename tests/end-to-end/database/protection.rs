//! Fencing, encryption, authentication of stored data, and connections.

use std::fs;
use std::io::{self, ErrorKind};

use kgents_audit::{Disk, to_hex};
use kgents_storage_api::Table;
use kgents_storage_backend::State;
use kgents_storage_backend::postgres::{Database, Leader, Poll};
use kgents_tests::postgres::{PASSWORD, STATE_KEY};
use kgents_tests::process::{free_address, has};
use kgents_tests::{Agent, Mesh, Postgres};

use super::storage::content;
use super::{call, connect, lead, leads, replica, start};

const TABLE: Table = Table("table/1");

fn append(disk: &dyn Disk, bytes: &[u8]) -> io::Result<()> {
    let mut file = disk.open("file")?;
    file.append(bytes)?;
    file.sync()
}

#[test]
#[ignore = "slow"]
fn the_database_refuses_every_write_of_a_deposed_leader() {
    type Write = fn(&Database, &dyn Disk) -> io::Result<()>;
    let Some(server) = Postgres::start() else {
        return;
    };
    let (first, _) = lead(&server, &server.url());
    first.writable_trail().unwrap().create("file").unwrap();
    let writes: [Write; 6] = [
        |database, _| database.documents().write("document", b"stale"),
        |database, _| database.tables().commit(&[TABLE.put("key", "stale")]),
        |_, trail| append(trail, b"stale"),
        |_, trail| trail.create("other").map(drop),
        |_, trail| trail.rename("file", "other"),
        |_, trail| trail.remove("file"),
    ];
    for write in writes {
        // Without its renewals it does not learn of the election, like a paused process.
        let (deposed, _) = lead(&server, &server.url());
        let trail = deposed.writable_trail().unwrap();
        let _next = lead(&server, &server.url());
        let error = write(&deposed, &*trail).unwrap_err().to_string();
        assert!(error.contains("another replica"), "{error}");
    }
    assert_eq!(server.sql("select count(*) from kgents_rows"), "0");
    let files = server.sql("select name, length from kgents_files");
    assert_eq!(files, "file|0");
}

#[test]
#[ignore = "slow"]
fn a_leader_keeps_its_lease_when_the_server_closes_its_connections() {
    let Some(mut server) = Postgres::start() else {
        return;
    };
    let (leader, _lease) = lead(&server, &server.url());
    let terminate =
        "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'kgents'";
    let faults: [&dyn Fn(&mut Postgres); 2] = [&|server| drop(server.sql(terminate)), &|server| {
        server.kill();
        server.up();
    }];
    for fault in faults {
        fault(&mut server);
        let rival = connect(&server, &server.url()).election(Leader::default());
        assert!(matches!(rival.unwrap().poll().unwrap(), Poll::Led(_)));
        leader.documents().write("document", b"text").unwrap();
        let renewals = server.sql("select renewals from kgents_mesh");
        server.until_true(&format!("select renewals > {renewals} from kgents_mesh"));
    }
}

#[test]
#[ignore = "slow"]
fn rows_and_chunks_that_were_altered_in_the_database_are_refused() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let (database, _lease) = lead(&server, &server.url());
    let tables = database.tables();
    let trail = database.writable_trail().unwrap();
    for change in [
        "value = set_byte(value, 0, get_byte(value, 0) # 1)",
        "value = (select value from kgents_rows where key = 'b')",
        "value = ''",
    ] {
        let rows = [TABLE.put("a", "one"), TABLE.put("b", "two")];
        tables.commit(&rows).unwrap();
        server.sql(&format!("update kgents_rows set {change} where key = 'a'"));
        for error in [tables.get(TABLE, "a").err(), tables.scan(TABLE, "").err()] {
            assert_eq!(error.unwrap().kind(), ErrorKind::InvalidData, "{change}");
        }
    }
    for change in [
        "update kgents_chunks set bytes = 'EFGH' where start = 4",
        "update kgents_chunks set (bytes, mac) = (select bytes, mac from kgents_chunks where start = 0) where start = 4",
        "delete from kgents_chunks where start = 0",
        "delete from kgents_chunks where start = 4",
        "delete from kgents_chunks where start = 8",
    ] {
        trail.create("file").unwrap();
        for chunk in [b"abcd", b"efgh", b"ijkl"] {
            append(&*trail, chunk).unwrap();
        }
        let read = || content(&*database.trail(), "file");
        assert_eq!(read().unwrap(), b"abcdefghijkl");
        server.sql(change);
        assert_eq!(
            read().unwrap_err().kind(),
            ErrorKind::InvalidData,
            "{change}"
        );
        trail.remove("file").unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn a_dump_of_the_database_has_no_secret_and_another_state_key_is_refused() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let agent = Agent::start();
    let [mesh] = start(&agent, || replica(&server, &server.url(), 1_000));
    let key = mesh.json(&["keys", "create", "--user", "sam"]);
    let event = call(&mesh.client(), "a confidential message").unwrap();
    let identity = State::of(&mesh.data()).unwrap().documents();
    let identity = identity.folder("identity");
    let mut secrets = ["authority.p8", "audit-signer.key", "audit-input.key"]
        .map(|name| identity.read(name).unwrap().unwrap())
        .to_vec();
    // The card stands for all rows of tables.
    let card = agent.card();
    let texts = [&key["key"], &card["description"]].map(|text| text.as_str().unwrap());
    let texts = texts.into_iter().chain([STATE_KEY, "confidential"]);
    secrets.extend(texts.map(|text| text.as_bytes().to_vec()));

    let dump = server.dump();
    let is_dumped = |bytes: &[u8]| {
        dump.contains(&to_hex(bytes)) || memchr::memmem::find(dump.as_bytes(), bytes).is_some()
    };
    assert!(is_dumped(event.as_bytes()));
    for (index, secret) in secrets.iter().enumerate() {
        assert!(!is_dumped(secret), "secret {index}");
    }
    assert!(!mesh.log().contains(PASSWORD));

    fs::write(server.key_file(), STATE_KEY.to_uppercase()).unwrap();
    let refused = Mesh::folders(replica(&server, &server.url(), 1_000)).refuses_to_start();
    assert_eq!(refused.json()["error"]["code"], "STATE_KEY", "{refused:?}");
    assert!(!format!("{refused:?}").contains(PASSWORD));
}

#[test]
#[ignore = "slow"]
fn tls_to_the_database_accepts_only_the_given_ca() {
    let Some(mut server) = has("openssl").then(Postgres::start).flatten() else {
        return;
    };
    let assert_refused = |server: &Postgres, option: &str, cause: &str| {
        let database = connect(server, &format!("{}?{option}", server.url()));
        let error = database.phase().unwrap_err().to_string();
        assert!(
            error.contains(cause) && !error.contains(PASSWORD),
            "{error}"
        );
    };
    assert_refused(&server, "sslmode=require", "TLS");
    let [earlier, current] =
        ["earlier", "current"].map(|ca| format!("sslrootcert={}", server.enable_tls(ca).display()));
    assert_refused(&server, &earlier, "certificate");
    assert_refused(&server, "sslmode=verify-full", "certificate");

    let (database, _lease) = lead(&server, &format!("{}?{current}", server.url()));
    database.documents().write("document", b"text").unwrap();
    server.until_true(
        "select bool_and(ssl) from pg_stat_ssl join pg_stat_activity using (pid) where usename = 'kgents'",
    );
}

#[test]
#[ignore = "slow"]
fn of_several_hosts_the_writable_one_is_used_also_after_a_promotion() {
    let Some(mut primary) = Postgres::start() else {
        return;
    };
    primary.set("synchronous_standby_names", "*");
    let standby = primary.standby();
    let url = Postgres::url_of(&[&free_address(), standby.address(), primary.address()]);
    let (database, _lease) = lead(&primary, &url);
    let documents = database.documents();
    documents.write("before", b"text").unwrap();

    primary.kill();
    standby.set("synchronous_standby_names", "");
    standby.promote();
    documents.write("after", b"text").unwrap();
    assert_eq!(documents.list().unwrap(), ["after", "before"]);
}

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn a_copy_of_the_leaders_data_folder_starts_as_a_standby() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let setup = || replica(&server, &server.url(), 1_000);
        let mut first = Mesh::with(setup());
        let mut copy = Mesh::folders(setup());
        fs::create_dir_all(copy.data()).unwrap();
        fs::copy(
            first.data().join("state.json"),
            copy.data().join("state.json"),
        )
        .unwrap();
        copy.up();
        assert!(leads(&first) && !leads(&copy));
        assert_eq!(server.sql("select epoch from kgents_mesh"), "1");

        // The copy of a dead leader's folder looks like that folder after a reboot, and starts as the leader.
        copy.kill();
        first.kill();
        copy.up();
        assert!(leads(&copy));
    }
}
