//! Finds policies that open more or less than they name.

use serde_json::{Value, json};

use super::{Mesh, Parsed, Review};
use crate::condition::{Call, Condition};
use crate::expression::{CALL, VIEWS, binary, context, has, reads, walk};
use crate::logic::Logic;

/// A name that no policy mentions.
const OTHER: &str = "\0";

pub(super) fn check(review: &mut Review<'_>, policies: &[Parsed<'_>], mesh: &Mesh) {
    let policy = review.policy;
    if !policy.covers("invoke") {
        return;
    }
    let others = || {
        policies
            .iter()
            .filter(|it| !it.has("shadow") && it.includes(policy))
    };
    let is_unconditional = |other: &Parsed<'_>| {
        other.is_permit() && other.covers("invoke") && other.condition.conjuncts().is_empty()
    };
    if policy.is_permit() && policy.has("approval") {
        if others().any(|other| is_unconditional(other) && !other.has("approval")) {
            return;
        }
        if !policy.has("grant") && (policy.is_for_all() || reads(&policy.json, &VIEWS)) {
            review.warn(
                "grants access: a `permit` with `@approval` also lets callers who have no other \
                 right make these calls, once they are approved; a `forbid` with `@approval` only holds them"
                    .to_owned(),
            );
            return review.set("effect", "forbid".into());
        }
    }
    let may_list = |other: &Parsed<'_>| other.permits_list() && other.may_overlap(policy);
    let is_listed_elsewhere = mesh.has_other_policies && !policy.covers("list");
    if policy.is_permit() && !is_listed_elsewhere && !policies.iter().any(may_list) {
        permit_list(review);
    }
    let hides =
        policy.is_forbid() && policy.covers("list") && policy.result(Call::List) == Some(true);
    if hides && reads(&policy.json, &CALL) {
        review.warn("also forbids the action `list`, which has no tool, so the server is hidden and no call works".to_owned());
        review.set(
            "action",
            json!({ "op": "==", "entity": { "type": "Action", "id": "invoke" } }),
        );
    }
    let is_closed = |call| {
        let closes = |it: &Parsed<'_>| it.is_forbid() && it.result(call) == Some(true);
        others().any(|other| other.covers("invoke") && closes(other))
    };
    // The result that refuses a call.
    let refusal = Some(!policy.is_permit());
    if (policy.is_permit() || policy.is_forbid()) && policy.result(Call::Tool(OTHER)) == refusal {
        let kinds = [("uri", Call::Resource), ("prompt", Call::Prompt(OTHER))];
        let open = kinds.into_iter().filter(|(attribute, call)| {
            policy.result(*call) != refusal
                && !reads(&policy.json, &[attribute])
                && !is_closed(*call)
        });
        close(
            review,
            &open.map(|(attribute, _)| attribute).collect::<Vec<_>>(),
        );
    }
}

/// Reports a permit of `invoke` whose callers cannot see the agent.
fn permit_list(review: &mut Review<'_>) {
    review.warn(
        "grants nothing: a call also needs the action `list`, which neither this policy nor \
         another permits for these callers"
            .to_owned(),
    );
    let action = |name| json!({ "type": "Action", "id": name });
    if !review.policy.covers("list") {
        let named = review.policy.actions();
        let actions = Vec::from_iter(["list"].into_iter().chain(named).map(action));
        review.set("action", json!({ "op": "in", "entities": actions }));
    }
    let condition = Condition::of(&review.corrected);
    let conjuncts = condition.conjuncts().iter().cloned();
    let (of_call, others): (Vec<_>, Vec<_>) = conjuncts.partition(|it| reads(&it.to_json(), &CALL));
    if !of_call.is_empty() {
        let invoke = json!({ "Value": { "__entity": action("invoke") } });
        let is_other = Logic::Atom(binary("!=", json!({ "Var": "action" }), invoke));
        let only_calls = Logic::any([is_other, Logic::All(of_call)]);
        let condition = Logic::all(others.into_iter().chain([only_calls]));
        review.set("conditions", json!([clause("when", &condition)]));
    }
}

/// Reports an allowlist of tools that leaves the items with these context attributes open.
fn close(review: &mut Review<'_>, attributes: &[&str]) {
    let what = match attributes {
        [] => return,
        ["uri"] => "resources",
        ["prompt"] => "prompts",
        _ => "resources and prompts",
    };
    review.warn(format!(
        "allows only some tools, but leaves the server's {what} open, which can give the same data"
    ));
    let is_open = attributes
        .iter()
        .map(|name| Logic::Atom(has(context(), name)));
    let clauses = if review.policy.is_permit() {
        let clauses = review.corrected.get("conditions").and_then(Value::as_array);
        let clauses = clauses.into_iter().flatten().cloned();
        clauses
            .chain([clause("unless", &Logic::any(is_open))])
            .collect()
    } else {
        let condition = Logic::any(is_open.chain([Condition::of(&review.corrected)]));
        json!([clause("when", &condition)])
    };
    review.set("conditions", clauses);
}

fn clause(kind: &str, condition: &Condition) -> Value {
    json!({ "kind": kind, "body": condition.to_json() })
}

impl Parsed<'_> {
    /// Whether it denies the calls that it matches.
    fn is_forbid(&self) -> bool {
        !self.is_permit() && !self.has("approval")
    }

    fn result(&self, call: Call<'_>) -> Option<bool> {
        self.condition.for_call(call).0
    }

    /// The actions and groups in its scope; none if it covers all.
    pub(super) fn actions(&self) -> Vec<&str> {
        let mut names = Vec::new();
        let scope = self.json.get("action").unwrap_or(&Value::Null);
        walk(scope, |it| {
            names.extend(it.get("id").and_then(Value::as_str))
        });
        names.reverse();
        names
    }

    /// Whether its scope has this action of the group `use`.
    pub(super) fn covers(&self, action: &str) -> bool {
        let actions = self.actions();
        actions.is_empty() || actions.contains(&action) || actions.contains(&"use")
    }

    fn permits_list(&self) -> bool {
        self.is_permit() && self.covers("list") && self.result(Call::List) != Some(false)
    }

    /// The type and id of the entity that its scope names as `principal` or `resource`.
    pub(super) fn entity(&self, side: &str) -> Option<(&str, &str)> {
        let scope = self.json.get(side)?;
        let entity = scope.get("in").unwrap_or(scope).get("entity")?;
        Some((entity.get("type")?.as_str()?, entity.get("id")?.as_str()?))
    }

    fn is_for_all(&self) -> bool {
        self.entity("principal")
            .is_none_or(|it| it == ("Group", "everyone"))
    }

    /// Whether its scope has the other's callers and agents.
    fn includes(&self, other: &Self) -> bool {
        let resource = self.entity("resource");
        (self.is_for_all() || self.entity("principal") == other.entity("principal"))
            && (resource.is_none() || resource == other.entity("resource"))
    }

    /// Like [`Self::includes`], where the members of a group are unknown, and some agents suffice.
    fn may_overlap(&self, other: &Self) -> bool {
        let principals = [self, other].map(|it| it.entity("principal"));
        let may_be_member =
            matches!(principals, [Some(("Group", _)), Some((kind, _))] if kind != "Group");
        let resources = self.entity("resource").zip(other.entity("resource"));
        (self.is_for_all() || principals.first() == principals.last() || may_be_member)
            && resources.is_none_or(|(own, other)| own == other)
    }
}
