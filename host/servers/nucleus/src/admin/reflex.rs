//! Admin operations on reflexes, and the calls that reflexes make.

use super::Admin;
use kgents_exchange::{Interaction, ReplyBody};
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_reflex_host::reflexes::ReflexCall;
use kgents_types::{Failure, Payload};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The maximum number of concurrent reflex calls.
const CONCURRENT_CALLS_MAX: usize = 1_024;

impl Admin {
    /// Clears the stored state of a reflex.
    pub(super) async fn forget_reflex(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        name: &str,
    ) -> Result<Payload, Failure> {
        let policy_request = PolicyRequest::new(Action::Overrule, Resource::Mesh);
        self.authorize(interaction, principal, policy_request, "reflexes")?;
        // Keeps arbitrary caller input out of the audit trail.
        if kgents_types::is_label(name) {
            interaction.set_target(format!("reflex:{name}"));
        }
        self.intend(interaction).await?;
        let reflexes = Arc::clone(&self.services.reflexes);
        let name = name.to_owned();
        let forgotten = blocking(move || reflexes.forget(&name)).await?;
        Ok(Payload::of(&forgotten))
    }

    /// Runs the actions of reflexes until the future is dropped. Each is authorized and audited like
    /// any call, with the reflex as the caller.
    pub async fn run_reflex_calls(&self) {
        let Some(mut outbox) = self.services.reflexes.take_outbox() else {
            return;
        };
        let permits = Arc::new(Semaphore::new(CONCURRENT_CALLS_MAX));
        while let Some(reflex_call) = outbox.recv().await {
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
                return;
            };
            let admin = self.clone();
            tokio::spawn(async move {
                admin.run_reflex_call(&reflex_call).await;
                drop(permit);
            });
        }
    }

    async fn run_reflex_call(&self, reflex_call: &ReflexCall) {
        let principal = reflex_call.who().clone();
        let lineage = reflex_call.lineage.clone();
        // The base URL only matters for cards, which reflexes do not read.
        let reply = self
            .open_interaction(principal, &reflex_call.call, lineage, &"".into())
            .await;
        if let ReplyBody::Once(Err(failure)) = reply.body {
            reflex_call.failed(&failure, self.clock.now_ms());
        }
    }
}
