//! Lists the tools of MCP servers for all callers: for policies, pins, routing and search. A user's
//! own list is in `own_offers`.

use super::UpstreamClient;
use super::backends::Backend;
use super::failures::no_interface;
use super::user_login::LoginServer;
use crate::balancer::Replicas;
use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_mcp::exchange_adapter::USER_TOKEN;
use kgents_ports::affinity::Affinity;
use kgents_ports::delegation::Hop;
use kgents_types::{Failure, FailureKind, Payload};

impl UpstreamClient {
    /// Fetches an MCP server's offer from one of its replicas.
    pub(super) async fn read_any_offer(&self, agent: &Agent) -> Result<Payload, Failure> {
        let backends = self.backends(agent, None);
        let replicas = Replicas {
            name: &agent.name,
            list: &backends
                .iter()
                .map(|backend| backend.replica)
                .collect::<Vec<_>>(),
            probe: &|index| Some(self.responds(agent, *backends.get(index)?)),
        };
        let read = |index: usize| -> BoxFuture<'_, _> {
            let backend = backends.get(index).copied();
            Box::pin(async move {
                let backend = backend.ok_or_else(|| no_interface(agent))?;
                self.read_offer_at(agent, backend).await
            })
        };
        if backends.len() < 2 {
            return read(0).await;
        }
        // Always the same replica, so that the list does not alternate during a rollout.
        let affinity = Affinity {
            key: Some(0),
            ..Affinity::default()
        };
        let (offer, _) = self.balancer.send(replicas, true, &affinity, read).await?;
        Ok(offer)
    }

    /// Fetches the offer of one replica. A server that needs a login is asked as one of its users.
    pub(super) async fn read_offer_at(
        &self,
        agent: &Agent,
        backend: Backend<'_>,
    ) -> Result<Payload, Failure> {
        let shared = self.servers.of(agent, backend);
        let sent = &self.credentials.sent;
        let url = &backend.interface.url;
        let Some((server, tokens)) = LoginServer::of(agent).zip(self.servers.user_tokens.as_ref())
        else {
            let mask = sent.mask_for(agent, url, None);
            return self.servers.read(agent, &shared, mask).await;
        };
        // A short outage must not replace the list by another user's.
        let is_for_next_user = |failure: &Failure| {
            failure.kind != FailureKind::Unreachable || self.servers.offer(agent).is_none()
        };
        let mut refusal = None;
        for user in tokens.listing_users(&server) {
            let mask = sent.mask_for(agent, url, Some(&user));
            let hop = Hop {
                callers: vec![user],
                ..Hop::default()
            };
            let remote = self.servers.of_chain(agent, backend, Some(&hop));
            match self.servers.read(agent, &remote, mask).await {
                Err(failure) if is_for_next_user(&failure) => refusal = Some(failure),
                result => return result,
            }
        }
        if let Some(mut refusal) = refusal {
            // The message can have that user's link or account, and others get this failure.
            if refusal.kind != FailureKind::Unreachable {
                let message = format!("`{}` refuses to list its tools for its users", agent.name);
                // The server's own words are for the operator.
                let said = refusal.agent_error.is_some().then_some(refusal.message);
                let said = refusal.detail.map(String::from).or(said);
                refusal = Failure::new(FailureKind::Denied, message).fact(USER_TOKEN, "REJECTED");
                if let Some(said) = said {
                    refusal = refusal.with_detail(&said);
                }
            }
            self.servers.note_no_user(agent, Some(&refusal));
            return Err(refusal);
        }
        if !self.servers.status(agent).awaits_login {
            let checked = tokens.check_metadata(&server).await;
            self.servers.note_no_user(agent, checked.as_ref().err());
            checked?;
        }
        let user = server.settings.list_as.as_ref();
        let user = user.map_or_else(
            || "a user".to_owned(),
            |name| {
                format!(
                    "the user `{}` of `listAs`",
                    kgents_types::caller::display_name(name)
                )
            },
        );
        let message = format!("`{}` lists its tools once {user} has connected", agent.name);
        Err(Failure::new(FailureKind::Denied, message).fact(USER_TOKEN, "MISSING"))
    }
}
