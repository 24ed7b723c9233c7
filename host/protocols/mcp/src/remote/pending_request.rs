//! One in-flight request to a legacy server: its notifications, its requests to the client, and
//! its response.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};

use super::legacy::tell;
use super::list_changes::flag;
use super::session::{PATIENCE, Session};
use super::{Outgoing, Server, Wire, broke_off, send_detached};
use crate::ask::{Client, Event, Events, INPUT_REQUIRED, RESULT_TYPE, name_member};
use crate::fault::{self, Fault};
use crate::message::{self, Id, Message};
use crate::object::{Object, Raw};

/// Under which key a client is asked: a server of these revisions asks one thing at a time.
pub(super) const ASKED: &str = "request";

/// A request that the server works on, or the stream of what a session is told.
pub(super) struct Work {
    pub session: Arc<Session>,
    pub messages: BoxStream<'static, Result<Message, Fault>>,
    /// What the server has asked and not been told, and under which id.
    pub asked: Option<(Id, Object)>,
    pub what: WorkKind,
}

/// What a client wants of a server.
pub(super) enum WorkKind {
    /// An answer.
    Answer(PendingRequest),
    /// To be told of this: a filter as `subscriptions/listen` has it.
    Changes(Object),
}

/// A request without an answer yet. Dropping it cancels it.
pub(super) struct PendingRequest {
    /// What it is about, as whoever gives answers for it has to say again.
    pub about: RequestSubject,
    pub wire: Arc<dyn Wire>,
    pub session: Arc<Session>,
    /// None once it is answered.
    pub id: Option<Id>,
    /// What its client calls its progress; to the server that has the request's id, since
    /// several clients may share a session.
    pub token: Option<Raw>,
}

/// What a request is about. The server goes on with that, so who gives answers for it may not
/// have anything else judged and recorded.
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

    /// Whether it is the same, however its arguments are written.
    fn is(&self, other: &Self) -> bool {
        let read = |of: &Self| serde_json::to_value(&of.arguments).ok();
        let is_alike = || read(self).is_some_and(|ours| Some(ours) == read(other));
        (&self.method, &self.name) == (&other.method, &other.name)
            && (self.arguments == other.arguments || is_alike())
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        // Over standard streams the wire itself does it.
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
        // Else the server may not know any more what is cancelled.
        send_detached(&self.wire, cancelled, Some(Arc::clone(&self.session)));
    }
}

impl WorkKind {
    /// Whether answers to a question about this may come with it.
    pub fn is_of(&self, about: &RequestSubject) -> bool {
        match self {
            Self::Answer(asking) => asking.about.is(about),
            Self::Changes(_) => true,
        }
    }

    /// A notification as its client is to have it; none where it is not for that client.
    fn told(&self, client: &Client, method: &str, mut params: Object) -> Option<Object> {
        let is_wanted = match (self, method) {
            (Self::Answer(asking), "notifications/progress") => {
                params.set("progressToken", asking.token.as_ref()?);
                true
            }
            (Self::Answer(_), "notifications/message") => {
                client.wants_log(params.text("level").as_deref())
            }
            // What was subscribed to comes with its subscription since 2026-07-28.
            (Self::Answer(_), "notifications/resources/updated") => client.is_legacy,
            (Self::Answer(_), _) => client.is_legacy || flag(method).is_none(),
            (Self::Changes(wanted), _) => match flag(method) {
                Some(flag) => wanted.read(flag) == Some(true),
                None if method == "notifications/resources/updated" => {
                    let watched: Vec<String> = wanted.read("resourceSubscriptions")?;
                    let uri = params.text("uri")?;
                    // It may be a part of what is watched.
                    watched.iter().any(|watched| uri.starts_with(watched))
                }
                None => client.is_legacy || method == ACKNOWLEDGED,
            },
        };
        is_wanted.then_some(params)
    }
}

/// What a stream of changes begins with.
pub(super) const ACKNOWLEDGED: &str = "notifications/subscriptions/acknowledged";

/// What comes of it, up to its end or to a question.
pub(super) fn events(server: Arc<Server>, client: Client, work: Work) -> Events {
    let state = Some((server, client, work));
    stream::unfold(state, |state| async move {
        let (server, client, mut work) = state?;
        loop {
            if work.asked.is_some() {
                return Some((Event::End(input_required(&server, &client, work)), None));
            }
            match work.messages.next().await {
                Some(Ok(Message::Response { mut outcome, .. })) => {
                    if let WorkKind::Answer(asking) = &mut work.what {
                        asking.id = None;
                        if asking.about.method == "tools/list" {
                            outcome = outcome.map(callable);
                        }
                        if !server.keeps_session(&client) {
                            server.sessions.give_back(&client, &work.session);
                        }
                    }
                    return Some((Event::End(outcome.map_err(to_modern_fault)), None));
                }
                Some(Ok(Message::Notification { method, params })) => {
                    if let Some(params) = work.what.told(&client, &method, params) {
                        let told = Event::Notification { method, params };
                        return Some((told, Some((server, client, work))));
                    }
                }
                Some(Ok(Message::Request { id, method, params })) => {
                    // Whoever only listens is asked nothing, since 2026-07-28.
                    let can_be_asked = matches!(work.what, WorkKind::Answer(_)) || client.is_legacy;
                    match asked(&client, can_be_asked, &method, params) {
                        Ok(request) => work.asked = Some((id, request)),
                        Err(outcome) => {
                            let response = message::response(Some(&id), &outcome);
                            if let Err(fault) = tell(&server, &work.session, response).await {
                                return Some((Event::End(Err(fault)), None));
                            }
                        }
                    }
                }
                Some(Err(fault)) => return Some((Event::End(Err(fault)), None)),
                None => return Some((Event::End(Err(broke_off())), None)),
            }
        }
    })
    .boxed()
}

/// What a client is asked; or the answer, where that can be given without it.
pub(super) fn asked(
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

/// The result that asks the client. Until it answers, the server waits.
fn input_required(server: &Arc<Server>, client: &Client, work: Work) -> Result<Object, Fault> {
    let request = work.asked.as_ref().map(|(_, request)| request.clone());
    let crowded = || {
        Fault::new(
            fault::INTERNAL,
            "too many requests are waiting for client input",
        )
    };
    let word = server.sessions.park(client, work).ok_or_else(crowded)?;
    let mut requests = Object::default();
    requests.set(ASKED, &request);
    let mut result = Object::default();
    result.set(RESULT_TYPE, &INPUT_REQUIRED);
    result.set("inputRequests", &requests);
    result.set("requestState", &word);
    let server = Arc::downgrade(server);
    tokio::spawn(async move {
        tokio::time::sleep(PATIENCE).await;
        if let Some(server) = server.upgrade() {
            server.sessions.give_up(&word);
        }
    });
    Ok(result)
}

/// A list without the tools that run only as tasks of 2025-11-25, which are not spoken here.
fn callable(mut listed: Object) -> Object {
    let is_task = |tool: &Raw| {
        let tool: Object = serde_json::from_str(tool.get()).unwrap_or_default();
        tool.object("execution").text("taskSupport").as_deref() == Some("required")
    };
    let mut tools: Vec<Raw> = listed.read("tools").unwrap_or_default();
    if tools.extract_if(.., |tool| is_task(tool)).count() > 0 {
        listed.set("tools", &tools);
    }
    listed
}

/// The code that a resource that is not there has now.
fn to_modern_fault(mut fault: Fault) -> Fault {
    if fault.code == fault::RESOURCE_NOT_FOUND {
        fault.code = fault::INVALID_PARAMS;
    }
    fault
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_tool_that_runs_only_as_a_task_is_not_listed() {
        let tool = |support: &str| json!({ "execution": { "taskSupport": support } });
        let listed = Object::of(&json!({ "tools": [tool("required"), tool("optional")] }));
        assert_eq!(
            callable(listed).read("tools"),
            Some(json!([tool("optional")]))
        );
    }
}
