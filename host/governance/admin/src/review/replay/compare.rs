//! Evaluates one recorded request under the active and the candidate policies, and compares them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use kgents_audit::groups::{LongLists, Recorded};
use kgents_authorization::PolicyStore;
use kgents_directory::{Agent, Directory};
use kgents_exchange::Exchange;
use kgents_ports::principal::{HomeCluster, Principal};
use kgents_ports::{Action as A, DependsOn, Policy as _, PolicyDecision, PolicyRequest, Resource};
use kgents_types::caller::{CallerId, PrincipalKind};

use super::needs::Need;
use super::recorded::Request;
use super::usage::Usage;
use crate::review::Handles;
use crate::review::groups;
use crate::review::item::ServerCall;
use crate::review::policies::Context;

/// Maximum policy evaluations per replay, which take tens of seconds. Any remaining calls count as
/// not reproducible.
const EVALUATIONS_MAX: usize = 1_000_000;

pub(super) enum Finding {
    Unchanged,
    /// Holds the deciding policy request and its new decision.
    Changed(Need, PolicyDecision),
    Unknown,
}

/// Ordered by strictness: a request gets the strictest verdict of its actions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Allow,
    Approval,
    Deny,
}

impl Verdict {
    const fn new(is_allowed: bool, is_held: bool) -> Self {
        match (is_allowed, is_held) {
            (false, _) => Self::Deny,
            (true, true) => Self::Approval,
            (true, false) => Self::Allow,
        }
    }

    const fn of(decision: &PolicyDecision) -> Self {
        Self::new(decision.allowed, decision.approval.is_some())
    }
}

pub(super) struct Comparison<'a> {
    exchange: &'a Exchange,
    trust_domain: &'a str,
    context: Context<'a>,
    /// The active policies and the candidate policies.
    stores: [&'a PolicyStore; 2],
    directory: Arc<Directory>,
    accounts: Vec<String>,
    lists: &'a LongLists,
    /// For events without groups: those that the differing files name; `None` if they cannot be listed.
    memberships: Option<Vec<Vec<String>>>,
    /// By caller and filtering action: whether both policy sets permit the same resources.
    filters: HashMap<(String, A), bool>,
    evaluations_left: usize,
}

impl<'a> Comparison<'a> {
    pub fn new(handles: &'a Handles, other: &'a PolicyStore, lists: &'a LongLists) -> Self {
        let stores = [&*handles.policies, other];
        let [old, new] = stores.map(|store| {
            let sets = store.sources().into_iter();
            let files = sets.flat_map(|set| {
                set.sources
                    .into_iter()
                    .map(move |source| (set.namespace.clone(), source.text))
            });
            files.collect::<BTreeSet<_>>()
        });
        // All other groups can be derived from the event.
        let is_of_token = |group: &str| {
            !matches!(group, "everyone" | "clusters") && !group.starts_with("cluster.")
        };
        let differing = old
            .symmetric_difference(&new)
            .map(|(_, text)| text.as_str());
        Self {
            exchange: &handles.context.exchange,
            trust_domain: handles.context.trust_domain(),
            context: Context::of(handles, other),
            stores,
            directory: handles.registry.directory(),
            accounts: handles
                .journal
                .ledger(|ledger| ledger.accounts().map(|(name, _)| name.to_owned()).collect()),
            lists,
            memberships: groups::memberships(differing, is_of_token),
            filters: HashMap::new(),
            evaluations_left: EVALUATIONS_MAX,
        }
    }

    /// Makes events without groups unknown. Another decider may read groups that no policy names.
    pub fn depend_on_any_group(&mut self) {
        self.memberships = None;
    }

    pub fn of(&mut self, request: &Request) -> Finding {
        self.find(request).unwrap_or(Finding::Unknown)
    }

    fn find(&mut self, request: &Request) -> Option<Finding> {
        let lists = self.lists;
        let [own, of_origin] = &request.groups;
        let recorded = match own {
            Recorded::Unknown => None,
            _ => Some([lists.resolve(own)?, lists.resolve(of_origin)?]),
        };
        let caller = self.principal(request, recorded.unwrap_or_default(), true);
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
        // If the caller declared no data class, the event has the one from the card's label.
        let may_be_undeclared = request.data_class.is_some()
            && agents.iter().any(|agent| {
                agent
                    .card
                    .labels
                    .values()
                    .any(|label| Some(label) == request.data_class.as_ref())
            });
        // The event has the region of a remote original caller only if it is the caller's too.
        let home = request.home.as_ref().map(|(name, _)| name);
        let lacks_region =
            request.origin_cluster.is_some() && request.origin_cluster.as_ref() != home;
        if !request.needs.is_complete || lacks_region {
            return None;
        }
        let memberships = match recorded {
            Some(_) => Vec::new(),
            None => self.memberships.clone()?,
        };
        for groups in recorded.into_iter().chain(pairs(request, &memberships)) {
            for declares in [true].into_iter().chain(may_be_undeclared.then_some(false)) {
                let possible = self.principal(request, groups, declares);
                match self.compare(request, &possible, 1)? {
                    Finding::Changed(..) => return None,
                    Finding::Unchanged if !self.filters_agree(request, &possible)? => return None,
                    // `Unknown` rules this caller out: it would not have received the recorded
                    // verdict.
                    Finding::Unchanged | Finding::Unknown => {}
                }
            }
        }
        Some(Finding::Unchanged)
    }

    /// The caller with its chain. `groups` are its own, and those of the original caller.
    fn principal(&self, request: &Request, groups: [&[String]; 2], declares: bool) -> Principal {
        let parse = |svid: &String| {
            Principal::parse(svid, self.trust_domain)
                .unwrap_or_else(|_| Principal::anonymous(self.trust_domain))
        };
        let [own, of_origin] = groups.map(<[String]>::to_vec);
        let mut principal = self.context.member(parse(&request.caller), own);
        if let Some((name, region)) = request.home.clone() {
            principal = principal.with_home_cluster(HomeCluster { name, region });
        }
        let mut earlier: Vec<Principal> = request.earlier.iter().map(parse).collect();
        if let Some(origin) = earlier.first_mut() {
            *origin = self.context.member(origin.clone(), of_origin);
            if let Some(name) = request.origin_cluster.clone() {
                let home = request.home.clone().filter(|(home, _)| *home == name);
                let region = home.and_then(|(_, region)| region);
                *origin = origin
                    .clone()
                    .with_home_cluster(HomeCluster { name, region });
            }
        }
        let class = request.data_class.as_deref().filter(|_| declares);
        let principal = class.into_iter().fold(principal, Principal::declaring);
        self.context.acting(principal, &earlier)
    }

    /// The need for `act-alone` and the agent that has it, if delegation is enforced for the call.
    fn acting_alone<'p>(
        &self,
        request: &Request,
        principal: &'p Principal,
    ) -> Option<(Need, &'p Principal)> {
        let target = request.needs.acts_on.as_ref()?;
        let agent = self.directory.agent(target).map(|agent| &**agent);
        let lone = self.context.lone_agent(principal, agent)?;
        Some(((A::ActAlone, target.clone()), lone))
    }

    /// Compares the required actions. `None` if they cannot be evaluated.
    fn compare(
        &mut self,
        request: &Request,
        principal: &Principal,
        tokens: u64,
    ) -> Option<Finding> {
        let directory = Arc::clone(&self.directory);
        let mut decided = Vec::new();
        let alone = self.acting_alone(request, principal);
        let required = request.needs.required.iter().map(|need| (need, principal));
        let further = alone.as_ref().map(|(need, agent)| (need, *agent));
        for (need @ (action, name), principal) in required.chain(further) {
            let asks = [PolicyRequest {
                region: request.region.as_deref(),
                ..ask(&directory, *action, name, tokens)
            }];
            let [mut old, mut new] = match action {
                A::Export | A::Import => {
                    let home = self.trust_domain;
                    let gateway = CallerId::new(home, PrincipalKind::Gateway, "federation").ok()?;
                    self.judge(&Principal::new(gateway.parts(), home), &asks)?
                }
                _ => self.judge(principal, &asks)?,
            };
            let old = old.pop()?;
            let mut new = new.pop()?;
            let agent = directory.agent(name);
            match agent.filter(|_| *action == A::Invoke && request.usage != Usage::Exempt) {
                Some(agent) => {
                    let (old, new) = self.compare_call(request, principal, agent, [old, new])?;
                    decided.push((need, old, new));
                }
                None => {
                    // Only a call waits for approval.
                    new.approval = None;
                    decided.push((need, Verdict::new(old.allowed, false), new));
                }
            }
        }
        let recorded = Verdict::new(request.was_allowed, request.was_held);
        let old = decided.iter().map(|(_, old, _)| *old).max();
        if old.unwrap_or(Verdict::Allow) != recorded {
            return Some(Finding::Unknown);
        }
        let verdict = decided.iter().map(|(_, _, new)| Verdict::of(new)).max();
        let verdict = verdict.unwrap_or(Verdict::Allow);
        if verdict == recorded {
            return Some(Finding::Unchanged);
        }
        let (need, _, new) = decided.into_iter().find(|(_, old, new)| {
            // The need that gives the new verdict. If all allow, the one that did not before.
            Verdict::of(new) == verdict && (verdict != Verdict::Allow || *old != verdict)
        })?;
        Some(Finding::Changed(need.clone(), new))
    }

    /// Refines the active and the candidate decision about an agent by the call's item. `None` if
    /// the result depends on data that the event lacks.
    fn compare_call(
        &mut self,
        request: &Request,
        principal: &Principal,
        agent: &Agent,
        [old, new]: [PolicyDecision; 2],
    ) -> Option<(Verdict, PolicyDecision)> {
        let item = request.usage.item();
        if item.is_some() {
            self.evaluations_left = self.evaluations_left.checked_sub(1)?;
        }
        let refine = |policies: &PolicyStore, decision: PolicyDecision| -> Option<PolicyDecision> {
            if !decision.allowed
                || !agent.card.is_server()
                || decision.depends_on == DependsOn::Agent
            {
                return Some(decision);
            }
            let call = ServerCall {
                policies,
                exchange: Some(self.exchange),
                principal,
                server: agent,
            };
            let outcome = call.decide(item.as_ref()?, decision).ok()?;
            (outcome.refusal.is_none() && !outcome.needs_arguments).then_some(outcome.decision)
        };
        let [active, candidate] = self.stores;
        let new = refine(candidate, new)?;
        let old = match refine(active, old) {
            Some(old) => Verdict::of(&old),
            // The event shows what the arguments led to, and the new denial does not depend on them.
            None if !new.allowed => Verdict::new(request.was_allowed, request.was_held),
            None => return None,
        };
        Some((old, new))
    }

    fn filters_agree(&mut self, request: &Request, principal: &Principal) -> Option<bool> {
        for &action in &request.needs.filters {
            let key = (principal.policy_key().to_owned(), action);
            if !self.filters.contains_key(&key) {
                let directory = Arc::clone(&self.directory);
                let accounts = self.accounts.clone();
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

/// The possible groups of the caller and of the original caller. The first membership is the empty one.
fn pairs<'a>(request: &Request, memberships: &'a [Vec<String>]) -> Vec<[&'a [String]; 2]> {
    let count = if request.earlier.is_empty() {
        1
    } else {
        memberships.len()
    };
    let each = || memberships.iter().map(Vec::as_slice);
    let with_origin = |origin| each().map(move |own| [own, origin]);
    each().take(count).flat_map(with_origin).collect()
}

fn ask<'a>(directory: &'a Directory, action: A, name: &'a str, tokens: u64) -> PolicyRequest<'a> {
    match action {
        _ if name.is_empty() => PolicyRequest::new(action, Resource::Mesh),
        A::Infer | A::Propose | A::Approve => PolicyRequest::for_target(action, name),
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
