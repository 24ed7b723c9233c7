//! Logs why a candidate waits or campaigns. It polls ten times a second, so only changes are logged.

use tracing::debug;

/// A candidate's decision in a leader election, with its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stance {
    /// The leader renews its lease.
    Following,
    /// The leader stops, and waits for a replica that offers to lead.
    AskedToSucceed,
    /// The leader is late in renewing its lease.
    Doubting,
    /// The lease can be taken, but this process is no longer a candidate.
    Withdrawn(Vacancy),
    /// The lease can be taken, and other replicas go first.
    Deferring(Vacancy),
    /// This process asks the database for the lease.
    Campaigning(Vacancy),
}

/// Why the lease can be taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Vacancy {
    /// No other process holds it.
    Free,
    /// Its holder has stopped renewing it.
    Expired,
    /// Its holder had the lock on the data folder that this process now has.
    SameFolderLock,
    /// Its holder is late, and refuses connections.
    PortClosed,
}

/// The last stance that was logged, with its term.
#[derive(Default)]
pub(super) struct StanceLog(Option<(i64, Stance)>);

impl StanceLog {
    /// Logs the stance towards the `holder` of this term, unless it is unchanged.
    pub fn note(&mut self, term: i64, holder: Option<&str>, stance: Stance) {
        if self.0.replace((term, stance)) == Some((term, stance)) {
            return;
        }
        match stance {
            Stance::Following => debug!(term, holder, "following the leader"),
            Stance::AskedToSucceed => debug!(term, holder, "the leader seeks a successor"),
            Stance::Doubting => debug!(term, holder, "the leader is late in renewing its lease"),
            Stance::Withdrawn(vacancy) => {
                debug!(
                    term,
                    holder,
                    ?vacancy,
                    "not campaigning: this process has withdrawn"
                );
            }
            Stance::Deferring(vacancy) => {
                debug!(
                    term,
                    holder,
                    ?vacancy,
                    "letting other replicas campaign first"
                );
            }
            Stance::Campaigning(vacancy) => {
                debug!(term, holder, ?vacancy, "campaigning for the lease")
            }
        }
    }
}
