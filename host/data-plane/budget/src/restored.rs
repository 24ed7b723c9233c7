//! Merges the usage of a later ledger into one that was restored from a backup.

use crate::users::Usage;
use crate::{Budget, Ledger, MESH_ACCOUNT};

impl Ledger {
    /// The same ledger under the configuration of `other`.
    #[must_use]
    pub fn with_budgets_of(self, other: &Self, now_ms: u64) -> Self {
        let budgets = other.accounts.iter().filter_map(|(name, account)| {
            Some(Budget {
                account: name.clone(),
                tokens: account.granted?,
                window: account.window,
                terms: account.terms.clone(),
            })
        });
        let mut ledger = self.with_shares(other.shares.clone());
        ledger.configure(&budgets.collect::<Vec<_>>(), now_ms);
        ledger.payers.clone_from(&other.payers);
        ledger
    }

    /// The same ledger, in which the mesh's account counts the others. A checkpoint from before a mesh's
    /// first call has no budgets.
    #[must_use]
    pub fn with_mesh_account(mut self) -> Self {
        if self.accounts.is_empty() {
            self.entry(MESH_ACCOUNT, 0).grant(Some(0));
        }
        self
    }

    /// Raises the usage and the allocations of each account to those in `later`, which must have the
    /// same configuration. Reservations stay as they are. Repeating it changes nothing.
    pub fn catch_up(&mut self, later: Self, now_ms: u64) {
        for (name, mut other) in later.accounts {
            other.roll(now_ms);
            let account = self.accounts.entry(name).or_insert_with(|| {
                let mut account = other.part(Usage::default());
                account.terms.owner.clone_from(&other.terms.owner);
                account
            });
            account.roll(now_ms);
            account.catch_up(other);
        }
        self.recount();
        self.accounts.retain(|_, account| !account.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Entry, Terms, Window};

    const DAY_MS: u64 = 86_400_000;

    fn ledger() -> Ledger {
        let budget = |account: &str, window| Budget {
            account: account.into(),
            tokens: 1000,
            window,
            terms: Terms::default(),
        };
        let mut ledger = Ledger::default();
        ledger.configure(
            &[budget("mesh", Window::Day), budget("ada", Window::Total)],
            0,
        );
        ledger
    }

    fn charge(ledger: &mut Ledger, account: &str, tokens: u64, at_ms: u64) {
        let entry = Entry::Charge {
            account: account.into(),
            consumer: account.into(),
            tokens,
        };
        ledger.apply(entry, at_ms).unwrap();
    }

    #[test]
    fn later_usage_counts_once_and_only_in_its_own_window() {
        let mut restored = ledger();
        charge(&mut restored, "ada", 10, 0);
        let mut later = restored.clone();
        charge(&mut later, "ada", 200, 0);
        charge(&mut later, "ada", 30, DAY_MS);
        let account = "bob".to_owned();
        let tokens = 500;
        later
            .apply(Entry::Allocate { account, tokens }, DAY_MS)
            .unwrap();
        charge(&mut later, "bob", 400, DAY_MS);
        // An older ledger takes nothing away.
        for source in [later.clone(), later, ledger()] {
            let source = source.with_budgets_of(&restored, DAY_MS);
            restored.catch_up(source, DAY_MS);
            let free =
                ["mesh", "ada", "bob"].map(|name| restored.account(name, DAY_MS).unwrap().free());
            assert_eq!(free, [470, 760, 100]);
        }
    }
}
