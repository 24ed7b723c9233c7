//! Three replicas, a primary and a synchronous standby under load, through random faults.
//!
//! `SEED=N` plays another run, and `FAULTS=N` a longer one. The seed fixes the faults, not the timing.

mod judge;
mod load;
pub mod network;
mod plan;
mod world;

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{self, sleep};
use std::time::Duration;

use fastrand::Rng;
use kgents_tests::{Agent, Postgres};

use super::SetOnDrop;
use crate::chaos::number;
use load::{Load, Operation, Outcome, SPENDERS};
use plan::Round;
use world::World;

const REPLICAS: usize = 3;
const CLIENTS_PER_REPLICA: usize = 2;
const VIOLATIONS_SHOWN: usize = 20;

/// Plays rounds under load until there have been `count` faults. Returns the checkpoints seen.
fn run(world: &mut World, load: &Load, count: usize) -> Vec<kgents_audit::Head> {
    let mut random = Rng::with_seed(world.seed);
    let mut heads = Vec::new();
    let is_stopped = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = SetOnDrop(&is_stopped);
        for client in 0..REPLICAS * CLIENTS_PER_REPLICA {
            let mut random = random.fork();
            let is_stopped = &is_stopped;
            scope.spawn(move || {
                while !is_stopped.load(SeqCst) {
                    load.send(client % REPLICAS, load.choose(&mut random));
                    sleep(Duration::from_millis(random.u64(..300)));
                }
            });
        }
        while world.faults.len() < count {
            load.admit_spenders(1 + world.faults.len() * SPENDERS / count);
            // No call may fail in this pause.
            sleep(Duration::from_millis(random.u64(200..600)));
            heads.extend(world.last_head());
            world.play(&Round::random(&mut random));
        }
    });
    heads
}

/// Spends what is left of each budget, and reads each task through every replica.
fn finish(load: &Load) {
    for spender in 0..SPENDERS {
        // One call more than the budget allows.
        for index in 0..=load::CALLS_PER_BUDGET {
            let outcome = load.send(index % REPLICAS, Operation::Spend(spender));
            if matches!(outcome, Outcome::OverBudget) {
                break;
            }
        }
    }
    load.send(0, Operation::Begin);
    for task in load.tasks() {
        for replica in 0..REPLICAS {
            load.send(replica, Operation::ReadAsOwner(task.clone()));
            load.send(replica, Operation::ReadAsStranger(task.clone()));
        }
    }
}

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn through_faults_of_replicas_and_database_calls_are_served_recorded_once_and_within_budget() {
        if !network::isolate("database::faults::") {
            return;
        }
        let Some(primary) = Postgres::start() else {
            return;
        };
        let seed = number("SEED", 1);
        let agent = Agent::start();
        let mut world = World::start(primary, &agent, seed);
        let load = world.load.clone();
        let heads = run(&mut world, &load, number("FAULTS", 200) as usize);
        finish(&load);

        let calls = load.calls();
        let mesh = &world.replicas[0];
        mesh.verified();
        let arrivals = judge::arrivals(&agent);
        let violations = [
            judge::trail(&calls, &arrivals, &world.trail),
            judge::checkpoints(&heads, &*world.trail),
            judge::budgets(&calls, &arrivals, mesh),
            judge::tasks(&calls),
            judge::availability(&calls, &world.faults),
        ]
        .concat();
        let failed = calls.iter().filter(|call| call.has_failed()).count();
        let faults = world.faults.len();
        let calls = calls.len();
        println!("SEED={seed}: {faults} faults, {calls} calls, of which {failed} failed");
        let shown = &violations[..violations.len().min(VIOLATIONS_SHOWN)];
        assert!(
            violations.is_empty(),
            "SEED={seed}: {} violations, starting with:\n{}",
            violations.len(),
            shown.join("\n")
        );
    }
}
