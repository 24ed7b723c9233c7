//! Tests for log shipping: incremental reads, discarding shipped records, and call pairing.

use std::sync::Arc;

use super::{config, json, keys, outcome, record};
use crate::calls::{Calls, Pairing};
use crate::{FsDisk, Log, Position, Record};

#[tokio::test]
async fn a_log_is_read_in_steps_and_reopens_after_old_records_are_discarded() {
    let folder = tempfile::tempdir().unwrap();
    let open = || {
        Log::open(
            Arc::new(FsDisk::open(folder.path()).unwrap()),
            config(),
            keys(),
        )
        .unwrap()
        .0
    };
    let log = open();
    let mut bookmark = None;
    for index in 0..60 {
        log.durable(log.append(record(index)).unwrap())
            .await
            .unwrap();
        let mut replay = log.replay(Position::at(index as u64)).resuming(bookmark);
        assert_eq!(
            json(&replay.next().unwrap().unwrap().1),
            json(&record(index))
        );
        bookmark = replay.bookmark();
    }
    let first = log.discard_before(40).unwrap();
    assert!((20..=40).contains(&first), "{first}");
    log.close().await.unwrap();
    drop(log);

    let log = open();
    assert_eq!((log.records(), log.discard_before(0).unwrap()), (60, first));
    let left: Result<Vec<_>, _> = log.replay(Position::at(first)).collect();
    assert_eq!(left.unwrap().len() as u64, 60 - first);
    let first = log.discard_before(60).unwrap();
    log.close().await.unwrap();
    drop(log);
    assert_eq!(open().discard_before(0).unwrap(), first);
}

#[test]
fn two_ends_of_a_call_pair_once_and_in_either_order() {
    let event = |number, recorded_by: Option<&str>, caller: Option<usize>| {
        let Record::Outcome(mut outcome) = outcome(number) else {
            unreachable!()
        };
        outcome.event.metadata.recorded_by = recorded_by.map(str::to_owned);
        outcome.event.metadata.caller_event = caller.map(super::name);
        outcome.event
    };
    let mut calls = Calls::default();
    for (event, expected) in [
        (event(1, Some("caller"), None), Pairing::First),
        (event(2, Some("callee"), Some(1)), Pairing::Repeats),
        // Reusing an event name must not hide a call.
        (event(3, Some("callee"), Some(1)), Pairing::First),
        (event(4, Some("callee"), Some(1)), Pairing::First),
        (event(5, Some("callee"), Some(6)), Pairing::First),
        (
            event(6, Some("caller"), None),
            Pairing::Replaces(super::name(5)),
        ),
        (event(7, None, Some(8)), Pairing::First),
        (event(8, Some("caller"), None), Pairing::Repeats),
    ] {
        assert_eq!(calls.pair(&event), expected, "{}", event.metadata.name);
    }
}

#[test]
fn a_flood_of_one_namespace_does_not_double_the_call_of_another() {
    let event = |number, caller: &str| {
        let Record::Outcome(crate::Outcome { mut event, .. }) = outcome(number) else {
            unreachable!()
        };
        event.spec.agent.svid = format!("spiffe://mesh.local/agents/{caller}").into();
        event.metadata.recorded_by = Some(format!("{caller}-01234567"));
        event
    };
    let relayed = |number, caller| {
        let mut event = event(number, caller);
        event.metadata.recorded_by = None;
        event.metadata.caller_event = Some(super::name(number));
        event
    };
    let mut calls = Calls::limited(2);
    calls.pair(&relayed(0, "a.honest"));
    calls.pair(&relayed(1, "a.honest"));
    for number in 2..50 {
        let mut made_up = event(number, &format!("n{number}.liar"));
        if number % 2 == 0 {
            made_up.spec.agent.svid = "".into();
        }
        calls.pair(&made_up);
    }
    assert_eq!(calls.pair(&event(0, "a.honest")), Pairing::Repeats);
    // The window still has an end.
    for number in 50..54 {
        calls.pair(&event(number, &format!("a.n{number}")));
    }
    assert_eq!(calls.pair(&event(1, "a.honest")), Pairing::First);
}
