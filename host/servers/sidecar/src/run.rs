//! Starts a sidecar, runs its tasks, and drains it on SIGTERM.

use crate::admin::Admin;
use crate::args::{Args, address};
use crate::background::follow;
use crate::chain_files::ChainFiles;
use crate::credit::Credit;
use crate::deciders::Deciders;
use crate::drain::Phase;
use crate::folder::{Folder, random_hex};
use crate::identity::Identity;
use crate::inbound::Inbound;
use crate::journal::Journal;
use crate::leases::Leases;
use crate::link::{FailureLog, Link};
use crate::listeners::{Bound, Serving};
use crate::outbound::Outbound;
use crate::reachability::Reachability;
use crate::readiness::Readiness;
use crate::replica::Replica;
use crate::shipper::Shipper;
use crate::sync::Follower;
use crate::wiring::{self, Handlers, Listening, Wiring};
use anyhow::{Context as _, ensure};
use arc_swap::ArcSwap;
use kgents_disk_space::Loan;
use kgents_listener::serve::FAREWELL;
use kgents_otlp::Telemetry;
use kgents_peer::messages::{self, NotReady, Stopping};
use kgents_peer::{Endpoint, identity};
use kgents_ports::Upstream as _;
use kgents_ports::affinity::ReplicaId;
use kgents_ports::metrics::Metrics;
use kgents_reflex_host::metrics::ReflexMetrics;
use kgents_signal::Signals;
use kgents_types::caller::nucleus_id;
use prometheus_client::registry::Registry;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::block_in_place;

/// One agent's traffic needs no more threads, and a node may have hundreds of cores.
const THREADS_MAX: usize = 4;
/// The time for other sidecars to learn that this one takes no more calls.
const ANNOUNCE: Duration = Duration::from_millis(300);
/// How long a stopping sidecar tries to reach the nucleus, after its calls have ended.
const SHIP_TIMEOUT: Duration = Duration::from_secs(10);
/// The same in a pod, whose data folder ends with it. A drain may evict the leader at the same time.
const POD_SHIP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a sidecar until SIGTERM, SIGHUP or Ctrl-C. Waits for the nucleus if it is unreachable.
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
    // Before the memory that held the deciders' files is reused, which would keep it resident.
    kgents_memory::purge();
    let runtime = kgents_memory::runtime(
        tokio::runtime::Builder::new_multi_thread().worker_threads(threads),
    )?;
    let ended = runtime.block_on(async {
        let mut signals = Signals::install()?;
        let bound = Bound::open(args).await?;
        let mut folder = Folder::open(data, args)?;
        let identity = tokio::select! {
            identity = Identity::obtain(args, &mut folder) => identity?,
            () = signals.stop() => return Ok(()),
        };
        let starting = Sidecar::start(args, &mut folder, Arc::clone(&identity), (bound, &deciders));
        let mut sidecar = tokio::select! {
            started = starting => started?,
            revoked = identity.revoked() => return Err(revoked),
            () = signals.stop() => return Ok(()),
        };
        // This thread ran the start, and is not a worker of the runtime.
        kgents_memory::purge();
        ready(&sidecar.wiring.listening);
        let ended = tokio::select! {
            is_hurried = sidecar.serve(args, &mut signals) => Ok(is_hurried),
            revoked = identity.revoked() => Err(revoked),
        };
        sidecar.wiring.inbound.readiness.drain.enter(Phase::Closed);
        sidecar.serving.abort(&sidecar.handlers.load_full()).await;
        let _loan = block_in_place(|| Loan::for_stop(data));
        match ended {
            Ok(true) => sidecar.stop(tokio::time::sleep(FAREWELL)).await,
            Ok(false) => sidecar.stop(signals.abort()).await,
            Err(revoked) => sidecar.abort().await.and(Err(revoked)),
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
    chains: Arc<ChainFiles>,
    accounting: tokio::task::JoinHandle<()>,
}

impl Sidecar {
    async fn start(
        args: &Args,
        folder: &mut Folder,
        identity: Arc<Identity>,
        (bound, deciders): (Bound, &Deciders),
    ) -> anyhow::Result<Self> {
        let loan = block_in_place(|| Loan::for_start(&folder.path));
        let mut follower = connect(args, folder, identity, &bound).await?;
        let link = Arc::clone(&follower.link);
        let log = follower.log.clone();
        let mut registry = Registry::default();
        let reflex_metrics = ReflexMetrics::default();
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
        follower.engine = Some(deciders.policy.replaceable().engine().clone());
        let replica = follower.next(first).await;
        let chains = ChainFiles::open(&folder.path, Arc::clone(&replica.calls));
        let chains = Arc::new(chains.context("cannot read `chains` in the data folder")?);
        let lease = u64::from_str_radix(&random_hex::<8>()?, 16)?;
        let file = folder.lease_file(log.clone())?;
        let leases = Arc::new(Leases::new(
            Arc::clone(&link),
            Arc::clone(&replica),
            file,
            lease,
        ));
        FailureLog::default().note("get a budget lease", &leases.open().await);
        let shipper = Arc::new(Shipper::new(Arc::clone(&link), log.clone(), folder)?);
        let credit = Arc::new(Credit::new(Arc::clone(&link), Arc::clone(&replica)));
        let settings = replica
            .settings
            .load_full()
            .context("the nucleus sent no settings")?;
        let client = Arc::new(
            wiring::agent_client(bound.addresses())?
                .saving_sessions(&kgents_mcp::SessionFiles::in_data_folder(&folder.path)),
        );
        let telemetry = Telemetry::start(
            &format!("{}-sidecar", link.who.name()),
            &settings.cluster,
            &mut registry,
        )?;
        let wiring = Wiring {
            listening: bound.listening(&link, follower.address.clone()),
            outbound: Arc::new(Outbound {
                memory: Arc::default(),
                link: Arc::clone(&link),
                replica: Arc::clone(&replica),
                leases: Arc::clone(&leases),
            }),
            inbound: Arc::new(Inbound {
                memory: Arc::default(),
                replica_id: ReplicaId::of(follower.address.as_deref().unwrap_or_default()),
                readiness: Arc::new(Readiness::new(
                    Arc::clone(&replica.policies),
                    log.clone(),
                    Arc::clone(&link.peers),
                    args.upstream.is_some(),
                )),
                link,
                replica: Arc::clone(&replica),
                leases: Arc::clone(&leases),
                credit: Arc::clone(&credit),
                client,
            }),
            journal: Journal {
                log,
                leases: Arc::clone(&leases),
                credit: Arc::clone(&credit),
                shipper: Arc::clone(&shipper),
                steering: Arc::clone(&replica.agents.steering),
                is_strict: false,
                is_inbound: false,
            },
            router: deciders.router.clone(),
            metrics: Metrics::new(&mut registry),
            sessions: wiring::sessions(&folder.path),
        };
        let handlers = Arc::new(ArcSwap::from_pointee(wiring.handlers(settings)?));
        let exchange = handlers.load().outbound.exchange.clone();
        exchange.note_interrupted(wiring.outbound.link.who.svid(), folder.interrupted);
        shipper.record_losses(&exchange).await?;
        // Before the first call, which would use up the space.
        block_in_place(|| drop(loan));
        Ok(Self {
            telemetry,
            serving: bound.serve(
                &handlers,
                Admin::new(&wiring, registry, args.probes.clone()),
                &follower.identity,
            ),
            chains: Arc::clone(&chains),
            accounting: tokio::spawn(async move {
                tokio::join!(
                    leases.renew_loop(),
                    shipper.keep_shipping(),
                    credit.keep_current(&shipper),
                    chains.keep_saving()
                );
            }),
            wiring,
            handlers,
            follower,
        })
    }

    /// Serves until a signal, and then drains. Returns whether a second signal cut that short.
    async fn serve(&mut self, args: &Args, signals: &mut Signals) -> bool {
        let Self {
            wiring,
            handlers,
            follower,
            serving,
            ..
        } = self;
        let link = &wiring.inbound.link;
        let drain = &wiring.inbound.readiness.drain;
        tokio::select! {
            () = follow(args, wiring, handlers, follower) => {}
            () = signals.stop() => {}
        }
        drain.enter(Phase::Terminating);
        follower.not_ready.send_replace(Some(NotReady::Terminating));
        tracing::info!("draining");
        let has_callers = follower.address.is_some();
        let draining = async {
            if has_callers && link.is_up() {
                tokio::time::sleep(ANNOUNCE).await;
            }
            drain.finish().await;
            serving.close(&handlers.load_full()).await;
        };
        let following = async {
            let stopping = Stopping {
                id: link.id.clone(),
                is_drained: false,
            };
            let answer = link.post(messages::STOP, &stopping).await;
            // A nucleus of an earlier version takes any further sync for a restart.
            if !answer.is_ok_and(|answer| answer == "null") {
                follow(args, wiring, handlers, follower).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            drained = tokio::time::timeout(args.drain_timeout, draining) => {
                if drained.is_err() {
                    tracing::warn!("aborting the calls in flight; raise `--drain-timeout` if they need longer");
                }
                false
            }
            () = following => false,
            () = signals.abort() => {
                tracing::warn!("second stop signal: aborting calls in flight");
                true
            }
        }
    }

    /// Its records stay in the data folder until it joins again.
    async fn abort(self) -> anyhow::Result<()> {
        self.accounting.abort();
        let closed = self.wiring.journal.shipper.close_log().await;
        closed.context("cannot close the audit log")
    }

    /// Ships the log and returns the lease, unless `give_up` resolves first.
    async fn stop(self, give_up: impl Future<Output = ()>) -> anyhow::Result<()> {
        let link = &self.wiring.inbound.link;
        let journal = &self.wiring.journal;
        let stopped = Stopping {
            id: link.id.clone(),
            is_drained: true,
        };
        self.wiring.inbound.client.close_servers().await;
        self.telemetry.flush().await;
        self.accounting.abort();
        let _ = self.accounting.await;
        FailureLog::default().note("store the chains of open tasks", &self.chains.save());
        let closed = journal.shipper.close_log().await;
        let mut follower = self.follower;
        let draining = async {
            let attempt = async || {
                journal.shipper.drain().await?;
                journal.leases.close().await?;
                anyhow::Ok(link.post(messages::STOP, &stopped).await?)
            };
            // A nucleus that has marked this sidecar as lost needs a sync request first.
            follower.address = None;
            while attempt().await.is_err() {
                follower.next(|_, _| Ok(())).await;
            }
        };
        let timeout = match std::env::var_os("KUBERNETES_SERVICE_HOST") {
            Some(_) => POD_SHIP_TIMEOUT,
            None => SHIP_TIMEOUT,
        };
        let is_shipped = tokio::select! {
            shipped = tokio::time::timeout(timeout, draining) => shipped.is_ok(),
            () = give_up => false,
        };
        if !is_shipped {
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
    let svid = credentials
        .map(|credentials| credentials.certificate.id.clone())
        .unwrap_or_default();
    let trust_domain = identity.trust_domain();
    let who = identity::principal(&svid, &trust_domain)
        .with_context(|| format!("`{svid}` is not an agent's identity"))?;
    if let Some(agent) = args.agent_name() {
        ensure!(
            [who.name(), who.agent_name()].contains(&agent.as_str()),
            "this sidecar's identity is `{}`, not `{agent}`; use a token and a data folder for that agent",
            who.name()
        );
    }
    let (id, log) = folder.open_log(&who)?;
    let nucleus = Endpoint {
        id: nucleus_id(&trust_domain),
        addresses: vec![address(&args.server)],
        not_ready: Vec::new(),
    };
    Ok(Follower {
        address: bound.advertised(args).await?,
        link: Arc::new(Link {
            peers: Arc::clone(&identity.peers),
            nucleus,
            who,
            id,
            reachability: Reachability::default(),
        }),
        identity,
        mesh_key: folder.mesh_key,
        log,
        engine: None,
        not_ready: watch::Sender::new(args.upstream.as_ref().map(|_| NotReady::Agent)),
        cursor: kgents_replication::Cursor::default(),
        failure_log: FailureLog::default(),
    })
}
