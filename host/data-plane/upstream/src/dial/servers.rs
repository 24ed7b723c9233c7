//! Clients for the registered MCP servers. The egress allowlist and configured credentials
//! apply as they do for agents. `kgents_mcp` implements the protocol.

use super::backends::Backend;
use super::chain_clients::{CLIENT_UNUSED, ChainClients, LatestHop};
use super::child::StdioTransport;
use super::credentials::CredentialProvider;
use super::launch::LastOutput;
use super::mcp_http::ServerClient;
use super::mcp_sse::HttpTransport;
use super::pool::Pool;
use super::user_login::{LoginServer, UserTokens};
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt};
use kgents_directory::Agent;
use kgents_mcp::catalog::Offer;
use kgents_mcp::modern::LISTEN;
use kgents_mcp::remote::Remote;
use kgents_mcp::{Ask, Event, Fault, Object, Service as _, SessionFiles, exchange_adapter};
use kgents_ports::ServerStatus;
use kgents_ports::clock::Clock;
use kgents_ports::delegation::Hop;
use kgents_types::resources::{Credentials, Program};
use kgents_types::{Failure, Payload};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The shortest time between refreshes that calls of unknown tools trigger.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// How long such a call waits for the refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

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
    /// Without `output`.
    status: ServerStatus,
    output: Arc<LastOutput>,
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
        let connected_ms = target.login.as_ref().and_then(|server| {
            self.user_tokens
                .as_ref()?
                .check(server, hop?.origin()?)
                .ok()
        });
        let new = || ServerState {
            target: target.clone(),
            replicas: Vec::new(),
            offer: None,
            tools: HashSet::new(),
            last_refresh: Arc::default(),
            started: watch::Sender::default(),
            listed: watch::Sender::default(),
            status: ServerStatus::default(),
            output: Arc::default(),
        };
        let mut known = self.known.lock();
        let server = known.entry(agent.name.clone()).or_insert_with(new);
        if server.target != target {
            *server = new();
        }
        let (url, pod, used) = (&backend.interface.url, backend.pod, Instant::now());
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
                self.over_http(target.clone(), pod, Some((key, latest)))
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
        let mut replica = ReplicaClient {
            url: url.clone(),
            pod,
            remote: self.connect(target.clone(), pod, &server.started, &server.output),
            chains: ChainClients::default(),
            used,
        };
        let remote = client_of(&mut replica);
        server.replicas.push(replica);
        remote
    }

    /// Returns the server's cached offer.
    pub fn offer(&self, agent: &Agent) -> Option<Payload> {
        let known = self.known.lock();
        let known = known.get(&agent.name)?;
        known
            .offer
            .clone()
            .filter(|_| known.target == target_of(agent))
    }

    /// Returns the result of the last attempt to fetch the server's offer.
    pub fn status(&self, agent: &Agent) -> ServerStatus {
        let known = self.known.lock();
        let known = known
            .get(&agent.name)
            .filter(|known| known.target == target_of(agent));
        let status = |known: &ServerState| ServerStatus {
            output: known.output.lines(),
            ..known.status.clone()
        };
        known.map(status).unwrap_or_default()
    }

    /// Fetches and caches the server's offer.
    pub async fn read(&self, agent: &Agent, remote: &Remote) -> Result<Payload, Failure> {
        let start = Instant::now();
        let mut read = match agent.card.user_login() {
            // The prompts and resources of one user are not for the others.
            Some(_) => Offer::read_tools(remote).await,
            None => Offer::read(remote).await,
        };
        // A slow-starting program is mistaken for an earlier MCP revision, and so gets two
        // handshakes. It may refuse one or exit, so retry once.
        if read.is_err()
            && agent.card.program.is_some()
            && start.elapsed() >= kgents_mcp::remote::PROBE
        {
            read = Offer::read(remote).await;
        }
        let mut known = self.known.lock();
        // The card may have changed during the fetch.
        let mut known = known
            .get_mut(&agent.name)
            .filter(|known| known.target == target_of(agent));
        if let Some(known) = &mut known {
            known.status.awaits_login = false;
            known.status.error = read.as_ref().err().map(|fault| fault.message.clone());
        }
        let mut read = read.map_err(|fault| failed(&agent.name, fault))?;
        read.needs_session = remote.needs_session();
        let offer = Payload::of(&read);
        if let Some(known) = known.filter(|known| known.offer.as_ref() != Some(&offer)) {
            known.status.tools = Some(read.skills().len());
            known.status.left_out.clone_from(&read.left_out);
            if !read.left_out.is_empty() {
                let (agent, left_out) = (&agent.name, read.left_out.join(", "));
                tracing::warn!(
                    agent,
                    left_out,
                    "ignoring unusable entries listed by the MCP server"
                );
            }
            let tools = read.tools.iter().filter_map(|tool| tool.text("name"));
            known.tools = tools.collect();
            known.offer = Some(offer.clone());
            self.offers.fetch_add(1, Ordering::Relaxed);
            known.listed.send_replace(());
        }
        Ok(offer)
    }

    /// Records that no user's connection can list the server's tools, and any `problem`.
    pub fn note_no_user(&self, agent: &Agent, problem: Option<&Failure>) {
        if let Some(known) = self.known.lock().get_mut(&agent.name) {
            known.status.awaits_login = problem.is_none();
            known.status.error = problem.map(exchange_adapter::failure_text);
        }
    }

    /// Has an item for each later change of the server's cached offer.
    pub fn offer_changes(&self, name: &str) -> BoxStream<'static, ()> {
        let listed = self
            .known
            .lock()
            .get(name)
            .map(|known| known.listed.subscribe());
        let next = |mut listed: Option<watch::Receiver<()>>| async move {
            listed.as_mut()?.changed().await.ok()?;
            Some(((), listed))
        };
        stream::unfold(listed, next).boxed()
    }

    /// Returns the cached offer, refreshed first if it lacks the called tool. The tool may be new or
    /// renamed, and its schema says which headers to send.
    pub async fn offer_for(
        &self,
        agent: &Agent,
        ask: &Ask,
        refresh: impl Future,
    ) -> Option<Payload> {
        if let Some(last_refresh) = self.lacks_tool(agent, ask) {
            let mut last = last_refresh.lock().await;
            let is_due = last.is_none_or(|last| last.elapsed() >= REFRESH_INTERVAL_MIN);
            // Another call may have refreshed it while this one waited for the lock.
            if is_due && self.lacks_tool(agent, ask).is_some() {
                *last = Some(Instant::now());
                // If the refresh fails, the server itself rejects an unknown tool.
                let _ = tokio::time::timeout(REFRESH_TIMEOUT, refresh).await;
            }
        }
        self.offer(agent)
    }

    /// Returns the refresh lock if there is a cached offer and it lacks the called tool.
    fn lacks_tool(&self, agent: &Agent, ask: &Ask) -> Option<Arc<LastRefresh>> {
        let tool = ask.name().filter(|_| ask.method == "tools/call")?;
        let known = self.known.lock();
        let known = known.get(&agent.name)?;
        let lacks_tool = known.offer.is_some() && !known.tools.contains(&tool);
        lacks_tool.then(|| Arc::clone(&known.last_refresh))
    }

    /// Counts changes of any server's offer.
    pub fn offers(&self) -> u64 {
        self.offers.load(Ordering::Relaxed)
    }

    /// Resolves when the server sends a list-changed notification, or its process is restarted.
    pub async fn changed(&self, agent: &Agent, remote: &Remote) {
        let mut params = Object::default();
        let lists = [
            "toolsListChanged",
            "promptsListChanged",
            "resourcesListChanged",
        ];
        let lists: HashMap<&str, bool> = lists.map(|list| (list, true)).into();
        params.set("notifications", &lists);
        let mut events = remote.answer(Ask {
            method: LISTEN.to_owned(),
            params,
            ..Ask::default()
        });
        let mut started = None;
        while let Some(event) = events.next().await {
            match event {
                Event::Notification { method, .. } if method.ends_with("/list_changed") => return,
                // The subscription is open, so any later start is a restart.
                Event::Opened | Event::Notification { .. } => {
                    started = started.or_else(|| self.started(&agent.name));
                }
                Event::End(_) => break,
            }
        }
        // A server without change notifications can still change on a restart.
        let started = started.or_else(|| self.started(&agent.name));
        if let Some(mut started) = started
            && started.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    fn started(&self, name: &str) -> Option<watch::Receiver<()>> {
        let known = self.known.lock();
        known.get(name).map(|known| known.started.subscribe())
    }

    /// Builds the agent card of an unregistered server.
    pub async fn card(&self, url: &str) -> Result<Payload, Failure> {
        let target = ServerTarget {
            name: url.to_owned(),
            url: url.to_owned(),
            credentials: Vec::new(),
            program: None,
            login: None,
        };
        let remote = self.connect(target, None, &watch::Sender::default(), &Arc::default());
        let offer = Offer::read(&remote).await;
        Ok(offer.map_err(|fault| failed(url, fault))?.card(url))
    }

    /// Drops the servers that are no longer registered.
    pub fn keep(&self, is_known: impl Fn(&str) -> bool) {
        self.known.lock().retain(|name, _| is_known(name));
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
    }

    /// Stops the servers that are child processes, and waits for them to exit.
    pub async fn close(&self) {
        let known = std::mem::take(&mut *self.known.lock());
        let mut closing = Vec::new();
        for replica in known.values().flat_map(|known| &known.replicas) {
            closing.push(replica.remote.close());
            closing.extend(replica.chains.all().map(Remote::close));
        }
        join_all(closing).await;
    }

    fn connect(
        &self,
        target: ServerTarget,
        pod: Option<SocketAddr>,
        started: &watch::Sender<()>,
        output: &Arc<LastOutput>,
    ) -> Remote {
        if let Some(program) = target.program {
            let wire =
                StdioTransport::new(target.name, program, started.clone(), Arc::clone(output));
            return Remote::new(Arc::new(wire));
        }
        self.over_http(target, pod, None)
    }

    /// `chain` has the key and the callers of the only chain that the client serves.
    fn over_http(
        &self,
        target: ServerTarget,
        pod: Option<SocketAddr>,
        chain: Option<(&str, LatestHop)>,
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
            credentials: target.credentials,
            chain,
            login: target.login.zip(self.user_tokens.clone()),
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
    }
}

fn failed(name: &str, fault: Fault) -> Failure {
    let mut failure = exchange_adapter::failure(fault);
    failure.message = format!("`{name}`: {}", failure.message);
    failure
}
