//! Keeps a resource subscription to one upstream server alive. It resubscribes after a restart
//! or a closed stream, and after a denial once the mesh's state has changed.

use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::listen::LOOK_EVERY;
use super::{Passthrough, servers};
use crate::ask::{Ask, Client, Event, Events, Service};
use crate::backoff::Backoff;
use crate::fault::{self, Fault};
use crate::modern::{self, ACKNOWLEDGED, LISTEN};
use crate::object::Object;

/// What tells that a resource has changed.
pub(super) const UPDATED: &str = "notifications/resources/updated";

/// How long a server may take to agree: one that is silent holds up no other.
const AGREES_WITHIN: Duration = Duration::from_secs(4);

/// Tells of changes of these resources of a server, from when it has agreed to. Gives first those
/// that it has not refused, by their names here.
pub(super) async fn changes(
    passed: Passthrough,
    agent: String,
    uris: Vec<String>,
    client: Client,
) -> (Vec<String>, Events) {
    let mut params = Object::default();
    params.set("notifications", &json!({ "resourceSubscriptions": uris }));
    let ask = Ask {
        method: LISTEN.to_owned(),
        params,
        // In the session of its calls, if they have one: a server may tell only who caused it.
        client: Client {
            hears_in_calls: true,
            ..client
        },
        mirrored: Vec::new(),
    };
    let found = passed.found();
    let mut events = passed.answer(ask.clone()).fuse().boxed();
    let first = timeout(AGREES_WITHIN, first_event(&mut events)).await;
    let first = first.ok().flatten();
    let agreed = agreed(&uris, first.as_ref()).into_iter();
    let agreed = agreed.map(|own| servers::uri(&agent, own)).collect();
    let watched = ResourceWatch {
        found,
        // It is heard again, since it may be the last.
        events: stream::iter(first).chain(events).boxed(),
        passed,
        agent,
        uris,
        ask,
        is_refused: false,
        backoff: Backoff::new(),
    };
    let changes = stream::unfold(watched, |mut watched| async move {
        let event = watched.next().await;
        Some((event, watched))
    });
    (agreed, changes.boxed())
}

/// What a server says first, but for that it will say something.
async fn first_event(events: &mut Events) -> Option<Event> {
    loop {
        match events.next().await {
            Some(Event::Opened) => {}
            first => return first,
        }
    }
}

/// Those of the resources that a server has not refused by its first word. One that is silent or
/// broken may still tell of them all.
fn agreed<'a>(uris: &'a [String], first: Option<&Event>) -> Vec<&'a str> {
    let agreed = match first {
        Some(Event::Notification { method, params }) if method == ACKNOWLEDGED => {
            modern::agreed(params)
        }
        Some(Event::End(Err(fault))) if is_refusal(fault) => Vec::new(),
        _ => uris.to_vec(),
    };
    let uris = uris.iter().map(String::as_str);
    uris.filter(|uri| agreed.iter().any(|agreed| agreed == uri))
        .collect()
}

struct ResourceWatch {
    passed: Passthrough,
    agent: String,
    /// The resources, as the server calls them.
    uris: Vec<String>,
    ask: Ask,
    events: Events,
    /// What callers could find here when it was listened to last.
    found: u64,
    /// Whether it was refused since, and has not heard the server again.
    is_refused: bool,
    backoff: Backoff,
}

impl ResourceWatch {
    /// The next change.
    async fn next(&mut self) -> Event {
        loop {
            match self.events.next().await {
                Some(Event::Notification { method, mut params }) if method == UPDATED => {
                    let own = params.text("uri").unwrap_or_default();
                    params.set("uri", &servers::uri(&self.agent, &own));
                    return Event::Notification { method, params };
                }
                // That it has agreed is not its to say here.
                Some(Event::Opened | Event::Notification { .. }) => self.catch_up(),
                // What the caller showed counts no more: it has to listen again itself.
                Some(Event::End(Err(fault))) if fault.is_unauthenticated() => {
                    return Event::End(Err(fault));
                }
                Some(Event::End(Err(fault))) if is_refusal(&fault) => {
                    self.is_refused = true;
                    while self.passed.found() == self.found {
                        sleep(LOOK_EVERY).await;
                    }
                    self.again().await;
                }
                Some(Event::End(_)) | None => self.again().await,
            }
        }
    }

    /// Tells of each resource after a refusal: nobody knows which have changed meanwhile.
    fn catch_up(&mut self) {
        if !std::mem::take(&mut self.is_refused) {
            return;
        }
        let changed = self.uris.iter().map(|uri| Event::Notification {
            method: UPDATED.to_owned(),
            params: Object::of(&json!({ "uri": uri })),
        });
        let changed: Vec<Event> = changed.collect();
        let events = std::mem::replace(&mut self.events, stream::empty().boxed());
        self.events = stream::iter(changed).chain(events).boxed();
    }

    async fn again(&mut self) {
        self.backoff.wait().await;
        self.found = self.passed.found();
        self.events = self.passed.answer(self.ask.clone());
    }
}

/// Whether it would be said again until something changes: the caller may not listen there, there
/// is no such server, or it does not know the question.
fn is_refusal(fault: &Fault) -> bool {
    fault.status.is_some() || matches!(fault.code, fault::INVALID_PARAMS | fault::METHOD_NOT_FOUND)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange_adapter;
    use crate::mesh::{Answered, Exchange, Known, Replied, Revision};
    use futures_util::FutureExt;
    use futures_util::future::{BoxFuture, join_all};
    use kgents_types::{Call, Failure, FailureKind, ReplyHead};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::sync::Notify;

    /// A server that ends its stream after each change; or a mesh that refuses until its policies
    /// are others.
    #[derive(Default)]
    struct Brief {
        /// When it answers; at once where nobody is waited for.
        answers: Option<Arc<Notify>>,
        refusal: Option<FailureKind>,
        policies: AtomicU64,
        /// How often somebody wanted to listen.
        asked: AtomicU64,
    }

    impl Exchange for Brief {
        fn run(&self, _: Call) -> BoxFuture<'static, Replied> {
            self.asked.fetch_add(1, Ordering::SeqCst);
            let is_first = self.policies.load(Ordering::SeqCst) == 0;
            let body = match self.refusal.filter(|_| is_first) {
                Some(kind) => Answered::Once(Err(Failure::new(kind, "no"))),
                None => {
                    let changed = Event::Notification {
                        method: UPDATED.to_owned(),
                        params: Object::of(&json!({ "uri": "file:///x" })),
                    };
                    let broken = Event::End(Err(Fault::unsent("it was started anew")));
                    let events = [Event::Opened, changed, broken].map(exchange_adapter::piece);
                    Answered::Events(stream::iter(events).boxed())
                }
            };
            let head = ReplyHead::default();
            let answers = self.answers.clone();
            Box::pin(async move {
                if let Some(answers) = answers {
                    answers.notified().await;
                }
                Replied { head, body }
            })
        }

        fn revision(&self) -> Revision {
            Revision {
                found: self.policies.load(Ordering::SeqCst),
                ..Revision::default()
            }
        }

        fn agents(&self, _: &str) -> Vec<Known> {
            Vec::new()
        }
    }

    async fn watched(refusal: Option<FailureKind>) -> (Arc<Brief>, Events) {
        let mesh = Arc::new(Brief {
            refusal,
            ..Brief::default()
        });
        let exchange = Arc::clone(&mesh) as Arc<dyn Exchange>;
        let passed = Passthrough::new(exchange, "files".to_owned());
        let uris = vec!["file:///x".to_owned()];
        let changes = changes(passed, "files".to_owned(), uris, Client::default());
        let (agreed, events) = changes.await;
        assert_eq!(agreed.is_empty(), refusal.is_some());
        (mesh, events)
    }

    #[tokio::test]
    async fn nothing_is_agreed_on_before_the_server_has_answered() {
        let answers = Arc::<Notify>::default();
        let mesh = Brief {
            answers: Some(Arc::clone(&answers)),
            ..Brief::default()
        };
        let passed = Passthrough::new(Arc::new(mesh), "files".to_owned());
        let uris = vec!["file:///x".to_owned()];
        let changes = changes(passed, "files".to_owned(), uris, Client::default());
        let mut changes = Box::pin(changes);
        assert!((&mut changes).now_or_never().is_none());
        answers.notify_one();
        let (agreed, _) = changes.await;
        assert_eq!(agreed, ["kgents+files+file:///x"]);
    }

    #[test]
    fn what_a_server_leaves_out_is_not_agreed_on() {
        let uris = ["a", "b"].map(str::to_owned);
        let says = |agreed: serde_json::Value| Event::Notification {
            method: ACKNOWLEDGED.to_owned(),
            params: Object::of(&json!({ "notifications": agreed })),
        };
        let one = says(json!({ "resourceSubscriptions": ["b"] }));
        assert_eq!(agreed(&uris, Some(&one)), ["b"]);
        assert!(agreed(&uris, Some(&says(json!({})))).is_empty());
        assert_eq!(agreed(&uris, None), ["a", "b"], "it may still agree");
    }

    /// Hears of two changes.
    async fn hear(events: Events) {
        let told: Vec<Event> = events.take(2).collect().await;
        assert_eq!(told.len(), 2);
        for event in told {
            let Event::Notification { params, .. } = event else {
                panic!("{event:?}");
            };
            assert_eq!(params.text("uri").unwrap(), "kgents+files+file:///x");
        }
    }

    #[tokio::test]
    async fn a_server_that_has_ended_its_stream_is_listened_to_again() {
        let (mesh, events) = watched(None).await;
        hear(events).await;
        assert_eq!(mesh.asked.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn who_was_refused_hears_again_once_it_may_and_what_it_has_missed() {
        let kinds = [FailureKind::UnknownAgent, FailureKind::Denied];
        let refused = kinds.map(|kind| async move {
            let (mesh, mut events) = watched(Some(kind)).await;
            assert!(events.next().now_or_never().is_none(), "{kind:?}");
            mesh.policies.store(1, Ordering::SeqCst);
            hear(events).await;
            assert_eq!(mesh.asked.load(Ordering::SeqCst), 2, "{kind:?}");
        });
        join_all(refused).await;
    }

    #[tokio::test]
    async fn who_is_not_known_any_more_has_to_listen_again_itself() {
        // A caller whose token has expired comes back with another one.
        let (_, mut events) = watched(Some(FailureKind::Unauthenticated)).await;
        let ended = events.next().await;
        assert!(matches!(ended, Some(Event::End(Err(_)))), "{ended:?}");
    }
}
