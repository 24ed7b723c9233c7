//! The events of a streamed response.

use super::stream::Relay;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use kgents_ports::activity::Activity;
use kgents_types::{Failure, Payload};

/// The events to send to the caller.
pub struct EventStream(Source);

enum Source {
    Relayed(Box<Relay>),
    Detached(
        BoxStream<'static, Result<Payload, Failure>>,
        Option<Activity>,
    ),
}

impl EventStream {
    pub(crate) fn relayed(relay: Relay) -> Self {
        Self(Source::Relayed(Box::new(relay)))
    }

    /// Wraps the events of a background task. That task records the outcome before it sends the
    /// last event.
    pub fn detached(events: BoxStream<'static, Result<Payload, Failure>>) -> Self {
        Self(Source::Detached(events, None))
    }

    /// Like [`Self::detached`], for a task that also records keep-alives in `activity`.
    pub fn with_keep_alives(
        events: BoxStream<'static, Result<Payload, Failure>>,
        activity: Activity,
    ) -> Self {
        Self(Source::Detached(events, Some(activity)))
    }

    /// The events as a `Stream`.
    pub fn into_stream(self) -> BoxStream<'static, Result<Payload, Failure>> {
        let next = |mut events: Self| async move { Some((events.next().await?, events)) };
        futures_util::stream::unfold(self, next).boxed()
    }

    /// The agent's keep-alives.
    pub fn activity(&self) -> Option<Activity> {
        match &self.0 {
            Source::Relayed(relay) => relay.activity(),
            Source::Detached(_, activity) => activity.clone(),
        }
    }

    /// The next event; `None` at the end. A failure is the last event. Dropping the future loses
    /// no event.
    pub async fn next(&mut self) -> Option<Result<Payload, Failure>> {
        match &mut self.0 {
            Source::Relayed(relay) => relay.next().await,
            Source::Detached(events, _) => events.next().await,
        }
    }
}
