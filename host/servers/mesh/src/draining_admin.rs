//! Serves the admin listener of a replica that only finishes its calls. Prometheus would otherwise
//! report that replica as down.

use std::sync::Arc;

use http::StatusCode;
use kgents_listener::http_handler::{self, text};
use kgents_listener::serve;
use prometheus_client::registry::Registry as Metrics;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::replica_tls::ReplicaTls;

/// Serves `metrics` and the probes until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, tls: Arc<ReplicaTls>, metrics: Arc<Metrics>) {
    let (_running, stop) = watch::channel(false);
    serve::serve_with_tls(listener, Some(tls), stop, move |request, _| {
        let mut response = match request.uri().path() {
            "/metrics" => http_handler::metrics(&metrics, request.headers()),
            "/healthz" => text(StatusCode::OK, "ok\n"),
            _ => text(
                StatusCode::SERVICE_UNAVAILABLE,
                "this replica is stopping\n",
            ),
        };
        // The controller then tries another replica.
        serve::close_after(&mut response, request.version());
        std::future::ready(response)
    })
    .await;
}
