//! Seeded simulations of sidecars that share one budget.

use kgents_ports::principal::Principal;

use super::{Answer, Balance, Grant, LeaseLimits, Report, Wallet};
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
    /// The last balance of the previous process, until the ledger has it.
    previous: Option<Balance>,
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

/// The tokens that are spent and reserved.
fn balance(ledger: &Ledger) -> [u64; 2] {
    let account = ledger.account(MESH_ACCOUNT, 0).unwrap();
    [account.spent, account.reserved]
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
    let mut spent = 0;
    let mut is_down = false;
    for now_ms in (0..40_000).map(|step| step * STEP_MS) {
        if now_ms % 1000 == 0 {
            is_down = has_faults && random.u8(..5) == 0;
        }
        // A few sidecars make most calls.
        let index = random.usize(..SIDECARS).min(random.usize(..SIDECARS));
        let sidecar = &mut sidecars[index];
        let (grant, seen_ms) = &mut grants[index];
        if has_faults && random.u32(..2000) == 0 {
            // Calls in flight may use all that they reserved.
            spent += sidecar.calls.iter().sum::<u64>();
            let logged = sidecar.previous.unwrap_or(sidecar.wallet.balance());
            let has_folder = random.u8(..4) > 0;
            *sidecar = started(&mut random);
            sidecar.previous = has_folder.then_some(logged);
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
            let report = match sidecar.previous {
                Some(balance) => balance.final_report(),
                None => sidecar.wallet.report(now_ms),
            };
            if is_down || now_ms < sidecar.cut_off_until_ms {
                sidecar.delayed = Some(report);
                continue;
            }
            let before = (grant.clone(), balance(&ledger));
            let (answer, renewal) =
                grant.renew(&mut ledger, &agent(), report, limits(SIDECARS), now_ms);
            // One record in ten is lost to a full disk.
            if has_faults && random.u8(..10) == 0 {
                renewal.undo(&mut ledger, now_ms);
                *grant = before.0;
                assert_eq!(balance(&ledger), before.1, "seed {seed}");
                continue;
            }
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
                sidecar.previous = None;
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
        let forfeited: u64 = grants.iter().map(|(grant, _)| grant.forfeited()).sum();
        assert!(
            account.spent <= spent + forfeited,
            "seed {seed}: overcharged"
        );
        assert!(
            spent <= account.spent + held,
            "seed {seed}: spent tokens were refunded"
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
    let mut ledger = ledger(TOKENS);
    let mut grant = Grant::default();
    let mut wallet = Wallet::new(1);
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
    let mut ledger = ledger(25_000);
    let mut grant = Grant::default();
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

/// A sidecar that holds a lease of 50,000 tokens.
#[derive(Default)]
struct Holder {
    grant: Grant,
    wallet: Wallet,
}

impl Holder {
    fn start(ledger: &mut Ledger) -> Self {
        let mut holder = Self {
            wallet: Wallet::new(1),
            ..Self::default()
        };
        holder.wallet.set_allowance(Some(50_000));
        holder.renew(ledger, 0);
        holder
    }

    fn spend(&mut self, tokens: u64) {
        assert!(self.wallet.reserve(100));
        self.wallet.settle(100, tokens, 0);
    }

    fn renew(&mut self, ledger: &mut Ledger, now_ms: u64) {
        let report = self.wallet.report(now_ms);
        let (answer, _) = self
            .grant
            .renew(ledger, &agent(), report, limits(1), now_ms);
        self.wallet.answered(&report, answer);
    }
}

#[test]
fn a_final_report_settles_a_lease_once_even_after_a_write_off() {
    for is_written_off in [false, true] {
        let mut ledger = ledger(TOKENS);
        let mut holder = Holder::start(&mut ledger);
        holder.spend(7000);
        assert!(holder.wallet.reserve(100));
        if is_written_off {
            holder.grant.forfeit(&mut ledger, 0);
            assert_eq!(balance(&ledger), [50_000, 0]);
        }
        let mut replayed = ledger.clone();
        let last = holder.wallet.balance().final_report();
        for report in [last, last, holder.wallet.report(0)] {
            let (answer, renewal) = holder
                .grant
                .renew(&mut ledger, &agent(), report, limits(1), 0);
            renewal
                .entries
                .iter()
                .for_each(|entry| replayed.replay(entry, 0));
            assert_eq!(answer, Answer::Closed);
            assert_eq!(balance(&ledger), [7100, 0]);
            assert_eq!(replayed, ledger);
        }
    }
}

#[test]
fn a_lease_that_was_written_off_yesterday_refunds_nothing_today() {
    const DAY_MS: u64 = 86_400_000;
    let mut ledger = Ledger::default();
    let daily = Budget {
        terms: Default::default(),
        account: MESH_ACCOUNT.to_owned(),
        tokens: TOKENS,
        window: Window::Day,
    };
    ledger.configure(&[daily], 0);
    let mut holder = Holder::start(&mut ledger);
    holder.grant.forfeit(&mut ledger, 0);
    let charge = crate::Entry::Charge {
        account: MESH_ACCOUNT.to_owned(),
        consumer: "ada".to_owned(),
        tokens: 60_000,
    };
    ledger.apply(charge, DAY_MS).unwrap();
    holder.renew(&mut ledger, DAY_MS);
    assert_eq!(balance(&ledger), [60_000, 50_000]);
}

#[test]
fn a_restored_ledger_charges_what_its_leases_spent_since_the_backup() {
    let mut ledger = ledger(TOKENS);
    let mut holder = Holder::start(&mut ledger);
    let backup = (ledger.clone(), holder.grant.clone());
    for _ in 0..10 {
        holder.spend(9000);
        holder.renew(&mut ledger, 0);
    }
    (ledger, holder.grant) = backup;
    holder.renew(&mut ledger, 0);
    assert_eq!(balance(&ledger), [90_000, holder.wallet.available()]);
}
