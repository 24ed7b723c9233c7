//! The batches in which standbys send the records of concurrent calls.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

use kgents_storage_backend::State;
use kgents_tests::{Client, until};

use super::{CEILING, Replicas, settled_use};
use crate::database::{SPEND, SetOnDrop, TOKENS, arrivals, call, intents, leads, occurrences};

const CALLERS_PER_STANDBY: usize = 8;
/// Holds the commit of a write with at least three records of one batch, until the gate has a row.
const GATE: &str = r#"
create table gate (is_open boolean);
grant select on gate to kgents;
create function wait_at_gate() returns trigger language plpgsql as $$
begin
  while position('"index":2}'::bytea in new.bytes) > 0 and not exists (select from gate) loop
    perform pg_sleep(0.01);
  end loop;
  return new;
end $$;
create trigger gate before insert on kgents_chunks for each row execute function wait_at_gate();
"#;
const AT_GATE: &str = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";

/// Makes calls until `is_done`, and returns their events.
fn spend(client: &Client, is_done: &AtomicBool) -> Vec<String> {
    let mut events = Vec::new();
    while !is_done.load(SeqCst) {
        events.push(call(client, SPEND).unwrap());
    }
    events
}

#[test]
fn a_batch_that_a_killed_leader_has_stored_counts_once_and_a_refusal_fails_only_its_call() {
    let Some(mut replicas) = Replicas::start() else {
        return;
    };
    let eve = replicas.leader.token(&["--user", "eve"]);
    let eve = Client::new(replicas.standbys[0].url(), Some(&eve));
    call(&eve, &format!("use {CEILING}")).unwrap();
    let planner = replicas.leader.token(&["--agent", "planner"]);
    let clients = replicas.standbys.each_ref();
    let clients = clients.map(|standby| Client::new(standby.url(), Some(&planner)));
    let database = &replicas.database;
    database.sql(GATE);

    let is_done = AtomicBool::new(false);
    let events: Vec<String> = thread::scope(|scope| {
        let stop = SetOnDrop(&is_done);
        let callers = clients.iter().cycle().take(2 * CALLERS_PER_STANDBY);
        let callers: Vec<_> = callers
            .map(|client| scope.spawn(|| spend(client, &is_done)))
            .collect();
        scope.spawn(|| {
            while !is_done.load(SeqCst) {
                call(&eve, "over budget").unwrap_err();
            }
        });
        until("a batch to wait for its commit", || {
            (database.sql(AT_GATE) == "1").then_some(())
        });
        // Each caller has a call in flight on a standby, and begins no other.
        drop(stop);
        replicas.leader.kill();
        database.sql("insert into gate values (true)");
        let callers = callers.into_iter();
        callers.flat_map(|caller| caller.join().unwrap()).collect()
    });

    let leader = until("a new leader", || {
        replicas.standbys.iter().find(|standby| leads(standby))
    });
    assert_eq!(arrivals(&replicas.agent, SPEND), events.len());
    assert_eq!(arrivals(&replicas.agent, "over budget"), 0);
    assert_eq!(settled_use(leader, "eve"), CEILING);
    let trail = leader.trail();
    for event in &events {
        assert_eq!(occurrences(&trail, event), 1, "{event}");
    }
    let intents = intents(&State::of(&leader.data()).unwrap());
    let names: BTreeSet<&str> = intents.iter().map(|intent| &*intent.event).collect();
    assert_eq!(names.len(), intents.len());
    assert!(events.iter().all(|event| names.contains(event.as_str())));
    assert_eq!(settled_use(leader, "planner"), TOKENS * events.len() as u64);
    leader.verified();
}
