//! Admin operations on reflexes, and the calls that reflexes make.

use super::Admin;
use kgents_exchange::exchange::{Interaction, ReplyBody, blocking};
use kgents_exchange::ports::{Action, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_reflex_host::reflexes::ReflexCall;
use kgents_types::{Failure, Payload};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Things that reflexes have done at once.
const AT_ONCE: usize = 1_024;

impl Admin {
    /// All reflexes, or the one of this name, as whoever may observe the mesh sees them.
    pub(super) fn observe(
        &self,
        it: &mut Interaction,
        who: &Principal,
        name: Option<&str>,
    ) -> Result<Payload, Failure> {
        self.authorize(
            it,
            who,
            PolicyRequest::new(Action::Observe, Resource::Mesh),
            "the mesh",
        )?;
        Ok(match name {
            None => Payload::of(&self.services.reflexes.list()),
            Some(name) => Payload::of(&self.services.reflexes.describe(name)?),
        })
    }

    /// Has the reflex of this name forget what it remembers.
    pub(super) async fn forget_reflex(
        &self,
        it: &mut Interaction,
        who: &Principal,
        name: &str,
    ) -> Result<Payload, Failure> {
        let ask = PolicyRequest::new(Action::Overrule, Resource::Mesh);
        self.authorize(it, who, ask, "reflexes")?;
        // What callers make up stays out of the trail.
        if kgents_types::is_label(name) {
            it.target = format!("reflex:{name}");
        }
        self.intend(it).await?;
        let (reflexes, name) = (Arc::clone(&self.services.reflexes), name.to_owned());
        let forgotten = blocking(move || reflexes.forget(&name)).await?;
        Ok(Payload::of(&forgotten))
    }

    /// Does what reflexes want done, for as long as the mesh runs; may be dropped at any
    /// moment. Each is a call like anybody's, with the reflex as the caller.
    pub async fn run_reflex_calls(&self) {
        let Some(mut errands) = self.services.reflexes.take_outbox() else {
            return;
        };
        let room = Arc::new(Semaphore::new(AT_ONCE));
        while let Some(reflex_call) = errands.recv().await {
            let Ok(permit) = Arc::clone(&room).acquire_owned().await else {
                return;
            };
            let exchange = self.clone();
            tokio::spawn(async move {
                exchange.run_reflex_call(&reflex_call).await;
                drop(permit);
            });
        }
    }

    async fn run_reflex_call(&self, reflex_call: &ReflexCall) {
        let (who, lineage) = (reflex_call.who().clone(), reflex_call.lineage.clone());
        // Nobody reads a card that would be rewritten to this address.
        let reply = self
            .open_interaction(who, &reflex_call.call, lineage, &"".into())
            .await;
        if let ReplyBody::Once(Err(failure)) = reply.body {
            reflex_call.failed(&failure, self.clock.now_ms());
        }
    }
}
