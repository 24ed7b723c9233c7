//! Registers and removes agents for a caller of the API.

use super::Admin;
use super::views::{RegisteredAgent, RemovedAgent};
use kgents_a2a::card::Card;
use kgents_a2a::card::interface::STDIO_SCHEME;
use kgents_directory::Freshness;
use kgents_exchange::exchange::Interaction;
use kgents_exchange::exchange::blocking;
use kgents_exchange::ports::{Action, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_registry::registry::Entry;
use kgents_types::{Binding, Failure, FailureKind, Operation, Payload, Registration, Target};
use kgents_upstream::endpoint;
use std::sync::Arc;

impl Admin {
    pub(super) async fn register(
        &self,
        it: &mut Interaction,
        who: &Principal,
        registration: &Registration,
    ) -> Result<Payload, Failure> {
        // May they at all? Asked before anything is fetched for them.
        let wanted = registration.name.as_deref().unwrap_or("*").to_owned();
        let ask = PolicyRequest::new(Action::Register, Resource::AgentName(&wanted));
        self.authorize(it, who, ask, &wanted)?;
        self.intend(it).await?;
        if let Some(primary) = self.services.primary.get() {
            let write = (Target::Mesh, Operation::RegisterAgent(registration.clone()));
            let registered = self.forward_write(&**primary, (it, who), write).await?;
            let name: Option<String> = registered
                .member("name")
                .and_then(|name| serde_json::from_slice(name.as_bytes()).ok());
            let name_here =
                name.map(|name| Payload::of(&kgents_directory::remote_name(&name, primary.name())));
            return Ok(registered.amended(&[("name", name_here)]));
        }
        let entry = self.entry(registration).await?;
        self.services.cards.admit(&entry.card).await?;
        if entry.name != wanted {
            let ask = PolicyRequest::new(Action::Register, Resource::AgentName(&entry.name));
            self.authorize(it, who, ask, &entry.name)?;
        }
        it.target.clone_from(&entry.name);
        self.services.registry.check_unfiled(&entry.name)?;
        let (registry, name) = (Arc::clone(&self.services.registry), entry.name.clone());
        let (revision, created) = blocking(move || registry.put(vec![entry])).await?;
        self.metrics
            .count_agents(self.services.registry.directory().len());
        let created = created.first().copied().unwrap_or(false);
        let warnings = match registration.probe {
            true => self.endpoint_warnings(&name).await,
            false => Vec::new(),
        };
        Ok(Payload::of(&RegisteredAgent {
            name: &name,
            revision,
            created,
            warnings,
        }))
    }

    /// Reads a card from elsewhere, which may ask for less than one in the mesh folder.
    ///
    /// # Errors
    /// `Refused`, with what it may not.
    pub fn foreign_card(&self, raw: Payload) -> Result<Card, Failure> {
        let card = Card::parse(raw)?;
        for interface in &card.interfaces {
            self.dial.admits(&interface.url)?;
        }
        if card
            .interfaces
            .iter()
            .any(|i| i.url.starts_with(STDIO_SCHEME))
        {
            return Err(refused(
                "`program` is not allowed through the API: it would run on the mesh's machine",
            )
            .hint("put the card in agents/ in the mesh folder"));
        }
        if !card.credentials.is_empty() {
            return Err(refused(
                "`credentials` is not allowed through the API: it refers to secrets on the \
                 mesh's machine",
            )
            .hint("put the card in agents/ in the mesh folder"));
        }
        Ok(card)
    }

    /// Fetches a card by its URL or its agent's base URL, and resolves its endpoints.
    ///
    /// # Errors
    /// When no card is found there.
    pub async fn fetch_card(
        &self,
        url: &str,
        given_endpoint: Option<&str>,
    ) -> Result<Payload, Failure> {
        let (card, _) = self.dial.fetch_newer(url, &Freshness::default()).await?;
        let card = card.ok_or_else(|| refused(&format!("`url`: `{url}` answered 304")))?;
        Ok(endpoint::resolve(card, Some(url), given_endpoint))
    }

    /// Why calls to an agent that was just registered may fail.
    async fn endpoint_warnings(&self, name: &str) -> Vec<String> {
        let directory = self.services.registry.directory();
        let agent = directory.agent(name);
        let Some((agent, interface)) =
            agent.and_then(|agent| Some((agent, agent.card.interface()?)))
        else {
            return Vec::new();
        };
        let url = &interface.url;
        let is_elsewhere = |source: &&str| {
            agent.card.endpoint.is_none()
                && interface.binding != Binding::Grpc
                && !endpoint::is_same_origin(source, url)
        };
        let problem = match agent.origin.url().filter(is_elsewhere) {
            _ if !self.services.health.is_reachable(agent).await => "cannot be reached".to_owned(),
            Some(source) => format!("is on a different origin than its card, `{source}`"),
            None => return Vec::new(),
        };
        vec![format!(
            "its endpoint `{url}` {problem}; if it is wrong, add the agent again with --url URL"
        )]
    }

    async fn entry(&self, registration: &Registration) -> Result<Entry, Failure> {
        let (url, server) = (&registration.url, &registration.mcp);
        let endpoint = registration.endpoint.as_deref();
        let (raw, source) = match (url, &registration.card, server) {
            (Some(url), None, None) => (self.fetch_card(url, endpoint).await?, url.clone()),
            (None, Some(card), None) => (card.clone(), "api".to_owned()),
            (None, None, Some(url)) => (self.dial.fetch_server(url).await?, url.clone()),
            _ => return Err(refused("set exactly one of `url`, `card` and `mcp`")),
        };
        let mut card = self.foreign_card(raw)?;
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

    pub(super) async fn remove(
        &self,
        it: &mut Interaction,
        who: &Principal,
        target: &Target,
    ) -> Result<Payload, Failure> {
        let agent = self.visible(it, who, target)?;
        let name = agent.name.clone();
        self.authorize(
            it,
            who,
            PolicyRequest::new(Action::Remove, Resource::Agent(&agent)),
            &name,
        )?;
        it.target.clone_from(&name);
        self.intend(it).await?;
        if let Some(primary) = self.services.primary.get()
            && agent.is_remote()
            && *agent.cluster == *primary.name()
        {
            let write = (
                Target::Agent(agent.home_name().to_owned()),
                Operation::RemoveAgent,
            );
            return self.forward_write(&**primary, (it, who), write).await;
        }
        let registry = Arc::clone(&self.services.registry);
        let gone = name.clone();
        let revision = blocking(move || registry.remove(&gone)).await?;
        self.metrics
            .count_agents(self.services.registry.directory().len());
        Ok(Payload::of(&RemovedAgent {
            name: &name,
            revision,
        }))
    }
}

fn refused(text: &str) -> Failure {
    Failure::new(FailureKind::Refused, text)
}
