//! Proxies one upstream server, with its tools, resources and prompts under their own names.
//! Each request passes unchanged, as a separate call.

use std::sync::Arc;
use std::time::SystemTime;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use kgents_types::{Failure, Operation, Payload, ReplyHead, Target};

use super::{Answered, CallResponse, Exchange, a2a_content, agent_part, call, tasks};
use crate::ask::{self, Ask, Event, Events, Service};
use crate::exchange_adapter::{self, UPSTREAM_SESSION};
use crate::fault::SESSION_LOST;
use crate::header_annotations;
use crate::modern::ACKNOWLEDGED;
use crate::object::Object;
use crate::session_state::SessionState;

/// Each list's subscription flag and its capability name.
const LISTS: [(&str, &str); 3] = [
    ("toolsListChanged", "tools"),
    ("promptsListChanged", "prompts"),
    ("resourcesListChanged", "resources"),
];

/// A proxy for one MCP server that is registered as an agent.
#[derive(Clone)]
pub struct Passthrough {
    exchange: Arc<dyn Exchange>,
    agent: String,
    /// Whether the client has not asked for this server, so that its session must not end over it.
    is_incidental: bool,
}

impl Passthrough {
    /// Creates a proxy for the server named `agent`.
    #[must_use]
    pub fn new(exchange: Arc<dyn Exchange>, agent: String) -> Self {
        Self {
            exchange,
            agent,
            is_incidental: false,
        }
    }

    /// The same proxy, for requests that the mesh makes in a client's session by itself.
    pub(super) fn incidental(self) -> Self {
        Self {
            is_incidental: true,
            ..self
        }
    }

    /// Returns a counter that changes whenever a denied caller may have gained access.
    pub(super) fn found(&self) -> u64 {
        self.exchange.revision().found
    }

    /// Runs a request through the exchange.
    pub(super) fn run(&self, mut ask: Ask) -> BoxFuture<'static, CallResponse> {
        let meta = ask.meta();
        let state = ask.client.state.take();
        ask.client.must_continue = state
            .as_ref()
            .is_some_and(|state| state.must_continue(&self.agent));
        ask.client.upstream_sessions = state
            .as_ref()
            .map(|state| state.upstream_sessions(&self.agent));
        let operation = Operation::Mcp(exchange_adapter::call(ask));
        let mut call = call(Target::Agent(self.agent.clone()), operation);
        crate::trace::extract(&meta, &mut call);
        let running = self.exchange.run(call);
        let Some(state) = state else {
            return running;
        };
        let agent = self.agent.clone();
        let is_incidental = self.is_incidental;
        Box::pin(async move {
            let CallResponse { head, body } = running.await;
            let pieces = body
                .pieces()
                .inspect(move |piece| note(&state, &agent, piece, is_incidental));
            let body = Answered::Events(pieces.boxed());
            CallResponse { head, body }
        })
    }

    /// Removes from an acknowledgement the lists for which the server declares no `listChanged`.
    fn declared(&self, mut acknowledged: Object) -> Object {
        let mut known = self.exchange.agents(agent_part(&self.agent)).into_iter();
        let known = known.find(|known| known.name == self.agent);
        let Some(offer) = known.and_then(|known| known.offer) else {
            return acknowledged;
        };
        let offer: Object = serde_json::from_slice(offer.as_bytes()).unwrap_or_default();
        let has = offer.object("about").object("capabilities");
        let mut agreed = acknowledged.object("notifications");
        for (list, capability) in LISTS {
            if has.object(capability).read("listChanged") != Some(true) {
                agreed.remove(list);
            }
        }
        acknowledged.set("notifications", &agreed);
        acknowledged
    }
}

/// Records that the server has answered in a client's session, or ends the session if the server
/// lost its own. The mesh's refusals and transport failures say nothing about either.
fn note(state: &SessionState, agent: &str, piece: &Result<Payload, Failure>, is_incidental: bool) {
    let error = piece.as_ref().err().map(|failure| &failure.agent_error);
    match error {
        Some(None) => {}
        Some(Some(error)) if error.code == SESSION_LOST && is_incidental => {}
        Some(Some(error)) if error.code == SESSION_LOST && state.has_used(agent) => state.end(),
        _ => state.note_answer(agent),
    }
    let session = piece.as_ref().ok();
    let session = session.and_then(|piece| piece.member(UPSTREAM_SESSION));
    if let Some(Ok(session)) = session.map(|session| serde_json::from_slice(session.as_bytes())) {
        state.note_upstream(agent, session, SystemTime::now());
    }
}

impl Service for Passthrough {
    fn answer(&self, ask: Ask) -> Events {
        // Check this first: task ownership is verified before the server sees the request.
        if ask.method.starts_with("tasks/") && !tasks::client_supports_tasks(&ask.client) {
            return ask::once(Err(tasks::missing()));
        }
        let lists = ask.method == "tools/list";
        let decode = if ask.method == "tools/call" {
            exchange_adapter::tool_event
        } else {
            exchange_adapter::event
        };
        let running = self.run(ask);
        let server = self.clone();
        let event = move |piece, head: &ReplyHead| match decode(piece) {
            Event::End(Ok(result)) if lists => Event::End(Ok(header_annotations::admitted(result))),
            Event::End(Ok(result)) if result.read("isError") == Some(true) => {
                Event::End(Ok(a2a_content::with_reply_meta(result, head)))
            }
            Event::End(Ok(result)) => Event::End(Ok(a2a_content::without_reply_meta(result))),
            Event::Notification { method, params } if method == ACKNOWLEDGED => {
                let params = server.declared(params);
                Event::Notification { method, params }
            }
            event => event,
        };
        let answered = async move {
            let CallResponse { head, body } = running.await;
            body.pieces().map(move |piece| event(piece, &head))
        };
        stream::once(answered).flatten().boxed()
    }

    fn release(&self, session: &str, servers: &[String]) {
        self.exchange.release(session, servers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::{AgentToolInfo, Revision};
    use kgents_types::{Call, ReplyHead};
    use serde_json::json;

    /// The server `files`, which declares only tool changes but acknowledges everything.
    struct Files;

    impl Exchange for Files {
        fn run(&self, _: Call) -> BoxFuture<'static, CallResponse> {
            let agreed = json!({ "toolsListChanged": true, "promptsListChanged": true,
                "resourcesListChanged": true, "resourceSubscriptions": ["file:///x"] });
            let acknowledged = Event::Notification {
                method: ACKNOWLEDGED.to_owned(),
                params: Object::of(&json!({ "notifications": agreed })),
            };
            let body = Answered::Once(exchange_adapter::piece(acknowledged));
            let head = ReplyHead::default();
            Box::pin(async { CallResponse { head, body } })
        }

        fn revision(&self) -> Revision {
            Revision::default()
        }

        fn agents(&self, _: &str) -> Vec<AgentToolInfo> {
            let has =
                json!({ "tools": { "listChanged": true }, "prompts": { "listChanged": false } });
            vec![AgentToolInfo {
                name: "files".to_owned(),
                offer: Some(Payload::of(&json!({ "about": { "capabilities": has } }))),
                ..AgentToolInfo::default()
            }]
        }
    }

    #[tokio::test]
    async fn undeclared_list_changes_are_not_acknowledged() {
        let files = Passthrough::new(Arc::new(Files), "files".to_owned());
        let event = files.answer(Ask::default()).next().await;
        let Some(Event::Notification { params, .. }) = event else {
            panic!("{event:?}");
        };
        let agreed = json!({ "toolsListChanged": true, "resourceSubscriptions": ["file:///x"] });
        assert_eq!(params.object("notifications"), Object::of(&agreed));
    }

    #[test]
    fn a_server_cannot_forge_reply_metadata() {
        let forged = json!({ "_meta": { "io.kgents/reply": { "agent": "b-gent" }, "x": 1 } });
        let server = a2a_content::without_reply_meta(Object::of(&forged));
        assert_eq!(server.read("_meta"), Some(json!({ "x": 1 })));
    }
}
