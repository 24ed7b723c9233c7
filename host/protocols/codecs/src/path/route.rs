//! The HTTP endpoints of the mesh.

use std::borrow::Cow;

use kgents_types::{AdminOperation, InferenceApi, NucleusOperation, PushVerb, Target};

use crate::head::Version;
use crate::reply::{ReplyBinding, ReplyShape};
use crate::translate::Object;

/// The result of matching a request's method and path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route<'a> {
    /// The addressee.
    pub target: Target,
    /// The matched endpoint.
    pub endpoint: Endpoint<'a>,
    /// The A2A version that the path belongs to; `Current` for other paths.
    pub version: Version,
}

/// An HTTP endpoint, with its path parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint<'a> {
    /// `GET /.well-known/agent-card.json`.
    Card,
    /// `GET /.well-known/ai-catalog.json`.
    Catalog,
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
        /// The operation.
        verb: PushVerb,
        /// The task.
        task: Cow<'a, str>,
        /// The configuration's id, if the path has one.
        id: Option<Cow<'a, str>>,
    },
    /// `GET /extendedAgentCard`.
    ExtendedCard,
    /// `POST /v1/notifications/{secret}`: a push notification from an agent.
    Notify(Cow<'a, str>),
    /// `GET /v1/openapi.json`.
    OpenApi,
    /// An operation that is a variant of `Operation`, with its path's parameter.
    Nucleus(NucleusOperation, Cow<'a, str>),
    /// An admin operation, with its `{id}`.
    Admin(AdminOperation, Cow<'a, str>),
    /// The API of a language model, with the model, deployment or response id in the path.
    Infer(InferenceApi, Option<Cow<'a, str>>),
}

impl Route<'_> {
    /// Whether the request's body needs to be read.
    #[must_use]
    pub fn needs_body(&self) -> bool {
        match self.endpoint {
            Endpoint::Nucleus(operation, _) => return operation.route().method == "POST",
            Endpoint::Admin(operation, _) => return operation.route().method == "POST",
            Endpoint::Infer(api, _) => return api.method() == "POST",
            _ => {}
        }
        matches!(
            self.endpoint,
            Endpoint::JsonRpc
                | Endpoint::Send
                | Endpoint::Stream
                | Endpoint::CancelTask(_)
                | Endpoint::Subscribe(_)
                | Endpoint::Push {
                    verb: PushVerb::Create,
                    ..
                }
                | Endpoint::Notify(_)
        )
    }

    /// Returns the response shape, which also applies to failures before decoding.
    #[must_use]
    pub fn reply(&self) -> ReplyShape {
        if self.version == Version::Old {
            return ReplyShape::new(ReplyBinding::HttpJson03 {
                object: Object::Same,
            });
        }
        match self.endpoint {
            Endpoint::Card
            | Endpoint::CardKeys
            | Endpoint::NotificationKeys
            | Endpoint::SvidKeys
            | Endpoint::OpenApi => ReplyShape::new(ReplyBinding::Card { known: None }),
            Endpoint::Catalog => ReplyShape::new(ReplyBinding::Catalog),
            Endpoint::JsonRpc => ReplyShape::rpc_without_id(),
            Endpoint::Stream | Endpoint::Subscribe(_) => ReplyShape {
                binding: ReplyBinding::HttpJson,
                stream: true,
            },
            Endpoint::Send
            | Endpoint::GetTask(_)
            | Endpoint::CancelTask(_)
            | Endpoint::ListTasks
            | Endpoint::Push { .. }
            | Endpoint::ExtendedCard => ReplyShape::new(ReplyBinding::HttpJson),
            Endpoint::Infer(api, _) => ReplyShape::new(ReplyBinding::OpenAi(api)),
            Endpoint::Admin(..) | Endpoint::Nucleus(..) | Endpoint::Notify(_) => {
                ReplyShape::new(ReplyBinding::Rest)
            }
        }
    }
}
