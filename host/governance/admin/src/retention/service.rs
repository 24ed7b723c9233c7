//! Seals, archives and expires segments, and keeps the legal holds that suspend expiry.

pub(super) mod erasure;
mod key_rotation;
mod logins;

use crate::retention::expiry_clock::ExpiryClock;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::context::{AdminEvent, unavailable};
use kgents_audit::erased::Erased;
use kgents_audit::retention::Segment;
use kgents_audit::{Log, Position, Record};
use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_storage_backend::space::{Loan, Space};
use kgents_types::audit::{ActionType, Method};
use kgents_types::validate::invalid;
use kgents_types::{Failure, Payload};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::retention::Handles;
use crate::retention::archive::{Archive, ArchiveError};
use erasure::{ErasureRequest, ErasureResponse};

/// The document with the legal holds.
const HOLDS: &str = "holds.json";
const CHECK_EVERY_MAX: Duration = Duration::from_secs(60);
/// How often a persistent failure is logged. Its message varies, so it cannot be deduplicated.
const LOG_EVERY: Duration = Duration::from_secs(600);

/// A legal hold.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Hold {
    name: String,
    reason: String,
    /// The SPIFFE ID of the caller that placed it.
    #[serde(default)]
    by: String,
    /// When it was placed, in RFC 3339.
    #[serde(default)]
    since: String,
}

/// A legal hold to place.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewHold {
    /// An RFC 1123 label.
    pub name: String,
    /// 1 to 2000 bytes.
    pub reason: String,
    /// Ignored, so that a listed hold can be placed again.
    #[serde(default)]
    pub by: String,
    /// Ignored too.
    #[serde(default)]
    pub since: String,
}

/// The legal holds in place.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct HoldList {
    holds: Vec<Hold>,
}

/// How a round of retention ended.
enum Round {
    Done,
    /// It used the disk reserve to make the oldest segment ready for expiry.
    Unblocked,
}

/// Applies the retention settings to the audit trail, and serves holds and erasures.
pub struct Retention {
    handles: Arc<Handles>,
    archive: Option<Archive>,
    /// Held while the holds are changed or relied on, so that nothing expires after one is placed.
    holding: tokio::sync::Mutex<()>,
    /// Whether the last round failed.
    is_failing: AtomicBool,
}

impl Retention {
    /// Fails if `audit.archive` or the `AWS_*` variables are invalid.
    pub fn new(handles: Handles) -> Result<Self, ArchiveError> {
        let handles = Arc::new(handles);
        let archive = handles
            .audit
            .archive
            .as_deref()
            .map(|url| Archive::new(url, Arc::clone(&handles)))
            .transpose()?;
        Ok(Self {
            handles,
            archive,
            holding: Default::default(),
            is_failing: AtomicBool::new(false),
        })
    }

    /// Whether the last attempt to archive or expire segments failed.
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Erases a data subject on every cluster. Reads the whole audit trail.
    pub async fn erase(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        request: ErasureRequest,
    ) -> Result<ErasureResponse, Failure> {
        erasure::erase(&self.handles, interaction, principal, request).await
    }

    /// Deletes what a backup has brought back: the data of erased subjects, and the audit records
    /// before `expired_before`. No hold applies, since none did when they were first deleted.
    pub async fn delete_again(&self, erased: Erased, expired_before: u64) -> Result<(), Failure> {
        let handles = Arc::clone(&self.handles);
        blocking(move || erasure::restored::erase_again(&handles, &erased)).await?;
        let ends = self
            .handles
            .log
            .segments()
            .into_iter()
            .filter_map(|segment| segment.end);
        let Some(index) = ends.take_while(|end| *end <= expired_before).last() else {
            return Ok(());
        };
        let checkpoint = self.handles.journal.write_checkpoint().await;
        checkpoint.map_err(unavailable)?;
        self.expire(index).await
    }

    /// Continues the archive in a new folder, because the log will use its segment numbers again. This
    /// also applies to an archive that is configured later.
    pub async fn begin_archive_folder(&self) -> Result<(), Failure> {
        super::archive::begin_folder(&self.handles).await
    }

    /// Deletes the routing feedback whose events are lost, because no erasure could find it.
    pub async fn delete_untraceable_feedback(&self) -> Result<(), Failure> {
        let handles = Arc::clone(&self.handles);
        blocking(move || erasure::restored::delete_untraceable_feedback(&handles)).await
    }

    /// Records a request for each pending erasure whose event a restore has undone, so that reports
    /// count it as pending.
    pub async fn record_pending_erasures(&self) -> Result<(), Failure> {
        erasure::record_pending(&self.handles).await
    }

    /// Deletes the addresses of erased users. Then seals, archives and expires segments
    /// periodically, or returns if neither retention nor an archive is configured.
    pub async fn run(&self) {
        let handles = Arc::clone(&self.handles);
        if let Err(failure) = blocking(move || logins::forget_erased(&handles)).await {
            tracing::error!(
                failure.message,
                "cannot delete the addresses of erased users"
            );
        }
        let audit = &self.handles.audit;
        let mut logged = None::<Instant>;
        let clock = self.handles.context.clock();
        let mut expiry = ExpiryClock::default();
        while audit.retention.is_some() || self.archive.is_some() {
            let now_ms = expiry.now_ms(clock.now_ms(), clock.instant());
            let mut result = self.round(now_ms).await;
            // Calls are refused meanwhile, so this does not wait for the next period.
            if matches!(result, Ok(Round::Unblocked)) {
                result = self.round(now_ms).await;
            }
            let problem = result.err().map(|failure| failure.message);
            if problem.is_none() {
                logged = None;
            } else if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
                logged = Some(Instant::now());
                tracing::error!(
                    problem,
                    "cannot archive or expire the audit trail; retrying"
                );
            }
            self.is_failing.store(problem.is_some(), Ordering::Relaxed);
            clock.sleep(self.period()).await;
        }
    }

    /// Compresses finished segments periodically, or returns if they are to stay plain.
    pub async fn compress_segments(&self) {
        super::compression::run(&self.handles, self.period()).await;
    }

    fn period(&self) -> Duration {
        let period = self.handles.audit.seal_after.get() / 2;
        period.clamp(Duration::from_millis(100), CHECK_EVERY_MAX)
    }

    async fn round(&self, now_ms: u64) -> Result<Round, Failure> {
        let log = self.handles.log.clone();
        let audit = &self.handles.audit;
        let first_call = blocking(move || first_call_ms(&log)).await?;
        // Sealing fails on a full disk, which only expiry can end.
        let sealed = match first_call {
            Some(at_ms) if is_older(now_ms, at_ms, audit.seal_after.get()) => self.seal().await,
            _ => Ok(()),
        };
        let sealed = sealed.map(|()| Round::Done);
        let archived = match &self.archive {
            Some(archive) => archive.catch_up().await?,
            None => u64::MAX,
        };
        let _holding = self.holding.lock().await;
        let Some(age) = audit.retention else {
            return sealed;
        };
        let handles = Arc::clone(&self.handles);
        let due = blocking(move || due_segments(&handles, now_ms, age.0, first_call)).await?;
        let checkpointed = self.handles.journal.checkpointed();
        let ends = due.iter().map_while(|segment| segment.end);
        let until = ends.take_while(|end| *end <= archived.min(checkpointed));
        if let Some(index) = until.last() {
            tracing::debug!(index, archived, checkpointed, "expiring audit records");
            return self.expire(index).await.and(sealed);
        }
        let is_blocked = due.first().is_some_and(|oldest| match oldest.end {
            Some(end) => end > checkpointed,
            None => first_call.is_some(),
        });
        // Without calls, the log does not notice a full disk.
        let is_full = || Space::of(self.handles.context.state.data_dir()).is_ok_and(Space::is_full);
        if is_blocked && (self.handles.log.is_failing() || is_full()) {
            // The oldest segment lacks a seal or a checkpoint, and there is no space for them.
            // A checkpoint needs a new record, which the seal's event is.
            tracing::debug!("using the disk reserve to prepare the oldest segment for expiry");
            let _loan = self.borrow_reserve().await?;
            self.seal().await?;
            let checkpoint = self.handles.journal.write_checkpoint().await;
            return checkpoint.map(|_| Round::Unblocked).map_err(unavailable);
        }
        sealed
    }

    async fn seal(&self) -> Result<(), Failure> {
        tracing::debug!("sealing the audit segment");
        self.handles.log.seal();
        self.record(ActionType::Seal, "began a new segment").await
    }

    /// Deletes the records before `index`. Feedback on data subjects' calls goes first, since an
    /// erasure finds it only through their events.
    async fn expire(&self, index: u64) -> Result<(), Failure> {
        // The slow read comes before the loan, during which calls can take the space.
        let log = self.handles.log.clone();
        let events = blocking(move || events_of_subjects(&log, index)).await?;
        let loan = self.borrow_reserve().await?;
        self.record(ActionType::Expire, &format!("the first {index} records"))
            .await?;
        let handles = Arc::clone(&self.handles);
        blocking(move || {
            let _loan = loan;
            if !events.is_empty() {
                handles.trainer.erase("", &events)?;
            }
            handles.log.expire_before(index).map_err(unavailable)
        })
        .await
    }

    async fn borrow_reserve(&self) -> Result<Loan, Failure> {
        let data_dir = self.handles.context.state.data_dir().to_owned();
        blocking(move || Ok(Loan::for_retention(&data_dir))).await
    }

    async fn record(&self, kind: ActionType, operation: &str) -> Result<(), Failure> {
        let event = AdminEvent {
            method: Method::Retention,
            kind,
            actor: None,
            target: "audit",
            operation,
        };
        self.handles.context.record(event).await.map(drop)
    }

    /// Lists the holds.
    pub async fn list_holds(&self) -> Result<HoldList, Failure> {
        let _holding = self.holding.lock().await;
        let holds = read_holds(&self.handles)?.into_values().collect();
        Ok(HoldList { holds })
    }

    /// Places a hold, and returns all holds.
    pub async fn place_hold(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        NewHold { name, reason, .. }: NewHold,
    ) -> Result<HoldList, Failure> {
        let _holding = self.holding.lock().await;
        let mut holds = read_holds(&self.handles)?;
        if !kgents_types::is_label(&name) || !(1..=2000).contains(&reason.trim().len()) {
            return Err(invalid(
                "`name` must be an RFC 1123 label, and `reason` has 1 to 2000 bytes",
            ));
        }
        if holds.get(&name).is_some_and(|known| known.reason != reason) {
            return Err(invalid(format!(
                "`{name}` is in place for another reason; use another name"
            )));
        }
        holds.entry(name.clone()).or_insert(Hold {
            name: name.clone(),
            reason,
            by: principal.svid().to_owned(),
            since: kgents_audit::timestamp(self.handles.context.now_ms()),
        });
        self.store_holds(interaction, &name, holds).await
    }

    /// Releases a hold, and returns those that are left.
    pub async fn release_hold(
        &self,
        interaction: &mut Interaction,
        name: &str,
    ) -> Result<HoldList, Failure> {
        let _holding = self.holding.lock().await;
        let mut holds = read_holds(&self.handles)?;
        if holds.remove(name).is_none() {
            return Err(invalid(format!("no hold is named `{name}`")));
        }
        self.store_holds(interaction, name, holds).await
    }

    async fn store_holds(
        &self,
        interaction: &mut Interaction,
        changed: &str,
        holds: BTreeMap<String, Hold>,
    ) -> Result<HoldList, Failure> {
        interaction.set_target(format!("hold:{changed}"));
        self.handles.context.exchange.intend(interaction).await?;
        let documents = self.handles.context.state.documents();
        documents
            .write(HOLDS, Payload::of(&holds).as_bytes())
            .map_err(unavailable)?;
        let holds = holds.into_values().collect();
        Ok(HoldList { holds })
    }
}

/// Returns the time of the current segment's first record. Retention's own events are skipped, or
/// an idle mesh would keep sealing segments forever. Blocks.
fn first_call_ms(log: &Log) -> Result<Option<u64>, Failure> {
    let Some(segment) = log.segments().pop() else {
        return Ok(None);
    };
    for item in log.replay(Position::at(segment.first)) {
        let at_ms = match item.map_err(unavailable)?.1 {
            Record::Intent(intent) => Some(intent.timestamp_ms),
            Record::Outcome(outcome) if outcome.event.spec.action.method == Method::Retention => {
                None
            }
            Record::Outcome(outcome) => {
                let time = outcome.event.spec.timestamp.parse::<jiff::Timestamp>();
                time.ok().map(|time| time.as_millisecond().unsigned_abs())
            }
        };
        if at_ms.is_some() {
            return Ok(at_ms);
        }
    }
    Ok(None)
}

pub(crate) fn read_holds(handles: &Handles) -> Result<BTreeMap<String, Hold>, Failure> {
    let unreadable =
        |error: &dyn std::fmt::Display| unavailable(format!("cannot read {HOLDS}: {error}"));
    match handles.context.state.documents().read(HOLDS) {
        Ok(None) => Ok(BTreeMap::new()),
        Ok(Some(bytes)) => serde_json::from_slice(&bytes).map_err(|error| unreadable(&error)),
        Err(error) => Err(unreadable(&error)),
    }
}

fn is_older(now_ms: u64, at_ms: u64, age: Duration) -> bool {
    u128::from(now_ms.saturating_sub(at_ms)) >= age.as_millis()
}

/// Returns the oldest segments whose last head is older than `age`; none during a legal hold. Blocks.
///
/// A full disk can keep the current segment from getting any head. Its age then counts from
/// `first_call_ms`, so that it is sealed with the reserve.
fn due_segments(
    handles: &Handles,
    now_ms: u64,
    age: Duration,
    first_call_ms: Option<u64>,
) -> Result<Vec<Segment>, Failure> {
    let mut due = Vec::new();
    if read_holds(handles)?.is_empty() {
        for segment in handles.log.segments() {
            let signed_ms = handles.log.signed_ms(segment.number).map_err(unavailable)?;
            let since_ms = signed_ms.or(first_call_ms.filter(|_| segment.end.is_none()));
            if !since_ms.is_some_and(|at_ms| is_older(now_ms, at_ms, age)) {
                break;
            }
            due.push(segment);
        }
    }
    Ok(due)
}

/// Returns the names of the events before `index` that have a data subject. Blocks.
fn events_of_subjects(log: &Log, index: u64) -> Result<HashSet<String>, Failure> {
    let mut events = HashSet::new();
    for item in log.replay(Position::START) {
        match item.map_err(unavailable)? {
            (position, _) if position.index() >= index => break,
            (_, Record::Outcome(outcome)) if outcome.event.spec.processing.subject.is_some() => {
                events.insert(outcome.event.metadata.name.to_string());
            }
            _ => {}
        }
    }
    Ok(events)
}
