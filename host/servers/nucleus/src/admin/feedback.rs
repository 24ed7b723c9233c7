//! Gives, lists and deletes routing feedback. The dispatcher has checked `teach`, and deleting
//! another caller's feedback needs `overrule`. Only `audit` shows another caller's question or
//! name. Agents that the caller may not see are never revealed.

use super::Admin;
use kgents_directory::successor;
use kgents_directory::{Agent, unknown};
use kgents_exchange::Interaction;
use kgents_learning::feedback::FeedbackList;
use kgents_learning::{FeedbackContext, FeedbackEntry};
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_routing::pipeline::NEEDED;
use kgents_types::{Failure, FeedbackDraft, Payload};
use std::sync::Arc;

impl Admin {
    pub(super) async fn give_feedback(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        draft: &FeedbackDraft,
    ) -> Result<Payload, Failure> {
        let named: Vec<&str> = [&draft.agent, &draft.should_be]
            .into_iter()
            .filter_map(Option::as_deref)
            .collect();
        for (name, is_visible) in named.iter().zip(self.are_visible(principal, &named)?) {
            if !is_visible {
                interaction.set_hidden(self.catalog.directory().agent(name).is_some());
                return Err(unknown(name));
            }
        }
        let draft = self.replace_deprecated(principal, draft.clone())?;
        // The audit target is the agent that the feedback concerns.
        if let Some(name) = draft.should_be.as_ref().or(draft.agent.as_ref()) {
            interaction.set_target(name);
        }
        self.intend(interaction).await?;
        let trainer = Arc::clone(&self.services.trainer);
        let event = interaction.context().event.clone();
        let principal = principal.svid().to_owned();
        let has_text = draft.text.is_some();
        let now_ms = self.clock.now_ms();
        let entry = blocking(move || {
            let context = FeedbackContext {
                id: &event,
                who: &principal,
                now_ms,
            };
            trainer.give(&context, draft)
        });
        let mut entry = entry.await?;
        // Anonymous callers count as one, so the remembered question can be another's.
        if !has_text && entry.who.is_empty() {
            entry = entry.redacted();
        }
        Ok(Payload::of(&entry))
    }

    /// Replaces a deprecated agent in `should_be` by its successor, if the caller may be routed there.
    fn replace_deprecated(
        &self,
        principal: &Principal,
        mut draft: FeedbackDraft,
    ) -> Result<FeedbackDraft, Failure> {
        let directory = self.catalog.directory();
        let deprecated = draft.should_be.as_deref();
        let deprecated = deprecated.and_then(|name| directory.agent(name));
        let Some(replacement) = deprecated.and_then(|deprecated| successor(&directory, deprecated))
        else {
            return Ok(draft);
        };
        let requests =
            NEEDED.map(|action| PolicyRequest::new(action, Resource::Agent(replacement)));
        let decisions = self.evaluate_all(principal, &requests)?;
        if decisions.len() == requests.len() && decisions.iter().all(|decision| decision.allowed) {
            draft.should_be = Some(replacement.name.clone());
        }
        Ok(draft)
    }

    pub(super) fn list_feedback(&self, principal: &Principal) -> Result<Payload, Failure> {
        let mut feedback = self.services.trainer.feedback();
        let mut visible = self.visible_feedback(principal, &feedback)?.into_iter();
        feedback.retain(|_| visible.next().unwrap_or(false));
        let count = feedback.len();
        if !self.may_read_others(principal)? {
            feedback.retain(|entry| entry.is_by(principal.svid()));
        }
        let withheld = feedback.len() < count;
        tracing::debug!(listed = feedback.len(), withheld, "listing feedback");
        Ok(Payload::of(&FeedbackList { feedback, withheld }))
    }

    fn may_read_others(&self, principal: &Principal) -> Result<bool, Failure> {
        let request = PolicyRequest::new(Action::Audit, Resource::Mesh);
        let decisions = self.evaluate_all(principal, &[request])?;
        Ok(decisions.first().is_some_and(|decision| decision.allowed))
    }

    pub(super) async fn undo_feedback(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        id: &str,
    ) -> Result<Payload, Failure> {
        let mut matching = self.services.trainer.feedback();
        matching.retain(|entry| entry.id == id);
        if self
            .visible_feedback(principal, &matching)?
            .contains(&false)
        {
            return Err(kgents_learning::feedback::none(id));
        }
        if matching.iter().any(|entry| entry.who != principal.svid()) {
            let policy_request = PolicyRequest::new(Action::Overrule, Resource::Mesh);
            self.authorize(interaction, principal, policy_request, "other callers")?;
        }
        let is_readable = matching.iter().all(|entry| entry.is_by(principal.svid()))
            || self.may_read_others(principal)?;
        self.intend(interaction).await?;
        // Nothing was authorized for an unknown ID, so do not pass it on.
        if matching.is_empty() {
            return Err(kgents_learning::feedback::none(id));
        }
        let trainer = Arc::clone(&self.services.trainer);
        let id = id.to_owned();
        let mut removed = blocking(move || trainer.undo(&id)).await?;
        if !is_readable {
            removed = removed.redacted();
        }
        Ok(Payload::of(&removed))
    }

    /// Returns, for each name, whether it is an agent that the caller may see.
    fn are_visible(&self, principal: &Principal, names: &[&str]) -> Result<Vec<bool>, Failure> {
        let directory = self.catalog.directory();
        let agents: Vec<Option<&Arc<Agent>>> =
            names.iter().map(|name| directory.agent(name)).collect();
        let requests: Vec<PolicyRequest<'_>> = agents
            .iter()
            .flatten()
            .map(|agent| PolicyRequest::new(Action::List, Resource::Agent(agent)))
            .collect();
        let mut decisions = self.evaluate_all(principal, &requests)?.into_iter();
        let is_visible = |agent: &Option<&Arc<Agent>>| {
            agent.is_some() && decisions.next().is_some_and(|judgement| judgement.allowed)
        };
        Ok(agents.iter().map(is_visible).collect())
    }

    /// Returns, for each feedback entry, whether the caller may see it. An entry is hidden only if it
    /// names an existing agent that is hidden from the caller.
    fn visible_feedback(
        &self,
        principal: &Principal,
        entry: &[FeedbackEntry],
    ) -> Result<Vec<bool>, Failure> {
        let directory = self.catalog.directory();
        let mut names: Vec<&str> = entry
            .iter()
            .flat_map(|entry| [&entry.agent, &entry.should_be])
            .filter_map(Option::as_deref)
            .filter(|name| directory.agent(name).is_some())
            .collect();
        names.sort_unstable();
        names.dedup();
        let visible = self.are_visible(principal, &names)?;
        let hidden = |name: &str| {
            let index = names.binary_search(&name).ok();
            index.and_then(|index| visible.get(index)) == Some(&false)
        };
        let is_shown = |entry: &FeedbackEntry| {
            let named = [&entry.agent, &entry.should_be];
            !named.into_iter().filter_map(Option::as_deref).any(hidden)
        };
        Ok(entry.iter().map(is_shown).collect())
    }
}
