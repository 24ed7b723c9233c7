//! Calls, callers and agents for the tests of the steps, and a small fake of each port.

mod ports;

pub(super) use ports::*;

use super::items::Items;
use super::policy::Authorizer;
use crate::request_path::AuditContext;
use crate::tools::ToolCache;
use kgents_codecs::card::Card;
use kgents_directory::{Agent, Origin, SignatureStatus};
use kgents_ports::Random;
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_types::caller::{CallerId, CallerName, PrincipalKind};
use kgents_types::{Call, McpCall, Message, Operation, Payload, Target};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const HOME: &str = "mesh.local";
/// The name of the one agent in the catalog.
pub(super) const AGENT: &str = "helper";
/// The request of every hop.
pub(super) const REQUEST: &str = "request-1";

pub(super) fn user(name: &str) -> Principal {
    let id = name.parse::<CallerName>().unwrap().id(HOME, &[]).unwrap();
    Principal::new(id.parts(), HOME)
}

pub(super) fn ada() -> Principal {
    user("ada@example.com")
}

/// An agent that calls others.
pub(super) fn planner() -> Principal {
    let id = CallerId::new(HOME, PrincipalKind::Agent, "planner").unwrap();
    Principal::new(id.parts(), HOME)
}

pub(super) fn agent() -> Agent {
    let card = json!({
        "name": AGENT,
        "description": "Folds paper boats",
        "version": "1.0.0",
        "supportedInterfaces": [
            { "url": "http://helper.example/rpc", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" },
        ],
        "capabilities": {},
        "skills": [{ "id": "fold", "name": "Fold", "description": "Folds a boat", "tags": ["paper"] }],
    });
    let card = Card::parse(Payload::of(&card)).unwrap();
    let origin = Origin::Registered {
        source: "api".to_owned(),
    };
    Agent::new(
        AGENT.to_owned(),
        card,
        (origin, SignatureStatus::Unsigned),
        1,
        &"home".into(),
    )
}

pub(super) fn message() -> Message {
    Message {
        params: Payload::of(&json!({ "message": { "parts": [{ "text": "fold a boat" }] } })),
        text: "fold a boat".to_owned(),
        data: None,
        task_id: None,
        context_id: None,
        skill: None,
        message_id: "m".to_owned(),
        reference_task_ids: Vec::new(),
        push: None,
    }
}

/// A call that names [`AGENT`].
pub(super) fn call(operation: Operation) -> Call {
    Call {
        target: Target::Agent(AGENT.to_owned()),
        tenant: None,
        operation,
        traceparent: None,
        propagated: Vec::new(),
        extensions: None,
        headers: Vec::new(),
    }
}

pub(super) fn send(message: Message) -> Call {
    call(Operation::SendMessage(message))
}

pub(super) fn call_tool(params: &Value) -> Call {
    call(Operation::Mcp(McpCall {
        method: "tools/call".to_owned(),
        params: Payload::of(params),
        client: Payload::EMPTY,
        session: String::new(),
        mirrored: Vec::new(),
        is_changed: false,
    }))
}

/// The hop of a call by the last of `callers`.
pub(super) fn hop(callers: &[Principal]) -> Hop {
    Hop {
        request: REQUEST.into(),
        parent: (callers.len() > 1).then(|| REQUEST.to_owned()),
        callers: callers.to_vec(),
        depth: callers.len() as u32 - 1,
        ..Hop::default()
    }
}

/// The context of `call` by the last of `callers`, as it reaches admission.
pub(super) fn context(call: &Call, callers: &[Principal]) -> AuditContext {
    struct Ones;

    impl Random for Ones {
        fn fill(&self, buffer: &mut [u8]) {
            buffer.fill(1);
        }
    }

    let principal = callers.last().cloned();
    let mut context = AuditContext::open(call, None, principal, "hash".into(), 1_000, &Ones);
    context.trace.hop = Some(Arc::new(hop(callers)));
    context
}

/// The ports of [`Items`].
#[derive(Default)]
pub(super) struct ItemPorts {
    pub policy: FakePolicy,
    pub catalog: FakeCatalog,
    pub upstream: FakeUpstream,
    pub cache: ToolCache,
}

impl ItemPorts {
    pub fn items(&self) -> Items<'_> {
        Items {
            authorizer: Authorizer(&self.policy),
            catalog: &self.catalog,
            upstream: &self.upstream,
            cache: &self.cache,
            start_timeout: Duration::from_secs(1),
        }
    }
}
