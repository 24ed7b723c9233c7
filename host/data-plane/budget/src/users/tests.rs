use kgents_ports::Reservation;

use super::*;
use crate::{Budget, Entry, ModelUsage, Window};

const DAY_MS: u64 = 86_400_000;

fn budget(account: &str, tokens: u64, terms: Terms) -> Budget {
    Budget {
        account: account.into(),
        tokens,
        window: Window::Day,
        terms,
    }
}

/// The mesh's budget of 1,000 tokens, with this default and a default cost of 50.
fn mesh(per_user: Option<u64>) -> Budget {
    let mut mesh = budget(MESH_ACCOUNT, 1000, Terms::default());
    mesh.terms.per_user = per_user.map(|tokens| PerUser {
        tokens,
        cost_micros: Some(50),
        warn_only: false,
    });
    mesh
}

fn ledger(budgets: &[Budget]) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.configure(budgets, 0);
    ledger
}

fn caller(path: &str) -> Principal {
    Principal::parse(&format!("spiffe://local/{path}"), "local").unwrap()
}

fn reserve(ledger: &mut Ledger, user: &str, tokens: u64, at_ms: u64) -> Result<Reservation, Error> {
    let quote = ledger.quote(&caller(&format!("users/{user}")), at_ms);
    let reserved = Reservation { tokens, ..quote };
    ledger.apply(Entry::Reserve(reserved.clone()), at_ms)?;
    Ok(reserved)
}

fn spend(ledger: &mut Ledger, user: &str, used: u64) {
    let reserved = reserve(ledger, user, 1, 0).unwrap();
    ledger.apply(Entry::Settle { reserved, used }, 0).unwrap();
}

fn free(ledger: &Ledger, user: &str, now_ms: u64) -> (u64, Option<u64>) {
    let account = ledger.payer(&caller(&format!("users/{user}")));
    let available = ledger.available(&account, now_ms);
    (available.tokens, available.cost_micros)
}

#[test]
fn each_user_has_the_default_within_the_limit_of_the_mesh() {
    let mut ledger = ledger(&[mesh(Some(600))]);
    spend(&mut ledger, "ada", 550);
    let account = "users/ada".into();
    let micros = 20;
    ledger
        .apply(
            Entry::Spend {
                account,
                micros,
                user_accounts: Vec::new(),
            },
            0,
        )
        .unwrap();
    assert_eq!(free(&ledger, "ada", 0), (50, Some(30)));
    assert_eq!(free(&ledger, "bob", 0), (450, Some(50)));
    let refusals = [("ada", 51), ("bob", 451)].map(|(user, tokens)| {
        reserve(&mut ledger, user, tokens, 0)
            .unwrap_err()
            .to_string()
    });
    assert!(refusals[0].starts_with("`users/ada` has 50 tokens"));
    assert!(refusals[1].starts_with("`mesh` has 450 tokens"));
}

#[test]
fn only_users_without_an_account_of_their_own_get_the_default() {
    let mut named = Terms::default();
    let mut tenants = Terms::default();
    named.user = Some("kim_40example.com".into());
    tenants.owner = Some("doe".into());
    let ledger = ledger(&[
        mesh(Some(100)),
        budget("ada", 5, Terms::default()),
        budget("lead", 5, named),
        budget("john.doe", 5, tenants),
    ]);
    for (principal, account) in [
        (caller("users/ada"), "ada"),
        (caller("users/kim_40example.com"), "lead"),
        (caller("users/Kim_40Example.com"), "lead"),
        (caller("users/Jo_40example.com"), "users/jo_40example.com"),
        (caller("agents/kim_40example.com"), "mesh"),
        (caller("users/john.doe"), "users/john.doe"),
        (caller("users/mesh"), "users/mesh"),
        (caller("users/bob").with_api_key("second"), "users/bob"),
        (Principal::anonymous("local"), "users/anonymous"),
        (caller("agents/planner"), "mesh"),
    ] {
        assert_eq!(ledger.payer(&principal), account);
    }
}

#[test]
fn a_new_changed_or_removed_default_applies_to_users_who_have_called() {
    let mut ledger = ledger(&[mesh(None)]);
    spend(&mut ledger, "ada", 60);
    for (default, expected) in [
        (Some(100), (100, Some(50))),
        (Some(300), (290, Some(50))),
        (None, (920, None)),
        (Some(100), (80, Some(50))),
    ] {
        ledger.configure(&[mesh(default)], 0);
        assert_eq!(free(&ledger, "ada", 0), expected, "{default:?}");
        spend(&mut ledger, "ada", 10);
    }
    assert_eq!(ledger.default_users(0), [("ada", 0.3)]);
    ledger.configure(&[mesh(Some(100)), budget("ada", 5, Terms::default())], 0);
    assert!(ledger.default_users(0).is_empty());
}

#[test]
fn an_agent_with_a_users_name_does_not_spend_her_default() {
    let mut ledger = ledger(&[mesh(Some(100))]);
    spend(&mut ledger, "planner", 10);
    let reserved = ledger.quote(&caller("agents/planner"), 0);
    ledger
        .apply(Entry::Settle { reserved, used: 60 }, 0)
        .unwrap();
    let call = ModelUsage {
        caller: "planner".into(),
        calls: 1,
        cost_micros: 7,
        ..ModelUsage::default()
    };
    ledger.count_model_call(MESH_ACCOUNT, &call, 0);
    assert_eq!(free(&ledger, "planner", 0), (90, Some(50)));
    let account = ledger.account("users/planner", 0).unwrap();
    assert!(account.models.as_slice().is_empty());
}

#[test]
fn a_new_window_resets_a_users_usage_and_keeps_her_reservations() {
    let mut ledger = ledger(&[mesh(Some(100))]);
    spend(&mut ledger, "ada", 60);
    spend(&mut ledger, "bob", 100);
    let reserved = reserve(&mut ledger, "ada", 30, 0).unwrap();
    assert!(reserve(&mut ledger, "ada", 11, 0).is_err());
    assert_eq!(free(&ledger, "ada", DAY_MS).0, 70);
    assert!(ledger.default_users(DAY_MS).is_empty());
    let settle = Entry::Settle { reserved, used: 5 };
    ledger.apply(settle, DAY_MS).unwrap();
    assert_eq!(ledger.default_users(DAY_MS), [("ada", 0.05)]);
    assert_eq!(free(&ledger, "bob", DAY_MS).0, 100);
}

#[test]
fn a_default_that_only_warns_refuses_nothing_and_one_in_a_warning_budget_binds() {
    for (mesh_warns, default_warns, expected) in [(true, false, 100), (false, true, 1000)] {
        let mut mesh = mesh(Some(100));
        mesh.terms.warn_only = mesh_warns;
        mesh.terms.per_user.as_mut().unwrap().warn_only = default_warns;
        let mut ledger = ledger(&[mesh]);
        assert!(reserve(&mut ledger, "ada", expected + 1, 0).is_err());
        reserve(&mut ledger, "ada", expected, 0).unwrap();
    }
}

#[test]
fn users_beyond_the_bound_are_refused_until_the_next_window() {
    let mut ledger = ledger(&[mesh(Some(100))]);
    for number in 0..USERS_MAX {
        reserve(&mut ledger, &format!("u{number}"), 0, 0).unwrap();
    }
    let refused = reserve(&mut ledger, "ada", 1, 0).unwrap_err();
    assert_eq!(refused.code(), "too-many-users");
    assert_eq!(ledger.default_users(0).len(), USERS_MAX);
    reserve(&mut ledger, "u0", 1, 0).unwrap();
    reserve(&mut ledger, "ada", 1, DAY_MS).unwrap();
    assert_eq!(ledger.default_users(DAY_MS).len(), 2);
}

#[test]
fn nothing_can_be_allocated_to_a_default_account() {
    let account = "users/ada".into();
    let tokens = 1;
    let refused = ledger(&[mesh(Some(100))]).apply(Entry::Allocate { account, tokens }, 0);
    assert_eq!(refused.unwrap_err().code(), "no-account");
}
