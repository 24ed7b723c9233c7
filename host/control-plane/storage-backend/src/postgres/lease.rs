//! The leader's side of the lease: renews it, announces a stop, and releases it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_postgres::types::Type;
use tracing::debug;

use super::pool::{ANOTHER_LEADS, HAS_LOST_WRITES, Pool, column};
use super::replicas::Heartbeat;

pub(super) const RENEW_EVERY: Duration = Duration::from_millis(500);
/// After this long without a renewal, the other replicas hold new calls, which it may not record.
pub(super) const DOUBT_AFTER: Duration = Duration::from_millis(1200);
pub(super) const KIND: &str = "leader";

/// What a leader tells the other replicas.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Leader {
    /// Its address for callers; `None` while it stops, and for a command that serves nobody.
    pub listen: Option<SocketAddr>,
    /// Its address for other clusters.
    pub federation: Option<SocketAddr>,
    /// Names the lock that it holds on its data folder: [`crate::Link::lock_id`].
    pub folder_id: Option<String>,
    /// Its address for the records of standbys, which it takes also while it stops.
    pub records: Option<SocketAddr>,
    /// The secret with which they send them; `None` if they must forward all calls.
    pub standby_key: Option<[u8; 32]>,
    /// Whether its release can hand over, and so takes calls at `records` also while it stops.
    pub can_hand_over: bool,
    /// Whether it is stopping, and hands over once a replica offers to lead.
    pub seeks_successor: bool,
    /// Whether its release tells a standby which faults of their settings it shares.
    pub compares_faults: bool,
    /// Whether its release takes the requests of other replicas over mutual TLS.
    pub has_tls: bool,
    /// The Unix time of the last failover, or 0 if none is known. A successor keeps it in a handover.
    pub failover_seconds: u64,
    /// Whether it is late in renewing its lease. All other fields are then empty.
    #[serde(skip)]
    pub is_in_doubt: bool,
}

/// The leader's lease. It is renewed until it is dropped, and then expires.
pub struct Lease {
    shared: Arc<Shared>,
    epoch: i64,
    leader: Leader,
    renewing: JoinHandle<()>,
    _heartbeat: Option<Heartbeat>,
}

struct Shared {
    pool: Arc<Pool>,
    /// The last renewal that the database acknowledged.
    renewals: AtomicI64,
    has_lost_writes: watch::Sender<bool>,
}

impl Lease {
    pub(super) fn start(
        pool: Arc<Pool>,
        epoch: i64,
        leader: Leader,
        heartbeat: Option<Heartbeat>,
    ) -> Self {
        let shared = Arc::new(Shared {
            pool,
            renewals: AtomicI64::new(0),
            has_lost_writes: watch::Sender::new(false),
        });
        let renewed = Arc::clone(&shared);
        let renewing = shared
            .pool
            .handle
            .spawn(async move { renewed.renew_until_deposed(epoch).await });
        Self {
            shared,
            epoch,
            leader,
            renewing,
            _heartbeat: heartbeat,
        }
    }

    /// The number of elections so far.
    pub const fn epoch(&self) -> i64 {
        self.epoch
    }

    /// The Unix time at which a leader was last replaced without having released the lease, or 0.
    pub const fn failover_seconds(&self) -> u64 {
        self.leader.failover_seconds
    }

    /// Whether this process may no longer write.
    pub fn is_lost(&self) -> bool {
        self.shared.pool.deposed.borrow().is_some()
    }

    /// Resolves with the reason once this process may no longer write.
    pub fn lost(&self) -> impl Future<Output = &'static str> + use<> {
        let mut deposed = self.shared.pool.deposed.subscribe();
        async move {
            deposed
                .wait_for(Option::is_some)
                .await
                .ok()
                .and_then(|why| *why)
                .unwrap_or(ANOTHER_LEADS)
        }
    }

    /// Resolves once a replica has seen the database lose writes, until [`Self::accept_loss`].
    pub fn loss_reported(&self) -> impl Future<Output = ()> + use<> {
        let mut reported = self.shared.has_lost_writes.subscribe();
        async move {
            if reported.wait_for(|is_reported| *is_reported).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Clears the report of lost writes, once the trail records it. Blocks.
    pub fn accept_loss(&self) -> io::Result<()> {
        self.update("has_lost_writes = false", &[])?;
        self.shared.has_lost_writes.send_replace(false);
        Ok(())
    }

    /// Asks the other replicas whether one of them can lead, since this one stops. Blocks.
    pub fn seek_successor(&self) -> io::Result<()> {
        self.announce_stop(self.leader.clone())
    }

    /// Also tells replicas of releases without a handover to hold the calls that they forward. Blocks.
    pub fn withdraw(&self) -> io::Result<()> {
        self.announce_stop(Leader {
            listen: None,
            federation: None,
            ..self.leader.clone()
        })
    }

    fn announce_stop(&self, mut leader: Leader) -> io::Result<()> {
        leader.seeks_successor = true;
        let pool = &self.shared.pool;
        let holder = pool.holder.get().map_or("", String::as_str);
        debug!(
            term = self.epoch,
            holder,
            is_listening = leader.listen.is_some(),
            "asking for a successor"
        );
        self.update(
            "leader = $2",
            &pool
                .cipher
                .seal(KIND, holder, &serde_json::to_vec(&leader)?)?,
        )
    }

    /// Lets another replica lead at once. This process can write no more. Blocks.
    pub fn release(&self) -> io::Result<()> {
        debug!(
            term = self.epoch,
            holder = self.shared.pool.holder.get(),
            "resigning"
        );
        self.shared.pool.depose("this replica has stopped");
        self.update("holder = null, leader = null", &[])
    }

    /// Changes the lease once, if this process still holds it. `$2` is `value`.
    fn update(&self, assignments: &str, value: &[u8]) -> io::Result<()> {
        let pool = &self.shared.pool;
        let sql = format!("update kgents_mesh set {assignments} where holder = $1");
        pool.block(async {
            let holder = pool.holder.get();
            let updated = pool
                .hosts
                .query_once(
                    &pool.lease,
                    &sql,
                    &[(&holder, Type::TEXT), (&value, Type::BYTEA)],
                )
                .await;
            updated.map(drop).map_err(|fault| pool.hosts.error(&fault))
        })
    }
}

impl Shared {
    async fn renew_until_deposed(&self, term: i64) {
        let holder = self.pool.holder.get();
        let mut renewed = Instant::now();
        loop {
            let deposed = *self.pool.deposed.borrow();
            if let Some(reason) = deposed {
                debug!(term, holder, reason, "no longer renewing the lease");
                return;
            }
            // The connection logs an outage, and the next renewal is its retry.
            if self.renew().await.is_ok() && self.pool.deposed.borrow().is_none() {
                let silence = std::mem::replace(&mut renewed, Instant::now()).elapsed();
                if silence >= DOUBT_AFTER {
                    debug!(term, holder, ?silence, "renewed the lease late");
                }
            }
            tokio::time::sleep(RENEW_EVERY).await;
        }
    }

    async fn renew(&self) -> io::Result<()> {
        let pool = &self.pool;
        let sql = "update kgents_mesh set renewals = renewals + 1 where holder = $1 and kgents_admit(null, null, 0, 0) returning renewals, has_lost_writes";
        let holder = pool.holder.get();
        let rows = pool
            .hosts
            .query_once(&pool.lease, sql, &[(&holder, Type::TEXT)])
            .await
            .map_err(|fault| pool.hosts.error(&fault))?;
        let Some(row) = rows.first() else {
            pool.depose(ANOTHER_LEADS);
            return Ok(());
        };
        let renewals = column(row, 0)?;
        if renewals <= self.renewals.swap(renewals, Ordering::Relaxed) {
            pool.note_lost_writes().await;
            pool.depose(HAS_LOST_WRITES);
        } else {
            self.has_lost_writes.send_replace(column(row, 1)?);
        }
        Ok(())
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}
