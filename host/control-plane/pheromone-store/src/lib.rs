//! Stores pheromones, the decaying signals between agents.
//!
//! Stored rows never change. The pheromone decider computes the current intensity on each read.

mod declared;
mod record;
mod rows;
mod views;

pub use declared::{Declared, DeclaredBy};
pub use views::{PheromoneList, ShownPheromone};

use kgents_engine::Pheromones as Decider;
use kgents_engine::deciders::pheromone::{Draft, Filter, Pheromone, Problem, Sensed};
use kgents_exchange::lineage::Lineage;
use kgents_history::History;
use kgents_store::store;
use kgents_store::store::Store;
use kgents_types::{Failure, FailureKind, Payload, PheromoneDraft, SenseFilter};
use parking_lot::{Mutex, RwLock};
pub use record::PheromoneRecord;
pub use rows::Origin;
use rows::{Kind, Row, Rows};
use std::sync::Arc;

/// Sensed at most, however many are asked for.
const SENSED_MAX: u32 = 1000;
/// Sensed when nothing is said.
const SENSED_DEFAULT: u32 = 100;
/// Largest payload of one.
const PAYLOAD_BYTES_MAX: usize = 64 * 1024;
/// Most that may be in the air at once; a flood is refused, not stored.
const ROWS_MAX: usize = 20_000;

/// A pheromone as a reflex senses it.
#[derive(Clone, Debug, PartialEq)]
pub struct ActivePheromone {
    /// Who emitted it.
    pub source: String,
    /// Whom it is meant for; none for everybody.
    pub target: Option<String>,
    /// Strength now, 0.01 to 1.0.
    pub intensity: f64,
    /// Milliseconds since the Unix epoch.
    pub emitted_at_ms: u64,
    /// The reflexes that led to it.
    pub reflexes: Lineage,
}

/// All pheromones in the air.
pub struct Pheromones {
    decider: Decider,
    store: Arc<Store>,
    rows: RwLock<Rows>,
    /// Held by whoever emits, so that nobody who senses waits for the disk.
    emitting: Mutex<()>,
    history: Option<History>,
    /// The rows of Pheromone resources, by their numbers.
    declared: Mutex<Vec<(DeclaredBy, Declared, u64)>>,
}

impl Pheromones {
    /// Reads what is stored.
    ///
    /// # Errors
    /// When the store fails.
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
            history: None,
            declared: Mutex::default(),
        })
    }

    /// Has every emission kept, and what is in the air already.
    #[must_use]
    pub fn keeping(mut self, history: History) -> Self {
        let kinds = self.rows.get_mut().kinds.values();
        let kept = kinds.flat_map(|kind| &kind.rows).map(Row::kept);
        let kept: Vec<PheromoneRecord> = kept.collect();
        history.note(move |book| kept.iter().for_each(|one| book.write(None, one)));
        self.history = Some(history);
        self
    }

    /// Emits one; durable when it returns. Blocks for a commit. What has faded
    /// is removed along the way.
    ///
    /// # Errors
    /// `InvalidParams` with every field that is wrong, `Unavailable`.
    pub fn emit(
        &self,
        source: &str,
        draft: &PheromoneDraft,
        (reflexes, origin): (Lineage, Option<Origin>),
        now_ms: u64,
    ) -> Result<Payload, Failure> {
        let signal = self.accept(source, draft, now_ms)?;
        let row = Row {
            origin,
            ..Row::new(&signal, draft.payload.clone(), reflexes)
        };
        let _one_at_a_time = self.emitting.lock();
        let (gone, count, number) = {
            let rows = self.rows.read();
            (self.gone(&rows, now_ms)?, rows.len(), rows.next)
        };
        if count.saturating_sub(gone.len()) >= ROWS_MAX {
            return Err(
                Failure::new(FailureKind::Unavailable, "too many active pheromones")
                    .hint("wait for some to decay, or emit with a shorter half-life"),
            );
        }
        let bytes = serde_json::to_vec(&row).unwrap_or_default();
        self.store
            .put_pheromone(number, &bytes, &gone)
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
        rows.remove(&gone);
        rows.push(number, row);
        Ok(payload)
    }

    /// Deletes those that `is_meant` selects by origin, source and time of emission. Returns their
    /// number. Blocks.
    ///
    /// # Errors
    /// When the store fails.
    pub fn erase(
        &self,
        is_meant: impl Fn(Option<&Origin>, &str, u64) -> bool,
    ) -> Result<usize, store::Error> {
        let _one_at_a_time = self.emitting.lock();
        let mut gone: Vec<u64> = (self.rows.read().kinds.values())
            .flat_map(|kind| &kind.rows)
            .filter(|(_, row)| is_meant(row.origin.as_ref(), &row.source, row.emitted_at_ms))
            .map(|(number, _)| *number)
            .collect();
        gone.sort_unstable();
        self.store.remove_pheromones(&gone)?;
        self.rows.write().remove(&gone);
        Ok(gone.len())
    }

    /// The pheromone that a draft becomes.
    ///
    /// # Errors
    /// `InvalidParams` with every field that is wrong, `Unavailable`.
    pub fn accept(
        &self,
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
        let accepted = self.decider.accept(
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
            .map_err(|error| failed(&error))?
            .map_err(|problems| refused(&problems))
    }

    /// A number that grows with each that is emitted.
    pub fn emitted(&self) -> u64 {
        self.rows.read().next
    }

    /// The types that are in the air, or were until lately; sorted.
    pub fn kinds(&self) -> Vec<String> {
        self.rows.read().kinds.keys().cloned().collect()
    }

    /// Senses what passes the filter, strongest first. `except` are types that
    /// are not looked at.
    ///
    /// # Errors
    /// `InvalidParams` for a filter out of range or a type that there is not,
    /// `Unavailable`.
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
            None | Some(0) => SENSED_DEFAULT,
            Some(limit) => limit.min(SENSED_MAX),
        };
        let (only, filter) = (
            filter.kind.as_deref(),
            Filter {
                kind: None,
                target: filter.target.clone(),
                min_intensity: filter.min_intensity,
                limit,
            },
        );
        let rows = self.rows.read();
        let mut sensed: Vec<(&(u64, Row), f64)> = Vec::new();
        for (name, kind) in &rows.kinds {
            if only.is_none_or(|only| only == name) && !except.contains(&name.as_str()) {
                sensed.extend(self.sense_kind(kind, &filter, now_ms)?);
            }
        }
        sensed.sort_by(|(a, strong), (b, weak)| weak.total_cmp(strong).then(a.0.cmp(&b.0)));
        let pheromones = sensed
            .into_iter()
            .take(limit as usize)
            .map(|((number, row), intensity)| ShownPheromone::new(*number, row, intensity))
            .collect();
        Ok(Payload::of(&PheromoneList { pheromones }))
    }

    /// What is in the air of one type, strongest first, at most `limit`.
    ///
    /// # Errors
    /// `Unavailable`.
    pub fn air(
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
            reflexes: row.reflexes.clone(),
        };
        Ok(sensed.map(active).collect())
    }

    /// Those of one type that pass the filter, strongest first.
    fn sense_kind<'a>(
        &self,
        kind: &'a Kind,
        filter: &Filter,
        now_ms: u64,
    ) -> Result<impl Iterator<Item = (&'a (u64, Row), f64)> + use<'a>, Failure> {
        let sensed = self.decider.sense(&kind.signals, filter, now_ms);
        let sensed = sensed.map_err(|error| failed(&error))?;
        let row = |s: Sensed| Some((kind.rows.get(s.index as usize)?, s.intensity));
        Ok(sensed.into_iter().filter_map(row))
    }

    /// Fails unless a pheromone of that type could be emitted: nothing would
    /// ever be sensed, and a slip of the pen would look like silence.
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
        match accepted.map_err(|error| failed(&error))? {
            Ok(_) => Ok(()),
            Err(problems) => Err(refused(&problems)),
        }
    }

    /// Numbers of the rows that are not sensed any more.
    fn gone(&self, rows: &Rows, now_ms: u64) -> Result<Vec<u64>, Failure> {
        let mut gone = Vec::new();
        for kind in rows.kinds.values() {
            let alive = self.sense_kind(kind, &ALL, now_ms)?;
            let alive: std::collections::HashSet<u64> = alive.map(|((n, _), _)| *n).collect();
            let numbers = kind.rows.iter().map(|(number, _)| *number);
            gone.extend(numbers.filter(|number| !alive.contains(number)));
        }
        gone.sort_unstable();
        Ok(gone)
    }
}

/// Whatever is not gone.
const ALL: Filter = Filter {
    kind: None,
    target: None,
    min_intensity: 0.0,
    limit: 0,
};

fn refused(problems: &[Problem]) -> Failure {
    let text: Vec<String> = problems
        .iter()
        .map(|problem| format!("`{}`: {}", problem.field, problem.message))
        .collect();
    Failure::new(FailureKind::InvalidParams, text.join("; "))
}

fn failed(error: &kgents_engine::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "the pheromone decider failed");
    Failure::new(
        FailureKind::Unavailable,
        "pheromone evaluation is temporarily unavailable",
    )
    .hint("try again")
}
