//! Broadcasts a legacy server's `list_changed` notifications. The server may send one only in
//! the session that caused the change, while a 2026-07-28 client listens in another.

use std::time::Duration;

use futures_util::future::ready;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::watch;

use super::broke_off;
use crate::fault::Fault;
use crate::message::Message;
use crate::object::Object;

/// The notification of each list, and the member of a filter that asks for it.
const LISTS: [(&str, &str); 3] = [
    ("notifications/tools/list_changed", "toolsListChanged"),
    ("notifications/prompts/list_changed", "promptsListChanged"),
    (
        "notifications/resources/list_changed",
        "resourcesListChanged",
    ),
];

/// Within so long a change that is said in many sessions is one change.
const SETTLE: Duration = Duration::from_millis(20);

type Messages = BoxStream<'static, Result<Message, Fault>>;

/// The member of a filter that is about a notification, where that tells of a list.
pub(super) fn flag(method: &str) -> Option<&'static str> {
    let list = LISTS.iter().find(|(told, _)| *told == method);
    list.map(|(_, flag)| *flag)
}

/// How often a server has said of each list, in whatever session, that it has changed.
#[derive(Clone, Default)]
pub(super) struct ListChanges(watch::Sender<[u64; LISTS.len()]>);

impl ListChanges {
    /// Takes note of a message that says so; false for any other.
    pub fn note(&self, message: &Message) -> bool {
        let Message::Notification { method, .. } = message else {
            return false;
        };
        self.0.send_if_modified(|counts| {
            let mut lists = counts.iter_mut().zip(LISTS);
            let list = lists.find(|(_, (told, _))| told == method);
            list.map(|(count, _)| *count += 1).is_some()
        })
    }

    /// Resolves with the next change.
    pub async fn changed(&self) {
        // It cannot fail: what tells it is held here.
        let _ = self.0.subscribe().changed().await;
    }

    /// What is said in a session, noted on its way.
    pub fn noting(&self, said: Messages) -> Messages {
        let lists = self.clone();
        let noted = said.inspect(move |message| {
            if let Ok(message) = message {
                lists.note(message);
            }
        });
        noted.boxed()
    }

    /// What is said in a session, with the changes of lists from all of them.
    pub fn joined(&self, said: Messages) -> Messages {
        let mut counts = self.0.subscribe();
        let known = *counts.borrow_and_update();
        let changes = stream::unfold((counts, known), |(mut counts, known)| async move {
            counts.changed().await.ok()?;
            tokio::time::sleep(SETTLE).await;
            let now = *counts.borrow_and_update();
            Some((stream::iter(between(&known, &now)), (counts, now)))
        });
        let lists = self.clone();
        let rest = said.filter(move |one| ready(!one.as_ref().is_ok_and(|one| lists.note(one))));
        // The changes never end, so the end of the session has to be said.
        let rest = rest.chain(stream::iter([Err(broke_off())]));
        stream::select(rest, changes.flatten().map(Ok)).boxed()
    }
}

/// A notification for each list whose count is another.
fn between(known: &[u64], now: &[u64]) -> Vec<Message> {
    let lists = LISTS.iter().zip(known.iter().zip(now));
    let changed = lists.filter(|(_, (known, now))| known != now);
    let told = changed.map(|((method, _), _)| Message::Notification {
        method: (*method).to_owned(),
        params: Object::default(),
    });
    told.collect()
}
