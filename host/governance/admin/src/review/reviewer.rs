//! Implements `World` for proposals: the common checks, the risk assessment and the audit events.

use std::sync::Arc;

use crate::context::AdminEvent;
use crate::review::error::Error;
use futures_util::future::BoxFuture;
use kgents_engine::deciders::agents::Change;
use kgents_proposals::{
    Check, Effect, Kind, Phase, Proposal, Review, Risk, Target, Term, World, WorldError, WriteError,
};
use kgents_types::audit::{ActionType, Method};
use kgents_types::{Failure, error_chain};

use crate::review::Handles;
use crate::review::cluster::Cluster;
use crate::review::{effect, folder};

pub(crate) struct Reviewer {
    pub handles: Arc<Handles>,
    /// Set in Kubernetes, where all targets are resources.
    pub cluster: Option<Arc<Cluster>>,
}

impl Reviewer {
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Handles) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let handles = Arc::clone(&self.handles);
        tokio::task::spawn_blocking(move || work(&handles))
            .await
            .map_err(Error::Task)
    }

    /// Runs the folder or Kubernetes checks, and then determines the change's effect.
    async fn checked(&self, proposal: &Proposal) -> Result<Review, Error> {
        let in_cluster = match &self.cluster {
            Some(cluster) => Some(cluster.review(proposal).await?),
            None => None,
        };
        let proposal = proposal.clone();
        self.blocking(move |handles| {
            let mut review = in_cluster.map_or_else(|| folder::review(handles, &proposal), Ok)?;
            if review.checks.iter().all(|check| check.passed) {
                let verdict = effect::judge(handles, &proposal, &review);
                review.effect.is_harmless = verdict.as_ref().is_ok_and(|found| found.is_harmless);
                let detail = verdict.map(|found| found.detail);
                review
                    .checks
                    .push(crate::review::checks::check("effect", detail));
            }
            Ok(review)
        })
        .await?
    }
}

impl World for Reviewer {
    fn review<'a>(&'a self, proposal: &'a Proposal) -> BoxFuture<'a, Review> {
        Box::pin(async move {
            self.checked(proposal).await.unwrap_or_else(|error| Review {
                effect: Effect::default(),
                before: None,
                after: None,
                checks: vec![Check {
                    name: "target".to_owned(),
                    passed: false,
                    detail: error_chain(&error),
                }],
            })
        })
    }

    fn assess(
        &self,
        proposal: &Proposal,
        effect: Effect,
        lines: u32,
        others_ms: Vec<u64>,
    ) -> Result<Risk, WorldError> {
        let kind = proposal.target.kind;
        let is_deleted = proposal.after.is_none();
        let card = proposal
            .content
            .as_deref()
            .filter(|_| kind == Kind::AgentCard)
            .and_then(|text| crate::review::checks::card(text).ok());
        let change_type = match kind {
            Kind::AgentCard if is_deleted => "AGENT_DELETE",
            Kind::AgentCard if card.as_ref().is_some_and(|card| card.program.is_some()) => {
                "RISK_OVERRIDE"
            }
            Kind::AgentCard
                if card
                    .as_ref()
                    .is_some_and(|card| !card.credentials.is_empty()) =>
            {
                "CONFIG_SECRET"
            }
            Kind::AgentCard if proposal.before.is_none() => "AGENT_DEPLOY",
            Kind::AgentCard | Kind::Image => "AGENT_UPGRADE",
            Kind::Policy => "POLICY_UPDATE",
            Kind::Reflex if is_deleted => "CODE_DELETE",
            Kind::Reflex => "CODE_FEATURE",
            Kind::Budget => "CONFIG_UPDATE",
            Kind::RoutingExamples => "CODE_PATCH",
            // With no pods, the agent is gone.
            Kind::Scale if proposal.after.as_deref().map(str::trim) == Some("0") => "AGENT_DELETE",
            Kind::Scale => "AGENT_SCALE",
        };
        let widens = !effect.is_harmless;
        let change = Change {
            change_type: change_type.to_owned(),
            lines,
            files: 1 + u32::from(proposal.tests.is_some()),
            tests: effect.tests,
            others_ms,
            widens,
        };
        let found = self.handles.risk_decider.assess(&change)?;
        let terms = found
            .terms
            .into_iter()
            .map(|term| Term {
                name: term.name,
                value: term.value,
                reason: term.reason,
            })
            .collect();
        tracing::debug!(
            proposal = proposal.id,
            change_type,
            risk = found.risk,
            approvals = found.approvals,
            widens,
            "assessed a proposal"
        );
        Ok(Risk {
            score: found.risk,
            level: found.level,
            terms,
            widens_rights: widens,
            approvals: found.approvals,
            needs_person: found.needs_person,
        })
    }

    fn write<'a>(
        &'a self,
        target: &'a Target,
        from: Option<&'a str>,
        to: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        Box::pin(async move {
            if let Some(cluster) = &self.cluster {
                return cluster.write(target, from, to).await;
            }
            let target = target.clone();
            let from = from.map(str::to_owned);
            let to = to.map(str::to_owned);
            self.blocking(move |handles| {
                folder::write(handles, &target, from.as_deref(), to.as_deref())
            })
            .await?
        })
    }

    fn verify<'a>(&'a self, proposal: &'a Proposal) -> BoxFuture<'a, Result<(), WorldError>> {
        Box::pin(async move {
            if let Some(cluster) = &self.cluster {
                return Ok(cluster.verify(proposal).await?);
            }
            let target = proposal.target.clone();
            self.blocking(move |handles| folder::verify(handles, &target))
                .await??;
            match (proposal.target.kind, &proposal.after) {
                (Kind::AgentCard, Some(_)) => Ok(crate::review::checks::until_healthy(
                    &self.handles,
                    &proposal.target.name,
                )
                .await?),
                _ => Ok(()),
            }
        })
    }

    fn restored(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.cluster.is_none()
                && let Err(error) = self.blocking(folder::reload).await
            {
                tracing::error!(%error, "cannot reload the mesh folder after a rollback");
            }
        })
    }

    fn record<'a>(
        &'a self,
        proposal: &'a Proposal,
        by: Option<&'a str>,
    ) -> BoxFuture<'a, Result<String, Failure>> {
        Box::pin(async move {
            let is_approval =
                by.is_some() && matches!(proposal.phase, Phase::Reviewing | Phase::Approved);
            let operation = format!(
                "{} {:?}{}",
                proposal.id,
                proposal.phase,
                if is_approval {
                    " after an approval"
                } else {
                    ""
                }
            );
            self.handles
                .context
                .record(AdminEvent {
                    method: Method::Proposal,
                    kind: ActionType::Proposal,
                    actor: by,
                    target: &proposal.target.to_string(),
                    operation: &operation,
                })
                .await
        })
    }

    fn now_ms(&self) -> u64 {
        self.handles.context.now_ms()
    }
}
