//! Notifies a subscriber at `/mcp` when its own lists change; see `own_lists`. It subscribes to
//! each server with sessions that the client has called. A subscription that ends is renewed only
//! by the next call, so that it keeps no idle program running.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use futures_util::stream::{self, BoxStream, SelectAll, StreamExt};
use tokio::time::{Interval, MissedTickBehavior};

use super::resource_watch::POLL_INTERVAL;
use super::{Exchange, Passthrough, agent_part};
use crate::ask::{Ask, Client, Event, Events, Service};
use crate::catalog::Offer;
use crate::client_lists::ClientLists;
use crate::modern::{ACKNOWLEDGED, LISTEN};
use crate::object::Object;

/// Streams the `list_changed` notifications of the `wanted` lists, such as `tools`.
pub(super) fn changes(
    exchange: Arc<dyn Exchange>,
    client: &Client,
    wanted: Vec<&'static str>,
) -> Events {
    let Some(lists) = client.lists.clone().filter(|_| !wanted.is_empty()) else {
        return stream::empty().boxed();
    };
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // A legacy client may open its stream after its first call, and does not list again then.
    let earlier_calls = if client.is_legacy {
        BTreeMap::new()
    } else {
        lists.calls()
    };
    let watch = Watch {
        exchange,
        client: Client {
            lacks_standalone_stream: true,
            ..client.clone()
        },
        wanted,
        poll,
        earlier_calls,
        late_changes: lists.late_changes(),
        lists,
        calls: BTreeMap::new(),
        subscribed: HashSet::new(),
        subscriptions: SelectAll::new(),
    };
    let next = |mut watch: Watch| async move { Some((watch.next().await, watch)) };
    stream::unfold(watch, next).boxed()
}

struct Watch {
    exchange: Arc<dyn Exchange>,
    client: Client,
    lists: Arc<ClientLists>,
    wanted: Vec<&'static str>,
    poll: Interval,
    late_changes: u64,
    /// The calls whose changes the client is taken to know.
    earlier_calls: BTreeMap<String, u64>,
    /// Its calls at the last poll.
    calls: BTreeMap<String, u64>,
    subscribed: HashSet<String>,
    subscriptions: SelectAll<BoxStream<'static, Heard>>,
}

enum Heard {
    Change(Event),
    /// The subscription to this server has ended.
    End(String),
}

impl Watch {
    async fn next(&mut self) -> Event {
        loop {
            tokio::select! {
                Some(heard) = self.subscriptions.next() => match heard {
                    Heard::Change(event) => return event,
                    Heard::End(server) => drop(self.subscribed.remove(&server)),
                },
                _ = self.poll.tick() => {
                    self.subscribe_to_called();
                    let before = std::mem::replace(&mut self.late_changes, self.lists.late_changes());
                    if before != self.late_changes && self.wanted.contains(&"tools") {
                        return changed("tools");
                    }
                }
            }
        }
    }

    fn subscribe_to_called(&mut self) {
        let calls = self.lists.calls();
        for (server, count) in &calls {
            if self.calls.get(server) == Some(count) || self.subscribed.contains(server) {
                continue;
            }
            let lists = self.changing_lists(server);
            if !lists.is_empty() {
                let may_have_missed = self.earlier_calls.get(server) != Some(count);
                let subscription = self.subscribe(server, lists, may_have_missed);
                self.subscriptions.push(subscription);
                self.subscribed.insert(server.clone());
            }
        }
        self.calls = calls;
    }

    /// The wanted lists whose changes the server reports in a session. The mesh's own subscription
    /// covers a server without sessions.
    fn changing_lists(&self, server: &str) -> Vec<&'static str> {
        let mut known = self.exchange.agents(agent_part(server)).into_iter();
        let offer = known.find(|known| known.name == server);
        let mut states = self.client.state.iter();
        let has_session = states.any(|state| !state.upstream_sessions(server).is_empty());
        let offer = offer.and_then(|known| known.offer);
        let offer = offer.filter(|offer| has_session || Offer::needs_session(offer));
        let about = offer.and_then(|offer| offer.member("about"));
        let about = about.and_then(|about| serde_json::from_slice::<Object>(about.as_bytes()).ok());
        let declared = about.unwrap_or_default().object("capabilities");
        let notifies = |list: &&str| declared.object(list).read("listChanged") == Some(true);
        self.wanted.iter().copied().filter(notifies).collect()
    }

    fn subscribe(
        &self,
        server: &str,
        lists: Vec<&'static str>,
        may_have_missed: bool,
    ) -> BoxStream<'static, Heard> {
        let mut filter = Object::default();
        for list in &lists {
            filter.set(&format!("{list}ListChanged"), &true);
        }
        let mut ask = Ask {
            method: LISTEN.to_owned(),
            client: self.client.clone(),
            ..Ask::default()
        };
        ask.params.set("notifications", &filter);
        let changes = move |event: Event| {
            let Event::Notification { method: heard, .. } = event else {
                return stream::iter(Vec::new());
            };
            // The call that led to the subscription may have changed a list.
            let is_missed = heard == ACKNOWLEDGED && may_have_missed;
            let lists = lists
                .iter()
                .filter(|list| is_missed || heard == method(list));
            stream::iter(Vec::from_iter(
                lists.map(|list| Heard::Change(changed(list))),
            ))
        };
        let end = stream::iter([Heard::End(server.to_owned())]);
        let server = Passthrough::new(Arc::clone(&self.exchange), server.to_owned());
        server
            .incidental()
            .answer(ask)
            .flat_map(changes)
            .chain(end)
            .boxed()
    }
}

fn method(list: &str) -> String {
    format!("notifications/{list}/list_changed")
}

fn changed(list: &str) -> Event {
    Event::Notification {
        method: method(list),
        params: Object::default(),
    }
}
