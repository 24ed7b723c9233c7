//! Verifies the signatures of cards, and again when the known keys change. Policies can read
//! the signature status, so a change gives the agent a new revision, which invalidates cached
//! authorization decisions.

use super::{Agent, Origin, Registry};
use crate::trust::Trust;
use kgents_codecs::card::Card;
use kgents_directory::SignatureStatus;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;

/// Pairs an agent's origin with the signature status of its card.
pub(super) fn with_signature_status(
    trust: &Trust,
    origin: Origin,
    card: &Card,
) -> (Origin, SignatureStatus) {
    let signature_status = match origin {
        Origin::Own => SignatureStatus::Own,
        Origin::Registered { .. } => trust.judge(card.raw().as_bytes()),
    };
    (origin, signature_status)
}

impl Registry {
    /// Verifies all cards again with the currently known keys. Blocks for about 0.1 ms per signed
    /// card.
    ///
    /// # Errors
    /// `Unavailable` if the store fails; nothing changes.
    pub fn reverify_cards(&self) -> Result<(), Failure> {
        let with_signature_status =
            |agent: &Agent| with_signature_status(&self.trust, agent.origin.clone(), &agent.card);
        let directory = self.directory();
        let changed: Vec<&str> = directory
            .agents()
            .filter(|agent| {
                !agent.is_remote() && with_signature_status(agent).1 != agent.signature_status
            })
            .map(|agent| agent.name.as_str())
            .collect();
        let rebuild = |old: &Arc<Agent>, revision| {
            let name = old.name.clone();
            let card = old.card.clone();
            let mut agent = Agent::new(
                name,
                card,
                with_signature_status(old),
                revision,
                &self.cluster,
            );
            agent.is_usage_trusted = old.is_usage_trusted;
            agent.set_status(old.health());
            Arc::new(agent)
        };
        if self.rebuild_agents(&changed, rebuild) {
            return Ok(());
        }
        let message = "failed to store the updated signature status of cards";
        Err(Failure::new(FailureKind::Unavailable, message))
    }
}
