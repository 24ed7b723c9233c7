//! Chooses the paying account. In Kubernetes, each tenant namespace pays from a share of its own.
//!
//! A share is not a child of the mesh's account, so a tenant's tokens count against no other
//! tenant. Its money counts there unless the share has a cost limit of its own. All other accounts of
//! the tenant are descendants of its share.

use std::collections::BTreeMap;

use kgents_ports::Reservation;
use kgents_ports::principal::Principal;
use smol_str::SmolStr;

use crate::{Budget, Ledger, MESH_ACCOUNT, Terms, Window, user_of};

/// The share of a namespace is the account `namespace.NAMESPACE`.
pub const SHARE_NAME: &str = "namespace";
/// A share may use this fraction of the mesh's cost limit, so that no one tenant stops all others.
const COST_DIVISOR: u64 = 2;

/// The limits of one namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// Tokens in each window.
    pub tokens: u64,
    /// The window; that of the mesh's account if absent.
    pub window: Option<Window>,
    /// Money in each window, in millionths. Without it, the share pays from the cost limit of the
    /// mesh's account, up to half of that.
    pub cost_micros: Option<u64>,
}

/// The shares of all namespaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shares {
    /// The mesh's own namespace, which is not a tenant.
    pub operator: String,
    /// The share of a namespace that `by_namespace` does not list.
    pub default: Share,
    /// The shares of particular namespaces.
    pub by_namespace: BTreeMap<String, Share>,
}

pub(crate) fn share_account(namespace: &str) -> String {
    format!("{SHARE_NAME}.{namespace}")
}

impl Ledger {
    /// The same ledger with these shares. Call [`Self::configure`] next.
    #[must_use]
    pub fn with_shares(self, shares: Option<Shares>) -> Self {
        Self { shares, ..self }
    }

    /// The tenant namespace that owns an account; `None` for the operator's and unknown ones.
    pub fn owner(&self, account: &str) -> Option<&str> {
        self.accounts.get(account)?.terms.owner.as_deref()
    }

    /// Returns the paying account: the one named after the caller, if the caller's tenant owns it,
    /// else a user's default account, else the namespace's share, else the mesh's.
    pub fn payer(&self, principal: &Principal) -> SmolStr {
        let tenant = self.tenant(principal);
        if let Some(account) = self.user_payer(principal).filter(|_| tenant.is_none()) {
            return account;
        }
        let named = self.accounts.get(principal.entity());
        if named
            .is_some_and(|account| account.is_funded() && account.terms.owner.as_deref() == tenant)
        {
            return principal.entity().into();
        }
        tenant.map_or(SmolStr::new_static(MESH_ACCOUNT), |tenant| {
            share_account(tenant).into()
        })
    }

    /// An empty reservation on the account that pays for a caller. Opens the caller's share, or
    /// her default account, so that it is listed even if the call is refused.
    pub fn quote(&mut self, principal: &Principal, now_ms: u64) -> Reservation {
        let namespace = self.tenant(principal).map(str::to_owned);
        if let Some(namespace) = &namespace {
            self.open_share(namespace, now_ms);
        }
        let account = self.payer(principal);
        if let Some(user) = user_of(&account) {
            self.update_user(user, now_ms, |_, _| {});
        }
        let mut reservation = Reservation {
            account,
            consumer: principal.entity().into(),
            namespace,
            ..Reservation::default()
        };
        self.add_user(principal, &mut reservation);
        reservation
    }

    /// Creates a tenant namespace's share if it does not exist. This needs no audit record, since
    /// it follows from the configuration.
    pub fn open_share(&mut self, namespace: &str, now_ms: u64) {
        let Some(shares) = self.shares.as_ref().filter(|all| all.operator != namespace) else {
            return;
        };
        let account = share_account(namespace);
        let known = self.accounts.get(&account);
        if known.is_some_and(|account| account.is_granted() && account.terms.owner.is_some()) {
            return;
        }
        let share = shares.by_namespace.get(namespace);
        let share = share.unwrap_or(&shares.default);
        let mesh = self.accounts.get(MESH_ACCOUNT);
        let binding = mesh.filter(|mesh| !mesh.terms.warn_only);
        let mesh_cost = binding.and_then(|mesh| mesh.terms.cost_micros);
        let budget = Budget {
            account,
            tokens: share.tokens,
            window: share
                .window
                .or(mesh.map(|mesh| mesh.window))
                .unwrap_or_default(),
            terms: Terms {
                owner: Some(namespace.to_owned()),
                time_zone: mesh.and_then(|mesh| mesh.terms.time_zone.clone()),
                is_separate: share.cost_micros.is_some(),
                cost_micros: share
                    .cost_micros
                    .or(mesh_cost.map(|micros| micros / COST_DIVISOR)),
                ..Terms::default()
            },
        };
        self.grant(&budget, now_ms);
    }

    fn tenant<'a>(&self, principal: &'a Principal) -> Option<&'a str> {
        let shares = self.shares.as_ref()?;
        principal
            .namespace()
            .filter(|name| *name != shares.operator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Entry;

    fn budget(account: &str, tokens: u64, owner: Option<&str>, parent: Option<&str>) -> Budget {
        Budget {
            account: account.into(),
            tokens,
            window: Window::Day,
            terms: Terms {
                owner: owner.map(Into::into),
                parent: parent.map(Into::into),
                ..Terms::default()
            },
        }
    }

    fn mesh() -> Budget {
        let mut mesh = budget(MESH_ACCOUNT, 1000, None, None);
        mesh.terms.cost_micros = Some(70);
        mesh
    }

    fn ledger(budgets: &[Budget]) -> Ledger {
        let share = |tokens| Share {
            tokens,
            window: None,
            cost_micros: None,
        };
        let mut ledger = Ledger::default().with_shares(Some(Shares {
            operator: "kgents".into(),
            default: share(100),
            by_namespace: [("large".to_owned(), share(5000))].into(),
        }));
        ledger.configure(&[&[mesh()], budgets].concat(), 0);
        ledger
    }

    fn caller(path: &str) -> Principal {
        Principal::parse(&format!("spiffe://local/{path}"), "local").unwrap()
    }

    fn pod(name: &str, namespace: &str) -> Principal {
        caller(&format!("agents/{name}.{namespace}")).in_namespace(namespace)
    }

    fn available(ledger: &mut Ledger, principal: &Principal) -> (u64, Option<u64>) {
        let account = ledger.quote(principal, 0).account;
        let available = ledger.available(&account, 0);
        (available.tokens, available.cost_micros)
    }

    fn allocate(ledger: &mut Ledger, account: &str, tokens: u64) {
        let account = account.to_owned();
        let entry = Entry::Allocate { account, tokens };
        ledger.apply(entry, 0).unwrap();
    }

    #[test]
    fn a_namespace_that_overdraws_its_share_leaves_all_others_whole() {
        let mut ledger = ledger(&[]);
        let reserved = ledger.quote(&pod("x", "a"), 0);
        let used = 9000;
        ledger.apply(Entry::Settle { reserved, used }, 0).unwrap();
        for (principal, tokens, cost) in [
            (pod("y", "a"), 0, 35),
            (caller("reflexes/a--watch").in_namespace("a"), 0, 35),
            (pod("x", "b"), 100, 35),
            (pod("x", "large"), 5000, 35),
            (pod("x", "kgents"), 1000, 70),
            (caller("users/x.a"), 1000, 70),
            (caller("users/namespace.a"), 1000, 70),
        ] {
            assert_eq!(
                available(&mut ledger, &principal),
                (tokens, Some(cost)),
                "{principal:?}"
            );
        }
    }

    #[test]
    fn tenants_share_the_cost_limit_of_the_mesh_unless_they_have_their_own() {
        let mut ledger = ledger(&[budget("x.b", 50, Some("b"), None)]);
        let shares = ledger.shares.as_mut().unwrap();
        shares.by_namespace.get_mut("large").unwrap().cost_micros = Some(500);
        ledger.configure(&[mesh(), budget("x.b", 50, Some("b"), None)], 0);
        // What a namespace spends, and the money that it, another and the mesh have then.
        for (namespace, micros, expected) in [
            ("large", 400, [100, 35, 70]),
            ("a", 35, [0, 35, 35]),
            ("b", 30, [5, 5, 5]),
        ] {
            let reserved = ledger.quote(&pod("x", namespace), 0);
            ledger.apply(Entry::spend(&reserved, micros), 0).unwrap();
            let left =
                [namespace, "c", "kgents"].map(|name| available(&mut ledger, &pod("x", name)).1);
            assert_eq!(left, expected.map(Some), "{namespace}");
        }
    }

    #[test]
    fn no_budget_of_a_tenant_leaves_its_share() {
        let own = |name: &str, parent: Option<&str>| budget(name, 900, Some("a"), parent);
        let mut silent = own("x.a", None);
        silent.terms.warn_only = true;
        let link = |n: u32| own(&format!("{n}.a"), Some(&format!("{}.a", n + 1)));
        let deep = (0..20).map(link).chain([own("x.a", Some("0.a"))]);
        for budgets in [
            vec![silent],
            vec![own("x.a", Some(MESH_ACCOUNT))],
            vec![own("x.a", Some("y.a")), own("y.a", Some("x.a"))],
            deep.collect(),
        ] {
            let mut ledger = ledger(&budgets);
            assert_eq!(available(&mut ledger, &pod("x", "a")).0, 100);
            let reserved = ledger.quote(&pod("x", "a"), 0);
            let used = 7;
            ledger.apply(Entry::Settle { reserved, used }, 0).unwrap();
            let spent = ["x.a", "namespace.a", MESH_ACCOUNT]
                .map(|name| ledger.account(name, 0).unwrap().spent);
            assert_eq!(spent, [7, 7, 0], "{budgets:?}");
        }
    }

    #[test]
    fn deleting_a_budget_does_not_hide_a_call_from_the_share() {
        let mut ledger = ledger(&[budget("x.a", 50, Some("a"), None)]);
        let reserved = ledger.quote(&pod("x", "a"), 0);
        let used = 30;
        ledger.configure(&[mesh()], 0);
        ledger.apply(Entry::Settle { reserved, used }, 0).unwrap();
        assert_eq!(available(&mut ledger, &pod("x", "a")).0, 70);
    }

    #[test]
    fn a_tenant_cannot_take_over_an_account_by_its_name() {
        let mut ledger = ledger(&[]);
        allocate(&mut ledger, "john.doe", 500);
        ledger.configure(&[mesh(), budget("john.doe", 1, Some("doe"), None)], 0);
        assert_eq!(ledger.owner("john.doe"), None);
        assert_eq!(ledger.payer(&pod("john", "doe")), "namespace.doe");
        assert_eq!(available(&mut ledger, &caller("users/john.doe")).0, 500);
    }

    #[test]
    fn an_allocation_to_a_tenants_account_raises_its_share() {
        let mut ledger = ledger(&[budget("x.a", 50, Some("a"), None)]);
        allocate(&mut ledger, "x.a", 300);
        assert_eq!(available(&mut ledger, &pod("x", "a")).0, 350);
        // The account keeps its owner after its budget is deleted.
        ledger.configure(&[mesh()], 0);
        assert_eq!(ledger.owner("x.a"), Some("a"));
        assert_eq!(available(&mut ledger, &pod("x", "a")).0, 300);
    }
}
