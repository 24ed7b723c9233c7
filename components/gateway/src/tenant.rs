//! Tenants: several agents at one URL, told apart by a name in each request. Which one an
//! agent of the mesh is belongs to its address; callers cannot choose another.
//! Source: A2A 1.0.1, AgentInterface.tenant.

use serde_json::value::RawValue;

use crate::call::{Dialect, Failure, Message, Operation, Payload, PushCall, TaskCall, TaskList};
use crate::card::Card;
use crate::interface::{Binding, Interface};
use crate::json;
use crate::message::invalid;
use crate::query;

/// An agent behind the mesh may keep tenants apart by this field, and would trust the
/// mesh with it; so the mesh writes it, and nobody else.
pub(crate) fn refuse_tenant(tenant: Option<&RawValue>) -> Result<(), Failure> {
    match tenant {
        Some(raw) if !json::is_null(raw) && raw.get() != "\"\"" => Err(invalid(
            "`tenant` is not offered by this mesh",
        )
        .hint(
            "leave `tenant` out: an agent that is a tenant elsewhere has a name of its own here",
        )),
        _ => Ok(()),
    }
}

impl Card {
    /// Whether calls of gRPC reach this agent at that tenant.
    ///
    /// # Errors
    /// `InvalidParams` where its card has another, or none.
    pub fn check_tenant(&self, tenant: &str) -> Result<(), Failure> {
        let interface = self.interface_for(Dialect::Protobuf);
        if interface.is_some_and(|interface| interface.tenant.as_deref() == Some(tenant)) {
            return Ok(());
        }
        let tenant = json::clip(tenant, 64);
        let message = format!("`tenant`: the agent's card does not lead to a tenant `{tenant}`");
        Err(invalid(message)
            .hint("name the agent alone; another tenant has to be registered by a card of its own"))
    }
}

impl Interface {
    /// Where requests go: with HTTP+JSON the tenant stands in the path.
    #[must_use]
    pub fn address(&self) -> String {
        let mut url = self.url.clone();
        if let (Binding::HttpJson, Some(tenant)) = (self.binding, &self.tenant) {
            url.truncate(url.trim_end_matches('/').len());
            url.push('/');
            query::encode_into(&mut url, tenant);
        }
        url
    }
}

impl Operation {
    /// The same for a tenant: its request object names it.
    #[must_use]
    pub fn for_tenant(&self, tenant: &str) -> Self {
        let name = |params: &Payload| params.amended(&[("tenant", Some(Payload::of(&tenant)))]);
        let message = |message: &Message| Message {
            params: name(&message.params),
            ..message.clone()
        };
        let task = |task: &TaskCall| TaskCall {
            params: name(&task.params),
            ..task.clone()
        };
        match self {
            Self::SendMessage(sent) => Self::SendMessage(message(sent)),
            Self::StreamMessage(sent) => Self::StreamMessage(message(sent)),
            Self::GetTask(call) => Self::GetTask(task(call)),
            Self::CancelTask(call) => Self::CancelTask(task(call)),
            Self::SubscribeToTask(call) => Self::SubscribeToTask(task(call)),
            Self::ListTasks(list) => Self::ListTasks(TaskList {
                params: name(&list.params),
                ..list.clone()
            }),
            Self::PushConfig(push) => Self::PushConfig(PushCall {
                params: name(&push.params),
                ..push.clone()
            }),
            other => other.clone(),
        }
    }
}
