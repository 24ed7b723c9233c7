//! Builds the chain of a question or a recorded call, and enforces it where the exchange would.

use kgents_codecs::card::declarations::enforces_delegation;
use kgents_config::policy_tests::Question;
use kgents_directory::Agent;
use kgents_ports::bug;
use kgents_ports::principal::{OriginCheck, Principal};
use kgents_ports::{Action, Policy as _, PolicyRequest, Resource};
use kgents_types::Failure;
use kgents_types::caller::{CallerId, PrincipalKind};
use kgents_types::validate::invalid;

use super::{Context, Explanation};

impl Context<'_> {
    /// `caller` on behalf of the question's original caller, if it has one.
    pub(super) fn with_chain(
        &self,
        caller: Principal,
        question: &Question,
    ) -> Result<Principal, Failure> {
        let Some(origin) = &question.on_behalf_of else {
            return if question.via.is_empty() && question.on_behalf_of_groups.is_empty() {
                Ok(caller)
            } else {
                Err(invalid(
                    "`via` and `on_behalf_of_groups` need `on_behalf_of`",
                ))
            };
        };
        let origin = self.principal(origin)?;
        let mut earlier = vec![self.member(origin, question.on_behalf_of_groups.clone())];
        for name in &question.via {
            let kind = if name.contains(':') { "" } else { "agent:" };
            earlier.push(self.principal(&format!("{kind}{name}"))?);
        }
        let mut agents = earlier.iter().skip(1).chain(std::iter::once(&caller));
        if let Some(other) = agents.find(|agent| agent.kind() != PrincipalKind::Agent) {
            let message = format!(
                "`{}` is no agent, so it cannot call for another",
                other.display_name()
            );
            return Err(invalid(message).hint("write agent:NAME"));
        }
        Ok(self.acting(caller, &earlier))
    }

    /// `caller` on behalf of `earlier`, whose first is the original caller.
    pub(crate) fn acting(&self, caller: Principal, earlier: &[Principal]) -> Principal {
        let is_enforced = earlier
            .iter()
            .chain([&caller])
            .any(|principal| self.enforces(principal));
        let check = if is_enforced {
            OriginCheck::Always
        } else {
            OriginCheck::IfLabelled
        };
        caller.acting_for(earlier, check)
    }

    /// The agent that needs `act-alone` for a call of `target`, or without one, of a model.
    pub(crate) fn lone_agent<'p>(
        &self,
        principal: &'p Principal,
        target: Option<&Agent>,
    ) -> Option<&'p Principal> {
        let chain = principal.chain();
        let is_enforced = self.enforces(principal)
            || chain.is_some_and(|chain| chain.check == OriginCheck::Always)
            || target.is_some_and(|agent| enforces_delegation(&agent.card.labels));
        let first = match chain {
            Some(chain) if chain.origin.kind() == PrincipalKind::Reflex => chain.via.first()?,
            _ => principal.origin(),
        };
        // A model call needs no permit of the earlier callers.
        let is_needed = target.is_some() || first.svid() == principal.svid();
        (is_enforced && is_needed && first.kind() == PrincipalKind::Agent).then_some(first)
    }

    /// Turns an allowed call into a denial if its first agent may not act alone.
    pub(super) fn explain_lone_agent(
        &self,
        principal: &Principal,
        target: Option<&Agent>,
        explanation: &mut Explanation,
    ) -> Result<(), Failure> {
        let Some(lone) = self.lone_agent(principal, target) else {
            return Ok(());
        };
        let resource = target.map_or(Resource::Mesh, Resource::Agent);
        let request = PolicyRequest::new(Action::ActAlone, resource);
        let decision = self.policies.judge(lone, &[request])?.pop();
        let decision = decision.ok_or_else(|| bug())?;
        if !decision.allowed {
            *explanation = Explanation {
                principal: lone.svid().to_owned(),
                action: Action::ActAlone.name().to_owned(),
                resource: std::mem::take(&mut explanation.resource),
                note: explanation.note.take(),
                ..Explanation::default()
            };
            explanation.set_decision(&decision);
        }
        Ok(())
    }

    /// Whether mesh.yaml, or the card of `caller`, enforces delegation for its calls.
    fn enforces(&self, caller: &Principal) -> bool {
        // Only its name tells the namespace of a ServiceAccount here.
        let is_own = |card: &Agent| match card.origin.namespace() {
            Some(namespace) => CallerId::pod(self.trust_domain, namespace, &card.name)
                .is_ok_and(|pod| pod.as_str() == caller.svid()),
            None => caller.serves(card),
        };
        let card = (self.agents)(caller.agent_name());
        let card = card.filter(|_| caller.kind() == PrincipalKind::Agent);
        self.enforces_delegation
            || card.is_some_and(|card| enforces_delegation(&card.card.labels) && is_own(&card))
    }
}
