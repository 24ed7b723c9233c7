//! Ends a replica's time as the leader.
//!
//! If another replica offers to lead, this one hands over first and drains afterwards. Otherwise it
//! leads until its calls have ended, since they need a leader to be recorded.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use kgents_listener::http_handler::HttpHandler;
use kgents_listener::shutdown::CLOSING_TIME;
use kgents_nucleus::Nucleus;
use kgents_standby::{FormerLeader, Leader};
use kgents_storage_backend::postgres::{self, Lease};
use prometheus_client::registry::Registry as Metrics;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::candidacy::Candidacy;
use crate::front::{DRAIN_EXTENSION_MAX, Front};
use crate::{draining_admin, standby};

const CHECK_EVERY: Duration = Duration::from_millis(10);
/// The time for the last requests to begin, once the listeners are closed.
const SETTLE_TIME: Duration = Duration::from_millis(100);
/// How long new calls then wait at most for changes of the mesh that have just begun.
const CHANGES_WAIT_MAX: Duration = Duration::from_secs(5);

/// The parts of a mesh that exist only on a database.
pub(crate) struct Leadership {
    pub nucleus: Arc<Nucleus>,
    pub handler: Arc<HttpHandler>,
    /// The right to write.
    pub lease: Arc<Lease>,
    /// Answers the other replicas.
    pub routes: Arc<Leader>,
    /// Has the connections that this replica took as a standby, and takes new ones after a handover.
    pub front: Arc<Front>,
    /// Until this replica stops.
    pub spare: Option<Spare>,
    pub handed_over: HandedOver,
}

/// The election and the sockets with which a former leader follows the next one.
pub(crate) struct Spare {
    pub candidacy: Candidacy,
    /// Second handles of the listeners' sockets.
    pub listen: TcpListener,
    pub admin: TcpListener,
    pub federation: Option<TcpListener>,
}

/// Empty until a handover.
#[derive(Default)]
pub(crate) struct HandedOver {
    former: Option<FormerLeader>,
    accepting: JoinSet<()>,
    following: JoinSet<()>,
}

impl Leadership {
    /// Returns once this replica has handed over, or has no calls left, or at `until`. A handover sets
    /// `stop` and ends the `background`. A wait for token refreshes postpones `until`.
    pub async fn step_down(
        &mut self,
        stop: &watch::Sender<bool>,
        background: &mut JoinSet<()>,
        until: &mut Instant,
    ) {
        self.front.begin_stop();
        let Some(Spare {
            mut candidacy,
            listen,
            admin,
            federation,
        }) = self.spare.take()
        else {
            return;
        };
        if self.lease.is_lost() {
            debug!("not handing over: the lease is lost");
            return;
        }
        if self.lease.seek_successor().is_err() {
            debug!("not handing over: cannot ask for a successor");
            return;
        }
        debug!("waiting for a replica that offers to lead");
        if !self.lead_until_relieved(*until).await {
            return;
        }
        // A slow issuer must be waited for now, while this replica still serves all other calls.
        if self.nucleus.connections.is_writing() {
            debug!("waiting for token refreshes before the handover");
            let began = Instant::now();
            self.nucleus.connections.close().await;
            *until += began.elapsed();
        }
        tracing::info!("handing over");
        self.front.set_leader(&postgres::Leader::default());
        stop.send_replace(true);
        // An agent may know no other address for the calls that continue its chain.
        let front = Arc::clone(&self.front);
        let accepting = async move { match front.accept(&listen, federation.as_ref()).await {} };
        self.handed_over.accepting.spawn(accepting);
        // The leader's own metrics would now count beside those of the next one.
        let mut metrics = Metrics::default();
        standby::register_role(&mut metrics, false);
        let tls = Arc::clone(&self.front.tls);
        let serving_admin = draining_admin::serve(admin, tls, Arc::new(metrics));
        self.handed_over.following.spawn(serving_admin);
        sleep(SETTLE_TIME).await;
        let changes = timeout(CHANGES_WAIT_MAX, wait_until(|| !self.needs_lease())).await;
        if changes.is_err() {
            debug!("handing over while a request still needs the lease");
        }

        let link = Arc::clone(&self.front.link);
        let sessions = self.handler.mcp.sessions.clone();
        let drain = until.saturating_duration_since(Instant::now()) + DRAIN_EXTENSION_MAX;
        match FormerLeader::start(&self.routes, link, sessions, drain).await {
            Ok(former) => self.handed_over.former = Some(former),
            Err(error) => return tracing::error!(%error, "cannot hand over"),
        }
        background.abort_all();
        self.nucleus.flush().await;
        release(&self.lease);
        tracing::info!("handed over; waiting for the calls in flight");
        candidacy.withdraw();
        let front = Arc::clone(&self.front);
        self.handed_over
            .following
            .spawn(async move { drop(candidacy.run(&front).await) });
    }

    /// Serves all requests as before. Returns true once this replica can hand over.
    async fn lead_until_relieved(&self, until: Instant) -> bool {
        sleep(CLOSING_TIME).await;
        let patient_until = until - until.saturating_duration_since(Instant::now()) / 2;
        let mut has_withdrawn = false;
        while !self.lease.is_lost() && Instant::now() < until {
            if self.routes.has_candidate() {
                let needs_lease = self.needs_lease();
                if !needs_lease || Instant::now() > patient_until {
                    debug!(needs_lease, "accepting a replica's offer to lead");
                    return true;
                }
            } else if !has_withdrawn {
                debug!("no replica offers to lead; leading until the calls have ended");
                has_withdrawn = true;
                // After a failure, standbys of earlier releases only go on forwarding.
                let _ = self.lease.withdraw();
                self.handler.mcp.close();
                sleep(postgres::POLL_EVERY * 2).await;
            } else if !self.routes.has_stopping_replica()
                && pin!(self.idle()).now_or_never().is_some()
            {
                debug!("not handing over: no calls are left");
                return false;
            }
            sleep(CHECK_EVERY).await;
        }
        debug!(
            is_lease_lost = self.lease.is_lost(),
            "not handing over: no replica has offered in time"
        );
        false
    }

    /// Whether a request is running that a former leader could not finish.
    fn needs_lease(&self) -> bool {
        self.nucleus.journal.is_handover_delayed()
            || self.nucleus.connections.is_writing()
            || self.handler.mcp.sessions.is_opening()
    }

    /// Waits for the calls that this replica serves itself.
    async fn idle(&self) {
        let exchange = &self.nucleus.exchange;
        self.front.idle().await;
        exchange.detached_calls_finished().await;
        let approvals = &self.nucleus.approvals;
        wait_until(|| exchange.metrics.active.get() <= 0 && !approvals.has_running_message()).await;
    }

    /// Call before the listeners close. Without a handover, no other replica's call can be recorded then.
    pub async fn before_drain(&mut self) {
        self.spare = None;
        if self.handed_over.former.is_none() {
            self.front.cut_off().await;
            self.nucleus.journal.withdraw_from_standbys();
        }
    }

    /// Waits for this replica's own calls, and then for those that it forwards.
    pub async fn drain(&mut self) {
        if self.handed_over.former.is_some() {
            self.idle().await;
        }
        self.handed_over.accepting.shutdown().await;
        self.front.drain().await;
    }

    /// Resolves once the next leader has all that this replica's calls have written.
    pub async fn flushed(&self) {
        if let Some(former) = &self.handed_over.former {
            former.flushed().await;
        }
    }
}

/// Polls `is_met`.
pub(crate) async fn wait_until(is_met: impl Fn() -> bool) {
    while !is_met() {
        sleep(CHECK_EVERY).await;
    }
}

pub(crate) fn release(lease: &Lease) {
    if let Err(error) = lease.release() {
        tracing::warn!(%error, "cannot release the lease; another replica leads once it expires");
    }
}
