//! All resources of the cluster: accepts, stores and applies changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use kgents_authorization::Scope;
use kgents_budget::Budget;
use kgents_client::sync::{
    Changes, Content, Desired, Key, Kind, Observed, Problem, interface_urls,
};
use kgents_config::kubernetes::Kubernetes;
use kgents_directory::BUILTIN_AGENTS;
use kgents_learning::ExampleFile;
use kgents_pheromone_store::DeclaredBy;

use crate::offload::{Connect, Offloaded};
use crate::reflexes::Reflexes;
use crate::services::Services;
use crate::store::{self, Record, Store};
use crate::tenancy::{Tenancy, check_owner};
use crate::{cards, parse, policies};

type Cause = Box<dyn std::error::Error + Send + Sync>;
type Problems = BTreeMap<Key, Problem>;

/// What the mesh folder contributes to lists that resources also add to.
#[derive(Default)]
pub struct Folder {
    /// Its budgets; a resource for the same account replaces one.
    pub budgets: Vec<Budget>,
    /// Its routing examples.
    pub examples: Vec<ExampleFile>,
}

/// The stored resources, before the nucleus is open.
pub struct Stored {
    pub(crate) store: Store,
    records: BTreeMap<Key, Record>,
    settings: Kubernetes,
    folder: Folder,
}

/// The resources of a running nucleus. Every method may block.
pub struct Resources {
    pub(crate) stored: Stored,
    services: Arc<Services>,
    reflexes: Reflexes,
    /// Why valid resources are not active, by kind.
    problems: BTreeMap<Kind, Problems>,
    /// The registry's `name_changes` when the resources were last checked against it.
    revision: u64,
    changes: u64,
}

impl Stored {
    /// Opens the stored resources. Blocks.
    pub fn open(
        state: &kgents_storage_backend::State,
        settings: Kubernetes,
        folder: Folder,
    ) -> Result<Self, store::Error> {
        let (store, records) = Store::open(state)?;
        Ok(Self {
            store,
            records,
            settings,
            folder,
        })
    }

    /// All budgets. The ledger needs them before it replays the audit log.
    pub fn budgets(&self) -> Vec<Budget> {
        self.merged_budgets(|_| Ok(())).0
    }

    fn merged_budgets(
        &self,
        check: impl Fn(&Budget) -> Result<(), Problem>,
    ) -> (Vec<Budget>, Problems) {
        let mut accounts = BTreeSet::new();
        let (mut budgets, problems) = self.collect(Kind::Budget, |_, content, tenancy| {
            let budget = parse::budget(content, tenancy)?;
            check(&budget)?;
            if !accounts.insert(budget.account.clone()) {
                let message = format!("an older Budget sets the account `{}`", budget.account);
                return Err(Problem::new("AccountConflict", message));
            }
            Ok(budget)
        });
        let others = self.folder.budgets.iter();
        budgets.extend(
            others
                .filter(|budget| !accounts.contains(&budget.account))
                .cloned(),
        );
        (budgets, problems)
    }

    fn tenancy<'a>(&'a self, namespace: &'a str) -> Tenancy<'a> {
        let settings = &self.settings;
        Tenancy {
            settings,
            namespace,
        }
    }

    /// The records of a kind, oldest first.
    fn of_kind(&self, kind: Kind) -> Vec<&Record> {
        let records = self
            .records
            .values()
            .filter(|record| record.key.kind == kind);
        let mut records: Vec<&Record> = records.collect();
        records.sort_by_key(|record| record.created_ms);
        records
    }

    /// Converts the good versions of a kind, oldest first.
    fn collect<T>(
        &self,
        kind: Kind,
        mut convert: impl FnMut(&Record, &Content, Tenancy<'_>) -> Result<T, Problem>,
    ) -> (Vec<T>, Problems) {
        let mut values = Vec::new();
        let mut problems = Problems::new();
        for record in self.of_kind(kind) {
            let tenancy = self.tenancy(&record.key.namespace);
            match record
                .good
                .as_ref()
                .map(|good| convert(record, good, tenancy))
            {
                Some(Ok(value)) => values.push(value),
                Some(Err(problem)) => drop(problems.insert(record.key.clone(), problem)),
                None => {}
            }
        }
        (values, problems)
    }

    /// Applies all stored resources.
    ///
    /// # Errors
    /// When stored policies no longer load: starting without their `forbid`s would fail open.
    pub fn start(
        self,
        services: Arc<Services>,
        data_dir: &Path,
        connect: Connect,
    ) -> Result<Resources, Cause> {
        let everything = self.records.iter();
        let everything = everything.map(|(key, record)| (key.clone(), Some(record.clone())));
        let everything = everything.collect();
        let mut resources = Resources {
            stored: self,
            services,
            reflexes: Reflexes::open(data_dir, connect)?,
            problems: BTreeMap::new(),
            revision: 0,
            changes: 0,
        };
        resources.commit(everything)?;
        resources.reflexes.prune()?;
        Ok(resources)
    }
}

impl Resources {
    /// Stores and applies changes.
    ///
    /// # Errors
    /// When they cannot be stored; nothing is changed then.
    pub fn apply(&mut self, changes: Changes) -> Result<(), Cause> {
        let mut records: BTreeMap<Key, Option<Record>> = BTreeMap::new();
        for key in changes.delete {
            tracing::info!(resource = %key, "resource deleted");
            records.insert(key, None);
        }
        for desired in changes.apply {
            tracing::debug!(resource = %desired.key, "resource changed");
            records.insert(desired.key.clone(), Some(self.accept(desired)));
        }
        self.commit(records)
    }

    /// Changes what the mesh folder contributes.
    pub fn update_folder(&mut self, update: impl FnOnce(&mut Folder)) {
        update(&mut self.stored.folder);
        self.activate(&BTreeSet::new());
    }

    /// Returns a resource's record, updated with a new version.
    fn accept(&self, desired: Desired) -> Record {
        let known = self.stored.records.get(&desired.key);
        // The Service behind the last good version may be the one that is forbidden.
        let is_forbidden =
            matches!(&desired.content, Err(problem) if problem.reason == Problem::FORBIDDEN);
        let known = known.filter(|known| known.uid == desired.uid && !is_forbidden);
        let mut record = Record {
            key: desired.key,
            uid: desired.uid,
            created_ms: desired.created_ms,
            digest: desired.digest,
            good: known.and_then(|known| known.good.clone()),
            problem: None,
            pending: None,
        };
        let checked = desired.content;
        match checked.and_then(|content| self.validate(&record, &content).map(|()| content)) {
            Ok(content) if record.key.kind == Kind::Policy => record.pending = Some(content),
            Ok(content) => record.good = Some(content),
            Err(problem) => record.problem = Some(problem),
        }
        record
    }

    /// The checks that depend on no other resource.
    fn validate(&self, record: &Record, content: &Content) -> Result<(), Problem> {
        let key = &record.key;
        let tenancy = self.stored.tenancy(&key.namespace);
        match key.kind {
            Kind::Policy => parse::policy(key, content).map(drop),
            Kind::Budget => parse::budget(content, tenancy).map(drop),
            Kind::RoutingExamples => parse::examples(key, content).map(drop),
            Kind::Reflex => self.reflexes.load(key, content, tenancy.settings).map(drop),
            Kind::AgentCard if BUILTIN_AGENTS.contains(&&*key.name) => {
                Err(Problem::invalid(format!(
                    "metadata.name: `{}` is a built-in agent; choose another name",
                    key.name
                )))
            }
            Kind::AgentCard => {
                let upstream = &self.services.upstream;
                let card = parse::card(content, tenancy)?;
                let admitted = card
                    .interfaces
                    .iter()
                    .try_for_each(|interface| upstream.admits(&interface.url).map(drop));
                admitted.map_err(|failure| parse::invalid(&failure))
            }
            Kind::Pheromone => {
                let declared = parse::pheromone(content, record.created_ms, tenancy)?;
                let pheromones = &self.services.pheromones;
                let accepted = pheromones.accept_declared(&declared);
                accepted
                    .map(drop)
                    .map_err(|failure| parse::invalid(&failure))
            }
        }
    }

    fn commit(&mut self, mut changes: BTreeMap<Key, Option<Record>>) -> Result<(), Cause> {
        let policies = changes.keys().filter(|key| key.kind == Kind::Policy);
        let namespaces: BTreeSet<String> = policies.map(|key| key.namespace.clone()).collect();
        let mut sets = Vec::new();
        for namespace in namespaces {
            let is_here = |key: &&Key| key.kind == Kind::Policy && key.namespace == namespace;
            let keys = self.stored.records.keys().chain(changes.keys());
            let keys: BTreeSet<&Key> = keys.filter(is_here).collect();
            let latest = |key| match changes.get(key) {
                Some(changed) => changed.clone(),
                None => self.stored.records.get(key).cloned(),
            };
            let mut records: Vec<Record> = keys.into_iter().filter_map(latest).collect();
            records.sort_by_key(|record| record.created_ms);
            let before = self.stored.records.values();
            let before: Vec<&Record> = before.filter(|record| is_here(&&record.key)).collect();
            let set = policies::settle(&self.services.policies, &namespace, &before, &mut records)
                .map_err(|error| format!("cannot load the policies of `{namespace}`: {error}"))?;
            changes.extend(
                records
                    .into_iter()
                    .map(|record| (record.key.clone(), Some(record))),
            );
            sets.push(if self.stored.tenancy(&namespace).is_tenant() {
                (Scope::Tenant(namespace), set)
            } else {
                (Scope::Mesh, set)
            });
        }
        self.stored.store.change(&changes)?;
        for (scope, set) in sets {
            self.services.policies.install(scope, set);
        }
        let changed = changes.keys().cloned().collect();
        for (key, record) in changes {
            if let Some(record) = &record
                && self.stored.records.get(&key) != Some(record)
            {
                log_verdict(record);
            }
            match record {
                Some(record) => self.stored.records.insert(key, record),
                None => self.stored.records.remove(&key),
            };
        }
        self.report_invalid_policies();
        self.activate(&changed);
        Ok(())
    }

    /// Feeds the alert `PoliciesInvalid`: without it, a misspelt `forbid` would go unnoticed.
    fn report_invalid_policies(&self) {
        let records = self.stored.records.values();
        let invalid = records
            .filter(|record| record.key.kind == Kind::Policy && record.problem.is_some())
            .map(|record| record.key.to_string());
        let policies = &self.services.policies;
        policies.set_invalid_resources(invalid.collect());
    }

    fn activate(&mut self, changed: &BTreeSet<Key>) {
        let keys = self.stored.records.keys();
        let namespaces: Vec<&str> = keys.map(|key| key.namespace.as_str()).collect();
        let journal = &self.services.journal;
        journal.configure(&self.stored.budgets(), &namespaces);
        let (_, problems) = self
            .stored
            .merged_budgets(|budget| journal.ledger(|ledger| check_owner(budget, ledger)));
        self.problems.insert(Kind::Budget, problems);
        let agents = self.services.registry.directory().len();
        cards::withdraw_orphans(&self.services.registry, &self.stored.records);
        if self.services.registry.directory().len() < agents {
            // Before a name passes to another tenant, remove what the previous one attached to it.
            self.activate_dependents();
        }
        let records = self.stored.of_kind(Kind::AgentCard);
        // Read first, so that a concurrent release causes another pass.
        self.revision = self.services.registry.name_changes();
        let problems = cards::register(&self.services, &self.stored.settings, &records, changed);
        self.problems.insert(Kind::AgentCard, problems);
        self.activate_dependents();
        self.changes += 1;
    }

    /// Activates the kinds whose tenants must own the agent that they name.
    fn activate_dependents(&mut self) {
        let stored = &self.stored;
        let services = &self.services;
        let directory = services.registry.directory();
        let (examples, problems) =
            stored.collect(Kind::RoutingExamples, |record, content, tenancy| {
                let examples = parse::examples(&record.key, content)?;
                tenancy.check_agent("spec.agent", Some(&examples.agent), &directory)?;
                Ok(examples)
            });
        services
            .trainer
            .set_example_files([stored.folder.examples.clone(), examples].concat());
        self.problems.insert(Kind::RoutingExamples, problems);
        let (declared, problems) = stored.collect(Kind::Pheromone, |record, content, tenancy| {
            let declared = parse::pheromone(content, record.created_ms, tenancy)?;
            tenancy.check_agent("spec.target", declared.draft.target.as_deref(), &directory)?;
            Ok(declared)
        });
        let pheromones = &services.pheromones;
        if let Err(failure) = pheromones.declare(DeclaredBy::Kubernetes, &declared) {
            tracing::error!(failure.message, "cannot apply the Pheromone resources");
        }
        self.problems.insert(Kind::Pheromone, problems);
        let records = stored.of_kind(Kind::Reflex);
        let problems = self.reflexes.activate(services, &stored.settings, &records);
        self.problems.insert(Kind::Reflex, problems);
    }

    /// A number that changes whenever [`Self::observe`] may, except for the state of reflexes.
    pub(crate) fn version(&mut self) -> u64 {
        // A name may have been released.
        if self.revision != self.services.registry.name_changes() {
            self.activate(&BTreeSet::new());
        }
        self.changes + self.services.health.changes()
    }

    pub(crate) fn offloaded(&self) -> Vec<Arc<Offloaded>> {
        self.reflexes.offloaded()
    }

    /// The state of every resource.
    pub(crate) fn observe(&self) -> Vec<(Key, Observed)> {
        let directory = self.services.registry.directory();
        let observe = |record: &Record| {
            let key = &record.key;
            let inactive = self.problems.get(&key.kind).and_then(|all| all.get(key));
            let mut observed = Observed {
                digest: record.digest.clone(),
                problem: record.problem.as_ref().or(inactive).cloned(),
                is_active: record.good.is_some() && inactive.is_none(),
                ..Observed::default()
            };
            if let (Kind::AgentCard, Some(Content::Document(card))) = (key.kind, &record.good) {
                observed.urls = interface_urls(card).map(str::to_owned).collect();
            }
            let mut detail = |name: &str, value: &str| {
                observed.details.insert(name.to_owned(), value.to_owned());
            };
            match (key.kind, &record.good) {
                (Kind::AgentCard, _) if cards::is_held(&directory, key) => {
                    if let Some(agent) = directory.agent(&key.name) {
                        let health = if agent.is_paused() {
                            "paused"
                        } else {
                            agent.health().name()
                        };
                        detail("health", health);
                        detail(
                            "url",
                            agent
                                .card
                                .interface()
                                .map_or("", |interface| &interface.url),
                        );
                    }
                }
                (Kind::Budget, Some(good)) => {
                    if let Ok(budget) = parse::budget(good, self.stored.tenancy(&key.namespace)) {
                        detail("account", &budget.account);
                    }
                }
                (Kind::Reflex, _) => self.reflexes.observe(&self.services, key, &mut observed),
                _ => {}
            }
            (key.clone(), observed)
        };
        self.stored.records.values().map(observe).collect()
    }
}

/// Logs whether the latest version of a resource was accepted.
fn log_verdict(record: &Record) {
    let resource = &record.key;
    let digest = &record.digest;
    match &record.problem {
        None => tracing::debug!(%resource, digest, "accepted a resource"),
        Some(problem) => {
            tracing::debug!(%resource, digest, reason = %problem.reason, keeps_last_good = record.good.is_some(), "refused a resource")
        }
    }
}
