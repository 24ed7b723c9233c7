//! Ends the identity of a removed agent's sidecars.

use std::sync::Arc;

use kgents_ports::blocking;
use kgents_types::Failure;
use kgents_types::audit::{ActionType, Method};

use crate::api::EndedAccess;
use crate::context::AdminEvent;
use crate::review::Handles;

/// The name of an agent's identity and of its pins. A namespace has only those that end in its name.
pub(super) fn qualified(name: &str, namespace: Option<&str>) -> String {
    namespace.map_or_else(
        || name.to_owned(),
        |namespace| format!("{name}.{namespace}"),
    )
}

async fn exists(handles: &Handles, identity: &str) -> Result<bool, Failure> {
    let sidecars = Arc::clone(&handles.sidecars);
    let identity = identity.to_owned();
    blocking(move || sidecars.exists(&identity)).await
}

/// Revokes and audits an identity, if the mesh knows it. `actor` is the caller's SPIFFE ID.
pub(super) async fn revoke(
    handles: &Handles,
    identity: &str,
    actor: Option<&str>,
) -> Result<EndedAccess, Failure> {
    if !exists(handles, identity).await? {
        return Ok(EndedAccess::default());
    }
    let sidecars = Arc::clone(&handles.sidecars);
    let name = identity.to_owned();
    let revoked = blocking(move || sidecars.revoke(&name)).await?;
    tracing::debug!(identity, "revoked the identity of a removed agent");
    let event = AdminEvent {
        method: Method::AgentRemoval,
        kind: ActionType::RevokeKey,
        actor,
        target: &revoked.target,
        operation: &format!("the agent {identity} was removed"),
    };
    let context = &handles.context;
    context.record_with_diff(event, Some(revoked.diff)).await?;
    Ok(EndedAccess {
        revoked: vec![revoked.target],
        notes: Vec::new(),
    })
}

/// Leaves an identity in force, and says so if the mesh knows it.
pub(super) async fn keep(handles: &Handles, identity: &str) -> Result<EndedAccess, Failure> {
    let mut access = EndedAccess::default();
    if exists(handles, identity).await? {
        tracing::debug!(
            identity,
            "keeping an identity that the caller may not revoke"
        );
        access.notes.push(format!(
            "the sidecars of `{identity}` keep their identity, because they did not register this \
             card; an administrator can run `kgents identity revoke {identity}`"
        ));
    }
    Ok(access)
}
