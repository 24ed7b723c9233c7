//! Compares one recorded request under the policies in force and under others.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use kgents_authorization::PolicyStore;
use kgents_directory::Directory;
use kgents_exchange::ports::{Action as A, Policy as _, PolicyDecision, PolicyRequest, Resource};
use kgents_exchange::principal::{HomeCluster, Principal};

use super::needs::Need;
use super::recorded::Request;
use crate::Handles;
use crate::groups;

/// Policy requests of one replay, some tens of seconds. The remaining calls are not reproducible.
const EVALUATIONS_MAX: usize = 1_000_000;

pub(super) enum Finding {
    Unchanged,
    /// With the need that decides, and its new decision.
    Changed(Need, PolicyDecision),
    Unknown,
}

pub(super) struct Comparison<'a> {
    trust_domain: &'a str,
    /// The policies in force, and the others.
    stores: [&'a PolicyStore; 2],
    directory: Arc<Directory>,
    accounts: Vec<String>,
    /// The groups that the differing files name; `None` if they cannot be listed.
    memberships: Option<Vec<Vec<String>>>,
    /// Whether a filter gives a caller the same resources under both.
    filters: HashMap<(String, A), bool>,
    evaluations_left: usize,
}

impl<'a> Comparison<'a> {
    pub fn new(handles: &'a Handles, other: &'a PolicyStore) -> Self {
        let stores = [&*handles.policies, other];
        let [old, new] = stores.map(|store| {
            let sets = store.sources().into_iter();
            let files = sets.flat_map(|set| {
                set.sources
                    .into_iter()
                    .map(move |one| (set.namespace.clone(), one.text))
            });
            files.collect::<BTreeSet<_>>()
        });
        // The other groups follow from the event.
        let is_of_token = |group: &str| {
            !matches!(group, "everyone" | "clusters") && !group.starts_with("cluster.")
        };
        let differing = old
            .symmetric_difference(&new)
            .map(|(_, text)| text.as_str());
        Self {
            trust_domain: handles.context.trust_domain(),
            stores,
            directory: handles.registry.directory(),
            accounts: handles
                .journal
                .ledger(|ledger| ledger.accounts().map(|(name, _)| name.to_owned()).collect()),
            memberships: groups::memberships(differing, is_of_token),
            filters: HashMap::new(),
            evaluations_left: EVALUATIONS_MAX,
        }
    }

    pub fn of(&mut self, request: &Request) -> Finding {
        self.find(request).unwrap_or(Finding::Unknown)
    }

    fn find(&mut self, request: &Request) -> Option<Finding> {
        let caller = self.principal(request, Vec::new(), true);
        match self.compare(request, &caller, 1)? {
            Finding::Unchanged => {}
            // The change must not depend on the assumed amount.
            changed @ Finding::Changed(..) => {
                let is_sure = !matches!(
                    self.compare(request, &caller, u64::MAX)?,
                    Finding::Unchanged
                );
                return is_sure.then_some(changed);
            }
            Finding::Unknown => return None,
        }
        let agents = request
            .needs
            .required
            .iter()
            .filter(|(action, _)| *action == A::List);
        let agents: Vec<_> = agents
            .map(|(_, name)| self.directory.agent(name))
            .collect::<Option<_>>()?;
        // The event has a label of the card as its data class if the caller declared none.
        let may_be_undeclared = request.data_class.is_some()
            && agents.iter().any(|agent| {
                agent
                    .card
                    .labels
                    .values()
                    .any(|label| Some(label) == request.data_class.as_ref())
            });
        if !request.needs.is_complete {
            return None;
        }
        for groups in self.memberships.clone()? {
            for declares in [true].into_iter().chain(may_be_undeclared.then_some(false)) {
                let possible = self.principal(request, groups.clone(), declares);
                match self.compare(request, &possible, 1)? {
                    Finding::Changed(..) => return None,
                    Finding::Unchanged if !self.filters_agree(request, &possible)? => return None,
                    // Unknown: such a caller would not have got the recorded verdict.
                    Finding::Unchanged | Finding::Unknown => {}
                }
            }
        }
        Some(Finding::Unchanged)
    }

    fn principal(&self, request: &Request, groups: Vec<String>, declares: bool) -> Principal {
        let mut principal = Principal::parse(&request.caller, self.trust_domain)
            .unwrap_or_else(|_| Principal::anonymous(self.trust_domain))
            .in_groups(groups);
        if let Some((name, region)) = request.home.clone() {
            principal = principal.visiting_from(HomeCluster { name, region });
        }
        let class = request.data_class.as_deref().filter(|_| declares);
        class.into_iter().fold(principal, Principal::declaring)
    }

    /// Compares the required actions. `None` if they cannot be evaluated.
    fn compare(
        &mut self,
        request: &Request,
        principal: &Principal,
        tokens: u64,
    ) -> Option<Finding> {
        let (directory, mut decided) = (Arc::clone(&self.directory), Vec::new());
        for need @ (action, name) in &request.needs.required {
            let asks = [ask(&directory, *action, name, tokens)];
            let [mut old, mut new] = match action {
                A::Export | A::Import => {
                    let gateway = format!("spiffe://{}/gateways/federation", self.trust_domain);
                    self.judge(&Principal::parse(&gateway, self.trust_domain).ok()?, &asks)?
                }
                _ => self.judge(principal, &asks)?,
            };
            decided.push((need, old.pop()?.allowed, new.pop()?));
        }
        if decided.iter().all(|(_, was_allowed, _)| *was_allowed) != request.was_allowed {
            return Some(Finding::Unknown);
        }
        if decided.iter().all(|(_, _, new)| new.allowed) == request.was_allowed {
            return Some(Finding::Unchanged);
        }
        let (need, _, new) = decided
            .into_iter()
            .find(|(_, was_allowed, new)| *was_allowed != new.allowed)?;
        Some(Finding::Changed(need.clone(), new))
    }

    fn filters_agree(&mut self, request: &Request, principal: &Principal) -> Option<bool> {
        for &action in &request.needs.filters {
            let key = (principal.policy_key().to_owned(), action);
            if !self.filters.contains_key(&key) {
                let (directory, accounts) = (Arc::clone(&self.directory), self.accounts.clone());
                let names: Vec<&str> = match action {
                    A::List | A::Route | A::Invoke | A::ReadTask => directory
                        .agents()
                        .map(|agent| agent.name.as_str())
                        .collect(),
                    A::Balance | A::TopConsumers => accounts.iter().map(String::as_str).collect(),
                    // The name of a registration that gives none.
                    A::Register => vec!["*"],
                    _ => vec![""],
                };
                let asks: Vec<_> = names
                    .iter()
                    .map(|name| ask(&directory, action, name, 1))
                    .collect();
                let [old, new] = self.judge(principal, &asks)?;
                let agrees = old
                    .iter()
                    .zip(&new)
                    .all(|(old, new)| old.allowed == new.allowed);
                self.filters.insert(key.clone(), agrees);
            }
            if !*self.filters.get(&key)? {
                return Some(false);
            }
        }
        Some(true)
    }

    fn judge(
        &mut self,
        principal: &Principal,
        asks: &[PolicyRequest<'_>],
    ) -> Option<[Vec<PolicyDecision>; 2]> {
        self.evaluations_left = self.evaluations_left.checked_sub(asks.len())?;
        let [old, new] = self.stores.map(|store| store.judge(principal, asks).ok());
        Some([old?, new?])
    }
}

fn ask<'a>(directory: &'a Directory, action: A, name: &'a str, tokens: u64) -> PolicyRequest<'a> {
    match action {
        _ if name.is_empty() => PolicyRequest::new(action, Resource::Mesh),
        A::Infer | A::Propose | A::Approve => PolicyRequest::concerning(action, name),
        A::Balance | A::TopConsumers | A::Allocate | A::Settle => PolicyRequest {
            tokens: matches!(action, A::Allocate | A::Settle).then_some(tokens),
            ..PolicyRequest::new(action, Resource::Account(name))
        },
        _ => {
            let agent = directory.agent(name).filter(|_| action != A::Register);
            PolicyRequest::new(
                action,
                agent.map_or(Resource::AgentName(name), |agent| Resource::Agent(agent)),
            )
        }
    }
}
