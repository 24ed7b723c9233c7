//! A loaded policy set. Loading is expensive, so each set has its own instance pool, which lives
//! as long as a caller holds the set.
//!
//! The built-in decider always validates and indexes the policies. A remote decider or a
//! replacement only evaluates them.

use std::num::NonZeroUsize;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use wasmtime::component::{ComponentType, Lift, ResourceAny};

use super::bindings::policy::exports::kgents::policy::authorization;
use super::bindings::policy_linter::exports::kgents::policy::linting;
use super::bindings::policy_splitter::exports::kgents::policy::splitting;
use super::bindings::policy_tools::exports::kgents::policy::tooling;
use super::policy::{Problem, Query, Source, Subject, Verdict};
use super::policy_remote;
use super::remote::RemoteClient;
use super::slot::{Dependent, Slot, Switch};
use super::version::{Version, interface};
use super::world::{export_name, world};
use crate::error::Error;
use crate::pool::{Pool, PooledInstance, failure};

world!("policy": authorization; built_in_only: tooling, linting, splitting);

/// Interfaces that take the resource of `authorization`, which generated bindings of another world
/// could not share.
const SLICING: &str = "slicing";
const ARGUMENTS: &str = "arguments";
const CONDITIONS: &str = "conditions";

/// A policy set failed to load. The active set is unaffected.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LoadError {
    /// The policies are invalid. Lists all problems.
    #[error("the policies have {} problem(s)", .0.len())]
    Problems(Vec<Problem>),
    /// The decider failed.
    #[error(transparent)]
    Engine(#[from] Error),
}

impl LoadError {
    /// Stable name for the wire, metrics and audit.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Problems(_) => "policy-problems",
            Self::Engine(error) => error.code(),
        }
    }
}

/// An instance with its policy set loaded.
struct Loaded {
    guest: World,
    set: ResourceAny,
    ids: Vec<String>,
}

/// The instances of one component that hold a set.
struct SetPool {
    version: Arc<Version<World>>,
    pool: Pool<Loaded>,
    ids: Vec<String>,
}

impl SetPool {
    /// Validates the policies in one instance, then loads them into a new pool.
    fn load(
        version: &Arc<Version<World>>,
        sources: &Arc<[Source]>,
        instances_max: NonZeroUsize,
    ) -> Result<Self, LoadError> {
        let mut first = instance(version, sources, true)?.map_err(LoadError::Problems)?;
        let ids = std::mem::take(&mut first.guest_mut().ids);
        let make = {
            let version = Arc::clone(version);
            let sources = Arc::clone(sources);
            move || instance(&version, &sources, false)?.map_err(|found| refusal(&version, &found))
        };
        let config = version.engine.config();
        let pool = Pool::with_size(
            config.instances.min(instances_max),
            &version.engine,
            &version.decider,
            config.policy,
            Some(first),
            Box::new(make),
        )?;
        let version = Arc::clone(version);
        Ok(Self { version, pool, ids })
    }

    fn evaluate(&self, subject: &Subject, queries: &[Query]) -> Result<Vec<Verdict>, Error> {
        let verdicts = self.pool.call(|store, loaded| {
            let guest: &authorization::Guest = interface(&loaded.guest)?;
            let sets = guest.policy_set();
            sets.call_evaluate(store, loaded.set, subject, queries)
        });
        self.one_per_query(verdicts, queries)
    }

    fn call_unbound<T: ComponentType + Lift + 'static>(
        &self,
        (interface, function): (&str, &str),
        subject: &Subject,
        queries: &[Query],
    ) -> Result<T, Error> {
        let interface = export_name("policy", interface);
        self.pool.call(|store, Loaded { guest, set, .. }| {
            let instance = guest.instance;
            let export = instance
                .get_export_index(&mut *store, None, &interface)
                .and_then(|at| instance.get_export_index(&mut *store, Some(&at), function))
                .ok_or_else(|| {
                    wasmtime::format_err!("the component does not export {interface}")
                })?;
            let function = instance.get_typed_func(&mut *store, export)?;
            let (result,) = function.call(store, (*set, subject, queries))?;
            Ok(result)
        })
    }

    /// Refuses a result of another length, in which one query could get the answer to another.
    fn one_per_query<T>(
        &self,
        results: Result<Vec<T>, Error>,
        queries: &[Query],
    ) -> Result<Vec<T>, Error> {
        let error = match results {
            Ok(results) if results.len() == queries.len() => return Ok(results),
            Ok(results) => Error::Contract {
                decider: self.version.decider.clone(),
                detail: format!("{} results for {} queries", results.len(), queries.len()),
            },
            Err(error) => error,
        };
        Err(self.version.blame(error))
    }
}

/// Creates an instance with the policies loaded, or returns their problems.
fn instance(
    version: &Version<World>,
    sources: &[Source],
    reads_ids: bool,
) -> Result<Result<PooledInstance<Loaded>, Vec<Problem>>, Error> {
    let limits = version.engine.config().policy_load;
    let instance = PooledInstance::load(&version.engine, &limits, |store| {
        let guest = version.instantiate(store)?;
        let sets = interface::<World, authorization::Guest>(&guest)?.policy_set();
        let set = match sets.call_load(&mut *store, sources)? {
            Ok(set) => set,
            Err(problems) => return Ok(Err(problems)),
        };
        let ids = reads_ids.then(|| sets.call_ids(store, set)).transpose()?;
        let ids = ids.unwrap_or_default();
        Ok(Ok(Loaded { guest, set, ids }))
    });
    let instance = instance.map_err(|error| failure(&version.decider, &limits, &error))?;
    Ok(instance.transpose())
}

fn refusal(version: &Version<World>, problems: &[Problem]) -> Error {
    let first = problems.first();
    let first = first.map(|problem| format!(": {}: {}", problem.source, problem.message));
    Error::Instance {
        decider: version.decider.clone(),
        detail: format!("it refuses valid policies{}", first.unwrap_or_default()),
    }
}

struct Set {
    sources: Arc<[Source]>,
    instances_max: NonZeroUsize,
    built_in: SetPool,
    replacement: ArcSwapOption<SetPool>,
}

impl Set {
    fn load_replacement(
        &self,
        replacement: Option<&Arc<Version<World>>>,
    ) -> Result<Option<Arc<SetPool>>, Error> {
        let Some(version) = replacement else {
            return Ok(None);
        };
        let error = match SetPool::load(version, &self.sources, self.instances_max) {
            Ok(pool) if pool.ids == self.built_in.ids => return Ok(Some(Arc::new(pool))),
            // Verdicts name policies by index, and the host reads their annotations by id.
            Ok(_) => Error::Contract {
                decider: version.decider.clone(),
                detail: "`policy-set.ids` differs from the ids of the policies".to_owned(),
            },
            Err(LoadError::Problems(problems)) => refusal(version, &problems),
            Err(LoadError::Engine(error)) => error,
        };
        Err(version.blame(error))
    }
}

impl Dependent<World> for Set {
    fn prepare(
        self: Arc<Self>,
        replacement: Option<&Arc<Version<World>>>,
    ) -> Result<Switch, Error> {
        let pool = self.load_replacement(replacement)?;
        Ok(Box::new(move || self.replacement.store(pool)))
    }
}

/// A validated policy set, local or remote. Cheap to clone.
#[derive(Clone)]
pub struct PolicySet {
    set: Arc<Set>,
    remote: Option<RemoteClient>,
}

impl PolicySet {
    pub(super) fn load(
        slot: &Slot<World>,
        sources: &[Source],
        instances_max: NonZeroUsize,
        remote: Option<RemoteClient>,
    ) -> Result<Self, LoadError> {
        let sources: Arc<[Source]> = sources.into();
        let set = slot.add_dependent(|built_in, replacement| {
            let set = Set {
                built_in: SetPool::load(built_in, &sources, instances_max)?,
                sources,
                instances_max,
                replacement: ArcSwapOption::empty(),
            };
            set.replacement.store(set.load_replacement(replacement)?);
            Ok::<Set, LoadError>(set)
        })?;
        Ok(Self { set, remote })
    }

    /// Returns the sorted ids of all policies. A verdict's `checked` holds indices into them.
    pub fn ids(&self) -> &[String] {
        &self.set.built_in.ids
    }

    /// Creates and drops an instance with these policies, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.set.built_in.pool.instantiate_and_drop()
    }

    /// Returns one verdict per query, in order. Callers must treat an error as a denial.
    pub fn evaluate(&self, subject: &Subject, queries: &[Query]) -> Result<Vec<Verdict>, Error> {
        match &self.remote {
            Some(client) if self.set.replacement.load().is_none() => {
                let built_in = &self.set.built_in;
                let slice =
                    |queries: &[Query]| built_in.call_unbound((SLICING, "slice"), subject, queries);
                policy_remote::evaluate(client, self.ids(), &slice, subject, queries)
            }
            _ => self.evaluate_locally(subject, queries),
        }
    }

    /// Like [`Self::evaluate`], but never in a remote decider.
    pub fn evaluate_locally(
        &self,
        subject: &Subject,
        queries: &[Query],
    ) -> Result<Vec<Verdict>, Error> {
        let replacement = self.set.replacement.load();
        let pool = replacement.as_deref().unwrap_or(&self.set.built_in);
        pool.evaluate(subject, queries)
    }

    /// Returns, for each query that no policy permits, the permits whose conditions a grant for it would
    /// lift, as indices into [`Self::ids`].
    pub fn conditional_permits(
        &self,
        subject: &Subject,
        queries: &[Query],
    ) -> Result<Vec<Vec<u32>>, Error> {
        let pool = &self.set.built_in;
        let permits = pool.call_unbound((CONDITIONS, "permits"), subject, queries);
        pool.one_per_query(permits, queries)
    }

    /// Returns, for each query, the paths of the arguments that can change its verdict.
    pub fn arguments_read(
        &self,
        subject: &Subject,
        queries: &[Query],
    ) -> Result<Vec<Vec<Vec<String>>>, Error> {
        let replacement = self.set.replacement.load();
        let replacement = replacement.as_deref();
        let pool = replacement
            .filter(|pool| pool.version.exports_unbound(ARGUMENTS))
            .unwrap_or(&self.set.built_in);
        let paths = pool.call_unbound((ARGUMENTS, "read"), subject, queries);
        pool.one_per_query(paths, queries)
    }
}
