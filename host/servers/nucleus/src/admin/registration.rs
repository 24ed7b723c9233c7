//! Registers and removes agents for a caller of the API.

use super::primary::{NEEDS_SOURCE, name_only, record_for_replica};
use super::views::{RegisteredAgent, RemovedAgent};
use super::{Admin, fetch_card, parse_remote_card};
use kgents_admin::api::{EndedAccess, Retirement};
use kgents_admin::governance::NameService;
use kgents_exchange::Interaction;
use kgents_mcp::version::MODERN;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_registry::{Entry, Registrant};
use kgents_types::resources::{ApiVersion, Kind};
use kgents_types::{Binding, Failure, FailureKind, Operation, Payload, Registration, Target};
use kgents_upstream::dial::{LoginServer, NEEDS_CREDENTIALS};
use kgents_upstream::endpoint;
use serde_json::json;
use std::sync::Arc;

impl Admin {
    pub(super) async fn register(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        registration: &Registration,
    ) -> Result<Payload, Failure> {
        // Authorize before fetching anything on the caller's behalf.
        let requested_name = registration.name.as_deref().unwrap_or("*").to_owned();
        let policy_request =
            PolicyRequest::new(Action::Register, Resource::AgentName(&requested_name));
        self.authorize(interaction, principal, policy_request, &requested_name)?;
        self.intend(interaction).await?;
        if let Some(home) = principal.home_cluster()
            && *registration == name_only(&requested_name)
        {
            return record_for_replica(interaction, &requested_name, home);
        }
        let entry = self.entry(registration).await?;
        self.services.cards.admit(&entry.card).await?;
        if entry.name != requested_name {
            let policy_request =
                PolicyRequest::new(Action::Register, Resource::AgentName(&entry.name));
            self.authorize(interaction, principal, policy_request, &entry.name)?;
        }
        interaction.set_target(&entry.name);
        self.services.registry.check_api_managed(&entry.name)?;
        let mut warnings = Vec::new();
        warnings.extend(
            self.ask_primary(interaction, principal, &entry.name)
                .await?,
        );
        warnings.extend(self.take_name(principal, &entry).await?);
        let needs_login = entry.card.user_login().is_some();
        let registry = Arc::clone(&self.services.registry);
        let name = entry.name.clone();
        let registrant = match self.names() {
            Some(names) if names.is_administrator(principal) => Registrant::Mesh,
            _ => Registrant::Caller,
        };
        let (revision, created) =
            blocking(move || registry.put_for(registrant, vec![entry])).await?;
        self.metrics
            .count_agents(self.services.registry.directory().len());
        let created = created.first().copied().unwrap_or(false);
        if registration.probe {
            warnings.extend(self.endpoint_warnings(&name).await);
        }
        let named_by = self.names().map(|it| it.policies_naming(principal, &name));
        Ok(Payload::of(&RegisteredAgent {
            name: &name,
            revision,
            created,
            warnings,
            needs_login,
            named_by: named_by.unwrap_or_default(),
        }))
    }

    fn names(&self) -> Option<Arc<NameService>> {
        Some(self.governance().ok()?.names())
    }

    /// Ends the access of another agent that had the entry's name, unless a namespace holds that
    /// name. Returns a warning if anything was revoked.
    async fn take_name(
        &self,
        principal: &Principal,
        entry: &Entry,
    ) -> Result<Option<String>, Failure> {
        let reservation = self.services.registry.conflicting_reservation(entry);
        let is_free_to_take = reservation.is_some_and(|it| it.namespace.is_none());
        let Some(names) = self.names().filter(|_| is_free_to_take) else {
            return Ok(None);
        };
        let ending = names.release_for(principal, &entry.name, Retirement::default());
        let revoked = ending.await?.revoked.join(", ");
        Ok((!revoked.is_empty())
            .then(|| format!("another agent had this name, so these were revoked: {revoked}")))
    }

    /// Returns reasons why calls to a newly registered agent may fail.
    async fn endpoint_warnings(&self, name: &str) -> Vec<String> {
        let directory = self.services.registry.directory();
        let agent = directory.agent(name);
        let Some((agent, interface)) =
            agent.and_then(|agent| Some((agent, agent.card.interface()?)))
        else {
            return Vec::new();
        };
        let url = &interface.url;
        let is_cross_origin = |source: &&str| {
            agent.card.endpoint.is_none()
                && interface.binding != Binding::Grpc
                && !endpoint::is_same_origin(source, url)
        };
        let reached = self.services.health.check_reachable(agent).await;
        let problem = match (reached, agent.origin.url().filter(is_cross_origin)) {
            (Err(Some(failure)), _) => {
                let why = failure.message.replacen(&format!("`{name}`"), "it", 1);
                format!(
                    "cannot be reached: {}",
                    why.trim_start_matches("it cannot be reached: ")
                )
            }
            (Err(None), _) => "cannot be reached".to_owned(),
            (Ok(()), Some(source)) => format!("is on a different origin than its card, `{source}`"),
            (Ok(()), None) => return Vec::new(),
        };
        vec![format!(
            "its endpoint `{url}` {problem}; if it is wrong, add the agent again with --url URL"
        )]
    }

    async fn entry(&self, registration: &Registration) -> Result<Entry, Failure> {
        let url = &registration.url;
        let server = &registration.mcp;
        let endpoint = registration.endpoint.as_deref();
        let (raw, source) = match (url, &registration.card, server) {
            (Some(url), None, None) => (
                fetch_card(&*self.upstream, url, endpoint).await?,
                url.clone(),
            ),
            (None, Some(card), None) => (card.clone(), "api".to_owned()),
            (None, None, Some(url)) => (self.server_card(url, registration).await?, url.clone()),
            _ => return Err(refused(NEEDS_SOURCE)),
        };
        let mut card = parse_remote_card(&*self.upstream, raw)?;
        card.endpoint.clone_from(&registration.endpoint);
        let name = match &registration.name {
            Some(name) => name.clone(),
            None => card.label().ok_or_else(|| {
                refused("`name`: cannot derive an RFC 1123 label from the card's name")
                    .hint("set a name: --name NAME")
            })?,
        };
        if !kgents_types::is_label(&name) {
            return Err(
                refused(&format!("`name`: `{name}` is not an RFC 1123 label")).hint(
                    "use at most 63 lower-case letters, digits and `-`, for example \
                         `my-agent`",
                ),
            );
        }
        Ok(Entry { name, card, source })
    }

    /// Builds the card of an MCP server. One that requires OAuth gets each user's own login.
    async fn server_card(
        &self,
        url: &str,
        registration: &Registration,
    ) -> Result<Payload, Failure> {
        let refusal = match self.upstream.fetch_server(url).await {
            Err(failure) if failure.message.contains(NEEDS_CREDENTIALS) => failure,
            fetched => return fetched,
        };
        // The server does not tell its name before a login.
        let from_host = || kgents_types::slug(url.parse::<http::Uri>().ok()?.host()?);
        let server = LoginServer {
            name: registration
                .name
                .clone()
                .or_else(from_host)
                .unwrap_or_default(),
            url: url.to_owned(),
            ..LoginServer::default()
        };
        if !self.services.connections.requires_login(&server).await? {
            return Err(refusal);
        }
        Ok(Payload::of(&json!({
            "apiVersion": ApiVersion::V1,
            "kind": Kind::AgentCard,
            "metadata": { "name": server.name },
            "spec": {
                "description": format!("Tools of {}", server.name),
                "version": "1",
                "interfaces": [{ "url": url, "binding": Binding::Mcp, "version": MODERN }],
                "credentials": { "authorizationCode": {} },
            },
        })))
    }

    pub(super) async fn remove(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        target: &Target,
    ) -> Result<Payload, Failure> {
        let registry = Arc::clone(&self.services.registry);
        if let (Target::Agent(name), Some(names)) = (target, self.names())
            && registry.reservation(name).is_some()
            && names.is_administrator(principal)
        {
            interaction.set_target(name);
            let request = PolicyRequest::new(Action::Remove, Resource::AgentName(name));
            self.authorize(interaction, principal, request, name)?;
            self.intend(interaction).await?;
            let access = names.release_for(principal, name, Retirement::default());
            let access = access.await?;
            let revision = registry.directory().revision;
            return Ok(Payload::of(&RemovedAgent {
                name,
                revision,
                access,
            }));
        }
        let agent = self.visible(interaction, principal, target)?;
        let name = agent.name.clone();
        self.authorize(
            interaction,
            principal,
            PolicyRequest::new(Action::Remove, Resource::Agent(&agent)),
            &name,
        )?;
        interaction.set_target(&name);
        self.intend(interaction).await?;
        if let Some(primary) = &self.services.extensions.primary
            && agent.is_remote()
            && *agent.cluster == *primary.name()
        {
            let target = Target::Agent(agent.home_name().to_owned());
            return self
                .forward_write(
                    &**primary,
                    interaction,
                    principal,
                    target,
                    Operation::RemoveAgent,
                )
                .await;
        }
        let (revision, access) = match self.names() {
            Some(names) => names.remove(principal, &agent).await?,
            None => {
                let revision = blocking(move || registry.remove(&agent.name)).await?;
                (revision, EndedAccess::default())
            }
        };
        self.metrics
            .count_agents(self.services.registry.directory().len());
        Ok(Payload::of(&RemovedAgent {
            name: &name,
            revision,
            access,
        }))
    }
}

fn refused(text: &str) -> Failure {
    Failure::new(FailureKind::Refused, text)
}
