//! Builds the request handler and the contents of `run.json`.

use crate::Options;
use crate::layers::Layers;
use crate::listener::Addresses;
use kgents_authorization::PolicyStore;
use kgents_config::Config;
use kgents_config::run::Run;
use kgents_exchange::Exchange;
use kgents_listener::http_handler::{HttpHandler, ReflexStatus};
use kgents_mcp::legacy::Sessions;
use std::sync::Arc;

/// Returns the contents of `run.json`.
pub fn describe(config: &Config, addresses: Addresses, options: &Options) -> Run {
    let gateway_only = options.gateway_only && options.suite.is_none();
    let public_url = config.mesh.public_url.as_ref();
    let gateway = public_url.map(|url| url.get().trim_end_matches('/').to_owned());
    Run {
        listen: format!("http://{}", addresses.public),
        admin: format!("http://{}", addresses.admin),
        pid: std::process::id(),
        mesh_dir: config.mesh_dir.clone(),
        trust_domain: config.mesh.trust_domain.get().to_owned(),
        cluster: config.mesh.cluster.get().to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        gateway_only,
        gateway: gateway.filter(|_| gateway_only),
        nucleus: options
            .suite
            .map(|_| format!("http://{}", addresses.listen)),
    }
}

/// Builds the handler of the main listener.
pub fn build(config: &Config, run: &Run, layers: &Layers) -> HttpHandler {
    let exchange = &layers.nucleus.exchange;
    let policies = &layers.nucleus.policies;
    let mut handler = for_calls(config, run, exchange.clone(), Arc::clone(policies));
    handler.mcp.sessions = Sessions::saved_in(layers.nucleus.session_files.clone());
    handler.sidecars = Some(Arc::clone(&layers.sidecars) as _);
    handler.gateways = Arc::clone(&layers.gateways);
    handler.login = Some(Arc::clone(&layers.nucleus.login) as _);
    handler.console = Some(kgents_listener::console::file);
    let reflexes = Arc::clone(&layers.nucleus.reflexes);
    let loader = Arc::clone(&layers.reflex_loader);
    handler.reflex_status = Some(Arc::new(move || ReflexStatus {
        missing_guards: reflexes.missing_guards(),
        problems: loader.problems(),
    }));
    let state = layers.nucleus.state.clone();
    handler.database_problem = Some(Arc::new(move || state.database()?.problem()));
    handler
}

/// Builds a handler that serves only calls.
pub fn for_calls(
    config: &Config,
    run: &Run,
    exchange: Exchange,
    policies: Arc<PolicyStore>,
) -> HttpHandler {
    let public_url = config.mesh.public_url.as_ref();
    HttpHandler {
        exchange,
        policies,
        body_max: usize::try_from(config.mesh.limits.body).unwrap_or(usize::MAX),
        public_url: public_url.map(|url| url.get().to_owned()),
        oauth: config
            .mesh
            .oauth
            .as_ref()
            .map(|oauth| kgents_listener::http_handler::OAuth {
                issuer: oauth.issuer.get().to_owned(),
                scopes: oauth.scopes.clone(),
            }),
        mcp: kgents_mcp::Endpoint {
            guard: mcp_guard(&config.mesh),
            ..kgents_mcp::Endpoint::default()
        },
        listen_url: run.listen.clone(),
        gateway_only: run.gateway_only || run.nucleus.is_some(),
        gateways: Arc::default(),
        sidecars: None,
        agent: None,
        console: None,
        login: None,
        reflex_status: None,
        database_problem: None,
    }
}

/// Builds the allowlist of `Host` and `Origin` headers for the MCP endpoint.
fn mcp_guard(mesh: &kgents_config::MeshFile) -> kgents_mcp::OriginCheck {
    let public_url = mesh.public_url.as_ref();
    let host = public_url.and_then(|url| url.get().parse::<http::Uri>().ok());
    let host = host.as_ref().and_then(http::Uri::host);
    let origins = mesh.origins.iter().map(|origin| origin.get());
    kgents_mcp::OriginCheck {
        hosts: host.map(str::to_ascii_lowercase).into_iter().collect(),
        origins: origins
            .map(|origin| origin.trim_end_matches('/').to_owned())
            .collect(),
        is_local: mesh.listen.get().ip().is_loopback(),
    }
}
