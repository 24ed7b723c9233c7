//! Keeps the items of the standbys' view up to date, at the leader.

use std::collections::BTreeSet;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kgents_authorization::PolicyStore;
use kgents_codecs::card::declarations::SUBJECT_LABEL;
use kgents_codecs::card::declarations::enforces_delegation;
use kgents_directory::Agent;
use kgents_engine::reflexes::{Manifest, ReflexAction};
use kgents_exchange::Exchange;
use kgents_mcp::catalog::Offer;
use kgents_peer::items::{AgentItem, EndpointItem};
use kgents_peer::server::json;
use kgents_ports::delegation::Settings;
use kgents_ports::principal::Principal;
use kgents_ports::{Policy as _, Upstream as _};
use kgents_records::journal::Journal;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_replication::{Cursor, Update};
use kgents_sidecar_api::Sidecars;
use kgents_types::{Failure, Payload};
use kgents_upstream::dial::{ServicePods, UpstreamClient};
use kgents_view::detect::{ChangedRule, Versions};

use crate::messages::{self, Svid, WholeAgent};

/// The leader's subsystems that standbys depend on.
pub struct Sources {
    /// The digest of the shared settings of mesh.yaml that this replica runs on.
    pub settings_digest: String,
    /// Authenticates and routes.
    pub exchange: Exchange,
    /// Appends records, and keeps the ledger.
    pub journal: Arc<Journal>,
    /// The active policies.
    pub policies: Arc<PolicyStore>,
    /// The deployed reflexes.
    pub reflexes: Arc<Reflexes>,
    /// Knows the tools of MCP servers, and the pods behind Services.
    pub upstream: Arc<UpstreamClient>,
    /// Knows the sidecars, and has the SVID to call them with.
    pub sidecars: Arc<Sidecars>,
    /// Counts the pauses and resumptions of agents.
    pub pause_changes: Box<dyn Fn() -> u64 + Send + Sync>,
    /// Whether another replica has taken over.
    pub is_deposed: Box<dyn Fn() -> bool + Send + Sync>,
    /// The pages of the admin listener.
    pub admin_page: Box<AdminPage>,
    /// Compares a standby's faults with the leader's.
    pub shared_faults: Box<SharedFaults>,
}

/// Returns those of the named settings that the leader cannot use.
pub type SharedFaults =
    dyn Fn(BTreeSet<String>) -> BoxFuture<'static, BTreeSet<String>> + Send + Sync;

/// Returns the page at a path, if there is one. Fails if a caller is given who may not read it.
pub type AdminPage =
    dyn Fn(&str, Option<&Principal>) -> Result<Option<serde_json::Value>, Failure> + Send + Sync;

/// The items, and the versions that they were made from.
pub(crate) struct Publisher {
    items: kgents_replication::Publisher,
    /// The last change that could alter a decision.
    decisive: u64,
    policies: Option<u64>,
    versions: Versions,
    /// The `Agent::number` of each item, and whether the agent is paused.
    agents: HashMap<String, (u64, bool)>,
    pods: HashMap<String, Arc<[ServicePods]>>,
    sidecars: Arc<BTreeMap<String, EndpointItem>>,
    svid: Option<Arc<kgents_svid::Credentials>>,
}

impl Publisher {
    pub fn new(epoch: u64) -> Self {
        Self {
            items: kgents_replication::Publisher::new(epoch),
            decisive: 0,
            policies: None,
            versions: Versions::default(),
            agents: HashMap::new(),
            pods: HashMap::new(),
            sidecars: Arc::default(),
            svid: None,
        }
    }

    pub fn since(&self, cursor: Cursor) -> Update<'_> {
        self.items.since(cursor)
    }

    /// Updates what calls are decided by. Returns the oldest cursor at which they are decided alike.
    /// Cheap if nothing has changed.
    pub fn refresh_decisive(&mut self, sources: &Sources) -> Cursor {
        let before = self.items.cursor();
        self.agents(sources);
        self.policies(sources);
        self.reflexes(sources);
        let limits = sources.reflexes.limited();
        self.items.set(messages::LIMITS, Some(json(&limits)));
        let deciders = sources.policies.replaced_deciders();
        self.items
            .set(messages::DECIDERS, deciders.as_deref().map(json));
        let revoked = json(&*sources.sidecars.revoked());
        self.items.set(messages::REVOKED, Some(revoked));
        let after = self.items.cursor();
        if after != before {
            self.decisive = after.sequence;
        }
        Cursor {
            sequence: self.decisive,
            ..after
        }
    }

    /// Updates the stopped requests, whose streams a standby ends.
    pub fn refresh_stopped(&mut self, sources: &Sources) {
        let stopped = sources.exchange.delegation.calls.stopped();
        let item = (!stopped.is_empty()).then(|| json(&stopped));
        self.items.set(messages::STOPPED, item);
    }

    /// Updates where agents run.
    pub fn refresh_addresses(&mut self, sources: &Sources) {
        let pods = sources.upstream.service_endpoints.all();
        if pods != self.pods {
            let items = pods
                .iter()
                .map(|(agent, pods)| (agent.clone(), json(&&**pods)));
            self.replace(messages::PODS, items.collect());
            self.pods = pods;
        }
        let sidecars = sources.sidecars.endpoints();
        if sidecars != self.sidecars {
            let items = sidecars
                .iter()
                .map(|(agent, it)| (agent.clone(), json(&it.endpoint)));
            self.replace(messages::SIDECARS, items.collect());
            self.sidecars = sidecars;
        }
        if let Some(svid) = sources.sidecars.credentials()
            && !self
                .svid
                .as_ref()
                .is_some_and(|known| Arc::ptr_eq(known, &svid))
        {
            let item = Svid {
                chain: svid.chain.clone(),
                key: svid.key.clone(),
                bundle: svid.bundle.clone(),
                accepts_pod_ids: svid.accepts_pod_ids,
                seal_key: Some(sources.sidecars.seal_key()),
            };
            self.items.set(messages::SVID, Some(json(&item)));
            self.svid = Some(svid);
        }
    }

    fn replace(&mut self, prefix: &str, items: BTreeMap<String, Bytes>) {
        self.items.retain(prefix, |name| items.contains_key(name));
        for (name, value) in items {
            self.items.set(&format!("{prefix}{name}"), Some(value));
        }
    }

    fn agents(&mut self, sources: &Sources) {
        let directory = sources.exchange.catalog.directory();
        let offers = sources.upstream.offers() + (sources.pause_changes)();
        if !self.versions.have_agents_changed(&directory, offers) {
            return;
        }
        // A standby of a release without delegation can serve calls only while nothing enforces it.
        let settings = sources.exchange.delegation.settings;
        let is_used = settings != Settings::default()
            || directory
                .agents()
                .any(|agent| enforces_delegation(&agent.card.labels));
        let item = is_used.then(|| json(&settings));
        self.items.set(messages::DELEGATION, item);
        self.agents
            .retain(|name, _| directory.agent(name).is_some());
        self.items
            .retain(messages::AGENT, |name| directory.agent(name).is_some());
        for agent in directory.agents() {
            let is_server = agent.card.is_server();
            let version = (agent.number(), agent.is_paused());
            if self.agents.get(&agent.name) == Some(&version) && !is_server {
                continue;
            }
            self.agents.insert(agent.name.clone(), version);
            let offer = is_server.then(|| sources.upstream.offer(agent)).flatten();
            let item = WholeAgent {
                is_for_leader: is_for_leader(agent, offer.as_ref()),
                ca_file: agent
                    .card
                    .call_settings
                    .ca_file
                    .as_deref()
                    .map(str::to_owned),
                interfaces: agent.card.interfaces.clone(),
                // Only the leader uses a login, and a standby of an earlier release cannot read one.
                credentials: match agent.card.user_login() {
                    Some(_) => Vec::new(),
                    None => agent.card.credentials.clone(),
                },
                item: AgentItem::of(agent, std::iter::empty(), offer),
            };
            let key = format!("{}{}", messages::AGENT, agent.name);
            self.items.set(&key, Some(json(&item)));
        }
    }

    fn policies(&mut self, sources: &Sources) {
        let generation = sources.policies.generation();
        if self.policies.replace(generation) == Some(generation) {
            return;
        }
        let sets = sources.policies.sources().into_iter().map(|set| {
            let name = set.namespace.as_ref().map_or("", |(_, name)| name);
            (name.to_owned(), json(&set))
        });
        self.replace(messages::POLICIES, sets.collect());
    }

    fn reflexes(&mut self, sources: &Sources) {
        let rules = sources.reflexes.request_rules();
        for (name, changed) in self.versions.changed_rules(rules, is_stateless) {
            let key = format!("{}{name}", messages::REFLEX);
            self.items.set(&key, changed.map(reflex_item));
        }
    }
}

/// Whether an agent's calls need the leader's programs, sessions, users' tokens, subject keys,
/// other clusters or pauses.
fn is_for_leader(agent: &Agent, offer: Option<&Payload>) -> bool {
    agent.is_builtin()
        || agent.is_remote()
        || agent.is_paused()
        || agent.card.program.is_some()
        || agent.card.user_login().is_some()
        || agent.card.labels.contains_key(SUBJECT_LABEL)
        || (agent.card.is_server() && offer.is_none_or(Offer::needs_session))
}

/// Whether a reflex decides alike wherever it runs, and changes nothing.
fn is_stateless(manifest: &Manifest) -> bool {
    // A rule that restores values remembers them, and a caller's next request may reach another replica.
    let mut placeholders = manifest.calls.iter().flat_map(|calls| &calls.placeholders);
    Reflexes::fits_sidecar(manifest)
        && placeholders.all(|placeholder| placeholder.text.is_some())
        && !manifest.may.contains(&ReflexAction::Limit)
        && manifest.memory.is_empty()
        && manifest.pause.is_none()
        && !manifest.reads_skill
}

fn reflex_item(ChangedRule { item, owner, rule }: ChangedRule) -> Bytes {
    let calls = rule.manifest().calls.as_ref();
    let kinds = calls.map_or(&[][..], |calls| &calls.kinds);
    // An empty item cannot be read, so standbys then forward every call.
    Bytes::from(postcard::to_vec(&(item, owner, kinds)).unwrap_or_default())
}
