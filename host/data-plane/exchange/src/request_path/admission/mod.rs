//! The admission sequence: the checks that an A2A message, an MCP request and a model call pass
//! before anything is forwarded. The first refusal wins, and no later step runs.
//!
//! A step takes only the ports that it uses, which `inputs` picks from the exchange, and returns its
//! result or a [`Refusal`]. A step that waits between its effects (routing, item policies, approval,
//! reservation) writes each to the [`AuditContext`] at once, so that the audit event of a cancelled
//! call has them. `exemptions` lists the steps that a call skips, and `step` logs each verdict.

pub(crate) mod approval;
pub(crate) mod budget;
pub(crate) mod canary;
pub(crate) mod chain;
pub(crate) mod conversation;
pub(crate) mod exemptions;
#[cfg(test)]
mod fakes;
mod inputs;
pub(crate) mod items;
pub(crate) mod origin;
pub(crate) mod owner;
pub(crate) mod policy;
mod rate_limit;
pub(crate) mod readiness;
pub(crate) mod reflexes;
pub(crate) mod refusal;
pub(crate) mod request_state;
mod step;
pub(crate) mod target;

use crate::request_path::held::Sought;
use crate::request_path::operation_facts::message_of;
use crate::request_path::{AuditContext, Done, Exchange, Interaction, Refusal, Reserver};
use approval::Grant;
use chain::Link;
use exemptions::{Case, Kind};
use items::Checked;
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_ports::{PolicyDecision, Verdict, bug};
use kgents_types::Call;
use std::sync::Arc;
use step::Step;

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
        context: &mut AuditContext,
        verdict: &Verdict,
    ) -> impl Future<Output = Result<Self::Target, Refusal>> + Send;

    /// Returns the decision that permits the call. It may narrow the target.
    fn authorize(
        &self,
        context: &AuditContext,
        target: &mut Self::Target,
    ) -> Result<PolicyDecision, Refusal>;

    /// Reserves the call's budget, and writes its intent to the audit log.
    fn reserve(
        &self,
        reserver: Reserver<'_>,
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

/// A call as the steps so far have changed it. Every step must see it so.
struct Current<'a> {
    original: &'a Call,
    changed: Option<Box<Call>>,
}

impl Current<'_> {
    fn get(&self) -> &Call {
        self.changed.as_deref().unwrap_or(self.original)
    }

    fn change(&mut self, changed: Option<impl Into<Box<Call>>>) {
        if let Some(changed) = changed {
            self.changed = Some(changed.into());
        }
    }
}

impl Exchange {
    /// Runs the admission steps, in this order.
    ///
    /// # Errors
    /// The first refusal, for [`Interaction::refuse`].
    pub async fn admit<C: Callee>(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        original: &Call,
        callee: &mut C,
    ) -> Result<Admission<C>, Refusal> {
        // Other calls have waited before they were dispatched.
        if matches!(original.operation, kgents_types::Operation::Infer(_))
            && let Some(loading) = self.interceptor.wait_for_rules(principal, original)
        {
            loading.await;
        }
        let delegation = &self.delegation;
        let context = &mut interaction.context;
        let state = &mut interaction.reflex_state;
        let mut case = self.case(context, principal, original, callee.is_failover());

        let verdict = case.run(Step::RequestReflexes, || {
            let model = callee.model();
            self.reflexes()
                .check_request(context, state, principal, original, model.as_deref())
        })?;
        let verdict = verdict.unwrap_or_default();

        let mut target = Step::Target.report(callee.resolve(context, &verdict).await)?;
        let mut call = Current {
            original,
            changed: verdict.changed,
        };

        let decision = Step::Policy.report(callee.authorize(context, &mut target))?;
        context.decision.judgement = Some(decision);
        let agent = C::agent(&target).map(Arc::as_ref);
        // A step that needs an agent fails for a model that is not exempt from it.
        let the_agent = || C::agent(&target).ok_or_else(|| bug());
        case.kind = Kind::of(&original.operation, agent);

        if case.needs(Step::TargetReflexes) {
            let reflexes = self.reflexes();
            let checking = reflexes.check_target(context, state, principal, call.get());
            call.change(Step::TargetReflexes.report(checking.await)?);
        }
        let unedited = call.changed.is_some().then_some(original);
        context.action.agent = agent.map(|agent| agent.name.as_str().into());

        case.run(Step::Protocol, || {
            readiness::check_protocol(call.get(), agent)
        })?;
        case.run(Step::Pause, || {
            readiness::check_not_paused(call.get(), agent)
        })?;

        let link = Link::of(context, agent)?;
        case.run(Step::Chain, || {
            chain::check(delegation, self.authorizer(), &link)
        })?;
        case.run(Step::OriginUser, || {
            origin::check_user(&*self.identity, link.hop)
        })?;
        case.run(Step::OriginKey, || {
            origin::check_key(&*self.identity, &*self.clock, link.hop)
        })?;
        case.run(Step::ActAlone, || {
            chain::check_act_alone(delegation, self.authorizer(), &link)
        })?;
        case.run(Step::Loop, || chain::check_loop(delegation, &link))?;
        readiness::note_deprecation(context, call.get(), agent);

        let owned = case.run(Step::TaskOwner, || {
            self.task_owners()
                .check(context, principal, the_agent()?, call.get())
        })?;
        if let Some(task) = owned.and_then(|()| message_of(call.get())?.task_id.as_ref()) {
            context.processing.task = Some(task.clone());
        }
        let login_ms = case.run(Step::Connection, || {
            readiness::check_connection(&*self.upstream, &context.trace, call.get(), agent)
        })?;
        context.trace.login_ms = login_ms.flatten();

        let mut checked = Checked::default();
        if case.needs(Step::Items) {
            let items = self.items();
            let checking = items.check(context, principal, the_agent()?, call.get());
            let (found, rewritten) = Step::Items.report(checking.await)?;
            checked = found;
            context.action.items = std::mem::take(&mut checked.items);
            call.change(rewritten);
        }

        let mut grant = None;
        if case.needs(Step::Approval) {
            if approval::is_needed(context, &checked) {
                readiness::check_not_paused_at_home(call.get(), the_agent()?)
                    .map_err(|failure| Step::Approval.log_refused(failure.into()))?;
                // Boxed, so that it does not enlarge every call's future.
                let seeking = Box::pin(self.seek_approval(
                    interaction,
                    principal,
                    the_agent()?,
                    (call.get(), unedited),
                    &checked,
                ));
                match seeking.await {
                    Ok(Sought::Granted(granted)) => grant = Some(granted),
                    Ok(Sought::Held(done)) => {
                        Step::Approval.log_held(interaction.context.action.approval.as_deref());
                        return Ok(Admission::Answered(done));
                    }
                    Ok(Sought::Relayed(done)) => {
                        Step::Approval.log_relayed();
                        return Ok(Admission::Answered(done));
                    }
                    Err(failure) => return Err(Step::Approval.log_refused(failure.into())),
                }
            }
            Step::Approval.log_passed();
        }

        let opened = case.run(Step::RequestState, || {
            request_state::open(&*self.audit, principal, the_agent()?, call.get())
        })?;
        if let Some((opened, replica)) = opened {
            call.change(Some(opened));
            interaction.replica = replica;
        }

        if case.needs(Step::RateLimit) {
            let limited = rate_limit::limited(&interaction.context, agent);
            let checking = rate_limit::check(&*self.interceptor, principal, limited);
            Step::RateLimit.report(checking.await)?;
        }

        if case.needs(Step::Conversation) {
            let conversations = self.conversations();
            let hop = interaction.context.trace.hop.as_deref();
            let claiming = conversations.claim(principal, hop, the_agent()?, call.get());
            let claimed = claiming.await.map_err(Refusal::by_named_rule);
            if let Some(claim) = Step::Conversation.report(claimed)? {
                interaction.record_claim(claim);
            }
        }

        let unary = case.run(Step::Streaming, || {
            readiness::without_stream(call.get(), agent)
        })?;
        call.change(unary.flatten());

        let guard = case.run(Step::ChainToken, || {
            the_agent().map(|agent| {
                chain::issue_token(delegation, &mut interaction.context, original, agent)
            })
        })?;
        interaction.keep_open(guard.flatten());

        if case.needs(Step::MaskedValues) {
            let storing =
                reflexes::store_masked_values(&*self.interceptor, &interaction.reflex_state);
            Step::MaskedValues.report(storing.await)?;
        }

        // The intent has the input's hash, which must be under the subject's key.
        if let Some(agent) = C::agent(&target) {
            self.note_card_subject(&mut interaction.context, principal, agent, call.get())
                .await
                .map_err(|failure| Step::Intent.log_refused(failure.into()))?;
        }

        let mut reserved = None;
        if case.needs(Step::Budget) {
            let reserving = callee.reserve(self.reserver(interaction), &target);
            reserved = Some(Step::Budget.report(reserving.await)?);
            // The reservation is part of the intent record.
            Step::Intent.log_passed();
        } else if case.needs(Step::Intent) {
            Step::Intent.report(self.intend(interaction).await)?;
        }

        // A call with an intent stays in this process. Any other reports when it ends.
        if case.needs(Step::Intent) {
            interaction.reflex_state.reports.run();
        }

        self.begin_response_rules(interaction, principal, call.get());
        Ok(Admission::Admitted(Admitted {
            target,
            reserved,
            changed: call.changed,
            grant,
        }))
    }

    fn case(
        &self,
        context: &AuditContext,
        principal: &Principal,
        call: &Call,
        is_failover: bool,
    ) -> Case {
        let hop = context.trace.hop.as_ref();
        Case {
            kind: Kind::of(&call.operation, None),
            role: self.delegation.role,
            is_delegated: hop.is_some_and(|hop| hop.callers.len() > 1),
            is_from_other_cluster: principal.home_cluster().is_some(),
            is_failover,
        }
    }
}
