//! The replicated state for one identity's sidecars: its own agent, the agents that it may list, and
//! the policies, reflexes, limits and routing data that can apply to calls from or to it.
//!
//! An agent's visibility is re-evaluated only when its card changes, or when a `list` policy for this
//! identity changes in the agent's namespace. Views share the bytes of reflexes. Cards stay in the
//! snapshot: a view holds only their names and its recent changes.

use crate::audience::{Audience, decides_listing};
use crate::model::{Access, Model};
use crate::pairs::pairs;
use crate::publish::{AgentEntry, PolicySet, ReflexEntry, Snapshot};
use bytes::Bytes;
use kgents_authorization::{PolicySources, Scope};
use kgents_codecs::card::declarations::enforces_delegation;
use kgents_engine::deciders::policy::Source;
use kgents_peer::server::json;
use kgents_peer::{identity, items};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Policy as _, PolicyRequest, Resource};
use kgents_reflex_host::reflexes::LimitSpec;
use kgents_replication::signing::{self, Signer};
use kgents_replication::{Cursor, Publisher};
use kgents_types::caller::{ANONYMOUS, CallerId, PrincipalKind};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of agents in one policy evaluation, so that it stays within its time limit.
const POLICY_BATCH: usize = 1000;
/// Agents whose policies could not be evaluated are hidden, and tried again after this.
const RETRY_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct View {
    principal: Principal,
    snapshot: Arc<Snapshot>,
    publisher: Publisher,
    visible: HashSet<Arc<str>>,
    undecided: (HashSet<Arc<str>>, Instant),
    /// The agents that the identity has been allowed to call. Its records about them are still accepted
    /// after a policy change.
    pub called: HashSet<String>,
}

impl View {
    /// An empty view. `epoch` must differ from that of earlier ones.
    pub fn new(principal: Principal, epoch: u64, receipt_key: Vec<u8>) -> Self {
        let mut publisher = Publisher::new(epoch);
        publisher.set(items::RECEIPT_KEY, Some(receipt_key.into()));
        Self {
            principal,
            snapshot: Arc::default(),
            publisher,
            visible: HashSet::new(),
            undecided: (HashSet::new(), Instant::now()),
            called: HashSet::new(),
        }
    }

    pub const fn cursor(&self) -> Cursor {
        self.publisher.cursor()
    }

    pub fn is_behind(&self, snapshot: &Snapshot) -> bool {
        self.snapshot.number < snapshot.number || self.is_retry_due()
    }

    /// Whether applying this snapshot may evaluate the policies for all agents.
    pub fn needs_full_refresh(&self, snapshot: &Snapshot) -> bool {
        self.snapshot.number == 0 || !self.changed_scopes(&self.snapshot, snapshot).is_empty()
    }

    /// The signed update for a sidecar at `cursor`.
    pub fn update(
        &self,
        cursor: Cursor,
        signer: &Signer,
        scope: signing::Scope<'_>,
    ) -> Result<Vec<u8>, signing::Error> {
        let model;
        let mut update = self.publisher.since(cursor);
        let card = |name: &str| {
            let entry = self.snapshot.agents.get(name);
            entry.filter(|_| self.has_agent(name))
        };
        if update.is_snapshot {
            let cards = self.visible.iter().filter_map(|name| card(name));
            let cards = cards.map(|entry| (entry.key.as_str(), Some(&*entry.item)));
            update.items.extend(cards);
        } else {
            for (key, value) in &mut update.items {
                if let Some(name) = key.strip_prefix(items::AGENT) {
                    *value = card(name).map(|entry| &*entry.item);
                }
            }
        }
        if let Some((_, value @ Some(_))) =
            update.items.iter_mut().find(|item| item.0 == items::MODEL)
        {
            let whole = self.snapshot.model.as_ref();
            model = whole.and_then(|item| item.item(&self.routes(item, &self.snapshot)));
            *value = model.as_deref();
        }
        signer.sign(scope, &update)
    }

    /// Whether one of its sidecars can be enforcing this rate limit.
    pub fn has_limit(&self, limit: &LimitSpec) -> bool {
        match self.snapshot.reflexes.get(&limit.reflex) {
            Some(reflex) if !self.runs(reflex) => false,
            Some(reflex) if reflex.to.is_some() => {
                limit.agent_name().is_none() || limit.agent_name() == reflex.to.as_deref()
            }
            Some(_) => self.is_outbound(limit),
            None => self.is_outbound(limit) && self.snapshot.limits.contains(limit),
        }
    }

    /// Applies a snapshot, unless the view has a newer one. Blocks.
    pub fn refresh(&mut self, snapshot: Arc<Snapshot>) {
        let before = Arc::clone(&self.snapshot);
        if before.number < snapshot.number {
            self.snapshot = snapshot;
        }
        let current = Arc::clone(&self.snapshot);
        let is_new = self.refresh_agents(&before) || before.number == 0;
        for (key, value) in &current.common {
            self.publisher.set(key, Some(value.clone()));
        }
        if !Arc::ptr_eq(&before.deciders, &current.deciders) {
            let deciders = current.deciders.iter();
            let deciders = deciders.map(|(name, (_, item))| (*name, item.clone()));
            self.replace(items::DECIDER, deciders.collect());
        }
        let settings = current.settings.clone().map(|mut settings| {
            settings.fallback.take_if(|name| !self.has_agent(name));
            json(&settings)
        });
        self.publisher.set(items::SETTINGS, settings);
        if !Arc::ptr_eq(&before.agents, &current.agents) {
            self.publisher
                .set(items::WHITENING, current.whitening.clone());
        }
        if is_new || !Arc::ptr_eq(&before.endpoints, &current.endpoints) {
            let may_call_directly = !current.needing_relay.contains(self.principal.svid());
            let endpoints = current.endpoints.iter().filter(|(name, item)| {
                // A sidecar finds the paths of its agent in its own endpoint.
                Some(name.as_str()) == self.served()
                    || (may_call_directly && !item.lacks_reflexes && self.calls_directly(name))
            });
            let endpoints = endpoints.map(|(name, item)| (name.as_str(), json(item)));
            self.replace(items::ENDPOINT, endpoints.collect());
        }
        if is_new || !Arc::ptr_eq(&before.credit, &current.credit) {
            let names = self
                .served()
                .map(|_| crate::credit_tables::tables_for(&self.principal));
            let tables = names
                .into_iter()
                .flatten()
                .filter_map(|name| current.credit.get_key_value(&name));
            let tables = tables.map(|(name, table)| (name.as_str(), table.clone()));
            self.replace(kgents_peer::credit::TABLE, tables.collect());
        }
        if is_new || !Arc::ptr_eq(&before.unhealthy, &current.unhealthy) {
            let unhealthy = current
                .unhealthy
                .iter()
                .filter(|item| self.has_agent(item.0));
            let unhealthy = json(&unhealthy.collect::<BTreeMap<_, _>>());
            self.publisher.set(items::HEALTH, Some(unhealthy));
            let paused = current.paused.iter().filter(|name| self.has_agent(name));
            let paused = json(&paused.collect::<Vec<_>>());
            self.publisher.set(items::PAUSED, Some(paused));
        }
        if is_new || !Arc::ptr_eq(&before.steering, &current.steering) {
            let own = current
                .steering
                .for_caller(self.principal.svid(), |name| self.has_agent(name));
            self.publisher.set(items::STEERING, Some(json(&own)));
        }
        if is_new || !Arc::ptr_eq(&before.limits, &current.limits) {
            let limits = current
                .limits
                .iter()
                .filter(|limit| self.is_outbound(limit) || self.is_inbound(limit));
            let limits = json(&limits.collect::<Vec<_>>());
            self.publisher.set(items::LIMITS, Some(limits));
        }
        let has_new_reflexes = is_new || !Arc::ptr_eq(&before.reflexes, &current.reflexes);
        if has_new_reflexes {
            let reflexes = current
                .reflexes
                .iter()
                .filter(|item| self.needs(item.1) || self.checks_callers_with(item.1));
            let reflexes = reflexes.filter_map(|(name, item)| Some((&**name, item.item.clone()?)));
            self.replace(items::REFLEX, reflexes.collect());
        }
        let has_new_audience =
            has_new_reflexes || self.checks_origin(&before) != self.checks_origin(&current);
        if has_new_audience || !Arc::ptr_eq(&before.policies, &current.policies) {
            self.refresh_policies((!has_new_audience).then_some(&before));
        }
        self.refresh_routing((!is_new).then_some(&before));
    }

    /// Returns whether an agent has appeared, disappeared or changed its origin.
    fn refresh_agents(&mut self, before: &Snapshot) -> bool {
        let current = Arc::clone(&self.snapshot);
        let mut is_new = false;
        let changed = self.changed_scopes(before, &current);
        let retried = if self.is_retry_due() {
            std::mem::take(&mut self.undecided.0)
        } else {
            HashSet::new()
        };
        if Arc::ptr_eq(&before.agents, &current.agents) && changed.is_empty() && retried.is_empty()
        {
            return false;
        }
        let is_listing_changed = |entry: &AgentEntry| {
            let governs = |scope: &Option<String>| {
                scope.is_none() || scope.as_deref() == entry.agent.origin.namespace()
            };
            changed.iter().any(governs)
        };
        // By namespace, so that policies that fail to evaluate hide only their own agents.
        let mut due = BTreeMap::<_, Vec<_>>::new();
        for (name, known, entry) in pairs(&*before.agents, &*current.agents) {
            let Some(entry) = entry else {
                is_new |= known.is_some_and(|known| self.show(before, name, known, false));
                continue;
            };
            if !known.is_some_and(|known| Arc::ptr_eq(known, entry))
                || is_listing_changed(entry)
                || retried.contains(name)
            {
                is_new |= known.is_some_and(|known| known.agent.origin != entry.agent.origin);
                let namespace = entry.agent.origin.namespace();
                due.entry(namespace).or_default().push((name, &**entry));
            }
        }
        for batch in due.values().flat_map(|all| all.chunks(POLICY_BATCH)) {
            let asks = batch.iter().map(|(_, entry)| Resource::Agent(&entry.agent));
            let asks: Vec<_> = asks
                .map(|item| PolicyRequest::new(Action::List, item))
                .collect();
            let store = current.store.as_ref();
            let answers = store.and_then(|store| store.judge(&self.principal, &asks).ok());
            if answers.is_none() {
                tracing::debug!(
                    caller = %self.principal.display_name(),
                    agents = batch.len(),
                    "hiding agents from a sidecar until their policies can be evaluated"
                );
                let names = batch.iter().map(|(name, _)| Arc::clone(name));
                self.undecided.0.extend(names);
                self.undecided.1 = Instant::now() + RETRY_AFTER;
            }
            let mut answers = answers.into_iter().flatten();
            for (name, entry) in batch {
                let is_listed = answers.next().is_some_and(|answer| answer.allowed);
                let is_shown = is_listed || self.principal.serves(&entry.agent);
                is_new |= self.show(before, name, entry, is_shown);
            }
        }
        is_new
    }

    /// The tenants whose `list` policies for this identity have changed. `None` is the mesh's own set.
    fn changed_scopes(&self, before: &Snapshot, after: &Snapshot) -> BTreeSet<Option<String>> {
        let old = &before.policies;
        let new = &after.policies;
        let mut changed = BTreeSet::new();
        let decider =
            |snapshot: &Snapshot| snapshot.deciders.get("policy").map(|(digest, _)| *digest);
        if decider(before) != decider(after) {
            changed.insert(None);
        }
        for (name, set) in old.iter().chain(new.iter()) {
            let sets = [old.get(name), new.get(name)];
            if matches!(sets, [Some(old), Some(new)] if Arc::ptr_eq(old, new)) {
                continue;
            }
            let [old, new] = sets.map(|set| {
                let statements = set.into_iter().flat_map(|set| &set.statements);
                statements.filter(|policy| decides_listing(policy, &self.principal))
            });
            if old.ne(new) {
                changed.insert(tenant(set).map(str::to_owned));
            }
        }
        changed
    }

    /// Shows or hides a card. Returns whether that agent has appeared or disappeared.
    fn show(
        &mut self,
        before: &Snapshot,
        name: &Arc<str>,
        entry: &AgentEntry,
        is_shown: bool,
    ) -> bool {
        let is_new = if is_shown {
            self.visible.insert(Arc::clone(name))
        } else {
            self.visible.remove(name)
        };
        let is_replaced = |known: &Arc<AgentEntry>| !std::ptr::eq(&**known, entry);
        let is_changed = is_new || (is_shown && before.agents.get(name).is_some_and(is_replaced));
        // No sidecar has a cursor from before the first snapshot.
        if is_changed && before.number > 0 {
            self.publisher.touch(&entry.key);
        }
        is_new
    }

    /// Updates the policy sets. With `before`, updates only those that differ from that snapshot.
    fn refresh_policies(&mut self, before: Option<&Snapshot>) {
        let current = Arc::clone(&self.snapshot);
        let reflexes = current.reflexes.iter().filter(|(_, reflex)| {
            self.runs(reflex) || (reflex.is_repeated && self.checks_callers_with(reflex))
        });
        let reflexes: Vec<&str> = reflexes.map(|(name, _)| name.as_str()).collect();
        let served = self.served_in(&current);
        for (name, set) in current.policies.iter() {
            let known = before.and_then(|before| before.policies.get(name));
            if known.is_some_and(|known| Arc::ptr_eq(known, set)) {
                continue;
            }
            let governs = |entry: &AgentEntry| {
                tenant(set).is_none() || tenant(set) == entry.agent.origin.namespace()
            };
            let audience = Audience {
                principal: &self.principal,
                served: served
                    .filter(|item| governs(item))
                    .map(|item| &*item.agent.name),
                has_agent: &|name| {
                    self.has_agent(name)
                        && current.agents.get(name).is_some_and(|item| governs(item))
                },
                reflexes: &reflexes,
                checks_origin: self.checks_origin(&current),
            };
            let is_relevant = tenant(set).is_none_or(|namespace| {
                let mut names = current.namespaces.get(namespace).into_iter().flatten();
                names.any(|name| self.has_agent(name))
            });
            let statements = is_relevant.then_some(&set.statements).into_iter().flatten();
            let applying = statements.filter(|policy| audience.needs(policy));
            let sources = applying.map(|policy| Source {
                name: policy.source.clone(),
                text: policy.text.clone(),
            });
            let subset = PolicySources {
                namespace: set.whole.namespace.clone(),
                sources: sources.collect(),
            };
            tracing::debug!(
                caller = %self.principal.display_name(),
                namespace = name,
                selected = subset.sources.len(),
                total = set.statements.len(),
                "selected the policies for a sidecar"
            );
            // A sidecar keeps the mesh folder's set until it gets another.
            let item =
                (subset.namespace.is_none() || !subset.sources.is_empty()).then(|| json(&subset));
            self.publisher
                .set(&format!("{}{name}", items::POLICIES), item);
        }
        self.publisher
            .retain(items::POLICIES, |name| current.policies.contains_key(name));
    }

    /// Updates the routing data. With `before`, updates only the parts that differ from that snapshot.
    fn refresh_routing(&mut self, before: Option<&Snapshot>) {
        let current = Arc::clone(&self.snapshot);
        if before.is_none_or(|before| !Arc::ptr_eq(&before.overrides, &current.overrides)) {
            let has_agent = |name: &str| self.has_agent(name);
            let subset =
                crate::model::overrides(&current.overrides, self.principal.svid(), has_agent);
            self.publisher.set(items::OVERRIDES, Some(json(&subset)));
        }
        let number = |snapshot: &Snapshot| snapshot.model.as_ref().map(|item| item.trained.number);
        if before.is_some_and(|before| number(before) == number(&current)) {
            return;
        }
        let model = current.model.as_ref();
        let model = model.map(|item| (item, self.routes(item, &current)));
        let model = model.filter(|(_, routes)| !routes.iter().all(Access::is_hidden));
        // Store only a fingerprint. `update` replaces it by the tables when it sends them.
        let fingerprint = model.as_ref().map(|(model, routes)| {
            let mut hasher = DefaultHasher::new();
            (model.trained.number, routes).hash(&mut hasher);
            json(&hasher.finish())
        });
        self.publisher.set(items::MODEL, fingerprint);
        let embeddings = model.and_then(|(model, _)| model.embeddings.clone());
        self.publisher.set(items::MODEL_EMBEDDINGS, embeddings);
    }

    fn routes<'a>(&self, model: &Model, snapshot: &'a Snapshot) -> Vec<Access<'a>> {
        let agent = |name: &str| snapshot.agents.get(name).map(|entry| &*entry.agent);
        model.routes_of(agent, &self.visible)
    }

    /// Replaces all items under a prefix.
    fn replace(&mut self, prefix: &str, all: BTreeMap<&str, Bytes>) {
        self.publisher.retain(prefix, |name| all.contains_key(name));
        for (name, item) in all {
            self.publisher.set(&format!("{prefix}{name}"), Some(item));
        }
    }

    fn is_retry_due(&self) -> bool {
        !self.undecided.0.is_empty() && self.undecided.1 <= Instant::now()
    }

    fn has_agent(&self, name: &str) -> bool {
        self.visible.contains(name)
    }

    /// Without an agent's endpoint, a sidecar of any release relays its calls through the nucleus.
    fn calls_directly(&self, name: &str) -> bool {
        let settings = self.snapshot.settings.as_ref();
        let mesh_namespace = settings.and_then(|settings| settings.mesh_namespace.as_deref());
        let entry = self.snapshot.agents.get(name);
        let namespace = entry.and_then(|entry| entry.agent.origin.namespace());
        self.has_agent(name) && !self.principal.leaves_its_tenant(namespace, mesh_namespace)
    }

    fn served(&self) -> Option<&str> {
        Some(&self.served_in(&self.snapshot)?.agent.name)
    }

    fn served_in<'a>(&self, snapshot: &'a Snapshot) -> Option<&'a AgentEntry> {
        let entry = snapshot.agents.get(self.principal.agent_name())?;
        self.principal.serves(&entry.agent).then_some(entry)
    }

    /// Whether its sidecars decide for the original callers of calls to their agent.
    fn checks_origin(&self, snapshot: &Snapshot) -> bool {
        let settings = snapshot.settings.as_ref();
        let served = self.served_in(snapshot);
        settings.is_some_and(|settings| settings.delegation.is_enforced)
            || served.is_some_and(|entry| enforces_delegation(&entry.agent.card.labels))
    }

    fn is_caller(&self, name: Option<&String>) -> bool {
        name.is_none_or(|name| name == self.principal.entity())
    }

    fn is_outbound(&self, limit: &LimitSpec) -> bool {
        self.is_caller(limit.caller.as_ref())
            && limit.agent_name().is_none_or(|name| self.has_agent(name))
    }

    fn is_inbound(&self, limit: &LimitSpec) -> bool {
        let is_target = limit.agent_name().is_none() || limit.agent_name() == self.served();
        is_target && self.takes_calls_from(limit.caller.as_deref())
    }

    /// Whether its sidecars run a caller's reflex again, or refuse the direct calls that it sees.
    fn checks_callers_with(&self, reflex: &ReflexEntry) -> bool {
        reflex.to.is_none()
            && (reflex.is_repeated || !reflex.runs_in_sidecars)
            && self.takes_calls_from(reflex.from.as_deref())
    }

    /// Whether its mutual TLS port can take calls from an agent of this name, or with `None` from any.
    fn takes_calls_from(&self, caller: Option<&str>) -> bool {
        if self.served().is_none() {
            return false;
        }
        let settings = self.snapshot.settings.as_ref();
        let mesh_namespace = settings.and_then(|settings| settings.mesh_namespace.as_deref());
        let home = self.principal.trust_domain();
        caller.is_none_or(|name| {
            let id = CallerId::new(home, PrincipalKind::Agent, name).ok();
            let agent = id.and_then(|id| identity::principal(id.as_str(), home));
            name != ANONYMOUS
                && agent.is_some_and(|agent| {
                    !agent.leaves_its_tenant(self.principal.namespace(), mesh_namespace)
                })
        })
    }

    fn runs(&self, reflex: &ReflexEntry) -> bool {
        reflex.runs_in_sidecars && self.needs(reflex)
    }

    /// Whether the view needs a reflex. A sidecar must also know which calls only the nucleus can check.
    fn needs(&self, reflex: &ReflexEntry) -> bool {
        let is_caller = self.is_caller(reflex.from.as_ref());
        match reflex.to.as_deref() {
            None => is_caller,
            Some(to) if Some(to) == self.served() => true,
            Some(to) => is_caller && !reflex.runs_in_sidecars && self.has_agent(to),
        }
    }
}

/// Returns the tenant that a policy set belongs to; `None` for the mesh's.
fn tenant(set: &PolicySet) -> Option<&str> {
    match &set.whole.namespace {
        Some((Scope::Tenant(name), _)) => Some(name),
        Some((Scope::Mesh, _)) | None => None,
    }
}
