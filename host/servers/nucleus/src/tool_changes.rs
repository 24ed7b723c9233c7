//! Audits changes to the tools and instructions of MCP servers, and keeps the skills on their cards current.

use super::Nucleus;
use kgents_approvals::ToolChange;
use kgents_audit::DecisionOutcome;
use kgents_directory::Agent;
use kgents_exchange::Notice;
use kgents_ports::blocking;
use kgents_ports::{Effects, Upstream as _};
use kgents_registry::registrar::with_tools;
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::nucleus_id;
use kgents_types::json::clip;
use kgents_types::{Failure, Payload};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The part of a diff that an event holds. An approval has all of it.
const DIFF_CHARS_MAX: usize = 4_000;
/// Changes of one list that get a diff, so that a server cannot fill the trail quickly.
const DIFFS_MAX: usize = 64;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Nucleus {
    /// Records lists that were fetched for a call, and applies reviewers' decisions. Never returns.
    pub(super) async fn watch_tools(&self) {
        let mut decisions = self.approvals.changes();
        let mut recorded: HashMap<String, (Arc<Agent>, Option<Payload>)> = HashMap::new();
        let mut revisions = None;
        loop {
            let decided = self
                .exchange
                .clock
                .timeout(CHECK_INTERVAL, decisions.changed());
            let is_decided = decided.await.is_some();
            let directory = self.registry.directory();
            let current = Some((directory.revision, self.upstream.offers()));
            if std::mem::replace(&mut revisions, current) == current && !is_decided {
                continue;
            }
            let mut before = std::mem::take(&mut recorded);
            for server in directory
                .agents()
                .filter(|agent| agent.card.is_server() && !agent.is_remote())
            {
                let name = server.qualified_name();
                let mut offer = self.upstream.listed_offer(server);
                let is_same = before.remove(&name).is_some_and(|(known, old)| {
                    known.number() == server.number()
                        && old
                            .zip(offer.as_ref())
                            .is_some_and(|(old, new)| old.is_same(new))
                });
                if (!is_same || (is_decided && server.card.is_pinned()))
                    && let Err(failure) = self.record_tools(server).await
                {
                    tracing::warn!(
                        agent = server.name,
                        failure.message,
                        "failed to record the MCP server's tools"
                    );
                    offer = None;
                    revisions = None;
                }
                recorded.insert(name, (Arc::clone(server), offer));
            }
            // A deleted card may return, which must not approve its tools. Pins end with its access.
            for (name, _) in before
                .iter()
                .filter(|(_, (server, _))| !server.card.is_pinned())
            {
                if let Err(error) = self.pins.remove(name) {
                    tracing::warn!(agent = name, %error, "failed to remove the MCP server's stored tools");
                }
            }
        }
    }

    /// Audits what has changed in a server's cached list, records it, and updates the card.
    pub(super) async fn record_tools(&self, server: &Arc<Agent>) -> Result<(), Failure> {
        let _one_at_a_time = self.recording_tools.lock().await;
        // Whether it is pinned must come from its present card.
        let current = self.registry.directory().agent(&server.name).cloned();
        let Some((offer, server)) =
            current.and_then(|server| Some((self.upstream.listed_offer(&server)?, server)))
        else {
            return Ok(());
        };
        let pins = Arc::clone(&self.pins);
        let name = server.qualified_name();
        let listed = offer.clone();
        let changes = blocking(move || Ok(pins.changes(&name, &listed))).await?;
        self.audit_changes(&server, &changes).await?;
        let pins = Arc::clone(&self.pins);
        let approvals = Arc::clone(&self.approvals);
        let agent = Arc::clone(&server);
        let now_ms = self.exchange.clock.now_ms();
        blocking(move || {
            let review = agent
                .card
                .is_pinned()
                .then_some((&*approvals, agent.name.as_str()));
            pins.record(&agent.qualified_name(), &offer, review, now_ms)
        })
        .await?;
        let Some(offer) = self.upstream.offer(&server) else {
            return Ok(());
        };
        let card = with_tools(&server.card, &offer)?;
        let tools = card.skills.len();
        if card.skills != server.card.skills && self.renew(&server, card).await? {
            tracing::info!(agent = server.name, tools, "listed the MCP server's tools");
        }
        Ok(())
    }

    async fn audit_changes(&self, server: &Agent, changes: &[ToolChange]) -> Result<(), Failure> {
        let svid = nucleus_id(self.authority.trust_domain());
        let mut last = None;
        for (index, change) in changes.iter().enumerate() {
            let diff = if index < DIFFS_MAX {
                change.diff.chars().take(DIFF_CHARS_MAX).collect()
            } else {
                String::new()
            };
            let mut event = self.exchange.event(Notice {
                kind: ActionType::ToolChange,
                svid: &svid,
                target: &server.name,
                operation: &change.summary,
                outcome: DecisionOutcome::Allowed,
                reason: None,
            });
            let action = &mut event.spec.action;
            action.method = Method::ToolChange;
            action.tool = change.tool.as_deref().map(|tool| clip(tool, 256));
            action.diff = Some(diff).filter(|diff| !diff.is_empty());
            last = Some(self.exchange.audit.conclude(event, Effects::default())?);
        }
        match last {
            Some(position) => self.exchange.audit.durable(position).await,
            None => Ok(()),
        }
    }
}
