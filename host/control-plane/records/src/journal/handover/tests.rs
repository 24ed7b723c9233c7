//! Hands a request's cap from one journal to the next, on the same storage.

use std::sync::Weak;

use kgents_audit::subjects::Subjects;
use kgents_audit::{Config, FsDisk, Keys, Log};
use kgents_ports::Audit as _;
use kgents_ports::clock::SystemClock;
use kgents_ports::delegation::{Amount, CallGuard, Callee, ChainEffects, Flags, Hop};
use kgents_ports::successor::Subscription;

use super::*;
use crate::chains::Chains;
use crate::store::Store;
use crate::tasks::Tasks;

struct Storage {
    log: Log,
    store: Arc<Store>,
    dir: tempfile::TempDir,
}

impl Storage {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(FsDisk::open(&dir.path().join("audit")).unwrap());
        let config = Config::new("local", Arc::new(|| 0));
        let keys = Keys::from_secrets([7; 32], &[9; 32]);
        Self {
            log: Log::open(disk, config, keys).unwrap().0,
            store: Arc::new(Store::open(&dir.path().join("state.redb")).unwrap()),
            dir,
        }
    }

    fn lead(&self) -> Arc<Journal> {
        let log = self.log.clone();
        let store = Arc::clone(&self.store);
        let tasks = Arc::new(Tasks::new(store.clone()));
        let chains = Chains::new(store.clone(), Subjects::of(self.dir.path())).unwrap();
        let clock = Arc::new(SystemClock);
        Arc::new(Journal::open(log, store, tasks, chains, &[], None, clock).unwrap())
    }
}

/// Keeps the writes of a former leader.
struct Outbox {
    journal: Weak<Journal>,
    cap: Arc<Account>,
    /// Each write, and the cap as an announcement that is queued just before it would name it.
    queued: Mutex<Vec<(Vec<AccountRecord>, Write)>>,
}

impl Successor for Outbox {
    fn send(&self, build: Box<dyn FnOnce() -> Write + '_>) -> u64 {
        let announced = self.journal.upgrade().unwrap().reported_caps(&self.cap);
        self.queued.lock().push((announced, build()));
        0
    }

    fn durable(&self, _number: u64) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(std::future::pending())
    }

    fn subscribe(&self, _subscription: Subscription) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(std::future::pending())
    }
}

async fn hand_over(journal: &Arc<Journal>, id: &str, cap: &Arc<Account>) -> Arc<Outbox> {
    let outbox = Arc::new(Outbox {
        journal: Arc::downgrade(journal),
        cap: Arc::clone(cap),
        queued: Mutex::default(),
    });
    journal.hand_over(id, outbox.clone()).await.unwrap();
    outbox
}

fn tokens(tokens: u64) -> Amount {
    Amount {
        tokens,
        ..Amount::default()
    }
}

/// A cap of which 60 tokens are spent.
fn cap() -> Arc<Account> {
    let cap = Account::new(tokens(100), None);
    cap.reserve(tokens(60)).unwrap().settle(tokens(60));
    cap
}

/// Writes the intent of a call under `cap`.
fn intend(journal: &Journal, cap: &Account) {
    let effects = ChainEffects {
        accounts: cap.records(),
        ..ChainEffects::default()
    };
    let intent = Intent {
        event: "late".into(),
        timestamp_ms: 0,
        svid: "spiffe://mesh.local/users/ada".into(),
        action: "INVOKE".into(),
        target: "planner".into(),
        trace_id: None,
        details: None,
        carried: serde_json::value::to_raw_value(&effects).ok(),
    };
    journal.intend(intent, None).unwrap();
}

fn used(leader: &Journal, announced: &[AccountRecord]) -> Option<Amount> {
    leader.inherited_cap(announced).map(|cap| cap.used())
}

/// Opens a call under `cap` that has no task.
fn open_call(journal: &Journal, cap: &Arc<Account>) -> CallGuard {
    let hop = Hop {
        account: Some(Arc::clone(cap)),
        ..Hop::default()
    };
    let callee = Callee {
        name: "planner".to_owned(),
        namespace: None,
        is_remote: false,
    };
    let calls = journal.calls();
    calls.open(calls.issue(Flags::default()), Arc::new(hop), callee, 0)
}

#[tokio::test]
async fn inherited_caps_outlast_a_leader_that_is_killed_after_a_checkpoint() {
    for is_announced in [false, true] {
        let storage = Storage::new();
        let cap = cap();
        let first = storage.lead();
        let _call = open_call(&first, &cap);
        hand_over(&first, "first", &cap).await;
        let announced = first.reported_caps(&cap);
        let second = storage.lead();
        second.calls().set_complete(is_announced);
        if is_announced {
            second.inherited_cap(&announced).unwrap();
        }
        intend(&second, &Account::new(tokens(1), None));
        assert_eq!(second.write_checkpoint().await.unwrap(), 1);
        assert_eq!(used(&storage.lead(), &announced), Some(tokens(60)));
    }
}

#[tokio::test]
async fn a_call_without_a_reservation_is_cut_off_when_its_former_leader_falls_silent() {
    let storage = Storage::new();
    let cap = cap();
    let first = storage.lead();
    intend(&first, &cap);
    hand_over(&first, "first", &cap).await;
    assert_eq!(storage.lead().expire_standbys(0), ["late"]);
}

#[tokio::test]
async fn a_leader_passes_on_the_caps_of_calls_that_were_never_announced_to_it() {
    let storage = Storage::new();
    let cap = cap();
    let first = storage.lead();
    let _call = open_call(&first, &cap);
    hand_over(&first, "first", &cap).await;
    let second = storage.lead();
    second.calls().set_complete(false);
    hand_over(&second, "second", &cap).await;
    let announced = first.reported_caps(&cap);
    assert_eq!(used(&storage.lead(), &announced), Some(tokens(60)));
}

#[tokio::test]
async fn a_leader_passes_on_a_cap_that_it_knows_only_from_an_intent() {
    let storage = Storage::new();
    let cap = cap();
    let first = storage.lead();
    let outbox = hand_over(&first, "first", &cap).await;
    intend(&first, &cap);
    let Some((_, Write::Intent(intent, _))) = outbox.queued.lock().pop() else {
        panic!("no intent was queued");
    };
    let origin = Origin {
        standby: "first".to_owned(),
        batch: 1,
        index: 0,
    };
    let second = storage.lead();
    second.intend_for(origin, *intent, None).unwrap();
    hand_over(&second, "second", &cap).await;
    let announced = first.reported_caps(&cap);
    assert_eq!(used(&storage.lead(), &announced), Some(tokens(60)));
}

#[tokio::test]
async fn the_next_leader_accepts_a_call_that_is_announced_just_before_its_intent() {
    let storage = Storage::new();
    let cap = cap();
    let first = storage.lead();
    let outbox = hand_over(&first, "first", &cap).await;
    intend(&first, &cap);
    let (announced, _) = outbox.queued.lock().pop().unwrap();
    assert_eq!(used(&storage.lead(), &announced), Some(tokens(0)));
}
