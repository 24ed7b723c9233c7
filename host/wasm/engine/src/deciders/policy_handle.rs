//! Handle of the policy decider, which loads policy sets and inspects policy text. A replacement
//! only evaluates sets, so the other functions are always those of the built-in decider.

use std::num::NonZeroUsize;
use std::sync::Arc;

use super::bindings::policy::exports::kgents::policy::authorization;
use super::bindings::policy_linter::exports::kgents::policy::linting;
use super::bindings::policy_splitter::exports::kgents::policy::splitting;
use super::bindings::policy_tools::exports::kgents::policy::tooling;
use super::policy::{Mesh, Problem, Source, Statement, ToolRule, Warning};
use super::policy_set::{LoadError, PolicySet, World};
use super::remote::{Remote, RemoteClient};
use super::replacement::Replaceable;
use super::slot::{Instances, Slot};
use crate::artifact::{Artifact, Origin};
use crate::engine::Engine;
use crate::error::Error;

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
    slot: Arc<Slot<World>>,
    remote: Option<RemoteClient>,
}

impl Policy {
    /// Loads the decider's code, without policies or instances.
    pub fn load_decider(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        let instances = Instances::OnePerCall(engine.config().policy_load);
        let slot = Slot::load(engine, artifact, instances)?;
        Ok(Self { slot, remote: None })
    }

    /// Makes the sets that it loads from now on evaluate their queries in a remote decider.
    #[must_use]
    pub fn with_remote(self, remote: Arc<dyn Remote>) -> Self {
        Self {
            remote: Some(RemoteClient::new("policy", remote)),
            ..self
        }
    }

    /// Returns the decider, to replace it or to read its digest.
    pub fn replaceable(&self) -> &dyn Replaceable {
        &*self.slot
    }

    /// Returns the origin of the machine code that evaluates queries.
    pub fn origin(&self) -> Origin {
        match self.remote {
            Some(_) if !self.slot.is_replaced() => Origin::Remote,
            _ => self.slot.origin(),
        }
    }

    /// Validates policies in one instance, then loads them into a new pool. Blocks.
    pub fn load(&self, sources: &[Source]) -> Result<PolicySet, LoadError> {
        self.load_limited(sources, NonZeroUsize::MAX)
    }

    /// Like [`Self::load`], with at most `instances_max` pooled instances.
    pub fn load_limited(
        &self,
        sources: &[Source],
        instances_max: NonZeroUsize,
    ) -> Result<PolicySet, LoadError> {
        PolicySet::load(&self.slot, sources, instances_max, self.remote.clone())
    }

    /// Returns the Cedar schema that policies are validated against, as text.
    pub fn schema(&self) -> Result<String, Error> {
        self.slot
            .call_built_in(|guest: &authorization::Guest, store| guest.call_schema(store))
    }

    /// Returns, for each name, the ids of the policies with that annotation.
    pub fn annotated(
        &self,
        sources: &[Source],
        names: &[String],
    ) -> Result<Vec<Vec<String>>, Error> {
        self.slot.call_built_in(|guest: &tooling::Guest, store| {
            guest.call_annotated(store, &pairs(sources), names)
        })
    }

    /// Describes the policies that read a call or have `@approval`.
    pub fn tool_rules(&self, sources: &[Source]) -> Result<Vec<ToolRule>, Error> {
        self.slot.call_built_in(|guest: &tooling::Guest, store| {
            guest.call_tool_rules(store, &pairs(sources))
        })
    }

    /// Formats Cedar text in the standard layout.
    pub fn format(&self, text: &str) -> Result<String, FormatError> {
        self.slot
            .call_built_in(|guest: &tooling::Guest, store| guest.call_format(store, text))?
            .map_err(|message| FormatError::Invalid { message })
    }

    /// Splits a valid set of files into its policies, in the order in which they are written.
    /// Parses the files, and blocks.
    pub fn split(&self, sources: &[Source]) -> Result<Vec<Statement>, LoadError> {
        let statements = self.slot.call_built_in(|guest: &splitting::Guest, store| {
            guest.call_split(store, &pairs(sources))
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
        self.slot.call_built_in(|guest: &linting::Guest, store| {
            guest.call_lint(store, &pairs(sources), mesh)
        })
    }
}

fn pairs(sources: &[Source]) -> Vec<(String, String)> {
    let pair = |source: &Source| (source.name.clone(), source.text.clone());
    sources.iter().map(pair).collect()
}
