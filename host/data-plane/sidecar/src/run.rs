//! Starts a sidecar, runs its tasks, and drains it on SIGTERM.

use crate::args::{Args, address};
use crate::deciders::Deciders;
use crate::folder::{Folder, random_hex};
use crate::identity::Identity;
use crate::inbound::Inbound;
use crate::journal::Journal;
use crate::leases::Leases;
use crate::link::{FailureLog, Link};
use crate::listeners::{Bound, Serving};
use crate::outbound::Outbound;
use crate::replica::Replica;
use crate::shipper::Shipper;
use crate::sync::Follower;
use crate::wiring::{self, Handlers, Listening, Wiring};
use anyhow::{Context as _, ensure};
use arc_swap::ArcSwap;
use kgents_exchange::metrics::Metrics;
use kgents_listener::serve::GRACE;
use kgents_otlp::Telemetry;
use kgents_peer::messages::{self, Stopping};
use kgents_peer::{Endpoint, identity};
use kgents_reflex_host::metrics::ReflexMetrics;
use prometheus_client::registry::Registry;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// One agent's traffic needs no more threads, and a node may have hundreds of cores.
const THREADS_MAX: usize = 4;
/// The time for other sidecars to learn that this one takes no more calls.
const ANNOUNCE: Duration = Duration::from_millis(300);
/// How long a stopping sidecar tries to reach the nucleus. With the grace for calls in flight it
/// stays below the 30 s that Kubernetes allows.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a sidecar until SIGTERM or Ctrl-C. Waits for the nucleus if it is unreachable.
///
/// # Errors
/// When it cannot listen or use its data folder, or the nucleus refuses or revokes its identity.
pub fn run(
    args: &Args,
    data: &Path,
    deciders: Deciders,
    ready: impl FnOnce(&Listening),
) -> anyhow::Result<()> {
    let threads = std::thread::available_parallelism()
        .map_or(1, NonZeroUsize::get)
        .min(THREADS_MAX);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .enable_all()
        .build()?;
    let ended = runtime.block_on(async {
        let (mut terminate, mut interrupt) = (
            signal(SignalKind::terminate())?,
            signal(SignalKind::interrupt())?,
        );
        let mut stop = std::pin::pin!(async {
            tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
        });
        let bound = Bound::open(args).await?;
        let mut folder = Folder::open(data, args)?;
        let identity = tokio::select! {
            identity = Identity::obtain(args, &mut folder) => identity?,
            () = &mut stop => return Ok(()),
        };
        let starting = Sidecar::start(args, &mut folder, Arc::clone(&identity), (bound, &deciders));
        let mut sidecar = tokio::select! {
            started = starting => started?,
            revoked = identity.revoked() => return Err(revoked),
            () = &mut stop => return Ok(()),
        };
        ready(&sidecar.wiring.listening);
        let revoked = tokio::select! {
            () = sidecar.follow(args) => None,
            revoked = identity.revoked() => Some(revoked),
            () = stop => None,
        };
        match revoked {
            Some(revoked) => sidecar.abort().await.and(Err(revoked)),
            None => sidecar.stop().await,
        }
    });
    runtime.shutdown_background();
    ended
}

struct Sidecar {
    wiring: Wiring,
    handlers: Arc<ArcSwap<Handlers>>,
    follower: Follower,
    serving: Serving,
    telemetry: Telemetry,
    accounting: tokio::task::JoinHandle<((), ())>,
}

impl Sidecar {
    async fn start(
        args: &Args,
        folder: &mut Folder,
        identity: Arc<Identity>,
        (bound, deciders): (Bound, &Deciders),
    ) -> anyhow::Result<Self> {
        let mut follower = connect(args, folder, identity, &bound).await?;
        let (link, log) = (Arc::clone(&follower.link), follower.log.clone());
        let (mut registry, reflex_metrics) = (Registry::default(), ReflexMetrics::default());
        reflex_metrics.register(&mut registry);
        let first = |update: &kgents_replication::Update<'_>, requested_at| {
            let replica = Replica::new(
                (update, requested_at),
                deciders,
                (&link.who, args.upstream.clone()),
                reflex_metrics.clone(),
            )?;
            replica
                .apply(update, requested_at)
                .map(|()| Arc::new(replica))
        };
        let replica = follower.next(first).await;
        let lease = u64::from_str_radix(&random_hex::<8>()?, 16)?;
        let leases = Arc::new(Leases::new(Arc::clone(&link), Arc::clone(&replica), lease));
        FailureLog::default().note("get a budget lease", &leases.renew().await);
        let shipper = Arc::new(Shipper::new(
            Arc::clone(&link),
            log.clone(),
            folder.shipped_file(),
        )?);
        let settings = replica
            .settings
            .load_full()
            .context("the nucleus sent no settings")?;
        let client = Arc::new(wiring::agent_client(bound.addresses())?);
        let telemetry = Telemetry::start(
            &format!("{}-sidecar", link.who.name()),
            &settings.cluster,
            &mut registry,
        )
        .map_err(anyhow::Error::msg)?;
        let wiring = Wiring {
            listening: bound.listening(&link, follower.address.clone()),
            outbound: Arc::new(Outbound {
                link: Arc::clone(&link),
                replica: Arc::clone(&replica),
                leases: Arc::clone(&leases),
            }),
            inbound: Arc::new(Inbound {
                link,
                replica,
                leases: Arc::clone(&leases),
                client,
            }),
            journal: Journal {
                log,
                leases: Arc::clone(&leases),
                shipper: Arc::clone(&shipper),
                is_strict: false,
                is_inbound: false,
            },
            router: deciders.router.clone(),
            metrics: Metrics::new(&mut registry),
            memories: Default::default(),
        };
        let handlers = Arc::new(ArcSwap::from_pointee(wiring.handlers(settings)?));
        let exchange = handlers.load().outbound.exchange.clone();
        exchange.note_interrupted(wiring.outbound.link.who.svid(), folder.interrupted);
        Ok(Self {
            telemetry,
            serving: bound.serve(&wiring, &handlers, (registry, &follower.identity)),
            accounting: tokio::spawn(async move {
                tokio::join!(leases.keep_current(), shipper.keep_shipping())
            }),
            wiring,
            handlers,
            follower,
        })
    }

    /// Keeps the replica, the handlers and the agent's card current, for ever.
    async fn follow(&mut self, args: &Args) {
        let Self {
            wiring,
            handlers,
            follower,
            ..
        } = self;
        let replica = &wiring.inbound.replica;
        let apply = |update: &kgents_replication::Update<'_>, requested_at| {
            replica.apply(update, requested_at)?;
            if let Some(settings) = replica
                .settings
                .load_full()
                .filter(|new| *new != handlers.load().settings)
            {
                handlers.store(Arc::new(wiring.handlers(settings)?));
            }
            Ok(())
        };
        let syncing = async {
            loop {
                follower.next(apply).await;
            }
        };
        let registering = async {
            if let Some(upstream) = &args.upstream {
                crate::card::keep_registered(&wiring.inbound, &upstream.to_string()).await;
            }
        };
        tokio::join!(syncing, registering);
    }

    /// Ends the calls in flight at once. Its records stay in the data folder until it joins again.
    async fn abort(self) -> anyhow::Result<()> {
        self.accounting.abort();
        self.serving
            .stop(&self.handlers.load_full(), Duration::ZERO)
            .await;
        let closed = self.wiring.journal.log.close().await;
        closed.context("cannot close the audit log")
    }

    async fn stop(self) -> anyhow::Result<()> {
        let (link, journal) = (&self.wiring.inbound.link, &self.wiring.journal);
        let stopping = |is_drained| Stopping {
            id: link.id.clone(),
            is_drained,
        };
        if self.follower.address.is_some()
            && link.is_up()
            && link.post(messages::STOP, &stopping(false)).await.is_ok()
        {
            tokio::time::sleep(ANNOUNCE).await;
        }
        self.serving.stop(&self.handlers.load_full(), GRACE).await;
        self.telemetry.flush().await;
        self.accounting.abort();
        let _ = self.accounting.await;
        let closed = journal.log.close().await;
        let mut follower = self.follower;
        let draining = async {
            let attempt = async || {
                journal.shipper.drain().await?;
                journal.leases.close().await?;
                anyhow::Ok(link.post(messages::STOP, &stopping(true)).await?)
            };
            // A nucleus that has marked this sidecar as lost needs a sync request first.
            follower.address = None;
            while attempt().await.is_err() {
                follower.next(|_, _| Ok(())).await;
            }
        };
        if tokio::time::timeout(DRAIN_TIMEOUT, draining).await.is_err() {
            let unshipped = journal.shipper.unshipped();
            tracing::warn!(
                unshipped,
                "stopping without the nucleus; the records are shipped at the next start on this data folder"
            );
        }
        closed.context("cannot close the audit log")
    }
}

/// Opens the log of the identity.
async fn connect(
    args: &Args,
    folder: &mut Folder,
    identity: Arc<Identity>,
    bound: &Bound,
) -> anyhow::Result<Follower> {
    let credentials = identity.peers.credentials();
    let (svid, trust_domain) = (
        credentials
            .map(|credentials| credentials.certificate.id.clone())
            .unwrap_or_default(),
        identity.trust_domain(),
    );
    let who = identity::principal(&svid, &trust_domain)
        .with_context(|| format!("`{svid}` is not an agent's identity"))?;
    if let Some(agent) = args.agent_name() {
        ensure!(
            [who.name(), identity::agent_name(&who)].contains(&agent.as_str()),
            "this sidecar's identity is `{}`, not `{agent}`; use a token and a data folder for that agent",
            who.name()
        );
    }
    let (id, log) = folder.open_log(&who)?;
    let nucleus = Endpoint {
        id: kgents_svid::nucleus_id(&trust_domain),
        addresses: vec![address(&args.server)],
    };
    Ok(Follower {
        address: bound.advertised(args).await?,
        link: Arc::new(Link {
            peers: Arc::clone(&identity.peers),
            nucleus,
            who,
            id,
            is_up: true.into(),
        }),
        identity,
        mesh_key: folder.mesh_key,
        log,
        cursor: kgents_replication::Cursor::default(),
        failure_log: FailureLog::default(),
    })
}
