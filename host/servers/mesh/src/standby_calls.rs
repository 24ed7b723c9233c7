//! Builds both ends of the calls that standbys serve.

use std::sync::Arc;

use kgents_audit::Keys;
use kgents_authorization::PolicyStore;
use kgents_config::Config;
use kgents_config::run::Run;
use kgents_config::snapshot::File;
use kgents_exchange::Limits;
use kgents_identity::Authority;
use kgents_standby::{Key, Leader, Link, Parts, Server, Sources};
use kgents_storage_backend::State;
use kgents_storage_backend::postgres::Lease;
use kgents_upstream::dial::UpstreamClient;
use prometheus_client::registry::Registry as Metrics;

use crate::admin::Admin;
use crate::layers::Layers;
use crate::listener::Addresses;
use crate::preflight::Preflight;
use crate::{Options, deciders, handler, inference, settings};

/// The parts of a replica that its server needs.
pub struct Replica<'a> {
    pub state: &'a State,
    pub options: &'a Options,
    pub run: &'a Run,
    pub addresses: Addresses,
    pub link: &'a Arc<Link>,
    pub deciders: &'a kgents_engine::Deciders,
}

/// Starts a standby's server. Blocks.
pub fn server(
    config: &Config,
    replica: &Replica<'_>,
    metrics: &mut Metrics,
) -> anyhow::Result<Server> {
    let mesh = &config.mesh;
    let clock = &replica.options.clock;
    let trust_domain = mesh.trust_domain.get();
    let cluster = mesh.cluster.get();
    let region = mesh.region.as_ref().map(|region| region.get().to_owned());
    let (deciders, _) = deciders::with_remotes(replica.deciders, mesh.deciders.as_ref())?;
    let policies = PolicyStore::open(deciders.policy, &[], cluster, trust_domain)?;
    let policies = Arc::new(policies.in_region(region.clone()));
    let identity = replica.state.documents().folder("identity");
    let authority = Arc::new(Authority::open(identity.clone(), trust_domain)?);
    let timeouts = settings::timeouts(config);
    let upstream = || {
        let allow = settings::allow(&mesh.upstreams.allow, replica.addresses);
        UpstreamClient::new(allow, timeouts, authority.clone(), Arc::clone(clock))
    };
    let parts = Parts {
        link: Arc::clone(replica.link),
        policies: Arc::clone(&policies),
        upstreams: [upstream()?, upstream()?],
        inference: inference::gateway(
            inference::catalog(config)?,
            replica.link.clone(),
            deciders.health,
            metrics,
        )?,
        keys: Keys::load_or_create(identity)?,
        clock: Arc::clone(clock),
        limits: Limits {
            answer: timeouts.answer,
            idle: timeouts.answer,
            claim_tokens_max: mesh.limits.claim_tokens,
        },
        trust_domain: trust_domain.to_owned(),
        cluster: cluster.to_owned(),
        region,
        settings_digest: File::of_settings(mesh).digest.clone(),
    };
    let handler = |exchange| handler::for_calls(config, replica.run, exchange, policies);
    Ok(Server::start(parts, metrics, handler)?)
}

/// Builds the leader's routes for standbys and sidecars.
pub fn leader(
    config: &Config,
    key: Key,
    lease: Arc<Lease>,
    admin: Arc<Admin>,
    layers: &Layers,
    preflight: Arc<Preflight>,
) -> std::io::Result<Leader> {
    let nucleus = &layers.nucleus;
    let registry = Arc::clone(&nucleus.registry);
    let sources = Sources {
        pause_changes: Box::new(move || registry.pause_changes()),
        settings_digest: File::of_settings(&config.mesh).digest.clone(),
        exchange: nucleus.exchange.clone(),
        journal: Arc::clone(&nucleus.journal),
        policies: Arc::clone(&nucleus.policies),
        reflexes: Arc::clone(&nucleus.reflexes),
        upstream: Arc::clone(&nucleus.upstream),
        sidecars: Arc::clone(&layers.sidecars),
        is_deposed: Box::new(move || lease.is_lost()),
        admin_page: Box::new(move |path, caller| match caller {
            Some(caller) => admin.page_for(caller, path).map(Some),
            None => Ok(admin.page(path)),
        }),
        shared_faults: Box::new(move |settings| {
            let preflight = Arc::clone(&preflight);
            Box::pin(async move { preflight.shared_faults(settings).await })
        }),
    };
    Leader::new(key, sources)
}
