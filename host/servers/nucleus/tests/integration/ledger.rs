//! A seeded simulation that compares the journal with a reference model of all served calls.
//! It randomizes hierarchies, windows, cost limits, allocations, overruns and crashes. Each token
//! must count once in each ancestor account, and a call is admitted only if every limit covers it.
//!
//! `SEED=N` repeats one run.

use crate::journal::{Bench, event, intent};
use kgents_audit::simulation::SimDisk;
use kgents_budget::{Budget, Entry, MESH_ACCOUNT, Share, Shares, Terms, Window};
use kgents_ports::clock::Clock;
use kgents_ports::principal::Principal;
use kgents_ports::{Audit, Effects, Reservation};
use kgents_records::journal::Journal;
use kgents_records::tasks::Tasks;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

const HOUR_MS: u64 = 3_600_000;
const STEPS: usize = 150;
const SHARE: Share = Share {
    tokens: 3000,
    window: Some(Window::Day),
    cost_micros: Some(4000),
};
/// Accounts and their owners. An account's parent is an earlier account with the same owner.
const ACCOUNTS: [(&str, Option<&str>); 8] = [
    ("company", None),
    (MESH_ACCOUNT, None),
    ("team", None),
    ("ada", None),
    ("bob", None),
    ("crew.a", Some("a")),
    ("planner.a", Some("a")),
    ("planner.b", Some("b")),
];
const CALLERS: [(&str, Option<&str>); 8] = [
    ("ada", None),
    ("bob", None),
    ("eve", None),
    ("joe", None),
    ("planner.a", Some("a")),
    ("other.a", Some("a")),
    ("planner.b", Some("b")),
    ("other.b", Some("b")),
];

/// The accounts that count a call's tokens, and those that count its money.
type Payers = [BTreeSet<String>; 2];

/// The expected ledger, as plain lists.
#[derive(Default)]
struct Model {
    budgets: BTreeMap<String, Budget>,
    allocations: BTreeMap<String, u64>,
    served: Vec<(Payers, [u64; 2], u64)>,
    open: BTreeMap<String, Reservation>,
}

impl Model {
    fn random(random: &mut fastrand::Rng) -> Self {
        let mut model = Self::default();
        for (index, (account, owner)) in ACCOUNTS.into_iter().enumerate() {
            let parents = ACCOUNTS[..index].iter().filter(|one| one.1 == owner);
            let parents: Vec<_> = parents.map(|one| one.0.to_owned()).collect();
            let windows = [Window::Day, Window::Day, Window::Hour, Window::Total];
            let parent = random.choice(parents).filter(|_| random.u8(..3) > 0);
            let budget = Budget {
                account: account.to_owned(),
                tokens: random.u64(1000..12_000),
                window: match account {
                    MESH_ACCOUNT => Window::Day,
                    _ => random.choice(windows).unwrap(),
                },
                terms: Terms {
                    is_separate: parent.is_none() && random.bool(),
                    parent,
                    cost_micros: random.bool().then(|| random.u64(1000..12_000)),
                    warn_only: account != MESH_ACCOUNT && random.u8(..8) == 0,
                    owner: owner.map(str::to_owned),
                    ..Terms::default()
                },
            };
            model.budgets.insert(account.to_owned(), budget);
        }
        model
    }

    /// The budget of an account, or the default if it has none configured.
    fn budget(&self, account: &str) -> Budget {
        let owner = account.strip_prefix("namespace.").map(str::to_owned);
        let unnamed = || Budget {
            account: account.to_owned(),
            tokens: owner.as_ref().map_or(0, |_| SHARE.tokens),
            window: Window::Day,
            terms: Terms {
                cost_micros: owner.as_ref().and(SHARE.cost_micros),
                owner: owner.clone(),
                ..Terms::default()
            },
        };
        self.budgets.get(account).cloned().unwrap_or_else(unnamed)
    }

    fn with_parents(&self, account: &str) -> BTreeSet<String> {
        let first = Some(account.to_owned());
        std::iter::successors(first, |name| self.budget(name).terms.parent).collect()
    }

    fn payers(&self, account: &str) -> Payers {
        let mut tokens = self.with_parents(account);
        if let Some(owner) = self.budget(account).terms.owner {
            tokens.insert(format!("namespace.{owner}"));
        } else if tokens.is_disjoint(&self.with_parents(MESH_ACCOUNT))
            && tokens.iter().all(|name| {
                let budget = self.budgets.get(name);
                budget.is_some_and(|budget| !budget.terms.is_separate)
            })
        {
            tokens.extend(self.with_parents(MESH_ACCOUNT));
        } else if !tokens.contains(MESH_ACCOUNT)
            && tokens
                .iter()
                .any(|name| self.allocations.contains_key(name))
        {
            let money = &tokens | &self.with_parents(MESH_ACCOUNT);
            return [&money - &[MESH_ACCOUNT.to_owned()].into(), money];
        }
        [tokens.clone(), tokens]
    }

    /// The token limit. An allocation reduces the mesh's limit unless the mesh is a payer of the
    /// receiving account.
    fn limit(&self, account: &str) -> u64 {
        let mut limit = self.budget(account).tokens;
        for (to, tokens) in &self.allocations {
            let is_below = self.payers(to)[0].contains(account);
            if to == account || (is_below && account.starts_with("namespace.")) {
                limit += tokens;
            } else if account == MESH_ACCOUNT && !is_below {
                limit -= tokens;
            }
        }
        limit
    }

    /// The spent and the reserved amount of tokens (`unit` 0) or money (1).
    fn used(&self, account: &str, unit: usize, now_ms: u64) -> (u64, u64) {
        let length_ms = match self.budget(account).window {
            Window::Hour => HOUR_MS,
            Window::Day => 24 * HOUR_MS,
            _ => u64::MAX,
        };
        let served = self.served.iter().filter(|(payers, _, at_ms)| {
            payers[unit].contains(account) && at_ms / length_ms == now_ms / length_ms
        });
        let open = self.open.values();
        let open =
            open.filter(|reservation| self.payers(&reservation.account)[unit].contains(account));
        (
            served.map(|(_, amounts, _)| amounts[unit]).sum(),
            open.map(|reservation| [reservation.tokens, reservation.cost_micros][unit])
                .sum(),
        )
    }

    fn covers(&self, reservation: &Reservation, now_ms: u64) -> bool {
        let payers = self.payers(&reservation.account);
        (0..2).all(|unit| {
            payers[unit].iter().all(|account| {
                let terms = self.budget(account).terms;
                let limit = [Some(self.limit(account)), terms.cost_micros][unit];
                let (spent, reserved) = self.used(account, unit, now_ms);
                let needed = spent + reserved + [reservation.tokens, reservation.cost_micros][unit];
                terms.warn_only || limit.is_none_or(|limit| needed <= limit)
            })
        })
    }

    fn serve(&mut self, account: &str, amounts: [u64; 2], now_ms: u64) {
        self.served.push((self.payers(account), amounts, now_ms));
    }
}

struct Run {
    random: fastrand::Rng,
    model: Model,
    bench: Bench,
}

impl Run {
    fn restart(&mut self) {
        let now_ms = self.bench.clock.now_ms();
        let bench = &mut self.bench;
        let budgets: Vec<Budget> = self.model.budgets.values().cloned().collect();
        let shares = Shares {
            operator: "kgents".into(),
            default: SHARE,
            by_namespace: BTreeMap::new(),
        };
        let tasks = Arc::new(Tasks::new(bench.store.clone()));
        let log = bench.log.clone();
        let store = bench.store.clone();
        let clock = bench.clock.clone();
        let journal = Journal::open(
            log,
            store,
            tasks,
            crate::journal::chains(&bench.store),
            &budgets,
            Some(shares),
            clock,
        );
        bench.journal = Arc::new(journal.unwrap());
        for reservation in std::mem::take(&mut self.model.open).into_values() {
            let amounts = [reservation.tokens, reservation.cost_micros];
            self.model.serve(&reservation.account, amounts, now_ms);
        }
    }

    async fn begin(&mut self, name: String, context: &str) {
        let (caller, namespace) = self.random.choice(CALLERS).unwrap();
        let principal = Principal::parse(&format!("spiffe://x/agents/{caller}"), "x").unwrap();
        let principal = namespace
            .into_iter()
            .fold(principal, Principal::in_namespace);
        let journal = &self.bench.journal;
        let model = &mut self.model;
        let reservation = Reservation {
            tokens: self.random.u64(1..600),
            cost_micros: self.random.u64(1..900),
            ..journal.payer(&principal)
        };
        let is_named = model.budgets.contains_key(caller) || model.allocations.contains_key(caller);
        let payer = match namespace {
            _ if is_named => caller.to_owned(),
            Some(namespace) => format!("namespace.{namespace}"),
            None => MESH_ACCOUNT.to_owned(),
        };
        assert_eq!(reservation.account, payer, "{context}");
        let place = journal.intend(intent(&name), Some(reservation.clone()));
        let is_covered = model.covers(&reservation, self.bench.clock.now_ms());
        assert_eq!(place.is_ok(), is_covered, "{context}: {reservation:?}");
        if let Ok(place) = place {
            journal.durable(place).await.unwrap();
            model.open.insert(name, reservation);
        }
    }

    async fn end(&mut self) {
        let Some(name) = self.random.choice(self.model.open.keys()).cloned() else {
            return;
        };
        let reservation = self.model.open.remove(&name).unwrap();
        let overrun = self.random.choice([1, 1, 1, 20]).unwrap();
        let [used, micros] = [reservation.tokens, reservation.cost_micros]
            .map(|most| self.random.u64(..=most * overrun));
        let mut event = event(&name);
        event.spec.processing.inference = Some(kgents_audit::Inference {
            cost_micros: Some(micros),
            ..Default::default()
        });
        let effects = Effects {
            used,
            ..Effects::default()
        };
        let journal = &self.bench.journal;
        let now_ms = self.bench.clock.now_ms();
        let place = journal.conclude(event, effects).unwrap();
        journal.durable(place).await.unwrap();
        self.model
            .serve(&reservation.account, [used, micros], now_ms);
    }

    async fn allocate(&mut self, name: &str) {
        let accounts = ["team", "ada", "eve", "planner.a", "namespace.b"];
        let account = self.random.choice(accounts).unwrap().to_owned();
        let tokens = self.random.u64(1..500);
        let entry = Entry::Allocate {
            account: account.clone(),
            tokens,
        };
        if let Ok(changed) = self.bench.journal.change(entry, event(name)) {
            self.bench.journal.keep(changed).await.unwrap();
            *self.model.allocations.entry(account).or_default() += tokens;
        }
    }

    fn compare(&self, context: &str) {
        let model = &self.model;
        let now_ms = self.bench.clock.now_ms();
        let names = model.budgets.keys().chain(model.allocations.keys());
        for name in names
            .map(String::as_str)
            .chain(["namespace.a", "namespace.b"])
        {
            let ledger = |ledger: &kgents_budget::Ledger| ledger.account(name, now_ms);
            let account = self.bench.journal.ledger(ledger).expect(context);
            assert_eq!(
                (
                    account.allocated(),
                    (account.spent, account.reserved),
                    (account.cost_spent, account.cost_reserved)
                ),
                (
                    model.limit(name),
                    model.used(name, 0, now_ms),
                    model.used(name, 1, now_ms)
                ),
                "{context}: limit, tokens and money of `{name}`"
            );
        }
    }
}

async fn simulate(seed: u64) -> usize {
    let mut random = fastrand::Rng::with_seed(seed);
    let model = Model::random(&mut random);
    let bench = Bench::new(&SimDisk::new(seed));
    let mut run = Run {
        random,
        model,
        bench,
    };
    run.restart();
    for step in 0..STEPS {
        let name = format!("evt-{step}");
        let context = format!("SEED={seed}, step {step}");
        match run.random.u8(..20) {
            0 => run.restart(),
            1 => drop(run.bench.journal.write_checkpoint().await.unwrap()),
            2 | 3 => run.allocate(&name).await,
            4 => {
                let passed_ms = run.random.u64(..20 * HOUR_MS);
                run.bench.clock.0.fetch_add(passed_ms, Ordering::Relaxed);
            }
            5..12 => run.end().await,
            _ => run.begin(name, &context).await,
        }
        run.compare(&context);
    }
    run.model.served.len()
}

#[tokio::test]
async fn every_served_token_is_counted_once_in_each_ancestor() {
    let chosen = std::env::var("SEED").ok().map(|text| text.parse().unwrap());
    let mut served = 0;
    for seed in chosen.map_or(0..40, |seed| seed..seed + 1) {
        served += simulate(seed).await;
    }
    assert!(chosen.is_some() || served > 1000, "only {served} calls");
}
