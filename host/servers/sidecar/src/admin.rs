//! The admin port: probes, metrics and the preStop hook.

use crate::args::Args;
use crate::drain::Phase;
use crate::probes::{self, Probe};
use crate::readiness::Readiness;
use crate::replica::Policies;
use crate::shipper::Shipper;
use crate::wiring::Wiring;
use anyhow::{Context as _, ensure};
use http::request::Parts;
use http::{Method, Response, StatusCode, header};
use kgents_listener::http_handler::{Body, metrics, text};
use kgents_peer::messages::NotReady;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;

const PRE_STOP_PATH: &str = "/pre-stop";
/// A sidecar that has not synced yet does not answer, and the hook must not delay its SIGTERM.
const PRE_STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Admin {
    readiness: Arc<Readiness>,
    policies: Arc<Policies>,
    shipper: Arc<Shipper>,
    probes: Vec<Probe>,
    /// Whether `/startupz` was requested.
    has_startup_probe: AtomicBool,
    registry: Registry,
    age: Gauge<f64, AtomicU64>,
    unshipped: Gauge<u64, AtomicU64>,
}

impl Admin {
    pub fn new(wiring: &Wiring, mut registry: Registry, probes: Vec<Probe>) -> Self {
        let age = Gauge::default();
        let unshipped = Gauge::default();
        registry.register(
            "kgents_sidecar_replica_age_seconds",
            "Time since the sidecar last synchronised with the nucleus",
            age.clone(),
        );
        registry.register(
            "kgents_sidecar_unshipped_records",
            "Audit records that the sidecar has not yet sent to the nucleus",
            unshipped.clone(),
        );
        for probe in probes.iter().filter(|probe| probe.is_readiness()) {
            wiring.inbound.readiness.note_pod_probe(&probe.name, false);
        }
        Self {
            readiness: Arc::clone(&wiring.inbound.readiness),
            policies: Arc::clone(&wiring.inbound.replica.policies),
            shipper: Arc::clone(&wiring.journal.shipper),
            probes,
            has_startup_probe: false.into(),
            registry,
            age,
            unshipped,
        }
    }

    pub async fn answer(&self, request: Parts, from: SocketAddr) -> Response<Body> {
        let path = request.uri.path();
        let name = path.strip_prefix("/probes/");
        if let Some(probe) = self.probes.iter().find(|probe| Some(&*probe.name) == name) {
            let status = probe.run().await;
            if probe.is_readiness() {
                self.readiness
                    .note_pod_probe(&probe.name, status.is_success());
            }
            return text(status, "");
        }
        match path {
            "/healthz" => {}
            "/startupz" => self.has_startup_probe.store(true, Ordering::Relaxed),
            "/readyz" => match self.readiness.problem() {
                Some(NotReady::Agent) if self.may_be_startup_probe(&request) => {}
                Some(reason) => {
                    return text(StatusCode::SERVICE_UNAVAILABLE, &format!("{reason}\n"));
                }
                None => {}
            },
            PRE_STOP_PATH if is_from_hook(&request, from) => {
                self.readiness.drain.enter(Phase::Terminating)
            }
            PRE_STOP_PATH => {
                return text(
                    StatusCode::FORBIDDEN,
                    "only `--pre-stop` may use this path, over loopback\n",
                );
            }
            "/metrics" => {
                self.age.set(self.policies.age().as_secs_f64());
                self.unshipped.set(self.shipper.unshipped());
                return metrics(&self.registry, &request.headers);
            }
            _ => {
                let message = "not found; the endpoints are /healthz, /startupz, /readyz, /metrics and /probes/NAME\n";
                return text(StatusCode::NOT_FOUND, message);
            }
        }
        text(StatusCode::OK, "ok\n")
    }

    /// Pods from earlier charts have `/readyz` as their startup probe. Their agent starts only once
    /// that passes, so it must not wait for the agent.
    fn may_be_startup_probe(&self, request: &Parts) -> bool {
        let client = request.headers.get(header::USER_AGENT);
        client.is_some_and(|client| client.as_bytes().starts_with(b"kube-probe/"))
            && !self.has_startup_probe.load(Ordering::Relaxed)
            && !self.readiness.has_agent_ever_answered()
    }
}

/// A web page in a local browser can post to loopback too, but always with an `Origin`.
fn is_from_hook(request: &Parts, from: SocketAddr) -> bool {
    request.method == Method::POST
        && from.ip().to_canonical().is_loopback()
        && !request.headers.contains_key(header::ORIGIN)
}

/// Tells the sidecar at `--admin` that its pod is terminating.
///
/// # Errors
/// When no sidecar answers there, or the address does not include loopback.
pub fn pre_stop(args: &Args) -> anyhow::Result<()> {
    let mut admin = args.admin.context("`--pre-stop` needs `--admin`")?;
    match admin.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => admin.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => admin.set_ip(Ipv6Addr::LOCALHOST.into()),
        ip => ensure!(
            ip.is_loopback(),
            "`--pre-stop` works only over loopback; use --admin 127.0.0.1:{}",
            admin.port()
        ),
    }
    let posting = async {
        probes::request(
            TcpStream::connect(admin).await?,
            Method::POST,
            admin,
            PRE_STOP_PATH,
        )
        .await
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let status = runtime
        .block_on(async { tokio::time::timeout(PRE_STOP_TIMEOUT, posting).await? })
        .with_context(|| format!("no sidecar answers at {admin}; pass its `--admin` address"))?;
    ensure!(
        status.is_success(),
        "the server at {admin} answered {status}; pass the sidecar's `--admin` address"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_post_over_loopback_from_no_web_page_is_the_hook() {
        for (method, from, header, expected) in [
            ("POST", "127.0.0.1:1", "accept", true),
            ("POST", "[::ffff:127.0.0.1]:1", "accept", true),
            ("POST", "192.0.2.1:1", "accept", false),
            ("POST", "127.0.0.1:1", "origin", false),
            ("GET", "127.0.0.1:1", "accept", false),
        ] {
            let request = http::Request::builder().method(method).header(header, "x");
            let (request, ()) = request.body(()).unwrap().into_parts();
            assert_eq!(is_from_hook(&request, from.parse().unwrap()), expected);
        }
    }
}
