//! Writes each resource's state in the nucleus into its `status`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use kgents_client::sync::{Observed, Problem};
use kgents_kubernetes_api::events::{Report, reference};
use kgents_kubernetes_api::readiness::Readiness;
use kgents_kubernetes_api::{CONTROLLER, Error, kinds, request};
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::cache::{Condition, Item, Status};
use crate::pace::Backoff;
use crate::plan;
use crate::shared::{MESH_UNAVAILABLE, Shared, paced};

const BATCH: usize = 400;
const CONCURRENCY_MAX: usize = 8;
const RECHECK_EVERY: Duration = Duration::from_secs(30);
/// A condition's message is cut here; the CRDs allow no more than Kubernetes' own conditions.
const MESSAGE_BYTES_MAX: usize = 4096;
const IN_FORCE: &str = "InForce";
/// The problems that waiting does not solve. The others end with a retry or with another resource,
/// which a deployment tool may apply a moment later.
const STALLING: [&str; 4] = [
    Problem::INVALID,
    Problem::FORBIDDEN,
    "SpinKubeDisabled",
    "RolledBack",
];

pub(crate) async fn run(shared: &Shared) {
    let mut changes = shared.changes();
    let mut backoff = Backoff::default();
    loop {
        let due = paced(|| due(shared)).await;
        let is_full = due.len() == BATCH;
        let writes =
            futures_util::stream::iter(due).map(|(item, status)| write(shared, item, status));
        let mut writes = writes.buffer_unordered(CONCURRENCY_MAX);
        let mut failure = None;
        while failure.is_none()
            && let Some(written) = writes.next().await
        {
            failure = written.err();
        }
        drop(writes);
        if let Some(error) = failure {
            shared.problems.report("write status", &error);
            backoff.wait().await;
            continue;
        }
        backoff.reset();
        if !is_full {
            changes.wait(RECHECK_EVERY).await;
        }
    }
}

/// The resources whose status is out of date, with the new one.
fn due(shared: &Shared) -> Vec<(Arc<Item>, Status)> {
    let mesh = shared.mesh.lock().clone();
    let cache = shared.cache.lock();
    let now = jiff::Timestamp::now()
        .strftime("%Y-%m-%dT%H:%M:%SZ")
        .to_string();
    let items = kinds::ALL
        .into_iter()
        .filter_map(|kind| cache.current(kind));
    let fresh = |item: &Arc<Item>| {
        let observed = mesh.resources.as_ref().and_then(|all| all.get(&item.key));
        let wanted = plan::wanted(item, observed, &cache, shared.settings.mesh())?;
        // A Reflex gets its status when its build has ended.
        let is_building = |problem: &Problem| problem.reason == Problem::BUILDING;
        let observed = observed.filter(|it| !it.problem.as_ref().is_some_and(is_building));
        let status = match observed.filter(|observed| observed.digest.starts_with(&*wanted.digest))
        {
            Some(observed) => of_observed(item, observed, &now),
            // Keep the status last reported for this generation; nothing newer is known.
            None if item.status.observed_generation == item.generation => return None,
            None => of_outage(item, mesh.failure.as_ref()?, &now),
        };
        (status != item.status).then(|| (Arc::clone(item), status))
    };
    let items = items.flat_map(|items| items.values());
    items.filter_map(fresh).take(BATCH).collect()
}

fn of_observed(item: &Item, observed: &Observed, now: &str) -> Status {
    let mut valid = ("True", "Valid", String::new());
    let mut in_force = ("True", IN_FORCE, String::new());
    let mut readiness = Readiness::Ready;
    if let Some(Problem {
        reason, message, ..
    }) = &observed.problem
    {
        readiness = if STALLING.contains(&reason.as_str()) {
            Readiness::Stalled
        } else {
            Readiness::Reconciling
        };
        let end = message.floor_char_boundary(MESSAGE_BYTES_MAX);
        let mut message = message.get(..end).unwrap_or_default().to_owned();
        if reason == Problem::INVALID {
            valid = ("False", reason, message.clone());
        }
        if observed.is_active {
            message.push_str("; the last good version stays in force");
        }
        in_force = ("False", reason, message);
    }
    let in_force = condition(item, IN_FORCE, in_force, now);
    let ready = ready_conditions(item, readiness, &in_force, now);
    Status {
        observed_generation: item.generation,
        conditions: [vec![condition(item, "Valid", valid, now), in_force], ready].concat(),
        details: observed.details.clone(),
    }
}

fn of_outage(item: &Item, failure: &str, now: &str) -> Status {
    let unknown = |kind| {
        condition(
            item,
            kind,
            ("Unknown", MESH_UNAVAILABLE, failure.to_owned()),
            now,
        )
    };
    let ready = ready_conditions(item, Readiness::Unknown, &unknown(IN_FORCE), now);
    Status {
        observed_generation: item.generation,
        conditions: [vec![unknown("Valid"), unknown(IN_FORCE)], ready].concat(),
        details: item.status.details.clone(),
    }
}

/// The conditions for deployment tools, with the reason and message of `InForce`.
fn ready_conditions(
    item: &Item,
    readiness: Readiness,
    in_force: &Condition,
    now: &str,
) -> Vec<Condition> {
    let with_cause = |&(kind, status): &(&str, &str)| {
        let state = (status, in_force.reason.as_str(), in_force.message.clone());
        condition(item, kind, state, now)
    };
    readiness.conditions().iter().map(with_cause).collect()
}

fn condition(
    item: &Item,
    kind: &str,
    (status, reason, message): (&str, &str, String),
    now: &str,
) -> Condition {
    let mut before = item.status.conditions.iter();
    let before = before.find(|condition| condition.kind == kind && condition.status == status);
    Condition {
        kind: kind.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: item.generation,
        last_transition_time: before
            .map_or(now, |condition| &condition.last_transition_time)
            .to_owned(),
    }
}

async fn write(shared: &Shared, item: Arc<Item>, status: Status) -> Result<(), Error> {
    let key = &item.key;
    let resource = kinds::resource(item.key.kind);
    let patch = Patch::Apply(json!({
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        // The uid prevents patching an object that has been recreated.
        "metadata": { "name": key.name, "uid": item.uid },
        "status": status,
    }));
    let api = shared.api(&resource, &key.namespace);
    let parameters = PatchParams::apply(CONTROLLER).force();
    let what = format!("write the status of {key}");
    match request(&what, api.patch_status(&key.name, &parameters, &patch)).await {
        Ok(_) => {
            tracing::debug!(resource = %key, generation = item.generation, reason = status.conditions.iter().find(|condition| condition.kind == IN_FORCE).map(|condition| &condition.reason), "wrote a changed status");
            warn(shared, &item, &status);
        }
        // The object was deleted, and the watch will report that.
        Err(error) if error.reason == Error::NOT_FOUND || error.message.contains(&item.uid) => {}
        Err(error) => return Err(error),
    }
    // The watch may be slower than the next pass.
    let mut cache = shared.cache.lock();
    let items = cache.kinds.get_mut(&key.kind);
    if let Some(cached) = items.and_then(|watched| watched.items.get_mut(&item.name()))
        && Arc::ptr_eq(cached, &item)
    {
        Arc::make_mut(cached).status = status;
    }
    Ok(())
}

/// Records an Event if the resource has just stopped being in effect.
fn warn(shared: &Shared, item: &Item, status: &Status) {
    let is_new = |condition: &&Condition| !item.status.conditions.contains(condition);
    let mut conditions = status.conditions.iter().filter(is_new);
    let Some(failed) =
        conditions.find(|condition| condition.kind == IN_FORCE && condition.status == "False")
    else {
        return;
    };
    let key = &item.key;
    let uid = Some(item.uid.clone());
    let report = Report {
        about: reference(&kinds::resource(key.kind), &key.namespace, &key.name, uid),
        is_warning: true,
        reason: failed.reason.clone(),
        message: failed.message.clone(),
    };
    let action = format!("apply generation {}", item.generation);
    shared.problems.record(&action, report);
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_client::sync::Kind;

    #[test]
    fn only_a_problem_that_waiting_does_not_solve_stalls_a_resource() {
        let object = json!({"metadata": {"name": "p", "generation": 2}, "spec": {}});
        let item = Item::of(Kind::Policy, serde_json::from_value(object).unwrap());
        let summary = |status: Status| {
            let conditions = status.conditions.iter().skip(2);
            let conditions =
                conditions.map(|condition| format!("{}={}", condition.kind, condition.status));
            conditions.collect::<Vec<_>>().join(" ")
        };
        for (reason, expected) in [
            (None, "Ready=True"),
            (Some("Invalid"), "Ready=False Stalled=True"),
            (Some("Forbidden"), "Ready=False Stalled=True"),
            (Some("ServiceNotFound"), "Ready=False Reconciling=True"),
            (Some("NotPermitted"), "Ready=False Reconciling=True"),
        ] {
            let observed = Observed {
                problem: reason.map(|reason| Problem::new(reason, "why")),
                // An earlier version in force does not make this one ready.
                is_active: true,
                ..Observed::default()
            };
            assert_eq!(summary(of_observed(&item, &observed, "now")), expected);
        }
        let outage = summary(of_outage(&item, "away", "now"));
        assert_eq!(outage, "Ready=Unknown Reconciling=True");
    }

    #[test]
    fn an_unchanged_state_gives_an_unchanged_status() {
        let object = json!({"metadata": {"name": "p", "generation": 2}, "spec": {}});
        let mut item = Item::of(Kind::Policy, serde_json::from_value(object).unwrap());
        let mut observed = Observed {
            is_active: true,
            ..Observed::default()
        };
        item.status = of_observed(&item, &observed, "then");
        assert_eq!(of_observed(&item, &observed, "now"), item.status);

        observed.problem = Some(Problem::new("NameConflict", "taken"));
        let [valid, in_force, ..] = &of_observed(&item, &observed, "now").conditions[..] else {
            panic!("expected two conditions");
        };
        assert_eq!(
            (&*valid.status, &*valid.last_transition_time),
            ("True", "then")
        );
        assert_eq!(
            (&*in_force.status, &*in_force.last_transition_time),
            ("False", "now")
        );
        assert_eq!(
            in_force.message,
            "taken; the last good version stays in force"
        );
    }
}
