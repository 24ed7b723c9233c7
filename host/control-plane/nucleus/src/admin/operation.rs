//! Dispatches admin operations, and implements those on cards, routing without a call, the
//! agent list and pheromones.

use super::Admin;
use super::Services;
use super::views::AgentList;
use crate::admin::openapi;
use kgents_a2a::Address;
use kgents_directory::Agent;
use kgents_directory::SignatureStatus;
use kgents_engine::reflexes::kubernetes;
use kgents_exchange::exchange::Interaction;
use kgents_exchange::exchange::blocking;
use kgents_exchange::exchange::rule;
use kgents_exchange::exchange::{Done, bug};
use kgents_exchange::ports::Route;
use kgents_exchange::ports::RouteRequest;
use kgents_exchange::ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_exchange::principal::{Principal, PrincipalKind};
use kgents_types::{
    AdminCall, AdminOperation, Call, Failure, FailureKind, Operation, Payload, PheromoneDraft,
    RouteCall, SenseFilter, Target,
};
use std::sync::Arc;

/// What the mesh's own card says of it.
const MESH_DESCRIPTION: &str =
    "An agent mesh: ask in plain language, and the agent that fits answers.";

/// The resource of policies that stands for every type of pheromone.
const EVERY_KIND: &str = "*";

/// The mesh's own card, unsigned.
pub(super) fn mesh_card(base_url: &Address) -> Payload {
    let version = env!("CARGO_PKG_VERSION");
    kgents_a2a::mesh_card(base_url.clone(), "kgents", MESH_DESCRIPTION, version)
}

impl Services {
    /// What everybody may read, and what is no interaction: the mesh's own card, the keys
    /// with which it signs, and the description of its REST.
    pub(super) fn public_document(&self, call: &Call, base_url: &Address) -> Option<Payload> {
        match (&call.target, &call.operation) {
            (Target::Mesh, Operation::Card) => Some(self.cards.served(
                mesh_card(base_url),
                &SignatureStatus::Own,
                base_url,
            )),
            (Target::Mesh, Operation::CardKeys) => Some(self.cards.key_set()),
            (Target::Mesh, Operation::NotificationKeys) => Some(self.push.key_set()),
            (Target::Mesh, Operation::SvidKeys) => self.identity.key_set(),
            (Target::Mesh, Operation::OpenApi) => Some(openapi::served()),
            _ => None,
        }
    }
}

impl Admin {
    pub(super) async fn operation(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        base_url: &Address,
    ) -> Result<Done, Failure> {
        let payload = match &call.operation {
            Operation::Card => self.card(it, who, &call.target, base_url)?,
            Operation::OriginalCard => self.original_card(it, who, &call.target)?,
            Operation::Route(asked) => self.decide(it, who, call, asked).await?,
            Operation::ListAgents => self.list(it, who)?,
            Operation::DescribeAgent => self.describe(it, who, &call.target)?,
            Operation::RegisterAgent(registration) => self.register(it, who, registration).await?,
            Operation::RemoveAgent => self.remove(it, who, &call.target).await?,
            Operation::Emit(draft) => self.emit(it, who, draft).await?,
            Operation::Sense(filter) => self.sense(it, who, filter)?,
            Operation::GiveFeedback(draft) => self.give_feedback(it, who, draft).await?,
            Operation::ListFeedback => self.list_feedback(it, who)?,
            Operation::UndoFeedback { id } => self.undo_feedback(it, who, id).await?,
            Operation::ExtendedCard => self.extended_card(it, who, call, base_url).await?,
            Operation::Admin(call) => self.governance()?.perform(it, who, call).await?,
            Operation::Rights => self.rights(it, who)?,
            Operation::ListReflexes => self.observe(it, who, None)?,
            Operation::DescribeReflex { name } => self.observe(it, who, Some(name))?,
            Operation::ForgetReflex { name } => self.forget_reflex(it, who, name).await?,
            Operation::SendMessage(message) | Operation::StreamMessage(message) => {
                let config = message.push.as_ref().ok_or_else(bug)?;
                return self
                    .message_with_push(it, who, call, (message, config))
                    .await;
            }
            Operation::PushConfig(push) => return self.push_config(it, who, call, push).await,
            Operation::Notify(notice) => return self.notice(it, who, notice),
            Operation::GetTask(_)
            | Operation::CancelTask(_)
            | Operation::SubscribeToTask(_)
            | Operation::ListTasks(_)
            | Operation::Mcp(_)
            | Operation::Infer(_)
            | Operation::CardKeys
            | Operation::NotificationKeys
            | Operation::SvidKeys
            | Operation::OpenApi => return Err(bug()),
        };
        Ok(Done::Once(payload))
    }

    async fn emit(
        &self,
        it: &mut Interaction,
        who: &Principal,
        draft: &PheromoneDraft,
    ) -> Result<Payload, Failure> {
        if who.kind() == PrincipalKind::Reflex && draft.kind == kubernetes::PROPOSE {
            let call = AdminCall::new(AdminOperation::CreateProposal, draft.payload.clone());
            it.kind = call.operation.route().kind;
            return self.governance()?.perform(it, who, &call).await;
        }
        let payload = draft.payload.as_ref().map(|payload| &**payload.as_bytes());
        if who.kind() == PrincipalKind::Reflex
            && let Some(operation) =
                kubernetes::Operation::decode(&draft.kind, payload.unwrap_or_default())
        {
            let operation = operation
                .map_err(|why| Failure::new(kgents_types::FailureKind::InvalidParams, why))?;
            let agent = draft.target.as_deref().unwrap_or_default();
            return self.act_in_kubernetes(it, who, agent, &operation).await;
        }
        let ask = PolicyRequest::emit(&draft.kind, draft.target.as_deref(), draft.intensity);
        self.authorize(it, who, ask, &draft.kind)?;
        self.intend(it).await?;
        let (signals, draft) = (Arc::clone(&self.services.pheromones), draft.clone());
        let (source, now) = (who.name().to_owned(), self.clock.now_ms());
        let origin = kgents_pheromone_store::Origin {
            caller: who.svid().to_owned(),
            subject: it.processing.subject.clone(),
        };
        let cause = (it.lineage.clone(), Some(origin));
        blocking(move || signals.emit(&source, &draft, cause, now)).await
    }

    /// Of one type, if the caller may sense it; else of all types, those that
    /// the caller may.
    fn sense(
        &self,
        it: &mut Interaction,
        who: &Principal,
        filter: &SenseFilter,
    ) -> Result<Payload, Failure> {
        let now = self.clock.now_ms();
        if let Some(kind) = &filter.kind {
            let ask = PolicyRequest::new(Action::Sense, Resource::Pheromone(kind));
            self.authorize(it, who, ask, kind)?;
            return self.services.pheromones.sense(filter, &[], now);
        }
        let kinds = self.services.pheromones.kinds();
        let asks: Vec<PolicyRequest<'_>> = kinds
            .iter()
            .map(|kind| PolicyRequest::new(Action::Sense, Resource::Pheromone(kind)))
            .collect();
        let judged = self.evaluate_all(who, &asks)?;
        let forbidden: Vec<&str> = kinds
            .iter()
            .zip(&judged)
            .filter(|(_, judgement)| !judgement.allowed)
            .map(|(kind, _)| kind.as_str())
            .collect();
        if forbidden.len() == kinds.len() {
            // Nothing is in the air that they may sense: may they at all?
            let ask = PolicyRequest::new(Action::Sense, Resource::Pheromone(EVERY_KIND));
            self.authorize(it, who, ask, EVERY_KIND)?;
        } else {
            it.judgement = judged.iter().find(|judgement| judgement.allowed).cloned();
        }
        self.services.pheromones.sense(filter, &forbidden, now)
    }

    fn card(
        &self,
        it: &mut Interaction,
        who: &Principal,
        target: &Target,
        base_url: &Address,
    ) -> Result<Payload, Failure> {
        let agent = self.visible(it, who, target)?;
        let card = agent.card.rewrite(base_url.of_agent(&agent.name));
        Ok(self.services.cards.served(card, &agent.standing, base_url))
    }

    /// The card as the agent gave it, with the signatures that it has.
    fn original_card(
        &self,
        it: &mut Interaction,
        who: &Principal,
        target: &Target,
    ) -> Result<Payload, Failure> {
        let agent = self.visible(it, who, target)?;
        let original = agent.card.original().filter(|_| !agent.is_builtin());
        // The mesh made a server's card, with the URL that the operator gave.
        let url = agent.card.interface().filter(|_| agent.card.is_server());
        let masked = |card: &Payload| {
            let url = Payload::of(&super::views::masked(&url?.url));
            let interface = card
                .member("supportedInterfaces")?
                .elements()
                .first()?
                .amended(&[("url", Some(url))]);
            Some(card.amended(&[("supportedInterfaces", Some(Payload::of(&[interface])))]))
        };
        original
            .map(|card| masked(card).unwrap_or_else(|| card.clone()))
            .ok_or_else(|| {
                let message = format!(
                    "`{}` has no original card, only the one that the mesh serves",
                    agent.name
                );
                Failure::new(FailureKind::UnknownMethod, message)
            })
    }

    async fn decide(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        asked: &RouteCall,
    ) -> Result<Payload, Failure> {
        let led = self.run_pre_route_rules(it, who, call)?;
        self.authorize(
            it,
            who,
            PolicyRequest::new(Action::Ask, Resource::Mesh),
            "the mesh",
        )?;
        let asking = RouteRequest {
            text: &asked.text,
            context: asked.context_id.as_deref(),
            rule: led.as_ref().map(rule),
            explain: asked.explain,
            event: &it.event,
            without: None,
        };
        let began = tokio::time::Instant::now();
        let routed = Arc::clone(&self.services.routing)
            .resolve(who, &asking)
            .await?;
        it.end_routing(began);
        self.decided(it, who, &asked.text, &Route::from(routed.clone()));
        // Where nobody was found, what let the caller ask is what decided.
        if let Some(agent) = &routed.decision.agent {
            it.judgement = Some(routed.judgement.clone());
            it.target.clone_from(agent);
            self.run_post_route_rules(it, who, call, agent).await?;
        }
        Ok(Payload::of(&routed.shown(&it.event)))
    }

    fn list(&self, it: &mut Interaction, who: &Principal) -> Result<Payload, Failure> {
        let revision = self.evidence.directory().revision;
        let seen = self.listed(it, who)?;
        let agents = seen.iter().map(|agent| self.shown(agent)).collect();
        Ok(Payload::of(&AgentList { revision, agents }))
    }

    /// The agents that the caller may see.
    pub(super) fn listed(
        &self,
        it: &mut Interaction,
        who: &Principal,
    ) -> Result<Vec<Arc<Agent>>, Failure> {
        let directory = self.evidence.directory();
        let agents: Vec<&Arc<Agent>> = directory.agents().collect();
        let asks: Vec<PolicyRequest<'_>> = agents
            .iter()
            .map(|agent| PolicyRequest::new(Action::List, Resource::Agent(agent)))
            .collect();
        let judged = self.evaluate_all(who, &asks)?;
        // The trail names a policy that let something be seen, if any did.
        it.judgement = judged
            .iter()
            .find(|judgement| judgement.allowed)
            .or_else(|| judged.first())
            .cloned()
            .or_else(|| Some(PolicyDecision::none()));
        let seen = agents
            .into_iter()
            .zip(&judged)
            .filter(|(_, judgement)| judgement.allowed);
        Ok(seen.map(|(agent, _)| Arc::clone(agent)).collect())
    }

    fn describe(
        &self,
        it: &mut Interaction,
        who: &Principal,
        target: &Target,
    ) -> Result<Payload, Failure> {
        let agent = self.visible(it, who, target)?;
        Ok(Payload::of(&self.shown(&agent)))
    }
}
