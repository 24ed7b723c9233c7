//! Runs single admission steps for the operations that do not pass the whole sequence, such as those
//! on tasks and those of the control plane.

use super::{Exchange, Interaction, Refusal};
use crate::request_path::admission::budget::write_intent;
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Item, PolicyDecision, PolicyRequest, Route, RuleDenial, Verdict};
use kgents_types::{Call, Failure, Payload, Target};
use std::collections::HashSet;
use std::sync::Arc;

impl Exchange {
    /// Returns the agent that `target` names, if the caller may list it.
    pub fn visible(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        target: &Target,
    ) -> Result<Arc<Agent>, Failure> {
        let (agent, decision) = self
            .authorizer()
            .find_visible(&*self.catalog, &interaction.context, principal, target)
            .map_err(|refusal| interaction.refuse(refusal))?;
        interaction.set_decision(decision);
        Ok(agent)
    }

    /// Evaluates one policy request and keeps the decision for the audit event.
    pub fn judge(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: PolicyRequest<'_>,
    ) -> Result<bool, Failure> {
        let context = &mut interaction.context;
        let [decision] = self.authorizer().evaluate(context, principal, [request])?;
        Ok(context.decision.judgement.insert(decision).allowed)
    }

    /// Evaluates several policy requests in one batch, without recording them.
    pub fn evaluate_all(
        &self,
        principal: &Principal,
        requests: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        self.authorizer().evaluate_all(principal, requests)
    }

    /// Returns the decision that allows `request`. `resource_name` appears in a denial.
    pub fn check_policy(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        request: PolicyRequest<'_>,
        resource_name: &str,
    ) -> Result<PolicyDecision, Refusal> {
        self.authorizer()
            .check(&interaction.context, principal, request, resource_name)
    }

    /// Like [`Self::check_policy`], and keeps the decision for the audit event.
    pub fn authorize(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: PolicyRequest<'_>,
        resource_name: &str,
    ) -> Result<(), Failure> {
        let checked = self.check_policy(interaction, principal, request, resource_name);
        interaction.context.record(checked)
    }

    /// Fails unless the caller may perform `action` on `agent`, and keeps the decision for the audit
    /// event. An agent that the caller may not list is reported as unknown.
    pub fn authorize_agent(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Agent,
        action: Action,
    ) -> Result<(), Failure> {
        let context = &mut interaction.context;
        context.record(
            self.authorizer()
                .check_agent(context, principal, agent, action),
        )
    }

    /// Runs the reflexes that see a request before it is routed, and records a denial.
    pub fn run_pre_route_rules(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
    ) -> Result<Verdict, Failure> {
        let Interaction {
            context,
            reflex_state,
            ..
        } = interaction;
        self.reflexes()
            .check_request(context, reflex_state, principal, call, None)
            .map_err(|refusal| context.refuse(refusal))
    }

    /// Runs the reflexes that guard the interaction's target, and returns the call if they changed it.
    pub async fn check_target_reflexes(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
    ) -> Result<Option<Box<Call>>, Refusal> {
        let Interaction {
            context,
            reflex_state,
            ..
        } = interaction;
        self.reflexes()
            .check_target(context, reflex_state, principal, call)
            .await
    }

    /// Runs the reflexes that guard `agent`, for an operation on its tasks.
    pub(crate) fn check_post_route_rules(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &str,
    ) -> Result<Option<Box<Call>>, RuleDenial> {
        let Interaction {
            context,
            reflex_state,
            ..
        } = interaction;
        self.reflexes()
            .check_post_route(context, reflex_state, principal, call, agent, None)
    }

    /// Records a routing decision: in the metrics, for the audit event, and for later feedback.
    pub fn decided(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        text: &str,
        route: &Route,
    ) {
        self.targets()
            .record_route(&mut interaction.context, principal, text, route);
    }

    /// Writes the intent of a call that reserves no tokens, and waits until it is durable.
    pub async fn intend(&self, interaction: &Interaction) -> Result<(), Failure> {
        let written = write_intent(&*self.audit, &self.cluster, &interaction.context).await;
        written.map_err(Failure::undelivered)
    }

    /// Describes an item as policies would see it in a call, from the cached list of tools. `on_name` is
    /// the decision about its name.
    ///
    /// # Errors
    /// The failure that a call would get, and `Unavailable` until the server's tools are listed.
    pub fn checked_item(
        &self,
        server: &Agent,
        item: &Item,
        on_name: &PolicyDecision,
    ) -> Result<Item, Failure> {
        self.items().checked_item(server, item, on_name)
    }

    /// The ids of the skills that the caller may see on an agent's card; `None` if it may see all.
    pub fn visible_skills(
        &self,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<Option<HashSet<String>>, Failure> {
        self.items().visible_skills(principal, agent)
    }

    /// An agent's card without the skills that are hidden from the caller.
    pub fn visible_card(
        &self,
        principal: &Principal,
        agent: &Agent,
        card: Payload,
    ) -> Result<Payload, Failure> {
        self.items().visible_card(principal, agent, card)
    }

    /// A server's cached offer, without what the caller could never use.
    pub fn visible_offer(
        &self,
        principal: &Principal,
        server: &Agent,
    ) -> Result<Option<Payload>, Failure> {
        self.items().visible_offer(principal, server)
    }

    /// Whether the tool that best matches a routed question is hidden from the caller.
    pub fn hides_nearest_tool(
        &self,
        principal: &Principal,
        agent: &Agent,
        text: &str,
    ) -> Result<bool, Failure> {
        self.items().hides_nearest_tool(principal, agent, text)
    }
}
