//! A nucleus and its sidecars under load, through random kills, pauses, partitions, full disks and
//! restores. The client's and the agent's own records are compared with the trail and the ledger.
//!
//! `SEED=N` plays another run, and `STEPS=N` a longer one. The seed fixes the faults, not the timing.

mod chains;
mod link;
mod world;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::Duration;

use kgents_tests::http::message;
use kgents_tests::{Client, until};
use serde_json::Value;

use world::{CALLERS, Process, SIDECARS, World};

/// What a call reserves and uses.
const TOKENS: u64 = 100;
const BUDGET_PER_STEP: u64 = 20_000;
/// The most that a killed sidecar forfeits: its one call in flight.
const KILL_FORFEIT_MAX: u64 = TOKENS;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Kill,
    Pause,
    Partition,
    FullDisk,
    Restore,
}

/// The calls of both calling sidecars, and of a client of the nucleus with the same identity.
#[derive(Default)]
struct Load {
    clients: Mutex<Vec<(Process, Client)>>,
    /// The process that was called, and the event that it named.
    acknowledged: Mutex<Vec<(Process, String)>>,
    /// Calls that were sent and got no answer from the agent or refusal by the budget.
    cut_off: AtomicU64,
    is_stopped: AtomicBool,
}

impl Load {
    fn connect(&self, world: &World, token: &str) {
        let pods = world.pods.iter().take(CALLERS).enumerate();
        let sidecars = pods.map(|(index, pod)| (Process::Sidecar(index), pod.sidecar.client()));
        let direct = (Process::Nucleus, Client::new(world.mesh.url(), Some(token)));
        *self.clients.lock().unwrap() = sidecars.chain([direct]).collect();
    }

    /// Makes one call, and returns the reason if it fails.
    fn call(&self, index: usize) -> Result<(), String> {
        let (process, client) = self.clients.lock().unwrap()[index].clone();
        let params = message(&format!("use {TOKENS}"));
        let reason = match client
            .rpc_request("/agents/parrot", "SendMessage", &params)
            .try_send()
        {
            Ok(answer) if answer.json().get("result").is_some() => {
                let event = answer.header("kgents-event").unwrap().to_owned();
                self.acknowledged.lock().unwrap().push((process, event));
                return Ok(());
            }
            Ok(answer) => answer.refusal().reason,
            Err(error) => format!("{:?}", error.kind()),
        };
        if !["BUDGET_EXHAUSTED", "ConnectionRefused"].contains(&reason.as_str()) {
            self.cut_off.fetch_add(1, SeqCst);
        }
        Err(reason)
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }
}

/// Stops the load when the test ends, also by a panic.
struct StopOnDrop(Arc<Load>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, SeqCst);
    }
}

/// What the faults so far may have cost, by the table in docs/internals/sidecars.md.
#[derive(Debug, Default)]
struct Allowed {
    forfeited: u64,
    /// Calls that were acknowledged between a backup and its restore, by the restored process.
    undone: HashSet<String>,
}

pub fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

fn real_use(world: &World) -> u64 {
    world.agent.seen().len() as u64 * TOKENS
}

fn sidecars_sum(world: &World, field: &str) -> u64 {
    let list = world.mesh.json(&["sidecars", "list", "--all"]);
    let sidecars = list["sidecars"].as_array().unwrap().iter();
    sidecars.filter_map(|sidecar| sidecar[field].as_u64()).sum()
}

fn until_all_serve(load: &Load) {
    for index in 0..=CALLERS {
        until("every caller to be served again", || {
            match load.call(index) {
                Err(reason) if reason != "BUDGET_EXHAUSTED" => None,
                _ => Some(()),
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn through_random_faults_every_call_is_recorded_and_the_budget_holds() {
    let _folder = kgents_tests::keep_state_in_folder();
    let seed = number("SEED", 1);
    let steps = number("STEPS", 10);
    let budget = BUDGET_PER_STEP * steps;
    let Some(mut world) = World::start(budget) else {
        println!("skipped: full-disk: `mount` is missing, or may not mount a tmpfs");
        return;
    };
    let load = Arc::new(Load::default());
    let token = world.mesh.token(&["--agent", "planner"]);
    load.connect(&world, &token);
    until_all_serve(&load);
    let stop = StopOnDrop(Arc::clone(&load));
    let callers = [0, 1, CALLERS].map(|index| {
        let load = Arc::clone(&load);
        thread::spawn(move || {
            while !load.is_stopped.load(SeqCst) {
                let pause = if load.call(index).is_ok() { 100 } else { 400 };
                sleep(Duration::from_millis(pause));
            }
        })
    });

    let mut random = fastrand::Rng::with_seed(seed);
    // Each round has every fault, once at the nucleus and once at a sidecar.
    let mut plan = Vec::new();
    while plan.len() < usize::try_from(steps).unwrap() {
        let faults = [
            Fault::Kill,
            Fault::Pause,
            Fault::Partition,
            Fault::FullDisk,
            Fault::Restore,
        ];
        let at_both = |fault| {
            [
                (fault, Process::Nucleus),
                (fault, Process::Sidecar(random.usize(..SIDECARS))),
            ]
        };
        let mut round: Vec<_> = faults.into_iter().flat_map(at_both).collect();
        random.shuffle(&mut round);
        plan.extend(round);
    }
    let mut allowed = Allowed::default();
    for (fault, process) in plan {
        // One fault in five outlasts `max_age`.
        let duration = Duration::from_millis(if random.u8(..5) == 0 {
            7_500
        } else {
            random.u64(200..2_500)
        });
        println!("SEED={seed}: {fault:?} {process:?} for {duration:?}");
        let acknowledged_before = load.acknowledged();
        match fault {
            Fault::Pause => {
                world.pause(process, true);
                sleep(duration);
                world.pause(process, false);
            }
            Fault::Partition => {
                world.partition(process, true);
                sleep(duration);
                world.partition(process, false);
            }
            Fault::FullDisk => {
                let filler = world.fill_disk(process);
                sleep(duration);
                std::fs::remove_file(filler).unwrap();
            }
            Fault::Kill => {
                world.kill(process);
                sleep(duration);
                world.start_again(process);
                allowed.forfeited += KILL_FORFEIT_MAX * u64::from(process != Process::Nucleus);
            }
            Fault::Restore => {
                world.back_up(process);
                sleep(duration);
                world.kill(process);
                if process != Process::Nucleus {
                    allowed.forfeited += sidecars_sum(&world, "leasedTokens");
                }
                let acknowledged = load.acknowledged.lock().unwrap().clone();
                let since = acknowledged.into_iter().skip(acknowledged_before);
                allowed.undone.extend(
                    since
                        .filter(|(by, _)| *by == process)
                        .map(|(_, event)| event),
                );
                world.restore(process);
                world.start_again(process);
            }
        }
        load.connect(&world, &token);
        // Half of the faults meet a mesh that has not recovered from the last.
        if fault == Fault::Restore || random.bool() {
            until_all_serve(&load);
        }
    }
    until_all_serve(&load);
    drop(stop);
    callers
        .into_iter()
        .for_each(|caller| caller.join().unwrap());

    // Spend what is left, so that the ceiling is tested.
    while (0..=CALLERS)
        .filter(|index| load.call(*index).is_ok())
        .count()
        > 0
    {}
    world.pods.iter_mut().for_each(|pod| pod.sidecar.stop());
    check_trail(&world, &load, &allowed);
    check_budget(&world, &load, &allowed, budget);
}

fn check_trail(world: &World, load: &Load, allowed: &Allowed) {
    world.mesh.verified();
    let trail = world.mesh.trail();
    let text = |event: &'_ Value, pointer| {
        event
            .pointer(pointer)
            .and_then(Value::as_str)
            .map(str::to_owned)
    };
    let names: HashSet<_> = trail
        .iter()
        .filter_map(|event| text(event, "/metadata/name"))
        .collect();
    let at_callee: HashSet<_> = trail
        .iter()
        .filter_map(|event| text(event, "/metadata/callerEvent"))
        .collect();
    let has_gap = |reason: &str| {
        let is_gap = |event: &Value| {
            event["spec"]["action"]["type"] == "GAP"
                && event["spec"]["decision"]["reason"] == reason
        };
        trail.iter().any(is_gap)
    };
    let acknowledged = load.acknowledged.lock().unwrap();
    assert!(acknowledged.len() > 100);
    for (process, event) in acknowledged
        .iter()
        .filter(|(_, event)| !names.contains(event))
    {
        assert!(
            allowed.undone.contains(event),
            "{event} of {process:?} is missing"
        );
        let is_covered = match process {
            Process::Nucleus => has_gap("NUCLEUS_RESTORED"),
            Process::Sidecar(_) => at_callee.contains(event) || has_gap("SIDECAR_RESTORED"),
        };
        assert!(is_covered, "no GAP covers {event} of {process:?}");
    }
}

fn check_budget(world: &World, load: &Load, allowed: &Allowed, budget: u64) {
    let list = world.mesh.json(&["budget", "list"]);
    let accounts = list["budgets"].as_array().unwrap();
    let account = accounts
        .iter()
        .find(|account| account["account"] == "planner")
        .unwrap();
    let charged = account["used"].as_u64().unwrap();
    let used = real_use(world);
    let forfeited = sidecars_sum(world, "forfeitedTokens");
    let cut_off = load.cut_off.load(SeqCst);
    let figures = format!(
        "budget {budget}, used {used}, charged {charged}, forfeited {forfeited} of at most {}, {cut_off} calls cut off",
        allowed.forfeited
    );
    println!("{figures}");
    assert!(used <= budget && charged <= budget, "{figures}");
    assert!(used <= charged, "{figures}");
    assert!(charged <= used + forfeited + cut_off * TOKENS, "{figures}");
    assert!(forfeited <= allowed.forfeited, "{figures}");
}
