//! Stops a request. `Exchange::maintain_chains` then cancels its tasks.

use std::sync::Arc;

use crate::context::{AdminContext, unavailable};
use kgents_compliance::tree::{Part, Source};
use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::delegation::Hop;
use kgents_ports::principal::{Principal, PrincipalKind};
use kgents_ports::{Action, PolicyDecision};
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::scan::{self, Names, start_ms};
use super::{checked, not_found};
use crate::monitor::Handles;

/// With this many stops in force, every further one needs `stop-request`. Each sidecar holds all.
const OWN_STOPS_MAX: usize = 1000;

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
    let (context, event) = (&handles.context, checked(event)?);
    let (mut names, mut is_assumed) = (Vec::new(), false);
    if is_own(context, principal, &event) {
        interaction.set_decision(PolicyDecision {
            allowed: true,
            policy: "mesh".into(),
            ..PolicyDecision::none()
        });
        names.push(event);
    } else {
        let authorized = context.authorize(interaction, principal, Action::StopRequest);
        authorized.map_err(|failure| match failure.kind {
            FailureKind::Denied => {
                let message = format!("`{}` may not stop this request", principal.name());
                Failure::new(FailureKind::Denied, message).hint(
                    "name the first event of an open request of your own, or have a policy \
                     permit you `stop-request`",
                )
            }
            _ => failure,
        })?;
        let part = lead(handles, &event).await?;
        is_assumed = part.source == Source::Intent;
        names.push(part.request.clone());
        // A first call from another cluster names only the event of that cluster's nucleus.
        if part.source == Source::OtherCluster && part.parent.is_none() {
            names.push(lead(handles, &part.request).await?.request);
        }
    }
    let request = names.last().cloned().unwrap_or_default();
    interaction.set_target(&request);
    let audit = &context.exchange.audit;
    let intent = audit.intend(interaction.context().intent(), None)?;
    audit.durable(intent).await?;
    let handles = Arc::clone(handles);
    blocking(move || {
        let calls = &handles.context.exchange.delegation.calls;
        let now_ms = handles.context.now_ms();
        for name in &names {
            kgents_records::chains::stop(&handles.store, calls, name, now_ms).map_err(|error| {
                unavailable(format!("cannot store the stop: {error}"))
                    .hint("it holds until the next restart; repeat the command")
            })?;
        }
        Ok(())
    })
    .await?;
    Ok(StoppedRequest {
        request,
        assumed: is_assumed,
    })
}

/// Whether `principal` is the user who began this request, and its first call or task is open.
/// Sidecars and other clusters name their own events, so their callers could claim any request.
fn is_own(context: &AdminContext, principal: &Principal, request: &str) -> bool {
    let calls = &context.exchange.delegation.calls;
    let is_own_call = |hop: &Hop| match hop.callers.as_slice() {
        [caller] => hop.request == request && caller.svid() == principal.svid(),
        _ => false,
    };
    principal.kind() == PrincipalKind::User
        && principal.is_identified()
        && principal.home_cluster().is_none()
        && calls.stopped().len() < OWN_STOPS_MAX
        && calls.all().iter().any(|call| is_own_call(&call.hop))
}

/// The record in this cluster that says which request `event` is part of.
async fn lead(handles: &Arc<Handles>, event: &str) -> Result<Part, Failure> {
    let found = scan::find(handles, Names::from([event.to_owned()])).await?;
    let part = Part::naming(&found.parts, event).filter(|it| start_ms(&it.request).is_some());
    part.cloned()
        .ok_or_else(|| not_found(event, found.truncated, &[]))
}
