//! Passes a client's responses and cancellations to its requests in flight on a former leader.
//!
//! They arrive at the next leader, which does not know those requests. Each waits there briefly,
//! and the former leader polls for the ones that it expects.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::Sessions;
use super::session::Session;
use crate::fault::Fault;
use crate::message::{self, Id, Message};
use crate::object::Object;

/// Many polls of a former leader.
const OFFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Names a message that a client may send about a request in flight.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Awaited {
    session: String,
    request: String,
    is_cancellation: bool,
}

/// The messages that wait for a former leader, each with the signal that it was taken.
pub(super) type Offers = Mutex<HashMap<Awaited, (String, oneshot::Sender<()>)>>;

impl Awaited {
    fn new(session: &Session, request: &str, is_cancellation: bool) -> Self {
        Self {
            session: session.id.clone(),
            request: request.to_owned(),
            is_cancellation,
        }
    }
}

impl Sessions {
    /// Whether a session is being opened, which only the leader can save.
    #[must_use]
    pub fn is_opening(&self) -> bool {
        Arc::strong_count(&self.0.opening) > 1
    }

    /// On a former leader: the messages that its requests may get.
    #[must_use]
    pub fn awaited(&self) -> Vec<Awaited> {
        let mut awaited = Vec::new();
        for session in self.0.all() {
            let [pending, running] = session.open_requests();
            awaited.extend(pending.iter().map(|id| Awaited::new(&session, id, false)));
            awaited.extend(running.iter().map(|id| Awaited::new(&session, id, true)));
        }
        awaited
    }

    /// On the leader: takes those of the messages that have arrived.
    #[must_use]
    pub fn take(&self, awaited: Vec<Awaited>) -> Vec<(Awaited, String)> {
        let mut offers = self.1.lock();
        let take = |awaited| {
            let (message, taken) = offers.remove(&awaited)?;
            taken.send(()).ok().map(|()| (awaited, message))
        };
        awaited.into_iter().filter_map(take).collect()
    }

    /// On a former leader: passes a taken message to its request.
    pub fn deliver(&self, awaited: &Awaited, message: &str) {
        for session in self
            .0
            .all()
            .iter()
            .filter(|session| session.id == awaited.session)
        {
            if awaited.is_cancellation {
                session.cancel(&awaited.request);
            } else if let Ok(Message::Response {
                id: Some(id),
                outcome,
            }) = Message::read(message.as_bytes())
            {
                session.answered(&id, outcome);
            }
        }
    }

    pub(super) async fn offer_cancellation(&self, session: &Session, request: &str) {
        self.offer(session, Awaited::new(session, request, true), String::new())
            .await;
    }

    /// Returns whether a former leader has taken the response.
    pub(super) async fn offer_response(
        &self,
        session: &Session,
        id: &Id,
        outcome: &Result<Object, Fault>,
    ) -> bool {
        let message = String::from_utf8_lossy(&message::response(Some(id), outcome)).into_owned();
        self.offer(session, Awaited::new(session, id.as_str(), false), message)
            .await
    }

    async fn offer(&self, session: &Session, awaited: Awaited, message: String) -> bool {
        if !session.is_resumed {
            return false;
        }
        let remove_abandoned = || self.1.lock().retain(|_, (_, taken)| !taken.is_closed());
        let (sender, taken) = oneshot::channel();
        remove_abandoned();
        self.1.lock().insert(awaited, (message, sender));
        let result = tokio::time::timeout(OFFER_TIMEOUT, taken).await;
        remove_abandoned();
        matches!(result, Ok(Ok(())))
    }
}
