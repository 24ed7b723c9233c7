//! Stops a request. `Exchange::maintain_chains` then cancels its tasks.

use std::sync::Arc;

use crate::context::{AdminContext, unavailable};
use kgents_compliance::tree::{Part, Source};
use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision};
use kgents_types::caller::PrincipalKind;
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::scan::{self, Names, start_ms};
use super::{checked, not_found};
use crate::monitor::Handles;

/// A request that was stopped.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct StoppedRequest {
    /// The name of its first event.
    pub request: String,
    /// Whether the event has no outcome yet, and was taken for the request's first call.
    pub assumed: bool,
}

/// Authorizes and stops the request that `event` is part of.
pub(crate) async fn stop(
    handles: &Arc<Handles>,
    interaction: &mut Interaction,
    principal: &Principal,
    event: &str,
) -> Result<StoppedRequest, Failure> {
    let context = &handles.context;
    let event = checked(event)?;
    let mut names = Vec::new();
    let mut is_assumed = false;
    let authorized = context.authorize(interaction, principal, Action::StopRequest);
    let owner = authorized.is_err().then(|| principal.clone());
    let own = match authorized {
        Ok(_) if !is_open_and_own(context, principal, &event) => None,
        _ => own_request(handles, principal, &event).await,
    };
    if let Some(request) = own {
        interaction.set_decision(PolicyDecision {
            allowed: true,
            policy: "mesh".into(),
            ..PolicyDecision::none()
        });
        let hop = interaction.context().trace.hop.as_ref();
        if let Some(token) = hop.and_then(|hop| hop.user_token.as_ref()) {
            // The mesh may need it to cancel the request's tasks.
            context
                .exchange
                .delegation
                .calls
                .renew(&request, principal, token);
        }
        names.push(request);
    } else {
        authorized.map_err(|failure| match failure.kind {
            FailureKind::Denied => {
                let message = format!("`{}` may not stop this request", principal.display_name());
                Failure::new(FailureKind::Denied, message).hint(
                    "name an event of a request that you began in the last day, or have a policy \
                     permit you `stop-request`",
                )
            }
            _ => failure,
        })?;
        let part = lead(handles, principal, &event).await?;
        is_assumed = part.source == Source::Intent;
        names.push(part.request.clone());
        // A first call from another cluster names only the event of that cluster's nucleus.
        if part.source == Source::OtherCluster && part.parent.is_none() {
            names.push(lead(handles, principal, &part.request).await?.request);
        }
    }
    let request = names.last().cloned().unwrap_or_default();
    tracing::debug!(
        request,
        is_assumed,
        counts_against_caller = owner.is_some(),
        "stopping a request"
    );
    interaction.set_target(&request);
    context.exchange.intend(interaction).await?;
    let handles = Arc::clone(handles);
    blocking(move || {
        names
            .iter()
            .try_for_each(|name| apply(&handles, name, owner.as_ref()))
    })
    .await?;
    Ok(StoppedRequest {
        request,
        assumed: is_assumed,
    })
}

/// Stops a request, durably. The stop counts against `owner`, unless a policy permits it. Blocks.
fn apply(handles: &Handles, request: &str, owner: Option<&Principal>) -> Result<(), Failure> {
    let calls = &handles.context.exchange.delegation.calls;
    let now_ms = handles.context.now_ms();
    if !calls.stop(request, owner, now_ms) {
        let message = "this caller or its namespace has too many stops in force";
        return Err(Failure::new(FailureKind::RateLimited, message).hint(
            "each stop counts for 25 hours; cancel the task instead, or have a policy permit you \
             `stop-request`",
        ));
    }
    kgents_records::chains::store_stop(&handles.store, calls, request, now_ms).map_err(|error| {
        unavailable(format!("cannot store the stop: {error}"))
            .hint("it holds until the next restart; repeat the command")
    })
}

/// The request of `event`, if `principal` began it and its chains may still be open. Sidecars and
/// other clusters name their own events, so only this nucleus's record of the first call counts.
async fn own_request(handles: &Arc<Handles>, principal: &Principal, event: &str) -> Option<String> {
    let context = &handles.context;
    let delegation = &handles.context.exchange.delegation;
    if !principal.is_identified() || principal.home_cluster().is_some() {
        return None;
    }
    if is_open_and_own(context, principal, event) {
        return Some(event.to_owned());
    }
    let age_ms = context.now_ms().saturating_sub(start_ms(event)?);
    if age_ms > delegation.settings.age_ms_max {
        return None;
    }
    let mut first = lead(handles, principal, event).await.ok()?;
    if first.event != first.request {
        if is_open_and_own(context, principal, &first.request) {
            return Some(first.request);
        }
        first = lead(handles, principal, &first.request).await.ok()?;
    }
    let is_own = first.source == Source::Nucleus
        && first.event == first.request
        && first.svid == principal.svid();
    is_own.then_some(first.request)
}

/// Whether `principal` began this request, and its first call or task is open. A sidecar can name
/// any request, so an agent's call must be the one that this nucleus named the request after.
fn is_open_and_own(context: &AdminContext, principal: &Principal, request: &str) -> bool {
    let is_user = principal.kind() == PrincipalKind::User;
    let is_own_call = |hop: &Hop| match hop.callers.as_slice() {
        [caller] => {
            hop.request == request
                && (is_user || hop.event == request)
                && caller.svid() == principal.svid()
        }
        _ => false,
    };
    let calls = context.exchange.delegation.calls.all();
    calls.iter().any(|call| is_own_call(&call.hop))
}

/// The record in this cluster that says which request `event` is part of.
async fn lead(handles: &Arc<Handles>, principal: &Principal, event: &str) -> Result<Part, Failure> {
    let found = scan::find(handles, principal, Names::from([event.to_owned()])).await?;
    let part = Part::naming(&found.parts, event).filter(|part| start_ms(&part.request).is_some());
    part.cloned()
        .ok_or_else(|| not_found(event, found.truncated, &[]))
}
