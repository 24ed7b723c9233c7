//! The state of the observed tenant and the operator, without ids, times and the neighbour's own
//! resources.

use serde_json::{Value, json};

use super::cluster::Cluster;
use super::operations::{ACCOUNTS, AGENT, TENANT};

fn fields(value: &Value, pointers: &[&str]) -> Value {
    let field = |pointer: &&str| value.pointer(pointer).cloned().unwrap_or_default();
    pointers.iter().map(field).collect()
}

/// Resources, budgets, the card, and policy decisions.
pub fn state(cluster: &Cluster, neighbour: &str) -> Value {
    let mut resources = cluster.inventory();
    resources.retain(|(key, _)| key["namespace"] != neighbour);
    let resource = |(key, state): &(Value, Value)| {
        json!([
            key,
            fields(state, &["/digest", "/is_active", "/problem/reason"])
        ])
    };
    let budgets = cluster.operator.get("/v1/budgets").json();
    let budgets = budgets["budgets"].as_array().unwrap().iter();
    let budget = |one| {
        fields(
            one,
            &[
                "/account",
                "/parent",
                "/limit",
                "/used",
                "/reserved",
                "/cost_used",
            ],
        )
    };
    let budgets = budgets.filter(|one| one["owner"] != neighbour).map(budget);
    let agent = cluster.operator.get(&format!("/v1/agents/{AGENT}")).json();
    let callers = [TENANT, neighbour].into_iter();
    let may_list = callers.flat_map(|namespace| ACCOUNTS.map(|account| (namespace, account)));
    let may_list = may_list.map(|(namespace, account)| {
        let pod = cluster.pod(namespace, account);
        pod.get(&format!("/v1/agents/{AGENT}/card")).status
    });
    let mut objects = cluster.objects.lock().unwrap().clone();
    objects.retain(|path, _| {
        !path.contains(&format!("/namespaces/{neighbour}/")) && path.contains("kgents.io")
    });
    json!({
        "resources": resources.iter().map(resource).collect::<Value>(),
        "budgets": budgets.collect::<Value>(),
        "agent": [fields(&agent, &["/description", "/skills", "/source"]), agent["health"] == "failed"],
        "may_list": may_list.collect::<Value>(),
        "written_by_proposals": objects,
    })
}

/// The events that the trail attributes to the tenant's pods, and the calls that reached its agent.
pub fn events(cluster: &Cluster) -> Vec<Value> {
    let is_tenants = |event: &&Value| {
        let spec = &event["spec"];
        let caller = spec["agent"]["name"].as_str().unwrap_or_default();
        let is_delivered = spec["action"]["target"] == AGENT
            && spec["action"]["type"] == "INVOKE"
            && spec["decision"]["outcome"] == "ALLOWED";
        (caller.ends_with(&format!(".{TENANT}")) || is_delivered)
            && event["metadata"]["callerUnverified"] != true
    };
    let shown = [
        "/agent/name",
        "/action/type",
        "/action/method",
        "/decision/outcome",
        "/decision/reason",
        "/decision/policy",
        "/processing/tokens",
    ];
    let trail = cluster.mesh.trail();
    let mut events: Vec<_> = trail.iter().filter(is_tenants).collect();
    // The mesh cancels a stopped request's tasks in the background, so those events have no fixed place.
    events.sort_by_key(|event| {
        let action = &event["spec"]["action"];
        action["type"] == "CANCEL_TASK" && action["method"] == "Sidecar"
    });
    let events = events.into_iter();
    events.map(|event| fields(&event["spec"], &shown)).collect()
}
