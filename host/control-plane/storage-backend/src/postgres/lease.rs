//! Elects the one process that may write.
//!
//! The leader counts up a number in the database. Another replica takes over once it has seen that
//! number stand still for [`LEASE`], while it could read it. So no clocks are compared, and an outage
//! of the database causes no election. If the leader's port is closed too, its process has ended, and
//! [`ENDED_AFTER`] is enough. Safety does not depend on timing: each write names its holder, and the
//! database refuses those of an earlier one.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_postgres::types::Type;

use super::pool::{ANOTHER_LEADS, HAS_LOST_WRITES, Pool, column};
use super::replicas::Heartbeat;

/// How long a leader may fail to renew its lease.
const LEASE: Duration = Duration::from_secs(4);
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// After this long without a renewal, the other replicas hold new calls, which it may not record.
const DOUBT_AFTER: Duration = Duration::from_millis(1200);
/// The lease of a leader whose port is closed. Every replica has come to doubt the leader by then.
const ENDED_AFTER: Duration = Duration::from_millis(1400);
/// How often a replica that does not lead should call [`Election::poll`].
pub const POLL_EVERY: Duration = Duration::from_millis(100);
const KIND: &str = "leader";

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
    /// Whether it is late in renewing its lease. All other fields are then empty.
    #[serde(skip)]
    pub is_in_doubt: bool,
}

/// The lease as it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    epoch: i64,
    renewals: i64,
}

/// A candidate's view of the lease. Pure.
#[derive(Default)]
struct Watch {
    last: Option<Version>,
    last_answered: Option<Instant>,
    unchanged_since: Option<Instant>,
}

impl Watch {
    /// Notes a reading that was `answered` at this time. Returns whether the lease has expired.
    fn note(&mut self, version: Version, answered: Instant) -> bool {
        // After a slow answer or a pause of this process, the database may have been away.
        let before = self.last_answered.replace(answered).unwrap_or(answered);
        if self.last.replace(version) != Some(version) || answered - before > RENEW_EVERY * 2 {
            self.unchanged_since = None;
        }
        answered - *self.unchanged_since.get_or_insert(answered) >= LEASE
    }
}

/// The result of one look at the lease.
pub enum Poll {
    /// This process now leads.
    Elected(Lease),
    /// Another process leads, or is being elected.
    Led(Leader),
}

/// One process's candidacy.
pub struct Election {
    /// `None` for a command, which serves nobody. It passes to the lease.
    heartbeat: Option<Heartbeat>,
    pool: Arc<Pool>,
    candidate: Leader,
    holder: String,
    watch: Watch,
    has_withdrawn: bool,
    /// See [`Election::defer`].
    delay: Duration,
    /// The epoch of a lease that is free, and since when it is.
    free_since: Option<(i64, Instant)>,
    /// Whether the last leader seen has this data folder or a copy of it.
    has_same_folder: bool,
}

impl Election {
    pub(super) fn new(pool: Arc<Pool>, candidate: Leader) -> io::Result<Self> {
        let holder = super::random_id()?;
        Ok(Self {
            heartbeat: candidate
                .listen
                .map(|address| Heartbeat::start(&pool, address, &holder)),
            pool,
            candidate,
            holder,
            watch: Watch::default(),
            has_withdrawn: false,
            delay: Duration::ZERO,
            free_since: None,
            has_same_folder: false,
        })
    }

    /// From now on, a poll only finds the leader.
    pub const fn withdraw(&mut self) {
        self.has_withdrawn = true;
    }

    /// From now on, takes the lease only once it has been free for `delay`, so that others go first.
    pub const fn defer(&mut self, delay: Duration) {
        self.delay = delay;
    }

    /// Whether nobody held the lease at the last poll.
    pub const fn is_lease_free(&self) -> bool {
        self.free_since.is_some()
    }

    /// Reads the lease, and takes it if it is free or has expired. Blocks briefly. If the holder has
    /// this data folder's id, waits for a renewal or the expiry, which tells a copy from a reboot.
    ///
    /// # Errors
    /// If the database is unavailable. The call can be repeated.
    pub fn poll(&mut self) -> io::Result<Poll> {
        let pool = Arc::clone(&self.pool);
        let started = Instant::now();
        let mut first = None;
        loop {
            let polled = pool.block(self.poll_async())?;
            let is_renewed = *first.get_or_insert(self.watch.last) != self.watch.last;
            let is_open = self.has_same_folder && !is_renewed && matches!(polled, Poll::Led(_));
            if !is_open || started.elapsed() > LEASE * 2 {
                return Ok(polled);
            }
            std::thread::sleep(POLL_EVERY);
        }
    }

    /// Like [`Self::poll`], on the caller's runtime and without waiting.
    ///
    /// # Errors
    /// As [`Self::poll`].
    pub async fn poll_async(&mut self) -> io::Result<Poll> {
        let polled = self.poll_once().await;
        if polled.is_err() {
            self.watch.unchanged_since = None;
        }
        polled
    }

    async fn poll_once(&mut self) -> io::Result<Poll> {
        let pool = &self.pool;
        let sql = "select epoch, renewals, holder, leader from kgents_mesh";
        let rows = pool
            .hosts
            .query_once(&pool.lease, sql, &[])
            .await
            .map_err(|fault| pool.hosts.error(&fault))?;
        let row = rows
            .first()
            .ok_or_else(|| io::Error::other("the database holds no mesh"))?;
        let version = Version {
            epoch: column(row, 0)?,
            renewals: column(row, 1)?,
        };
        if self.watch.last.is_some_and(|last| version < last) {
            pool.note_lost_writes().await;
        }
        let has_expired = self.watch.note(version, Instant::now());
        let leader = match (
            column::<Option<&str>>(row, 2)?,
            column::<Option<&[u8]>>(row, 3)?,
        ) {
            (Some(holder), Some(sealed)) if holder != self.holder => Some(
                serde_json::from_slice::<Leader>(&pool.cipher.open(KIND, holder, sealed)?)?,
            ),
            _ => None,
        };
        let [own, other] = [Some(&self.candidate), leader.as_ref()]
            .map(|leader| leader?.folder_id.as_ref()?.split('/').next());
        self.has_same_folder = own.is_some() && own == other;
        // This process has the folder's lock, so an earlier holder of the same lock has ended.
        let is_gone = |leader: &Leader| {
            has_expired
                || (leader.folder_id.is_some() && leader.folder_id == self.candidate.folder_id)
        };
        if let Some(leader) = leader.filter(|leader| !is_gone(leader)) {
            let since = self.watch.unchanged_since;
            let silence = since.map(|since| since.elapsed()).unwrap_or_default();
            let is_in_doubt = silence >= DOUBT_AFTER;
            if silence < ENDED_AFTER || !has_ended(&leader).await {
                self.free_since = None;
                return Ok(Poll::Led(if is_in_doubt {
                    Leader {
                        is_in_doubt,
                        ..Leader::default()
                    }
                } else {
                    leader
                }));
            }
        }
        self.free_since
            .take_if(|(epoch, _)| *epoch != version.epoch);
        let (_, free_since) = self
            .free_since
            .get_or_insert((version.epoch, Instant::now()));
        if self.has_withdrawn || free_since.elapsed() < self.delay {
            return Ok(Poll::Led(Leader::default()));
        }
        let sealed = pool
            .cipher
            .seal(KIND, &self.holder, &serde_json::to_vec(&self.candidate)?)?;
        let rows = pool
            .hosts
            .query_once(
                &pool.lease,
                "select kgents_elect($1, $2, $3, $4)",
                &[
                    (&self.holder, Type::TEXT),
                    (&version.epoch, Type::INT8),
                    (&version.renewals, Type::INT8),
                    (&sealed, Type::BYTEA),
                ],
            )
            .await
            .map_err(|fault| pool.hosts.error(&fault))?;
        let Some(epoch) = rows
            .first()
            .map(|row| column::<Option<i64>>(row, 0))
            .transpose()?
            .flatten()
        else {
            return Ok(Poll::Led(Leader::default()));
        };
        pool.holder
            .set(self.holder.clone())
            .map_err(|_| io::Error::other("this process has led before"))?;
        Ok(Poll::Elected(Lease::start(
            Arc::clone(pool),
            epoch,
            self.candidate.clone(),
            self.heartbeat.take(),
        )))
    }
}

/// Whether the machine of a leader says that nothing listens at its address. A leader that is
/// stopping has closed its port itself.
async fn has_ended(leader: &Leader) -> bool {
    let Some(address) = leader.records.filter(|_| !leader.seeks_successor) else {
        return false;
    };
    let connected = tokio::time::timeout(POLL_EVERY, TcpStream::connect(address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Watches the lease without being a candidate. Returns its holder once that has renewed it.
pub(super) fn live_leader(pool: &Pool) -> io::Result<Option<Leader>> {
    let sql = "select renewals, holder, leader from kgents_mesh where holder is not null";
    let started = Instant::now();
    let mut first = None;
    loop {
        let has_expired = started.elapsed() >= LEASE;
        let rows = pool.read(sql, &[])?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        let renewals: i64 = column(row, 0)?;
        if *first.get_or_insert(renewals) != renewals {
            let json = pool.cipher.open(KIND, column(row, 1)?, column(row, 2)?)?;
            return Ok(Some(serde_json::from_slice(&json)?));
        }
        if has_expired {
            return Ok(None);
        }
        std::thread::sleep(POLL_EVERY);
    }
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
    fn start(pool: Arc<Pool>, epoch: i64, leader: Leader, heartbeat: Option<Heartbeat>) -> Self {
        let shared = Arc::new(Shared {
            pool,
            renewals: AtomicI64::new(0),
            has_lost_writes: watch::Sender::new(false),
        });
        let renewed = Arc::clone(&shared);
        let renewing = shared.pool.handle.spawn(async move {
            while renewed.pool.deposed.borrow().is_none() {
                // The connection logs an outage, and the next renewal is its retry.
                let _ = renewed.renew().await;
                tokio::time::sleep(RENEW_EVERY).await;
            }
        });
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
        self.update(
            "leader = $2",
            &pool
                .cipher
                .seal(KIND, holder, &serde_json::to_vec(&leader)?)?,
        )
    }

    /// Lets another replica lead at once. This process can write no more. Blocks.
    pub fn release(&self) -> io::Result<()> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_expires_only_if_it_is_seen_to_stand_still() {
        let mut watch = Watch::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        // The renewals at each second that has a reading. There is a pause, and then a renewal.
        let readings = [(1, 0..4), (1, 9..13), (2, 13..18)];
        for (renewals, seconds) in readings {
            for second in seconds {
                let has_expired = watch.note(Version { epoch: 1, renewals }, at(second));
                assert_eq!(has_expired, second == 17, "{second}");
            }
        }
    }
}
