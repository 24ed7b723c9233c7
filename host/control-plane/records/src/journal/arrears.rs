//! Charges the direct calls that callees have served and the caller's sidecars have not reported.

use super::Journal;
use super::effects::RecordEffects;
use super::state::JournalState;
use kgents_audit::{AgentAuditEvent, Record};
use kgents_budget::Entry;
use kgents_budget::lease::{Advance, Arrears, Cover, Credit, Renewal};
use kgents_ports::Reservation;
use kgents_ports::principal::Principal;
use kgents_types::Failure;

/// The effect of one lease report.
pub(super) struct CountedReport {
    /// The reported tokens, less their refund.
    paid: u64,
    /// The rest of the identity's advance, if a part was refunded.
    pub advance: Option<Advance>,
}

impl Journal {
    /// Counts the usage that a callee's record proves for `caller`.
    pub fn add_served(&self, caller: &Principal, tokens: u64) {
        self.state.lock().arrears_of(caller).add_served(tokens);
    }

    /// The credit of each of these identities.
    pub fn credits(&self, callers: &[Principal]) -> Vec<Credit> {
        let now_ms = self.clock.now_ms();
        let state = &*self.state.lock();
        let none = Arrears::default();
        let credit = |(caller, cover): (&Principal, Cover)| {
            let arrears = state.arrears.get(caller.entity());
            let arrears = arrears.map_or(&none, |(_, arrears)| arrears);
            arrears.credit(&state.ledger, &state.ledger.payer(caller), cover, now_ms)
        };
        let covers = state.covers(callers);
        callers.iter().zip(covers).map(credit).collect()
    }

    /// Charges the unreported usage that is due, of `only` or else of every identity. `event`
    /// builds the audit event for an identity and its tokens.
    ///
    /// # Errors
    /// `Unavailable` when the log cannot take a record. The next call charges the rest.
    pub fn charge_unreported(
        &self,
        only: Option<&Principal>,
        event: impl Fn(&Principal, u64) -> AgentAuditEvent,
    ) -> Result<(), Failure> {
        let now_ms = self.clock.now_ms();
        let state = &mut *self.state.lock();
        let behind = state.arrears.values().filter(|(caller, arrears)| {
            arrears.is_behind() && only.is_none_or(|only| only.svid() == caller.svid())
        });
        let callers: Vec<_> = behind.map(|(caller, _)| caller.clone()).collect();
        for (caller, cover) in callers.iter().zip(state.covers(&callers)) {
            let tokens = state.arrears_of(caller).due(cover, now_ms);
            if tokens == 0 || state.is_renewing(caller) {
                continue;
            }
            let quote = state.ledger.quote(caller, now_ms);
            let entry = Entry::Settle {
                reserved: quote.clone(),
                used: tokens,
            };
            let advance = state.advances.get(caller.entity());
            let mut advance = advance.cloned().unwrap_or_default();
            advance.add(Reservation { tokens, ..quote }, now_ms);
            let effects = RecordEffects {
                advance: Some(advance.clone()),
                at_ms: now_ms,
                ledger: vec![entry.clone()],
                ..RecordEffects::default()
            };
            let record = Record::outcome(event(caller, tokens), effects.raw());
            state.append(&self.log, record)?;
            state.ledger.replay(&entry, now_ms);
            state.set_advance(advance);
            state.arrears_of(caller).add_paid(tokens);
        }
        Ok(())
    }
}

impl JournalState {
    pub(super) fn arrears_of(&mut self, caller: &Principal) -> &mut Arrears {
        let entry = self.arrears.entry(caller.entity().to_owned());
        let (_, arrears) = entry.or_insert_with(|| (caller.clone(), Arrears::default()));
        arrears
    }

    pub(super) fn set_advance(&mut self, advance: Advance) {
        let consumer = advance.charged.consumer.clone();
        if advance.charged.tokens == 0 {
            self.advances.remove(&consumer);
        } else {
            self.advances.insert(consumer, advance);
        }
    }

    /// Counts a renewal's report, and adds the refund of what was charged before it arrived.
    pub(super) fn count_report(
        &mut self,
        caller: &Principal,
        renewal: &mut Renewal,
        now_ms: u64,
    ) -> CountedReport {
        let mut counted = CountedReport {
            paid: renewal.reported,
            advance: None,
        };
        if let Some(mut advance) = self.advances.get(caller.entity()).cloned()
            && let Some((tokens, refund)) = advance.refund(renewal.reported)
        {
            self.ledger.replay(&refund, now_ms);
            renewal.entries.push(refund);
            self.set_advance(advance.clone());
            counted.paid -= tokens;
            counted.advance = Some(advance);
        }
        self.arrears_of(caller).add_paid(counted.paid);
        counted
    }

    /// Reverses [`Self::count_report`], except for its ledger entry.
    pub(super) fn undo_report(
        &mut self,
        caller: &Principal,
        reported: u64,
        counted: CountedReport,
    ) {
        self.arrears_of(caller).undo_paid(counted.paid);
        if let Some(mut advance) = counted.advance {
            advance.charged.tokens += reported - counted.paid;
            self.set_advance(advance);
        }
    }

    /// Whether a renewal of one of the identity's leases may still be undone.
    fn is_renewing(&self, caller: &Principal) -> bool {
        let mut accounts = self.sidecars.values();
        accounts.any(|account| account.is_renewing && account.grant.consumer() == caller.entity())
    }

    /// Sums the leases of each of these identities.
    fn covers(&self, callers: &[Principal]) -> Vec<Cover> {
        if callers.is_empty() {
            return Vec::new();
        }
        let mut covers: foldhash::HashMap<_, _> = callers
            .iter()
            .map(|caller| (caller.entity(), (caller, Cover::default())))
            .collect();
        for grant in self.sidecars.values().map(|account| &account.grant) {
            if let Some((caller, cover)) = covers.get_mut(grant.consumer()) {
                grant.add_to(cover, &self.ledger.payer(caller));
            }
        }
        let cover = |caller: &Principal| covers.get(caller.entity()).map(|(_, cover)| *cover);
        let covers = callers.iter().map(cover);
        covers.map(Option::unwrap_or_default).collect()
    }
}
