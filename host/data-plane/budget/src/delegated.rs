//! Counts what agents spend for a user towards her limit, besides the agent's own.
//!
//! A reservation lists the user's accounts that its own account does not lead to. So an ancestor that
//! both share counts the call once, and a settlement releases exactly what was reserved, even if the
//! parents have changed meanwhile.

use kgents_ports::Reservation;
use kgents_ports::principal::Principal;
use smol_str::SmolStr;

use crate::{Account, Ledger, MESH_ACCOUNT, user_of};

impl Ledger {
    /// The account of the user for whom `principal` calls, unless she pays from that of the mesh.
    pub fn user_account_of(&self, principal: &Principal) -> Option<SmolStr> {
        let account = self.payer(principal.charged_user()?);
        (account != MESH_ACCOUNT).then_some(account)
    }

    /// Adds the user for whom `principal` calls to its reservation, if she has a limit. The usage is
    /// then listed under her name.
    pub(super) fn add_user(&self, principal: &Principal, reservation: &mut Reservation) {
        let Some(account) = principal
            .chain()
            .and_then(|_| self.user_account_of(principal))
        else {
            return;
        };
        let counted: Vec<String> = self.cost_accounts(&reservation.account).collect();
        let ancestors = self.ancestors(&account).map(SmolStr::from);
        // The lineage of a default account begins at the mesh's.
        let mesh = user_of(&account).map(|_| SmolStr::new_static(MESH_ACCOUNT));
        let accounts = [account].into_iter().chain(mesh).chain(ancestors);
        let is_uncounted = |name: &SmolStr| !counted.iter().any(|other| other == name);
        reservation.user_accounts = accounts.filter(is_uncounted).collect();
        reservation.consumer = principal.origin().entity().into();
    }

    /// Applies `change` to each of a reservation's [`Reservation::user_accounts`].
    pub(super) fn update_user_accounts(
        &mut self,
        names: &[SmolStr],
        at_ms: u64,
        change: impl Fn(&mut Account),
    ) {
        for name in names {
            if let Some(user) = user_of(name) {
                self.update_user(user, at_ms, |account, _| change(account));
            } else if let Some(account) = self.accounts.get_mut(name.as_str()) {
                account.roll(at_ms);
                change(account);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kgents_ports::principal::OriginCheck;

    use super::*;
    use crate::{Budget, Entry, PerUser, Terms, Window};

    fn budget(account: &str, tokens: u64, parent: Option<&str>) -> Budget {
        Budget {
            account: account.into(),
            tokens,
            window: Window::Day,
            terms: Terms {
                parent: parent.map(str::to_owned),
                ..Terms::default()
            },
        }
    }

    /// `ada` is in `team`, and every other user has 30 tokens.
    fn budgets() -> Vec<Budget> {
        let mut mesh = budget("mesh", 1000, None);
        mesh.terms.per_user = Some(PerUser {
            tokens: 30,
            cost_micros: None,
            warn_only: false,
        });
        vec![
            mesh,
            budget("team", 500, Some("mesh")),
            budget("ada", 50, Some("team")),
            budget("planner", 70, Some("mesh")),
        ]
    }

    fn ledger() -> Ledger {
        let mut ledger = Ledger::default();
        ledger.configure(&budgets(), 0);
        ledger
    }

    fn quote(ledger: &mut Ledger, user: &str, tokens: u64) -> Reservation {
        let parse =
            |path: &str| Principal::parse(&format!("spiffe://home/{path}"), "home").unwrap();
        let user = parse(&format!("users/{user}"));
        let planner = parse("agents/planner").acting_for(&[user], OriginCheck::IfLabelled);
        Reservation {
            tokens,
            ..ledger.quote(&planner, 0)
        }
    }

    /// The tokens spent and reserved in each account.
    fn usage<const N: usize>(ledger: &Ledger, names: [&str; N]) -> [(u64, u64); N] {
        names.map(|name| {
            let account = ledger.account(name, 0).unwrap();
            (account.spent, account.reserved)
        })
    }

    #[test]
    fn a_call_counts_for_its_agent_and_its_user_and_once_in_their_common_ancestor() {
        let mut ledger = ledger();
        for user in ["ada", "bob"] {
            let reserved = quote(&mut ledger, user, 30);
            ledger.apply(Entry::Reserve(reserved.clone()), 0).unwrap();
            ledger
                .apply(Entry::Settle { reserved, used: 20 }, 0)
                .unwrap();
        }
        assert_eq!(
            usage(&ledger, ["ada", "team", "users/bob", "planner", "mesh"]),
            [(20, 0), (20, 0), (20, 0), (40, 0), (40, 0)]
        );
    }

    #[test]
    fn both_limits_bind() {
        let mut ledger = ledger();
        let mut refusing = |user, tokens| {
            let reserve = Entry::Reserve(quote(&mut ledger, user, tokens));
            let refusal = ledger.apply(reserve, 0).err();
            refusal.map(|error| error.account().to_owned())
        };
        assert_eq!(refusing("bob", 31).as_deref(), Some("users/bob"));
        assert_eq!(refusing("ada", 50), None);
        assert_eq!(refusing("ada", 1).as_deref(), Some("ada"));
        assert_eq!(refusing("bob", 21).as_deref(), Some("planner"));
    }

    #[test]
    fn a_change_of_the_budgets_during_a_call_leaves_nothing_reserved() {
        let mut moved = budgets();
        moved[2].terms.parent = Some("planner".into());
        for changed in [budgets(), moved] {
            let mut ledger = ledger();
            let reserved = quote(&mut ledger, "ada", 30);
            ledger.apply(Entry::Reserve(reserved.clone()), 0).unwrap();
            ledger.configure(&changed, 0);
            let names = ["ada", "team", "planner", "mesh"];
            assert_eq!(usage(&ledger, names), [(0, 30); 4]);
            ledger
                .apply(Entry::Settle { reserved, used: 5 }, 0)
                .unwrap();
            assert_eq!(usage(&ledger, names), [(5, 0); 4]);
        }
    }
}
