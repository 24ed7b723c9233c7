//! Adopts the signing key that `kgents audit rotate-key` has stored. Every step can be repeated, so the
//! next leader finishes an interrupted rotation.

use std::sync::Arc;
use std::time::Duration;

use kgents_ports::blocking;
use kgents_types::Failure;
use kgents_types::audit::ActionType;

use super::Retention;
use crate::context::unavailable;

/// The command waits for the rotation, and a check reads one missing document.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a failure. An attempt can write an event.
const RETRY_AFTER: Duration = Duration::from_secs(60);

impl Retention {
    /// Rotates the audit key whenever there is a next one. Never returns.
    pub async fn rotate_keys(&self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Err(failure) = self.rotate_key().await {
                let problem = failure.message;
                tracing::warn!(problem, "cannot check or rotate the audit key; retrying");
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }

    async fn rotate_key(&self) -> Result<(), Failure> {
        let dir = self.handles.context.state.documents().folder("identity");
        let handles = Arc::clone(&self.handles);
        let keys = dir.clone();
        let begin = move || handles.log.begin_rotation(&keys).map_err(unavailable);
        let Some(key) = blocking(begin).await? else {
            return Ok(());
        };
        self.record(ActionType::RotateAuditKey, &key.to_string())
            .await?;
        let log = self.handles.log.clone();
        blocking(move || log.finish_rotation(&dir).map_err(unavailable)).await
    }
}
