//! Tells when a new leader can take calls, and writes the state of one that stops.

use std::sync::Arc;

use kgents_directory::Agent;
use kgents_storage_backend::space::Loan;

use super::Nucleus;

impl Nucleus {
    /// Whether [`Self::run`] has fetched the issuer's keys, and has tried each MCP server's tools.
    pub fn is_warm(&self) -> bool {
        let is_unlisted = |agent: &Arc<Agent>| {
            agent.card.is_server() && !agent.is_remote() && {
                let status = self.exchange.upstream.server_status(agent);
                status.tools.is_none() && status.error.is_none() && !status.awaits_login
            }
        };
        self.issuer.as_ref().is_none_or(|issuer| issuer.has_keys())
            && !self.registry.directory().agents().any(is_unlisted)
    }

    /// Writes the state that the journal does not have, and closes the audit log.
    pub async fn flush(&self) {
        let is_in_folder = self.state.database().is_none();
        let loan = is_in_folder.then(|| Loan::for_stop(self.state.data_dir()));
        self.connections.close().await;
        drop(loan);
        self.maintain_api_keys().await;
        self.save_addresses().await;
        if let Err(error) = self.reflexes.save() {
            tracing::error!(code = error.code(), %error, "failed to store reflex state");
        }
        if let Err(error) = self.log.close().await {
            tracing::error!(code = error.code(), %error, "failed to close the audit log cleanly");
        }
        self.advance_anchors().await;
        if let Some(sessions) = &self.sessions {
            sessions.flush().await;
        }
    }

    /// Flushes all state, unless this process has handed over, and stops the MCP servers. Call it
    /// after the last request has ended.
    pub async fn close(&self) {
        if let Some(history) = self.history.clone() {
            // A panic in the task has already been logged.
            let _ = tokio::task::spawn_blocking(move || history.close()).await;
        }
        let is_leader = self.journal.successor().is_none();
        if is_leader {
            self.checkpoint().await;
            self.flush().await;
        }
        // Late, since the servers may be slow to exit. It can end sessions.
        self.exchange.upstream.close_servers().await;
        if let Some(sessions) = self.sessions.as_ref().filter(|_| is_leader) {
            sessions.flush().await;
        }
    }
}
