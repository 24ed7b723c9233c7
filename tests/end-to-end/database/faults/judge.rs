//! Compares the clients' and the agent's own records with what the mesh promises. Each check returns
//! its violations.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use kgents_audit::consistency::tree_at;
use kgents_audit::{Disk, Head, Position, Record, replay};
use kgents_tests::{Agent, Mesh};

use super::load::{CALLS_PER_BUDGET, Call, Operation, Outcome, Period, SPENDERS, spender};
use super::plan::{DatabaseFault, ReplicaFault};
use super::world::{Fault, Target};
use crate::database::TOKENS;
use crate::database::standbys::settled_use;

/// How often the agent has received each trace id.
pub type Arrivals = HashMap<String, usize>;

pub fn arrivals(agent: &Agent) -> Arrivals {
    let mut arrivals = Arrivals::new();
    for request in agent.seen() {
        let trace_id = request.header("traceparent").split('-').nth(1);
        *arrivals.entry(trace_id.unwrap().to_owned()).or_default() += 1;
    }
    arrivals
}

/// Every acknowledged call is in the trail exactly once, and none reaches the agent unrecorded.
pub fn trail(calls: &[Call], arrivals: &Arrivals, trail: &Arc<dyn Disk>) -> Vec<String> {
    let mut violations = Vec::new();
    let mut events: HashMap<String, Vec<String>> = HashMap::new();
    // The callers of the intents that have no outcome, by event.
    let mut open: HashMap<String, String> = HashMap::new();
    for record in replay(Arc::clone(trail), Position::at(0)).unwrap() {
        match record.unwrap().1 {
            Record::Intent(intent) => {
                let caller = intent.svid.rsplit('/').next().unwrap();
                open.insert(intent.event.to_string(), caller.to_owned());
            }
            Record::Outcome(outcome) => {
                let name = &outcome.event.metadata.name;
                let spec = &outcome.event.spec;
                open.remove(name.as_str());
                let of_trace = events.entry(spec.trace.trace_id.to_string()).or_default();
                of_trace.push(name.to_string());
                if serde_json::to_value(&spec.action).unwrap()["type"] == "GAP" {
                    violations.push(format!("the trail has the gap {name}"));
                }
            }
        }
    }
    let mut open: Vec<String> = open.into_values().collect();
    for call in calls {
        let recorded = events.remove(&call.trace_id).unwrap_or_default();
        let arrived = arrivals.get(&call.trace_id).copied().unwrap_or(0);
        let is_right = match &call.outcome {
            Outcome::Acknowledged { event, .. } => arrived == 1 && recorded == [event.as_str()],
            Outcome::OverBudget | Outcome::TaskNotFound => arrived == 0 && recorded.len() <= 1,
            // An intent has no trace id, so each of the caller's open ones can stand for one call.
            Outcome::Failed(_) if arrived == 1 && recorded.is_empty() => {
                let intent = open.iter().position(|it| *it == call.operation.caller());
                intent.map(|index| open.swap_remove(index)).is_some()
            }
            Outcome::Failed(_) => arrived <= 1 && recorded.len() <= 1,
        };
        if !is_right {
            violations.push(format!(
                "{call}; it reached the agent {arrived} times, and has the events {recorded:?}"
            ));
        }
    }
    violations
}

/// Every checkpoint that was seen is one of the final trail.
pub fn checkpoints(heads: &[Head], trail: &dyn Disk) -> Vec<String> {
    if heads.is_empty() {
        return vec!["no checkpoint was seen".to_owned()];
    }
    let root = |head: &Head| tree_at(trail, head.size).unwrap().map(|tree| tree.root());
    let contradicted = heads.iter().filter(|head| root(head) != Some(head.root));
    contradicted
        .map(|head| format!("the trail contradicts the checkpoint {head:?}"))
        .collect()
}

/// Real use is charged and stays within each budget. Only calls that were cut off may waste tokens.
pub fn budgets(calls: &[Call], arrivals: &Arrivals, mesh: &Mesh) -> Vec<String> {
    let limit = CALLS_PER_BUDGET as u64 * TOKENS;
    let check = |index: usize| {
        let account = spender(index);
        let mut real = 0;
        let mut possible = 0;
        for call in calls
            .iter()
            .filter(|it| it.operation == Operation::Spend(index))
        {
            real += arrivals.get(&call.trace_id).copied().unwrap_or(0) as u64 * TOKENS;
            possible += u64::from(!matches!(call.outcome, Outcome::OverBudget)) * TOKENS;
        }
        // The reservations of a killed standby become charges after 30 s under one leader.
        let charged = settled_use(mesh, &account);
        // Each budget was spent to its end.
        let is_spent = charged + TOKENS > limit;
        (real > charged || charged > limit.min(possible) || !is_spent).then(|| {
            format!("{account} has used {real} of {limit} tokens, and is charged {charged}; its calls explain {possible}")
        })
    };
    (0..SPENDERS).filter_map(check).collect()
}

/// No fault hides a task from its owner, or shows it to another caller.
pub fn tasks(calls: &[Call]) -> Vec<String> {
    let is_wrong = |call: &&Call| match (&call.operation, &call.outcome) {
        (Operation::ReadAsOwner(id), Outcome::Acknowledged { task, .. }) => {
            task.as_ref() != Some(id)
        }
        (Operation::ReadAsOwner(_), Outcome::TaskNotFound)
        | (Operation::ReadAsStranger(_), Outcome::Acknowledged { .. }) => true,
        _ => false,
    };
    calls.iter().filter(is_wrong).map(Call::to_string).collect()
}

/// While the database is up, only calls in flight on a faulted replica fail.
pub fn availability(calls: &[Call], faults: &[Fault]) -> Vec<String> {
    let failed = calls.iter().filter(|call| call.has_failed());
    failed
        .filter(|call| !faults.iter().any(|fault| is_affected(call, fault)))
        .map(|call| {
            let begun = faults
                .iter()
                .rev()
                .filter(|it| it.period.start <= call.period.end);
            let last: Vec<_> = begun
                .take(3)
                .map(|fault| format!("\n  after {fault}"))
                .collect();
            format!("no fault excuses {call}{}", last.concat())
        })
        .collect()
}

fn is_affected(call: &Call, fault: &Fault) -> bool {
    let is_on_path = match fault.target {
        Target::Replica { index, .. } => index == call.replica,
        Target::Database(_) => true,
    };
    is_on_path && call.period.overlaps(fault.period)
}

#[test]
fn a_failed_call_is_excused_only_by_a_fault_on_its_path_and_in_its_time() {
    let at = |second: u64| UNIX_EPOCH + Duration::from_secs(second);
    let killed = |index, was_leader| Target::Replica {
        index,
        kind: ReplicaFault::Kill,
        was_leader,
    };
    // The fault lasts from second 10 to 20. The call is to replica 0, and takes two seconds.
    for (target, start, is_excused) in [
        (killed(0, false), 7, false),
        (killed(0, false), 9, true),
        (killed(0, false), 21, false),
        (killed(1, false), 9, false),
        (killed(1, true), 9, false),
        (Target::Database(DatabaseFault::Crash), 15, true),
        (Target::Database(DatabaseFault::Crash), 21, false),
    ] {
        let call = Call {
            trace_id: String::new(),
            replica: 0,
            operation: Operation::Echo,
            period: Period {
                start: at(start),
                end: at(start + 2),
            },
            outcome: Outcome::Failed("reset".to_owned()),
        };
        let fault = Fault {
            target,
            period: Period {
                start: at(10),
                end: at(20),
            },
        };
        let violations = availability(&[call], &[fault]);
        assert_eq!(violations.is_empty(), is_excused, "{target:?} {start}");
    }
}
