//! Keeps the audit log's last head outside the log, so that the next start notices a loss.

use kgents_audit::anchor::Anchor;
use kgents_audit::{Error, Log};
use kgents_storage_backend::State;

/// The anchors of the audit log.
pub struct Anchors {
    /// The one among the mesh's documents.
    pub shared: Anchor,
    /// With a database, the one in this replica's data folder.
    pub local: Option<Anchor>,
}

impl Anchors {
    pub(crate) fn load(state: &State) -> Result<Self, Error> {
        let local = state
            .database()
            .map(|_| Anchor::load_local(state.data_dir()));
        Ok(Self {
            shared: Anchor::load(state.documents())?,
            local: local.transpose()?,
        })
    }

    /// Notes a loss if the ledger's checkpoint covers more records than the log has. That works
    /// without an anchor, as in the data of an earlier release.
    pub(crate) fn compare_ledger(&self, covered: u64, log: &Log) -> Result<(), Error> {
        let records = log.records();
        if covered <= records || !self.shared.losses().is_empty() {
            return Ok(());
        }
        self.shared.note_loss(format!(
            "the log has {records} records, but the ledger covers {covered}; it was removed, \
             replaced or cut short, so records are missing"
        ))
    }

    /// Stores the log's last head, and logs a failure. Blocks.
    pub fn advance(&self, log: &Log) {
        for anchor in std::iter::once(&self.shared).chain(&self.local) {
            if let Err(error) = anchor.advance(log) {
                tracing::warn!(code = error.code(), %error, "failed to store the audit log's anchor");
            }
        }
    }
}
