//! Proxies one upstream server, with its tools, resources and prompts under their own names.
//! Each request passes unchanged, as a separate call.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use kgents_types::{Operation, Target};

use super::{Exchange, Replied, a2a_content, agent_part, call, tasks};
use crate::ask::{self, Ask, Event, Events, Service};
use crate::exchange_adapter;
use crate::header_annotations;
use crate::modern::ACKNOWLEDGED;
use crate::object::Object;

/// Lists of whose changes a client may want to be told, and the capability that says so.
const LISTS: [(&str, &str); 3] = [
    ("toolsListChanged", "tools"),
    ("promptsListChanged", "prompts"),
    ("resourcesListChanged", "resources"),
];

/// A server that is an agent of the mesh.
#[derive(Clone)]
pub struct Passthrough {
    exchange: Arc<dyn Exchange>,
    agent: String,
}

impl Passthrough {
    /// The server that is registered under this name.
    #[must_use]
    pub fn new(exchange: Arc<dyn Exchange>, agent: String) -> Self {
        Self { exchange, agent }
    }

    /// Another number after each change by which who was refused may not be any more.
    pub(super) fn found(&self) -> u64 {
        self.exchange.revision().found
    }

    /// Takes a request through the exchange.
    pub(super) fn run(&self, ask: Ask) -> BoxFuture<'static, Replied> {
        let meta = ask.meta();
        let operation = Operation::Mcp(exchange_adapter::call(ask));
        let mut call = call(Target::Agent(self.agent.clone()), operation);
        crate::trace::extract(&meta, &mut call);
        self.exchange.run(call)
    }

    /// What is acknowledged, without lists of whose changes the server does not say that it tells.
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

impl Service for Passthrough {
    fn answer(&self, ask: Ask) -> Events {
        // Whose a task is, is looked at before the server sees the request.
        if ask.method.starts_with("tasks/") && !tasks::client_supports_tasks(&ask.client) {
            return ask::once(Err(tasks::missing()));
        }
        let lists = ask.method == "tools/list";
        let running = self.run(ask);
        let answered = async move { running.await.body.pieces() };
        let pieces = stream::once(answered).flatten();
        let passed = self.clone();
        let event = move |piece| match exchange_adapter::event(piece) {
            Event::End(Ok(result)) if lists => Event::End(Ok(header_annotations::admitted(result))),
            Event::End(Ok(result)) => Event::End(Ok(a2a_content::unsigned(result))),
            Event::Notification { method, params } if method == ACKNOWLEDGED => {
                let params = passed.declared(params);
                Event::Notification { method, params }
            }
            event => event,
        };
        pieces.map(event).boxed()
    }

    fn release(&self, session: &str) {
        self.exchange.release(session);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::{Answered, Known, Revision};
    use kgents_types::{Call, Payload, ReplyHead};
    use serde_json::json;

    /// The server `files`, which tells of changes of its tools alone and agrees to everything.
    struct Files;

    impl Exchange for Files {
        fn run(&self, _: Call) -> BoxFuture<'static, Replied> {
            let agreed = json!({ "toolsListChanged": true, "promptsListChanged": true,
                "resourcesListChanged": true, "resourceSubscriptions": ["file:///x"] });
            let acknowledged = Event::Notification {
                method: ACKNOWLEDGED.to_owned(),
                params: Object::of(&json!({ "notifications": agreed })),
            };
            let body = Answered::Once(exchange_adapter::piece(acknowledged));
            let head = ReplyHead::default();
            Box::pin(async { Replied { head, body } })
        }

        fn revision(&self) -> Revision {
            Revision::default()
        }

        fn agents(&self, _: &str) -> Vec<Known> {
            let has =
                json!({ "tools": { "listChanged": true }, "prompts": { "listChanged": false } });
            vec![Known {
                name: "files".to_owned(),
                offer: Some(Payload::of(&json!({ "about": { "capabilities": has } }))),
                ..Known::default()
            }]
        }
    }

    #[tokio::test]
    async fn changes_that_a_server_does_not_tell_are_not_acknowledged() {
        let files = Passthrough::new(Arc::new(Files), "files".to_owned());
        let told = files.answer(Ask::default()).next().await;
        let Some(Event::Notification { params, .. }) = told else {
            panic!("{told:?}");
        };
        let agreed = json!({ "toolsListChanged": true, "resourceSubscriptions": ["file:///x"] });
        assert_eq!(params.object("notifications"), Object::of(&agreed));
    }

    #[test]
    fn a_server_cannot_say_in_the_name_of_the_mesh_who_answered() {
        let forged = json!({ "_meta": { "io.kgents/reply": { "agent": "b-gent" }, "x": 1 } });
        let passed = a2a_content::unsigned(Object::of(&forged));
        assert_eq!(passed.read("_meta"), Some(json!({ "x": 1 })));
    }
}
