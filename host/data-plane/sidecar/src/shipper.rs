//! Ships the sidecar's log to the nucleus, in order. The nucleus skips what it already has.

use crate::link::{FailureLog, Link, nucleus_unreachable};
use crate::rounds::Rounds;
use anyhow::Context as _;
use kgents_audit::{Bookmark, Log, Position, Record};
use kgents_peer::messages::{self, Batch};
use kgents_svid::files;
use kgents_types::Failure;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const SHIP_EVERY: Duration = Duration::from_millis(50);
const SAVE_EVERY: Duration = Duration::from_secs(10);
/// About a megabyte, unless many policies are listed in each event.
const BATCH_RECORDS_MAX: usize = 2048;
/// A batch ends after this many bytes, well below the limit of the nucleus.
const BATCH_BYTES: usize = 4 * 1024 * 1024;

pub struct Shipper {
    link: Arc<Link>,
    log: Log,
    file: PathBuf,
    shipped: AtomicU64,
    /// The records before this one were shipped and then discarded.
    first_kept: AtomicU64,
    bookmark: Mutex<Option<Bookmark>>,
    rounds: Rounds,
}

impl Shipper {
    pub fn new(link: Arc<Link>, log: Log, file: PathBuf) -> anyhow::Result<Self> {
        let shipped = files::read_json::<u64>(&file)?
            .unwrap_or(0)
            .min(log.records())
            .into();
        Ok(Self {
            first_kept: log.discard_before(0)?.into(),
            link,
            log,
            file,
            shipped,
            bookmark: Mutex::default(),
            rounds: Rounds::default(),
        })
    }

    /// The name of the sidecar's agent.
    pub fn agent(&self) -> &str {
        kgents_peer::identity::agent_name(&self.link.who)
    }

    pub fn unshipped(&self) -> u64 {
        self.log
            .records()
            .saturating_sub(self.shipped.load(Ordering::Acquire))
    }

    /// Waits until the nucleus has the first `count` records.
    pub async fn shipped(&self, count: u64) -> Result<(), Failure> {
        while self.shipped.load(Ordering::Acquire) < count {
            if !self.link.is_up() || !self.rounds.request().await {
                return Err(nucleus_unreachable()
                    .hint("`audit.strict` is set, so every call is recorded there first"));
            }
        }
        Ok(())
    }

    /// Ships for ever.
    pub async fn keep_shipping(&self) {
        let (mut failure_log, mut saved) = (FailureLog::default(), (0, Instant::now()));
        loop {
            let mut is_behind = false;
            let round = async {
                if self.unshipped() == 0 || !self.link.is_up() {
                    return self.link.is_up();
                }
                let shipped = self.ship().await;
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

    /// Ships everything that is durable.
    pub async fn drain(&self) -> anyhow::Result<()> {
        while self.unshipped() > 0 {
            self.ship().await?;
        }
        self.save()
    }

    fn save(&self) -> anyhow::Result<()> {
        let shipped = self.shipped.load(Ordering::Acquire);
        tokio::task::block_in_place(|| {
            files::write_json(&self.file, &shipped)?;
            self.first_kept
                .store(self.log.discard_before(shipped)?, Ordering::Release);
            Ok(())
        })
    }

    async fn ship(&self) -> anyhow::Result<()> {
        let from = self.shipped.load(Ordering::Acquire);
        let (batch, bookmark) =
            tokio::task::block_in_place(|| self.read(from)).context("cannot read the audit log")?;
        let shipped: u64 = self.link.ask(messages::AUDIT, &batch).await?;
        anyhow::ensure!(
            shipped <= self.log.records(),
            "the nucleus has more of this log than is here; was the data folder restored? Start with a new one"
        );
        *self.bookmark.lock() = bookmark;
        self.shipped.store(shipped, Ordering::Release);
        Ok(())
    }

    fn read(&self, from: u64) -> anyhow::Result<(Batch, Option<Bookmark>)> {
        let start = from.max(self.first_kept.load(Ordering::Acquire));
        if start > from {
            tracing::error!(
                from,
                to = start,
                "the nucleus has lost records that are no longer here"
            );
        }
        let count = usize::try_from(self.log.records().saturating_sub(start))
            .unwrap_or(usize::MAX)
            .min(BATCH_RECORDS_MAX);
        let mut replay = self
            .log
            .replay(Position::at(start))
            .resuming(*self.bookmark.lock());
        let (mut records, mut bytes) = (Vec::new(), Vec::new());
        for item in replay.by_ref().take(count) {
            let (place, record) = item?;
            record.encode(&mut bytes)?;
            records.push((place.index(), record));
            if bytes.len() >= BATCH_BYTES {
                break;
            }
        }
        let outcomes = records
            .iter()
            .filter(|(_, record)| matches!(record, Record::Outcome(_)));
        let ended: HashSet<String> = outcomes
            .map(|(_, record)| record.event().to_owned())
            .collect();
        records.retain(|(_, record)| {
            matches!(record, Record::Outcome(_)) || !ended.contains(record.event())
        });
        Ok((
            Batch {
                id: self.link.id.clone(),
                from,
                records,
            },
            replay.bookmark(),
        ))
    }
}
