//! Validates a sidecar's audit records before they are appended to the nucleus's trail.
//!
//! - A record must describe a call that the sidecar's agent made or served.
//! - Any other caller is marked as unverified, unless the record has that caller's receipt.
//! - Rejected records are replaced by a rejection event, so they do not block the sidecar's queue.

use kgents_audit::event::read_timestamp;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, Outcome, Record};
use kgents_peer::messages::{CancelledCalls, StartedTasks, fingerprint};
use kgents_peer::receipt;
use kgents_ports::delegation::ChainEffects;
use kgents_ports::principal::Principal;
use kgents_records::journal::Shipped;
use kgents_types::FailureKind;
use kgents_types::audit::{ActionType, Reason};
use kgents_types::caller::{is_segment, recorded_name};
use kgents_types::validate::ID_BYTES_MAX;

/// The maximum clock skew of a record. A sidecar that is further ahead could not use its SVID.
const AHEAD_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// The maximum length of a SPIFFE ID; other names are shorter. Source: SPIFFE-ID, section 2.3.
const NAME_BYTES_MAX: usize = 2048;
/// The most calls of one cancelled task. Their names fit in the room that a record leaves.
const CANCELLED_MAX: usize = 256;
/// Leaves room for what the journal adds.
const RECORD_BYTES_MAX: usize = kgents_audit::record::RECORD_BYTES_MAX - 64 * 1024;

/// Why a record is rejected. The message follows "record N" in the rejection event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("is invalid")]
    Invalid,
    #[error("is about a call between others")]
    OfOthers,
    #[error("reports a call that policies do not allow")]
    Forbidden,
    #[error("claims a task or conversation of another call")]
    FalseClaim,
    #[error("exceeds the limit of intents without an outcome")]
    TooManyIntents,
}

/// A sidecar that ships records.
pub(crate) struct Sender<'a> {
    pub id: &'a str,
    pub principal: &'a Principal,
    pub cluster: &'a str,
    pub agent: SidecarRelation,
    pub now_ms: u64,
    pub claim_tokens_max: u64,
}

/// How a sidecar's identity relates to the registered agent of the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SidecarRelation {
    Own,
    /// It may have been removed since its last calls.
    Unregistered,
    Foreign,
}

/// The lookups that validation needs from the nucleus.
pub(crate) trait Evidence {
    /// Returns the policy that denies the sidecar's agent access to this registered agent, if any.
    fn denial(&mut self, target: &str, is_invoke: bool, data_class: Option<&str>)
    -> Option<String>;

    /// Whether `caller_event` proves that `svid` was the caller in the record at `index`.
    fn proves_caller(&mut self, svid: &str, caller_event: Option<&str>, index: u64) -> bool;

    fn has_room(&mut self, record: &Record) -> bool;

    /// Builds the audit event for rejected records.
    fn rejection(&mut self, what: &str) -> AgentAuditEvent;
}

impl Sender<'_> {
    /// Converts records for the trail. Consecutive rejected records share one event.
    pub fn admit(&self, records: Vec<(u64, Record)>, evidence: &mut impl Evidence) -> Vec<Shipped> {
        let mut admitted = Vec::<Shipped>::new();
        let mut run = None;
        for (index, mut record) in records {
            let mut owners = Vec::new();
            let fingerprint = fingerprint(&record);
            let chain = self.take_cancellation(&mut record).unwrap_or_default();
            match self.check(&mut record, index, evidence) {
                Ok(carried) => {
                    owners = carried;
                    run = None;
                }
                Err(why) => {
                    tracing::debug!(sidecar = self.id, index, reason = ?why, "rejecting a sidecar's record");
                    if run.is_some() {
                        admitted.pop();
                    }
                    let (first, count, why) = run.get_or_insert((index, 0_u64, why));
                    *count += 1;
                    let what = format!("rejected {count} of its records; record {first} {why}");
                    let event = evidence.rejection(&what);
                    let carried = None;
                    record = Record::outcome(event, carried);
                }
            }
            admitted.push(Shipped {
                sender: self.principal.shared_svid(),
                next: index.saturating_add(1),
                fingerprint,
                record,
                owners,
                chain,
            });
        }
        admitted
    }

    /// Takes the cancelled calls out of a record. They count only as calls to the sidecar's own agent.
    fn take_cancellation(&self, record: &mut Record) -> Option<ChainEffects> {
        let Record::Outcome(Outcome { event, carried }) = record else {
            return None;
        };
        let cancelled = serde_json::from_str::<CancelledCalls>(carried.as_ref()?.get());
        let mut cancelled = cancelled.ok().filter(|events| !events.is_empty())?;
        *carried = None;
        let task = event.spec.processing.task.clone()?;
        cancelled.retain(|name| is_segment(name));
        cancelled.truncate(CANCELLED_MAX);
        (self.agent == SidecarRelation::Own && task.len() <= ID_BYTES_MAX).then(|| ChainEffects {
            ended_task: Some((self.principal.agent_name().to_owned(), task)),
            cancelled,
            cancelled_by: Some(self.principal.svid().to_owned()),
            ..ChainEffects::default()
        })
    }

    fn check(
        &self,
        record: &mut Record,
        index: u64,
        evidence: &mut impl Evidence,
    ) -> Result<StartedTasks, Rejection> {
        let (svid, kind, target, at_ms) = match &*record {
            Record::Intent(intent) => (
                &intent.svid,
                &intent.action,
                &intent.target,
                Some(intent.timestamp_ms),
            ),
            Record::Outcome(Outcome { event, .. }) => {
                let spec = &event.spec;
                let action = &event.spec.action;
                let at_ms = read_timestamp(&spec.timestamp);
                (&spec.agent.svid, &action.kind, &action.target, at_ms)
            }
        };
        if !is_segment(record.event())
            || !(kind.is_call() || matches!(kind, ActionType::Connect | ActionType::Recover))
            || svid.len().max(target.len()) > NAME_BYTES_MAX
            || at_ms.is_none_or(|at_ms| at_ms > self.now_ms.saturating_add(AHEAD_MS_MAX))
        {
            return Err(Rejection::Invalid);
        }
        let is_inbound =
            self.agent != SidecarRelation::Foreign && target == self.principal.agent_name();
        let is_outbound = svid == self.principal.svid();
        let owners = match record {
            Record::Intent(_) if !is_inbound && !is_outbound => return Err(Rejection::OfOthers),
            Record::Intent(intent) => {
                // Evaluated now, since the policies may change before a stream ends.
                evidence.denial(&intent.target, intent.action == ActionType::Invoke, None);
                StartedTasks::new()
            }
            Record::Outcome(Outcome { event, carried }) => {
                self.stamp(event)?;
                if is_inbound {
                    self.check_inbound(event, index, evidence);
                } else {
                    self.check_outbound(event, evidence)?;
                }
                let carried = carried
                    .take()
                    .filter(|_| self.agent == SidecarRelation::Own);
                let carried = carried.map(|raw| serde_json::from_str(raw.get()));
                let owners = carried.transpose().map_err(|_| Rejection::Invalid)?;
                self.owners(event, owners.unwrap_or_default())?
            }
        };
        // A record that the log rejects would count as a failure of the disk.
        let mut bytes = Vec::new();
        let is_encoded = record.encode(&mut bytes).is_ok();
        if !is_encoded || bytes.len() > RECORD_BYTES_MAX {
            return Err(Rejection::Invalid);
        }
        evidence
            .has_room(record)
            .then_some(owners)
            .ok_or(Rejection::TooManyIntents)
    }

    /// Overwrites the fields that the nucleus knows, and rejects fields that only the nucleus may set.
    fn stamp(&self, event: &mut AgentAuditEvent) -> Result<(), Rejection> {
        let metadata = &mut event.metadata;
        let spec = &mut event.spec;
        if spec.agent.name != recorded_name(&spec.agent.svid)
            || !metadata.caller_event.as_deref().is_none_or(is_segment)
            || spec.processing.subject.is_some()
            || spec.processing.inference.is_some()
            || spec.action.approval.is_some()
            || spec.action.diff.is_some()
            || metadata.api_key.is_some()
        {
            return Err(Rejection::Invalid);
        }
        metadata.recorded_by = Some(self.id.to_owned());
        metadata.caller_unverified = false;
        spec.agent.cluster = self.cluster.into();
        let usage = &mut spec.processing;
        if usage.tokens > Some(self.claim_tokens_max) {
            usage.claimed_tokens = usage.tokens.replace(self.claim_tokens_max);
        }
        Ok(())
    }

    fn check_inbound(&self, event: &mut AgentAuditEvent, index: u64, evidence: &mut impl Evidence) {
        let metadata = &mut event.metadata;
        let svid = &event.spec.agent.svid;
        metadata.caller_unverified = !svid.is_empty()
            && svid != self.principal.svid()
            && !evidence.proves_caller(svid, metadata.caller_event.as_deref(), index);
        if let Some(text) = &mut metadata.caller_event {
            text.truncate(receipt::event(text).len());
        }
    }

    fn check_outbound(
        &self,
        event: &mut AgentAuditEvent,
        evidence: &mut impl Evidence,
    ) -> Result<(), Rejection> {
        let spec = &mut event.spec;
        let is_refusal = spec.decision.outcome != DecisionOutcome::Allowed
            && spec.decision.reason.is_some()
            && !spec.processing.sent;
        // A request with an invalid header is refused before it has a caller.
        if is_refusal && spec.agent.svid.is_empty() {
            spec.agent.name = self.principal.name().into();
            spec.agent.svid = self.principal.shared_svid();
        }
        if spec.agent.svid != self.principal.svid() {
            return Err(Rejection::OfOthers);
        }
        // A permit may depend on the chain, which the record does not prove. The next process has
        // decided with the proof, and recorded the call too.
        let chain = event.metadata.chain.as_ref();
        let is_delegated = chain.is_some_and(|chain| chain.on_behalf_of.is_some());
        if spec.decision.policy == "nucleus" && !spec.processing.sent && chain.is_some() {
            return Ok(());
        }
        let is_invoke = spec.action.kind == ActionType::Invoke && !is_refusal && !is_delegated;
        let class = spec.processing.data_class.as_deref();
        match evidence.denial(&spec.action.target, is_invoke, class) {
            Some(_) if !is_refusal => return Err(Rejection::Forbidden),
            // The sidecar cannot tell a hidden agent from a missing one.
            Some(policy)
                if spec.decision.reason == Some(Reason::from(FailureKind::UnknownAgent)) =>
            {
                spec.decision.outcome = DecisionOutcome::Denied;
                spec.decision.policy = policy.into();
                spec.decision.cause.get_or_insert_default().action = Some("list".to_owned());
            }
            _ => {}
        }
        Ok(())
    }
}
