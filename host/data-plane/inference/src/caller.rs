//! The caller's side of a call that runs in its own task: its response, and whether it has left.

use std::time::Duration;

use futures_util::StreamExt as _;
use kgents_exchange::{EventStream, Interaction, Reply, ReplyBody};
use kgents_ports::activity::Activity;
use kgents_types::{Failure, InferenceCall, Payload, ReplyHead};
use tokio::sync::{mpsc, oneshot, watch};

/// Events buffered for a slow caller before backpressure reaches the provider.
const EVENTS_MAX: usize = 32;
/// How long the provider is still read after the caller has left. Clients often leave right after
/// the last token, just before the usage arrives.
const GRACE: Duration = Duration::from_millis(100);
/// How much longer it is read while the text seems complete.
const USAGE_GRACE: Duration = Duration::from_secs(2);

enum Start {
    Whole(Reply),
    Stream(ReplyHead),
}

pub(crate) struct Caller {
    /// Taken when the response begins.
    start: Option<oneshot::Sender<Start>>,
    events: mpsc::Sender<Result<Payload, Failure>>,
    activity: Activity,
    expects_usage: watch::Sender<bool>,
}

impl Caller {
    /// Also returns the response. Dropping it, or its stream, means that the caller has left. It is
    /// `None` if the call ended without one.
    pub fn new() -> (Self, impl Future<Output = Option<Reply>>) {
        let (start, started) = oneshot::channel();
        let (events, mut received) = mpsc::channel(EVENTS_MAX);
        let activity = Activity::default();
        let keep_alives = activity.clone();
        let reply = async move {
            let (head, body) = match started.await {
                Ok(Start::Whole(reply)) => return Some(reply),
                Ok(Start::Stream(head)) => {
                    let stream =
                        futures_util::stream::poll_fn(move |context| received.poll_recv(context));
                    let events = EventStream::with_keep_alives(stream.boxed(), keep_alives);
                    (head, ReplyBody::Events(events))
                }
                Err(_) => return None,
            };
            Some(Reply { head, body })
        };
        (
            Self {
                start: Some(start),
                events,
                activity,
                expects_usage: watch::channel(false).0,
            },
            reply,
        )
    }

    pub fn has_left(&self) -> bool {
        self.events.is_closed()
    }

    /// Resolves shortly after the caller has left.
    pub fn left(&self) -> impl Future<Output = ()> + use<> {
        let events = self.events.clone();
        let mut expects_usage = self.expects_usage.subscribe();
        async move {
            events.closed().await;
            tokio::time::sleep(GRACE).await;
            let goes_on = expects_usage.wait_for(|is_expected| !*is_expected);
            let _ = tokio::time::timeout(USAGE_GRACE, goes_on).await;
        }
    }

    /// Delays [`Self::left`] for as long as the usage is near.
    pub fn expect_usage(&self, is_expected: bool) {
        self.expects_usage
            .send_if_modified(|old| std::mem::replace(old, is_expected) != is_expected);
    }

    /// Sends a comment, if the stream has begun.
    pub fn keep_alive(&self) {
        if self.start.is_none() {
            self.activity.record();
        }
    }

    /// Sends the head of a stream, unless it is sent already.
    pub fn begin_stream(&mut self, interaction: &Interaction) {
        if let Some(start) = self.start.take() {
            let _ = start.send(Start::Stream(interaction.head()));
        }
    }

    /// Sends an event of a stream that has begun.
    pub async fn send(&self, event: Payload) {
        let _ = self.events.send(Ok(event)).await;
    }

    /// Ends the response with `reply`. In a stream, its payload is the last event.
    pub async fn end(self, reply: Reply) {
        if let Some(start) = self.start {
            let _ = start.send(Start::Whole(reply));
        } else if let ReplyBody::Once(last) = reply.body {
            let needs_end = last.as_ref().is_ok_and(|last| !InferenceCall::is_end(last));
            let _ = self.events.send(last).await;
            if needs_end {
                self.send(InferenceCall::end()).await;
            }
        }
    }
}
