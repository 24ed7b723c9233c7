//! Evaluates recorded requests under other policies.
//!
//! An event has no groups, and cards change. So a decision is compared only if the policies in force
//! still give the recorded verdict; the others are counted as not reproducible.

use std::collections::BTreeMap;

use kgents_audit::calls::Calls;
use kgents_audit::{AgentAuditEvent, Position, Record};
use kgents_authorization::{PolicySources, PolicyStore};
use kgents_compliance::Row;
use kgents_config::policy_tests::Question;
use kgents_engine::LoadError;
use kgents_engine::deciders::policy::Source;
use kgents_exchange::principal::{HomeCluster, Principal};
use kgents_types::validate::invalid;
use kgents_types::{AdminCall, Failure, Payload};
use serde::{Deserialize, Serialize};

use crate::mesh::{Mesh, body, unavailable};
use crate::policies::Context;

/// Distinct requests that are evaluated; further ones count as not reproducible.
const DISTINCT_MAX: usize = 50_000;
const LISTED_MAX: usize = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    sources: Vec<Source>,
    since_seconds: u64,
}

#[derive(Default, Serialize)]
pub(crate) struct Replayed {
    /// The recorded decisions that were compared.
    pub compared: u64,
    pub changed: u64,
    pub not_reproducible: u64,
    pub changes: Vec<Change>,
}

#[derive(Serialize)]
pub(crate) struct Change {
    caller: String,
    action: String,
    resource: String,
    /// The new verdict and deciding policy.
    allowed: bool,
    policy: String,
    count: u64,
    event: String,
}

/// The caller, its cluster and region, the action, the resource, the data class, and the verdict.
type Key = (
    String,
    String,
    Option<String>,
    String,
    String,
    Option<String>,
    bool,
);

pub(crate) fn run(mesh: &Mesh, call: &AdminCall) -> Result<Payload, Failure> {
    let Request {
        sources,
        since_seconds,
    } = body(call)?;
    let other = candidate(
        mesh,
        PolicySources {
            namespace: None,
            sources,
        },
    )
    .map_err(invalid)?;
    Ok(Payload::of(&replay(mesh, &other, since_seconds)?))
}

/// The policies in force, with one set replaced.
pub(crate) fn candidate(mesh: &Mesh, changed: PolicySources) -> Result<PolicyStore, String> {
    mesh.nucleus
        .policies
        .with_changed(&[changed])
        .map_err(|error| match error {
            LoadError::Problems(problems) => problems
                .iter()
                .map(kgents_authorization::describe)
                .collect::<Vec<_>>()
                .join("; "),
            LoadError::Engine(error) => error.to_string(),
        })
}

pub(crate) fn replay(
    mesh: &Mesh,
    other: &PolicyStore,
    since_seconds: u64,
) -> Result<Replayed, Failure> {
    let mut replayed = Replayed::default();
    let requests = recorded(
        mesh,
        mesh.now_ms()
            .saturating_sub(since_seconds.saturating_mul(1000)),
        &mut replayed.not_reproducible,
    )?;
    let (now, then) = (
        Context::of(mesh, &mesh.nucleus.policies),
        Context::of(mesh, other),
    );
    for ((caller, cluster, region, action, resource, data_class, was_allowed), (count, event)) in
        requests
    {
        let mut who = Principal::parse(&caller, mesh.trust_domain())
            .unwrap_or_else(|_| Principal::anonymous(mesh.trust_domain()));
        if cluster != now.cluster {
            who = who.visiting_from(HomeCluster {
                name: cluster,
                region,
            });
        }
        let (who, question) = (
            data_class
                .as_deref()
                .into_iter()
                .fold(who, Principal::declaring),
            Question {
                action,
                resource,
                ..Question::default()
            },
        );
        let verdicts = now
            .explain_for(&who, &question)
            .ok()
            .filter(|found| found.allowed == was_allowed)
            .zip(then.explain_for(&who, &question).ok());
        let Some((_, new)) = verdicts else {
            replayed.not_reproducible += count;
            continue;
        };
        replayed.compared += count;
        if new.allowed != was_allowed {
            replayed.changed += count;
            replayed.changes.push(Change {
                caller: new.principal,
                action: question.action,
                resource: question.resource,
                allowed: new.allowed,
                policy: new.policy,
                count,
                event,
            });
        }
    }
    replayed
        .changes
        .sort_by_key(|change| std::cmp::Reverse(change.count));
    replayed.changes.truncate(LISTED_MAX);
    Ok(replayed)
}

/// The distinct requests since then, each with its count and first event.
fn recorded(
    mesh: &Mesh,
    since_ms: u64,
    left_out: &mut u64,
) -> Result<BTreeMap<Key, (u64, String)>, Failure> {
    let (log, since) = (&mesh.nucleus.log, kgents_audit::timestamp(since_ms));
    let is_over = |number| {
        log.signed_ms(number)
            .is_ok_and(|at| at.is_some_and(|at| at < since_ms))
    };
    let first = log
        .segments()
        .iter()
        .rev()
        .find_map(|segment| segment.end.filter(|_| is_over(segment.number)));
    let (mut requests, mut calls) = (BTreeMap::<Key, (u64, String)>::new(), Calls::default());
    for item in log.replay(Position::at(first.unwrap_or(0))) {
        let (_, Record::Outcome(outcome)) = item.map_err(unavailable)? else {
            continue;
        };
        let event = &outcome.event;
        let is_call = Row::new(
            event,
            (&mesh.nucleus.exchange.cluster, 0),
            &mut calls,
            |_| false,
        )
        .is_some_and(|row| row.is_interaction);
        if !is_call || event.spec.timestamp < since {
            continue;
        }
        match key(event).filter(|key| requests.len() < DISTINCT_MAX || requests.contains_key(key)) {
            Some(key) => {
                requests
                    .entry(key)
                    .or_insert_with(|| (0, event.metadata.name.clone()))
                    .0 += 1
            }
            None => *left_out += 1,
        }
    }
    Ok(requests)
}

/// The policy request behind an event, if the event has all of it.
fn key(event: &AgentAuditEvent) -> Option<Key> {
    let spec = &event.spec;
    let (target, reason) = (
        spec.action.target.as_str(),
        spec.decision.reason.as_deref().unwrap_or_default(),
    );
    let (action, resource) = match spec.action.kind.as_str() {
        _ if reason.starts_with("UNAUTHENTICATED") => return None,
        "INVOKE" if target == "mesh" => ("ask", ""),
        "ROUTE" => ("ask", ""),
        "INVOKE" => ("invoke", target),
        "GET_TASK" | "SUBSCRIBE" if target != "mesh" => ("read-task", target),
        "CANCEL_TASK" if target != "mesh" => ("cancel-task", target),
        "INFER" => ("infer", target.strip_prefix("model:")?),
        "TEACH" => ("teach", ""),
        "ERASE" => ("erase", ""),
        "AUDIT" => ("audit", ""),
        "PROPOSE" => ("propose", target),
        _ => return None,
    };
    let is_denied = spec.decision.outcome == kgents_audit::DecisionOutcome::Denied
        && !matches!(reason, "BUDGET_EXHAUSTED" | "RATE_LIMITED");
    Some((
        spec.agent.svid.clone(),
        spec.agent.cluster.clone(),
        spec.processing.from_region.clone(),
        action.to_owned(),
        resource.to_owned(),
        spec.processing.data_class.clone(),
        !is_denied,
    ))
}
