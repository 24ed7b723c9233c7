//! Lets governance revoke the identities of sidecars.

use std::sync::Arc;

use kgents_admin::review::{RevokedIdentity, SidecarIdentities};
use kgents_backup::unaudited::Command;
use kgents_sidecar_api::Sidecars;
use kgents_types::Failure;

/// Adapts the service for sidecars to the port that governance calls.
pub struct Identities(pub Arc<Sidecars>);

impl SidecarIdentities for Identities {
    fn exists(&self, name: &str) -> Result<bool, Failure> {
        self.0.has_identity(name)
    }

    fn revoke(&self, name: &str) -> Result<RevokedIdentity, Failure> {
        // The event is that of `kgents identity revoke`, so a restore repeats it in the same way.
        let command = Command::RevokeIdentity {
            agent: name.to_owned(),
            revoked_ms: self.0.revoke_identity(name)?,
        };
        Ok(RevokedIdentity {
            target: command.target(),
            diff: serde_json::to_string(&command).map_err(|_| kgents_ports::bug())?,
        })
    }
}
