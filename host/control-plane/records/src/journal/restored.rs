//! Brings the ledger of a restored backup up to what was spent since.
//!
//! INVARIANT: each source of later usage is a whole ledger, and an account takes the highest usage
//! among them. So sources may overlap, and a start that is repeated charges nothing twice.

use std::collections::BTreeMap;

use kgents_audit::Record;
use kgents_budget::lease::{Advance, Grant};
use kgents_budget::{Entry, Ledger};
use kgents_ports::LogPosition;
use kgents_ports::principal::{OriginCheck, Principal};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::Journal;
use super::state::JournalState;
use crate::store::LedgerCheckpoint;

/// A ledger from the time since a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaterUsage {
    ledger: Ledger,
    /// The leases, by sidecar. Without them, the next reports would charge the same usage again.
    grants: BTreeMap<String, Grant>,
    advances: BTreeMap<SmolStr, Advance>,
    /// The usage that follows the ledger, oldest first.
    pub spending: Vec<Spending>,
}

/// Usage whose accounts are not known yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spending {
    /// When it was spent, in milliseconds since the epoch.
    pub at_ms: u64,
    /// Who spent it.
    pub spender: Spender,
    /// The tokens.
    pub tokens: u64,
    /// The money, in millionths.
    pub cost_micros: u64,
}

/// The callers behind some usage.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Spender {
    /// The caller's SPIFFE ID; empty if it is anonymous.
    pub caller: String,
    /// The SPIFFE ID of the original caller, if that is another.
    pub origin: Option<String>,
    /// The id of the sidecar, if the usage is from its lease.
    pub sidecar: Option<String>,
}

impl Spender {
    /// The principal whose reservation has the accounts to charge.
    fn payer(&self, trust_domain: &str, charges_origin: bool) -> Principal {
        let principal = |svid: &str| {
            let principal = Principal::parse(svid, trust_domain)
                .unwrap_or_else(|_| Principal::anonymous(trust_domain));
            let local = principal
                .id()
                .filter(|id| id.trust_domain() == trust_domain);
            match local.and_then(|id| id.namespace()).map(str::to_owned) {
                Some(namespace) => principal.in_namespace(&namespace),
                None => principal,
            }
        };
        match self.origin.as_deref().map(principal) {
            Some(origin) if charges_origin => origin,
            Some(origin) => principal(&self.caller).acting_for(&[origin], OriginCheck::IfLabelled),
            None => principal(&self.caller),
        }
    }
}

impl LaterUsage {
    /// Applies the records that follow a checkpoint, up to the first unreadable one. The calls that
    /// they leave open are charged their reservations, as at a start.
    pub fn replay(
        checkpoint: LedgerCheckpoint,
        records: impl Iterator<Item = (LogPosition, Record)>,
    ) -> Self {
        let mut state = JournalState {
            ledger: checkpoint.ledger.with_mesh_account(),
            open: checkpoint.open.into_iter().collect(),
            sidecars: checkpoint.sidecars,
            advances: checkpoint.advances,
            ..JournalState::default()
        };
        let effects = records
            .map_while(|(position, record)| state.replay_accounts(position.index(), &record).ok());
        let last_ms = effects.map(|effects| effects.at_ms).max().unwrap_or(0);
        for (event, reservation) in std::mem::take(&mut state.open) {
            state.charge_interrupted(&event, reservation, last_ms);
        }
        let sidecars = state.sidecars.into_iter();
        Self {
            ledger: state.ledger,
            grants: sidecars.map(|(id, account)| (id, account.grant)).collect(),
            advances: state.advances,
            spending: Vec::new(),
        }
    }
}

impl Journal {
    /// Raises each account's usage to that of `later`, and continues its leases. Only the next
    /// checkpoint stores the change. `charges_origin` is the mesh's setting of that name.
    pub fn catch_up(&self, mut later: LaterUsage, trust_domain: &str, charges_origin: bool) {
        let now_ms = self.clock.now_ms();
        let state = &mut *self.state.lock();
        let mut ledger = later.ledger.with_budgets_of(&state.ledger, now_ms);
        for spending in later.spending {
            let payer = spending.spender.payer(trust_domain, charges_origin);
            let reserved = ledger.quote(&payer, spending.at_ms);
            let used = spending.tokens;
            ledger.replay(
                &Entry::spend(&reserved, spending.cost_micros),
                spending.at_ms,
            );
            ledger.replay(&Entry::Settle { reserved, used }, spending.at_ms);
            if let Some(grant) = spending
                .spender
                .sidecar
                .and_then(|id| later.grants.get_mut(&id))
            {
                grant.add_used(used);
            }
        }
        state.ledger.catch_up(ledger, now_ms);
        // The lease of a sidecar that the backup lacks is closed at its next report.
        for (id, grant) in later.grants {
            if let Some(account) = state.sidecars.get_mut(&id) {
                account.grant.catch_up(grant, &mut state.ledger, now_ms);
            }
        }
        state.advances = later.advances;
    }
}
