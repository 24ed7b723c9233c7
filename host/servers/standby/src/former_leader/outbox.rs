//! Sends the records and chains of a former leader's calls through a standby's queue.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use kgents_ports::delegation::Token;
use kgents_ports::principal::Principal;
use kgents_ports::stopping;
use kgents_ports::successor::{Subscription, Successor, Write};
use kgents_records::journal::Journal;
use kgents_replication::Cursor;
use kgents_types::Failure;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::announcer::Announcer;
use crate::chains::Chains;
use crate::leader::Leader;
use crate::link::Link;
use crate::messages::{Basis, ChainChange, HandoverRequest, Note, Record, Request};
use crate::queue::{Progress, Queue, Queued, Stage, Tracker};

pub struct Outbox {
    pub link: Arc<Link>,
    pub queue: Queue,
    /// One for all calls. The leader has no basis to check, since a leader has admitted them.
    pub tracker: Arc<Tracker>,
    /// Weak, since the journal holds the outbox.
    journal: Weak<Journal>,
    /// The open calls that other replicas announce themselves.
    of_standbys: Arc<Mutex<Chains>>,
    /// Locked while an item is built and queued.
    announcers: Mutex<HashMap<Token, Announcer>>,
}

impl Outbox {
    pub fn new(leader: &Leader, link: Arc<Link>, queue: Queue) -> Self {
        let tracker = Tracker {
            basis: Basis {
                cursor: Cursor::default(),
                token: None,
                principal: Principal::anonymous(""),
                can_forward: true,
            },
            progress: watch::Sender::new(Progress {
                stage: Stage::Recorded,
                ..Progress::default()
            }),
            _busy: watch::channel(()).1,
        };
        Self {
            link,
            queue,
            tracker: Arc::new(tracker),
            journal: Arc::downgrade(&leader.sources.journal),
            of_standbys: Arc::clone(&leader.chains),
            announcers: Mutex::default(),
        }
    }

    /// Queues the changes of chains that have come without a record.
    pub fn announce(&self) {
        let mut announcers = self.announcers.lock();
        // One by one, so that the queue can split them into batches.
        for change in self.changes(&mut announcers, true) {
            self.queue.push(None, vec![change]);
        }
    }

    fn changes(
        &self,
        announcers: &mut HashMap<Token, Announcer>,
        may_have_new: bool,
    ) -> Vec<ChainChange> {
        let Some(journal) = self.journal.upgrade() else {
            return Vec::new();
        };
        if may_have_new {
            let of_standbys = self.of_standbys.lock();
            for call in journal.calls().all() {
                if !call.has_returned() && !of_standbys.contains(&call.hop.event) {
                    announcers.entry(call.token).or_insert_with(|| {
                        let mut announcer = Announcer::default();
                        announcer.open(call);
                        announcer
                    });
                }
            }
        }
        let mut ended = Vec::new();
        let mut open = Vec::new();
        announcers.retain(|_, announcer| {
            let changes = announcer.take_changes();
            let all = if announcer.is_done() {
                &mut ended
            } else {
                &mut open
            };
            all.extend(changes);
            !announcer.is_done()
        });
        // Ends come first: a call that fails over to another agent opens again with the same event.
        let changes = ended.into_iter().chain(open);
        changes.map(|change| with_caps(change, &journal)).collect()
    }
}

fn with_caps(change: ChainChange, journal: &Journal) -> ChainChange {
    let ChainChange::Open {
        mut call,
        user_token,
    } = change
    else {
        return change;
    };
    match call.hop.account.take().map(|it| journal.reported_caps(&it)) {
        Some(caps) => ChainChange::OpenCapped {
            call,
            user_token,
            caps,
        },
        None => ChainChange::Open { call, user_token },
    }
}

impl Successor for Outbox {
    fn send(&self, build: Box<dyn FnOnce() -> Write + '_>) -> u64 {
        let mut announcers = self.announcers.lock();
        let write = build();
        let is_outcome = matches!(write, Write::Outcome(..));
        let mut notes = Vec::new();
        let record = match write {
            Write::Intent(intent, None) => Some(Record::Intent(*intent, None)),
            Write::Intent(intent, Some(reserve)) => Some(Record::Reserved(*intent, reserve)),
            Write::Outcome(event, effects) => Some(Record::Outcome(event, *effects)),
            Write::Owners(owners) => {
                notes.extend(
                    owners
                        .into_iter()
                        .map(Note::Owner)
                        .chain([Note::StoreOwners]),
                );
                None
            }
        };
        let tracker = Arc::clone(&self.tracker);
        let number = tracker.progress.borrow().queued;
        tracker.progress.send_modify(|it| it.queued += 1);
        let chains = self.changes(&mut announcers, !is_outcome);
        self.queue.push(
            Some(Queued {
                tracker,
                notes,
                record,
            }),
            chains,
        );
        number as u64
    }

    fn durable(&self, number: u64) -> BoxFuture<'_, Result<(), Failure>> {
        let index = usize::try_from(number).unwrap_or(usize::MAX);
        Box::pin(async move {
            let mut progress = self.tracker.progress.subscribe();
            let answered = progress.wait_for(|it| it.results.len() > index);
            let answered = tokio::time::timeout(self.link.hold_max, answered).await;
            let result = answered
                .ok()
                .and_then(|it| it.ok()?.results.get(index).cloned());
            result.unwrap_or_else(|| Err(stopping()))
        })
    }

    fn subscribe(&self, subscription: Subscription) -> BoxFuture<'_, Result<(), Failure>> {
        let request = Request::Handover(HandoverRequest::Subscribe(Box::new(subscription)));
        Box::pin(async move { self.link.ask(&request).await })
    }
}
