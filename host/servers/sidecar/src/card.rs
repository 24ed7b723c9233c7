//! Registers the card of the sidecar's agent, unless it was registered another way.

use crate::inbound::Inbound;
use crate::link::FailureLog;
use anyhow::anyhow;
use kgents_directory::Freshness;
use kgents_peer::messages;
use kgents_ports::Upstream as _;
use kgents_types::Payload;
use kgents_upstream::endpoint;
use std::time::{Duration, Instant};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How often a registered card is compared with the agent's.
const REFRESH_EVERY: Duration = Duration::from_secs(30);

pub async fn keep_registered(inbound: &Inbound, upstream: &str) {
    let who = &inbound.link.who;
    let mut failure_log = FailureLog::default();
    let mut registered: Option<(Payload, Instant)> = None;
    loop {
        let own = inbound.replica.agents.own();
        let is_due = own.as_ref().is_none_or(|agent| {
            agent.origin.is_sidecar()
                && registered
                    .as_ref()
                    .is_none_or(|(_, at)| at.elapsed() > REFRESH_EVERY)
        });
        let register = async {
            if who.agent_name() != who.name() {
                return Err(anyhow!(
                    "its namespace has no AgentCard `{}`, the name of its ServiceAccount",
                    who.agent_name()
                ));
            }
            let card = fetch(inbound, upstream).await?;
            if own.is_none() || registered.as_ref().is_none_or(|(known, _)| *known != card) {
                inbound.link.post(messages::CARD, &card).await?;
            }
            Ok(card)
        };
        if is_due {
            let result = register.await;
            failure_log.note("register the agent", &result);
            registered = result.ok().map(|card| (card, Instant::now()));
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// The agent's A2A card, or one made from its MCP tools.
async fn fetch(inbound: &Inbound, upstream: &str) -> anyhow::Result<Payload> {
    let no_card = match inbound
        .client
        .fetch_newer(upstream, &Freshness::default())
        .await
    {
        Ok((Some(card), _)) => return Ok(endpoint::resolve(card, Some(upstream), None)),
        Ok((None, _)) => "it sent no card".to_owned(),
        Err(failure) => failure.message,
    };
    let server = inbound.client.fetch_server(upstream).await;
    server.map_err(|_| anyhow!("`--upstream` is neither an A2A agent nor an MCP server: {no_card}"))
}
