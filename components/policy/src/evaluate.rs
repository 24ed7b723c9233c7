//! Evaluates a query and combines the results of its policies into one verdict.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};

use cedar_policy::{
    AuthorizationError, Authorizer, Context, Decision, Entities, Request, Response,
    RestrictedExpression, Schema,
};

use crate::condition::Call;
use crate::conditional::granted_actions;
use crate::entity::{Party, SchemaMismatch, expressions};
use crate::index::{Class, Indexes, Keys};
use crate::query::{DEFAULT_DENY, POLICY_ERROR, Query, Subject, Verdict};
use crate::schema::{Action, Vocabulary};
use crate::tool_rule::{Known, ToolRule};
use crate::unknown_groups::{Bounds, UnknownGroups};
use crate::{call_context, chain};

/// Evaluates the queries of one subject, caching the data that they share.
pub(crate) struct Evaluator<'a> {
    vocabulary: &'a Vocabulary,
    indexes: &'a Indexes,
    authorizer: Authorizer,
    subject: Party,
    keys: Keys,
    /// For each action number, a Cedar entity store with the action and the subject, or the
    /// subject's schema mismatch.
    stores: HashMap<usize, Result<Entities, SchemaMismatch>>,
    /// The classes that were rewritten for a user with unknown groups.
    bounds: HashMap<(*const Class, UnknownGroups), Bounds>,
}

impl<'a> Evaluator<'a> {
    /// Creates an evaluator for `subject`.
    pub fn new(vocabulary: &'a Vocabulary, indexes: &'a Indexes, subject: &Subject) -> Self {
        let subject = Party::subject(vocabulary, subject);
        let mut groups = subject.groups.clone();
        if let Some(unknown) = UnknownGroups::of(&subject) {
            let restricted = indexes.restricted_groups.iter();
            groups.extend(restricted.filter(|it| unknown.includes(it)).cloned());
        }
        let keys = indexes.exact.keys(&subject.uid, &groups);
        Self {
            vocabulary,
            indexes,
            authorizer: Authorizer::new(),
            subject,
            keys,
            stores: HashMap::new(),
            bounds: HashMap::new(),
        }
    }

    /// Evaluates one query. A query that does not match the schema is denied.
    pub fn judge(&mut self, query: &Query) -> Verdict {
        self.ask(query).unwrap_or_else(|misfit| Verdict {
            allowed: false,
            policy: POLICY_ERROR.to_owned(),
            checked: Vec::new(),
            errors: vec![misfit.to_string()],
        })
    }

    /// Returns the numbers of the policies whose scope matches a query, in arbitrary order.
    pub fn in_scope(&self, query: &Query) -> Vec<u32> {
        self.in_scope_of(&query.action, query)
    }

    /// Returns the numbers of the permits whose conditions a grant for a denied query would lift.
    pub fn conditional_permits(&self, query: &Query) -> BTreeSet<u32> {
        let is_lifted = |number: &u32| {
            let permit = self.indexes.conditional.get(number);
            permit.is_some_and(|permit| permit.is_lifted_for(query))
        };
        let of_action = |action: &str| {
            self.in_scope_of(action, query)
                .into_iter()
                .filter(is_lifted)
        };
        let own: BTreeSet<u32> = of_action(&query.action).collect();
        if !own.is_empty() {
            return own;
        }
        let others = granted_actions(query).iter();
        others.flat_map(|action| of_action(action)).collect()
    }

    fn in_scope_of(&self, action: &str, query: &Query) -> Vec<u32> {
        let Some(action) = self.vocabulary.action(action) else {
            return Vec::new();
        };
        let classes = self.classes(action, &self.resource(query), Known::All);
        let members = classes.into_iter().flat_map(|class| &class.members);
        members.copied().collect()
    }

    /// Returns the paths of the arguments on which the verdict for a query's call can depend.
    pub fn arguments_read(&self, query: &Query) -> BTreeSet<Vec<String>> {
        let Some(call) = call_context::call(query) else {
            return BTreeSet::new();
        };
        let numbers = self.in_scope(query).into_iter();
        let rules = numbers.filter_map(|number| self.indexes.rules.get(&number));
        rules.flat_map(|rule| rule.arguments_read(call)).collect()
    }

    /// An agent that asks about itself is one entity, not two.
    fn resource(&self, query: &Query) -> Party {
        let resource = Party::resource(self.vocabulary, query);
        if resource.uid == self.subject.uid {
            self.subject.merge(resource)
        } else {
            resource
        }
    }

    fn classes(&self, action: &Action, resource: &Party, known: Known) -> Vec<&'a Class> {
        let keys = self.indexes.exact.keys(&resource.uid, &resource.groups);
        let principal = if resource.uid == self.subject.uid {
            &keys
        } else {
            &self.keys
        };
        let index = self.indexes.of(known);
        index.matching(action.number, principal, &keys).collect()
    }

    fn ask(&mut self, query: &Query) -> Result<Verdict, SchemaMismatch> {
        let vocabulary = self.vocabulary;
        let action = vocabulary.action(&query.action);
        let action = action.ok_or_else(|| SchemaMismatch::Action(query.action.clone()))?;
        let resource = self.resource(query);
        let mut context = expressions(&"the context", &query.context)?;
        call_context::declare(query, &mut context)?;
        let user = chain::declare(vocabulary, query, &mut context);
        let unknown =
            UnknownGroups::of(&self.subject).or_else(|| UnknownGroups::of(user.as_ref()?));
        let declared = (!self.indexes.rules.is_empty()).then(|| context.clone());
        let mut request = self.request(action, &resource, context, Some(&vocabulary.schema))?;
        let store = if resource.uid == self.subject.uid {
            &action.entities
        } else {
            let store = self.stores.entry(action.number);
            let with_subject = || enter(vocabulary, &action.entities, &self.subject);
            store
                .or_insert_with(with_subject)
                .as_ref()
                .map_err(SchemaMismatch::clone)?
        };
        let mut entities = enter(vocabulary, store, &resource)?;
        if let Some(user) = user.filter(|user| user.uid != self.subject.uid) {
            entities = enter(vocabulary, &entities, &user)?;
        }
        let mut partial = PartialVerdict::default();
        let classes = self.classes(action, &resource, call_context::known(query));
        let members = classes.iter().flat_map(|class| &class.members);
        let rules: Vec<&ToolRule> = members
            .filter_map(|number| self.indexes.rules.get(number))
            .collect();
        if let Some(mut context) = declared.filter(|_| !rules.is_empty()) {
            call_context::add_arguments(query, &rules, &mut context)?;
            request = self.request(action, &resource, context, None)?;
        }
        let call = call_context::call(query);
        for class in classes {
            partial.checked.extend(&class.members);
            let respond = |set| self.authorizer.is_authorized(&request, set, &entities);
            let Some(unknown) = &unknown else {
                partial.add(&respond(&class.set), &rules, call);
                continue;
            };
            let bounds = match self
                .bounds
                .entry((std::ptr::from_ref(class), unknown.clone()))
            {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(unknown.bounds(&class.set)?),
            };
            partial.add(&respond(&bounds.certain), &rules, call);
            // A `permit` with `@approval` that may match holds the call, but does not allow it.
            let permit = partial.permit.clone();
            partial.add(&respond(&bounds.possible), &rules, call);
            partial.permit = permit;
        }
        Ok(partial.verdict())
    }

    fn request(
        &self,
        action: &Action,
        resource: &Party,
        context: HashMap<String, RestrictedExpression>,
        schema: Option<&Schema>,
    ) -> Result<Request, SchemaMismatch> {
        let context =
            Context::from_pairs(context).map_err(|error| SchemaMismatch::cedar(&error))?;
        let principal = self.subject.uid.clone();
        let resource = resource.uid.clone();
        Request::new(principal, action.uid.clone(), resource, context, schema)
            .map_err(|error| SchemaMismatch::cedar(&error))
    }
}

/// Returns a copy of `store` with `party` added, after validating it against the schema.
fn enter(
    vocabulary: &Vocabulary,
    store: &Entities,
    party: &Party,
) -> Result<Entities, SchemaMismatch> {
    let entity = party.entity()?;
    let added = store
        .clone()
        .add_entities([entity], Some(&vocabulary.schema));
    added.map_err(|error| SchemaMismatch::cedar(&error))
}

/// Accumulates the results of the matching policy classes.
#[derive(Default)]
struct PartialVerdict {
    /// The lowest id among the matching forbids.
    forbid: Option<String>,
    /// The lowest id among the matching permits.
    permit: Option<String>,
    /// A matching policy with `@approval`, which decides in place of the permits.
    approval: Option<String>,
    checked: Vec<u32>,
    errors: Vec<String>,
}

impl PartialVerdict {
    fn add(&mut self, response: &Response, rules: &[&ToolRule], call: Option<Call<'_>>) {
        let diagnostics = response.diagnostics();
        let rule = |id: &str| rules.iter().find(|rule| rule.summary.id == id);
        for error in diagnostics.errors() {
            // A policy about another tool may read its argument before it tests the name.
            let AuthorizationError::PolicyEvaluationError(failed) = error;
            let failed = rule(failed.policy_id().as_ref()).zip(call);
            if failed.is_none_or(|(rule, call)| rule.condition.for_call(call).0 != Some(false)) {
                self.errors.push(error.to_string());
            }
        }
        let keep_lowest = |lowest: &mut Option<String>, id: &str| {
            if lowest.as_deref().is_none_or(|known| id < known) {
                *lowest = Some(id.to_owned());
            }
        };
        // Cedar's reasons are the forbids that matched, if any, else the permits.
        for id in diagnostics.reason().map(AsRef::<str>::as_ref) {
            let rule = rule(id);
            if rule.is_some_and(|rule| rule.summary.approval.is_some()) {
                keep_lowest(&mut self.approval, id);
            }
            match response.decision() {
                Decision::Deny => keep_lowest(&mut self.forbid, id),
                Decision::Allow if rule.is_some_and(|rule| rule.only_holds) => {}
                Decision::Allow => keep_lowest(&mut self.permit, id),
            }
        }
    }

    fn verdict(mut self) -> Verdict {
        self.checked.sort_unstable();
        self.errors.sort_unstable();
        // Cedar skips a policy that fails to evaluate. Skipping a forbid could allow a forbidden
        // request, so any error denies (fail closed).
        let is_permitted = self.permit.is_some();
        let (allowed, policy) = match (
            self.errors.is_empty(),
            self.forbid,
            self.approval.or(self.permit),
        ) {
            (false, _, _) => (false, POLICY_ERROR.to_owned()),
            (true, Some(forbid), _) => (false, forbid),
            (true, None, Some(deciding)) => (is_permitted, deciding),
            (true, None, None) => (false, DEFAULT_DENY.to_owned()),
        };
        Verdict {
            allowed,
            policy,
            checked: self.checked,
            errors: self.errors,
        }
    }
}
