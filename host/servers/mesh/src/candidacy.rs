//! Follows the lease on a replica that does not lead, and tells the leader what this replica can do.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kgents_storage_backend::postgres::{Database, Election, Leader, Lease, POLL_EVERY, Poll};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::front::Front;
use crate::preflight::Preflight;

/// How long after its last offer a replica stays a candidate, since the leader may rely on the offer.
const OFFER_BINDS_FOR: Duration = Duration::from_secs(2);
/// Its age tells a restarted replica that it has failed as the leader. Backups skip hidden entries.
const FAILURE_FILE: &str = ".failed-to-lead";
/// Long enough for a supervisor's restarts and the next elections.
const FAILURE_COUNTS_FOR: Duration = Duration::from_secs(600);
/// How long such a replica leaves a free lease to the others.
const DELAY_AFTER_FAILURE: Duration = Duration::from_secs(2);
/// Anyone can read this text, so only the log, the status and the admin listener have the cause.
const NOT_READY_TO_LEAD: &str =
    "this replica is not ready to lead; see its log or `kgents status`\n";

pub(crate) struct Candidacy {
    pub election: Election,
    pub database: Database,
    pub preflight: Arc<Preflight>,
    /// The least time for which this replica leaves a free lease to the others.
    delay_min: Duration,
    own: Leader,
    is_stopping: bool,
    offered: Option<Instant>,
    /// At most one request to the leader, which must not delay the polls.
    telling: JoinSet<()>,
}

impl Candidacy {
    pub fn new(
        database: &Database,
        own: Leader,
        preflight: Preflight,
        delay_min: Duration,
    ) -> std::io::Result<Self> {
        let mut election = database.election(own.clone())?;
        election.defer(delay_min);
        Ok(Self {
            election,
            preflight: Arc::new(preflight),
            delay_min,
            database: database.clone(),
            own,
            is_stopping: false,
            offered: None,
            telling: JoinSet::new(),
        })
    }

    /// Offers to lead no more. Returns until when the last offer binds this replica, if it still does.
    pub fn end_offers(&mut self) -> Option<Instant> {
        self.is_stopping = true;
        Some(self.offered? + OFFER_BINDS_FOR).filter(|until| *until > Instant::now())
    }

    /// From now on, this replica only follows the leader.
    pub const fn withdraw(&mut self) {
        self.is_stopping = true;
        self.election.withdraw();
    }

    /// Follows the leader until it is this replica.
    pub async fn run(&mut self, front: &Front) -> Arc<Lease> {
        loop {
            let verdict = self.preflight.verdict();
            self.election.defer(verdict.delay.max(self.delay_min));
            // The connection logs an outage.
            if let Ok(polled) = self.election.poll_async().await {
                if let Poll::Led(leader) = &polled {
                    self.tell(leader, front, verdict.is_candidate());
                }
                if let Some(lease) = self.follow(polled, front) {
                    return lease;
                }
            }
            self.report(front);
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Updates the readiness of the callers' listener.
    pub fn report(&self, front: &Front) {
        let unable = self.preflight.verdict().problem.map(|_| NOT_READY_TO_LEAD);
        front.set_problem(self.database.problem().or(unable));
    }

    fn tell(&mut self, leader: &Leader, front: &Front, is_candidate: bool) {
        self.telling.try_join_next();
        if !leader.can_hand_over || !self.telling.is_empty() {
            return;
        }
        let link = Arc::clone(&front.link);
        if self.is_stopping {
            let copied = front.copied_connections();
            self.telling
                .spawn(async move { link.report_stop(copied).await });
        } else if leader.seeks_successor && is_candidate {
            if self.offered.is_none() {
                tracing::debug!(leader = ?leader.records, "offering to lead next");
            }
            self.offered = Some(Instant::now());
            self.telling
                .spawn(async move { link.offer_to_lead().await });
        } else {
            self.offered = None;
        }
    }

    /// Points the front at the leader, and returns the lease if that is this replica.
    pub fn follow(&self, polled: Poll, front: &Front) -> Option<Arc<Lease>> {
        let (leader, lease) = match polled {
            Poll::Elected(lease) => {
                tracing::info!(epoch = lease.epoch(), "elected as the leader");
                // Its callers then connect again, and are served directly.
                front.close_after_responses();
                (self.own.clone(), Some(Arc::new(lease)))
            }
            // Its address is that of an earlier process here, or a loopback address elsewhere.
            Poll::Led(leader) if leader.records == self.own.records => (Leader::default(), None),
            Poll::Led(leader) => (leader, None),
        };
        if leader.records.is_some() {
            let compares = &self.preflight.leader_compares;
            compares.store(leader.compares_faults, Ordering::Relaxed);
        }
        front.set_leader(&leader);
        lease
    }
}

/// Has this replica let the others go first after its restart.
pub(crate) fn note_failure(data_dir: &Path) {
    if let Err(error) = std::fs::write(data_dir.join(FAILURE_FILE), "") {
        tracing::warn!(%error, "cannot write `{FAILURE_FILE}`, so this replica may win again");
    }
}

/// How long this replica leaves a free lease to the others, because it has failed as the leader.
pub(crate) fn delay_after_failure(data_dir: &Path) -> Duration {
    let failed = data_dir
        .join(FAILURE_FILE)
        .metadata()
        .and_then(|file| file.modified());
    if failed.is_ok_and(|at| at.elapsed().is_ok_and(|age| age < FAILURE_COUNTS_FOR)) {
        tracing::debug!(delay = ?DELAY_AFTER_FAILURE, "letting other replicas go first, since this one has failed to lead");
        DELAY_AFTER_FAILURE
    } else {
        Duration::ZERO
    }
}
