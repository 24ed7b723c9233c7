//! Indexes policies by scope, so that a query evaluates only those that can match.
//!
//! Cedar evaluates every policy in a set, so query cost grows with the number of policies. At
//! load time, this index groups policies with the same scope (`principal …, action …,
//! resource …`) into a class. Each class is a small Cedar set, keyed by the action, principal
//! and resource in its scope.
//!
//! A query looks up the classes for its entities, and Cedar evaluates those in full, scopes
//! included. Skipping the other classes is sound: their scopes are false, and a policy with a
//! false scope can neither match nor fail.

use std::collections::HashMap;

use cedar_policy::{
    ActionConstraint, EntityTypeName, EntityUid, Policy, PolicySet, PrincipalConstraint,
    ResourceConstraint,
};

use crate::conditional::Conditional;
use crate::problem::Problem;
use crate::schema::Vocabulary;
use crate::tool_rule::{Known, ToolRule};
use crate::unknown_groups::restricts;

/// One index for each form of the policies.
#[derive(Debug)]
pub(crate) struct Indexes {
    /// Its keys are valid for the others too, since all forms have the same scopes.
    pub exact: Index,
    /// For [`Known::Name`] and [`Known::Agent`], if there are rules.
    partial: Option<[Index; 2]>,
    /// By position among the sorted ids.
    pub rules: HashMap<u32, ToolRule>,
    /// The permits whose condition limits access, by the same position.
    pub conditional: HashMap<u32, Conditional>,
    /// The groups in the principal scope of a `forbid` or an `@approval`.
    pub restricted_groups: Vec<EntityUid>,
}

impl Indexes {
    /// Indexes the policies. Each is paired with its position among the sorted ids.
    pub fn build(
        vocabulary: &Vocabulary,
        policies: impl Iterator<Item = (u32, (Policy, Option<ToolRule>))>,
    ) -> Result<Self, Problem> {
        let mut rules = HashMap::new();
        let mut conditional = HashMap::new();
        let mut written = Vec::new();
        for (number, (policy, rule)) in policies {
            rules.extend(rule.map(|rule| (number, rule)));
            conditional.extend(Conditional::of(&policy).map(|kind| (number, kind)));
            written.push((number, policy));
        }
        let index = |known| {
            let forms = written.iter().map(|(number, policy)| {
                (
                    *number,
                    rules.get(number).map_or(policy, |rule| rule.policy(known)),
                )
            });
            Index::build(vocabulary, forms)
        };
        let partial = if rules.is_empty() {
            None
        } else {
            Some([index(Known::Name)?, index(Known::Agent)?])
        };
        let restricting = written.iter().filter(|(_, policy)| restricts(policy));
        let groups = restricting.filter_map(|(_, policy)| match policy.principal_constraint() {
            PrincipalConstraint::In(group) | PrincipalConstraint::IsIn(_, group) => Some(group),
            _ => None,
        });
        Ok(Self {
            restricted_groups: groups.collect(),
            exact: index(Known::All)?,
            partial,
            rules,
            conditional,
        })
    }

    /// The index to evaluate when this much is known.
    pub const fn of(&self, known: Known) -> &Index {
        match (known, &self.partial) {
            (Known::Name, Some([index, _])) | (Known::Agent, Some([_, index])) => index,
            _ => &self.exact,
        }
    }
}

/// Policies of equal scope.
#[derive(Debug)]
pub(crate) struct Class {
    /// The policies as a set that Cedar evaluates.
    pub set: PolicySet,
    /// Indices of the policies in the list sorted by id, ascending.
    pub members: Vec<u32>,
    scope: Scope,
}

/// A policy's principal, action and resource constraints. Equal scopes match the same queries.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Scope {
    principal: Side,
    /// Numbers of the matching actions, ascending.
    actions: Vec<usize>,
    resource: Side,
}

/// A scope's constraint on the principal or the resource.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Side {
    /// The entity after `==` or `in`; [`ANYONE`] if there is none.
    entity: Name,
    /// True for `==`, false for `in`.
    exact: bool,
    /// The entity type required by `is`.
    kind: Option<EntityTypeName>,
}

/// Interned id of an entity that appears in a scope, starting at 1.
type Name = u32;

/// The wildcard for a scope that names no entity.
const ANYONE: Name = 0;

/// All policies, indexed by scope.
#[derive(Debug)]
pub(crate) struct Index {
    classes: Vec<Class>,
    names: HashMap<EntityUid, Name>,
    /// For each action number, a map from (principal, resource) to indices into `classes`.
    files: Vec<HashMap<(Name, Name), Vec<usize>>>,
}

/// The index keys to look up for one principal or resource.
#[derive(Debug)]
pub(crate) struct Keys {
    itself: Name,
    kind: EntityTypeName,
    /// [`ANYONE`], the entity and its groups, except those that appear in no scope.
    all: Vec<Name>,
}

impl Index {
    fn build<'a>(
        vocabulary: &Vocabulary,
        policies: impl Iterator<Item = (u32, &'a Policy)>,
    ) -> Result<Self, Problem> {
        let mut index = Self {
            classes: Vec::new(),
            names: HashMap::new(),
            files: Vec::new(),
        };
        let covered = covered(vocabulary);
        index
            .files
            .resize_with(vocabulary.actions().count(), HashMap::new);
        let mut places: HashMap<Scope, usize> = HashMap::new();
        for (number, policy) in policies {
            let scope = index.scope(policy, &covered);
            let place = *places.entry(scope).or_insert_with_key(|scope| {
                let class = Class {
                    set: PolicySet::new(),
                    members: Vec::new(),
                    scope: scope.clone(),
                };
                index.classes.push(class);
                index.classes.len() - 1
            });
            if let Some(class) = index.classes.get_mut(place) {
                class
                    .set
                    .add(policy.clone())
                    .map_err(|error| Problem::unplaced(&error.to_string()))?;
                class.members.push(number);
            }
        }
        for (place, class) in index.classes.iter().enumerate() {
            let key = (class.scope.principal.entity, class.scope.resource.entity);
            for action in &class.scope.actions {
                if let Some(file) = index.files.get_mut(*action) {
                    file.entry(key).or_default().push(place);
                }
            }
        }
        Ok(index)
    }

    /// The keys of an entity that belongs to `groups`.
    pub fn keys(&self, uid: &EntityUid, groups: &[EntityUid]) -> Keys {
        let name = |uid| self.names.get(uid).copied();
        let mut all = vec![ANYONE];
        all.extend(name(uid));
        all.extend(groups.iter().filter_map(name));
        all.sort_unstable();
        all.dedup();
        Keys {
            itself: name(uid).unwrap_or(ANYONE),
            kind: uid.type_name().clone(),
            all,
        }
    }

    /// Returns every class whose scope matches the query, in arbitrary order.
    pub fn matching<'a>(
        &'a self,
        action: usize,
        principal: &Keys,
        resource: &Keys,
    ) -> impl Iterator<Item = &'a Class> {
        let file = self.files.get(action);
        principal
            .all
            .iter()
            .flat_map(|who| resource.all.iter().map(|what| (*who, *what)))
            .filter_map(move |key| file.and_then(|file| file.get(&key)))
            .flatten()
            .filter_map(|place| self.classes.get(*place))
            .filter(|class| class.scope.principal.admits(principal))
            .filter(|class| class.scope.resource.admits(resource))
    }

    fn scope(&mut self, policy: &Policy, covered: &HashMap<EntityUid, Vec<usize>>) -> Scope {
        let (entity, exact, kind) = match policy.principal_constraint() {
            PrincipalConstraint::Any => (None, false, None),
            PrincipalConstraint::In(entity) => (Some(entity), false, None),
            PrincipalConstraint::Eq(entity) => (Some(entity), true, None),
            PrincipalConstraint::Is(kind) => (None, false, Some(kind)),
            PrincipalConstraint::IsIn(kind, entity) => (Some(entity), false, Some(kind)),
        };
        let principal = self.side(entity, exact, kind);
        let (entity, exact, kind) = match policy.resource_constraint() {
            ResourceConstraint::Any => (None, false, None),
            ResourceConstraint::In(entity) => (Some(entity), false, None),
            ResourceConstraint::Eq(entity) => (Some(entity), true, None),
            ResourceConstraint::Is(kind) => (None, false, Some(kind)),
            ResourceConstraint::IsIn(kind, entity) => (Some(entity), false, Some(kind)),
        };
        let resource = self.side(entity, exact, kind);
        let named = match policy.action_constraint() {
            ActionConstraint::Any => None,
            ActionConstraint::Eq(action) => Some(vec![action]),
            ActionConstraint::In(actions) => Some(actions),
        };
        let mut actions: Vec<usize> = match named {
            None => (0..self.files.len()).collect(),
            // `action == group` matches no query, but is indexed under the group's members.
            // Over-approximating is sound, because Cedar checks the scope again.
            Some(named) => named
                .iter()
                .filter_map(|uid| covered.get(uid))
                .flatten()
                .copied()
                .collect(),
        };
        actions.sort_unstable();
        actions.dedup();
        Scope {
            principal,
            actions,
            resource,
        }
    }

    fn side(
        &mut self,
        entity: Option<EntityUid>,
        exact: bool,
        kind: Option<EntityTypeName>,
    ) -> Side {
        let next = Name::try_from(self.names.len() + 1).unwrap_or(Name::MAX);
        let entity = entity.map_or(ANYONE, |uid| *self.names.entry(uid).or_insert(next));
        Side {
            entity,
            exact,
            kind,
        }
    }
}

impl Side {
    fn admits(&self, keys: &Keys) -> bool {
        let entity_matches = !self.exact || self.entity == keys.itself;
        entity_matches && self.kind.as_ref().is_none_or(|kind| *kind == keys.kind)
    }
}

/// Maps each action and action group to the numbers of the actions that it covers.
fn covered(vocabulary: &Vocabulary) -> HashMap<EntityUid, Vec<usize>> {
    let mut covered: HashMap<EntityUid, Vec<usize>> = HashMap::new();
    for action in vocabulary.actions() {
        let groups = action.entities.ancestors(&action.uid).into_iter().flatten();
        for uid in groups.chain([&action.uid]) {
            covered.entry(uid.clone()).or_default().push(action.number);
        }
    }
    covered
}
