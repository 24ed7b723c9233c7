//! Validates a sidecar's audit records before they are appended to the nucleus's trail.
//!
//! - A record must describe a call that the sidecar's agent made or served.
//! - Any other caller is marked as unverified, unless the record has that caller's receipt.
//! - An original caller needs a proof too; see `origin`.
//! - Rejected records are replaced by a rejection event, so they do not block the sidecar's queue.

use kgents_audit::event::read_timestamp;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, Intent, Outcome, Record};
use kgents_peer::chain::seal::{Claim, Verified};
use kgents_peer::messages::{CancelledCalls, StartedTasks, fingerprint};
use kgents_peer::{identity, receipt};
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
pub(crate) const NAME_BYTES_MAX: usize = 2048;
/// The most calls of one cancelled task. Their names fit in the room that a record leaves.
const CANCELLED_MAX: usize = 256;
/// Replaces the target of a call that the sidecar's agent is not known to have been allowed.
const UNVERIFIED_TARGET: &str = "(unverified)";
/// More than a sidecar needs to describe a loss of its log.
const LOSS_CHARACTERS_MAX: usize = 256;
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
    /// `delegation.max_age`.
    pub chain_age_ms_max: u64,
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

    /// Whether the policies allow the sidecar's agent this call on behalf of earlier callers.
    fn allows(&mut self, acting: &Principal, event: &AgentAuditEvent, is_invoke: bool) -> bool;

    /// Whether the receipt in the event at `index` proves its caller.
    fn proves_caller(&mut self, event: &AgentAuditEvent, index: u64) -> bool;

    fn verify_seal(&self, claim: &Claim<'_>, seal: &str) -> Option<Verified>;

    /// The latest time at which the nucleus knows that the claim's holder was serving `request`.
    fn last_open_ms(&mut self, claim: &Claim<'_>, request: &str) -> Option<u64>;

    /// Whether the nucleus is known to have given this name to an event of its own.
    fn is_name_taken(&self, event: &str) -> bool;

    /// The cluster of a registered agent, if that is another one.
    fn remote_cluster(&self, target: &str) -> Option<String>;

    /// Whether this is a registered agent whose reported usage counts in full.
    fn is_usage_trusted(&self, target: &str) -> bool;

    fn has_room(&mut self, record: &Record) -> bool;

    /// Builds the audit event for rejected records.
    fn rejection(&mut self, what: &str) -> AgentAuditEvent;

    /// Builds the `GAP` for a loss of the sidecar's own log.
    fn lost_log(&self, description: &str) -> AgentAuditEvent;
}

/// The sidecar's words, if the record says that its log has lost records.
fn reported_loss(record: &Record) -> Option<String> {
    let Record::Outcome(Outcome { event, .. }) = record else {
        return None;
    };
    let action = &event.spec.action;
    let is_loss =
        action.kind == ActionType::Recover && event.spec.decision.reason == Some(Reason::LogLost);
    let words = action.operation.as_deref().unwrap_or_default().chars();
    is_loss.then(|| words.take(LOSS_CHARACTERS_MAX).collect())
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
                    if let Some(loss) = reported_loss(&record) {
                        record = Record::outcome(evidence.lost_log(&loss), None);
                    }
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
        // Only agents can connect to a sidecar.
        let home = self.principal.trust_domain();
        let is_peer = is_outbound || svid.is_empty() || identity::principal(svid, home).is_some();
        if evidence.is_name_taken(record.event()) {
            return Err(Rejection::OfOthers);
        }
        let owners = match record {
            Record::Intent(_) if !(is_outbound || (is_inbound && is_peer)) => {
                return Err(Rejection::OfOthers);
            }
            Record::Intent(intent) => {
                self.check_details(intent, evidence)?;
                // Evaluated now, since the policies may change before a stream ends.
                evidence.denial(&intent.target, intent.action == ActionType::Invoke, None);
                StartedTasks::new()
            }
            Record::Outcome(Outcome { event, carried }) => {
                self.stamp(event, evidence)?;
                if !is_inbound {
                    self.check_outbound(event, evidence)?;
                } else if is_peer {
                    self.check_inbound(event, index, evidence);
                } else {
                    self.take_over(event, evidence);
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

    /// Rejects the details that only the nucleus may set, and keeps a chain as far as it is proven.
    fn check_details(
        &self,
        intent: &mut Intent,
        evidence: &mut impl Evidence,
    ) -> Result<(), Rejection> {
        let Some(details) = &mut intent.details else {
            return Ok(());
        };
        if details.subject.is_some() || details.approval.is_some() || details.api_key.is_some() {
            return Err(Rejection::Invalid);
        }
        details.cluster = None;
        // A callee's sidecar has the proof of its caller only in the outcome.
        if intent.svid != self.principal.svid() {
            details.chain = None;
        }
        if details.chain.is_some() {
            let mut event = intent.interrupted_event(self.cluster);
            event.metadata.caller_unverified = false;
            self.check_callers(&mut event, evidence);
            intent.details.get_or_insert_default().chain = event.metadata.chain;
        }
        Ok(())
    }

    /// Overwrites the fields that the nucleus knows, and rejects fields that only the nucleus may set.
    fn stamp(
        &self,
        event: &mut AgentAuditEvent,
        evidence: &impl Evidence,
    ) -> Result<(), Rejection> {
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
        if usage.to_cluster.is_some() {
            usage.to_cluster = evidence.remote_cluster(&spec.action.target);
        }
        // Only a model call has several destinations, and the nucleus records those.
        usage.earlier_regions.clear();
        if usage.tokens > Some(self.claim_tokens_max)
            && !evidence.is_usage_trusted(&spec.action.target)
        {
            usage.claimed_tokens = usage.tokens.replace(self.claim_tokens_max);
        }
        Ok(())
    }

    fn check_inbound(&self, event: &mut AgentAuditEvent, index: u64, evidence: &mut impl Evidence) {
        let svid = &event.spec.agent.svid;
        event.metadata.caller_unverified = !svid.is_empty()
            && svid != self.principal.svid()
            && !evidence.proves_caller(event, index);
        if let Some(text) = &mut event.metadata.caller_event {
            text.truncate(receipt::event(text).len());
        }
        self.check_callers(event, evidence);
    }

    /// Counts an event under the sidecar's agent, because its caller cannot have reached a sidecar.
    fn take_over(&self, event: &mut AgentAuditEvent, evidence: &mut impl Evidence) {
        let agent = &mut event.spec.agent;
        let claimed = std::mem::replace(&mut agent.svid, self.principal.shared_svid());
        agent.name = self.principal.name().into();
        event.metadata.caller_event = None;
        self.check_callers(event, evidence);
        self.mark_unverified(event, &claimed);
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
        // Only a callee's event has a caller's event.
        event.metadata.caller_event = None;
        self.check_callers(event, evidence);
        self.check_target(event, is_refusal, evidence)
    }

    /// Keeps a call out of the figures of an agent that its caller may not use.
    fn check_target(
        &self,
        event: &mut AgentAuditEvent,
        is_refusal: bool,
        evidence: &mut impl Evidence,
    ) -> Result<(), Rejection> {
        let spec = &event.spec;
        let decision = &spec.decision;
        let is_unknown =
            is_refusal && decision.reason == Some(Reason::from(FailureKind::UnknownAgent));
        let is_denial = is_refusal && decision.outcome == DecisionOutcome::Denied;
        let is_invoke = spec.action.kind == ActionType::Invoke && !is_denial && !is_unknown;
        let class = spec.processing.data_class.as_deref();
        let Some(policy) = evidence.denial(&spec.action.target, is_invoke, class) else {
            return Ok(());
        };
        let chain = event.metadata.chain.as_deref();
        let is_relayed = chain.is_some() && decision.policy == "nucleus" && !spec.processing.sent;
        if is_unknown && !is_relayed {
            // The sidecar cannot tell a hidden agent from a missing one.
            let decision = &mut event.spec.decision;
            decision.outcome = DecisionOutcome::Denied;
            decision.policy = policy.as_str().into();
            decision.cause.get_or_insert_default().action = Some("list".to_owned());
        }
        if is_denial || is_unknown {
            return Ok(());
        }
        let acting = chain.and_then(|chain| self.acting_in(chain));
        if let Some(acting) = &acting {
            // The event has only the digest of a long list of groups.
            let has_groups = chain.is_some_and(|chain| chain.origin_groups_digest.is_none());
            if evidence.allows(acting, event, is_invoke && has_groups) {
                return Ok(());
            }
        } else if !is_refusal && !is_relayed && event.unverified_origin().is_none() {
            return Err(Rejection::Forbidden);
        }
        // A permit may depend on a chain that the record does not prove. If the call was made, the
        // next process has recorded it with its target.
        tracing::debug!(
            sidecar = self.id,
            event = %event.metadata.name,
            policy,
            "a sidecar's record does not prove that its call was allowed"
        );
        let action = &mut event.spec.action;
        let target = std::mem::replace(&mut action.target, UNVERIFIED_TARGET.into());
        action.operation = Some(format!("reported as a call to {target}"));
        Ok(())
    }
}
