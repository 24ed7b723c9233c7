//! The journal's in-memory state: the ledger, open reservations and the newest record. Both
//! appends and replay update it.

use super::effects::RecordEffects;
use super::standbys::{Noted, Standbys};
use super::{DiskShares, Error, unavailable};
use crate::store::{LedgerCheckpoint, SidecarAccount};
use crate::tasks::Tasks;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, Log, Record};
use kgents_budget::lease::{Advance, Arrears};
use kgents_budget::{Entry, Ledger, ModelUsage};
use kgents_ports::LogPosition;
use kgents_ports::Reservation;
use kgents_ports::delegation::{AccountRecord, InheritedCaps, OpenCalls, Restorer};
use kgents_ports::principal::Principal;
use kgents_types::Failure;
use smol_str::SmolStr;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The applied state, which may be ahead of the last checkpoint.
#[derive(Default)]
pub(super) struct JournalState {
    pub ledger: Ledger,
    /// Reservations of calls in flight, by event id.
    pub open: foldhash::HashMap<SmolStr, Reservation>,
    /// The events of this process's calls in flight, also of those without a reservation.
    pub running: foldhash::HashSet<SmolStr>,
    pub sidecars: BTreeMap<String, SidecarAccount>,
    /// By the name of a sidecar's identity. It is not stored, and begins with this process.
    pub arrears: foldhash::HashMap<String, (Principal, Arrears)>,
    pub advances: BTreeMap<SmolStr, Advance>,
    pub standbys: Standbys,
    pub disk_shares: Arc<DiskShares>,
    /// The newest record; none while nothing was appended.
    pub last: Option<LogPosition>,
    /// The caps under which a former leader's calls may still run.
    pub caps: InheritedCaps,
    /// Set once this process has handed over. It then appends nothing.
    pub handover: Option<Vec<Vec<AccountRecord>>>,
}

impl JournalState {
    /// Appends a record, which counts against its caller's share of the disk.
    pub fn append(&mut self, log: &Log, record: Record) -> Result<LogPosition, Failure> {
        self.append_for(self.tenant(&record), log, record)
    }

    fn tenant(&self, record: &Record) -> Option<SmolStr> {
        self.disk_shares.tenant(match record {
            Record::Intent(intent) => &intent.svid,
            Record::Outcome(outcome) => &outcome.event.spec.agent.svid,
        })
    }

    pub fn append_for(
        &mut self,
        tenant: Option<SmolStr>,
        log: &Log,
        record: Record,
    ) -> Result<LogPosition, Failure> {
        self.append_with(tenant, || log.append_measured(record))
    }

    fn append_with(
        &mut self,
        tenant: Option<SmolStr>,
        append: impl FnOnce() -> Result<(LogPosition, usize), kgents_audit::Error>,
    ) -> Result<LogPosition, Failure> {
        if self.handover.is_some() {
            return Err(kgents_ports::stopping());
        }
        let (place, bytes) = append().map_err(|error| unavailable(&error))?;
        if let Some(tenant) = tenant {
            self.disk_shares.count(tenant, bytes as u64);
        }
        self.last = Some(place);
        Ok(place)
    }

    /// Appends a call's record, and notes it in the account of the standby that sent it.
    pub fn append_call(
        &mut self,
        log: &Log,
        record: Record,
        effects: &RecordEffects,
    ) -> Result<LogPosition, Failure> {
        let Some(origin) = &effects.standby else {
            let Record::Intent(intent) = &record else {
                self.running.remove(record.event());
                return self.append(log, record);
            };
            let event = intent.event.clone();
            let position = self.append(log, record)?;
            self.running.insert(event);
            return Ok(position);
        };
        let noted = noted(&record, effects);
        let position = self.append_with(self.tenant(&record), || log.append_to_batch(record))?;
        self.standbys.note(origin, noted, Some(position));
        Ok(position)
    }

    /// Returns a checkpoint. Its position is `stored` if no record was appended or replayed.
    pub fn snapshot(&self, stored: u64, calls: &OpenCalls) -> LedgerCheckpoint {
        LedgerCheckpoint {
            position: self.last.map_or(stored, |last| last.next().index()),
            ledger: self.ledger.clone(),
            open: self.open.clone().into_iter().collect(),
            sidecars: self.sidecars.clone(),
            advances: self.advances.clone(),
            standbys: self.standbys.accounts.clone(),
            handover: self.handover.clone(),
            inherited_caps: match self.handover {
                Some(_) => Vec::new(),
                None => self.caps.needed(calls),
            },
        }
    }

    /// Settles a call's reservation, if it has one, with the tokens used and the cost.
    pub fn settle(&mut self, event: &AgentAuditEvent, used: u64, at_ms: u64) -> Vec<Entry> {
        let Some(reserved) = self.open.remove(event.metadata.name.as_str()) else {
            return Vec::new();
        };
        let inference = event.spec.processing.inference.as_ref();
        let micros = inference.and_then(|call| call.cost_micros).unwrap_or(0);
        let spend = (micros > 0).then(|| Entry::spend(&reserved, micros));
        [Entry::Settle { reserved, used }]
            .into_iter()
            .chain(spend)
            .inspect(|entry| self.apply_outcome(entry, event, at_ms))
            .collect()
    }

    /// Applies a ledger entry of an outcome. The settlement of a model call also counts in the
    /// account's rows. A sidecar's record settles nothing, so it never does.
    fn apply_outcome(&mut self, entry: &Entry, event: &AgentAuditEvent, at_ms: u64) {
        self.ledger.replay(entry, at_ms);
        if let Entry::Settle { reserved, .. } = entry
            && let Some(call) = model_usage(event, &reserved.consumer)
        {
            self.ledger.count_reserved_call(reserved, &call, at_ms);
        }
    }

    /// Charges the open reservations as spent, because a restart interrupted their calls. Those of
    /// standbys go on. Returns whether it charged any.
    pub fn interrupt(&mut self, now_ms: u64) -> bool {
        let is_own = |event: &SmolStr, _: &mut _| !self.standbys.serves(event);
        let interrupted: Vec<_> = self.open.extract_if(is_own).collect();
        let has_any = !interrupted.is_empty();
        for (event, reservation) in interrupted {
            self.charge_interrupted(&event, reservation, now_ms);
        }
        has_any
    }

    pub fn charge_interrupted(&mut self, event: &str, reserved: Reservation, now_ms: u64) {
        let tokens = reserved.tokens;
        tracing::warn!(
            event,
            tokens,
            "charging the reservation of an interrupted call as spent"
        );
        let spend = Entry::spend(&reserved, reserved.cost_micros);
        self.ledger.replay(&spend, now_ms);
        let used = tokens;
        self.ledger
            .replay(&Entry::Settle { reserved, used }, now_ms);
    }

    pub fn replay(
        &mut self,
        position: u64,
        record: &Record,
        tasks: &Tasks,
        chains: &mut Restorer<'_>,
    ) -> Result<(), Error> {
        let carried = self.replay_accounts(position, record)?;
        for owner in carried.task.iter().chain(&carried.conversations) {
            tasks.remember(owner);
        }
        chains.apply(carried.chain, carried.at_ms);
        Ok(())
    }

    /// Applies a record to the ledger and the senders' accounts, and returns its other effects.
    pub fn replay_accounts(
        &mut self,
        position: u64,
        record: &Record,
    ) -> Result<RecordEffects, Error> {
        let (event, carried, is_intent) = match record {
            Record::Intent(intent) => (&intent.event, &intent.carried, true),
            Record::Outcome(outcome) => (&outcome.event.metadata.name, &outcome.carried, false),
        };
        let mut carried: RecordEffects = match carried {
            None => RecordEffects::default(),
            Some(carried) => serde_json::from_str(carried.get())
                .map_err(|source| Error::Carried { position, source })?,
        };
        // Sidecars choose their event ids, so their records must not close local reservations.
        let closes_reservation = !is_intent && carried.sidecar.is_none();
        let reserved = closes_reservation
            .then(|| self.open.remove(event.as_str()))
            .flatten();
        if let Some(origin) = &carried.standby {
            self.standbys.note(origin, noted(record, &carried), None);
        }
        // A standby's late outcome settles nothing, since its reservation had been charged.
        if let Some(reserved) = &reserved
            && carried.standby.is_some()
            && carried.ledger.is_empty()
        {
            self.charge_interrupted(event, reserved.clone(), carried.at_ms);
        }
        if let Some(change) = carried.sidecar.take() {
            let account = self.sidecars.entry(change.id).or_default();
            if let Some(shipped) = change.shipped {
                account.shipped = shipped;
                account.fingerprint = change.fingerprint;
            }
            if let Some(grant) = change.grant {
                account.grant = grant;
            }
            for entry in &change.ledger {
                self.ledger.replay(entry, carried.at_ms);
            }
        }
        if let Some(advance) = carried.advance.take() {
            self.set_advance(advance);
        }
        for entry in std::mem::take(&mut carried.ledger) {
            match entry {
                Entry::Reserve(reservation) => {
                    self.open.insert(event.clone(), reservation.clone());
                    let entry = Entry::Reserve(reservation);
                    self.ledger.replay(&entry, carried.at_ms);
                }
                Entry::Settle {
                    reserved: mut settled,
                    used,
                } => {
                    // The intent may have been lost while the outcome survived. Release only the
                    // amount that was actually reserved.
                    (settled.tokens, settled.cost_micros) = reserved
                        .as_ref()
                        .map_or((0, 0), |reserved| (reserved.tokens, reserved.cost_micros));
                    let entry = Entry::Settle {
                        reserved: settled,
                        used,
                    };
                    match record {
                        Record::Outcome(outcome) => {
                            self.apply_outcome(&entry, &outcome.event, carried.at_ms);
                        }
                        Record::Intent(_) => self.ledger.replay(&entry, carried.at_ms),
                    }
                }
                entry => self.ledger.replay(&entry, carried.at_ms),
            }
        }
        Ok(carried)
    }
}

fn noted(record: &Record, effects: &RecordEffects) -> Noted {
    Noted {
        event: record.event().to_owned(),
        is_intent: matches!(record, Record::Intent(_)),
        at_ms: effects.at_ms,
    }
}

/// The usage of a model call; `None` for other events, and if no provider was called.
fn model_usage(event: &AgentAuditEvent, caller: &str) -> Option<ModelUsage> {
    let call = event.spec.processing.inference.as_ref()?;
    let provider = call.provider.clone()?;
    let input = call.input_tokens.unwrap_or(0);
    let cached = call.cached_input_tokens.unwrap_or(0).min(input);
    let output = call.output_tokens.unwrap_or(0);
    Some(ModelUsage {
        caller: caller.to_owned(),
        model: call.model.clone(),
        provider,
        calls: 1,
        failed_calls: u64::from(event.spec.decision.outcome != DecisionOutcome::Allowed),
        input_tokens: input - cached,
        cached_input_tokens: cached,
        output_tokens: output,
        estimated_tokens: if call.estimated {
            input.saturating_add(output)
        } else {
            0
        },
        cost_micros: call.cost_micros.unwrap_or(0),
        streams: u64::from(call.first_token_ms.is_some()),
        first_token_ms_sum: call.first_token_ms.unwrap_or(0),
    })
}
