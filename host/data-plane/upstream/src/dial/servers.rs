//! Clients for the registered MCP servers. The egress allowlist and configured credentials
//! apply as they do for agents. `kgents_mcp` implements the protocol.

mod offers;

use super::backends::Backend;
use super::chain_clients::{CLIENT_UNUSED, ChainClients, LatestHop};
use super::credentials::CredentialProvider;
use super::launch::LastOutput;
use super::mcp_http::ServerClient;
use super::mcp_sse::HttpTransport;
use super::own_offers::OwnOffers;
use super::pool::Pool;
use super::programs::{ProcessPool, ProgramServer, ProgramSettings, Registration};
use super::user_login::{Login, LoginServer, UserTokens};
use crate::masking::{Secrets, bare_url};
use futures_util::future::join_all;
use kgents_directory::Agent;
use kgents_mcp::catalog::Offer;
use kgents_mcp::remote::Remote;
use kgents_mcp::{Service as _, SessionFiles, exchange_adapter};
use kgents_ports::ServerStatus;
use kgents_ports::clock::Clock;
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_types::resources::{Credentials, Program};
use kgents_types::{Failure, Payload};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::watch;
use tokio::time::Instant;

/// The clients of MCP servers, by agent name, created on first use.
pub(super) struct Servers {
    pool: Arc<Pool>,
    secrets: Arc<CredentialProvider>,
    clock: Arc<dyn Clock>,
    known: Mutex<HashMap<String, ServerState>>,
    /// Counts changes of any server's offer.
    offers: AtomicU64,
    /// Where upstream sessions are saved, if they are.
    pub files: Option<SessionFiles>,
    /// Only the nucleus has them.
    pub user_tokens: Option<Arc<dyn UserTokens>>,
    pub own_offers: OwnOffers,
    pub processes: Arc<ProcessPool>,
}

struct ServerState {
    target: ServerTarget,
    replicas: Vec<ReplicaClient>,
    /// Its cached tools, prompts and resources.
    offer: Option<Payload>,
    /// The tool names in `offer`.
    tools: HashSet<String>,
    last_refresh: Arc<LastRefresh>,
    /// Notified each time that the mesh starts its process.
    started: watch::Sender<()>,
    /// Notified each time that `offer` changes.
    listed: watch::Sender<()>,
    /// Without `output` and `error`.
    status: ServerStatus,
    /// Why the last listing failed.
    failure: Option<Failure>,
    output: Arc<LastOutput>,
    /// Its processes, if the mesh runs them.
    program: Option<Registration>,
}

/// The client of one replica, with its sessions there.
struct ReplicaClient {
    url: String,
    pod: Option<SocketAddr>,
    remote: Remote,
    /// Used in place of `remote` for calls whose credentials name their callers.
    chains: ChainClients,
    used: Instant,
}

/// When an unknown tool last triggered a refresh. Locked during the refresh.
type LastRefresh = tokio::sync::Mutex<Option<Instant>>;

/// A server's address and credentials.
#[derive(Clone, PartialEq)]
struct ServerTarget {
    name: String,
    url: String,
    credentials: Vec<Credentials>,
    /// How the mesh starts it, if it does.
    program: Option<Program>,
    login: Option<Arc<LoginServer>>,
    ca_file: Option<Arc<str>>,
}

impl Servers {
    pub fn new(pool: Arc<Pool>, secrets: Arc<CredentialProvider>, clock: Arc<dyn Clock>) -> Self {
        Self {
            pool,
            secrets,
            clock,
            known: Mutex::default(),
            offers: AtomicU64::new(0),
            files: None,
            user_tokens: None,
            own_offers: OwnOffers::new(),
            processes: ProcessPool::new(ProgramSettings::default(), None),
        }
    }

    /// Returns the client for one replica of `agent`. All are replaced when the server's address or
    /// credentials change.
    pub fn of(&self, agent: &Agent, backend: Backend<'_>) -> Remote {
        self.of_chain(agent, backend, None)
    }

    /// Like [`Self::of`]. With `hop`, the client serves only that chain of callers.
    pub fn of_chain(&self, agent: &Agent, backend: Backend<'_>, hop: Option<&Hop>) -> Remote {
        let target = target_of(agent);
        let login = hop.and_then(|hop| self.login(agent, hop.origin()?));
        let connected_ms = login.as_ref().map(|login| login.connected_ms);
        let new = || ServerState {
            target: target.clone(),
            replicas: Vec::new(),
            offer: None,
            tools: HashSet::new(),
            last_refresh: Arc::default(),
            started: watch::Sender::default(),
            listed: watch::Sender::default(),
            status: ServerStatus::default(),
            failure: None,
            output: Arc::default(),
            program: None,
        };
        let mut known = self.known.lock();
        let server = known.entry(agent.name.clone()).or_insert_with(new);
        if server.target != target {
            *server = new();
        }
        let url = &backend.interface.url;
        let pod = backend.pod;
        let used = Instant::now();
        let target = ServerTarget {
            url: url.clone(),
            ..target
        };
        let client_of = |replica: &mut ReplicaClient| {
            replica.used = used;
            let Some(hop) = hop else {
                return replica.remote.clone();
            };
            let connect = |key: &str, latest: LatestHop| {
                self.over_http(target.clone(), pod, Some((key, latest)), login)
            };
            replica.chains.of(hop, connected_ms, connect)
        };
        let mut replicas = server.replicas.iter_mut();
        if let Some(replica) = replicas.find(|replica| replica.pod == pod && replica.url == *url) {
            return client_of(replica);
        }
        server
            .replicas
            .retain(|replica| replica.used.elapsed() < CLIENT_UNUSED);
        server.program = target.program.clone().map(|program| {
            let started = server.started.clone();
            let output = Arc::clone(&server.output);
            let sent = self.secrets.sent.entry(&target.name, None);
            let pool = &self.processes;
            let server = ProgramServer::new(&target.name, program, pool, started, output, sent);
            Registration(Arc::new(server))
        });
        let mut replica = ReplicaClient {
            url: url.clone(),
            pod,
            remote: match &server.program {
                Some(program) => program.0.remote.clone(),
                None => self.over_http(target.clone(), pod, None, None),
            },
            chains: ChainClients::default(),
            used,
        };
        let remote = client_of(&mut replica);
        server.replicas.push(replica);
        remote
    }

    /// The user's present login at `agent`, if that needs one and she has connected.
    pub fn login(&self, agent: &Agent, user: &Principal) -> Option<Login> {
        Login::of(self.user_tokens.as_ref()?, LoginServer::of(agent)?, user).ok()
    }

    /// Builds the agent card of an unregistered server.
    pub async fn card(&self, url: &str) -> Result<Payload, Failure> {
        let target = ServerTarget {
            name: bare_url(url),
            url: url.to_owned(),
            credentials: Vec::new(),
            program: None,
            login: None,
            ca_file: None,
        };
        let remote = self.over_http(target, None, None, None);
        let offer = Offer::read(&remote).await;
        let secrets = Secrets::of_url(url);
        let offer = offer.map_err(|fault| {
            let failure = secrets.mask_failure(exchange_adapter::failure(fault));
            failed(&bare_url(url), failure)
        })?;
        Ok(secrets.mask_card(offer.card(url)))
    }

    /// Drops the servers that are no longer registered.
    pub fn keep(&self, is_known: impl Fn(&str) -> bool) {
        self.known.lock().retain(|name, _| is_known(name));
    }

    /// Forgets what the programs have printed.
    pub fn forget_output(&self) {
        self.processes.forget_output();
        for server in self.known.lock().values_mut() {
            server.output.clear();
            if let Some(program) = &server.program {
                program.0.forget_output();
            }
            if let Some(failure) = server.failure.as_mut().filter(|_| server.program.is_some()) {
                failure.detail = None;
            }
        }
    }

    /// Closes the sessions of a disconnected client.
    pub fn release(&self, session: &str) {
        let mut remotes = Vec::new();
        for replica in self.known.lock().values().flat_map(|known| &known.replicas) {
            remotes.push(replica.remote.clone());
            remotes.extend(replica.chains.of_session(session));
        }
        for remote in remotes {
            remote.release(session, &[]);
        }
        self.processes.release(session);
    }

    /// Stops the servers that are child processes, and waits for them to exit.
    pub async fn close(&self) {
        let known = std::mem::take(&mut *self.known.lock());
        let mut closing = Vec::new();
        for replica in known.values().flat_map(|known| &known.replicas) {
            closing.push(replica.remote.close());
            closing.extend(replica.chains.all().map(Remote::close));
        }
        tokio::join!(join_all(closing), self.processes.close());
    }

    /// The processes of a server that the mesh runs, once the server has been called.
    pub fn program(&self, agent: &Agent) -> Option<Arc<ProgramServer>> {
        let known = self.known.lock();
        Some(Arc::clone(&known.get(&agent.name)?.program.as_ref()?.0))
    }

    /// `chain` has the key and the callers of the only chain that the client serves.
    fn over_http(
        &self,
        target: ServerTarget,
        pod: Option<SocketAddr>,
        chain: Option<(&str, LatestHop)>,
        login: Option<Login>,
    ) -> Remote {
        // The pods behind a Service share its URL.
        let ip = pod.map(|pod| pod.ip().to_string());
        let scope = format!("{} {} {}", target.name, target.url, ip.unwrap_or_default());
        let mut files = self.files.as_ref().map(|files| files.scoped(&scope));
        let (key, chain) = chain.unzip();
        if let Some(key) = key {
            files = files.map(|files| files.scoped(key));
        }
        let wire = HttpTransport::new(ServerClient {
            pool: Arc::clone(&self.pool),
            secrets: Arc::clone(&self.secrets),
            clock: Arc::clone(&self.clock),
            name: target.name,
            url: target.url,
            pod,
            ca_file: target.ca_file,
            credentials: target.credentials,
            chain,
            needs_login: target.login.is_some() && self.user_tokens.is_some(),
            login,
        });
        Remote::saving(Arc::new(wire), files)
    }
}

fn target_of(agent: &Agent) -> ServerTarget {
    let url = agent
        .card
        .interface()
        .map(|interface| interface.url.clone());
    ServerTarget {
        name: agent.name.clone(),
        url: url.unwrap_or_default(),
        credentials: agent.card.credentials.clone(),
        program: agent.card.program.clone(),
        login: LoginServer::of(agent).map(Arc::new),
        ca_file: agent.card.call_settings.ca_file.clone(),
    }
}

/// Names the server in a failed listing.
fn failed(name: &str, mut failure: Failure) -> Failure {
    if !failure.message.contains(&format!("`{name}`")) {
        failure.message = format!("`{name}`: {}", failure.message);
    }
    failure
}
