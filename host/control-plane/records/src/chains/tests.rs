//! Stores and loads a chain while its subject's key cannot be read.

use kgents_ports::delegation::{Account, Amount, Callee, Flags, Hop};
use kgents_ports::principal::Principal;
use kgents_storage_api::{Documents, MemoryStore};

use super::*;

const SUBJECT: &str = "customer";

/// A process with one open task, whose request has a subject and a cap.
struct World {
    chains: Chains,
    keys: Arc<MemoryStore>,
    token: Token,
    _folder: tempfile::TempDir,
}

fn tokens(tokens: u64) -> Amount {
    Amount {
        tokens,
        ..Amount::default()
    }
}

impl World {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&folder.path().join("state.redb")).unwrap());
        let keys = Arc::new(MemoryStore::default());
        let subjects = Subjects::of(Documents::new(Arc::clone(&keys) as _));
        subjects.get_or_create(SUBJECT).unwrap();
        let chains = Chains::new(store, subjects).unwrap();
        let user = Principal::anonymous("mesh.local").about(SUBJECT);
        let token = chains.calls.issue(Flags::default());
        let mut hop = Hop::default().made_by(user, "event".into());
        hop.account = Some(Account::new(tokens(100), None));
        chains.calls.keep(CallRecord {
            token,
            hop,
            callee: Callee {
                name: "planner".to_owned(),
                namespace: None,
                is_remote: false,
            },
            opened_ms: 0,
            task: Some("task".to_owned()),
        });
        Self {
            chains,
            keys,
            token,
            _folder: folder,
        }
    }

    fn restart(&mut self) {
        let subjects = Subjects::of(Documents::new(Arc::clone(&self.keys) as _));
        self.chains = Chains::new(Arc::clone(&self.chains.store), subjects).unwrap();
        self.chains.load().unwrap();
    }

    fn hop(&self) -> Arc<Hop> {
        self.chains.calls.get(self.token).unwrap().current_hop()
    }

    fn cap(&self) -> Arc<Account> {
        self.hop().account.clone().unwrap()
    }

    fn spend_and_save(&self, amount: u64) {
        drop(self.cap().reserve(tokens(amount)).unwrap());
        self.chains.save(0).unwrap();
    }
}

#[test]
fn a_new_chain_counts_as_unstored_until_its_subjects_key_can_be_read() {
    let mut world = World::new();
    for is_unreadable in [true, false] {
        world.keys.fail_reads(is_unreadable);
        world.chains.save(0).unwrap();
        let call = world.chains.calls.get(world.token).unwrap();
        assert_eq!(call.is_unstored(), is_unreadable);
    }
    world.restart();
    assert_eq!(world.hop().subject(), Some(SUBJECT));
}

#[test]
fn a_checkpoint_keeps_a_chain_and_its_spending_without_its_subjects_key() {
    let mut world = World::new();
    world.chains.save(0).unwrap();
    world.keys.fail_reads(true);
    world.spend_and_save(60);
    world.keys.fail_reads(false);
    world.restart();
    assert_eq!(world.hop().subject(), Some(SUBJECT));
    assert_eq!(world.cap().used(), tokens(60));
}

#[test]
fn a_start_without_a_subjects_key_keeps_the_chain_and_reads_the_subject_later() {
    let mut world = World::new();
    world.chains.save(0).unwrap();
    world.keys.fail_reads(true);
    for _ in 0..2 {
        world.restart();
        assert_eq!(world.hop().subject(), Some(UNREAD_SUBJECT));
        world.spend_and_save(30);
    }
    world.keys.fail_reads(false);
    world.chains.save(0).unwrap();
    assert_eq!(world.hop().subject(), Some(SUBJECT));
    assert_eq!(world.cap().used(), tokens(60));
}

#[test]
fn an_erasure_reaches_a_chain_whose_subject_was_unread() {
    let mut world = World::new();
    world.chains.save(0).unwrap();
    world.keys.fail_reads(true);
    world.restart();
    world.keys.fail_reads(false);
    world.chains.erase(SUBJECT, 0).unwrap();
    let stored_subjects = world.chains.stored_subjects.lock().len();
    assert_eq!(stored_subjects, 0);
    world.restart();
    assert_eq!(world.hop().subject(), Some(ERASED_SUBJECT));
}
