//! The events of a streamed response.

use super::stream::Relay;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use kgents_types::{Failure, Payload};

/// Events on their way to the caller.
pub struct EventStream(Source);

enum Source {
    Relayed(Box<Relay>),
    Detached(BoxStream<'static, Result<Payload, Failure>>),
}

impl EventStream {
    pub(super) fn relayed(relay: Relay) -> Self {
        Self(Source::Relayed(Box::new(relay)))
    }

    /// The events of a task that records the outcome itself, before it sends the last one.
    pub fn detached(events: BoxStream<'static, Result<Payload, Failure>>) -> Self {
        Self(Source::Detached(events))
    }

    /// The next event; `None` at the end. A failure is the last event. Dropping the future loses
    /// no event.
    pub async fn next(&mut self) -> Option<Result<Payload, Failure>> {
        match &mut self.0 {
            Source::Relayed(relay) => relay.next().await,
            Source::Detached(events) => events.next().await,
        }
    }
}
