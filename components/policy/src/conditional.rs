//! Classifies the permits that have a `when` or `unless` clause.
//!
//! Permits add up, so a grant beside such a permit lifts its condition. The explanation of a denial
//! names the permit instead of advising a grant.

use cedar_policy::{Effect, Policy, PrincipalConstraint, ResourceConstraint};
use serde_json::{Value, json};

use crate::condition::Condition;
use crate::expression::walk;
use crate::query::Query;

/// The actions that the grant of an agent gives.
const USE: [&str; 5] = ["list", "route", "invoke", "read-task", "cancel-task"];
const EVERYONE: &str = "everyone";

/// A permit whose condition limits access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conditional {
    /// An operator wrote it.
    Written,
    /// A grant of some tools or models. A further grant is the way to add one.
    Grant,
}

impl Conditional {
    /// Returns `None` for a `forbid`, and for a permit that sets no limit.
    pub fn of(policy: &Policy) -> Option<Self> {
        if policy.effect() != Effect::Permit || !policy.has_non_scope_constraint() {
            None
        } else if policy.annotation("grant").is_some() {
            Some(Self::Grant)
        } else {
            (!only_selects(policy)).then_some(Self::Written)
        }
    }

    /// Whether the narrowest grant for `query` would lift the condition.
    pub fn is_lifted_for(self, query: &Query) -> bool {
        // Only a grant of the whole server covers its prompts and resources.
        let has_tool = query
            .context
            .iter()
            .any(|attribute| attribute.name == "tool");
        self == Self::Written || query.action == "invoke" && !has_tool
    }
}

/// The actions that a grant for `query` gives.
pub(crate) fn granted_actions(query: &Query) -> &'static [&'static str] {
    match query.action.as_str() {
        "act-alone" if query.resource_kind == crate::Kind::Mesh => &["infer"],
        action if action == "act-alone" || USE.contains(&action) => &USE,
        _ => &[],
    }
}

/// Whether a condition only does the job of an open scope, such as "all agents with this label". Such
/// a permit is in scope of every denial, and says nothing about the callers and agents that it omits.
fn only_selects(policy: &Policy) -> bool {
    let is_for_all = match policy.principal_constraint() {
        PrincipalConstraint::Any | PrincipalConstraint::Is(_) => true,
        PrincipalConstraint::In(group) | PrincipalConstraint::IsIn(_, group) => {
            group.id().unescaped() == EVERYONE
        }
        PrincipalConstraint::Eq(_) => false,
    };
    let is_of_all = matches!(
        policy.resource_constraint(),
        ResourceConstraint::Any | ResourceConstraint::Is(_)
    );
    let selects = |json: Value| {
        let context = json!({ "Var": "context" });
        let condition = Condition::of(&json);
        condition.atoms().into_iter().all(|(atom, is_positive)| {
            let mut is_limit = !is_positive;
            walk(atom, |value| {
                is_limit |= *value == context || value.get("!=").is_some();
            });
            !is_limit
        })
    };
    is_for_all && is_of_all && policy.to_json().is_ok_and(selects)
}
