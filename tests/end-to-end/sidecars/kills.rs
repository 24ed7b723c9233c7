//! With the default settings, every call that an agent has received is in the audit log, whichever
//! processes are killed under load.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use kgents_tests::http::message;
use kgents_tests::{Agent, Client, until};
use serde_json::Value;

use super::Pair;

/// For each of the two paths: through the nucleus, and from sidecar to sidecar.
const CALLERS: usize = 4;
const TEXT: &str = "under load";

#[test]
fn every_call_that_an_agent_received_is_in_the_log_after_random_kills() {
    kill_under_load(1, 3);
}

#[test]
#[ignore = "slow"]
fn every_call_that_an_agent_received_is_in_the_log_after_many_random_kills() {
    kill_under_load(fastrand::u64(..), 20);
}

fn kill_under_load(seed: u64, rounds: usize) {
    println!("seed {seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let mut pair = Pair::start("");
    let direct = Agent::named("direct");
    pair.mesh.add(&direct);
    let calls = AtomicU64::new(1);
    for round in 0..rounds {
        // The first round kills all three processes, and each later one at least one.
        let victims = if round == 0 {
            0b111
        } else {
            random.u8(1..=0b111)
        };
        let [nucleus, caller, callee] = [0b001, 0b010, 0b100].map(|bit| victims & bit != 0);
        let goals = [&direct, &pair.agent].map(|agent| agent.seen().len() + random.usize(10..60));
        let paths = [
            (pair.mesh.client(), "/agents/direct"),
            (pair.planner.client(), "/agents/parrot"),
        ];
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            for (client, path) in paths.iter().cycle().take(2 * CALLERS) {
                scope.spawn(|| load(client, path, &calls, &is_over));
            }
            let _ends_load = EndsLoad(&is_over);
            until("calls at both agents", || {
                let seen = [&direct, &pair.agent].map(|agent| agent.seen().len());
                (seen[0] >= goals[0] && seen[1] >= goals[1]).then_some(())
            });
            if nucleus {
                pair.mesh.kill();
            }
            if caller {
                pair.planner.kill();
            }
            if callee {
                pair.parrot.kill();
            }
        });
        if nucleus {
            pair.mesh.up();
        }
        if callee {
            pair.parrot.up();
        }
        if caller {
            pair.planner.up();
        }
        pair.until_answered();
    }

    let received = [&direct, &pair.agent].map(traces);
    assert!(received.iter().all(|traces| traces.len() >= rounds * 5));
    // A stop ships and signs every record.
    pair.planner.stop();
    pair.parrot.stop();
    pair.mesh.restart();
    pair.mesh.verified();
    let exported = pair.mesh.cli(&["audit", "export", "-"]).stdout;
    let recorded: BTreeSet<String> = exported
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .filter(|event| event["spec"]["action"]["type"] == "INVOKE")
        .map(|event| {
            event["spec"]["trace"]["trace_id"]
                .as_str()
                .unwrap()
                .to_owned()
        })
        .collect();
    for traces in received {
        let lost: Vec<&String> = traces.difference(&recorded).collect();
        assert_eq!(lost, [""; 0], "of {} calls", traces.len());
    }
}

/// Also ends the load if the test fails.
struct EndsLoad<'a>(&'a AtomicBool);

impl Drop for EndsLoad<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Sends calls, each with a trace of its own, until the round is over or the connection fails.
fn load(client: &Client, path: &str, calls: &AtomicU64, is_over: &AtomicBool) {
    while !is_over.load(Ordering::SeqCst) {
        let number = calls.fetch_add(1, Ordering::SeqCst);
        let request = client
            .rpc_request(path, "SendMessage", &message(TEXT))
            .header(
                "traceparent",
                &format!("00-{number:032x}-00f067aa0ba902b7-00"),
            );
        if request.try_send().is_err() {
            return;
        }
    }
}

/// The traces of the load's calls that an agent has received.
fn traces(agent: &Agent) -> BTreeSet<String> {
    let calls = agent.seen().into_iter();
    calls
        .filter(|call| call.text().contains(TEXT))
        .map(|call| {
            call.header("traceparent")
                .split('-')
                .nth(1)
                .unwrap()
                .to_owned()
        })
        .collect()
}
