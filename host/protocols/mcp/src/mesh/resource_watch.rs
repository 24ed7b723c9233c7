//! Keeps a resource subscription to one upstream server alive. It resubscribes after a restart
//! or a closed stream, and after a denial once the mesh's state has changed.

use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{Passthrough, servers};
use crate::ask::{Ask, Client, Event, Events, Service};
use crate::backoff::Backoff;
use crate::fault::{self, Fault};
use crate::message::UPDATED;
use crate::modern::{self, ACKNOWLEDGED, LISTEN};
use crate::object::Object;

/// The polling interval. A poll reads a few counters, so writers need not track subscribers.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The acknowledgement timeout, so that a silent server does not delay the others.
const ACK_TIMEOUT: Duration = Duration::from_secs(4);

/// Subscribes to a server's resources. Returns the prefixed URIs that it did not reject, and
/// their change notifications.
pub(super) async fn changes(
    server: Passthrough,
    agent: String,
    uris: Vec<String>,
    client: Client,
) -> (Vec<String>, Events) {
    let mut params = Object::default();
    params.set("notifications", &json!({ "resourceSubscriptions": uris }));
    let ask = Ask {
        method: LISTEN.to_owned(),
        params,
        // Share the session of the client's calls: a server may notify only that session.
        client: Client {
            lacks_standalone_stream: true,
            ..client
        },
        mirrored: Vec::new(),
    };
    let found = server.found();
    let mut events = server.answer(ask.clone()).fuse().boxed();
    let first = timeout(ACK_TIMEOUT, first_event(&mut events)).await;
    let first = first.ok().flatten();
    let agreed = agreed(&uris, first.as_ref()).into_iter();
    let agreed = agreed
        .map(|upstream_uri| servers::uri(&agent, upstream_uri))
        .collect();
    let watched = ResourceWatch {
        found,
        // Put the first event back, since it may end the stream.
        events: stream::iter(first).chain(events).boxed(),
        server,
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

/// Returns the first event other than [`Event::Opened`].
async fn first_event(events: &mut Events) -> Option<Event> {
    loop {
        match events.next().await {
            Some(Event::Opened) => {}
            first => return first,
        }
    }
}

/// Returns the URIs that the first event does not reject. A silent or failing server rejects none.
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
    server: Passthrough,
    agent: String,
    /// The resource URIs, without the mesh's prefix.
    uris: Vec<String>,
    ask: Ask,
    events: Events,
    /// The discovery revision at the last subscription attempt.
    found: u64,
    /// Whether the subscription was denied and has not recovered yet.
    is_refused: bool,
    backoff: Backoff,
}

impl ResourceWatch {
    /// Waits for the next change.
    async fn next(&mut self) -> Event {
        loop {
            match self.events.next().await {
                Some(Event::Notification { method, mut params }) if method == UPDATED => {
                    let upstream_uri = params.text("uri").unwrap_or_default();
                    params.set("uri", &servers::uri(&self.agent, &upstream_uri));
                    return Event::Notification { method, params };
                }
                // The upstream acknowledgement is not forwarded.
                Some(Event::Opened | Event::Notification { .. }) => self.catch_up(),
                // The token is no longer valid, so the caller must resubscribe.
                Some(Event::End(Err(fault))) if fault.is_unauthenticated() => {
                    return Event::End(Err(fault));
                }
                Some(Event::End(Err(fault))) if is_refusal(&fault) => {
                    self.is_refused = true;
                    while self.server.found() == self.found {
                        sleep(POLL_INTERVAL).await;
                    }
                    self.resubscribe().await;
                }
                Some(Event::End(_)) | None => self.resubscribe().await,
            }
        }
    }

    /// Reports every resource as changed after a denial, since updates may have been missed.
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

    async fn resubscribe(&mut self) {
        self.backoff.wait().await;
        self.found = self.server.found();
        self.events = self.server.answer(self.ask.clone());
    }
}

/// Whether a retry would fail the same way: access denied, unknown server or unknown method.
fn is_refusal(fault: &Fault) -> bool {
    fault.status.is_some() || matches!(fault.code, fault::INVALID_PARAMS | fault::METHOD_NOT_FOUND)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange_adapter;
    use crate::mesh::{AgentToolInfo, Answered, CallResponse, Exchange, Revision};
    use futures_util::FutureExt;
    use futures_util::future::{BoxFuture, join_all};
    use kgents_types::{Call, Failure, FailureKind, ReplyHead};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::sync::Notify;

    /// A server that ends its stream after each change. With `refusal`, it rejects calls until the
    /// policies change.
    #[derive(Default)]
    struct FakeExchange {
        /// Delays the response until notified, if set.
        answers: Option<Arc<Notify>>,
        refusal: Option<FailureKind>,
        policies: AtomicU64,
        /// The number of subscription attempts.
        attempts: AtomicU64,
    }

    impl Exchange for FakeExchange {
        fn run(&self, _: Call) -> BoxFuture<'static, CallResponse> {
            self.attempts.fetch_add(1, Ordering::SeqCst);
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
                CallResponse { head, body }
            })
        }

        fn revision(&self) -> Revision {
            Revision {
                found: self.policies.load(Ordering::SeqCst),
                ..Revision::default()
            }
        }

        fn agents(&self, _: &str) -> Vec<AgentToolInfo> {
            Vec::new()
        }
    }

    async fn watched(refusal: Option<FailureKind>) -> (Arc<FakeExchange>, Events) {
        let mesh = Arc::new(FakeExchange {
            refusal,
            ..FakeExchange::default()
        });
        let exchange = Arc::clone(&mesh) as Arc<dyn Exchange>;
        let server = Passthrough::new(exchange, "files".to_owned());
        let uris = vec!["file:///x".to_owned()];
        let changes = changes(server, "files".to_owned(), uris, Client::default());
        let (agreed, events) = changes.await;
        assert_eq!(agreed.is_empty(), refusal.is_some());
        (mesh, events)
    }

    #[tokio::test]
    async fn the_acknowledgement_waits_for_the_server() {
        let answers = Arc::<Notify>::default();
        let mesh = FakeExchange {
            answers: Some(Arc::clone(&answers)),
            ..FakeExchange::default()
        };
        let server = Passthrough::new(Arc::new(mesh), "files".to_owned());
        let uris = vec!["file:///x".to_owned()];
        let changes = changes(server, "files".to_owned(), uris, Client::default());
        let mut changes = Box::pin(changes);
        assert!((&mut changes).now_or_never().is_none());
        answers.notify_one();
        let (agreed, _) = changes.await;
        assert_eq!(agreed, ["kgents+files+file:///x"]);
    }

    #[test]
    fn uris_that_the_server_omits_are_not_acknowledged() {
        let uris = ["a", "b"].map(str::to_owned);
        let acknowledgement = |agreed: serde_json::Value| Event::Notification {
            method: ACKNOWLEDGED.to_owned(),
            params: Object::of(&json!({ "notifications": agreed })),
        };
        let one = acknowledgement(json!({ "resourceSubscriptions": ["b"] }));
        assert_eq!(agreed(&uris, Some(&one)), ["b"]);
        assert!(agreed(&uris, Some(&acknowledgement(json!({})))).is_empty());
        assert_eq!(
            agreed(&uris, None),
            ["a", "b"],
            "silence is not a rejection"
        );
    }

    /// Expects two change notifications.
    async fn expect_two_updates(events: Events) {
        let received: Vec<Event> = events.take(2).collect().await;
        assert_eq!(received.len(), 2);
        for event in received {
            let Event::Notification { params, .. } = event else {
                panic!("{event:?}");
            };
            assert_eq!(params.text("uri").unwrap(), "kgents+files+file:///x");
        }
    }

    #[tokio::test]
    async fn a_closed_stream_is_resubscribed() {
        let (mesh, events) = watched(None).await;
        expect_two_updates(events).await;
        assert_eq!(mesh.attempts.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn a_denied_subscriber_catches_up_once_allowed() {
        let kinds = [FailureKind::UnknownAgent, FailureKind::Denied];
        let refused = kinds.map(|kind| async move {
            let (mesh, mut events) = watched(Some(kind)).await;
            assert!(events.next().now_or_never().is_none(), "{kind:?}");
            mesh.policies.store(1, Ordering::SeqCst);
            expect_two_updates(events).await;
            assert_eq!(mesh.attempts.load(Ordering::SeqCst), 2, "{kind:?}");
        });
        join_all(refused).await;
    }

    #[tokio::test]
    async fn an_expired_token_ends_the_subscription() {
        // A caller whose token has expired must reconnect with a new one.
        let (_, mut events) = watched(Some(FailureKind::Unauthenticated)).await;
        let ended = events.next().await;
        assert!(matches!(ended, Some(Event::End(Err(_)))), "{ended:?}");
    }
}
