//! Seals, archives and expires segments, and keeps the legal holds that suspend expiry.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kgents_audit::retention::Segment;
use kgents_audit::{Position, Record};
use kgents_exchange::exchange::{Interaction, blocking};
use kgents_exchange::principal::Principal;
use kgents_types::validate::invalid;
use kgents_types::{AdminCall, AdminOperation, Failure, Payload};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::archive::Archive;
use crate::mesh::{Mesh, body, unavailable};

const METHOD: &str = "Retention";
const CHECK_EVERY_MAX: Duration = Duration::from_secs(60);
/// How often a lasting failure is logged. Its text varies, so a change of it says nothing.
const LOG_EVERY: Duration = Duration::from_secs(600);

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Hold {
    name: String,
    reason: String,
    #[serde(default)]
    by: String,
    #[serde(default)]
    since: String,
}

pub(crate) struct Retention {
    mesh: Arc<Mesh>,
    archive: Option<Archive>,
    /// Held while the holds are changed or relied on, so that nothing expires after one is placed.
    holding: tokio::sync::Mutex<()>,
    /// The last failure, until a round succeeds.
    pub problem: Mutex<Option<String>>,
}

impl Retention {
    pub fn new(mesh: Arc<Mesh>) -> Result<Self, String> {
        let archive = mesh
            .settings
            .audit
            .archive
            .as_deref()
            .map(|url| Archive::new(url, Arc::clone(&mesh)))
            .transpose()?;
        Ok(Self {
            mesh,
            archive,
            holding: Default::default(),
            problem: Mutex::default(),
        })
    }

    pub async fn run(&self) {
        let (audit, mut logged) = (&self.mesh.settings.audit, None::<Instant>);
        while audit.retention.is_some() || self.archive.is_some() {
            let problem = self.round().await.err().map(|failure| failure.message);
            if problem.is_none() {
                logged = None;
            } else if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
                logged = Some(Instant::now());
                tracing::error!(
                    problem,
                    "cannot archive or expire the audit trail; retrying"
                );
            }
            *self.problem.lock() = problem;
            tokio::time::sleep(
                (audit.seal_after.get() / 2).clamp(Duration::from_millis(100), CHECK_EVERY_MAX),
            )
            .await;
        }
    }

    async fn round(&self) -> Result<(), Failure> {
        let (mesh, now_ms) = (&self.mesh, self.mesh.now_ms());
        let (log, audit) = (&mesh.nucleus.log, &mesh.settings.audit);
        let is_older =
            |at_ms: u64, age: Duration| u128::from(now_ms.saturating_sub(at_ms)) >= age.as_millis();
        let current = log.segments().pop();
        if current
            .and_then(|segment| self.first_call_ms(segment))
            .is_some_and(|at| is_older(at, audit.seal_after.get()))
        {
            log.seal();
            mesh.record((METHOD, "SEAL"), None, ("audit", "began a new segment"))
                .await?;
        }
        let archived = match &self.archive {
            Some(archive) => archive.catch_up().await?,
            None => u64::MAX,
        };
        let _holding = self.holding.lock().await;
        let Some(age) = audit.retention else {
            return Ok(());
        };
        let mut until = None;
        let limit = if read_holds(&self.mesh)?.is_empty() {
            archived.min(mesh.nucleus.journal.checkpointed())
        } else {
            0
        };
        for (number, end) in log
            .segments()
            .iter()
            .map_while(|segment| Some((segment.number, segment.end.filter(|end| *end <= limit)?)))
        {
            let log = log.clone();
            if !blocking(move || log.signed_ms(number).map_err(unavailable))
                .await?
                .is_some_and(|at| is_older(at, age.0))
            {
                break;
            }
            until = Some(end);
        }
        if let Some(index) = until {
            mesh.record(
                (METHOD, "EXPIRE"),
                None,
                ("audit", &format!("the first {index} records")),
            )
            .await?;
            let mesh = Arc::clone(mesh);
            blocking(move || expire(&mesh, index)).await?;
        }
        Ok(())
    }

    /// When the segment's first record was made. Ours do not count, or an idle mesh would seal for ever.
    fn first_call_ms(&self, segment: Segment) -> Option<u64> {
        self.mesh
            .nucleus
            .log
            .replay(Position::at(segment.first))
            .find_map(|item| match item.ok()?.1 {
                Record::Intent(intent) => Some(intent.timestamp_ms),
                Record::Outcome(outcome) if outcome.event.spec.action.method == METHOD => None,
                Record::Outcome(outcome) => Some(
                    outcome
                        .event
                        .spec
                        .timestamp
                        .parse::<jiff::Timestamp>()
                        .ok()?
                        .as_millisecond()
                        .unsigned_abs(),
                ),
            })
    }

    /// Lists, places or releases holds, and returns those that are left.
    pub async fn holds(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &AdminCall,
    ) -> Result<Payload, Failure> {
        let _holding = self.holding.lock().await;
        let mut holds = read_holds(&self.mesh)?;
        let changed = match call.operation {
            AdminOperation::PlaceHold => {
                let hold = Hold {
                    by: who.svid().to_owned(),
                    since: kgents_audit::timestamp(self.mesh.now_ms()),
                    ..body(call)?
                };
                if !kgents_types::is_label(&hold.name)
                    || !(1..=2000).contains(&hold.reason.trim().len())
                {
                    return Err(invalid(
                        "`name` must be an RFC 1123 label, and `reason` has 1 to 2000 bytes",
                    ));
                }
                if holds
                    .get(&hold.name)
                    .is_some_and(|known| known.reason != hold.reason)
                {
                    return Err(invalid(format!(
                        "`{}` is in place for another reason; use another name",
                        hold.name
                    )));
                }
                Some(holds.entry(hold.name.clone()).or_insert(hold).name.clone())
            }
            AdminOperation::ReleaseHold => Some(
                holds
                    .remove(&call.id)
                    .ok_or_else(|| invalid(format!("no hold is named `{}`", call.id)))?
                    .name,
            ),
            _ => None,
        };
        if let Some(name) = changed {
            it.target = format!("hold:{name}");
            self.mesh.nucleus.exchange.intend(it).await?;
            kgents_proposals::write_durably(
                &holds_file(&self.mesh),
                Payload::of(&holds).as_bytes(),
            )
            .map_err(unavailable)?;
        }
        Ok(Payload::of(
            &serde_json::json!({ "holds": holds.values().collect::<Vec<_>>() }),
        ))
    }
}

fn holds_file(mesh: &Mesh) -> PathBuf {
    mesh.settings.data_dir.join("holds.json")
}

pub(crate) fn read_holds(mesh: &Mesh) -> Result<BTreeMap<String, Hold>, Failure> {
    let unreadable =
        |error: &dyn std::fmt::Display| unavailable(format!("cannot read holds.json: {error}"));
    match std::fs::read(holds_file(mesh)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        bytes => serde_json::from_slice(&bytes.map_err(|error| unreadable(&error))?)
            .map_err(|error| unreadable(&error)),
    }
}

/// Deletes the records before `index`. Feedback on data subjects' calls goes first, since an erasure
/// finds it only through their events. Blocks.
fn expire(mesh: &Mesh, index: u64) -> Result<(), Failure> {
    let mut events = HashSet::new();
    for item in mesh.nucleus.log.replay(Position::START) {
        match item.map_err(unavailable)? {
            (position, _) if position.index() >= index => break,
            (_, Record::Outcome(outcome)) if outcome.event.spec.processing.subject.is_some() => {
                events.insert(outcome.event.metadata.name);
            }
            _ => {}
        }
    }
    if !events.is_empty() {
        mesh.nucleus.trainer.erase("", &events)?;
    }
    mesh.nucleus.log.expire_before(index).map_err(unavailable)
}
