//! Handle of the policy decider. Loading policies is expensive, so each policy set has its
//! own instance pool, which lives as long as a caller holds the set.
//!
//! Policies are always validated and indexed locally, so they load while a remote decider is down.
//! A remote decider only evaluates them.

use std::num::NonZeroUsize;
use std::sync::Arc;

use wasmtime::component::{ComponentType, Instance, InstancePre, Lift, ResourceAny};
use wasmtime::{Result as Outcome, Store};

use super::bindings::policy::{Policy as World, PolicyPre as WorldPre};
use super::bindings::policy_linter::LinterPre;
use super::bindings::policy_splitter::SplitterPre;
use super::bindings::policy_tools::{Tools, ToolsPre};
use super::policy::{Mesh, Problem, Query, Source, Statement, Subject, ToolRule, Verdict, Warning};
use super::policy_remote;
use super::remote::{Remote, RemoteClient};
use super::{bind_world, instance_error};
use crate::artifact::{Artifact, Origin, prepare};
use crate::config::CallLimits;
use crate::engine::Engine;
use crate::error::Error;
use crate::pool::{Pool, PooledInstance, failure};
use crate::store::StoreData;

/// Interfaces that take the resource of `authorization`, which generated bindings of another world
/// could not share.
const SLICING: &str = "kgents:policy/slicing@0.1.0";
const ARGUMENTS: &str = "kgents:policy/arguments@0.1.0";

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

/// Policy text could not be formatted.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum FormatError {
    /// The text cannot be parsed, or exceeds a limit.
    #[error("{message}")]
    Invalid {
        /// The decider's description of the problem.
        message: String,
    },
    /// The decider failed.
    #[error(transparent)]
    Engine(#[from] Error),
}

/// The policy decider, which loads policy sets.
#[derive(Clone)]
pub struct Policy {
    factory: Arc<Factory>,
    remote: Option<RemoteClient>,
}

struct Factory {
    engine: Engine,
    decider: String,
    origin: Origin,
    world: WorldPre<StoreData>,
}

/// An instance with its policy set loaded.
struct Loaded {
    instance: Instance,
    guest: World,
    set: ResourceAny,
}

/// The result of loading policies into one instance.
type LoadResult = Result<Loaded, Vec<Problem>>;

impl Policy {
    /// Loads the decider's code, without policies or instances.
    pub fn load_decider(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        let prepared = prepare(engine, artifact)?;
        let origin = prepared.origin;
        let (decider, world) = bind_world(prepared, WorldPre::new)?;
        Ok(Self {
            factory: Arc::new(Factory {
                engine: engine.clone(),
                decider,
                origin,
                world,
            }),
            remote: None,
        })
    }

    /// Makes the sets that it loads from now on evaluate their queries in a remote decider.
    #[must_use]
    pub fn with_remote(self, remote: Arc<dyn Remote>) -> Self {
        Self {
            remote: Some(RemoteClient::new("policy", remote)),
            ..self
        }
    }

    /// Returns the origin of the machine code that evaluates queries.
    pub fn origin(&self) -> Origin {
        match self.remote {
            Some(_) => Origin::Remote,
            None => self.factory.origin,
        }
    }

    /// Validates policies in one instance, then loads them into a new pool. Blocks until the pool
    /// is full.
    pub fn load(&self, sources: &[Source]) -> Result<PolicySet, LoadError> {
        self.load_limited(sources, NonZeroUsize::MAX)
    }

    /// Like [`Self::load`], with at most `instances_max` pooled instances.
    pub fn load_limited(
        &self,
        sources: &[Source],
        instances_max: NonZeroUsize,
    ) -> Result<PolicySet, LoadError> {
        let factory = &self.factory;
        let (first, ids) = factory.first_instance(sources)?;
        let make = {
            let factory = Arc::clone(factory);
            let sources = sources.to_vec();
            move || factory.next_instance(&sources)
        };
        let limits = factory.engine.config().policy;
        let pool = Pool::with_size(
            factory.engine.config().instances.min(instances_max),
            &factory.engine,
            &factory.decider,
            limits,
            Some(first),
            Box::new(make),
        )?;
        let remote = self.remote.clone();
        Ok(PolicySet { pool, ids, remote })
    }

    /// Returns the Cedar schema that policies are validated against, as text.
    pub fn schema(&self) -> Result<String, Error> {
        let factory = &self.factory;
        let limits = factory.limits();
        let mut text = String::new();
        PooledInstance::load(&factory.engine, &limits, |store| {
            let guest = factory.world.instantiate(&mut *store)?;
            let authorization = guest.kgents_policy_authorization();
            text = authorization.call_schema(store)?;
            Ok(())
        })
        .map_err(|error| failure(&factory.decider, &limits, &error))?;
        Ok(text)
    }

    /// Returns, for each name, the ids of the policies with that annotation.
    pub fn annotated(
        &self,
        sources: &[Source],
        names: &[String],
    ) -> Result<Vec<Vec<String>>, Error> {
        let sources = pairs(sources);
        self.with_tools(|tools, store| {
            tools
                .kgents_policy_tooling()
                .call_annotated(store, &sources, names)
        })
    }

    /// Describes the policies that read a call or have `@approval`.
    pub fn tool_rules(&self, sources: &[Source]) -> Result<Vec<ToolRule>, Error> {
        let sources = pairs(sources);
        self.with_tools(|tools, store| {
            tools
                .kgents_policy_tooling()
                .call_tool_rules(store, &sources)
        })
    }

    /// Formats Cedar text in the standard layout.
    pub fn format(&self, text: &str) -> Result<String, FormatError> {
        self.with_tools(|tools, store| tools.kgents_policy_tooling().call_format(store, text))?
            .map_err(|message| FormatError::Invalid { message })
    }

    /// Splits a valid set of files into its policies, in the order in which they are written.
    /// Parses the files, and blocks.
    pub fn split(&self, sources: &[Source]) -> Result<Vec<Statement>, LoadError> {
        let statements = self.in_new_instance(|component, store| {
            let splitter = SplitterPre::new(component)?.instantiate(&mut *store)?;
            splitter
                .kgents_policy_splitting()
                .call_split(store, &pairs(sources))
        })?;
        statements.map_err(|problems| {
            let problems = problems.into_iter().map(|problem| Problem {
                source: problem.source,
                policy: None,
                line: problem.line,
                message: problem.message,
                hint: None,
            });
            LoadError::Problems(problems.collect())
        })
    }

    /// Finds valid policies that do not do what they seem to say.
    pub fn lint(&self, sources: &[Source], mesh: &Mesh) -> Result<Vec<Warning>, Error> {
        self.in_new_instance(|component, store| {
            let linter = LinterPre::new(component)?.instantiate(&mut *store)?;
            linter
                .kgents_policy_linting()
                .call_lint(store, &pairs(sources), mesh)
        })
    }

    fn with_tools<T>(
        &self,
        call: impl FnOnce(&Tools, &mut Store<StoreData>) -> Outcome<T>,
    ) -> Result<T, Error> {
        self.in_new_instance(|component, store| {
            let tools = ToolsPre::new(component)?.instantiate(&mut *store)?;
            call(&tools, store)
        })
    }

    fn in_new_instance<T>(
        &self,
        call: impl FnOnce(InstancePre<StoreData>, &mut Store<StoreData>) -> Outcome<T>,
    ) -> Result<T, Error> {
        let factory = &self.factory;
        let limits = factory.limits();
        let mut result = None;
        let loaded = PooledInstance::load(&factory.engine, &limits, |store| {
            result = Some(call(factory.world.instance_pre().clone(), store)?);
            Ok(())
        });
        let result = loaded
            .and_then(|_| result.ok_or_else(|| wasmtime::Error::msg("the call gave no result")));
        result.map_err(|error| failure(&factory.decider, &limits, &error))
    }
}

fn pairs(sources: &[Source]) -> Vec<(String, String)> {
    let pair = |source: &Source| (source.name.clone(), source.text.clone());
    sources.iter().map(pair).collect()
}

impl Factory {
    fn limits(&self) -> CallLimits {
        self.engine.config().policy_load
    }

    fn instantiate_with_policies(
        &self,
        store: &mut Store<StoreData>,
        sources: &[Source],
    ) -> Outcome<LoadResult> {
        let instance = self.world.instance_pre().instantiate(&mut *store)?;
        let guest = World::new(&mut *store, &instance)?;
        let sets = guest.kgents_policy_authorization().policy_set();
        let loaded = sets.call_load(store, sources)?;
        Ok(loaded.map(|set| Loaded {
            instance,
            guest,
            set,
        }))
    }

    /// Creates the first instance, which validates the policies and reports their ids.
    fn first_instance(
        &self,
        sources: &[Source],
    ) -> Result<(PooledInstance<Loaded>, Arc<[String]>), LoadError> {
        let limits = self.limits();
        let mut ids = Vec::new();
        let mut problems = Vec::new();
        let instance = PooledInstance::load(&self.engine, &limits, |store| {
            match self.instantiate_with_policies(store, sources)? {
                Ok(loaded) => {
                    let sets = loaded.guest.kgents_policy_authorization().policy_set();
                    ids = sets.call_ids(store, loaded.set)?;
                    Ok(Some(loaded))
                }
                Err(found) => {
                    problems = found;
                    Ok(None)
                }
            }
        })
        .map_err(|error| failure(&self.decider, &limits, &error))?;
        match instance.filter() {
            Some(instance) => Ok((instance, ids.into())),
            None => Err(LoadError::Problems(problems)),
        }
    }

    /// Creates another instance from policies that were already validated.
    fn next_instance(&self, sources: &[Source]) -> Result<PooledInstance<Loaded>, Error> {
        let limits = self.limits();
        PooledInstance::load(&self.engine, &limits, |store| {
            self.instantiate_with_policies(store, sources)?
                .map_err(|problems| {
                    let count = problems.len();
                    wasmtime::Error::msg(format!(
                        "policies that were valid in one instance have {count} problems in another"
                    ))
                })
        })
        .map_err(|error| match failure(&self.decider, &limits, &error) {
            Error::Trapped { .. } => instance_error(&self.decider, &error),
            other => other,
        })
    }
}

/// A validated policy set, local or remote. Cheap to clone.
#[derive(Clone)]
pub struct PolicySet {
    pool: Pool<Loaded>,
    ids: Arc<[String]>,
    remote: Option<RemoteClient>,
}

impl PolicySet {
    /// Returns the sorted ids of all policies. A verdict's `checked` holds indices into them.
    pub fn ids(&self) -> &[String] {
        &self.ids
    }

    /// Creates and drops an instance with these policies, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.pool.instantiate_and_drop()
    }

    /// Returns one verdict per query, in order. Callers must treat an error as a denial.
    pub fn evaluate(&self, subject: &Subject, queries: &[Query]) -> Result<Vec<Verdict>, Error> {
        match &self.remote {
            Some(client) => {
                let slice = |queries: &[Query]| self.slice(subject, queries);
                policy_remote::evaluate(client, &self.ids, &slice, subject, queries)
            }
            None => self.evaluate_locally(subject, queries),
        }
    }

    /// Like [`Self::evaluate`], but never in a remote decider.
    pub fn evaluate_locally(
        &self,
        subject: &Subject,
        queries: &[Query],
    ) -> Result<Vec<Verdict>, Error> {
        self.pool.call(|store, loaded| {
            loaded
                .guest
                .kgents_policy_authorization()
                .policy_set()
                .call_evaluate(store, loaded.set, subject, queries)
        })
    }

    /// Returns, for each query, the paths of the arguments that can change its verdict.
    pub fn arguments_read(
        &self,
        subject: &Subject,
        queries: &[Query],
    ) -> Result<Vec<Vec<Vec<String>>>, Error> {
        self.call_with_set((ARGUMENTS, "read"), subject, queries)
    }

    /// Returns the policies whose scope matches one of the queries.
    fn slice(&self, subject: &Subject, queries: &[Query]) -> Result<Vec<Source>, Error> {
        self.call_with_set((SLICING, "slice"), subject, queries)
    }

    fn call_with_set<T: ComponentType + Lift + 'static>(
        &self,
        (interface, function): (&str, &str),
        subject: &Subject,
        queries: &[Query],
    ) -> Result<T, Error> {
        self.pool.call(|store, Loaded { instance, set, .. }| {
            let export = instance
                .get_export_index(&mut *store, None, interface)
                .and_then(|at| instance.get_export_index(&mut *store, Some(&at), function))
                .ok_or_else(|| {
                    wasmtime::format_err!("the component does not export {interface}")
                })?;
            let function = instance.get_typed_func(&mut *store, export)?;
            let (result,) = function.call(store, (*set, subject, queries))?;
            Ok(result)
        })
    }
}
