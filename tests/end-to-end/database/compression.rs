//! Compression of the audit log in a database.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use kgents_audit::{Config, Intent, Keys, Log, Position, Record, replay, verify_disk};
use kgents_tests::{Mesh, Postgres, Setup};

use super::lead;
use crate::governance::compression::{SEALING, check_readers, stays_plain, until_compressed};
use crate::governance::setup;

#[test]
fn a_database_has_compressed_segments_only_on_request() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let mut mesh = Mesh::with(Setup {
        args: server.arguments(&server.url()),
        ..setup(&format!("audit: {{ {SEALING} }}"), &[])
    });
    assert!(stays_plain(&mesh));
    let yaml = format!("audit: {{ {SEALING}, compress: true }}");
    mesh.write("mesh.yaml", &yaml);
    mesh.restart();
    until_compressed(&mesh);
    check_readers(&mesh);
}

#[test]
fn the_readers_of_a_database_continue_while_segments_are_compressed() {
    const SEGMENTS: u64 = 6;
    // More than a reader fetches at once.
    const RECORDS: u64 = 4_000;
    let Some(server) = Postgres::start() else {
        return;
    };
    let (database, _lease) = lead(&server, &server.url());
    let config = Config::new("eu", Arc::new(|| 1));
    let keys = Keys::from_secrets([1; 32], &[2; 32]);
    let (log, _) = Log::open(database.writable_trail().unwrap(), config, keys).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.unwrap();
    for number in 0..SEGMENTS * RECORDS {
        let position = log.append(Record::Intent(Intent {
            event: format!("evt-{}", number % 10).into(),
            timestamp_ms: number,
            svid: "spiffe://eu.example/users/alice".into(),
            action: "INVOKE".into(),
            target: "parrot".into(),
            trace_id: None,
            details: None,
            carried: None,
        }));
        if (number + 1) % 200 == 0 {
            runtime.block_on(log.durable(position.unwrap())).unwrap();
        }
        if (number + 1) % RECORDS == 0 {
            log.seal();
        }
    }
    let readers = || {
        let other_process = replay(database.trail(), Position::START).unwrap();
        [log.replay(Position::START), other_process]
    };
    let read_all = |reader: kgents_audit::Replay, from| {
        let indices = reader.map(|item| item.unwrap().0.index());
        assert!(indices.eq(from..SEGMENTS * RECORDS));
    };
    let mut begun = readers();
    for reader in &mut begun {
        reader.next().unwrap().unwrap();
    }
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(SeqCst) {
                readers().into_iter().for_each(|reader| read_all(reader, 0));
            }
        });
        let compressed: Vec<_> = (0..SEGMENTS)
            .map(|number| log.compress(number, u64::MAX))
            .collect();
        is_done.store(true, SeqCst);
        let compressed = compressed.into_iter().filter_map(Result::unwrap);
        assert_eq!(compressed.count() as u64, SEGMENTS - 1);
    });
    begun.into_iter().for_each(|reader| read_all(reader, 1));
    assert!(verify_disk(&*database.trail(), None).unwrap().ok);
}
