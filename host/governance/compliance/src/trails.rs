//! Verifies trails, and reads their signed records.

mod scan;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use kgents_audit::anchor::Anchor;
use kgents_audit::calls::{Calls, Pairing};
use kgents_audit::event::parse_timestamp;
use kgents_audit::{
    AgentAuditEvent, Chain, DecisionOutcome, Disk, Head, Keyring, Position, Trail, VerifierKey,
    consistency, last_head, note_at, verify_from,
};
use kgents_storage_api::Documents;
use kgents_types::FailureKind;
use kgents_types::audit::{ActionType, Method, Reason};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::Error;

pub(crate) use scan::Scanner;

/// The methods of events that the mesh records about itself.
const NOTICES: [Method; 11] = [
    Method::AgentRemoval,
    Method::GatewayKey,
    Method::Sidecar,
    Method::Federation,
    Method::Retention,
    Method::Proposal,
    Method::Recovery,
    Method::ToolChange,
    Method::DeciderChange,
    Method::PolicyChange,
    Method::ExpireApproval,
];
/// Refusal reasons that are not authorization denials.
const THROTTLED: [Reason; 2] = [
    Reason::Failure(FailureKind::BudgetExhausted),
    Reason::Failure(FailureKind::RateLimited),
];

/// The checkpoint up to which a trail is read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Checkpoint {
    /// `kgents/CLUSTER/audit`.
    pub origin: String,
    /// The number of records.
    pub size: u64,
    /// Their Merkle root, in base64.
    pub root: String,
    /// When it was signed.
    pub signed_at: Option<String>,
    /// The verifier key of the trail.
    pub key: String,
    /// Number of records after the checkpoint, which are not signed yet.
    pub unsigned: u64,
    /// Number of expired records at the start of the trail.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub expired: u64,
}

pub(crate) fn is_zero(value: &u64) -> bool {
    *value == 0
}

impl Checkpoint {
    pub(crate) fn cluster(&self) -> &str {
        self.origin.split('/').nth(1).unwrap_or_default()
    }
}

/// Verified trails of different clusters.
pub struct Trails(pub(crate) Vec<(Trail, Checkpoint)>);

/// An event, with its position in a trail and values derived from it.
pub struct Row<'a> {
    /// The event.
    pub event: &'a AgentAuditEvent,
    /// When it began.
    pub time: Timestamp,
    /// The cluster whose trail contains the event.
    pub trail: &'a str,
    /// The index of its record in that trail.
    pub index: u64,
    /// Whether it counts as an interaction. Notices, waits for approval and a call's second event
    /// do not.
    pub is_interaction: bool,
}

impl<'a> Row<'a> {
    /// Builds the row for the next event of the cluster `trail`; `None` if its timestamp is
    /// invalid. `has_trail` says whether another cluster's trail is also being read. If so, that
    /// cluster's calls are counted in its own trail.
    pub fn new(
        event: &'a AgentAuditEvent,
        (trail, index): (&'a str, u64),
        calls: &mut Calls,
        has_trail: impl Fn(&str) -> bool,
    ) -> Option<Self> {
        let spec = &event.spec;
        let is_interaction = if matches!(spec.action.kind, ActionType::Observe | ActionType::Audit)
        {
            // Skip permitted reads, or dashboards and reports would count their own requests.
            spec.decision.outcome == DecisionOutcome::Denied
        } else if spec.agent.cluster != trail {
            // The originating cluster's erasure event does not say how each cluster decided.
            spec.action.kind == ActionType::Erase || !has_trail(&spec.agent.cluster)
        } else if NOTICES.contains(&spec.action.method) {
            // A refused connection is a denial like any other.
            spec.decision.outcome == DecisionOutcome::Denied
        } else {
            calls.pair(event) == Pairing::First
        };
        // An approved call has an event of its own. The wait was still paired above, because it
        // stands for the `INVOKE` of the sidecar that relayed the call. Only a nucleus holds calls.
        let is_wait =
            spec.action.kind == ActionType::HoldCall && event.metadata.recorded_by.is_none();
        Some(Self {
            event,
            time: parse_timestamp(&spec.timestamp)?,
            trail,
            index,
            is_interaction: is_interaction && !is_wait,
        })
    }

    /// The caller's SPIFFE ID, or its name if it has none.
    pub fn caller(&self) -> &str {
        let (name, svid) = self.event.attributed_caller();
        if svid.is_empty() { name } else { svid }
    }

    /// The event's chain, unless its caller is unverified.
    pub fn chain(&self) -> Option<&Chain> {
        let metadata = &self.event.metadata;
        let chain = metadata.chain.as_deref();
        chain.filter(|_| !metadata.caller_unverified)
    }

    /// The name and SPIFFE ID of the caller that began its request.
    pub(crate) fn original_caller(&self) -> (&str, &str) {
        match self.chain().and_then(|chain| chain.on_behalf_of.as_ref()) {
            Some(origin) => (&origin.name, &origin.svid),
            None => self.event.attributed_caller(),
        }
    }

    /// Like [`Self::caller`], for the original caller.
    pub fn origin(&self) -> &str {
        let (name, svid) = self.original_caller();
        if svid.is_empty() { name } else { svid }
    }

    /// The event of its request's first call.
    pub fn request(&self) -> &str {
        let metadata = &self.event.metadata;
        let own = metadata.caller_event.as_deref().unwrap_or(&metadata.name);
        self.chain().map_or(own, |chain| &chain.request)
    }

    /// The reason of its denial or failure, without any text after the code.
    pub fn reason(&self) -> Option<Reason> {
        match self.event.spec.decision.reason.as_ref()? {
            Reason::Other(_) => self.reason_code().map(Reason::from),
            known => Some(known.clone()),
        }
    }

    /// [`Self::reason`] as text.
    pub fn reason_code(&self) -> Option<&str> {
        let reason = self.event.spec.decision.reason.as_ref()?;
        reason.as_str().split(' ').next()
    }

    pub(crate) fn is_throttled(&self) -> bool {
        self.reason()
            .is_some_and(|reason| THROTTLED.contains(&reason))
    }

    pub(crate) fn is_denial(&self) -> bool {
        self.event.spec.decision.outcome == DecisionOutcome::Denied && !self.is_throttled()
    }

    pub(crate) fn is_cross_cluster(&self) -> bool {
        self.event.spec.processing.to_cluster.is_some()
            || self.event.spec.agent.cluster != self.trail
    }

    pub(crate) fn has_trace(&self) -> bool {
        let trace = &self.event.spec.trace;
        let is_id = |id: &str, digits| id.len() == digits && id.bytes().any(|digit| digit != b'0');
        is_id(&trace.trace_id, 32) && is_id(&trace.span_id, 16)
    }
}

impl Trails {
    /// Verifies these trails, the first with the `trusted` key if given.
    ///
    /// # Errors
    /// When a trail is missing, unreadable or damaged, or two belong to the same cluster.
    pub fn open(sources: &[Trail], trusted: Option<&VerifierKey>) -> Result<Self, Error> {
        Self::open_from(sources, trusted, 0)
    }

    fn open_from(
        sources: &[Trail],
        mut trusted: Option<&VerifierKey>,
        from: u64,
    ) -> Result<Self, Error> {
        let mut trails: Vec<(Trail, Checkpoint)> = Vec::new();
        for source in sources {
            let checkpoint = verify(source, trusted.take(), from)?;
            if trails
                .iter()
                .any(|(_, known)| known.origin == checkpoint.origin)
            {
                return Err(Error::Usage(format!(
                    "two of the trails are of the cluster `{}`; give each once",
                    checkpoint.cluster()
                )));
            }
            trails.push((source.clone(), checkpoint));
        }
        Ok(Self(trails))
    }

    /// Opens the trails like [`Self::open`], and runs `compute` while another thread verifies them.
    /// `compute` must have no side effects: its result is dropped if verification fails.
    ///
    /// # Errors
    /// As [`Self::open`], else what `compute` returns.
    pub fn with_verified<T>(
        sources: &[Trail],
        trusted: Option<&VerifierKey>,
        compute: impl Fn(&Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        Self::with_verified_from(sources, trusted, 0, compute)
    }

    /// Like [`Self::with_verified`], for one trail whose records before `from` are verified already.
    pub(crate) fn with_verified_from<T>(
        sources: &[Trail],
        trusted: Option<&VerifierKey>,
        from: u64,
        compute: impl Fn(&Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (early, verified) = std::thread::scope(|scope| {
            let verifying = scope.spawn(|| Self::open_from(sources, trusted, from));
            let claimed = sources
                .iter()
                .map(|source| Some((source.clone(), claim(source)?)));
            let claimed = claimed.collect::<Option<_>>().map(Self);
            let early = claimed.map(|trails| (compute(&trails), trails.checkpoints()));
            (early, verifying.join())
        });
        let verified = verified.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        match early {
            Some((result, claimed)) if verified.until(&claimed, false).is_ok() => result,
            // The early result is unusable, for example because segments expired meanwhile.
            _ => compute(&verified),
        }
    }

    /// Returns the checkpoint up to which each trail is read.
    pub fn checkpoints(&self) -> Vec<Checkpoint> {
        self.0
            .iter()
            .map(|(_, checkpoint)| checkpoint.clone())
            .collect()
    }

    /// Limits the trails to these earlier checkpoints.
    pub(crate) fn until(&self, checkpoints: &[Checkpoint], is_signed: bool) -> Result<Self, Error> {
        let find = |checkpoint: &Checkpoint| {
            let Checkpoint { origin, size, .. } = checkpoint;
            let found = self.0.iter().find(|(source, now)| {
                let keys = Keyring::read(source.disk());
                now.origin == *origin && keys.is_ok_and(|keys| keys.allows(&checkpoint.key, *size))
            });
            let (source, now) = found.ok_or_else(|| Error::Unproven(format!("the report covers `{origin}`, but that trail is absent or has another key; add it with --trail DIR or --all-clusters")))?;
            if now.expired > checkpoint.expired {
                return Err(Error::Unproven(format!(
                    "the first {} records of `{origin}` have expired since the report; verify it against the archive or a backup",
                    now.expired
                )));
            }
            if now.expired < checkpoint.expired && !is_signed {
                return Err(Error::Unproven(format!(
                    "the report leaves out records of `{origin}` that have not expired here, and is not signed"
                )));
            }
            let tree = consistency::tree_at(source.disk(), *size)?.filter(|_| *size <= now.size);
            if tree.is_some_and(|tree| BASE64.encode(tree.root()) == checkpoint.root) {
                check_signed_at(source, checkpoint, is_signed)
                    .map(|()| (source.clone(), checkpoint.clone()))
            } else {
                Err(Error::Unproven(format!(
                    "the first {size} records of `{origin}` are not those that the report covers"
                )))
            }
        };
        checkpoints
            .iter()
            .map(find)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

/// Checks that the trail has a checkpoint of this size and time. If a crash lost the checkpoint,
/// the report's signature is accepted instead.
fn check_signed_at(source: &Trail, claimed: &Checkpoint, is_signed: bool) -> Result<(), Error> {
    let Checkpoint {
        origin,
        size,
        signed_at,
        ..
    } = claimed;
    let keys = Keyring::read(source.disk())?;
    let head = note_at(source.disk(), *size)?.and_then(|note| keys.open_head(note.as_bytes()).ok());
    let was_never_signed = *size == 0 && signed_at.is_none();
    if was_never_signed || head.map_or(is_signed, |head| head.signed_at == *signed_at) {
        Ok(())
    } else {
        Err(Error::Unproven(format!(
            "`signed_at` differs: `{origin}` has no checkpoint of {size} records from that time"
        )))
    }
}

/// Checks that a mesh's trail has lost no records since its last start. A report could not count
/// that gap, since it has no event yet.
///
/// # Errors
/// If there is such a loss, or the trail is unreadable or damaged.
pub fn check_anchor(documents: Documents, trail: &dyn Disk) -> Result<(), Error> {
    let anchor = Anchor::load(documents)?;
    let found = match anchor.find_loss(trail) {
        // Verification names the first damaged record.
        Err(error) if error.is_damage() => None,
        found => found?,
    };
    let loss = found.or_else(|| anchor.losses().pop());
    loss.map_or(Ok(()), |loss| Err(Error::Lost(loss)))
}

fn verify(source: &Trail, trusted: Option<&VerifierKey>, from: u64) -> Result<Checkpoint, Error> {
    let report = verify_from(source.disk(), trusted, from)?;
    let damaged = |index, why| Error::Damaged {
        dir: source.disk().place(),
        index,
        why,
    };
    if let Some(bad) = report.first_bad {
        return Err(damaged(bad.index, bad.why));
    }
    let keys = Keyring::read(source.disk())?;
    checkpoint(source, &keys, report.head, report.unsigned)
}

/// The trail's last checkpoint, without verifying its records. The verification reports any error.
fn claim(source: &Trail) -> Option<Checkpoint> {
    let keys = Keyring::read(source.disk()).ok()?;
    let head = last_head(source.disk(), &keys).ok()??;
    let mut later = source.replay(Position::at(head.size)).ok()?;
    let unsigned = later.try_fold(0, |count, item| item.ok().map(|_| count + 1))?;
    checkpoint(source, &keys, Some(head), unsigned).ok()
}

fn checkpoint(
    source: &Trail,
    keys: &Keyring,
    head: Option<Head>,
    unsigned: u64,
) -> Result<Checkpoint, Error> {
    let empty = (0, kgents_audit::merkle::Tree::default().root(), None);
    let (size, root, signed_at) = head.map_or(empty, |head| (head.size, head.root, head.signed_at));
    Ok(Checkpoint {
        origin: keys.current.name().to_owned(),
        size,
        root: BASE64.encode(root),
        signed_at,
        key: keys.current.to_string(),
        unsigned,
        expired: kgents_audit::retention::first_kept(source.disk(), Some(keys))?,
    })
}
