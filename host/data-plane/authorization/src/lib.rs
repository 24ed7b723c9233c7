//! The policy port of the exchange: evaluates Cedar policies through the policy decider.
//!
//! When a new policy set fails to load, the last good one stays active and the errors are kept.
//! [`partial`] chooses a set that loads from files of which some are invalid.
//! Decisions are pure functions of their inputs, so they are cached until the set, the decider
//! or the agent changes.
//!
//! Policies from Kubernetes form one more set per `namespace`.

mod accounts;
mod changes;
mod delegation;
mod loaded_set;
mod namespace;
pub mod partial;
mod query;
mod tenant_actions;
mod tool_rules;

pub use accounts::AccountOwners;
pub use changes::PolicyDigests;
pub use namespace::{NamespacePolicies, PolicySources, Scope};

use arc_swap::ArcSwap;
use kgents_engine::LoadError;
use kgents_engine::deciders::policy::{Mesh, Query, Source, Statement, Warning};
use kgents_ports::principal::Principal;
use kgents_ports::{Item, PolicyDecision, PolicyRequest, Resource};
use kgents_types::{Failure, FailureKind};
use loaded_set::LoadedSet;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The capacity of the decision cache, at about 200 bytes an entry.
const CACHE_CAPACITY: usize = 65_536;
/// Decisions about tools with longer names are not cached.
const TOOL_BYTES_MAX: usize = 128;
/// While a remote decider is down, every request fails the same way.
const LOG_FAILURE_EVERY: Duration = Duration::from_secs(10);

/// The result of loading the policies.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PolicyStatus {
    /// The number of active policies.
    pub in_force: usize,
    /// Why the latest files failed to load, one line each; empty if they loaded.
    pub problems: Vec<String>,
}

/// The active policy sets, with a decision cache.
pub struct PolicyStore {
    decider: kgents_engine::Policy,
    current: ArcSwap<Generation>,
    next: AtomicU64,
    cluster: String,
    region: Option<String>,
    account_owners: AccountOwners,
    trust_domain: String,
    answers: quick_cache::sync::Cache<CacheKey, PolicyDecision>,
    problems: Mutex<Vec<String>>,
    invalid_resources: Mutex<Vec<String>>,
    loading: Mutex<()>,
    listener: Mutex<Option<changes::Listener>>,
    failure_logged_at: Mutex<Option<Instant>>,
}

struct Generation {
    number: u64,
    /// A hash of all sets.
    digest: [u8; 32],
    /// The policies of the mesh folder.
    folder: Arc<LoadedSet>,
    namespaces: BTreeMap<Scope, Arc<LoadedSet>>,
    has_shadows: bool,
    /// Whether any set has a policy about tools. Otherwise queries do not describe the call.
    has_tool_rules: bool,
}

/// The inputs of a decision. Lookups use borrowed names, so a cache hit does not allocate.
#[derive(Clone, PartialEq, Eq, Hash)]
struct CacheKey<Name = Box<str>> {
    generation: u64,
    /// The caller's [`Principal::policy_key`].
    principal: Name,
    /// Whether the caller and the original caller have a namespace, which limits what a tenant's
    /// policies decide. A replay of audit events asks without one, under the same key.
    has_namespace: [bool; 2],
    action: kgents_ports::Action,
    /// An agent's name; empty for the mesh.
    resource: Name,
    /// The revision of the agent's card.
    revision: u64,
    /// The tool's name, empty for any, and its annotations.
    tool: Name,
    annotations: Option<kgents_ports::Annotations>,
}

impl CacheKey<&str> {
    fn owned(&self) -> CacheKey {
        CacheKey {
            generation: self.generation,
            principal: self.principal.into(),
            has_namespace: self.has_namespace,
            action: self.action,
            resource: self.resource.into(),
            revision: self.revision,
            tool: self.tool.into(),
            annotations: self.annotations,
        }
    }
}

impl quick_cache::Equivalent<CacheKey> for CacheKey<&str> {
    fn equivalent(&self, key: &CacheKey) -> bool {
        self.generation == key.generation
            && self.principal == &*key.principal
            && self.has_namespace == key.has_namespace
            && self.action == key.action
            && self.resource == &*key.resource
            && self.revision == key.revision
            && self.tool == &*key.tool
            && self.annotations == key.annotations
    }
}

impl PolicyStore {
    /// Loads the policy files in `sources`.
    ///
    /// # Errors
    /// Only when the decider fails. Invalid files leave an empty set, which denies everything, and
    /// their problems appear in [`Self::status`].
    pub fn open(
        decider: kgents_engine::Policy,
        sources: &[Source],
        cluster: &str,
        trust_domain: &str,
    ) -> Result<Self, LoadError> {
        let (folder, problems) = match LoadedSet::load(&decider, "", sources, NonZeroUsize::MAX) {
            Ok(set) => (set, Vec::new()),
            Err(LoadError::Problems(problems)) => {
                let empty = LoadedSet::load(&decider, "", &[], NonZeroUsize::MAX)?;
                (empty, problems.iter().map(describe).collect())
            }
            Err(error) => return Err(error),
        };
        let first = Generation::new(1, Arc::new(folder), BTreeMap::new());
        let store = Self::new(decider, first, cluster, trust_domain);
        *store.problems.lock() = problems;
        Ok(store)
    }

    fn new(
        decider: kgents_engine::Policy,
        first: Generation,
        cluster: &str,
        trust_domain: &str,
    ) -> Self {
        Self {
            decider,
            current: ArcSwap::from_pointee(first),
            next: AtomicU64::new(2),
            cluster: cluster.to_owned(),
            region: None,
            account_owners: Arc::new(|_| None),
            trust_domain: trust_domain.to_owned(),
            answers: quick_cache::sync::Cache::new(CACHE_CAPACITY),
            problems: Mutex::default(),
            invalid_resources: Mutex::default(),
            loading: Mutex::new(()),
            listener: Mutex::new(None),
            failure_logged_at: Mutex::new(None),
        }
    }

    /// Sets this cluster's region, which policies can read.
    #[must_use]
    pub fn in_region(self, region: Option<String>) -> Self {
        Self { region, ..self }
    }

    /// Replaces the mesh folder's policies. On failure the old set stays active, and the problems
    /// appear in [`Self::status`].
    pub fn reload(&self, sources: &[Source]) -> Result<(), LoadError> {
        let _one_at_a_time = self.loading.lock();
        match LoadedSet::load(&self.decider, "", sources, NonZeroUsize::MAX) {
            Ok(set) => {
                let number = self.next.fetch_add(1, Ordering::Relaxed);
                let folder = Arc::new(set);
                let namespaces = self.current.load().namespaces.clone();
                self.activate(Generation::new(number, folder, namespaces));
                self.problems.lock().clear();
                Ok(())
            }
            Err(error) => {
                tracing::debug!(
                    code = error.code(),
                    "keeping the active policies, since the new ones failed to load"
                );
                *self.problems.lock() = match &error {
                    LoadError::Problems(problems) => problems.iter().map(describe).collect(),
                    LoadError::Engine(error) => vec![error.to_string()],
                };
                Err(error)
            }
        }
    }

    /// Records that the files could not be read. The old set stays active.
    pub fn unreadable(&self, problem: String) {
        *self.problems.lock() = vec![problem];
    }

    /// Records the names of the Kubernetes resources whose latest policies failed to load.
    pub fn set_invalid_resources(&self, names: Vec<String>) {
        *self.invalid_resources.lock() = names;
    }

    /// Returns the names of the Kubernetes resources whose latest policies failed to load.
    pub fn invalid_resources(&self) -> Vec<String> {
        self.invalid_resources.lock().clone()
    }

    /// Returns the ids of the active policies, sorted.
    pub fn ids(&self) -> Vec<Arc<str>> {
        let current = self.current.load();
        let sets = current.namespaces.values().chain([&current.folder]);
        let mut ids: Vec<Arc<str>> = sets.flat_map(|set| set.ids.iter().cloned()).collect();
        ids.sort();
        ids
    }

    /// Finds the policies among `sources` that do not do what they seem to say. Blocks.
    pub fn lint(
        &self,
        sources: &[Source],
        mesh: &Mesh,
    ) -> Result<Vec<Warning>, kgents_engine::Error> {
        self.decider.lint(sources, mesh)
    }

    /// Splits a valid set of files into its policies. Blocks.
    pub fn split(&self, sources: &[Source]) -> Result<Vec<Statement>, LoadError> {
        self.decider.split(sources)
    }

    /// Returns the number of active policies and the last load's problems.
    pub fn status(&self) -> PolicyStatus {
        PolicyStatus {
            in_force: self.ids().len(),
            problems: self.problems.lock().clone(),
        }
    }

    /// Builds a separate store for a dry run, with `changed` replacing the sets of the same scope.
    pub fn with_changed(&self, changed: &[PolicySources]) -> Result<Self, LoadError> {
        let current = self.current.load();
        let same = Generation::new(0, Arc::clone(&current.folder), current.namespaces.clone());
        let other = self.with_same_settings(self.decider.clone(), same);
        changed.iter().try_for_each(|set| other.load_set(set))?;
        Ok(other)
    }

    /// Like [`Self::with_changed`], with all sets loaded into another decider.
    pub fn with_decider(
        &self,
        decider: kgents_engine::Policy,
        changed: Option<PolicySources>,
    ) -> Result<Self, LoadError> {
        // The loop replaces the mesh folder's set too.
        let first = Generation::new(0, Arc::clone(&self.current.load().folder), BTreeMap::new());
        let other = self.with_same_settings(decider, first);
        let mut sets = self.sources().into_iter().chain(changed);
        sets.try_for_each(|set| other.load_set(&set))?;
        Ok(other)
    }

    fn with_same_settings(&self, decider: kgents_engine::Policy, first: Generation) -> Self {
        Self::new(decider, first, &self.cluster, &self.trust_domain)
            .with_account_owners(Arc::clone(&self.account_owners))
            .in_region(self.region.clone())
    }

    fn load_set(&self, set: &PolicySources) -> Result<(), LoadError> {
        let Some((scope, name)) = &set.namespace else {
            return self.reload(&set.sources);
        };
        let loaded = self.load_namespace(name, &set.sources)?;
        self.install(scope.clone(), Some(loaded));
        Ok(())
    }

    /// A number that grows with each change of the policies or of the decider.
    fn generation_of(&self, policies: &Generation) -> u64 {
        policies.number + self.decider.replaceable().generation()
    }

    /// The decisions of all sets in scope. A denial with `approval` is a `forbid` with `@approval`.
    fn decide(
        &self,
        current: &Generation,
        principal: &Principal,
        requests: &[&PolicyRequest<'_>],
        with_shadows: bool,
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let queries: Vec<Query> = requests
            .iter()
            .map(|request| self.query(current, principal, request))
            .collect();
        let mut decisions = self.evaluate(&current.folder, with_shadows, principal, &queries)?;
        if !current.namespaces.is_empty() {
            self.apply_namespaces(current, with_shadows, principal, requests, &mut decisions)?;
        }
        self.apply_sources(current, with_shadows, principal, requests, &mut decisions)?;
        Ok(decisions)
    }

    fn evaluate(
        &self,
        loaded: &LoadedSet,
        with_shadows: bool,
        principal: &Principal,
        queries: &[Query],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let shadow = loaded.shadow.as_ref().filter(|_| with_shadows);
        let set = shadow.unwrap_or(&loaded.set);
        let subject = self.subject(principal);
        // The status reports that a remote decider is down, so reading it must not need one.
        let is_observe = |query: &Query| query.action == kgents_ports::Action::Observe.name();
        let verdicts = if queries.iter().all(is_observe) {
            set.evaluate_locally(&subject, queries)
        } else {
            set.evaluate(&subject, queries)
        };
        let decisions = verdicts.and_then(|verdicts| {
            let decisions = verdicts
                .into_iter()
                .map(|verdict| loaded.judgement(verdict));
            let mut decisions: Vec<_> = decisions.collect();
            tool_rules::add_arguments_read(set, &subject, queries, &mut decisions)?;
            loaded.add_conditional_permits(&subject, queries, &mut decisions)?;
            Ok(decisions)
        });
        decisions.map_err(|error| {
            let mut logged_at = self.failure_logged_at.lock();
            if logged_at.is_none_or(|at| at.elapsed() >= LOG_FAILURE_EVERY) {
                *logged_at = Some(Instant::now());
                tracing::error!(code = error.code(), %error, "the policy decider failed");
            }
            Failure::new(
                FailureKind::Unavailable,
                error.for_caller("the policies cannot be evaluated now"),
            )
            .hint(error.hint("try again; requests are denied while policies cannot be evaluated"))
        })
    }
}

impl kgents_ports::Policy for PolicyStore {
    fn judge(
        &self,
        principal: &Principal,
        requests: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let current = self.current.load();
        let generation = self.generation_of(&current);
        let mut answers: Vec<Option<PolicyDecision>> = Vec::with_capacity(requests.len());
        let mut misses: Vec<(usize, Option<CacheKey<&str>>)> = Vec::new();
        for (index, request) in requests.iter().enumerate() {
            let key = key(&current, generation, principal, request);
            let cached = key.as_ref().and_then(|key| self.answers.get(key));
            if cached.is_none() {
                misses.push((index, key));
            }
            answers.push(cached);
        }
        if !misses.is_empty() {
            let uncached: Vec<_> = misses
                .iter()
                .filter_map(|(index, _)| requests.get(*index))
                .collect();
            let mut evaluated = self.decide_for_chain(&current, principal, &uncached, false)?;
            if current.has_shadows {
                // A shadow policy must not change a result, not even by failing.
                let shadows = self
                    .decide_for_chain(&current, principal, &uncached, true)
                    .unwrap_or_default();
                for (real, shadow) in evaluated.iter_mut().zip(shadows).filter(|(real, shadow)| {
                    (real.allowed, &real.policy) != (shadow.allowed, &shadow.policy)
                }) {
                    tracing::debug!(
                        policy = %shadow.policy,
                        allowed = shadow.allowed,
                        "a shadow policy would change the decision"
                    );
                    real.shadow = Some(Arc::new(kgents_audit::Shadow {
                        allowed: shadow.allowed,
                        policy: shadow.policy.to_string(),
                    }));
                }
            }
            for ((index, key), judgement) in misses.into_iter().zip(evaluated) {
                if let Some(key) = key {
                    self.answers.insert(key.owned(), judgement.clone());
                }
                if let Some(slot) = answers.get_mut(index) {
                    *slot = Some(judgement);
                }
            }
        }
        // A missing verdict is a denial.
        Ok(answers
            .into_iter()
            .map(|answer| answer.unwrap_or_else(PolicyDecision::none))
            .collect())
    }

    fn has_tool_rules(&self) -> bool {
        self.current.load().has_tool_rules
    }

    fn generation(&self) -> u64 {
        self.generation_of(&self.current.load())
    }

    fn digest(&self) -> [u8; 32] {
        let policies = self.current.load().digest;
        match self.decider.replaceable().replacement_digest() {
            Some(decider) => Sha256::digest([policies, decider.0].concat()).into(),
            None => policies,
        }
    }

    fn replaced_deciders(&self) -> Option<Arc<BTreeMap<String, String>>> {
        self.decider.replaceable().engine().replaced()
    }
}

/// Builds the cache key. Requests with context attributes or caller-chosen names are not cached.
fn key<'a>(
    policies: &Generation,
    generation: u64,
    principal: &'a Principal,
    request: &PolicyRequest<'a>,
) -> Option<CacheKey<&'a str>> {
    let PolicyRequest {
        action,
        resource,
        tokens: None,
        target: None,
        region: None,
        intensity_percent: None,
        replicas: None,
        item,
    } = request
    else {
        return None;
    };
    let (resource, revision) = match resource {
        Resource::Agent(agent) => (agent.name.as_str(), agent.revision),
        Resource::Mesh => ("", 0),
        Resource::AgentName(_) | Resource::Account(_) | Resource::Pheromone(_) => return None,
    };
    let (tool, annotations) = match item.filter(|_| policies.has_tool_rules) {
        None => ("", None),
        Some(Item::Tool {
            name,
            annotations,
            arguments: None,
        }) if name.len() <= TOOL_BYTES_MAX => (name.as_str(), Some(*annotations)),
        Some(_) => return None,
    };
    Some(CacheKey {
        tool,
        annotations,
        generation,
        principal: principal.policy_key(),
        has_namespace: [principal, principal.origin()].map(|caller| caller.namespace().is_some()),
        action: *action,
        resource,
        revision,
    })
}

impl Generation {
    fn new(
        number: u64,
        folder: Arc<LoadedSet>,
        namespaces: BTreeMap<Scope, Arc<LoadedSet>>,
    ) -> Self {
        let chain = |digest: [u8; 32], set: &Arc<LoadedSet>| {
            let chained = Sha256::new_with_prefix(digest).chain_update(set.digest);
            chained.chain_update(&set.prefix).finalize().into()
        };
        let has_shadows = namespaces
            .values()
            .chain([&folder])
            .any(|set| set.shadow.is_some());
        let has_tool_rules = namespaces
            .values()
            .chain([&folder])
            .any(|set| !set.tool_rules.is_empty());
        Self {
            number,
            has_tool_rules,
            has_shadows,
            digest: namespaces.values().fold(folder.digest, chain),
            folder,
            namespaces,
        }
    }
}

/// Formats a policy problem on one line: location, message and hint.
pub fn describe(problem: &kgents_engine::deciders::policy::Problem) -> String {
    let mut text = problem.source.clone();
    if let Some(line) = problem.line {
        text.push_str(&format!(":{line}"));
    }
    if let Some(policy) = &problem.policy {
        text.push_str(&format!(" ({policy})"));
    }
    text.push_str(": ");
    text.push_str(&problem.message);
    if let Some(hint) = &problem.hint {
        text.push_str(&format!(" (hint: {hint})"));
    }
    text
}
