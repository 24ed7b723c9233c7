//! Matches a request's method and path to an endpoint, before the body is read.

mod models;
mod near_miss;
mod route;

use std::borrow::Cow;

use bytes::Bytes;
use http::Method;
use kgents_types::json::clip;
use kgents_types::{
    AdminOperation, AdminRoute, Failure, FailureKind, InferenceApi, NucleusOperation, Payload,
    PushVerb, Target, is_label,
};

use crate::head::Version;
use crate::query;
use crate::reply::{ALLOW_FACT, Encoded, ReplyBinding, ReplyShape};

pub use near_miss::names_right_path;
pub use route::{Endpoint, Route};

/// The start of the REST paths whose parameter names an agent.
const AGENT_PREFIX: &str = "/v1/agents/";

/// A request that could not be decoded.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    /// The error.
    pub failure: Box<Failure>,
    /// How to encode the error.
    pub reply: ReplyShape,
}

/// Matches a method and path to a route. One trailing slash is ignored. HEAD matches like GET; the
/// server omits the body.
///
/// # Errors
/// `UnknownMethod` (404) for a path that does not exist, `MethodNotAllowed`
/// (405) with `Allow`, `UnknownAgent` for an invalid agent name.
pub fn accepts<'a>(method: &Method, path: &'a str) -> Result<Route<'a>, Refusal> {
    match_path(method, path).map_err(|refusal| near_miss::explain(method, path, refusal))
}

fn match_path<'a>(method: &Method, path: &'a str) -> Result<Route<'a>, Refusal> {
    let inner = path.strip_prefix('/').unwrap_or(path);
    let inner = inner.strip_suffix('/').unwrap_or(inner);
    if let Some((api, name)) = models::endpoint(method, inner) {
        let shape = || ReplyShape::new(ReplyBinding::OpenAi(api));
        if as_get(method) != api.method() {
            return Err(not_allowed(method, api.method(), shape()));
        }
        let decode = |name| query::decode(name, false).ok_or_else(|| unknown(path, inner, shape()));
        return Ok(Route {
            target: Target::Mesh,
            endpoint: Endpoint::Infer(api, name.map(decode).transpose()?),
            version: Version::Current,
        });
    }
    if let Some(name) = models::unserved(inner) {
        let message = format!("this mesh does not serve the {name} API");
        let failure = Failure::new(FailureKind::UnknownMethod, message).hint(
            "it serves chat completions, responses, embeddings, messages and models; call the \
             provider directly for the others",
        );
        let reply = ReplyShape::new(ReplyBinding::OpenAi(InferenceApi::Chat));
        return Err(Refusal::new(failure, reply));
    }
    match inner.strip_prefix("v1/") {
        Some(rest) if !is_old(rest) => return rest_api(method, path, rest),
        _ => {}
    }
    let Some(rest) = inner.strip_prefix("agents/") else {
        let document = match inner {
            ".well-known/ai-catalog.json" => Endpoint::Catalog,
            ".well-known/jwks.json" => Endpoint::CardKeys,
            ".well-known/notifications-jwks.json" => Endpoint::NotificationKeys,
            ".well-known/svid-jwks.json" => Endpoint::SvidKeys,
            _ => return versioned(method, path, inner, Target::Mesh),
        };
        let shape = || ReplyShape::new(ReplyBinding::Card { known: None });
        return Ok(Route {
            target: Target::Mesh,
            endpoint: require_method(&Method::GET, method, document, shape)?,
            version: Version::Current,
        });
    };
    let (name, rest) = rest.split_once('/').unwrap_or((rest, ""));
    let mut route = versioned(method, path, rest, Target::Mesh)?;
    match agent(name) {
        Ok(target) => {
            route.target = target;
            Ok(route)
        }
        Err(failure) => Err(Refusal::new(failure, route.reply())),
    }
}

/// Whether a path belongs to an API of language models, served or not.
#[must_use]
pub fn is_model_path(path: &str) -> bool {
    let path = path.trim_matches('/');
    models::endpoint(&Method::GET, path).is_some() || models::unserved(path).is_some()
}

/// Whether a path below `/v1/` belongs to A2A 0.3 rather than to the mesh's REST API.
fn is_old(rest: &str) -> bool {
    matches!(rest, "message:send" | "message:stream" | "card") || rest.starts_with("tasks/")
}

/// Matches an A2A path: of 1.0, or of 0.3 if it starts with `v1/`.
fn versioned<'a>(
    method: &Method,
    path: &str,
    rest: &'a str,
    target: Target,
) -> Result<Route<'a>, Refusal> {
    let (version, rest) = match rest.strip_prefix("v1/").filter(|rest| is_old(rest)) {
        Some("card") => (Version::Old, "extendedAgentCard"),
        Some(rest) => (Version::Old, rest),
        None => (Version::Current, rest),
    };
    let endpoint = a2a(method, path, rest)?;
    Ok(Route {
        target,
        endpoint,
        version,
    })
}

/// Whether the request's body needs to be read; false if the request matches no route.
#[must_use]
pub fn needs_body(method: &Method, path: &str) -> bool {
    accepts(method, path).is_ok_and(|route| route.needs_body())
}

/// Matches `rest`, an A2A path relative to the mesh or an agent. `path` is for error messages.
fn a2a<'a>(method: &Method, path: &str, rest: &'a str) -> Result<Endpoint<'a>, Refusal> {
    let http = || ReplyShape::new(ReplyBinding::HttpJson);
    match rest {
        "" => require_method(
            &Method::POST,
            method,
            Endpoint::JsonRpc,
            ReplyShape::rpc_without_id,
        ),
        // A2A 0.2 clients request `agent.json`.
        ".well-known/agent-card.json" | ".well-known/agent.json" => {
            require_method(&Method::GET, method, Endpoint::Card, || {
                ReplyShape::new(ReplyBinding::Card { known: None })
            })
        }
        "message:send" => require_method(&Method::POST, method, Endpoint::Send, http),
        "message:stream" => require_method(&Method::POST, method, Endpoint::Stream, http),
        "extendedAgentCard" => require_method(&Method::GET, method, Endpoint::ExtendedCard, http),
        "tasks" => require_method(&Method::GET, method, Endpoint::ListTasks, http),
        _ => match rest.strip_prefix("tasks/") {
            Some(task) => tasks(method, path, task),
            None => Err(unknown(path, rest, http())),
        },
    }
}

fn tasks<'a>(method: &Method, path: &str, rest: &'a str) -> Result<Endpoint<'a>, Refusal> {
    let http = || ReplyShape::new(ReplyBinding::HttpJson);
    let mut segments = rest.split('/');
    let first = segments.next().unwrap_or_default();
    match (segments.next(), segments.next(), segments.next()) {
        (None, ..) => {}
        (Some("pushNotificationConfigs"), id, None) => return push(method, first, id),
        _ => return Err(unknown(path, rest, http())),
    }
    // Split before percent-decoding: an escaped colon is part of the id.
    let (id, verb) = match first.rsplit_once(':') {
        Some((id, verb @ ("cancel" | "subscribe"))) => (id, verb),
        _ => (first, ""),
    };
    let id = task_id(id)?;
    match verb {
        "cancel" => require_method(&Method::POST, method, Endpoint::CancelTask(id), http),
        // The proto says GET, the prose says POST.
        "subscribe" if [Method::GET, Method::POST].contains(as_get(method)) => {
            Ok(Endpoint::Subscribe(id))
        }
        "subscribe" => Err(not_allowed(method, "GET, POST", http())),
        _ => require_method(&Method::GET, method, Endpoint::GetTask(id), http),
    }
}

fn task_id(raw: &str) -> Result<Cow<'_, str>, Refusal> {
    query::segment(raw).ok_or_else(|| {
        let failure = Failure::new(
            FailureKind::TaskNotFound,
            "the path contains an invalid task id",
        )
        .hint("percent-encode the id; `/`, `\\`, `.` and `..` cannot be part of a path");
        Refusal::new(failure, ReplyShape::new(ReplyBinding::HttpJson))
    })
}

/// Matches the paths below `/tasks/{task}/pushNotificationConfigs`.
fn push<'a>(method: &Method, task: &'a str, id: Option<&'a str>) -> Result<Endpoint<'a>, Refusal> {
    let verb = match (as_get(method), id) {
        (&Method::GET, None) => PushVerb::List,
        (&Method::POST, None) => PushVerb::Create,
        (&Method::GET, Some(_)) => PushVerb::Get,
        (&Method::DELETE, Some(_)) => PushVerb::Delete,
        _ => {
            let allow = id.map_or("GET, POST", |_| "GET, DELETE");
            let reply = ReplyShape::new(ReplyBinding::HttpJson);
            return Err(not_allowed(method, allow, reply));
        }
    };
    let task = task_id(task)?;
    let id = id.map(task_id).transpose()?;
    Ok(Endpoint::Push { verb, task, id })
}

/// Matches the mesh's REST API, below `/v1/`.
fn rest_api<'a>(method: &Method, path: &str, rest: &'a str) -> Result<Route<'a>, Refusal> {
    let rest_shape = || ReplyShape::new(ReplyBinding::Rest);
    let route = |target, endpoint| Route {
        target,
        endpoint,
        version: Version::Current,
    };
    let mut allowed = Vec::new();
    let mut matched = |row: AdminRoute| {
        let parameter = parameter(&row, rest)?;
        let is_allowed = row.method == as_get(method).as_str();
        allowed.extend((!is_allowed).then_some(row.method));
        is_allowed.then_some(parameter)
    };
    for operation in NucleusOperation::ALL {
        let row = operation.route();
        if let Some(name) = matched(row) {
            let target = if row.path.starts_with(AGENT_PREFIX) {
                agent(&name).map_err(|failure| Refusal::new(failure, rest_shape()))?
            } else {
                Target::Mesh
            };
            return Ok(route(target, Endpoint::Nucleus(*operation, name)));
        }
    }
    for operation in AdminOperation::ALL {
        if let Some(id) = matched(operation.route()) {
            return Ok(route(Target::Mesh, Endpoint::Admin(*operation, id)));
        }
    }
    let endpoint = match rest.strip_prefix("notifications/") {
        _ if !allowed.is_empty() => Err(not_allowed(method, &allowed.join(", "), rest_shape())),
        Some(_) if method != Method::POST => Err(not_allowed(method, "POST", rest_shape())),
        Some(secret) => query::segment(secret)
            .map(Endpoint::Notify)
            .ok_or_else(|| unknown("/v1/notifications/…", rest, rest_shape())),
        None if rest == "openapi.json" => {
            require_method(&Method::GET, method, Endpoint::OpenApi, rest_shape)
        }
        None => Err(unknown(path, rest, rest_shape())),
    };
    Ok(route(Target::Mesh, endpoint?))
}

/// Matches a path below `/v1/` to a row of the table, and returns its decoded parameter. An agent's
/// name stays encoded, so that an invalid one is reported as an unknown agent.
fn parameter<'a>(row: &AdminRoute, rest: &'a str) -> Option<Cow<'a, str>> {
    let Some((before, after)) = row.split_path() else {
        return (row.path.strip_prefix("/v1/")? == rest).then_some("".into());
    };
    let raw = rest.strip_prefix(before.strip_prefix("/v1/")?)?;
    let raw = raw.strip_suffix(after).filter(|raw| !raw.contains('/'))?;
    match before {
        AGENT_PREFIX => Some(raw.into()),
        _ => query::segment(raw),
    }
}

fn agent(raw: &str) -> Result<Target, Failure> {
    match query::segment(raw) {
        Some(name) if is_label(&name) => Ok(Target::Agent(name.into_owned())),
        _ => Err(Failure::new(
            FailureKind::UnknownAgent,
            format!("no agent is named `{}`", clip(raw, 64)),
        )
        .hint("names are lower-case letters, digits and `-`, at most 63")),
    }
}

/// Maps HEAD to GET.
fn as_get(method: &Method) -> &Method {
    if method == Method::HEAD {
        &Method::GET
    } else {
        method
    }
}

fn require_method<'a>(
    required: &Method,
    method: &Method,
    endpoint: Endpoint<'a>,
    reply: impl FnOnce() -> ReplyShape,
) -> Result<Endpoint<'a>, Refusal> {
    if as_get(method) == required {
        Ok(endpoint)
    } else {
        Err(not_allowed(method, required.as_str(), reply()))
    }
}

fn not_allowed(method: &Method, allow: &str, reply: ReplyShape) -> Refusal {
    let message = format!(
        "method `{}` is not allowed on this path",
        clip(method.as_str(), 16)
    );
    let failure = Failure::new(FailureKind::MethodNotAllowed, message)
        .hint(format!("use {allow}"))
        .fact(ALLOW_FACT, allow);
    Refusal::new(failure, reply)
}

/// Refuses an unknown path. `rest` is the unmatched suffix of `path`.
fn unknown(path: &str, rest: &str, reply: ReplyShape) -> Refusal {
    let failure = Failure::new(
        FailureKind::UnknownMethod,
        format!("no such path: `{}`", clip(path, 128)),
    );
    let failure = if has_tenant(rest) {
        failure.hint("this mesh has no tenants; remove the tenant from the path")
    } else {
        failure.hint("see the agent card for the A2A paths, and /v1/agents for the mesh's REST API")
    };
    Refusal::new(failure, reply)
}

/// Whether removing the first segment leaves an A2A path.
fn has_tenant(rest: &str) -> bool {
    let Some((_, inner)) = rest.split_once('/') else {
        return false;
    };
    matches!(
        inner,
        "message:send" | "message:stream" | "tasks" | "extendedAgentCard"
    ) || inner.starts_with("tasks/")
}

impl Refusal {
    pub(crate) fn new(failure: Failure, reply: ReplyShape) -> Self {
        Self {
            failure: Box::new(failure),
            reply,
        }
    }

    /// Encodes the error response.
    #[must_use]
    pub fn encode(&self) -> Encoded {
        self.reply.unary(Err(&self.failure))
    }

    /// Refuses a JSON-RPC request; the id is `null` if unknown.
    pub(crate) fn rpc(failure: Failure, id: Option<Bytes>) -> Self {
        let id = id.unwrap_or_else(|| Bytes::from_static(b"null"));
        let binding = ReplyBinding::JsonRpc {
            id: Payload::trusted(id),
        };
        Self::new(failure, ReplyShape::new(binding))
    }
}
