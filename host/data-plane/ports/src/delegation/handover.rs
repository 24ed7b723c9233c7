//! Keeps one entry per call and one cap per request while calls run on a former leader and the next.
//!
//! The former leader stores all caps, with its reservations counted as spent. Each of its later
//! records has a cap's state before and after, and the leader applies the difference.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::{
    Account, AccountRecord, Amount, CallGuard, CallRecord, ChainEffects, OpenCalls, Restorer,
};

/// Raises the versions of the handed-over caps above those of rows that are written just after them.
/// A difference would count twice if it were applied to such a row.
const VERSION_LEAD: u64 = 1 << 32;

impl OpenCalls {
    /// Opens a call that another replica serves. If its task has kept the call open here, that entry
    /// stays, with the tokens of the model calls that it has counted.
    pub fn adopt(self: &Arc<Self>, record: CallRecord) -> CallGuard {
        let Some(call) = self.get(record.token) else {
            return self.restore(record);
        };
        call.set_in_flight();
        record.hop.user_token.iter().for_each(|it| call.renew(it));
        self.set_task(&call, record.task);
        let calls = Arc::clone(self);
        CallGuard { calls, call }
    }
}

/// The caps as a former leader has last reported them, by id.
#[derive(Default)]
pub struct ReportedCaps(HashMap<u64, AccountRecord>);

impl ReportedCaps {
    /// Returns the caps of each open call and the `inherited` ones that are still needed, to be stored
    /// for the next leader.
    pub fn hand_over(
        &mut self,
        calls: &OpenCalls,
        inherited: &InheritedCaps,
    ) -> Vec<Vec<AccountRecord>> {
        // Read before the calls, so that an announcement in between is not missed.
        let inherited = inherited.needed(calls);
        let calls = calls.all();
        let accounts = calls
            .iter()
            .filter_map(|it| it.current_hop().account.clone());
        let mut caps: Vec<_> = accounts
            .map(|account| account.records())
            .chain(inherited)
            .collect();
        for record in caps.iter_mut().flatten() {
            *record = *self.0.entry(record.id).or_insert(*record);
            record.version += VERSION_LEAD;
        }
        caps
    }

    /// The last reports of these caps. A cap without one has version 0 and has spent nothing.
    pub fn last(&self, records: &[AccountRecord]) -> Vec<AccountRecord> {
        let last = |mut record: AccountRecord| {
            record.spent = Amount::default();
            record.version = 0;
            self.0.get(&record.id).copied().unwrap_or(record)
        };
        records.iter().copied().map(last).collect()
    }

    /// Adds the last reports to a record's effects, which become the next report.
    pub fn report(&mut self, effects: &mut ChainEffects) {
        effects.accounts_before = self.last(&effects.accounts);
        for (record, before) in effects.accounts.iter_mut().zip(&effects.accounts_before) {
            // Concurrent calls can report out of order.
            *record = std::cmp::max_by_key(*record, *before, |it| it.version);
            self.0.insert(record.id, *record);
        }
    }
}

/// The caps that a leader has restored or has been told of.
#[derive(Default)]
pub struct InheritedCaps {
    /// By id.
    accounts: HashMap<u64, Arc<Account>>,
    /// The ids that a former leader has named to this one.
    named: HashSet<u64>,
}

impl From<Restorer<'_>> for InheritedCaps {
    fn from(restorer: Restorer<'_>) -> Self {
        Self {
            accounts: restorer.accounts,
            named: HashSet::new(),
        }
    }
}

impl InheritedCaps {
    /// The caps under which a former leader's calls may still run, each after its parents. Until that
    /// leader has announced its calls, they may need any. Each cap that it has named is needed too,
    /// because a call is announced after its intent.
    pub fn needed(&self, calls: &OpenCalls) -> Vec<Vec<AccountRecord>> {
        if !calls.is_complete() {
            return self.all();
        }
        let named = self.named.iter().filter_map(|id| self.accounts.get(id));
        named.map(|account| account.records()).collect()
    }

    /// All caps, each after its parents.
    pub fn all(&self) -> Vec<Vec<AccountRecord>> {
        let accounts = self.accounts.values();
        accounts.map(|account| account.records()).collect()
    }

    /// The innermost account of these reported caps. `None` if a killed leader took the spending
    /// of one of them with it.
    pub fn find(&mut self, reported: &[AccountRecord]) -> Option<Arc<Account>> {
        let mut account = None;
        for record in reported {
            if record.version == 0 {
                let entry = self.accounts.entry(record.id);
                entry.or_insert_with(|| Account::restore(record, account));
            }
            account = Some(Arc::clone(self.accounts.get(&record.id)?));
            self.named.insert(record.id);
        }
        account
    }

    /// Applies the effects of another replica's record, and rewrites them with this leader's totals.
    pub fn apply(&mut self, effects: &mut ChainEffects, calls: &Arc<OpenCalls>, at_ms: u64) {
        let before = std::mem::take(&mut effects.accounts_before);
        let mut restorer = Restorer::new(calls);
        if let Some(innermost) = self.find(&before) {
            for (before, after) in before.iter().zip(&effects.accounts) {
                if let Some(account) = self.accounts.get(&before.id) {
                    account.adjust(before, after);
                    restorer.accounts.insert(before.id, Arc::clone(account));
                }
            }
            effects.accounts = innermost.records();
        } else if !before.is_empty() {
            // Without its cap, the chain must not go on.
            effects.call = None;
            effects.accounts = Vec::new();
        }
        restorer.apply(effects.clone(), at_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Callee, Flags, Hop};
    use super::*;

    fn tokens(tokens: u64) -> Amount {
        Amount {
            tokens,
            ..Amount::default()
        }
    }

    fn effects(accounts: Vec<AccountRecord>) -> ChainEffects {
        ChainEffects {
            accounts,
            ..ChainEffects::default()
        }
    }

    #[test]
    fn a_cap_counts_the_spending_of_both_leaders_once() {
        let [former, next] = [(); 2].map(|()| Arc::new(OpenCalls::new().unwrap()));
        let account = Account::new(tokens(100), None);
        let hop = Hop {
            account: Some(Arc::clone(&account)),
            ..Hop::default()
        };
        let callee = Callee {
            name: "planner".into(),
            namespace: None,
            is_remote: false,
        };
        let _call = former.open(former.issue(Flags::default()), Arc::new(hop), callee, 0);
        let reserved = account.reserve(tokens(60)).unwrap();
        let mut reported = ReportedCaps::default();
        let outdated = account.records();
        let stored = reported
            .hand_over(&former, &InheritedCaps::default())
            .remove(0);
        reserved.settle(tokens(10));

        let mut restorer = Restorer::new(&next);
        // A task's row, written after the handover.
        restorer.apply(effects(account.records()), 0);
        restorer.apply(effects(stored), 0);
        let mut inherited = InheritedCaps::from(restorer);
        let shared = inherited.find(&reported.last(&outdated)).unwrap();
        shared.reserve(tokens(41)).unwrap_err();
        drop(shared.reserve(tokens(25)).unwrap());

        for records in [account.records(), outdated.clone()] {
            let mut effects = effects(records);
            reported.report(&mut effects);
            inherited.apply(&mut effects, &next, 0);
            assert_eq!(shared.used(), tokens(35));
            assert_eq!(effects.accounts, shared.records());
        }
        assert!(
            InheritedCaps::default()
                .find(&reported.last(&outdated))
                .is_none()
        );
    }

    #[test]
    fn a_cap_reaches_the_third_leader_if_the_second_stops_before_its_call_is_announced() {
        let restore = |stored: Vec<Vec<AccountRecord>>| {
            let calls = Arc::new(OpenCalls::new().unwrap());
            let mut restorer = Restorer::new(&calls);
            for accounts in stored {
                restorer.apply(effects(accounts), 0);
            }
            InheritedCaps::from(restorer)
        };
        let account = Account::new(tokens(100), None);
        account.reserve(tokens(60)).unwrap().settle(tokens(60));
        let second = OpenCalls::new().unwrap();
        let inherited = restore(vec![account.records()]);
        for is_complete in [false, true] {
            second.set_complete(is_complete);
            let mut third = restore(ReportedCaps::default().hand_over(&second, &inherited));
            let used = third.find(&account.records()).map(|cap| cap.used());
            // Once all calls are announced, a cap without one has ended.
            assert_eq!(used, (!is_complete).then(|| tokens(60)));
        }
    }
}
