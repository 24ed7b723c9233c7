//! Gives, lists and deletes routing feedback. This needs the `teach` action, and deleting
//! another caller's feedback needs `overrule`. Agents that the caller may not see are never
//! revealed.

use super::Admin;
use kgents_directory::successor;
use kgents_directory::{Agent, unknown};
use kgents_exchange::exchange::Interaction;
use kgents_exchange::exchange::blocking;
use kgents_exchange::ports::{Action, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_learning::learning::feedback::FeedbackList;
use kgents_learning::learning::{FeedbackContext, Given};
use kgents_routing::routing::NEEDED;
use kgents_types::{Failure, FeedbackDraft, Payload};
use std::sync::Arc;

impl Admin {
    pub(super) async fn give_feedback(
        &self,
        it: &mut Interaction,
        who: &Principal,
        draft: &FeedbackDraft,
    ) -> Result<Payload, Failure> {
        self.may_teach(it, who)?;
        let named: Vec<&str> = [&draft.agent, &draft.should_be]
            .into_iter()
            .filter_map(Option::as_deref)
            .collect();
        for (name, is_visible) in named.iter().zip(self.are_visible(who, &named)?) {
            if !is_visible {
                it.hidden = self.evidence.directory().agent(name).is_some();
                return Err(unknown(name));
            }
        }
        let draft = self.succeeded(who, draft.clone())?;
        // What the trail calls its target is whom it is about.
        if let Some(name) = draft.should_be.as_ref().or(draft.agent.as_ref()) {
            it.target.clone_from(name);
        }
        self.intend(it).await?;
        let trainer = Arc::clone(&self.services.trainer);
        let (event, who) = (it.event.clone(), who.svid().to_owned());
        let now_ms = self.clock.now_ms();
        let given = blocking(move || {
            let saying = FeedbackContext {
                id: &event,
                who: &who,
                now_ms,
            };
            trainer.give(&saying, draft)
        });
        Ok(Payload::of(&given.await?))
    }

    /// What should have been a deprecated agent's is its successor's, who answers in its
    /// place, if the caller may be led there.
    fn succeeded(
        &self,
        who: &Principal,
        mut draft: FeedbackDraft,
    ) -> Result<FeedbackDraft, Failure> {
        let directory = self.evidence.directory();
        let old = draft.should_be.as_deref();
        let old = old.and_then(|name| directory.agent(name));
        let Some(heir) = old.and_then(|old| successor(&directory, old)) else {
            return Ok(draft);
        };
        let asks = NEEDED.map(|action| PolicyRequest::new(action, Resource::Agent(heir)));
        let judged = self.evaluate_all(who, &asks)?;
        if judged.len() == asks.len() && judged.iter().all(|one| one.allowed) {
            draft.should_be = Some(heir.name.clone());
        }
        Ok(draft)
    }

    pub(super) fn list_feedback(
        &self,
        it: &mut Interaction,
        who: &Principal,
    ) -> Result<Payload, Failure> {
        self.may_teach(it, who)?;
        let mut feedback = self.services.trainer.feedback();
        let mut visible = self.are_known(who, &feedback)?.into_iter();
        feedback.retain(|_| visible.next().unwrap_or(false));
        Ok(Payload::of(&FeedbackList { feedback }))
    }

    pub(super) async fn undo_feedback(
        &self,
        it: &mut Interaction,
        who: &Principal,
        id: &str,
    ) -> Result<Payload, Failure> {
        self.may_teach(it, who)?;
        let mut known = self.services.trainer.feedback();
        known.retain(|given| given.id == id);
        if self.are_known(who, &known)?.contains(&false) {
            return Err(kgents_learning::learning::feedback::none(id));
        }
        if known.iter().any(|given| given.who != who.svid()) {
            let ask = PolicyRequest::new(Action::Overrule, Resource::Mesh);
            self.authorize(it, who, ask, "other callers")?;
        }
        self.intend(it).await?;
        // Nobody was asked about what does not hold, so it cannot be taken back.
        if known.is_empty() {
            return Err(kgents_learning::learning::feedback::none(id));
        }
        let (trainer, id) = (Arc::clone(&self.services.trainer), id.to_owned());
        let gone = blocking(move || trainer.undo(&id)).await?;
        Ok(Payload::of(&gone))
    }

    fn may_teach(&self, it: &mut Interaction, who: &Principal) -> Result<(), Failure> {
        self.authorize(
            it,
            who,
            PolicyRequest::new(Action::Teach, Resource::Mesh),
            "the mesh",
        )
    }

    /// Which of these names are agents that the caller may see.
    fn are_visible(&self, who: &Principal, names: &[&str]) -> Result<Vec<bool>, Failure> {
        let directory = self.evidence.directory();
        let agents: Vec<Option<&Arc<Agent>>> =
            names.iter().map(|name| directory.agent(name)).collect();
        let asks: Vec<PolicyRequest<'_>> = agents
            .iter()
            .flatten()
            .map(|agent| PolicyRequest::new(Action::List, Resource::Agent(agent)))
            .collect();
        let mut judged = self.evaluate_all(who, &asks)?.into_iter();
        let is_visible = |agent: &Option<&Arc<Agent>>| {
            agent.is_some() && judged.next().is_some_and(|judgement| judgement.allowed)
        };
        Ok(agents.iter().map(is_visible).collect())
    }

    /// Which feedback is about agents that the caller may see, or that are gone:
    /// then it is the caller's own or nobody's to hide.
    fn are_known(&self, who: &Principal, given: &[Given]) -> Result<Vec<bool>, Failure> {
        let directory = self.evidence.directory();
        let mut names: Vec<&str> = given
            .iter()
            .flat_map(|given| [&given.agent, &given.should_be])
            .filter_map(Option::as_deref)
            .filter(|name| directory.agent(name).is_some())
            .collect();
        names.sort_unstable();
        names.dedup();
        let visible = self.are_visible(who, &names)?;
        let hidden = |name: &str| {
            let place = names.binary_search(&name).ok();
            place.and_then(|place| visible.get(place)) == Some(&false)
        };
        let is_known = |given: &Given| {
            let named = [&given.agent, &given.should_be];
            !named.into_iter().filter_map(Option::as_deref).any(hidden)
        };
        Ok(given.iter().map(is_known).collect())
    }
}
