//! The port to status, compliance, policy tools and proposals, and the two agents that use it.

use super::Admin;
use super::questions::Question;
use crate::builtin_agents::{Plan, failed, reply_message};
use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_engine::deciders::agents::{Inquiry, Unclear};
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_types::{AdminCall, Failure, FailureKind, Payload};
use std::sync::Arc;

/// Selects audit events.
pub struct EventQuery {
    /// Their target; any if `None`.
    pub target: Option<String>,
    /// Their outcome; any if `None`.
    pub outcome: Option<DecisionOutcome>,
    /// Their action types; any if empty.
    pub actions: &'static [&'static str],
}

/// Authorizes and performs the operations of [`kgents_types::AdminOperation`].
pub trait Governance: Send + Sync {
    /// Performs an operation and returns its JSON response.
    fn perform<'a>(
        self: Arc<Self>,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        call: &'a AdminCall,
    ) -> BoxFuture<'a, Result<Payload, Failure>>;

    /// Answers a question to n-gent or t-gent, as text and as data.
    fn answer<'a>(
        self: Arc<Self>,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        inquiry: Inquiry,
    ) -> BoxFuture<'a, Result<(String, serde_json::Value), Failure>>;

    /// Finds the latest events since the start of yesterday (UTC), oldest first. Without `audit`,
    /// a caller gets only its own.
    fn recent_events<'a>(
        self: Arc<Self>,
        principal: &'a Principal,
        query: EventQuery,
    ) -> BoxFuture<'a, Result<Vec<AgentAuditEvent>, Failure>>;
}

impl Admin {
    pub(super) fn governance(&self) -> Result<Arc<dyn Governance>, Failure> {
        let missing = || Failure::new(FailureKind::Unavailable, "governance is not available");
        self.services
            .extensions
            .governance
            .clone()
            .ok_or_else(missing)
    }

    pub(super) async fn inquire(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
    ) -> Result<Payload, Failure> {
        let Question {
            principal,
            agent,
            reply_to,
        } = question;
        let inquiry = self
            .services
            .builtin_agents
            .agents
            .inquire(agent, &reply_to.message.text)
            .map_err(|error| failed(&error))?;
        let answering = self.reconsider_inquiry(interaction, question, inquiry.as_ref());
        if let Some(reply) = Box::pin(answering).await? {
            return Ok(reply);
        }
        let Some(inquiry) = inquiry else {
            let directory = self.catalog.directory();
            let skills = directory
                .agent(agent)
                .into_iter()
                .flat_map(|agent| &agent.card.skills);
            let examples = skills
                .flat_map(|skill| skill.examples.iter().take(2).cloned())
                .collect();
            return Ok(Plan::Unclear(Unclear {
                message: "the question is unclear".to_owned(),
                examples,
            })
            .unclear(reply_to));
        };
        let (text, data) = self
            .governance()?
            .answer(interaction, principal, inquiry)
            .await?;
        Ok(reply_message(reply_to, &text, data))
    }
}
