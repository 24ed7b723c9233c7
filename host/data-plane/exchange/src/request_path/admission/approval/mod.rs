//! Holds a call that a policy with `@approval` matches, until a person decides.
//!
//! The wait is an interaction of its own, of the type `HOLD_CALL`. An approved call then runs as a
//! new interaction, so policies, reflexes and the budget apply as they are by then. It finds its
//! approval by the digest of `binding`, as does a repeated call.
//! An MCP client waits in `held`, for a limited time; an A2A client in `task`.

mod binding;
mod held;
mod task;

use super::items::{Checked, needs_approval};
use crate::request_path::{Done, Exchange, Interaction, input};
use crate::tools::Tool;
use crate::tools::arguments::canonical;
use held::Held;
use kgents_approvals::{Approval, Approvals, Kind, NewApproval, REQUEST_BYTES_MAX, Status};
use kgents_directory::Agent;
use kgents_mcp::exchange_adapter::{REFUSED_ITEM, REFUSED_TOOL, REPEAT_HELD_CALL};
use kgents_ports::ownership::caller;
use kgents_ports::principal::Principal;
use kgents_ports::{blocking, bug};
use kgents_types::audit::ActionType;
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, Target};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;

/// Whether an authorized call goes on.
pub(crate) enum Gate {
    /// It does, and uses this approval if it needs one.
    Open(Option<Grant>),
    /// It does not; this is its response.
    Answered(Done),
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

impl Exchange {
    /// Lets a call pass, holds it, or has the nucleus decide what a sidecar cannot.
    pub(super) async fn gate(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Arc<Agent>,
        call: &Call,
        checked: &Checked,
    ) -> Result<Gate, Failure> {
        if checked.unknown_tool.is_none() && (checked.is_passive || !needs_approval(interaction)) {
            return Ok(Gate::Open(None));
        }
        // Boxed, so that it does not enlarge every call's future.
        Box::pin(async move {
            let named = Call {
                target: Target::Agent(agent.name.clone()),
                ..call.clone()
            };
            // A routed question stays one until its tool is known to be read-only.
            let relayed = checked.unknown_tool.as_ref().map_or(&named, |_| call);
            if let Some(relaying) = self.control.relay(self, interaction, relayed) {
                return relaying.await.map(Gate::Answered);
            }
            if let Some(failure) = &checked.unknown_tool {
                return Err(Failure::clone(failure));
            }
            let tool = checked.tool.as_deref();
            self.hold(interaction, principal, agent, named, tool).await
        })
        .await
    }

    async fn hold(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Arc<Agent>,
        call: Call,
        tool: Option<&Tool>,
    ) -> Result<Gate, Failure> {
        let approvals = self.control.approvals().ok_or_else(|| {
            Failure::new(
                FailureKind::Denied,
                "this call needs approval, so it must go through the nucleus",
            )
        })?;
        let (new, digest, state) = describe(interaction, principal, agent, &call, tool)?;
        let store = Arc::clone(&approvals);
        let now_ms = self.clock.now_ms();
        let calls = Arc::clone(&self.delegation.calls);
        let ticket = blocking(move || {
            // The periodic withdrawal may not have run since the last stop or cancellation.
            store.withdraw(|name| calls.is_stopped(name), now_ms)?;
            store.request(new, now_ms)
        })
        .await?;
        let id = ticket.approval.id.clone();
        interaction.context.action.approval = Some(id.clone());
        match ticket.approval.status {
            Status::Approved => {
                return Ok(Gate::Open(Some(Grant {
                    approvals,
                    id,
                    digest,
                    state,
                })));
            }
            Status::Pending => {}
            _ => return Err(refusal(&ticket.approval)),
        }
        if interaction.context.action.push_config.is_some() {
            let failure = Failure::new(FailureKind::Denied, waiting(&ticket.approval));
            return Err(failure
                .hint("send it again once it is approved, or without a push notification config"));
        }
        (
            interaction.context.action.kind,
            interaction.context.action.is_message,
        ) = (ActionType::HoldCall, false);
        self.intend(interaction).await?;
        interaction
            .reauthorization
            .calls_agent(&call, agent, &interaction.context.action.items);
        let held = Held::new(interaction, approvals, principal, id);
        Ok(Gate::Answered(match &call.operation {
            Operation::Mcp(_) => {
                // The wait has no event until it ends, so a request's tree needs this entry.
                self.open_chain(interaction, &call, agent);
                (interaction.open_call.iter()).for_each(|open| open.call.set_held());
                Done::Events(held.wait_with_progress(call, ticket.requests))
            }
            operation => held.wait_in_task(operation.streams()).await?,
        }))
    }
}

/// Returns the request for approval, the digest of the call, and its `requestState`.
fn describe(
    interaction: &Interaction,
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
    let digest = binding::digest(principal, agent, tool, &arguments);
    let decision = interaction
        .context
        .decision
        .judgement
        .as_ref()
        .ok_or_else(|| bug())?;
    let cluster = principal
        .home_cluster()
        .map(|home| format!("cluster/{}", home.name));
    let new = NewApproval {
        kind: Kind::Call,
        key: key(&digest, state.as_ref()),
        group: cluster.unwrap_or_else(|| principal.namespace().unwrap_or_default().to_owned()),
        caller: caller(principal),
        chain: binding::chain(&interaction.context, principal),
        agent: agent.name.clone(),
        tool: tool.map(|tool| tool.name.clone()),
        policy: decision.policy.to_string(),
        reason: decision.approval.as_deref().unwrap_or_default().to_owned(),
        arguments: Some(Payload::trusted(arguments.into())),
        diff: None,
        ancestors: binding::ancestors(interaction, agent, call),
        message,
    };
    Ok((new, digest, state))
}

fn waiting(approval: &Approval) -> String {
    let reason = match approval.reason.as_str() {
        "" => String::new(),
        reason => format!(": {reason}"),
    };
    format!("waiting for approval `{}`{reason}", approval.id)
}

/// The failure of a call whose approval is neither pending nor approved.
fn refusal(approval: &Approval) -> Failure {
    let id = &approval.id;
    let by = approval.decided_by.as_deref().unwrap_or_default();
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
fn undecided(approval: &Approval) -> Failure {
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
    pub async fn consume(&self, exchange: &Exchange) -> Result<(), Failure> {
        let Self { approvals, id, .. } = self.clone();
        let now_ms = exchange.clock.now_ms();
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
    pub async fn settle(&self, exchange: &Exchange, result: Result<&Payload, &Failure>) {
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
        let now_ms = exchange.clock.now_ms();
        // The store logs a failure, and the caller then needs a new approval.
        let _ = blocking(move || approvals.renew(&id, key, now_ms)).await;
    }
}
