//! Binds and serves the sidecar's listeners.

use crate::admin::Admin;
use crate::args::{Args, address};
use crate::identity::Identity;
use crate::link::Link;
use crate::wiring::{Handlers, Listening, MutualTls};
use crate::workload_api;
use anyhow::{Context as _, ensure};
use arc_swap::ArcSwap;
use http::header;
use kgents_listener::http_handler::{HttpHandler, Select};
use kgents_listener::serve::{FAREWELL, serve};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::{TcpListener, UdpSocket, UnixListener};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub struct Bound {
    outbound: (TcpListener, SocketAddr),
    inbound: Option<(TcpListener, SocketAddr)>,
    admin: Option<(TcpListener, SocketAddr)>,
    workload_api: Option<UnixListener>,
}

#[derive(Default)]
pub struct Serving {
    outbound: Server,
    inbound: Server,
}

#[derive(Default)]
struct Server {
    stop: watch::Sender<bool>,
    task: JoinSet<()>,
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
        let mut names = std::collections::HashSet::new();
        for probe in &args.probes {
            let name = &probe.name;
            ensure!(
                names.insert(name),
                "`--probe {name}` is given twice; rename one"
            );
            ensure!(
                probe.address.port() != listen.port()
                    && args
                        .admin
                        .is_none_or(|admin| admin.port() != probe.address.port()),
                "`--probe {name}` names a port of the sidecar; use the agent's"
            );
        }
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
        handlers: &Arc<ArcSwap<Handlers>>,
        admin: Admin,
        identity: &Identity,
    ) -> Serving {
        let mut serving = Serving::default();
        let current = Arc::clone(handlers);
        let outbound: Select = Arc::new(move |request| {
            // A token would let a web page skip the origin check, and cannot change the caller.
            request.headers_mut().remove(header::AUTHORIZATION);
            Arc::clone(&current.load().outbound)
        });
        serving.outbound.task.spawn(HttpHandler::serve(
            outbound,
            self.outbound.0,
            None,
            serving.outbound.stop.subscribe().into(),
        ));
        if let Some((listener, _)) = self.inbound {
            let peers = Arc::clone(&identity.peers);
            let current = Arc::clone(handlers);
            let tls = MutualTls {
                peers,
                trust_domain: identity.trust_domain(),
                handlers: Arc::clone(handlers),
            };
            let inbound: Select = Arc::new(move |_| Arc::clone(&current.load().inbound));
            serving.inbound.task.spawn(HttpHandler::serve(
                inbound,
                listener,
                Some(Arc::new(tls)),
                serving.inbound.stop.subscribe().into(),
            ));
        }
        if let Some((listener, _)) = self.admin {
            let admin = Arc::new(admin);
            let stop = serving.outbound.stop.subscribe();
            tokio::spawn(serve(listener, stop, move |request, from| {
                let admin = Arc::clone(&admin);
                async move { admin.answer(request.into_parts().0, from).await }
            }));
        }
        if let Some(listener) = self.workload_api {
            tokio::spawn(workload_api::serve(listener, identity.current.subscribe()));
        }
        serving
    }
}

impl Serving {
    /// Closes the inbound listener and then the outbound one, each once its requests have ended.
    /// Cancel-safe.
    pub async fn close(&mut self, handlers: &Handlers) {
        self.inbound.close(&handlers.inbound).await;
        handlers.inbound.exchange.detached_calls_finished().await;
        self.outbound.close(&handlers.outbound).await;
    }

    /// Fails the requests in flight, and closes both listeners.
    pub async fn abort(&mut self, handlers: &Handlers) {
        handlers.inbound.exchange.cut_off();
        handlers.outbound.exchange.cut_off();
        let closing = async {
            tokio::join!(
                self.inbound.close(&handlers.inbound),
                self.outbound.close(&handlers.outbound)
            )
        };
        let _ = tokio::time::timeout(FAREWELL, closing).await;
    }
}

impl Server {
    async fn close(&mut self, handler: &HttpHandler) {
        self.stop.send_replace(true);
        handler.mcp.close();
        self.task.join_next().await;
    }
}
