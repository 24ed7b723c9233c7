//! The API with which reviewers list, approve and deny calls and tool changes.

use std::sync::Arc;
use std::time::Duration;

use crate::api;
use crate::context::{AdminContext, AdminEvent};
use kgents_approvals::{Approval, ApprovalList, Approvals, Decision, Status};
use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::ownership::caller;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, PolicyRequest};
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::PrincipalKind;
use kgents_types::validate::invalid;
use kgents_types::{AdminCall, AdminOperation as O, Failure, FailureKind, TypedOperation as _};

const COMMENT_CHARS_MAX: usize = 1_000;
/// How long expired arguments may stay on disk.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct ApprovalService {
    pub context: AdminContext,
    pub store: Arc<Approvals>,
}

fn is_own(approval: &Approval, principal: &Principal) -> bool {
    principal.is_identified() && approval.is_by_or_for(&caller(principal))
}

impl ApprovalService {
    /// Keeps the caller's own approvals, and those that it may decide.
    fn visible(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        approvals: Vec<Approval>,
    ) -> Result<Vec<Approval>, Failure> {
        let targets: Vec<String> = approvals.iter().map(Approval::target).collect();
        let requests: Vec<_> = targets
            .iter()
            .map(|target| PolicyRequest::for_target(Action::Approve, target))
            .collect();
        let decisions = self.context.exchange.evaluate_all(principal, &requests)?;
        let own = PolicyDecision {
            allowed: true,
            policy: "mesh".into(),
            ..PolicyDecision::none()
        };
        interaction.set_decision(
            decisions
                .iter()
                .find(|decision| decision.allowed)
                .cloned()
                .unwrap_or(own),
        );
        let visible = approvals
            .into_iter()
            .zip(decisions)
            .filter(|(approval, decision)| {
                (decision.allowed && principal.is_identified()) || is_own(approval, principal)
            });
        let redact = |(mut approval, decision): (Approval, PolicyDecision)| {
            // The agent wrote the arguments, and they may hold what the original caller cannot read.
            if !decision.allowed && approval.caller != caller(principal) {
                approval.arguments = None;
            }
            approval
        };
        Ok(visible.map(redact).collect())
    }

    pub fn list(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        status: Option<String>,
    ) -> Result<ApprovalList, Failure> {
        let parse = |name: &String| {
            serde_json::from_value::<Status>(name.as_str().into()).map_err(|_| {
                invalid("`status` must be pending, approved, used, denied, expired or cancelled")
            })
        };
        let status = status.as_ref().map(parse).transpose()?;
        let mut approvals = self.store.list(self.context.now_ms());
        approvals.retain(|approval| status.is_none_or(|status| approval.status == status));
        Ok(ApprovalList {
            approvals: self.visible(interaction, principal, approvals)?,
        })
    }

    /// The caller's own pending calls, without their arguments.
    pub fn waiting(&self, principal: &Principal) -> Vec<Approval> {
        let mut own = self.store.list(self.context.now_ms());
        own.retain(|approval| approval.status == Status::Pending && is_own(approval, principal));
        own.iter_mut()
            .for_each(|approval| approval.arguments = None);
        own
    }

    pub fn find(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        id: &str,
    ) -> Result<Approval, Failure> {
        let found = self.store.get(id, self.context.now_ms());
        let approval = self
            .visible(interaction, principal, found.into_iter().collect())?
            .pop();
        let approval = approval.ok_or_else(|| {
            let message = format!("approval `{}` not found", kgents_types::json::clip(id, 64));
            Failure::new(FailureKind::Refused, message)
                .hint("`kgents approvals list` shows your own, and those that the action `approve` lets you decide")
        })?;
        interaction.set_target(&approval.agent);
        let tool = approval
            .tool
            .as_deref()
            .map(|tool| kgents_types::json::clip(tool, 256));
        interaction.set_approval(approval.id.clone(), tool);
        Ok(approval)
    }

    pub async fn decide(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &AdminCall,
    ) -> Result<Approval, Failure> {
        let approval = self.find(interaction, principal, &call.id)?;
        let Decision { comment } = api::GrantApproval::request(call)?;
        let comment = comment.filter(|comment| !comment.is_empty());
        if comment
            .as_ref()
            .is_some_and(|comment| comment.chars().count() > COMMENT_CHARS_MAX)
        {
            return Err(invalid(format!(
                "`comment` is longer than {COMMENT_CHARS_MAX} characters"
            )));
        }
        let status = match (call.operation, is_own(&approval, principal)) {
            (O::GrantApproval, true) => {
                let message = "you cannot approve your own call, or one made on your behalf";
                return Err(Failure::new(FailureKind::Denied, message).hint("ask another reviewer"));
            }
            (O::GrantApproval, false) if principal.kind() != PrincipalKind::User => {
                return Err(Failure::new(FailureKind::Denied, "only a user can approve")
                    .hint("use a person's token"));
            }
            (O::GrantApproval, false) => Status::Approved,
            (_, true) => Status::Cancelled,
            (_, false) => Status::Denied,
        };
        if status == Status::Cancelled {
            interaction.set_operation(kgents_audit::Action::CANCELLED.to_owned());
        }
        // No call may run on a decision that the trail knows nothing of.
        self.context.exchange.intend(interaction).await?;
        let store = Arc::clone(&self.store);
        let id = call.id.clone();
        let by = caller(principal);
        let now_ms = self.context.now_ms();
        let has_changed =
            blocking(move || store.decide(&id, status, Some(&by), comment, now_ms)).await?;
        tracing::debug!(
            approval = call.id,
            status = status.name(),
            has_changed,
            "decided an approval"
        );
        if has_changed && status == Status::Denied {
            let exchange = &self.context.exchange;
            exchange.record_denied_call(&self.store, &call.id);
        }
        let current = self.find(interaction, principal, &call.id)?;
        if !has_changed {
            let message = format!(
                "approval `{}` is {} already",
                current.id,
                current.status.name()
            );
            return Err(Failure::new(FailureKind::Refused, message));
        }
        Ok(current)
    }

    /// Expires approvals, and audits that. Never returns.
    pub async fn sweep(&self) {
        loop {
            self.context.clock().sleep(SWEEP_INTERVAL).await;
            let store = Arc::clone(&self.store);
            let now_ms = self.context.now_ms();
            // The store and the journal log their failures.
            for approval in blocking(move || store.sweep(now_ms))
                .await
                .unwrap_or_default()
            {
                tracing::debug!(
                    approval = approval.id,
                    agent = approval.agent,
                    "approval expired"
                );
                let event = AdminEvent {
                    method: Method::ExpireApproval,
                    kind: ActionType::ExpireApproval,
                    actor: None,
                    target: &approval.agent,
                    operation: &approval.id,
                };
                let _ = self.context.record(event).await;
            }
        }
    }
}
