//! The port to status, compliance, policy tools and proposals, and the two agents that use it.

use super::Admin;
use crate::builtin_agents::{Address, Plan, failed, say};
use futures_util::future::BoxFuture;
use kgents_engine::deciders::agents::{Inquiry, Unclear};
use kgents_exchange::exchange::Interaction;
use kgents_exchange::principal::Principal;
use kgents_types::{AdminCall, Failure, FailureKind, Payload};
use std::sync::Arc;

/// Authorizes and performs the operations of [`kgents_types::AdminOperation`].
pub trait Governance: Send + Sync {
    /// Performs one.
    fn perform<'a>(
        self: Arc<Self>,
        it: &'a mut Interaction,
        who: &'a Principal,
        call: &'a AdminCall,
    ) -> BoxFuture<'a, Result<Payload, Failure>>;

    /// Answers a question to n-gent or t-gent, as text and as data.
    fn answer<'a>(
        self: Arc<Self>,
        it: &'a mut Interaction,
        who: &'a Principal,
        inquiry: Inquiry,
    ) -> BoxFuture<'a, Result<(String, serde_json::Value), Failure>>;
}

impl Admin {
    pub(super) fn governance(&self) -> Result<Arc<dyn Governance>, Failure> {
        let starting = || Failure::new(FailureKind::Unavailable, "the mesh is still starting");
        self.services.governance.get().cloned().ok_or_else(starting)
    }

    pub(super) async fn inquire(
        &self,
        it: &mut Interaction,
        who: &Principal,
        agent: &str,
        to: Address<'_>,
    ) -> Result<Payload, Failure> {
        let inquiry = self
            .services
            .own
            .agents
            .inquire(agent, &to.message.text)
            .map_err(|error| failed(&error))?;
        let Some(inquiry) = inquiry else {
            let directory = self.evidence.directory();
            let skills = directory
                .agent(agent)
                .into_iter()
                .flat_map(|agent| &agent.card.skills);
            let examples = skills.flat_map(|skill| skill.examples.clone()).collect();
            return Ok(Plan::Unclear(Unclear {
                message: "the question is unclear".to_owned(),
                examples,
            })
            .unclear(to));
        };
        let (text, data) = self.governance()?.answer(it, who, inquiry).await?;
        Ok(say(to, &text, data))
    }
}
