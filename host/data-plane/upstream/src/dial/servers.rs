//! Clients for the registered MCP servers. The egress allowlist and configured credentials
//! apply as they do for agents. `kgents_mcp` implements the protocol.

use super::UpstreamClient;
use super::child::StdioTransport;
use super::credentials::CredentialProvider;
use super::failures::timed_out;
use super::launch::LastOutput;
use super::mcp_http::ServerClient;
use super::mcp_sse::HttpTransport;
use super::pool::Pool;
use futures_util::future::join_all;
use futures_util::stream::StreamExt;
use kgents_directory::Agent;
use kgents_exchange::clock::Clock;
use kgents_exchange::ownership::session;
use kgents_exchange::ports::{Answer, CallContext, ServerStatus};
use kgents_mcp::catalog::Offer;
use kgents_mcp::modern::LISTEN;
use kgents_mcp::remote::Remote;
use kgents_mcp::trace;
use kgents_mcp::{Ask, Event, Fault, Object, Service as _, exchange_adapter, message_to_tool_call};
use kgents_types::resources::{Credentials, Program};
use kgents_types::{Failure, FailureKind, Operation, Payload};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How often one is read at most since tools are called that it was not found to have,
const READ_AGAIN_EVERY: Duration = Duration::from_secs(5);
/// and how long such a call waits for that.
const READ_AGAIN_WITHIN: Duration = Duration::from_secs(3);

/// Servers that were called, by the name of their agent.
pub(super) struct Servers {
    pool: Arc<Pool>,
    secrets: Arc<CredentialProvider>,
    clock: Arc<dyn Clock>,
    known: Mutex<HashMap<String, ServerState>>,
    /// How often one was found to offer something else.
    offers: AtomicU64,
}

struct ServerState {
    place: ServerTarget,
    remote: Remote,
    /// What it offered when it was last read.
    offer: Option<Payload>,
    /// The names of its tools there.
    tools: HashSet<String>,
    read_again: Arc<LastRefresh>,
    /// Told each time that the mesh starts it.
    started: watch::Sender<()>,
    /// Without `output`.
    status: ServerStatus,
    output: Arc<LastOutput>,
}

/// When a server was last read again for a tool that it was not found to have. Held meanwhile.
type LastRefresh = tokio::sync::Mutex<Option<Instant>>;

/// Where a server is, and as whom it is called.
#[derive(Clone, PartialEq)]
struct ServerTarget {
    name: String,
    url: String,
    credentials: Vec<Credentials>,
    /// How the mesh starts it, if it does.
    program: Option<Program>,
}

impl Servers {
    pub fn new(pool: Arc<Pool>, secrets: Arc<CredentialProvider>, clock: Arc<dyn Clock>) -> Self {
        Self {
            pool,
            secrets,
            clock,
            known: Mutex::default(),
            offers: AtomicU64::new(0),
        }
    }

    /// The server that this agent is.
    pub fn of(&self, agent: &Agent) -> Remote {
        let place = place(agent);
        let mut known = self.known.lock();
        if let Some(known) = known.get(&agent.name).filter(|known| known.place == place) {
            return known.remote.clone();
        }
        let (started, output) = (watch::Sender::default(), Arc::default());
        let remote = self.at(place.clone(), &started, &output);
        let new = ServerState {
            place,
            remote: remote.clone(),
            offer: None,
            tools: HashSet::new(),
            read_again: Arc::default(),
            started,
            status: ServerStatus::default(),
            output,
        };
        known.insert(agent.name.clone(), new);
        remote
    }

    /// What it offered when it was last read.
    pub fn offer(&self, agent: &Agent) -> Option<Payload> {
        let known = self.known.lock();
        let known = known.get(&agent.name)?;
        known.offer.clone().filter(|_| known.place == place(agent))
    }

    /// How reading what it offers went last.
    pub fn status(&self, agent: &Agent) -> ServerStatus {
        let known = self.known.lock();
        let known = known
            .get(&agent.name)
            .filter(|known| known.place == place(agent));
        let status = |known: &ServerState| ServerStatus {
            output: known.output.lines(),
            ..known.status.clone()
        };
        known.map(status).unwrap_or_default()
    }

    /// Reads what it offers, and remembers it.
    pub async fn read(&self, agent: &Agent) -> Result<Payload, Failure> {
        let remote = self.of(agent);
        let began = Instant::now();
        let mut read = Offer::read(&remote).await;
        // A program that starts slowly is taken for one of an earlier revision, and finds two
        // first requests waiting. It may refuse one of them, or exit on it.
        if read.is_err()
            && agent.card.program.is_some()
            && began.elapsed() >= kgents_mcp::remote::PROBE
        {
            read = Offer::read(&remote).await;
        }
        let mut known = self.known.lock();
        // It may be another one by now.
        let mut known = known
            .get_mut(&agent.name)
            .filter(|known| known.place == place(agent));
        if let Some(known) = &mut known {
            known.status.error = read.as_ref().err().map(|fault| fault.message.clone());
        }
        let read = read.map_err(|fault| failed(&agent.name, fault))?;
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
        }
        Ok(offer)
    }

    /// What it offered when it was last read. If that has not the tool that is called, it is
    /// read again first: a tool may have another name by now, and wants the same headers.
    async fn offer_for(&self, agent: &Agent, ask: &Ask) -> Option<Payload> {
        if let Some(read_again) = self.lacks(agent, ask) {
            let mut last = read_again.lock().await;
            let is_due = last.is_none_or(|last| last.elapsed() >= READ_AGAIN_EVERY);
            // Who had to wait may find it read.
            if is_due && self.lacks(agent, ask).is_some() {
                *last = Some(Instant::now());
                // One that cannot be read now still answers for itself what it does not know.
                let _ = tokio::time::timeout(READ_AGAIN_WITHIN, self.read(agent)).await;
            }
        }
        self.offer(agent)
    }

    /// By what to read it again, where it was read and has not the tool that is called.
    fn lacks(&self, agent: &Agent, ask: &Ask) -> Option<Arc<LastRefresh>> {
        let tool = ask.name().filter(|_| ask.method == "tools/call")?;
        let known = self.known.lock();
        let known = known.get(&agent.name)?;
        let lacks = known.offer.is_some() && !known.tools.contains(&tool);
        lacks.then(|| Arc::clone(&known.read_again))
    }

    /// How often one was found to offer something else.
    pub fn offers(&self) -> u64 {
        self.offers.load(Ordering::Relaxed)
    }

    /// Resolves when a server tells that one of its lists is another one, and when another
    /// process has come in place of the one that was listened to.
    pub async fn changed(&self, agent: &Agent) {
        let mut params = Object::default();
        let lists = [
            "toolsListChanged",
            "promptsListChanged",
            "resourcesListChanged",
        ];
        let lists: HashMap<&str, bool> = lists.map(|list| (list, true)).into();
        params.set("notifications", &lists);
        let mut events = self.of(agent).answer(Ask {
            method: LISTEN.to_owned(),
            params,
            ..Ask::default()
        });
        let mut started = None;
        while let Some(event) = events.next().await {
            match event {
                Event::Notification { method, .. } if method.ends_with("/list_changed") => return,
                // It listens, so whatever is started from now on is another process.
                Event::Opened | Event::Notification { .. } => {
                    started = started.or_else(|| self.started(&agent.name));
                }
                Event::End(_) => break,
            }
        }
        // One that tells of no changes may still be another one when it is started again.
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

    /// The card of a server that is no agent yet.
    pub async fn card(&self, url: &str) -> Result<Payload, Failure> {
        let place = ServerTarget {
            name: url.to_owned(),
            url: url.to_owned(),
            credentials: Vec::new(),
            program: None,
        };
        let remote = self.at(place, &watch::Sender::default(), &Arc::default());
        let offer = Offer::read(&remote).await;
        Ok(offer.map_err(|fault| failed(url, fault))?.card(url))
    }

    /// Whether a server answers at all: to this each version has an answer, if only that it
    /// does not know it.
    pub async fn is_responsive(&self, agent: &Agent) -> bool {
        let mut events = self.of(agent).answer(Ask {
            method: "ping".to_owned(),
            ..Ask::default()
        });
        while let Some(event) = events.next().await {
            if let Event::End(outcome) = event {
                return outcome.map_or_else(|fault| !fault.is_unreached(), |_| true);
            }
        }
        false
    }

    /// Forgets servers that are no agents any more.
    pub fn keep(&self, is_known: impl Fn(&str) -> bool) {
        self.known.lock().retain(|name, _| is_known(name));
    }

    /// Ends their sessions of a client that is gone.
    pub fn release(&self, session: &str) {
        for known in self.known.lock().values() {
            known.remote.release(session);
        }
    }

    /// Ends those that the mesh has started, and waits for that.
    pub async fn close(&self) {
        let known = std::mem::take(&mut *self.known.lock());
        join_all(known.values().map(|known| known.remote.close())).await;
    }

    fn at(
        &self,
        place: ServerTarget,
        started: &watch::Sender<()>,
        output: &Arc<LastOutput>,
    ) -> Remote {
        if let Some(program) = place.program {
            let wire =
                StdioTransport::new(place.name, program, started.clone(), Arc::clone(output));
            return Remote::new(Arc::new(wire));
        }
        Remote::new(Arc::new(HttpTransport::new(ServerClient {
            pool: Arc::clone(&self.pool),
            secrets: Arc::clone(&self.secrets),
            clock: Arc::clone(&self.clock),
            name: place.name,
            url: place.url,
            credentials: place.credentials,
        })))
    }
}

impl UpstreamClient {
    /// Asks a server of the Model Context Protocol.
    pub(super) async fn call_mcp(
        &self,
        agent: &Agent,
        operation: &Operation,
        about: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let remote = self.servers.of(agent);
        let mut ask = match operation {
            Operation::Mcp(call) => exchange_adapter::ask(call),
            Operation::SendMessage(message) | Operation::StreamMessage(message) => {
                let answering = async {
                    let offer = match self.servers.offer(agent) {
                        Some(offer) => offer,
                        None => self.servers.read(agent).await?,
                    };
                    let session = about.who.map(|who| session(who, "")).unwrap_or_default();
                    let context = message_to_tool_call::Context {
                        server: &agent.name,
                        session,
                        is_routed: about.is_routed,
                        meta: trace::inject(Object::default(), about.trace.headers()),
                    };
                    message_to_tool_call::answer(&remote, &offer, message, context).await
                };
                let answered = tokio::time::timeout_at(about.deadline, answering).await;
                return answered
                    .map_err(|_| timed_out(&agent.name))?
                    .map(Answer::Once);
            }
            other => {
                let message = format!(
                    "`{}` does not support `{}`: its tools return results directly",
                    agent.name,
                    other.name()
                );
                return Err(Failure::new(FailureKind::Unsupported, message));
            }
        };
        if let Some(offer) = self.servers.offer_for(agent, &ask).await {
            if ask.client.is_legacy {
                // Clients of earlier revisions do not know of such headers.
                ask.mirrored = Offer::mirrored(&offer, &ask);
            } else {
                // A program that the mesh has started does not see them.
                Offer::check(&offer, &ask).map_err(exchange_adapter::failure)?;
            }
        }
        let mut meta = trace::inject(ask.meta(), about.trace.headers());
        if self.names_caller {
            // Always, so that a caller cannot supply its own.
            meta.set("kgents.io/caller", &self.caller(about));
        }
        ask.params.set("_meta", &meta);
        let events = remote.answer(ask).map(exchange_adapter::piece).boxed();
        Ok(Answer::Events(events))
    }
}

fn place(agent: &Agent) -> ServerTarget {
    let url = agent
        .card
        .interface()
        .map(|interface| interface.url.clone());
    ServerTarget {
        name: agent.name.clone(),
        url: url.unwrap_or_default(),
        credentials: agent.card.credentials.clone(),
        program: agent.card.program.clone(),
    }
}

fn failed(name: &str, fault: Fault) -> Failure {
    let mut failure = exchange_adapter::failure(fault);
    failure.message = format!("`{name}`: {}", failure.message);
    failure
}
