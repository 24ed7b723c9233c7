//! Builds the request handler, and tells commands and the operator where the mesh listens.

use crate::config::Config;
use crate::config::run::Run;
use crate::output::Output;
use kgents_listener::http_handler::HttpHandler;
use kgents_nucleus::nucleus::Nucleus;
use kgents_sidecar_api::Sidecars;
use std::net::SocketAddr;
use std::sync::Arc;

/// What other commands are told.
pub fn describe(config: &Config, listen: SocketAddr, admin: SocketAddr, gateway_only: bool) -> Run {
    Run {
        listen: format!("http://{listen}"),
        admin: format!("http://{admin}"),
        pid: std::process::id(),
        mesh_dir: config.mesh_dir.clone(),
        trust_domain: config.mesh.trust_domain.get().to_owned(),
        cluster: config.mesh.cluster.get().to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        gateway_only,
    }
}

pub fn handler(
    config: &Config,
    run: &Run,
    nucleus: &Nucleus,
    sidecars: &Arc<Sidecars>,
) -> HttpHandler {
    let public_url = config.mesh.public_url.as_ref();
    HttpHandler {
        exchange: nucleus.exchange.clone(),
        policies: Arc::clone(&nucleus.policies),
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
        gateway_only: run.gateway_only,
        sidecars: Some(Arc::clone(sidecars) as _),
        agent: None,
        console: Some(kgents_listener::console::file),
    }
}

/// Says where the mesh listens, and how to talk to it.
pub fn announce(run: &Run, output: Output, invocation: &str, routing: &str) {
    output.show_next(run, |style| {
        let mut text = format!(
            "kgents {} listens on {}\n  metrics   {}/metrics\n",
            run.version,
            style.bold(&run.listen),
            run.admin
        );
        if let Some(dir) = &run.mesh_dir {
            text.push_str(&format!("  folder    {} (watched)\n", dir.display()));
        }
        text.push_str(&format!("  routing   {routing}\ntry:\n"));
        text.push_str(&format!(
            "  curl -s {}/v1/route -H \"Authorization: Bearer $({invocation} token)\" \
             -H 'Content-Type: application/json' -d '{{\"text\": \"how many tokens are left?\"}}'\n",
            run.listen
        ));
        text.push_str("Ctrl-C stops it.");
        text
    });
}

/// Who may come near: by the names that lead here, and from which pages.
fn mcp_guard(mesh: &crate::config::MeshFile) -> kgents_mcp::OriginCheck {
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
