//! One in-flight request to a legacy server: its notifications, its requests to the client, and
//! its response.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};

use super::legacy::send_one_way;
use super::list_changes::flag;
use super::session::{INPUT_TIMEOUT, Session};
use super::{Outgoing, Server, Wire, continuity, ended_early, send_detached, task_call};
use crate::ask::{Client, Event, Events, INPUT_REQUIRED, RESULT_TYPE, name_member};
use crate::exchange_adapter::RESULT_SESSION;
use crate::fault::{self, Fault};
use crate::message::UPDATED;
use crate::message::{self, Id, Message};
use crate::object::{Object, Raw};

/// The key in `inputRequests`. One suffices, since legacy servers send one request at a time.
pub(super) const INPUT_KEY: &str = "request";

/// A request in flight, or a session's notification stream.
pub(super) struct Work {
    pub session: Arc<Session>,
    pub messages: BoxStream<'static, Result<Message, Fault>>,
    /// The server's unanswered request to the client, and its id.
    pub input_request: Option<(Id, Object)>,
    pub what: WorkKind,
}

/// The kind of reply that a client waits for.
pub(super) enum WorkKind {
    /// The response to a request.
    Answer(PendingRequest),
    /// Notifications that match this `subscriptions/listen` filter.
    Changes(Object),
}

/// A request that awaits its response. Dropping it cancels the request.
pub(super) struct PendingRequest {
    /// The key that a retry with input must match.
    pub about: RequestSubject,
    pub wire: Arc<dyn Wire>,
    pub session: Arc<Session>,
    /// The request id; `None` once the response has arrived.
    pub id: Option<Id>,
    /// The client's progress token. Upstream, the request id replaces it, because clients may share
    /// a session.
    pub token: Option<Raw>,
}

/// A request's method, target and arguments. The server resumes the original request, so a retry
/// must match it; otherwise a different request would be authorized and audited.
pub(super) struct RequestSubject {
    method: String,
    name: Option<String>,
    arguments: Object,
}

impl RequestSubject {
    pub fn of(method: &str, params: &Object) -> Self {
        Self {
            method: method.to_owned(),
            name: name_member(method).and_then(|member| params.text(member)),
            arguments: params.object("arguments"),
        }
    }

    /// Compares two subjects, ignoring JSON formatting.
    fn matches(&self, other: &Self) -> bool {
        let read = |of: &Self| serde_json::to_value(&of.arguments).ok();
        let is_alike = || read(self).is_some_and(|ours| Some(ours) == read(other));
        (&self.method, &self.name) == (&other.method, &other.name)
            && (self.arguments == other.arguments || is_alike())
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        // The stdio transport sends cancellations itself.
        let Some(id) = self.id.take().filter(|_| !self.wire.is_shared()) else {
            return;
        };
        let mut params = Object::default();
        params.set("requestId", &id);
        let cancelled = Outgoing {
            body: Some(message::request(None, "notifications/cancelled", &params)),
            headers: self.session.headers(),
            ..Outgoing::default()
        };
        // Keep the session alive until the cancellation is sent.
        send_detached(&self.wire, cancelled, Some(Arc::clone(&self.session)));
    }
}

impl WorkKind {
    /// Whether a request with this subject may resume the work.
    pub fn is_of(&self, about: &RequestSubject) -> bool {
        match self {
            Self::Answer(pending) => pending.about.matches(about),
            Self::Changes(_) => true,
        }
    }

    /// Rewrites a notification for the client. Returns `None` if the client should not get it.
    fn filter_notification(
        &self,
        client: &Client,
        method: &str,
        mut params: Object,
    ) -> Option<Object> {
        let is_wanted = match (self, method) {
            (Self::Answer(pending), "notifications/progress") => {
                params.set("progressToken", pending.token.as_ref()?);
                true
            }
            (Self::Answer(_), "notifications/message") => {
                client.wants_log(params.text("level").as_deref())
            }
            // Since 2026-07-28, updates arrive only on the subscription stream.
            (Self::Answer(_), UPDATED) => client.is_legacy,
            (Self::Answer(_), _) => client.is_legacy || flag(method).is_none(),
            (Self::Changes(filter), _) => match flag(method) {
                Some(flag) => filter.read(flag) == Some(true),
                None if method == UPDATED => {
                    let watched: Vec<String> = filter.read("resourceSubscriptions")?;
                    let uri = params.text("uri")?;
                    // The URI may be a sub-resource of a subscribed one.
                    watched.iter().any(|watched| uri.starts_with(watched))
                }
                None => client.is_legacy || method == ACKNOWLEDGED,
            },
        };
        is_wanted.then_some(params)
    }
}

/// The first notification of a subscription stream.
pub(super) const ACKNOWLEDGED: &str = "notifications/subscriptions/acknowledged";

/// Streams the work's events until it ends or needs client input.
pub(super) fn events(server: Arc<Server>, client: Client, work: Work) -> Events {
    let state = Some((server, client, work));
    stream::unfold(state, |state| async move {
        let (server, client, mut work) = state?;
        loop {
            if work.input_request.is_some() {
                return Some((Event::End(input_required(&server, &client, work)), None));
            }
            match work.messages.next().await {
                Some(Ok(Message::Response { mut outcome, .. })) => {
                    if let WorkKind::Answer(pending) = &mut work.what {
                        pending.id = None;
                        if pending.about.method == "tools/list" {
                            outcome =
                                outcome.map(|list| task_call::as_ordinary(&work.session, list));
                        }
                        if let (Ok(result), Some(_)) = (&mut outcome, &pending.about.name)
                            && let Some(name) = continuity::name(&server, &client, &work.session)
                        {
                            result.set(RESULT_SESSION, &name);
                        }
                        if !server.keeps_session(&client) {
                            server.sessions.return_to_pool(&client, &work.session);
                        }
                    }
                    return Some((Event::End(outcome.map_err(to_modern_fault)), None));
                }
                Some(Ok(Message::Notification { method, params })) => {
                    if let Some(params) = work.what.filter_notification(&client, &method, params) {
                        let event = Event::Notification { method, params };
                        return Some((event, Some((server, client, work))));
                    }
                }
                Some(Ok(Message::Request { id, method, params })) => {
                    // Since 2026-07-28, a subscription stream carries no requests.
                    let can_be_asked = matches!(work.what, WorkKind::Answer(_))
                        || (client.is_legacy && !client.lacks_standalone_stream);
                    match input_request(&client, can_be_asked, &method, params) {
                        Ok(request) => work.input_request = Some((id, request)),
                        Err(outcome) => {
                            let response = message::response(Some(&id), &outcome);
                            if let Err(fault) = send_one_way(&server, &work.session, response).await
                            {
                                // The original request did reach the server.
                                let fault = Fault {
                                    is_undelivered: false,
                                    ..fault
                                };
                                return Some((Event::End(Err(fault)), None));
                            }
                        }
                    }
                }
                Some(Err(fault)) => return Some((Event::End(Err(fault)), None)),
                None => return Some((Event::End(Err(ended_early())), None)),
            }
        }
    })
    .boxed()
}

/// Builds the input request for the client. `Err` holds the response if no client is needed or
/// the client cannot answer.
pub(super) fn input_request(
    client: &Client,
    can_be_asked: bool,
    method: &str,
    params: Object,
) -> Result<Object, Result<Object, Fault>> {
    let needed = match method {
        "ping" => return Err(Ok(Object::default())),
        "elicitation/create" => "elicitation",
        "sampling/createMessage" => "sampling",
        "roots/list" => "roots",
        // The client runs one of the requests above as a task.
        "tasks/get" | "tasks/result" | "tasks/cancel" | "tasks/list" => "tasks",
        other => return Err(Err(Fault::method(other))),
    };
    if !can_be_asked || !client.capabilities.has(needed) {
        return Err(Err(Fault::method(method)));
    }
    let mut request = Object::default();
    request.set("method", &method);
    request.set("params", &params);
    Ok(request)
}

/// Suspends the work and builds the input-required result.
fn input_required(server: &Arc<Server>, client: &Client, work: Work) -> Result<Object, Fault> {
    let request = work
        .input_request
        .as_ref()
        .map(|(_, request)| request.clone());
    let too_many = || {
        Fault::new(
            fault::INTERNAL,
            "too many requests are waiting for client input",
        )
    };
    let request_state = server.sessions.park(client, work).ok_or_else(too_many)?;
    let mut requests = Object::default();
    requests.set(INPUT_KEY, &request);
    let mut result = Object::default();
    result.set(RESULT_TYPE, &INPUT_REQUIRED);
    result.set("inputRequests", &requests);
    result.set("requestState", &request_state);
    let server = Arc::downgrade(server);
    tokio::spawn(async move {
        tokio::time::sleep(INPUT_TIMEOUT).await;
        if let Some(server) = server.upgrade() {
            server.sessions.give_up(&request_state);
        }
    });
    Ok(result)
}

/// Maps a missing resource to its modern error code.
fn to_modern_fault(mut fault: Fault) -> Fault {
    if fault.code == fault::RESOURCE_NOT_FOUND {
        fault.code = fault::INVALID_PARAMS;
    }
    fault
}
