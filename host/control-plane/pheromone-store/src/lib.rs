//! Stores pheromones, the decaying signals between agents.
//!
//! Stored rows never change. The pheromone decider computes the current intensity on each read.

mod declared;
mod record;
mod rows;
mod steering;
mod targets;
mod views;
mod withdrawal;

pub use declared::{Declared, DeclaredBy};
pub use views::{PheromoneList, ShownPheromone};
pub use withdrawal::Emission;

use kgents_engine::Pheromones as Decider;
use kgents_engine::deciders::pheromone::{Draft, Filter, Pheromone, Problem, Sensed};
use kgents_history::History;
use kgents_ports::lineage::Lineage;
use kgents_records::store;
use kgents_records::store::Store;
use kgents_types::{Failure, FailureKind, Payload, PheromoneDraft, SenseFilter};
use parking_lot::{Mutex, RwLock};
pub use record::PheromoneRecord;
pub use rows::Origin;
use rows::{Kind, Row, Rows};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Upper bound on a query's `limit`.
const LIMIT_MAX: u32 = 1000;
/// The `limit` of a query that sets none.
const LIMIT_DEFAULT: u32 = 100;
/// Maximum size of a pheromone's payload.
const PAYLOAD_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of active pheromones. Further emissions are rejected.
const ROWS_MAX: usize = 20_000;
/// How often an emission also removes the expired pheromones. Reads skip them meanwhile.
const SWEEP_EVERY_MS: u64 = 10_000;

/// A pheromone as a reflex senses it.
#[derive(Clone, Debug, PartialEq)]
pub struct ActivePheromone {
    /// The emitter's name.
    pub source: String,
    /// The target agent; `None` for a broadcast.
    pub target: Option<String>,
    /// Current intensity, 0.01 to 1.0.
    pub intensity: f64,
    /// Milliseconds since the Unix epoch.
    pub emitted_at_ms: u64,
    /// The chain of reflexes that caused it, with the callers that it steers.
    pub reflexes: Lineage,
}

/// The store of active pheromones.
pub struct Pheromones {
    decider: Decider,
    store: Arc<Store>,
    rows: RwLock<Rows>,
    /// Serializes writers, so that `rows` stays unlocked for readers during disk I/O.
    emitting: Mutex<()>,
    /// When the expired rows were last removed.
    swept_ms: AtomicU64,
    /// Whether the decider failed when it last sensed.
    is_failing: AtomicBool,
    history: Option<History>,
    /// The declared pheromones, each with its source and row number.
    declared: Mutex<Vec<(DeclaredBy, Declared, u64)>>,
    /// Notified of each emission and withdrawal.
    changed: tokio::sync::Notify,
}

impl Pheromones {
    /// Loads the stored pheromones, skipping unreadable rows.
    pub fn open(decider: Decider, store: Arc<Store>) -> Result<Self, store::Error> {
        let mut rows = Rows::default();
        for (number, bytes) in store.pheromones()? {
            rows.next = number.saturating_add(1);
            match serde_json::from_slice::<Row>(&bytes) {
                Ok(row) => rows.push(number, row),
                Err(error) => {
                    tracing::warn!(number, %error, "skipping an unreadable stored pheromone")
                }
            }
        }
        Ok(Self {
            decider,
            store,
            rows: RwLock::new(rows),
            emitting: Mutex::new(()),
            swept_ms: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
            history: None,
            declared: Mutex::default(),
            changed: tokio::sync::Notify::new(),
        })
    }

    /// Records the active pheromones and all later emissions in `history`.
    #[must_use]
    pub fn with_history(mut self, history: History) -> Self {
        let kinds = self.rows.get_mut().kinds.values();
        let records = kinds.flat_map(|kind| &kind.rows).map(Row::to_record);
        let records: Vec<PheromoneRecord> = records.collect();
        history.note(move |writer| records.iter().for_each(|record| writer.write(None, record)));
        self.history = Some(history);
        self
    }

    /// Stores a new pheromone, and periodically removes the expired ones.
    /// Blocks until the commit is durable.
    ///
    /// # Errors
    /// `InvalidParams` lists every invalid field. `Unavailable` if the store is full or fails.
    pub fn emit(
        &self,
        source: &str,
        draft: &PheromoneDraft,
        (reflexes, origin): (Lineage, Option<Origin>),
        now_ms: u64,
    ) -> Result<Payload, Failure> {
        let signal = self.accept(source, draft, now_ms)?;
        let mut row = Row::new(&signal, draft.payload.clone(), reflexes);
        row.origin = origin;
        let _write_guard = self.emitting.lock();
        let (expired, count, number) = {
            let rows = self.rows.read();
            // A sweep passes every pheromone to the decider, which may be remote.
            let swept_ms = self.swept_ms.load(Ordering::Relaxed);
            let mut expired = Vec::new();
            if now_ms.abs_diff(swept_ms) >= SWEEP_EVERY_MS || rows.len() >= ROWS_MAX {
                expired = self.expired(&rows, now_ms)?;
                self.swept_ms.store(now_ms, Ordering::Relaxed);
            }
            (expired, rows.len(), rows.next)
        };
        if count.saturating_sub(expired.len()) >= ROWS_MAX {
            return Err(
                Failure::new(FailureKind::Unavailable, "too many active pheromones")
                    .hint("wait for some to decay, or emit with a shorter half-life"),
            );
        }
        let bytes = serde_json::to_vec(&row).unwrap_or_default();
        self.store
            .put_pheromone(number, &bytes, &expired)
            .map_err(|error| {
                tracing::error!(code = error.code(), "cannot store a pheromone");
                Failure::new(FailureKind::Unavailable, "cannot store the pheromone")
            })?;
        let payload = Payload::of(&ShownPheromone::new(number, &row, signal.initial_intensity));
        if let Some(history) = &self.history {
            history.record(PheromoneRecord { number, signal });
        }
        let mut rows = self.rows.write();
        rows.next = number.saturating_add(1);
        rows.remove(&expired);
        rows.push(number, row);
        self.changed.notify_one();
        Ok(payload)
    }

    /// Deletes the pheromones that `matches` selects by origin, source and emission time, and
    /// returns their count. Blocks.
    pub fn erase(
        &self,
        matches: impl Fn(Option<&Origin>, &str, u64) -> bool,
    ) -> Result<usize, store::Error> {
        let _write_guard = self.emitting.lock();
        let mut erased: Vec<u64> = self
            .rows
            .read()
            .kinds
            .values()
            .flat_map(|kind| &kind.rows)
            .filter(|(_, row)| matches(row.origin.as_ref(), &row.source, row.emitted_at_ms))
            .map(|(number, _)| *number)
            .collect();
        erased.sort_unstable();
        self.store.remove_pheromones(&erased)?;
        self.rows.write().remove(&erased);
        Ok(erased.len())
    }

    /// Validates a draft and fills in its defaults, without storing it.
    ///
    /// # Errors
    /// `InvalidParams` lists every invalid field. `Unavailable` if the decider fails.
    pub fn accept(
        &self,
        source: &str,
        draft: &PheromoneDraft,
        now_ms: u64,
    ) -> Result<Pheromone, Failure> {
        Self::accept_by(&self.decider, source, draft, now_ms)
    }

    fn accept_by(
        decider: &Decider,
        source: &str,
        draft: &PheromoneDraft,
        now_ms: u64,
    ) -> Result<Pheromone, Failure> {
        if draft
            .payload
            .as_ref()
            .is_some_and(|p| p.as_bytes().len() > PAYLOAD_BYTES_MAX)
        {
            let message = format!("`payload` exceeds {PAYLOAD_BYTES_MAX} bytes");
            return Err(Failure::new(FailureKind::InvalidParams, message));
        }
        let accepted = decider.accept(
            &Draft {
                kind: draft.kind.clone(),
                source: source.to_owned(),
                initial_intensity: draft.intensity,
                half_life_minutes: draft.half_life_minutes,
                target: draft.target.clone(),
                ttl_seconds: draft.ttl_seconds,
            },
            &[],
            now_ms,
        );
        accepted
            .map_err(|error| decider_failure(&error))?
            .map_err(|problems| invalid_params(&problems))
    }

    /// Returns a counter that increases with every emission and withdrawal.
    pub fn emitted(&self) -> u64 {
        self.rows.read().next
    }

    /// Returns the sorted types of the stored pheromones, including expired ones not yet removed.
    pub fn kinds(&self) -> Vec<String> {
        self.rows.read().kinds.keys().cloned().collect()
    }

    /// Lists the pheromones that match `filter`, strongest first, skipping the types in `except`.
    ///
    /// # Errors
    /// `InvalidParams` for an out-of-range filter or an unknown type. `Unavailable` if the decider
    /// fails.
    pub fn sense(
        &self,
        filter: &SenseFilter,
        except: &[&str],
        now_ms: u64,
    ) -> Result<Payload, Failure> {
        if !(0.0..=1.0).contains(&filter.min_intensity) {
            let message = "`min_intensity` must be between 0.0 and 1.0";
            return Err(Failure::new(FailureKind::InvalidParams, message));
        }
        if let Some(kind) = &filter.kind {
            self.check_kind(kind, now_ms)?;
        }
        let limit = match filter.limit {
            None | Some(0) => LIMIT_DEFAULT,
            Some(limit) => limit.min(LIMIT_MAX),
        };
        let only = filter.kind.as_deref();
        let filter = Filter {
            kind: None,
            target: filter.target.clone(),
            min_intensity: filter.min_intensity,
            limit,
        };
        let rows = self.rows.read();
        let mut sensed: Vec<(&(u64, Row), f64)> = Vec::new();
        for (name, kind) in &rows.kinds {
            if only.is_none_or(|only| only == name) && !except.contains(&name.as_str()) {
                sensed.extend(self.sense_kind(kind, &filter, now_ms)?);
            }
        }
        sensed.sort_by(|(a, a_intensity), (b, b_intensity)| {
            b_intensity.total_cmp(a_intensity).then(a.0.cmp(&b.0))
        });
        let pheromones = sensed
            .into_iter()
            .take(limit as usize)
            .map(|((number, row), intensity)| ShownPheromone::new(*number, row, intensity))
            .collect();
        Ok(Payload::of(&PheromoneList { pheromones }))
    }

    /// Returns up to `limit` active pheromones of one type, strongest first.
    pub fn strongest_of_type(
        &self,
        kind: &str,
        limit: u32,
        now_ms: u64,
    ) -> Result<Vec<ActivePheromone>, Failure> {
        let rows = self.rows.read();
        let Some(kind) = rows.kinds.get(kind) else {
            return Ok(Vec::new());
        };
        let filter = Filter { limit, ..ALL };
        let sensed = self.sense_kind(kind, &filter, now_ms)?;
        let active = |((_, row), intensity): (&(u64, Row), f64)| ActivePheromone {
            source: row.source.clone(),
            target: row.target.clone(),
            intensity,
            emitted_at_ms: row.emitted_at_ms,
            reflexes: row.reflexes.clone().steering(row.audience().clone()),
        };
        Ok(sensed.map(active).collect())
    }

    /// Returns the rows of one type that match `filter`, strongest first.
    fn sense_kind<'a>(
        &self,
        kind: &'a Kind,
        filter: &Filter,
        now_ms: u64,
    ) -> Result<impl Iterator<Item = (&'a (u64, Row), f64)> + use<'a>, Failure> {
        let sensed = self.decider.sense(&kind.signals, filter, now_ms);
        // Reflexes sense ten times a second, so only the first failure in a row is logged.
        let was_failing = self.is_failing.swap(sensed.is_err(), Ordering::Relaxed);
        let sensed = sensed.map_err(|error| {
            if was_failing {
                unavailable(&error)
            } else {
                decider_failure(&error)
            }
        })?;
        let row = |s: Sensed| Some((kind.rows.get(s.index as usize)?, s.intensity));
        Ok(sensed.into_iter().filter_map(row))
    }

    /// Rejects a type that cannot be emitted. Otherwise a typo would look like an empty result.
    fn check_kind(&self, kind: &str, now_ms: u64) -> Result<(), Failure> {
        let draft = Draft {
            kind: kind.to_owned(),
            source: "listener".to_owned(),
            initial_intensity: None,
            half_life_minutes: None,
            target: None,
            ttl_seconds: None,
        };
        let accepted = self.decider.accept(&draft, &[], now_ms);
        match accepted.map_err(|error| decider_failure(&error))? {
            Ok(_) => Ok(()),
            Err(problems) => Err(invalid_params(&problems)),
        }
    }

    /// Returns the sorted numbers of the expired rows.
    fn expired(&self, rows: &Rows, now_ms: u64) -> Result<Vec<u64>, Failure> {
        let mut expired = Vec::new();
        for kind in rows.kinds.values() {
            let alive = self.sense_kind(kind, &ALL, now_ms)?;
            let alive: std::collections::HashSet<u64> = alive.map(|((n, _), _)| *n).collect();
            let numbers = kind.rows.iter().map(|(number, _)| *number);
            expired.extend(numbers.filter(|number| !alive.contains(number)));
        }
        expired.sort_unstable();
        Ok(expired)
    }
}

/// Matches every active pheromone.
const ALL: Filter = Filter {
    kind: None,
    target: None,
    min_intensity: 0.0,
    limit: 0,
};

fn invalid_params(problems: &[Problem]) -> Failure {
    let text: Vec<String> = problems
        .iter()
        .map(|problem| format!("`{}`: {}", problem.field, problem.message))
        .collect();
    Failure::new(FailureKind::InvalidParams, text.join("; "))
}

fn decider_failure(error: &kgents_engine::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "the pheromone decider failed");
    unavailable(error)
}

fn unavailable(error: &kgents_engine::Error) -> Failure {
    Failure::new(
        FailureKind::Unavailable,
        error.for_caller("pheromone evaluation is temporarily unavailable"),
    )
    .hint(error.hint("try again"))
}
