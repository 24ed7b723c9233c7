//! Refreshes cards that came from a URL, when they are stale or a call cannot reach their
//! agent. A changed card is registered under the agent's existing name. A rejected card is
//! logged and changes nothing.

use super::Nucleus;
use super::background::interval;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kgents_a2a::card::Card;
use kgents_directory::SignatureStatus;
use kgents_directory::{Agent, Freshness};
use kgents_types::{Failure, FailureKind, Payload};
use kgents_upstream::endpoint;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How soon is noticed that a card is to be read.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Cards that are read at once, at most.
const AT_ONCE: usize = 64;

impl Nucleus {
    /// Keeps up with all cards for as long as the mesh runs.
    pub(super) async fn refresh_cards(&self) {
        let mut looks = interval(LOOK_EVERY);
        let mut reading: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
        loop {
            tokio::select! {
                _ = looks.tick() => {}
                Some(()) = reading.next() => continue,
            }
            let (directory, now) = (self.registry.directory(), Instant::now());
            // What servers of tools offer is read elsewhere.
            let mut agents = directory.agents().filter(|agent| !agent.card.is_server());
            while reading.len() < AT_ONCE
                && let Some(agent) = agents.next()
            {
                if agent.origin.url().is_some()
                    && let Some(known) = agent.renewal.begin(now)
                {
                    reading.push(Box::pin(self.refresh_card(Arc::clone(agent), known)));
                }
            }
        }
    }

    async fn refresh_card(&self, agent: Arc<Agent>, known: Freshness) {
        let url = agent.origin.url().unwrap_or_default();
        let fetched = self.exchange.dial.fetch_newer(url, &known).await;
        let (freshness, taken) = match fetched {
            Ok((None, freshness)) => (freshness, Ok(())),
            Ok((Some(card), freshness)) => (freshness, self.replace_card(&agent, url, card).await),
            // Its health tells of that.
            Err(Failure {
                kind: FailureKind::Unreachable | FailureKind::TimedOut,
                ..
            }) => (known, Ok(())),
            Err(failure) => (known, Err(failure)),
        };
        let why = taken.err().map(|failure| failure.message);
        if agent.renewal.end(Instant::now(), freshness, why.clone()) {
            let (agent, why) = (&agent.name, why.unwrap_or_default());
            tracing::warn!(
                agent,
                url,
                why,
                "rejected the agent's updated card; keeping the previous one"
            );
        }
    }

    /// Registers the card that an agent has now, where that is another one.
    async fn replace_card(
        &self,
        agent: &Arc<Agent>,
        url: &str,
        raw: Payload,
    ) -> Result<(), Failure> {
        let cards = &self.admin.services.cards;
        let raw = endpoint::resolve(raw, Some(url), agent.card.endpoint.as_deref());
        if unsigned(&raw) == unsigned(agent.card.raw()) && cards.standing(&raw) == agent.standing {
            return Ok(());
        }
        let mut card = self.admin.foreign_card(raw)?;
        card.endpoint.clone_from(&agent.card.endpoint);
        cards.admit(&card).await?;
        check_same_agent(agent, &card, &cards.standing(card.raw()))?;
        if self.renew(agent, card).await? {
            tracing::info!(agent = agent.name, url, "the agent's card changed");
        }
        Ok(())
    }

    /// [`Registry::renew`](kgents_registry::registry::Registry::renew), where it may block.
    pub(super) async fn renew(&self, agent: &Arc<Agent>, card: Card) -> Result<bool, Failure> {
        let (registry, agent) = (Arc::clone(&self.registry), Arc::clone(agent));
        let renewing = tokio::task::spawn_blocking(move || registry.renew(&agent, card));
        renewing.await.unwrap_or(Ok(false))
    }
}

/// A card without its signatures: some sign anew each time that they are asked.
fn unsigned(card: &Payload) -> Payload {
    card.amended(&[("signatures", None)])
}

/// Whether a card is of the agent that was registered, and of nobody who has come in its
/// place: by its name, and by who vouched for it.
///
/// # Errors
/// `Refused`, with what tells them apart.
fn check_same_agent(agent: &Agent, card: &Card, standing: &SignatureStatus) -> Result<(), Failure> {
    let refused = |message: String| Err(Failure::new(FailureKind::Refused, message));
    if card.name != agent.card.name {
        return refused(format!("`name`: the card now belongs to `{}`", card.name));
    }
    match agent.standing.signer() {
        Some(signer) if standing.signer() != Some(signer) => refused(format!(
            "`signatures`: `{signer}` signed the previous card but not this one"
        )),
        _ => Ok(()),
    }
}
