//! Builds the request handlers of both listeners. They are built again when the settings change.

use crate::catalog::{Memory, ReplicaCatalog};
use crate::control::Control;
use crate::inbound::Inbound;
use crate::journal::Journal;
use crate::outbound::Outbound;
use arc_swap::ArcSwap;
use kgents_exchange::{Exchange, Limits, Parts};
use kgents_listener::http_handler::HttpHandler;
use kgents_listener::tls::{Connection, Handshake, Tls};
use kgents_mcp::SessionFiles;
use kgents_mcp::legacy::Sessions;
use kgents_peer::Peers;
use kgents_peer::items::Settings;
use kgents_peer::server::mutual;
use kgents_ports::clock::SystemClock;
use kgents_ports::delegation::{Delegation, Role};
use kgents_ports::metrics::Metrics;
use kgents_ports::{self as ports, FastRandom, SvidIssuer};
use kgents_routing::pipeline::{self, Routing};
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::{AgentTransport, Allow, Rule, Timeouts, UpstreamClient};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Calls have deadlines of their own; these are for the agent's card, tools and probes.
const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(5),
    answer: Duration::from_secs(10),
    probe: Duration::from_secs(5),
};

/// A sidecar that is ready.
#[derive(Clone, Debug, serde::Serialize)]
pub struct Listening {
    /// Its id.
    pub id: String,
    /// Its SPIFFE ID.
    pub svid: String,
    /// The URL at which its agent calls the mesh.
    pub listen: String,
    /// `HOST:PORT` at which others call its agent.
    pub inbound: Option<String>,
    /// The URL of its probes and metrics.
    pub admin: Option<String>,
}

impl std::fmt::Display for Listening {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "sidecar {} listens on {}\n  identity  {}",
            self.id, self.listen, self.svid
        )?;
        self.inbound
            .iter()
            .try_for_each(|address| write!(f, "\n  inbound   {address} (mutual TLS)"))
    }
}

/// The state that survives a change of the settings.
pub struct Wiring {
    pub outbound: Arc<Outbound>,
    pub inbound: Arc<Inbound>,
    pub journal: Journal,
    pub router: kgents_engine::Router,
    pub metrics: Metrics,
    pub listening: Listening,
    /// The MCP sessions of the outbound and the inbound side.
    pub sessions: [Sessions; 2],
}

pub struct Handlers {
    pub settings: Arc<Settings>,
    pub outbound: Arc<HttpHandler>,
    pub inbound: Arc<HttpHandler>,
}

impl Wiring {
    pub fn handlers(&self, settings: Arc<Settings>) -> std::io::Result<Handlers> {
        let replica = &self.outbound.replica;
        let who = &self.outbound.link.who;
        let catalog = self.catalog(&settings, &self.outbound.memory, false);
        let routing = Routing::new(pipeline::Parts {
            router: self.router.clone(),
            catalog: catalog.clone(),
            policy: replica.policies.clone(),
            model: replica.model.clone(),
            decisions: Arc::clone(&replica.agents.decisions),
            trust_domain: who.trust_domain().to_owned(),
            cluster: settings.cluster.clone(),
            accept: settings.accept,
        })
        .with_locality(settings.locality.clone())
        .with_steering(Arc::clone(&replica.agents.steering));
        let mut outbound = self.handler(&self.outbound, Arc::new(routing), catalog)?;
        outbound.mcp.guard.is_local = true;
        let catalog = self.catalog(&settings, &self.inbound.memory, true);
        let mut inbound = HttpHandler {
            sidecars: Some(self.inbound.clone()),
            agent: Some(who.agent_name().to_owned()),
            ..self.handler(&self.inbound, self.inbound.clone(), catalog)?
        };
        [outbound.mcp.sessions, inbound.mcp.sessions] = self.sessions.clone();
        Ok(Handlers {
            settings,
            outbound: Arc::new(outbound),
            inbound: Arc::new(inbound),
        })
    }

    fn catalog(
        &self,
        settings: &Arc<Settings>,
        memory: &Arc<Memory>,
        is_inbound: bool,
    ) -> Arc<ReplicaCatalog> {
        Arc::new(ReplicaCatalog {
            agents: Arc::clone(&self.outbound.replica.agents),
            link: Arc::clone(&self.outbound.link),
            settings: Arc::clone(settings),
            memory: Arc::clone(memory),
            is_inbound,
        })
    }

    fn handler<Side>(
        &self,
        side: &Arc<Side>,
        router: Arc<dyn ports::Router>,
        catalog: Arc<ReplicaCatalog>,
    ) -> std::io::Result<HttpHandler>
    where
        Side: ports::Identity + ports::Budget + ports::Interceptor + AgentTransport + 'static,
    {
        let replica = &self.outbound.replica;
        let settings = Arc::clone(&catalog.settings);
        let is_inbound = catalog.is_inbound;
        let dial = client(Allow::default())?;
        dial.divert(side.clone());
        let timeout = Duration::from_millis(settings.timeout_ms);
        let exchange = Exchange::new(Parts {
            identity: side.clone(),
            catalog,
            router,
            interceptor: side.clone(),
            control: Arc::new(Control {
                who: self.outbound.link.who.clone(),
                replica: Arc::clone(replica),
                outbound: (!is_inbound).then(|| Arc::clone(&self.outbound)),
                client: Arc::clone(&self.inbound.client),
            }),
            delegation: Delegation {
                settings: settings.delegation,
                role: if is_inbound {
                    Role::Inbound
                } else {
                    Role::Outbound
                },
                calls: Arc::clone(&replica.calls),
            },
            policy: replica.policies.clone(),
            budget: side.clone(),
            audit: Arc::new(Journal {
                is_strict: settings.strict,
                is_inbound,
                ..self.journal.clone()
            }),
            upstream: Arc::new(dial),
            clock: Arc::new(SystemClock),
            random: Arc::new(FastRandom),
            metrics: self.metrics.clone(),
            limits: Limits {
                answer: timeout,
                idle: timeout,
                claim_tokens_max: settings.claim_tokens_max.unwrap_or(u64::MAX),
            },
            cluster: settings.cluster.clone(),
            region: settings.locality.region.clone(),
        });
        Ok(HttpHandler {
            exchange,
            policies: Arc::clone(&replica.policies.store),
            body_max: settings.body_bytes_max,
            public_url: None,
            listen_url: self.listening.listen.clone(),
            gateway_only: false,
            gateways: Arc::default(),
            mcp: kgents_mcp::Endpoint::default(),
            oauth: None,
            sidecars: None,
            agent: None,
            console: None,
            login: None,
            reflex_status: None,
            database_problem: None,
        })
    }
}

/// The MCP sessions of the outbound and the inbound side, saved in the data folder.
pub fn sessions(data: &Path) -> [Sessions; 2] {
    let files = SessionFiles::in_data_folder(data);
    ["outbound", "inbound"].map(|side| Sessions::saved_in(files.scoped(side)))
}

/// The client for the sidecar's agent, which must not be one of the sidecar's `own` listeners.
pub fn agent_client(own: Vec<SocketAddr>) -> std::io::Result<UpstreamClient> {
    Ok(client(Allow::new(vec![Rule::Loopback, Rule::Private]).except(own))?.with_caller_identity())
}

fn client(allow: Allow) -> std::io::Result<UpstreamClient> {
    UpstreamClient::new(allow, TIMEOUTS, Arc::new(NoIssuer), Arc::new(SystemClock))
}

struct NoIssuer;

impl SvidIssuer for NoIssuer {
    fn svid_for(
        &self,
        _agent: &str,
        _callers: &[String],
        _ttl: Duration,
        _now_ms: u64,
    ) -> Result<String, Failure> {
        Err(Failure::new(
            FailureKind::Unsupported,
            "a sidecar cannot issue a JWT-SVID",
        ))
    }
}

/// Admits clients with an SVID of the trust domain, and audits the others.
pub struct MutualTls {
    pub peers: Arc<Peers>,
    pub trust_domain: String,
    pub handlers: Arc<ArcSwap<Handlers>>,
}

impl Tls for MutualTls {
    fn config(&self, _server_name: Option<&str>) -> Option<Arc<rustls::ServerConfig>> {
        Some(self.peers.credentials()?.server())
    }

    fn admit(&self, from: SocketAddr, handshake: Handshake<'_>) -> Option<Connection> {
        let admitted = mutual(handshake, &self.trust_domain, &self.peers);
        if let Err(Some((refusal, id))) = &admitted {
            tracing::debug!(%from, peer = ?id, code = %refusal.code(), "refusing a connection");
            let handler = &self.handlers.load().inbound;
            let agent = handler.agent.as_deref().unwrap_or_default();
            handler
                .exchange
                .refuse_peer(id, agent, &format!("from {}", from.ip()), refusal.code());
        }
        admitted.ok()
    }
}
