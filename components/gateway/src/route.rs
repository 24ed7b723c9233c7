//! What a request can be by its method and path; `path` finds out which one is.

use std::borrow::Cow;

use crate::call::{PushVerb, Target};
use crate::head::Version;
use crate::reply::{ReplyBinding, ReplyShape};
use crate::translate::Object;

/// A request by its method and path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route<'a> {
    /// Whom it is addressed to.
    pub target: Target,
    /// What it asks for.
    pub what: What<'a>,
    /// Of which version of A2A the path is, where it is one of A2A's.
    pub version: Version,
}

/// What a path asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What<'a> {
    /// `GET /.well-known/agent-card.json`.
    Card,
    /// `GET /.well-known/jwks.json`, of the mesh itself.
    CardKeys,
    /// `GET /.well-known/notifications-jwks.json`, of the mesh itself.
    NotificationKeys,
    /// `GET /.well-known/svid-jwks.json`, of the mesh itself.
    SvidKeys,
    /// JSON-RPC: `POST /`.
    JsonRpc,
    /// `POST /message:send`.
    Send,
    /// `POST /message:stream`.
    Stream,
    /// `GET /tasks/{id}`.
    GetTask(Cow<'a, str>),
    /// `POST /tasks/{id}:cancel`.
    CancelTask(Cow<'a, str>),
    /// `GET` or `POST /tasks/{id}:subscribe`.
    Subscribe(Cow<'a, str>),
    /// `GET /tasks`.
    ListTasks,
    /// `/tasks/{task}/pushNotificationConfigs[/{id}]`.
    Push {
        /// What is done.
        verb: PushVerb,
        /// The task.
        task: Cow<'a, str>,
        /// The configuration, where one is named.
        id: Option<Cow<'a, str>>,
    },
    /// `GET /extendedAgentCard`.
    ExtendedCard,
    /// `POST /v1/route`.
    Ask,
    /// `GET /v1/agents`.
    ListAgents,
    /// `POST /v1/agents`.
    RegisterAgent,
    /// `GET /v1/agents/{name}`.
    DescribeAgent,
    /// `GET /v1/agents/{name}/card`.
    OriginalCard,
    /// `DELETE /v1/agents/{name}`.
    RemoveAgent,
    /// `GET /v1/pheromones`.
    Sense,
    /// `POST /v1/pheromones`.
    Emit,
    /// `POST /v1/notifications/{secret}`: an agent tells of a task.
    Notify(Cow<'a, str>),
    /// `GET /v1/router/feedback`.
    ListFeedback,
    /// `POST /v1/router/feedback`.
    GiveFeedback,
    /// `DELETE /v1/router/feedback/{id}`.
    UndoFeedback(Cow<'a, str>),
    /// `GET /v1/reflexes`.
    ListReflexes,
    /// `GET /v1/reflexes/{name}`.
    DescribeReflex(Cow<'a, str>),
    /// `DELETE /v1/reflexes/{name}/memory`.
    ForgetReflex(Cow<'a, str>),
    /// `GET /v1/openapi.json`.
    OpenApi,
}

impl Route<'_> {
    /// Whether the body matters to this request.
    #[must_use]
    pub fn needs_body(&self) -> bool {
        matches!(
            self.what,
            What::JsonRpc
                | What::Send
                | What::Stream
                | What::CancelTask(_)
                | What::Subscribe(_)
                | What::Push {
                    verb: PushVerb::Create,
                    ..
                }
                | What::Ask
                | What::Notify(_)
                | What::RegisterAgent
                | What::Emit
                | What::GiveFeedback
        )
    }

    /// How a failure before decoding (no identity, too large a body) is answered.
    #[must_use]
    pub fn reply(&self) -> ReplyShape {
        if self.version == Version::Old {
            return ReplyShape::new(ReplyBinding::HttpJson03 {
                object: Object::Same,
            });
        }
        match self.what {
            What::Card
            | What::CardKeys
            | What::NotificationKeys
            | What::SvidKeys
            | What::OpenApi => ReplyShape::new(ReplyBinding::Card { known: None }),
            What::JsonRpc => ReplyShape::rpc_without_id(),
            What::Stream | What::Subscribe(_) => ReplyShape {
                binding: ReplyBinding::HttpJson,
                stream: true,
            },
            What::Send
            | What::GetTask(_)
            | What::CancelTask(_)
            | What::ListTasks
            | What::Push { .. }
            | What::ExtendedCard => ReplyShape::new(ReplyBinding::HttpJson),
            What::Ask
            | What::ListAgents
            | What::RegisterAgent
            | What::DescribeAgent
            | What::OriginalCard
            | What::RemoveAgent
            | What::Sense
            | What::Emit
            | What::Notify(_)
            | What::ListFeedback
            | What::GiveFeedback
            | What::UndoFeedback(_)
            | What::ListReflexes
            | What::DescribeReflex(_)
            | What::ForgetReflex(_) => ReplyShape::new(ReplyBinding::Rest),
        }
    }
}
