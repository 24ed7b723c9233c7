//! The API with which a user manages her own logins at MCP servers.

use std::sync::Arc;
use std::time::Duration;

use crate::context::{AdminContext, mesh_decision};
use kgents_exchange::Interaction;
use kgents_login::connections::{
    Connection, ConnectionList, ConnectionRequest, Connections, Disconnected, LoginPage,
    LoginRedirect,
};
use kgents_ports::principal::Principal;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind, Target};
use kgents_upstream::dial::LoginServer;

/// How long the first user waits for the server's tools. They are listed later otherwise.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct ConnectionService {
    pub context: AdminContext,
    pub store: Arc<Connections>,
}

impl ConnectionService {
    pub fn list(
        &self,
        interaction: &mut Interaction,
        user: &Principal,
    ) -> Result<ConnectionList, Failure> {
        let agents = self
            .context
            .usable_agents(user, |agent| agent.card.user_login().is_some())?;
        let servers: Vec<_> = agents
            .iter()
            .filter_map(|agent| LoginServer::of(agent))
            .collect();
        interaction.set_decision(mesh_decision(true));
        Ok(self
            .store
            .list(user, &servers, |name| self.context.login_server(name)))
    }

    pub async fn begin(
        &self,
        interaction: &mut Interaction,
        user: &Principal,
        name: &str,
        request: ConnectionRequest,
    ) -> Result<LoginPage, Failure> {
        let exchange = &self.context.exchange;
        interaction.set_target(clip(name, 64));
        match &request.link {
            // Her link is enough, since the policies may permit only the agent that acts for her.
            Some(link) => decided(interaction, self.store.check_link(name, user, link))?,
            None => drop(exchange.visible(interaction, user, &Target::Agent(name.to_owned()))?),
        }
        let server = self.context.login_server(name).ok_or_else(|| {
            let message =
                format!("`{name}` is not an MCP server of this cluster that needs a login");
            Failure::new(FailureKind::Refused, message).hint("`kgents connect` lists those")
        })?;
        exchange.intend(interaction).await?;
        Arc::clone(&self.store).begin(server, user).await
    }

    pub async fn complete(
        &self,
        interaction: &mut Interaction,
        user: &Principal,
        name: &str,
        redirect: LoginRedirect,
    ) -> Result<Connection, Failure> {
        let exchange = &self.context.exchange;
        interaction.set_target(clip(name, 64));
        exchange.intend(interaction).await?;
        let server = self.context.login_server(name);
        let identity = Arc::clone(&exchange.identity);
        let completing = Arc::clone(&self.store).complete(server, user.clone(), redirect, identity);
        let connection = decided(interaction, completing.await)?;
        let directory = exchange.catalog.directory();
        let upstream = &exchange.upstream;
        if let Some(agent) = directory.agent(name) {
            if upstream.offer(agent).is_none() {
                // The server's status has a failure.
                let _ = tokio::time::timeout(LISTING_TIMEOUT, upstream.read_offer(agent)).await;
            }
            // Her clients then learn that their tools have changed.
            upstream.refresh_own_offer(agent, user, false).await;
        }
        Ok(connection)
    }

    pub async fn delete(
        &self,
        interaction: &mut Interaction,
        user: &Principal,
        name: &str,
    ) -> Result<Disconnected, Failure> {
        interaction.set_target(clip(name, 64));
        self.context.exchange.intend(interaction).await?;
        let deleting =
            Arc::clone(&self.store).disconnect(name, self.context.login_server(name), user);
        decided(interaction, deleting.await)
    }
}

/// Notes the mesh's own decision in the audit event.
fn decided<T>(interaction: &mut Interaction, result: Result<T, Failure>) -> Result<T, Failure> {
    let is_denied = result
        .as_ref()
        .is_err_and(|failure| failure.kind == FailureKind::Denied);
    interaction.set_decision(mesh_decision(!is_denied));
    result
}
