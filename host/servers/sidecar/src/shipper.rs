//! Ships the sidecar's log to the nucleus, in order.
//!
//! Each acknowledgement names the last record that the trail has of this log. If the trail is behind,
//! the nucleus was restored, and the records are shipped again. If this log has another record there,
//! the sidecar was restored, and it asks the nucleus to go back.

use crate::folder::Folder;
use crate::lease_file::remove_balance;
use crate::link::{FailureLog, Link, nucleus_unreachable, parse};
use crate::rounds::Rounds;
use anyhow::Context as _;
use foldhash::{HashSet, HashSetExt as _};
use kgents_audit::anchor::Anchor;
use kgents_audit::{
    ActionType, Bookmark, DecisionOutcome, Log, Method, Position, Reason, Record, gaps,
};
use kgents_disk_space::{Loan, top_up};
use kgents_exchange::{Exchange, Notice};
use kgents_peer::messages::{self, Acknowledgement, Batch, Continuity, FAILURES_MAX};
use kgents_ports::FailureText;
use kgents_ports::clock::{Clock as _, SystemClock};
use kgents_svid::files;
use kgents_types::Failure;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// When the position was saved, in Unix milliseconds. Earlier releases need the position's own file
/// to hold only a number.
const SAVED_AT: &str = "shipped-at.json";
const SHIP_EVERY: Duration = Duration::from_millis(50);
const SAVE_EVERY: Duration = Duration::from_secs(10);
/// How often the anchor follows the log, as at the nucleus.
const ANCHOR_EVERY: Duration = Duration::from_secs(2);
/// How often an idle sidecar asks for the trail's position, which a restore moves back.
const CONFIRM_EVERY: Duration = Duration::from_secs(5);
/// The nucleus forgets a sidecar a day after its last request. The margin is for its drain.
const DORMANT_AFTER: Duration = Duration::from_secs(24 * 60 * 60 - 600);
/// About a megabyte, unless many policies are listed in each event.
const BATCH_RECORDS_MAX: usize = 2048;
/// A batch ends after this many bytes, well below the limit of the nucleus.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// Holds the records of one round. Further ones are read from the disk.
const UNSHIPPED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Deleting this many records frees more space than the files of a new segment take.
const DISCARD_RECORDS_MIN: u64 = 128;

pub struct Shipper {
    link: Arc<Link>,
    log: Log,
    anchor: Arc<Anchor>,
    data_dir: PathBuf,
    file: PathBuf,
    /// Held while the position is stored and records are discarded.
    saving: Mutex<()>,
    shipped: AtomicU64,
    /// The records before this one were shipped and then discarded.
    first_kept: AtomicU64,
    /// As in [`Continuity`], until the nucleus has answered.
    was_dormant: AtomicBool,
    /// As in [`Continuity`].
    diverged_at: Mutex<Option<u64>>,
    bookmark: Mutex<Option<Bookmark>>,
    rounds: Rounds,
    failures: Mutex<VecDeque<(String, FailureText)>>,
}

impl Shipper {
    pub fn new(link: Arc<Link>, log: Log, folder: &Folder) -> anyhow::Result<Self> {
        let file = folder.shipped_file();
        let shipped = files::read_json(&file)?.unwrap_or(0).min(log.records());
        let saved_ms = files::read_json(&file.with_file_name(SAVED_AT))?;
        // Earlier releases store no time.
        let last_ms = saved_ms.max(last_record_ms(&log, shipped));
        let age = last_ms.map(|ms| Duration::from_millis(SystemClock.now_ms().saturating_sub(ms)));
        log.keep_recent(UNSHIPPED_BYTES_MAX);
        Ok(Self {
            was_dormant: age.is_some_and(|age| age > DORMANT_AFTER).into(),
            diverged_at: Mutex::default(),
            first_kept: log.discard_before(0)?.into(),
            link,
            log,
            anchor: Arc::clone(&folder.anchor),
            data_dir: folder.path.clone(),
            file,
            saving: Mutex::default(),
            shipped: shipped.into(),
            bookmark: Mutex::default(),
            rounds: Rounds::default(),
            failures: Mutex::default(),
        })
    }

    /// The name of the sidecar's agent.
    pub fn agent(&self) -> &str {
        self.link.who.agent_name()
    }

    /// Sends the words of a failure with the next batch, in place of the oldest if too many wait.
    pub fn add_failure(&self, event: &str, text: FailureText) {
        let mut failures = self.failures.lock();
        if failures.len() >= FAILURES_MAX {
            failures.pop_front();
        }
        failures.push_back((event.to_owned(), text));
    }

    /// The number of records that the nucleus has.
    pub fn position(&self) -> u64 {
        self.shipped.load(Ordering::Acquire)
    }

    pub fn unshipped(&self) -> u64 {
        self.log
            .records()
            .saturating_sub(self.shipped.load(Ordering::Acquire))
    }

    /// Waits for one shipment, which may fail.
    pub async fn ship_now(&self) {
        self.rounds.request().await;
    }

    /// Waits until the nucleus has the first `count` records.
    pub async fn shipped(&self, count: u64) -> Result<(), Failure> {
        while self.shipped.load(Ordering::Acquire) < count {
            let round = || async { self.rounds.request().await.then_some(()) };
            // Boxed, so that it does not enlarge every call's future.
            let shipping = Box::pin(self.link.reachability.through_failover(round));
            if shipping.await.is_none() {
                return Err(nucleus_unreachable()
                    .hint("`audit.strict` is set, so every call is recorded there first"));
            }
        }
        Ok(())
    }

    /// Closes the log, and stores its last head.
    pub async fn close_log(&self) -> Result<(), kgents_audit::Error> {
        self.log.close().await?;
        let stored = tokio::task::block_in_place(|| self.anchor.advance(&self.log));
        let stored = stored.map_err(anyhow::Error::from);
        FailureLog::default().note("store the audit log's anchor", &stored);
        Ok(())
    }

    /// Records each loss of the log as a `RECOVER` event, which the nucleus turns into a `GAP`.
    pub async fn record_losses(&self, exchange: &Exchange) -> anyhow::Result<()> {
        for loss in self.anchor.losses() {
            tracing::warn!(gap = loss, "the audit log has a gap");
            let mut event = exchange.event(Notice {
                kind: ActionType::Recover,
                svid: self.link.who.svid(),
                target: gaps::TARGET,
                operation: &loss,
                outcome: DecisionOutcome::Failed,
                reason: Some(Reason::LogLost),
            });
            event.spec.action.method = Method::Recovery;
            let position = self.log.append(Record::outcome(event, None))?;
            self.log.durable(position).await?;
        }
        Ok(tokio::task::block_in_place(|| self.anchor.clear_losses())?)
    }

    /// Ships for ever. The anchor has its own loop, since a shipment can wait for the nucleus.
    pub async fn keep_shipping(&self) {
        tokio::join!(self.ship_rounds(), self.keep_anchoring());
    }

    async fn keep_anchoring(&self) {
        let mut failure_log = FailureLog::default();
        loop {
            tokio::time::sleep(ANCHOR_EVERY).await;
            let anchor = Arc::clone(&self.anchor);
            let log = self.log.clone();
            let stored =
                async { Ok(tokio::task::spawn_blocking(move || anchor.advance(&log)).await??) };
            let stored: anyhow::Result<()> = stored.await;
            failure_log.note("store the audit log's anchor", &stored);
        }
    }

    async fn ship_rounds(&self) {
        let mut failure_log = FailureLog::default();
        let mut saved = (0, Instant::now());
        let mut confirmed_at: Option<Instant> = None;
        loop {
            let mut is_behind = false;
            let round = async {
                if !self.link.is_up() {
                    confirmed_at = None;
                    return false;
                }
                let is_confirmed = confirmed_at.is_some_and(|at| at.elapsed() < CONFIRM_EVERY);
                if self.unshipped() == 0 && is_confirmed {
                    return true;
                }
                let shipped = self.ship().await;
                confirmed_at = self.diverged_at.lock().is_none().then(Instant::now);
                failure_log.note("ship audit records", &shipped);
                is_behind = shipped.is_ok() && self.unshipped() >= BATCH_RECORDS_MAX as u64;
                shipped.is_ok()
            };
            self.rounds.run(round).await;
            let shipped = self.shipped.load(Ordering::Acquire);
            if shipped != saved.0 && saved.1.elapsed() > SAVE_EVERY {
                saved = (shipped, Instant::now());
                failure_log.note("store the shipped position", &self.save());
            }
            if !is_behind {
                self.rounds.due(SHIP_EVERY).await;
            }
        }
    }

    /// Ships everything that is durable. Asks the nucleus at least once, in case it was restored.
    pub async fn drain(&self) -> anyhow::Result<()> {
        self.ship().await?;
        while self.unshipped() > 0 || self.diverged_at.lock().is_some() {
            self.ship().await?;
        }
        self.save()
    }

    /// Lends the disk reserve if the log is shipped and worth deleting. That takes a new segment
    /// and [`Self::save`], which both need space.
    pub fn borrow_reserve(&self) -> Option<Loan> {
        let first_kept = self.first_kept.load(Ordering::Acquire);
        let kept = self.log.records().saturating_sub(first_kept);
        (self.unshipped() == 0 && kept >= DISCARD_RECORDS_MIN)
            .then(|| tokio::task::block_in_place(|| Loan::for_retention(&self.data_dir)))
    }

    /// Stores the shipped position, and deletes the segments before it.
    pub fn save(&self) -> anyhow::Result<()> {
        tokio::task::block_in_place(|| {
            let _one_at_a_time = self.saving.lock();
            let shipped = self.shipped.load(Ordering::Acquire);
            files::write_json(&self.file, &shipped)?;
            files::write_json(&self.file.with_file_name(SAVED_AT), &SystemClock.now_ms())?;
            self.first_kept
                .store(self.log.discard_before(shipped)?, Ordering::Release);
            if let Err(error) = top_up(&self.data_dir) {
                tracing::debug!(%error, "cannot refill the disk reserve");
            }
            Ok(())
        })
    }

    async fn ship(&self) -> anyhow::Result<()> {
        let from = self.shipped.load(Ordering::Acquire);
        let (batch, bookmark) =
            tokio::task::block_in_place(|| self.read(from)).context("cannot read the audit log")?;
        let sent_to = batch.records.last().map_or(from, |(index, _)| index + 1);
        let last_sent = batch
            .records
            .last()
            .map(|(_, it)| messages::fingerprint(it));
        let body = batch.encode()?.into();
        let (shipped, is_own) = match parse(&self.link.post_json(messages::AUDIT, body).await?)? {
            Acknowledgement::Count(shipped) => {
                anyhow::ensure!(
                    shipped <= self.log.records(),
                    "the nucleus has more of this log than is here; was the data folder restored? Start with a new one"
                );
                (shipped, true)
            }
            Acknowledgement::Position {
                shipped,
                fingerprint,
            } => {
                let is_expected =
                    shipped == sent_to && (last_sent.is_none() || last_sent == fingerprint);
                let has_record = || self.has_record(shipped, fingerprint);
                (
                    shipped,
                    is_expected || tokio::task::block_in_place(has_record)?,
                )
            }
        };
        let is_sent = |event: &String| batch.failures.iter().any(|(sent, _)| sent == event);
        self.failures.lock().retain(|(event, _)| !is_sent(event));
        self.was_dormant.store(false, Ordering::Relaxed);
        *self.diverged_at.lock() = (!is_own).then_some(shipped);
        if bookmark.is_some() {
            *self.bookmark.lock() = bookmark;
        }
        let next = if is_own {
            shipped
        } else {
            // The copies may have diverged at any later record, and a duplicate is better than a loss.
            from.min(shipped)
        };
        if !is_own {
            tracing::warn!(
                next,
                "the data folder was restored; shipping its log again from there"
            );
        } else if shipped < from {
            tracing::warn!(next, "the nucleus has lost records; shipping them again");
        }
        self.shipped.store(next, Ordering::Release);
        Ok(())
    }

    /// Whether the first `count` records of the log end with this fingerprint, as far as is known.
    fn has_record(&self, count: u64, fingerprint: Option<u32>) -> anyhow::Result<bool> {
        if count > self.log.records() {
            return Ok(false);
        }
        let first_kept = self.first_kept.load(Ordering::Acquire);
        let last = count.checked_sub(1).filter(|last| *last >= first_kept);
        let Some((last, fingerprint)) = last.zip(fingerprint) else {
            return Ok(true);
        };
        let record = self.log.replay(Position::at(last)).next().transpose()?;
        Ok(record.is_some_and(|(_, record)| messages::fingerprint(&record) == fingerprint))
    }

    fn read(&self, from: u64) -> anyhow::Result<(Batch, Option<Bookmark>)> {
        let first_kept = self.first_kept.load(Ordering::Acquire);
        let start = from.max(first_kept);
        if start > from {
            tracing::error!(
                from,
                to = start,
                "the nucleus has lost records that are no longer here"
            );
        }
        let end = self
            .log
            .records()
            .min(start.saturating_add(BATCH_RECORDS_MAX as u64));
        let mut following = self.log.follow(start..end, *self.bookmark.lock());
        let mut records = Vec::with_capacity(end.saturating_sub(start) as usize);
        let mut ended = HashSet::with_capacity(records.capacity());
        while following.returned_bytes() < BATCH_BYTES
            && let Some(item) = following.next()
        {
            let (place, mut record) = item?;
            remove_balance(&mut record);
            if let Record::Outcome(outcome) = &record {
                ended.insert(outcome.event.metadata.name.clone());
            }
            records.push((place.index(), record));
        }
        records.retain(|(_, record)| {
            matches!(record, Record::Outcome(_)) || !ended.contains(record.event())
        });
        Ok((
            Batch {
                id: self.link.id.clone(),
                from,
                records,
                failures: self.failures.lock().iter().cloned().collect(),
                continuity: Some(Continuity {
                    first_kept,
                    diverged_at: *self.diverged_at.lock(),
                    was_dormant: self.was_dormant.load(Ordering::Relaxed),
                }),
            },
            following.bookmark(),
        ))
    }
}

/// The time of the last of the first `count` records, unless the log has discarded that record.
fn last_record_ms(log: &Log, count: u64) -> Option<u64> {
    let last = Position::at(count.checked_sub(1)?);
    match log.replay(last).next()?.ok()?.1 {
        Record::Intent(intent) => Some(intent.timestamp_ms),
        Record::Outcome(outcome) => {
            kgents_audit::event::read_timestamp(&outcome.event.spec.timestamp)
        }
    }
}
