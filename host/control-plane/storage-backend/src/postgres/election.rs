//! Elects the one process that may write.
//!
//! The leader counts up a number in the database. Another replica takes over once it has seen that
//! number stand still for [`LEASE`], while it could read it. So no clocks are compared, and an outage
//! of the database causes no election. If the leader's port is closed too, its process has ended, and
//! [`ENDED_AFTER`] is enough. Safety does not depend on timing: each write names its holder, and the
//! database refuses those of an earlier one.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use tokio::net::TcpStream;
use tokio_postgres::types::Type;
use tracing::debug;

use super::candidacy::{Stance, StanceLog, Vacancy};
use super::lease::{DOUBT_AFTER, KIND, Leader, Lease, RENEW_EVERY};
use super::pool::{Pool, column};
use super::replicas::{HAS_TLS, Heartbeat};

/// How long a leader may fail to renew its lease.
const LEASE: Duration = Duration::from_secs(4);
/// The lease of a leader whose port is closed. Every replica has come to doubt the leader by then.
const ENDED_AFTER: Duration = Duration::from_millis(1400);
/// How often a replica that does not lead should call [`Election::poll`].
pub const POLL_EVERY: Duration = Duration::from_millis(100);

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
    log: StanceLog,
}

impl Election {
    pub(super) fn new(pool: Arc<Pool>, candidate: Leader) -> io::Result<Self> {
        let mark = if candidate.has_tls { HAS_TLS } else { "" };
        let holder = format!("{}{mark}", super::random_id()?);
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
            log: StanceLog::default(),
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
        let term = version.epoch;
        let holder: Option<&str> = column(row, 2)?;
        let leader = match (holder, column::<Option<&[u8]>>(row, 3)?) {
            (Some(holder), Some(sealed)) if holder != self.holder => Some(
                serde_json::from_slice::<Leader>(&pool.cipher.open(KIND, holder, sealed)?)?,
            ),
            _ => None,
        };
        if let Some(leader) = &leader {
            self.candidate.failover_seconds = leader.failover_seconds;
        }
        let [own, other] = [Some(&self.candidate), leader.as_ref()]
            .map(|leader| leader?.folder_id.as_ref()?.split('/').next());
        self.has_same_folder = own.is_some() && own == other;
        let vacancy = match leader {
            None => Vacancy::Free,
            Some(_) if has_expired => Vacancy::Expired,
            // This process has the folder's lock, so an earlier holder of the same lock has ended.
            Some(leader)
                if leader.folder_id.is_some() && leader.folder_id == self.candidate.folder_id =>
            {
                Vacancy::SameFolderLock
            }
            Some(leader) => {
                let since = self.watch.unchanged_since;
                let silence = since.map(|since| since.elapsed()).unwrap_or_default();
                if silence < ENDED_AFTER || !has_ended(&leader).await {
                    return Ok(self.follow(term, holder, leader, silence));
                }
                Vacancy::PortClosed
            }
        };
        self.free_since
            .take_if(|(epoch, _)| *epoch != version.epoch);
        let (_, free_since) = self
            .free_since
            .get_or_insert((version.epoch, Instant::now()));
        let stance = if self.has_withdrawn {
            Stance::Withdrawn(vacancy)
        } else if free_since.elapsed() < self.delay {
            Stance::Deferring(vacancy)
        } else {
            Stance::Campaigning(vacancy)
        };
        self.log.note(term, holder, stance);
        match stance {
            Stance::Campaigning(vacancy) => self.campaign(version, vacancy).await,
            _ => Ok(Poll::Led(Leader::default())),
        }
    }

    /// Accepts a leader whose last renewal was `silence` ago.
    fn follow(
        &mut self,
        term: i64,
        holder: Option<&str>,
        leader: Leader,
        silence: Duration,
    ) -> Poll {
        self.free_since = None;
        if silence >= DOUBT_AFTER {
            self.log.note(term, holder, Stance::Doubting);
            return Poll::Led(Leader {
                is_in_doubt: true,
                ..Leader::default()
            });
        }
        let stance = if leader.seeks_successor {
            Stance::AskedToSucceed
        } else {
            Stance::Following
        };
        self.log.note(term, holder, stance);
        Poll::Led(leader)
    }

    /// Takes the lease, if it still has this version.
    async fn campaign(&mut self, version: Version, vacancy: Vacancy) -> io::Result<Poll> {
        if vacancy != Vacancy::Free {
            let now = UNIX_EPOCH.elapsed().unwrap_or_default();
            self.candidate.failover_seconds = now.as_secs();
        }
        let pool = &self.pool;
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
            debug!(
                term = version.epoch,
                candidate = self.holder,
                "lost the election: the lease changed meanwhile"
            );
            return Ok(Poll::Led(Leader::default()));
        };
        pool.holder
            .set(self.holder.clone())
            .map_err(|_| io::Error::other("this process has led before"))?;
        debug!(term = epoch, holder = self.holder, "won the election");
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
