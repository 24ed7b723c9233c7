//! Decides whether a call that a policy with `@approval` matches may go on, or must wait for a person.
//! A repeated or resumed call finds its approval by the digest of `binding`. `held` does the waiting.

mod binding;

use super::items::{Checked, needs_approval};
use crate::request_path::{AuditContext, input};
use crate::tools::Tool;
use crate::tools::arguments::canonical;
use kgents_approvals::{Approval, Approvals, Kind, NewApproval, REQUEST_BYTES_MAX, Status};
use kgents_audit::DecisionOutcome;
use kgents_directory::Agent;
use kgents_mcp::exchange_adapter::{REFUSED_ITEM, REFUSED_TOOL, REPEAT_HELD_CALL};
use kgents_ports::clock::Clock;
use kgents_ports::delegation::OpenCalls;
use kgents_ports::ownership::caller;
use kgents_ports::principal::Principal;
use kgents_ports::{blocking, bug};
use kgents_types::audit::Reason;
use kgents_types::caller::display_path;
use kgents_types::{Call, Failure, FailureKind, Operation, Payload};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;

/// The state of an approval that does not refuse its call.
pub(crate) enum Decided {
    /// The call goes on, and uses this approval.
    Granted(Grant),
    /// The call must wait.
    Pending {
        approvals: Arc<Approvals>,
        id: String,
        /// How often the call has been made, this time included.
        requests: u64,
    },
}

/// An approval that a call is about to use.
#[derive(Clone)]
pub(crate) struct Grant {
    approvals: Arc<Approvals>,
    id: String,
    /// The digest of the call, without a `requestState`.
    digest: String,
    state: Option<Payload>,
}

fn key(digest: &str, state: Option<&Payload>) -> String {
    let state = state.and_then(|state| serde_json::from_slice::<String>(state.as_bytes()).ok());
    hex::encode(Sha256::digest(json!([digest, state]).to_string()))
}

/// Whether a call cannot pass without the nucleus: it needs approval, or its tool is unknown here.
pub(crate) fn is_needed(context: &AuditContext, checked: &Checked) -> bool {
    checked.unknown_tool.is_some() || (!checked.is_passive && needs_approval(context))
}

/// The inputs of the approval step.
pub(crate) struct Gate<'a> {
    /// Only the nucleus has them.
    pub approvals: Option<Arc<Approvals>>,
    /// Knows the stopped requests, whose approvals are withdrawn.
    pub calls: &'a Arc<OpenCalls>,
    pub clock: &'a dyn Clock,
    /// This cluster's name.
    pub cluster: &'a str,
}

impl Gate<'_> {
    /// Finds or requests the approval of a call for which [`is_needed`] holds.
    pub async fn check(
        self,
        context: &mut AuditContext,
        principal: &Principal,
        agent: &Agent,
        call: &Call,
        checked: &Checked,
    ) -> Result<Decided, Failure> {
        if let Some(failure) = &checked.unknown_tool {
            return Err(Failure::clone(failure));
        }
        let approvals = self.approvals.ok_or_else(|| {
            Failure::new(
                FailureKind::Denied,
                "this call needs approval, so it must go through the nucleus",
            )
        })?;
        let tool = checked.tool.as_deref();
        let (mut new, digest, state) = describe(self.calls, context, principal, agent, call, tool)?;
        let reason = Reason::Failure(FailureKind::Denied);
        let denial = context.outcome(self.cluster, DecisionOutcome::Denied, Some(reason));
        new.denial_event = Some(Payload::of(&denial));
        let store = Arc::clone(&approvals);
        let now_ms = self.clock.now_ms();
        let calls = Arc::clone(self.calls);
        let ticket = blocking(move || {
            // The periodic withdrawal may not have run since the last stop or cancellation.
            store.withdraw(|name| calls.is_stopped(name), now_ms)?;
            store.request(new, now_ms)
        })
        .await?;
        let id = ticket.approval.id.clone();
        context.action.approval = Some(id.clone());
        match ticket.approval.status {
            Status::Approved => Ok(Decided::Granted(Grant {
                approvals,
                id,
                digest,
                state,
            })),
            Status::Pending if context.action.push_config.is_some() => {
                let failure = Failure::new(FailureKind::Denied, waiting(&ticket.approval));
                Err(failure.hint(
                    "send it again once it is approved, or without a push notification config",
                ))
            }
            Status::Pending => Ok(Decided::Pending {
                approvals,
                id,
                requests: ticket.requests,
            }),
            _ => Err(refusal(&ticket.approval)),
        }
    }
}

/// Returns the request for approval, the digest of the call, and its `requestState`.
fn describe(
    calls: &OpenCalls,
    context: &AuditContext,
    principal: &Principal,
    agent: &Agent,
    call: &Call,
    tool: Option<&Tool>,
) -> Result<(NewApproval, String, Option<Payload>), Failure> {
    let arguments_in = |holder: &Payload| {
        holder
            .member("arguments")
            .filter(|given| given.as_bytes() != "null")
    };
    let (shown, state, message) = match &call.operation {
        Operation::Mcp(request) => {
            let shown = match tool {
                Some(_) => arguments_in(&request.params),
                None => Some(request.params.amended(&[
                    ("method", Some(Payload::of(&request.method))),
                    ("_meta", None),
                    ("requestState", None),
                    ("inputResponses", None),
                ])),
            };
            (shown, request.params.member("requestState"), None)
        }
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            let without_id = message
                .params
                .member("message")
                .map(|inner| inner.amended(&[("messageId", None)]));
            let shown = match tool {
                Some(_) => message.data.as_ref().and_then(arguments_in),
                None => Some(
                    message
                        .params
                        .amended(&[("message", without_id), ("configuration", None)]),
                ),
            };
            (shown, None, Some(binding::stored(call, message)))
        }
        _ => return Err(bug()),
    };
    let shown = shown.unwrap_or(Payload::EMPTY);
    if input(&call.operation).len() > REQUEST_BYTES_MAX {
        let message = format!(
            "this call needs approval, and is too large for it (limit {REQUEST_BYTES_MAX} bytes)"
        );
        return Err(Failure::new(FailureKind::TooLarge, message));
    }
    let arguments = canonical(shown.as_bytes()).map_err(|why| {
        Failure::new(
            FailureKind::InvalidParams,
            format!("invalid arguments: {why}"),
        )
    })?;
    let digest = binding::digest(principal, agent, tool, &arguments, context.trace.login_ms);
    let decision = context.decision.judgement.as_ref().ok_or_else(|| bug())?;
    let cluster = principal
        .home_cluster()
        .map(|home| format!("cluster/{}", home.name));
    let new = NewApproval {
        kind: Kind::Call,
        key: key(&digest, state.as_ref()),
        group: cluster.unwrap_or_else(|| principal.namespace().unwrap_or_default().to_owned()),
        caller: caller(principal),
        chain: binding::chain(context, principal),
        agent: agent.name.clone(),
        tool: tool.map(|tool| tool.name.clone()),
        policy: decision.policy.to_string(),
        reason: decision.approval.as_deref().unwrap_or_default().to_owned(),
        arguments: Some(Payload::trusted(arguments.into())),
        diff: None,
        ancestors: binding::ancestors(calls, context, agent, call),
        subject: context.processing.subject.clone(),
        message,
        denial_event: None,
    };
    Ok((new, digest, state))
}

pub(crate) fn waiting(approval: &Approval) -> String {
    let reason = match approval.reason.as_str() {
        "" => String::new(),
        reason => format!(": {reason}"),
    };
    format!("waiting for approval `{}`{reason}", approval.id)
}

/// The failure of a call whose approval is neither pending nor approved.
pub(crate) fn refusal(approval: &Approval) -> Failure {
    let id = &approval.id;
    let by = display_path(approval.decided_by.as_deref().unwrap_or_default());
    let message = match (approval.status, &approval.comment) {
        (Status::Denied, Some(comment)) => format!("`{by}` denied approval `{id}`: {comment}"),
        (Status::Denied, None) => format!("`{by}` denied approval `{id}`"),
        (Status::Expired, _) => format!("approval `{id}` expired"),
        (Status::Cancelled, _) => format!("approval `{id}` was withdrawn"),
        _ => format!("approval `{id}` went to a later, identical call"),
    };
    about(approval, Failure::new(FailureKind::Denied, message))
}

/// The failure of an MCP request that has waited for as long as it may. The call is undelivered, so a
/// cluster that sent it here keeps its own approval for the repeated call.
pub(crate) fn undecided(approval: &Approval) -> Failure {
    let failure = Failure::new(FailureKind::TimedOut, waiting(approval));
    about(approval, failure.hint(REPEAT_HELD_CALL).undelivered())
}

/// Names the approval in a failure, and makes it a tool's error if it is about a tool.
fn about(approval: &Approval, failure: Failure) -> Failure {
    let fact = if approval.tool.is_some() {
        REFUSED_TOOL
    } else {
        REFUSED_ITEM
    };
    failure
        .fact("approval", &approval.id)
        .fact(fact, approval.tool.clone().unwrap_or_default())
}

fn asks_for_input(result: &Payload) -> bool {
    result.member("resultType") == Some(Payload::of(&"input_required"))
}

impl Grant {
    /// Uses the approval up, durably. It must directly precede forwarding.
    pub async fn consume(&self, clock: &dyn Clock) -> Result<(), Failure> {
        let Self { approvals, id, .. } = self.clone();
        let now_ms = clock.now_ms();
        blocking(move || {
            if approvals
                .consume(&id, now_ms)
                .map_err(Failure::undelivered)?
            {
                Ok(())
            } else {
                Err(approvals
                    .ticket(&id, now_ms)
                    .map_or_else(|| bug(), |ticket| refusal(&ticket.approval)))
            }
        })
        .await
    }

    /// Keeps the approval valid if the call never left, or if the server asks for more input.
    pub async fn settle(&self, clock: &dyn Clock, result: Result<&Payload, &Failure>) {
        let state = match result {
            Err(failure) if failure.is_undelivered => self.state.clone(),
            Ok(event) => match event.member("result").filter(asks_for_input) {
                Some(result) => result.member("requestState"),
                None => return,
            },
            Err(_) => return,
        };
        let approvals = Arc::clone(&self.approvals);
        let id = self.id.clone();
        let key = key(&self.digest, state.as_ref());
        let now_ms = clock.now_ms();
        // The store logs a failure, and the caller then needs a new approval.
        let _ = blocking(move || approvals.renew(&id, key, now_ms)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use kgents_ports::PolicyDecision;
    use kgents_ports::clock::SystemClock;
    use std::time::Duration;

    /// Checks a message for which a policy demands approval.
    async fn check(approvals: Option<&Arc<Approvals>>) -> Result<Decided, Failure> {
        let call = send(message());
        let mut context = context(&call, &[ada()]);
        let checked = Checked::default();
        assert!(!is_needed(&context, &checked));
        context.decision.judgement = Some(PolicyDecision {
            allowed: true,
            approval: Some("it is costly".into()),
            ..PolicyDecision::none()
        });
        assert!(is_needed(&context, &checked));
        let gate = Gate {
            approvals: approvals.cloned(),
            calls: &Arc::new(OpenCalls::new().unwrap()),
            clock: &SystemClock,
            cluster: "local",
        };
        gate.check(&mut context, &ada(), &agent(), &call, &checked)
            .await
    }

    /// Makes a call, has it decided, and makes it again.
    async fn check_after(status: Status) -> Result<Decided, Failure> {
        let folder = tempfile::tempdir().unwrap();
        let approvals =
            Arc::new(Approvals::open(folder.path(), Duration::from_secs(3_600)).unwrap());
        let Ok(Decided::Pending { id, .. }) = check(Some(&approvals)).await else {
            panic!("the first call must wait");
        };
        let reviewer = caller(&user("bob@example.com"));
        approvals
            .decide(&id, status, Some(&reviewer), None, SystemClock.now_ms())
            .unwrap();
        check(Some(&approvals)).await
    }

    #[tokio::test]
    async fn an_approved_call_passes() {
        assert!(matches!(
            check_after(Status::Approved).await,
            Ok(Decided::Granted(_))
        ));
    }

    #[tokio::test]
    async fn a_denial_names_its_reviewer_as_people_know_him() {
        let message = check_after(Status::Denied).await.err().unwrap().message;
        assert!(
            message.starts_with("`user/bob@example.com` denied"),
            "{message}"
        );
    }

    #[tokio::test]
    async fn a_process_without_approvals_refuses() {
        assert_eq!(check(None).await.err().unwrap().kind, FailureKind::Denied);
    }
}
