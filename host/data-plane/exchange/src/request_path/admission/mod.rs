//! The admission sequence: the checks that an A2A message, an MCP request and a model call pass
//! before anything is forwarded. The first refusal wins, and no later step runs.
//!
//! A step returns its result or a [`Refusal`]. A step that waits between its effects (routing, item
//! policies, approval, reservation) reports each to the interaction at once, so that the audit event
//! of a cancelled call has them. `exemptions` lists the steps that a call skips.

pub(crate) mod approval;
mod budget;
pub(crate) mod canary;
pub(crate) mod chain;
mod conversation;
pub(crate) mod exemptions;
pub(crate) mod items;
mod owner;
pub(crate) mod policy;
pub(crate) mod reflexes;
pub(crate) mod refusal;
pub(crate) mod request_state;
pub(crate) mod target;

use crate::request_path::{Done, Exchange, Interaction, Refusal};
use approval::{Gate, Grant};
use exemptions::{Case, Kind, Step};
use items::Checked;
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_ports::{PolicyDecision, Verdict, bug};
use kgents_types::Call;
use std::sync::Arc;

/// The steps that differ between a call of an agent and a call of a model.
pub trait Callee: Send {
    /// The agent, or the models, that may get the call.
    type Target: Send + Sync;
    /// The result of the reservation.
    type Reserved;

    /// Whether this is a further attempt of a call whose first target could not be reached.
    fn is_failover(&self) -> bool;

    /// The target's agent; `None` for a model.
    fn agent(target: &Self::Target) -> Option<&Arc<Agent>>;

    /// The model that the call names, as policies know it.
    fn model(&self) -> Option<String> {
        None
    }

    /// Finds the target of the call as the request reflexes left it, and names that target in the audit
    /// event.
    fn resolve(
        &mut self,
        interaction: &mut Interaction,
        verdict: &Verdict,
    ) -> impl Future<Output = Result<Self::Target, Refusal>> + Send;

    /// Returns the decision that permits the call. It may narrow the target.
    fn authorize(
        &self,
        interaction: &Interaction,
        target: &mut Self::Target,
    ) -> Result<PolicyDecision, Refusal>;

    /// Reserves the call's budget, and writes its intent to the audit log.
    fn reserve(
        &self,
        interaction: &mut Interaction,
        target: &Self::Target,
    ) -> impl Future<Output = Result<Self::Reserved, Refusal>> + Send;
}

/// The result of an admission that did not refuse the call.
pub enum Admission<C: Callee> {
    /// The call may be forwarded.
    Admitted(Admitted<C>),
    /// The call waits for approval, or the nucleus has served it. This is its response.
    Answered(Done),
}

/// A call that has passed every step.
pub struct Admitted<C: Callee> {
    /// Where it goes.
    pub target: C::Target,
    /// Its reservation, unless it is exempt from the budget.
    pub reserved: Option<C::Reserved>,
    /// The call to forward, if a step has changed it.
    pub(crate) changed: Option<Box<Call>>,
    /// The approval that it uses.
    pub(crate) grant: Option<Grant>,
}

impl Exchange {
    /// Runs the admission steps, in this order.
    ///
    /// # Errors
    /// The first refusal, for [`Interaction::refuse`].
    #[rustfmt::skip]
    pub async fn admit<C: Callee>(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        callee: &mut C,
    ) -> Result<Admission<C>, Refusal> {
        let mut case = self.case(interaction, principal, call, callee.is_failover());
        let mut verdict = Verdict::default();
        if case.needs(Step::RequestReflexes) {
            let model = callee.model();
            verdict = self.check_request_reflexes(interaction, principal, call, model.as_deref())?;
        }
        let mut target = callee.resolve(interaction, &verdict).await?;
        // INVARIANT: every step sees the call as the steps before it have changed it.
        let original = call;
        let mut changed = verdict.changed;
        interaction.context.decision.judgement = Some(callee.authorize(interaction, &mut target)?);
        let agent = C::agent(&target);
        case.kind = Kind::of(&call.operation, agent.map(Arc::as_ref));
        // A step that needs an agent fails for a model that is not exempt from it.
        let the_agent = || agent.ok_or_else(|| bug());
        if case.needs(Step::TargetReflexes) {
            let call = changed.as_deref().unwrap_or(original);
            changed = self.check_target_reflexes(interaction, principal, call).await?.or(changed);
        }
        let call = changed.as_deref().unwrap_or(original);
        interaction.context.action.agent = agent.map(|agent| agent.name.as_str().into());
        target::check_protocol(call, agent)?;
        target::check_not_paused(call, agent)?;
        if case.needs(Step::Chain) {
            self.check_chain(interaction, agent.map(Arc::as_ref), case)?;
        }
        target::note_deprecation(interaction, call, agent);
        if case.needs(Step::TaskOwner) {
            self.check_tasks(interaction, principal, the_agent()?, call)?;
        }
        if let Some(server) = agent.filter(|agent| !agent.card.credentials.is_empty()) {
            let connected = self.upstream.check_connection(server, &call.operation, &interaction.context.trace);
            connected.map_err(|failure| Refusal::by_rule("not-connected", failure))?;
        }
        let mut checked = Checked::default();
        let mut rewritten = None;
        let mut grant = None;
        if case.needs(Step::Items) {
            (checked, rewritten) = self.check_items(interaction, principal, the_agent()?, call).await?;
            interaction.context.action.items = std::mem::take(&mut checked.items);
        }
        changed = rewritten.map(Box::new).or(changed);
        let call = changed.as_deref().unwrap_or(original);
        if case.needs(Step::Approval) {
            grant = match self.gate(interaction, principal, the_agent()?, call, &checked).await? {
                Gate::Open(grant) => grant,
                Gate::Answered(done) => return Ok(Admission::Answered(done)),
            };
        }
        if case.needs(Step::RequestState) {
            let (opened, replica) = self.open_request_state(principal, the_agent()?, call)?;
            (changed, interaction.replica) = (Some(Box::new(opened)), replica);
        }
        let call = changed.as_deref().unwrap_or(original);
        if case.needs(Step::RateLimit) {
            self.check_rate_limit(principal, reflexes::limited(interaction, agent)).await?;
        }
        if case.needs(Step::Conversation) {
            self.claim_conversation(interaction, principal, the_agent()?, call)?;
        }
        changed = target::without_stream(call, agent)?.map(Box::new).or(changed);
        if case.needs(Step::ChainToken) {
            self.open_chain(interaction, original, the_agent()?);
        }
        let mut reserved = None;
        if case.needs(Step::Budget) {
            reserved = Some(callee.reserve(interaction, &target).await?);
        } else if case.needs(Step::Intent) {
            self.intend(interaction).await?;
        }
        self.begin_response_rules(interaction, principal, changed.as_deref().unwrap_or(original));
        Ok(Admission::Admitted(Admitted { target, reserved, changed, grant }))
    }

    fn case(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        call: &Call,
        is_failover: bool,
    ) -> Case {
        let hop = interaction.context.trace.hop.as_ref();
        Case {
            kind: Kind::of(&call.operation, None),
            role: self.delegation.role,
            is_delegated: hop.is_some_and(|hop| hop.callers.len() > 1),
            is_from_other_cluster: principal.home_cluster().is_some(),
            is_failover,
        }
    }
}
