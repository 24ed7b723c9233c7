//! The policy port of the exchange: evaluates Cedar policies through the policy decider.
//!
//! When a new policy set fails to load, the last good one stays active and the errors are kept.
//! Decisions are pure functions of their inputs, so they are cached until the set or the agent
//! changes.
//!
//! Policies from Kubernetes form one more set per `namespace`.

mod accounts;
mod loaded_set;
mod namespace;
mod query;
mod tenant_actions;

pub use accounts::AccountOwners;
pub use namespace::{NamespacePolicies, PolicySources, Scope};

use arc_swap::ArcSwap;
use kgents_engine::LoadError;
use kgents_engine::deciders::policy::{Query, Source};
use kgents_exchange::ports::{PolicyDecision, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_types::{Failure, FailureKind};
use loaded_set::LoadedSet;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// How many answers are remembered; each some two hundred bytes.
const ANSWERS: usize = 65_536;

/// Where the policies stand.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PolicyStatus {
    /// How many policies are in force.
    pub in_force: usize,
    /// Why the newest files are not in force, one line each; empty when they are.
    pub problems: Vec<String>,
}

/// The policies in force.
pub struct PolicyStore {
    decider: kgents_engine::Policy,
    current: ArcSwap<Generation>,
    next: AtomicU64,
    cluster: String,
    region: Option<String>,
    account_owners: AccountOwners,
    trust_domain: String,
    answers: quick_cache::sync::Cache<AnswerKey, PolicyDecision>,
    problems: Mutex<Vec<String>>,
    loading: Mutex<()>,
}

struct Generation {
    number: u64,
    /// Of all sets.
    digest: [u8; 32],
    /// The policies of the mesh folder.
    folder: Arc<LoadedSet>,
    namespaces: BTreeMap<Scope, Arc<LoadedSet>>,
    has_shadows: bool,
}

/// What an answer depends on. Looked up with borrowed names, so that a call
/// whose answers are remembered copies none.
#[derive(Clone, PartialEq, Eq, Hash)]
struct AnswerKey<Name = Box<str>> {
    generation: u64,
    /// The SPIFFE id: what policies know a caller by would not tell the
    /// anonymous one from a user of that name.
    who: Name,
    action: kgents_exchange::ports::Action,
    /// An agent, or the mesh, which has no name here.
    resource: Name,
    /// Of the agent's card.
    revision: u64,
}

impl AnswerKey<&str> {
    fn owned(&self) -> AnswerKey {
        AnswerKey {
            generation: self.generation,
            who: self.who.into(),
            action: self.action,
            resource: self.resource.into(),
            revision: self.revision,
        }
    }
}

impl quick_cache::Equivalent<AnswerKey> for AnswerKey<&str> {
    fn equivalent(&self, key: &AnswerKey) -> bool {
        self.generation == key.generation
            && self.who == &*key.who
            && self.action == key.action
            && self.resource == &*key.resource
            && self.revision == key.revision
    }
}

impl PolicyStore {
    /// Starts with the given files.
    ///
    /// # Errors
    /// When the decider itself fails. Files with problems leave an empty set in
    /// force, which denies everything, and the problems in [`Self::status`].
    pub fn open(
        decider: kgents_engine::Policy,
        sources: &[Source],
        cluster: &str,
        trust_domain: &str,
    ) -> Result<Self, LoadError> {
        let (folder, problems) = match LoadedSet::load(&decider, "", sources, NonZeroUsize::MAX) {
            Ok(set) => (set, Vec::new()),
            Err(LoadError::Problems(problems)) => {
                let nothing = LoadedSet::load(&decider, "", &[], NonZeroUsize::MAX)?;
                (nothing, problems.iter().map(describe).collect())
            }
            Err(error) => return Err(error),
        };
        Ok(Self {
            decider,
            current: ArcSwap::from_pointee(Generation::new(1, Arc::new(folder), BTreeMap::new())),
            next: AtomicU64::new(2),
            cluster: cluster.to_owned(),
            region: None,
            account_owners: Arc::new(|_| None),
            trust_domain: trust_domain.to_owned(),
            answers: quick_cache::sync::Cache::new(ANSWERS),
            problems: Mutex::new(problems),
            loading: Mutex::new(()),
        })
    }

    /// The same for a cluster in this region.
    #[must_use]
    pub fn in_region(self, region: Option<String>) -> Self {
        Self { region, ..self }
    }

    /// Brings new files into force, or keeps the set that is, with the
    /// problems shown.
    ///
    /// # Errors
    /// The problems, or the decider's failure; the old set stays.
    pub fn reload(&self, sources: &[Source]) -> Result<(), LoadError> {
        let _one_at_a_time = self.loading.lock();
        match LoadedSet::load(&self.decider, "", sources, NonZeroUsize::MAX) {
            Ok(set) => {
                let number = self.next.fetch_add(1, Ordering::Relaxed);
                let folder = Arc::new(set);
                let namespaces = self.current.load().namespaces.clone();
                let generation = Generation::new(number, folder, namespaces);
                self.current.store(Arc::new(generation));
                self.problems.lock().clear();
                Ok(())
            }
            Err(error) => {
                *self.problems.lock() = match &error {
                    LoadError::Problems(problems) => problems.iter().map(describe).collect(),
                    LoadError::Engine(error) => vec![error.to_string()],
                };
                Err(error)
            }
        }
    }

    /// Says that the files could not even be read; the old set stays.
    pub fn unreadable(&self, problem: String) {
        *self.problems.lock() = vec![problem];
    }

    /// Ids of the policies in force, sorted.
    pub fn ids(&self) -> Vec<Arc<str>> {
        let current = self.current.load();
        let sets = current.namespaces.values().chain([&current.folder]);
        let mut ids: Vec<Arc<str>> = sets.flat_map(|set| set.ids.iter().cloned()).collect();
        ids.sort();
        ids
    }

    /// What is in force and what is not.
    pub fn status(&self) -> PolicyStatus {
        PolicyStatus {
            in_force: self.ids().len(),
            problems: self.problems.lock().clone(),
        }
    }

    /// Another store, with these sets in place of those of the same scope, to try them.
    ///
    /// # Errors
    /// Their problems, or the decider's failure.
    pub fn with_changed(&self, changed: &[PolicySources]) -> Result<Self, LoadError> {
        let other = Self::open(self.decider.clone(), &[], &self.cluster, &self.trust_domain)?
            .with_account_owners(Arc::clone(&self.account_owners))
            .in_region(self.region.clone());
        let current = self.current.load();
        other.current.store(Arc::new(Generation::new(
            0,
            Arc::clone(&current.folder),
            current.namespaces.clone(),
        )));
        for PolicySources { namespace, sources } in changed {
            match namespace {
                None => other.reload(sources)?,
                Some((scope, name)) => {
                    other.install(scope.clone(), Some(other.load_namespace(name, sources)?))
                }
            }
        }
        Ok(other)
    }

    /// The decisions of all sets in scope.
    fn decide(
        &self,
        current: &Generation,
        who: &Principal,
        asks: &[&PolicyRequest<'_>],
        with_shadows: bool,
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let queries: Vec<Query> = asks.iter().map(|ask| self.query(who, ask)).collect();
        let mut decisions = self.evaluate((&current.folder, with_shadows), who, &queries)?;
        if !current.namespaces.is_empty() {
            self.apply_namespaces((current, with_shadows), who, asks, &mut decisions)?;
        }
        self.apply_sources((current, with_shadows), who, asks, &mut decisions)?;
        Ok(decisions)
    }

    fn evaluate(
        &self,
        (current, with_shadows): (&LoadedSet, bool),
        who: &Principal,
        queries: &[Query],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let verdicts = current
            .shadow
            .as_ref()
            .filter(|_| with_shadows)
            .unwrap_or(&current.set)
            .evaluate(&self.subject(who), queries)
            .map_err(|error| {
                tracing::error!(code = error.code(), %error, "the policy decider failed");
                Failure::new(
                    FailureKind::Unavailable,
                    "the policies cannot be evaluated now",
                )
                .hint("try again; requests are denied while policies cannot be evaluated")
            })?;
        Ok(verdicts
            .into_iter()
            .map(|verdict| current.judgement(verdict))
            .collect())
    }
}

impl kgents_exchange::ports::Policy for PolicyStore {
    fn judge(
        &self,
        who: &Principal,
        asks: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let current = self.current.load();
        let mut answers: Vec<Option<PolicyDecision>> = Vec::with_capacity(asks.len());
        let mut open: Vec<(usize, Option<AnswerKey<&str>>)> = Vec::new();
        for (number, ask) in asks.iter().enumerate() {
            let key = key(current.number, who, ask);
            let known = key.as_ref().and_then(|key| self.answers.get(key));
            if known.is_none() {
                open.push((number, key));
            }
            answers.push(known);
        }
        if !open.is_empty() {
            let asked: Vec<_> = open
                .iter()
                .filter_map(|(number, _)| asks.get(*number))
                .collect();
            let mut judged = self.decide(&current, who, &asked, false)?;
            if current.has_shadows {
                // A shadow policy must not change a result, not even by failing.
                let shadows = self.decide(&current, who, &asked, true).unwrap_or_default();
                for (real, shadow) in judged.iter_mut().zip(shadows).filter(|(real, shadow)| {
                    (real.allowed, &real.policy) != (shadow.allowed, &shadow.policy)
                }) {
                    real.shadow = Some(Arc::new(kgents_audit::Shadow {
                        allowed: shadow.allowed,
                        policy: shadow.policy.to_string(),
                    }));
                }
            }
            for ((number, key), judgement) in open.into_iter().zip(judged) {
                if let Some(key) = key {
                    self.answers.insert(key.owned(), judgement.clone());
                }
                if let Some(slot) = answers.get_mut(number) {
                    *slot = Some(judgement);
                }
            }
        }
        // A verdict the decider left out allows nothing.
        Ok(answers
            .into_iter()
            .map(|answer| answer.unwrap_or_else(PolicyDecision::none))
            .collect())
    }

    fn generation(&self) -> u64 {
        self.current.load().number
    }

    fn digest(&self) -> [u8; 32] {
        self.current.load().digest
    }
}

/// None for what is asked with circumstances of its own, and for names that callers
/// make up.
fn key<'a>(
    generation: u64,
    who: &'a Principal,
    ask: &PolicyRequest<'a>,
) -> Option<AnswerKey<&'a str>> {
    let PolicyRequest {
        action,
        resource,
        tokens: None,
        target: None,
        intensity_percent: None,
        replicas: None,
    } = ask
    else {
        return None;
    };
    let (resource, revision) = match resource {
        Resource::Agent(agent) => (agent.name.as_str(), agent.revision),
        Resource::Mesh => ("", 0),
        Resource::AgentName(_) | Resource::Account(_) | Resource::Pheromone(_) => return None,
    };
    Some(AnswerKey {
        generation,
        who: who.policy_key(),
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
        Self {
            number,
            has_shadows,
            digest: namespaces.values().fold(folder.digest, chain),
            folder,
            namespaces,
        }
    }
}

/// A problem of a policy file in one line: where, what, and what to do.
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
