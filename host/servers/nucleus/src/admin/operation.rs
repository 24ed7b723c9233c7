//! Dispatches admin operations, and implements those on cards, routing without a call, the
//! agent list and pheromones.

use super::rights::audited_decision;
use super::views::AgentList;
use super::{Admin, Services};
use crate::admin::openapi;
use kgents_codecs::Address;
use kgents_codecs::ai_catalog::{self, Listed};
use kgents_directory::Agent;
use kgents_directory::SignatureStatus;
use kgents_engine::reflexes::kubernetes;
use kgents_exchange::Done;
use kgents_exchange::Interaction;
use kgents_exchange::rule;
use kgents_ports::Route;
use kgents_ports::RouteRequest;
use kgents_ports::audience::Audience;
use kgents_ports::blocking;
use kgents_ports::bug;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::caller::PrincipalKind;
use kgents_types::error_chain;
use kgents_types::{
    AdminCall, AdminOperation, Call, Failure, FailureKind, Operation, Payload, PheromoneDraft,
    RouteCall, SenseFilter, Target,
};
use kgents_upstream::masking::{Secrets, masked_url};
use std::sync::Arc;

/// The description in the mesh's card.
const MESH_DESCRIPTION: &str =
    "An agent mesh: ask in plain language, and the agent that fits answers.";

/// The policy resource that stands for all pheromone types.
const EVERY_KIND: &str = "*";

/// Returns the mesh's card, unsigned.
pub(super) fn mesh_card(base_url: &Address) -> Payload {
    let version = env!("CARGO_PKG_VERSION");
    kgents_codecs::mesh_card(base_url.clone(), "kgents", MESH_DESCRIPTION, version)
}

impl Services {
    /// Returns the documents that need neither authentication nor an audit record: the mesh's card,
    /// its public keys and the OpenAPI document.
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
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        base_url: &Address,
    ) -> Result<Done, Failure> {
        // Governance makes this check itself, since it has other callers too.
        if !matches!(call.operation, Operation::Admin(_))
            && let Some(route) = call.operation.route()
            && let Some(action) = kgents_admin::api::required_action(&route)?
        {
            let request = PolicyRequest::new(action, Resource::Mesh);
            self.authorize(interaction, principal, request, "the mesh")?;
        }
        self.read_own_tools(principal, call).await?;
        let payload = match &call.operation {
            Operation::Card => self.card(interaction, principal, &call.target, base_url)?,
            Operation::OriginalCard => self.original_card(interaction, principal, &call.target)?,
            Operation::Route(query) => self.route(interaction, principal, call, query).await?,
            Operation::ListAgents => self.list(interaction, principal)?,
            Operation::Catalog => self.ai_catalog(interaction, principal, base_url)?,
            Operation::DescribeAgent => self.describe(interaction, principal, &call.target)?,
            Operation::RegisterAgent(registration) => {
                self.register(interaction, principal, registration).await?
            }
            Operation::RemoveAgent => self.remove(interaction, principal, &call.target).await?,
            Operation::Emit(draft) => self.emit(interaction, principal, draft).await?,
            Operation::Sense(filter) => self.sense(interaction, principal, filter)?,
            Operation::GiveFeedback(draft) => {
                self.give_feedback(interaction, principal, draft).await?
            }
            Operation::ListFeedback => self.list_feedback(principal)?,
            Operation::UndoFeedback { id } => {
                self.undo_feedback(interaction, principal, id).await?
            }
            Operation::ExtendedCard => {
                self.extended_card(interaction, principal, call, base_url)
                    .await?
            }
            Operation::Admin(call) => {
                self.governance()?
                    .perform(interaction, principal, call)
                    .await?
            }
            Operation::Rights => self.rights(interaction, principal)?,
            Operation::ListReflexes => Payload::of(&self.services.reflexes.list()),
            Operation::DescribeReflex { name } => {
                Payload::of(&self.services.reflexes.describe(name)?)
            }
            Operation::ForgetReflex { name } => {
                self.forget_reflex(interaction, principal, name).await?
            }
            Operation::SendMessage(message) | Operation::StreamMessage(message) => {
                let config = message.push.as_ref().ok_or_else(|| bug())?;
                return self
                    .message_with_push(interaction, principal, call, message, config)
                    .await;
            }
            Operation::PushConfig(push) => {
                return self.push_config(interaction, principal, call, push).await;
            }
            Operation::Notify(notice) => return self.notice(interaction, principal, notice),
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
        interaction: &mut Interaction,
        principal: &Principal,
        draft: &PheromoneDraft,
    ) -> Result<Payload, Failure> {
        if principal.kind() == PrincipalKind::Reflex && draft.kind == kubernetes::PROPOSE {
            let call = AdminCall::new(AdminOperation::CreateProposal, draft.payload.clone());
            interaction.set_action_type(call.operation.route().kind.clone());
            return self
                .governance()?
                .perform(interaction, principal, &call)
                .await;
        }
        let payload = draft.payload.as_ref().map(|payload| &**payload.as_bytes());
        if principal.kind() == PrincipalKind::Reflex
            && let Some(operation) =
                kubernetes::Operation::decode(&draft.kind, payload.unwrap_or_default())
        {
            let operation = operation
                .map_err(|error| Failure::new(FailureKind::InvalidParams, error_chain(&error)))?;
            let agent = draft.target.as_deref().unwrap_or_default();
            return self
                .act_in_kubernetes(interaction, principal, agent, &operation)
                .await;
        }
        let policy_request =
            PolicyRequest::emit(&draft.kind, draft.target.as_deref(), draft.intensity);
        self.authorize(interaction, principal, policy_request, &draft.kind)?;
        if let Some(target) = &draft.target {
            self.check_pheromone_target(principal, target)?;
        }
        self.intend(interaction).await?;
        let pheromones = Arc::clone(&self.services.pheromones);
        let draft = draft.clone();
        let source = principal.name().to_owned();
        let now = self.clock.now_ms();
        let origin = kgents_pheromone_store::Origin {
            caller: principal.svid().to_owned(),
            subject: interaction.context().processing.subject.clone(),
        };
        let mut lineage = interaction.context().caller.lineage.clone();
        if lineage.is_empty() {
            lineage = lineage.steering(self.audience(principal, draft.target.as_deref())?);
        }
        let cause = (lineage, Some(origin));
        blocking(move || pheromones.emit(&source, &draft, cause, now)).await
    }

    /// The callers that a pheromone about `target` steers. Only that agent, and a caller that may
    /// remove it, can steer others.
    fn audience(&self, principal: &Principal, target: Option<&str>) -> Result<Audience, Failure> {
        let directory = self.catalog.directory();
        Ok(match target.and_then(|name| directory.agent(name)) {
            Some(agent) if principal.serves(agent) || self.may_manage(principal, agent)? => {
                Audience::Everyone
            }
            _ => Audience::only(principal.origin().svid()),
        })
    }

    pub(super) fn may_manage(&self, principal: &Principal, agent: &Agent) -> Result<bool, Failure> {
        let request = PolicyRequest::new(Action::Remove, Resource::Agent(agent));
        let decisions = self.evaluate_all(principal, &[request])?;
        Ok(decisions.iter().any(|decision| decision.allowed))
    }

    /// Lists the pheromones of the requested type, or of all types that the caller may sense.
    fn sense(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        filter: &SenseFilter,
    ) -> Result<Payload, Failure> {
        let now = self.clock.now_ms();
        if let Some(kind) = &filter.kind {
            let policy_request = PolicyRequest::new(Action::Sense, Resource::Pheromone(kind));
            self.authorize(interaction, principal, policy_request, kind)?;
            return self.services.pheromones.sense(filter, &[], now);
        }
        let kinds = self.services.pheromones.kinds();
        let requests: Vec<PolicyRequest<'_>> = kinds
            .iter()
            .map(|kind| PolicyRequest::new(Action::Sense, Resource::Pheromone(kind)))
            .collect();
        let decisions = self.evaluate_all(principal, &requests)?;
        let forbidden: Vec<&str> = kinds
            .iter()
            .zip(&decisions)
            .filter(|(_, judgement)| !judgement.allowed)
            .map(|(kind, _)| kind.as_str())
            .collect();
        if forbidden.len() == kinds.len() {
            // The caller may sense none of the active types. Deny unless it may sense in general.
            let policy_request = PolicyRequest::new(Action::Sense, Resource::Pheromone(EVERY_KIND));
            self.authorize(interaction, principal, policy_request, EVERY_KIND)?;
        } else {
            interaction.set_decision(
                decisions
                    .iter()
                    .find(|judgement| judgement.allowed)
                    .cloned(),
            );
        }
        self.services.pheromones.sense(filter, &forbidden, now)
    }

    fn card(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        target: &Target,
        base_url: &Address,
    ) -> Result<Payload, Failure> {
        let agent = self.visible(interaction, principal, target)?;
        let card = agent.card.rewrite(base_url.of_agent(&agent.name));
        let card = self.visible_card(principal, &agent, card)?;
        Ok(self
            .services
            .cards
            .served(card, &agent.signature_status, base_url))
    }

    /// Returns the card as the agent published it, with its signatures unless it has hidden tools.
    fn original_card(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        target: &Target,
    ) -> Result<Payload, Failure> {
        let agent = self.visible(interaction, principal, target)?;
        let original = agent.card.original().filter(|_| !agent.is_builtin());
        // The mesh builds an MCP server's card from the configured URL, whose query may hold a key.
        let url = agent.card.interface().filter(|_| agent.card.is_server());
        let masked = |card: &Payload| {
            let url = Payload::of(&masked_url(&url?.url));
            let interface = card
                .member("supportedInterfaces")?
                .elements()
                .first()?
                .amended(&[("url", Some(url))]);
            Some(card.amended(&[("supportedInterfaces", Some(Payload::of(&[interface])))]))
        };
        let card = original
            .map(|card| masked(card).unwrap_or_else(|| card.clone()))
            .ok_or_else(|| {
                let message = format!(
                    "`{}` has no original card, only the one that the mesh serves",
                    agent.name
                );
                Failure::new(FailureKind::UnknownMethod, message)
            })?;
        let interfaces = agent.card.interfaces.iter();
        let card = interfaces.fold(card, |card, interface| {
            Secrets::of_url(&interface.url).mask_payload(card)
        });
        self.visible_card(principal, &agent, card)
    }

    async fn route(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        query: &RouteCall,
    ) -> Result<Payload, Failure> {
        let verdict = self.run_pre_route_rules(interaction, principal, call)?;
        let call = verdict.changed.as_deref().unwrap_or(call);
        let query = match &call.operation {
            Operation::Route(changed) => changed,
            _ => query,
        };
        self.authorize(
            interaction,
            principal,
            PolicyRequest::new(Action::Ask, Resource::Mesh),
            "the mesh",
        )?;
        let request = RouteRequest {
            text: &query.text,
            context: query.context_id.as_deref(),
            rule: verdict.route_override.as_ref().map(rule),
            explain: query.explain,
            event: &interaction.context().event,
            without: None,
            files: &[],
        };
        let started = tokio::time::Instant::now();
        let routed = self.resolve_visible(principal, &request).await?;
        interaction.end_routing(started);
        self.decided(
            interaction,
            principal,
            &query.text,
            &Route::from(routed.clone()),
        );
        // If no agent was found, the audit record keeps the decision for `ask`.
        if let Some(agent) = &routed.decision.agent {
            interaction.set_decision(routed.judgement.clone());
            interaction.set_target(agent);
            self.check_target_reflexes(interaction, principal, call)
                .await
                .map_err(|refusal| interaction.refuse(refusal))?;
        }
        Ok(Payload::of(&routed.shown(&interaction.context().event)))
    }

    fn list(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
    ) -> Result<Payload, Failure> {
        let revision = self.catalog.directory().revision;
        let visible_agents = self.listed(interaction, principal)?;
        let may_observe = self.may_observe(principal)?;
        let agents = visible_agents
            .iter()
            .map(|agent| self.shown(principal, agent, may_observe))
            .collect::<Result<_, _>>()?;
        Ok(Payload::of(&AgentList { revision, agents }))
    }

    fn ai_catalog(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        base_url: &Address,
    ) -> Result<Payload, Failure> {
        let agents = self.listed(interaction, principal)?;
        let agents = agents.iter().map(|agent| Listed {
            name: agent.name.clone(),
            description: agent.card.description.clone(),
            is_server: agent.card.is_server(),
            is_builtin: agent.is_builtin(),
        });
        Ok(ai_catalog::catalog(base_url, &Vec::from_iter(agents)))
    }

    /// Returns the agents that the caller may see.
    pub(super) fn listed(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
    ) -> Result<Vec<Arc<Agent>>, Failure> {
        let directory = self.catalog.directory();
        let agents: Vec<&Arc<Agent>> = directory.agents().collect();
        let requests: Vec<PolicyRequest<'_>> = agents
            .iter()
            .map(|agent| PolicyRequest::new(Action::List, Resource::Agent(agent)))
            .collect();
        let decisions = self.evaluate_all(principal, &requests)?;
        interaction.set_decision(Some(audited_decision(&decisions)));
        let visible_agents = agents
            .into_iter()
            .zip(&decisions)
            .filter(|(_, judgement)| judgement.allowed);
        Ok(visible_agents.map(|(agent, _)| Arc::clone(agent)).collect())
    }

    fn describe(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        target: &Target,
    ) -> Result<Payload, Failure> {
        let agent = self.visible(interaction, principal, target)?;
        Ok(Payload::of(&self.shown_in_full(principal, &agent)?))
    }
}
