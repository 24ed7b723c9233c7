//! Seeded simulations of sidecars that share one budget.

use kgents_exchange::principal::Principal;

use super::{Answer, Grant, LeaseLimits, Report, Wallet};
use crate::{Budget, Ledger, MESH_ACCOUNT, Window};

const SIDECARS: usize = 30;
const TOKENS: u64 = 2_000_000;
const STEP_MS: u64 = 10;
/// A sidecar stops spending after this long without the ledger, which then writes the lease off.
const AGE_MS_MAX: u64 = 5_000;

#[derive(Default)]
struct Sidecar {
    wallet: Wallet,
    /// Reservations of calls in flight.
    calls: Vec<u64>,
    answered_ms: u64,
    cut_off_until_ms: u64,
    /// A report that is stuck in the network.
    delayed: Option<Report>,
}

fn agent() -> Principal {
    Principal::parse("spiffe://local/agents/agent", "local").unwrap()
}

fn limits(holders: usize) -> LeaseLimits {
    LeaseLimits {
        holders,
        claim_tokens_max: 10_000,
    }
}

fn ledger(tokens: u64) -> Ledger {
    let mut ledger = Ledger::default();
    let account = MESH_ACCOUNT.to_owned();
    ledger.configure(
        &[Budget {
            terms: Default::default(),
            account,
            tokens,
            window: Window::Total,
        }],
        0,
    );
    ledger
}

/// Returns the tokens that agents really used.
fn simulate(seed: u64, has_faults: bool) -> u64 {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut ledger = ledger(TOKENS);
    let started = |random: &mut fastrand::Rng| Sidecar {
        wallet: Wallet::new(random.u64(..)),
        ..Sidecar::default()
    };
    let mut sidecars: Vec<_> = (0..SIDECARS).map(|_| started(&mut random)).collect();
    let mut grants = vec![(Grant::default(), 0); SIDECARS];
    let (mut spent, mut is_down) = (0, false);
    for now_ms in (0..40_000).map(|step| step * STEP_MS) {
        if now_ms % 1000 == 0 {
            is_down = has_faults && random.u8(..5) == 0;
        }
        // A few sidecars make most calls.
        let index = random.usize(..SIDECARS).min(random.usize(..SIDECARS));
        let (sidecar, (grant, seen_ms)) = (&mut sidecars[index], &mut grants[index]);
        if has_faults && random.u32(..2000) == 0 {
            // Calls in flight may use all that they reserved.
            spent += sidecar.calls.iter().sum::<u64>();
            *sidecar = started(&mut random);
        } else if has_faults && random.u32(..1000) == 0 {
            sidecar.cut_off_until_ms = now_ms + random.u64(..3 * AGE_MS_MAX);
        }
        if now_ms - *seen_ms > AGE_MS_MAX && has_faults {
            grant.forfeit(&mut ledger, now_ms);
        }
        let tokens = random.u64(50..400);
        let is_fresh = now_ms - sidecar.answered_ms < AGE_MS_MAX;
        let is_reserved = is_fresh && sidecar.wallet.reserve(tokens);
        sidecar.calls.extend(is_reserved.then_some(tokens));
        while !sidecar.calls.is_empty() && random.u8(..3) > 0 {
            let reserved = sidecar.calls.swap_remove(0);
            let used = random.u64(..=reserved);
            sidecar.wallet.settle(reserved, used, now_ms);
            spent += used;
        }
        if !is_reserved || sidecar.wallet.is_due(now_ms) || now_ms - sidecar.answered_ms > 1000 {
            let report = sidecar.wallet.report(now_ms);
            if is_down || now_ms < sidecar.cut_off_until_ms {
                sidecar.delayed = Some(report);
                continue;
            }
            let (answer, _) = grant.renew(&mut ledger, &agent(), report, limits(SIDECARS), now_ms);
            *seen_ms = now_ms;
            if let Some(late) = sidecar
                .delayed
                .take()
                .filter(|late| late.lease == report.lease)
            {
                grant.renew(&mut ledger, &agent(), late, limits(SIDECARS), now_ms);
            }
            // One answer in ten is lost.
            if !has_faults || random.u8(..10) > 0 {
                sidecar.wallet.answered(&report, answer);
                sidecar.answered_ms = now_ms;
            }
        }
        assert!(spent <= TOKENS, "seed {seed}: {spent} tokens spent");
        let held: u64 = grants.iter().map(|(grant, _)| grant.held()).sum();
        let account = ledger.account(MESH_ACCOUNT, now_ms).unwrap();
        assert_eq!(
            (account.reserved, account.allocated()),
            (held, TOKENS),
            "seed {seed}"
        );
    }
    spent
}

#[test]
fn thirty_sidecars_never_exceed_the_budget_despite_crashes_and_outages() {
    for seed in 0..50 {
        let spent = simulate(seed, true);
        assert!(
            spent > TOKENS / 10,
            "seed {seed}: only {spent} tokens spent"
        );
    }
}

#[test]
fn without_faults_nearly_all_of_the_budget_can_be_spent() {
    let spent = simulate(1, false);
    assert!(spent > TOKENS / 100 * 99, "only {spent} tokens spent");
}

#[test]
fn a_cut_budget_recalls_the_lease() {
    let (mut ledger, mut grant, mut wallet) = (ledger(TOKENS), Grant::default(), Wallet::new(1));
    let mut renew = |ledger: &mut Ledger, wallet: &mut Wallet| {
        let report = wallet.report(0);
        let (answer, _) = grant.renew(ledger, &agent(), report, limits(1), 0);
        wallet.answered(&report, answer);
        answer
    };
    renew(&mut ledger, &mut wallet);
    assert!(wallet.available() > 100);
    let account = MESH_ACCOUNT.to_owned();
    ledger.configure(
        &[Budget {
            terms: Default::default(),
            account,
            tokens: 100,
            window: Window::Total,
        }],
        0,
    );
    assert!(matches!(
        renew(&mut ledger, &mut wallet),
        Answer::Open { keep: 0, .. }
    ));
    renew(&mut ledger, &mut wallet);
    assert_eq!(wallet.available(), 50);
}

#[test]
fn a_report_is_charged_no_more_than_its_calls_may_claim() {
    let (mut ledger, mut grant) = (ledger(25_000), Grant::default());
    for (used, calls, spent, claimed) in [
        (30_000, 3, 30_000, None),
        (30_000, 3, 30_000, None),
        (2_030_000, 4, 40_000, Some(2_000_000)),
    ] {
        let report = Report {
            used,
            calls,
            ..Report::default()
        };
        let (_, renewal) = grant.renew(&mut ledger, &agent(), report, limits(1), 0);
        let account = ledger.account(MESH_ACCOUNT, 0).unwrap();
        assert_eq!((account.spent, renewal.claimed_tokens), (spent, claimed));
    }
}
