//! Decides for a user whose issuer has left out her groups.
//!
//! The group `PREFIX(unknown)` says that she may be in any group whose name starts with `PREFIX`. A
//! `permit` then counts only if it matches for every such membership. A `forbid` or an `@approval`
//! counts if it can match for one. Each test of a group is bounded on its own, which can only deny more.
//!
//! The group `(possibly) NAME` says the same of one group, such as that of an unproven email address.

use cedar_policy::{Effect, EntityUid, Policy, PolicySet};
use kgents_caller::{POSSIBLE_GROUP, is_name_key};
use serde_json::{Value, json};

use crate::condition::Condition;
use crate::entity::{Party, SchemaMismatch};
use crate::expression::{binary, walk};
use crate::logic::Logic;

const MARKER: &str = "(unknown)";
const GROUP: &str = "Group";

/// A user with unknown groups.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct UnknownGroups {
    user: EntityUid,
    /// The names of the groups that she is known to be in, with the marker.
    known: Vec<String>,
}

/// Two forms of a set of policies.
pub(crate) struct Bounds {
    /// Each matches only if the original does for every membership.
    pub certain: PolicySet,
    /// The policies that restrict. Each matches if the original does for any membership.
    pub possible: PolicySet,
}

/// Whether a match of the policy makes a request harder to allow.
pub(crate) fn restricts(policy: &Policy) -> bool {
    policy.effect() == Effect::Forbid || policy.annotation("approval").is_some()
}

impl UnknownGroups {
    /// Returns `None` if all groups of `party` are known.
    pub fn of(party: &Party) -> Option<Self> {
        let names = party.groups.iter().map(|group| group.id().unescaped());
        let is_marked = names
            .clone()
            .any(|name| name.ends_with(MARKER) || name.starts_with(POSSIBLE_GROUP));
        is_marked.then(|| Self {
            user: party.uid.clone(),
            known: names.map(str::to_owned).collect(),
        })
    }

    /// Whether `entity` is a group that she may or may not be in.
    pub fn includes(&self, entity: &EntityUid) -> bool {
        entity.type_name().basename() == GROUP && self.includes_name(entity.id().unescaped())
    }

    fn includes_name(&self, name: &str) -> bool {
        let mut prefixes = self.known.iter().filter_map(|it| it.strip_suffix(MARKER));
        let is_named = |marker: &String| marker.strip_prefix(POSSIBLE_GROUP) == Some(name);
        // An empty prefix covers all groups, but the groups of names are always known.
        let is_covered = !is_name_key(name) && prefixes.any(|prefix| name.starts_with(prefix));
        (is_covered || self.known.iter().any(is_named)) && !self.known.iter().any(|it| it == name)
    }

    /// Rewrites policies whose scope can match her request.
    pub fn bounds(&self, policies: &PolicySet) -> Result<Bounds, SchemaMismatch> {
        let mut certain = PolicySet::new();
        let mut possible = PolicySet::new();
        for policy in policies.policies() {
            let is_affected = policy.entity_literals().iter().any(|it| self.includes(it));
            let add = |set: &mut PolicySet, is_upper| {
                let form = if is_affected {
                    self.form(policy, is_upper)?
                } else {
                    policy.clone()
                };
                set.add(form).map_err(|error| SchemaMismatch::cedar(&error))
            };
            add(&mut certain, false)?;
            if is_affected && restricts(policy) {
                add(&mut possible, true)?;
            }
        }
        Ok(Bounds { certain, possible })
    }

    fn form(&self, policy: &Policy, is_upper: bool) -> Result<Policy, SchemaMismatch> {
        let json = policy.to_json();
        let mut json = json.map_err(|error| SchemaMismatch::cedar(&error))?;
        let body = self.bound(&Condition::of(&json), is_upper).to_json();
        if let Some(fields) = json.as_object_mut() {
            let clauses = json!([{ "kind": "when", "body": body }]);
            fields.insert("conditions".to_owned(), clauses);
            if is_upper {
                // INVARIANT: the index has found that the principal can be in this scope.
                fields.insert("principal".to_owned(), json!({ "op": "All" }));
            }
        }
        Policy::from_json(Some(policy.id().clone()), json)
            .map_err(|error| SchemaMismatch::cedar(&error))
    }

    /// The upper or lower bound of a formula over all her possible memberships.
    fn bound(&self, formula: &Condition, is_upper: bool) -> Condition {
        let each = |all: &[Condition]| all.iter().map(|it| self.bound(it, is_upper)).collect();
        let atom = match formula {
            Logic::Not(operand) => return self.bound(operand, !is_upper).negated(),
            Logic::All(operands) => return Logic::All(each(operands)),
            Logic::Any(operands) => return Logic::Any(each(operands)),
            Logic::Atom(atom) => atom,
        };
        let mut is_affected = false;
        let mut tests = 0;
        walk(atom, |value| {
            tests += usize::from(value.get("in").is_some());
            let group = value.get("__entity");
            let group = group.filter(|it| it.get("type").is_some_and(|kind| kind == GROUP));
            let name = group.and_then(|it| it.get("id")).and_then(Value::as_str);
            is_affected |= name.is_some_and(|name| self.includes_name(name));
        });
        match atom.pointer("/in/left").filter(|_| tests == 1) {
            _ if !is_affected => formula.clone(),
            // The test may be about another entity, such as the agent that calls for her.
            Some(member) if is_upper => {
                let user = json!({ "type": self.user.type_name().basename(), "id": self.user.id().unescaped() });
                let is_her = binary(
                    "==",
                    member.clone(),
                    json!({ "Value": { "__entity": user } }),
                );
                Logic::any([formula.clone(), Logic::Atom(is_her)])
            }
            Some(_) => formula.clone(),
            None => Logic::Atom(json!({ "Value": is_upper })),
        }
    }
}
