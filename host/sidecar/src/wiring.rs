//! Connects the snapshot, the deciders and the audit log to the exchange.

use crate::audit::AuditLog;
use crate::catalog::MemoryCatalog;
use crate::local::{LocalAgent, NoNucleus};
use crate::snapshot::Snapshot;
use anyhow::{Context as _, anyhow, ensure};
use kgents_audit::Log;
use kgents_authorization::PolicyStore;
use kgents_engine::deciders::policy::Source;
use kgents_engine::{ArtifactFiles, Engine, EngineConfig, Policy, Router};
use kgents_exchange::clock::SystemClock;
use kgents_exchange::exchange::{Exchange, Limits, Parts};
use kgents_exchange::metrics::Metrics;
use kgents_exchange::ports::FastRandom;
use kgents_exchange::principal::Principal;
use kgents_routing::route_cache::{ENTRIES, RouteCache};
use kgents_routing::routing::{self, Routing};
use kgents_server::http_handler::HttpHandler;
use kgents_upstream::dial::{Allow, Rule, Timeouts, UpstreamClient};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The default of `thresholds.accept` in mesh.yaml.
const ACCEPT: f32 = 0.8;
/// The default of `limits.body` in mesh.yaml.
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The defaults of `upstreams` and `health` in mesh.yaml.
const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(5),
    answer: Duration::from_secs(60),
    probe: Duration::from_secs(5),
};

/// The request handler of a sidecar that listens on `address`.
pub fn handler(
    snapshot: Snapshot,
    deciders: &Path,
    log: Log,
    address: SocketAddr,
) -> anyhow::Result<HttpHandler> {
    let engine = Engine::new(EngineConfig::default())?;
    let read = |name| {
        ArtifactFiles::read(deciders, name).context("cannot read a decider from `--deciders`")
    };
    let router = Router::load(&engine, &read("router")?.artifact())?;
    let policies = policies(
        &snapshot,
        Policy::load_decider(&engine, &read("policy")?.artifact())?,
    )?;
    let directory = Arc::new(snapshot.directory()?);
    let catalog = Arc::new(MemoryCatalog::new(Arc::clone(&directory)));
    let routing = Routing::new(routing::Parts {
        router,
        evidence: catalog.clone(),
        policy: policies.clone(),
        model: Arc::new(NoNucleus),
        decisions: Arc::new(RouteCache::new(ENTRIES, &directory, None, None)),
        trust_domain: snapshot.trust_domain.clone(),
        cluster: snapshot.cluster.clone(),
        accept: ACCEPT,
    });
    let svid = format!(
        "spiffe://{}/agents/{}",
        snapshot.trust_domain, snapshot.agent
    );
    let agent = Principal::parse(&svid, &snapshot.trust_domain)
        .context("`agent` or `trust_domain` is invalid")?;
    let exchange = Exchange::new(Parts {
        identity: Arc::new(LocalAgent(agent)),
        evidence: catalog,
        router: Arc::new(routing),
        interceptor: Arc::new(NoNucleus),
        control: Arc::new(NoNucleus),
        policy: policies.clone(),
        budget: Arc::new(NoNucleus),
        audit: Arc::new(AuditLog(log)),
        dial: Arc::new(upstream(&snapshot, address)?),
        clock: Arc::new(SystemClock),
        random: Arc::new(FastRandom),
        metrics: Metrics::new(&mut prometheus_client::registry::Registry::default()),
        limits: Limits {
            answer: TIMEOUTS.answer,
            idle: TIMEOUTS.answer,
        },
        cluster: snapshot.cluster,
        strict: false,
    });
    let mut mcp = kgents_mcp::Endpoint::default();
    mcp.guard.is_local = true;
    Ok(HttpHandler {
        exchange,
        policies,
        body_max: BODY_BYTES_MAX,
        public_url: None,
        listen_url: format!("http://{address}"),
        gateway_only: false,
        mcp,
        oauth: None,
    })
}

/// Loads the policies. Invalid ones stop the start, since nothing could replace them later.
fn policies(snapshot: &Snapshot, decider: Policy) -> anyhow::Result<Arc<PolicyStore>> {
    let source = |(name, text): (&String, &String)| Source {
        name: name.clone(),
        text: text.clone(),
    };
    let sources: Vec<Source> = snapshot.policies.iter().map(source).collect();
    let store = PolicyStore::open(decider, &sources, &snapshot.cluster, &snapshot.trust_domain)?;
    let problems = store.status().problems;
    ensure!(
        problems.is_empty(),
        "`policies` are invalid: {}",
        problems.join("; ")
    );
    Ok(Arc::new(store))
}

fn upstream(snapshot: &Snapshot, own: SocketAddr) -> anyhow::Result<UpstreamClient> {
    let rules: Result<Vec<Rule>, String> = snapshot.allow.iter().map(|rule| rule.parse()).collect();
    let allow = Allow::new(rules.map_err(|error| anyhow!("`allow`: {error}"))?).except(vec![own]);
    Ok(UpstreamClient::new(
        allow,
        TIMEOUTS,
        Arc::new(NoNucleus),
        Arc::new(SystemClock),
    )?)
}
