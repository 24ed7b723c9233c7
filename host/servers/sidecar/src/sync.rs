//! Keeps the replica current, by long polling.

use crate::folder::random_hex;
use crate::identity::Identity;
use crate::link::{FailureLog, Link};
use kgents_audit::Log;
use kgents_peer::items;
use kgents_peer::messages::{self, NotReady, Status};
use kgents_replication::signing::PublicKey;
use kgents_replication::{Cursor, Update};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const RETRY: Duration = Duration::from_millis(500);
/// How long syncing with a nucleus that is up may fail before the SVID is renewed.
const RENEW_AFTER: Duration = Duration::from_secs(3);

pub struct Follower {
    pub link: Arc<Link>,
    pub identity: Arc<Identity>,
    pub mesh_key: PublicKey,
    pub log: Log,
    /// Knows the replaced deciders, once they are loaded.
    pub engine: Option<kgents_engine::Engine>,
    pub address: Option<String>,
    /// A change ends the current poll, so that the nucleus learns of it at once.
    pub not_ready: watch::Sender<Option<NotReady>>,
    pub cursor: Cursor,
    pub failure_log: FailureLog,
}

impl Follower {
    /// Retries until `apply` accepts an update. `apply` also gets the time of the request, and may
    /// block.
    pub async fn next<T>(
        &mut self,
        apply: impl FnMut(&Update<'_>, Instant) -> anyhow::Result<T>,
    ) -> T {
        self.next_reporting(false, apply).await
    }

    /// Like [`Self::next`], and reports [`Status::lacks_reflexes`].
    pub async fn next_reporting<T>(
        &mut self,
        lacks_reflexes: bool,
        mut apply: impl FnMut(&Update<'_>, Instant) -> anyhow::Result<T>,
    ) -> T {
        let mut has_failed = false;
        let mut trust_log = FailureLog::default();
        let mut renewed = Instant::now();
        loop {
            let result = self.attempt(lacks_reflexes, &mut apply).await;
            self.failure_log.note("sync with the nucleus", &result);
            if let Ok(applied) = result {
                if has_failed {
                    self.identity.confirm_join();
                }
                return applied;
            }
            has_failed = true;
            tokio::time::sleep(RETRY).await;
            // The nucleus may have a CA that was announced meanwhile.
            let fetched = self.identity.fetch_trust().await;
            trust_log.note("get the trust bundle", &fetched);
            if fetched.is_ok() && renewed.elapsed() >= RENEW_AFTER {
                renewed = Instant::now();
                self.identity.renew_early();
            }
        }
    }

    async fn attempt<T>(
        &mut self,
        lacks_reflexes: bool,
        apply: &mut impl FnMut(&Update<'_>, Instant) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let replaced = self
            .engine
            .as_ref()
            .and_then(kgents_engine::Engine::replaced);
        let mut status = Status {
            deciders: replaced.as_deref().cloned().unwrap_or_default(),
            id: self.link.id.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            address: self.address.clone(),
            cursor: self.cursor,
            records: self.log.records(),
            nonce: random_hex::<16>()?,
            sends_receipts: true,
            lacks_reflexes,
            not_ready: None,
        };
        let requested_at = Instant::now();
        let mut not_ready = self.not_ready.subscribe();
        let signed = loop {
            status.not_ready = *not_ready.borrow_and_update();
            tokio::select! {
                signed = self.link.post(messages::SYNC, &status) => break signed,
                _ = not_ready.changed() => {}
            }
        };
        let signed = signed.inspect_err(|failure| self.identity.note_refusal(failure))?;
        let update: Update<'_> = self
            .mesh_key
            .verify(messages::sync_scope(&status.nonce), &signed)?;
        // Only a snapshot can repair a partly applied update.
        self.cursor = Cursor::default();
        if let Some((_, Some(bundle))) = update.items.iter().find(|(key, _)| *key == items::BUNDLE)
        {
            self.identity.set_bundle(postcard::from_bytes(bundle)?)?;
        }
        if let Some((_, Some(list))) = update.items.iter().find(|(key, _)| *key == items::REVOKED) {
            self.link.peers.set_revoked(serde_json::from_slice(list)?);
        }
        if let Some((_, Some(key))) = update
            .items
            .iter()
            .find(|(key, _)| *key == items::RECEIPT_KEY)
        {
            self.link.peers.set_seal_key(key);
        }
        if let Some((_, Some(json))) = update.items.iter().find(|(key, _)| *key == items::SETTINGS)
        {
            let settings: items::Settings = serde_json::from_slice(json)?;
            self.identity.accept_pod_ids(settings.accepts_pod_ids)?;
        }
        let applied = tokio::task::block_in_place(|| apply(&update, requested_at))?;
        if update.cursor != status.cursor {
            tracing::debug!(cursor = ?update.cursor, items = update.items.len(), "installed an update from the nucleus");
        }
        self.cursor = update.cursor;
        Ok(applied)
    }
}
