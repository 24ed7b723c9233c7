//! Replaying the audit log must restore the ledger as of its last record, for any truncation point
//! and any snapshot.

use kgents_audit::simulation::SimDisk;
use kgents_audit::{
    Action, Agent, AgentAuditEvent, Config, Decision, DecisionOutcome, Intent, Keys, Log, Position,
    Record, Trace, timestamp,
};
use kgents_budget::{Budget, Entry, Ledger, MESH_ACCOUNT, Window};
use kgents_ports::Reservation;
use kgents_ports::clock::Clock;
use kgents_ports::ownership::TaskOwner;
use kgents_ports::{Audit, Effects};
use kgents_records::journal::Journal;
use kgents_records::store::Store;
use kgents_records::store::TaskStore;
use kgents_records::tasks::Tasks;
use kgents_storage_api::{Documents, MemoryStore};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const START_MS: u64 = 1_795_500_000_000;
const DAY_MS: u64 = 86_400_000;

#[derive(Default)]
pub struct ManualClock(pub AtomicU64);

impl Clock for ManualClock {
    fn now_ms(&self) -> u64 {
        START_MS + self.0.load(Ordering::Relaxed)
    }
}

/// An operation on the journal.
#[derive(Clone, Debug)]
enum Step {
    /// Starts a call that reserves these tokens.
    Begin { tokens: u64, ada: bool },
    /// Ends an open call with this usage.
    End { which: usize, used: u64 },
    /// b-gent moves tokens.
    Allocate(u64),
    /// b-gent charges tokens.
    Charge(u64),
    /// Advances the clock by these hours, or sets it back by one.
    MoveClock(Option<u64>),
    /// Writes a snapshot to the store.
    Checkpoint,
}

pub struct Bench {
    pub journal: Arc<Journal>,
    pub log: Log,
    pub store: Arc<Store>,
    pub clock: Arc<ManualClock>,
    _dir: tempfile::TempDir,
}

fn budgets(tokens: u64) -> [Budget; 1] {
    [Budget {
        terms: Default::default(),
        account: MESH_ACCOUNT.into(),
        tokens,
        window: Window::Day,
    }]
}

fn open_log(disk: &SimDisk) -> Log {
    let keys = Keys::from_secrets([7; 32], &[9; 32]);
    let config = Config::new("local", Arc::new(|| START_MS));
    Log::open(Arc::new(disk.clone()), config, keys).unwrap().0
}

fn open(log: Log, store: Arc<Store>, clock: Arc<ManualClock>, tokens: u64) -> Arc<Journal> {
    let tasks = Arc::new(Tasks::new(Arc::clone(&store) as Arc<dyn TaskStore>));
    let chains = chains(&store);
    Arc::new(Journal::open(log, store, tasks, chains, &budgets(tokens), None, clock).unwrap())
}

pub fn chains(store: &Arc<Store>) -> kgents_records::chains::Chains {
    let documents = Documents::new(Arc::new(MemoryStore::default()) as _);
    let subjects = kgents_audit::subjects::Subjects::of(documents);
    kgents_records::chains::Chains::new(Arc::clone(store), subjects).unwrap()
}

impl Bench {
    pub fn new(disk: &SimDisk) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let log = open_log(disk);
        let clock = Arc::new(ManualClock::default());
        let journal = open(log.clone(), Arc::clone(&store), Arc::clone(&clock), 1_000);
        Self {
            journal,
            log,
            store,
            clock,
            _dir: dir,
        }
    }

    fn records(&self) -> Vec<Record> {
        let replay = self.log.replay(Position::START);
        replay.map(|record| record.unwrap().1).collect()
    }
}

pub fn event(name: &str) -> AgentAuditEvent {
    AgentAuditEvent::new(
        name,
        kgents_audit::event::Spec {
            processing: kgents_audit::Processing::default(),
            timestamp: timestamp(START_MS),
            agent: Agent {
                name: "ada".into(),
                svid: Default::default(),
                cluster: "local".into(),
            },
            action: Action {
                kind: "INVOKE".into(),
                target: "x".into(),
                method: "SendMessage".into(),
                operation: None,
                input_hash: "hmac-sha256:0".into(),
                ..Default::default()
            },
            decision: Decision {
                outcome: DecisionOutcome::Allowed,
                policy: "p".into(),
                policies_checked: Vec::new(),
                latency_ms: 0,
                reason: None,
                shadow: None,
                audit_required: false,
                fault: None,
                retry_after_seconds: None,
                cause: None,
            },
            routing: None,
            trace: Trace {
                trace_id: "t".into(),
                span_id: "s".into(),
            },
        },
    )
}

pub fn intent(name: &str) -> Intent {
    Intent {
        event: name.into(),
        timestamp_ms: START_MS,
        svid: Default::default(),
        action: "INVOKE".into(),
        target: "x".into(),
        trace_id: None,
        details: None,
        carried: None,
    }
}

fn owner(task: &str) -> TaskOwner {
    TaskOwner::new("x".into(), task.into(), "user/ada".into())
}

fn reservation(tokens: u64, account: &str) -> Reservation {
    Reservation {
        cost_micros: 0,
        namespace: None,
        user_accounts: Vec::new(),
        account: account.into(),
        consumer: "ada".into(),
        tokens,
    }
}

/// The expected ledger after a crash: open reservations count as spent.
fn interrupted(ledger: &Ledger, open: &BTreeMap<String, Reservation>, now_ms: u64) -> Ledger {
    let mut ledger = ledger.clone();
    for reserved in open.values() {
        let entry = Entry::Settle {
            reserved: reserved.clone(),
            used: reserved.tokens,
        };
        ledger.replay(&entry, now_ms);
    }
    ledger
}

/// A ledger in a form that does not show whether a checkpoint has moved it back to an earlier window,
/// which has no record. Each account keeps its usage, and the latest window that it has reached.
fn rewound(mut ledger: Ledger) -> Ledger {
    ledger.rewind(0);
    ledger
}

/// The ledger, the open reservations and the time after each record.
type History = Vec<(Ledger, BTreeMap<String, Reservation>, u64)>;

/// Runs the steps and returns their history.
async fn run_steps(bench: &Bench, steps: &[Step]) -> History {
    let mut history = History::new();
    let mut open: BTreeMap<String, Reservation> = BTreeMap::new();
    for (number, step) in steps.iter().enumerate() {
        let name = format!("evt-{number}");
        let position = match step {
            Step::Begin { tokens, ada } => {
                let account = if *ada { "ada" } else { MESH_ACCOUNT };
                let reserved = reservation(*tokens, account);
                let position = bench.journal.intend(intent(&name), Some(reserved.clone()));
                position.ok().inspect(|_| drop(open.insert(name, reserved)))
            }
            Step::End { which, used } => {
                let Some(name) = open.keys().nth(which % open.len().max(1)).cloned() else {
                    continue;
                };
                open.remove(&name);
                let effects = Effects {
                    used: *used,
                    task: Some(owner(&name)),
                    ..Effects::default()
                };
                Some(bench.journal.conclude(event(&name), effects).unwrap())
            }
            Step::Allocate(tokens) => {
                let entry = Entry::Allocate {
                    account: "ada".into(),
                    tokens: *tokens,
                };
                keep(bench, entry, &name).await;
                None
            }
            Step::Charge(tokens) => {
                let entry = Entry::Charge {
                    account: MESH_ACCOUNT.into(),
                    consumer: "bob".into(),
                    tokens: *tokens,
                };
                keep(bench, entry, &name).await;
                None
            }
            Step::MoveClock(Some(hours)) => {
                let ms = hours * DAY_MS / 24;
                bench.clock.0.fetch_add(ms, Ordering::Relaxed);
                None
            }
            Step::MoveClock(None) => {
                let back = |ms: u64| Some(ms.saturating_sub(DAY_MS / 24));
                let _ = bench
                    .clock
                    .0
                    .try_update(Ordering::Relaxed, Ordering::Relaxed, back);
                None
            }
            Step::Checkpoint => {
                bench.journal.write_checkpoint().await.unwrap();
                None
            }
        };
        if let Some(position) = position {
            bench.journal.durable(position).await.unwrap();
        }
        let ledger = bench.journal.ledger(Clone::clone);
        let now_ms = bench.clock.now_ms();
        let count = usize::try_from(bench.log.records()).unwrap();
        if count > history.len() {
            history.push((ledger, open.clone(), now_ms));
        }
        assert_eq!(count, history.len(), "one record a step");
    }
    history
}

async fn keep(bench: &Bench, entry: Entry, name: &str) {
    if let Ok(changed) = bench.journal.change(entry, event(name)) {
        bench.journal.keep(changed).await.unwrap();
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => (0u64..400, any::<bool>()).prop_map(|(tokens, ada)| Step::Begin { tokens, ada }),
        4 => (any::<usize>(), 0u64..600).prop_map(|(which, used)| Step::End { which, used }),
        1 => (1u64..500).prop_map(Step::Allocate),
        1 => (0u64..300).prop_map(Step::Charge),
        1 => proptest::option::weighted(0.7, 0u64..30).prop_map(Step::MoveClock),
        1 => Just(Step::Checkpoint),
    ];
    proptest::collection::vec(step, 1..25)
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        // A failure prints its steps, so no regression file is needed.
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_truncated_log_replays_to_the_ledger_of_that_moment(steps in steps()) {
        let runtime = runtime();
        let bench = Bench::new(&SimDisk::new(5));
        let history = runtime.block_on(run_steps(&bench, &steps));
        let records = bench.records();
        prop_assert_eq!(records.len(), history.len());
        for (count, (ledger, open, now_ms)) in (1..).zip(&history) {
            let log = runtime.block_on(log_of(&records[..count]));
            let cut = Bench::new(&SimDisk::new(6));
            cut.clock.0.store(now_ms - START_MS, Ordering::Relaxed);
            let replayed = open_journal(&cut, log, 1_000);
            prop_assert_eq!(rewound(replayed), rewound(interrupted(ledger, open, *now_ms)));
        }
    }

    #[test]
    fn a_restart_from_any_store_gives_the_ledger_of_the_log(steps in steps(), new_limit in 0u64..1_000) {
        let runtime = runtime();
        let bench = Bench::new(&SimDisk::new(5));
        let history = runtime.block_on(run_steps(&bench, &steps));
        let Some((ledger, open, _)) = history.last() else {
            return Ok(());
        };
        let now_ms = bench.clock.now_ms();
        // A budget that was lowered meanwhile does not change past spending.
        let mut expected = ledger.clone();
        expected.configure(&budgets(new_limit), now_ms);
        let mut expected = interrupted(&expected, open, now_ms);
        expected.configure(&budgets(new_limit), now_ms);
        let restarted = open_journal(&bench, bench.log.clone(), new_limit);
        prop_assert_eq!(rewound(restarted), rewound(expected));
    }
}

#[test]
fn the_first_checkpoint_after_a_crash_follows_a_clock_that_was_set_back() {
    use Step::{Allocate, Charge, Checkpoint, MoveClock};
    runtime().block_on(async {
        let bench = Bench::new(&SimDisk::new(5));
        // The clock passes midnight, and is then set back across it.
        let steps = [
            MoveClock(Some(18)),
            Charge(10),
            MoveClock(None),
            Checkpoint,
            Allocate(1),
        ];
        run_steps(&bench, &steps).await;
        let log = log_of(&bench.records()).await;
        let store = Bench::new(&SimDisk::new(6));
        let replayed = open(
            log,
            Arc::clone(&store.store),
            Arc::clone(&bench.clock),
            1_000,
        );
        let before_crash = bench.journal.ledger(Clone::clone);
        assert_ne!(replayed.ledger(Clone::clone), before_crash);
        replayed.write_checkpoint().await.unwrap();
        assert_eq!(replayed.ledger(Clone::clone), before_crash);
    });
}

async fn log_of(records: &[Record]) -> Log {
    let log = open_log(&SimDisk::new(5));
    for record in records {
        log.durable(log.append(record.clone()).unwrap())
            .await
            .unwrap();
    }
    log
}

fn open_journal(bench: &Bench, log: Log, tokens: u64) -> Ledger {
    open(
        log,
        Arc::clone(&bench.store),
        Arc::clone(&bench.clock),
        tokens,
    )
    .ledger(Clone::clone)
}

#[test]
fn a_snapshot_includes_only_durable_records() {
    runtime().block_on(async {
        let disk = SimDisk::new(5);
        let bench = Bench::new(&disk);
        let reserve = || Some(reservation(100, MESH_ACCOUNT));
        let kept = bench.journal.intend(intent("evt-1"), reserve()).unwrap();
        bench.journal.durable(kept).await.unwrap();
        disk.set_space(Some(0));
        let lost = bench.journal.intend(intent("evt-2"), reserve()).unwrap();
        assert!(bench.journal.durable(lost).await.is_err());
        assert!(bench.journal.write_checkpoint().await.is_err());
        assert_eq!(bench.store.ledger().unwrap().position, 0);
        disk.set_space(None);
        // The outcome is written although its intent was lost.
        let ended = bench.journal.conclude(event("evt-2"), Effects::default());
        bench.journal.durable(ended.unwrap()).await.unwrap();
        let account = |ledger: &Ledger| ledger.account(MESH_ACCOUNT, START_MS).unwrap();
        assert_eq!(bench.journal.ledger(account).reserved, 100);
        let replayed = open_journal(&bench, bench.log.clone(), 1_000);
        let mesh = account(&replayed);
        assert_eq!(
            (mesh.reserved, mesh.spent),
            (0, 100),
            "evt-1 counts as spent"
        );
        assert_eq!(bench.journal.write_checkpoint().await.unwrap(), 2);
    });
}

#[test]
fn a_checkpoint_holds_no_change_that_is_about_to_be_undone() {
    use futures_util::FutureExt as _;
    runtime().block_on(async {
        let disk = SimDisk::new(5);
        let bench = Bench::new(&disk);
        let journal = &bench.journal;
        let append = || journal.conclude(event("evt-0"), Effects::default());
        // The records so far are lost, and the last one is durable.
        let recover = async || {
            assert!(journal.durable(append().unwrap()).await.is_err());
            disk.set_space(None);
            journal.durable(append().unwrap()).await.unwrap();
        };

        disk.set_space(Some(0));
        let charge = Entry::Charge {
            account: MESH_ACCOUNT.into(),
            consumer: "bob".into(),
            tokens: 50,
        };
        let changed = journal.change(charge, event("evt-1")).unwrap();
        recover().await;
        assert_eq!(journal.write_checkpoint().await.unwrap(), 0);
        journal.keep(changed).await.unwrap_err();

        disk.set_space(Some(0));
        let mut moving = std::pin::pin!(journal.move_sidecar("s", 7, event("evt-2")));
        let early = moving.as_mut().now_or_never();
        recover().await;
        let moved = async {
            match early {
                Some(moved) => moved,
                None => moving.await,
            }
        };
        let (written, moved) = tokio::join!(journal.write_checkpoint(), moved);
        assert!(written.unwrap() > 0 && moved.is_err());
        let stored = bench.store.ledger().unwrap();
        assert_eq!(stored.sidecars["s"].shipped, 0);
        let mesh = stored.ledger.account(MESH_ACCOUNT, START_MS).unwrap();
        assert_eq!(mesh.spent, 0);
    });
}

#[test]
fn owners_reach_the_store_and_are_found_after_a_restart() {
    runtime().block_on(async {
        let bench = Bench::new(&SimDisk::new(5));
        let owner = owner("t1");
        let conversation = TaskOwner::of_conversation("x", "c1", "user/ada".into()).unwrap();
        let effects = Effects {
            task: Some(owner.clone()),
            conversations: vec![conversation.clone()],
            ..Effects::default()
        };
        let position = bench.journal.conclude(event("evt-1"), effects).unwrap();
        bench.journal.durable(position).await.unwrap();
        assert!(bench.store.owners("user/ada", "t1").unwrap().is_empty());
        // Replayed from the log, before the store has it.
        let tasks = Arc::new(Tasks::new(Arc::clone(&bench.store) as Arc<dyn TaskStore>));
        let log = bench.log.clone();
        let store = Arc::clone(&bench.store);
        let clock = Arc::clone(&bench.clock);
        let journal = Journal::open(
            log,
            store,
            Arc::clone(&tasks),
            chains(&bench.store),
            &budgets(1),
            None,
            clock,
        )
        .unwrap();
        assert_eq!(tasks.records("user/ada", "t1").unwrap()[0], owner);
        assert_eq!(tasks.records("context/x", "c1").unwrap()[0], conversation);
        assert_eq!(journal.write_checkpoint().await.unwrap(), 1);
        assert_eq!(bench.store.owners("user/ada", "t1").unwrap(), [owner]);
        assert_eq!(
            bench.store.owners("context/x", "c1").unwrap(),
            [conversation]
        );
        assert_eq!(journal.write_checkpoint().await.unwrap(), 0);
    });
}

#[test]
fn a_new_audit_log_is_replayed_from_its_first_record() {
    runtime().block_on(async {
        let charge = |tokens| Entry::Charge {
            account: MESH_ACCOUNT.into(),
            consumer: "bob".into(),
            tokens,
        };
        let bench = Bench::new(&SimDisk::new(5));
        for name in ["evt-1", "evt-2", "evt-3"] {
            keep(&bench, charge(100), name).await;
        }
        assert_eq!(bench.journal.write_checkpoint().await.unwrap(), 3);
        // The previous log was moved away.
        let log = open_log(&SimDisk::new(6));
        let store = Arc::clone(&bench.store);
        let clock = Arc::clone(&bench.clock);
        let journal = open(log.clone(), store, clock, 1_000);
        let changed = journal.change(charge(50), event("evt-4")).unwrap();
        journal.keep(changed).await.unwrap();
        assert_eq!(journal.write_checkpoint().await.unwrap(), 1);
        let ledger = open_journal(&bench, log, 1_000);
        let mesh = ledger.account(MESH_ACCOUNT, START_MS).unwrap();
        assert_eq!(mesh.spent, 350);
    });
}
