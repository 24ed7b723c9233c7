//! Binds and serves the sidecar's listeners.

use crate::args::{Args, address};
use crate::identity::Identity;
use crate::link::Link;
use crate::wiring::{Handlers, Listening, MutualTls, Wiring};
use crate::workload_api;
use anyhow::{Context as _, ensure};
use arc_swap::ArcSwap;
use http::{HeaderMap, Response, StatusCode, header};
use kgents_listener::http_handler::{Body, HttpHandler, Select, metrics, text};
use kgents_listener::serve::{FAREWELL, serve};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::net::{TcpListener, UdpSocket, UnixListener};
use tokio::sync::watch;
use tokio::task::JoinSet;

type Pages = Arc<dyn Fn(&str, &HeaderMap) -> Response<Body> + Send + Sync>;

pub struct Bound {
    outbound: (TcpListener, SocketAddr),
    inbound: Option<(TcpListener, SocketAddr)>,
    admin: Option<(TcpListener, SocketAddr)>,
    workload_api: Option<UnixListener>,
}

pub struct Serving {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

async fn bind(
    flag: &str,
    address: Option<SocketAddr>,
) -> anyhow::Result<Option<(TcpListener, SocketAddr)>> {
    let Some(address) = address else {
        return Ok(None);
    };
    let listener = TcpListener::bind(address).await;
    let listener = listener.with_context(|| {
        format!("cannot listen on {address}; choose another address with {flag}")
    })?;
    let address = listener.local_addr()?;
    Ok(Some((listener, address)))
}

impl Bound {
    pub async fn open(args: &Args) -> anyhow::Result<Self> {
        let listen = args.listen;
        ensure!(
            listen.ip().is_loopback(),
            "`--listen {listen}` is not a loopback address; every caller acts as the agent, so use 127.0.0.1"
        );
        Ok(Self {
            outbound: bind("--listen", Some(listen))
                .await?
                .context("no listener")?,
            inbound: bind("--inbound", args.upstream.as_ref().map(|_| args.inbound)).await?,
            admin: bind("--admin", args.admin).await?,
            workload_api: args
                .workload_api
                .as_deref()
                .map(workload_api::bind)
                .transpose()?,
        })
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        std::iter::once(&self.outbound)
            .chain(&self.inbound)
            .map(|(_, address)| *address)
            .collect()
    }

    /// Where others reach the inbound listener.
    pub async fn advertised(&self, args: &Args) -> anyhow::Result<Option<String>> {
        let Some(mut own) = self
            .inbound
            .as_ref()
            .map(|(_, own)| *own)
            .filter(|_| args.advertise.is_none())
        else {
            return Ok(args.advertise.clone());
        };
        if own.ip().is_unspecified() {
            // Connecting a UDP socket sends nothing, and picks the local address.
            let socket = UdpSocket::bind((own.ip(), 0)).await?;
            socket
                .connect(address(&args.server))
                .await
                .context("cannot find this machine's address; pass --advertise")?;
            own.set_ip(socket.local_addr()?.ip().to_canonical());
        }
        Ok(Some(own.to_string()))
    }

    pub fn listening(&self, link: &Link, inbound: Option<String>) -> Listening {
        Listening {
            id: link.id.clone(),
            svid: link.who.svid().to_owned(),
            listen: format!("http://{}", self.outbound.1),
            inbound,
            admin: self
                .admin
                .as_ref()
                .map(|(_, address)| format!("http://{address}")),
        }
    }

    pub fn serve(
        self,
        wiring: &Wiring,
        handlers: &Arc<ArcSwap<Handlers>>,
        (registry, identity): (Registry, &Identity),
    ) -> Serving {
        let (stop, stopping) = watch::channel(false);
        let mut tasks = JoinSet::new();
        let current = Arc::clone(handlers);
        let outbound: Select = Arc::new(move |request| {
            // A token would let a web page skip the origin check, and cannot change the caller.
            request.headers_mut().remove(header::AUTHORIZATION);
            Arc::clone(&current.load().outbound)
        });
        tasks.spawn(HttpHandler::serve(
            outbound,
            self.outbound.0,
            None,
            stopping.clone(),
        ));
        if let Some((listener, _)) = self.inbound {
            let (peers, current) = (Arc::clone(&identity.peers), Arc::clone(handlers));
            let tls = MutualTls {
                peers,
                trust_domain: identity.trust_domain(),
                handlers: Arc::clone(handlers),
            };
            let inbound: Select = Arc::new(move |_| Arc::clone(&current.load().inbound));
            tasks.spawn(HttpHandler::serve(
                inbound,
                listener,
                Some(Arc::new(tls)),
                stopping.clone(),
            ));
        }
        if let Some((listener, _)) = self.admin {
            let page = admin_pages(wiring, registry);
            tokio::spawn(serve(listener, stopping, move |request, _| {
                std::future::ready(page(request.uri().path(), request.headers()))
            }));
        }
        if let Some(listener) = self.workload_api {
            tokio::spawn(workload_api::serve(listener, identity.current.subscribe()));
        }
        Serving { stop, tasks }
    }
}

impl Serving {
    /// Takes no more requests, and gives those in flight this grace period.
    pub async fn stop(self, handlers: &Handlers, grace: Duration) {
        let both = [&handlers.outbound, &handlers.inbound];
        self.stop.send_replace(true);
        for handler in both {
            handler.mcp.close();
        }
        let mut finishing = std::pin::pin!(self.tasks.join_all());
        let is_late = tokio::time::timeout(grace, &mut finishing).await.is_err();
        for handler in both {
            handler.exchange.cut_off();
        }
        if is_late {
            let _ = tokio::time::timeout(FAREWELL, finishing).await;
        }
    }
}

fn admin_pages(wiring: &Wiring, mut registry: Registry) -> Pages {
    let (age, unshipped) = (
        Gauge::<f64, AtomicU64>::default(),
        Gauge::<u64, AtomicU64>::default(),
    );
    registry.register(
        "kgents_sidecar_replica_age_seconds",
        "Time since the replica was known to be current",
        age.clone(),
    );
    registry.register(
        "kgents_sidecar_unshipped_records",
        "Audit records that the nucleus does not have",
        unshipped.clone(),
    );
    let (policies, journal) = (
        Arc::clone(&wiring.inbound.replica.policies),
        wiring.journal.clone(),
    );
    Arc::new(move |path, headers| match path {
        "/readyz" if !policies.is_fresh() => {
            text(StatusCode::SERVICE_UNAVAILABLE, "the replica is too old\n")
        }
        "/readyz" if journal.log.is_failing() => text(
            StatusCode::SERVICE_UNAVAILABLE,
            "the audit log cannot be written\n",
        ),
        "/healthz" | "/readyz" => text(StatusCode::OK, "ok\n"),
        "/metrics" => {
            age.set(policies.age().as_secs_f64());
            unshipped.set(journal.shipper.unshipped());
            metrics(&registry, headers)
        }
        _ => text(
            StatusCode::NOT_FOUND,
            "not found; the endpoints are /healthz, /readyz and /metrics\n",
        ),
    })
}
