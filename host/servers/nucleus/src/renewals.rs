//! Refreshes cards that came from a URL, when they are stale or a call cannot reach their
//! agent. A changed card is registered under the agent's existing name. A rejected card is
//! logged and changes nothing.

use super::Nucleus;
use crate::admin::parse_remote_card;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kgents_codecs::card::Card;
use kgents_directory::SignatureStatus;
use kgents_directory::{Agent, Freshness};
use kgents_types::{Failure, FailureKind, Payload};
use kgents_upstream::endpoint;
use kgents_upstream::masking::masked_url;
use std::sync::Arc;
use std::time::Duration;

/// How often cards are checked for staleness.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CONCURRENT_FETCHES_MAX: usize = 64;

impl Nucleus {
    /// Refreshes stale cards until the future is dropped.
    pub(super) async fn refresh_cards(&self) {
        let mut ticks = self.interval(CHECK_INTERVAL);
        let mut fetches: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                Some(()) = fetches.next() => continue,
            }
            let directory = self.registry.directory();
            let now = self.exchange.clock.instant();
            // MCP servers are refreshed in `servers`.
            let mut agents = directory.agents().filter(|agent| !agent.card.is_server());
            while fetches.len() < CONCURRENT_FETCHES_MAX
                && let Some(agent) = agents.next()
            {
                if agent.origin.url().is_some()
                    && let Some(previous) = agent.renewal.begin(now)
                {
                    fetches.push(Box::pin(self.refresh_card(Arc::clone(agent), previous)));
                }
            }
        }
    }

    async fn refresh_card(&self, agent: Arc<Agent>, previous: Freshness) {
        let url = agent.origin.url().unwrap_or_default();
        let fetched = self.exchange.upstream.fetch_newer(url, &previous).await;
        let (freshness, result) = match fetched {
            Ok((None, freshness)) => (freshness, Ok(())),
            Ok((Some(card), freshness)) => (freshness, self.replace_card(&agent, url, card).await),
            // The agent's health status already reports this.
            Err(Failure {
                kind: FailureKind::Unreachable | FailureKind::TimedOut,
                ..
            }) => (previous, Ok(())),
            Err(failure) => (previous, Err(failure)),
        };
        let why = result.err().map(|failure| failure.message);
        if agent
            .renewal
            .end(self.exchange.clock.instant(), freshness, why.clone())
        {
            let agent = &agent.name;
            let why = why.unwrap_or_default();
            tracing::warn!(
                agent,
                url = masked_url(url),
                why,
                "rejected the agent's updated card; keeping the previous one"
            );
        }
    }

    /// Registers the fetched card if it differs from the current one.
    async fn replace_card(
        &self,
        agent: &Arc<Agent>,
        url: &str,
        raw: Payload,
    ) -> Result<(), Failure> {
        let cards = &self.cards;
        let raw = endpoint::resolve(raw, Some(url), agent.card.endpoint.as_deref());
        if unsigned(&raw) == unsigned(agent.card.raw())
            && cards.verify_signatures(&raw) == agent.signature_status
        {
            return Ok(());
        }
        let mut card = parse_remote_card(&*self.upstream, raw)?;
        card.endpoint.clone_from(&agent.card.endpoint);
        cards.admit(&card).await?;
        check_same_agent(agent, &card, &cards.verify_signatures(card.raw()))?;
        if self.renew(agent, card).await? {
            tracing::info!(
                agent = agent.name,
                url = masked_url(url),
                "the agent's card changed"
            );
        }
        Ok(())
    }

    /// Runs [`Registry::renew`](kgents_registry::Registry::renew) on a blocking thread.
    pub(super) async fn renew(&self, agent: &Arc<Agent>, card: Card) -> Result<bool, Failure> {
        let registry = Arc::clone(&self.registry);
        let agent = Arc::clone(agent);
        let renewing = tokio::task::spawn_blocking(move || registry.renew(&agent, card));
        renewing.await.unwrap_or(Ok(false))
    }
}

/// Removes a card's signatures for comparison, since some agents sign it anew for each request.
fn unsigned(card: &Payload) -> Payload {
    card.amended(&[("signatures", None)])
}

/// Refuses a new card that has another name or signer, since another agent may have taken over the
/// URL.
fn check_same_agent(agent: &Agent, card: &Card, standing: &SignatureStatus) -> Result<(), Failure> {
    let refused = |message: String| Err(Failure::new(FailureKind::Refused, message));
    if card.name != agent.card.name {
        return refused(format!("`name`: the card now belongs to `{}`", card.name));
    }
    match agent.signature_status.signer() {
        Some(signer) if standing.signer() != Some(signer) => refused(format!(
            "`signatures`: `{signer}` signed the previous card but not this one"
        )),
        _ => Ok(()),
    }
}
