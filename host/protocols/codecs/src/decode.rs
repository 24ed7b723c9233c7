//! Decodes an HTTP request to a [`Call`], or to an error in the caller's binding.

use std::borrow::Cow;

use bytes::Bytes;
use kgents_types::{
    Call, Dialect, Failure, FailureKind, Operation, Payload, PushCall, PushVerb, Target, TaskCall,
    json,
};

use crate::head::{RequestHead, Version};
use crate::path::{Endpoint, Refusal, Route, accepts};
use crate::reply::{ReplyBinding, ReplyShape};
use crate::translate::{self, Object};
use crate::{jsonrpc, message, push, query, rest, task};

/// A decoded request.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded {
    /// The call for the exchange.
    pub call: Call,
    /// How to encode the response.
    pub reply: ReplyShape,
}

/// Decodes a complete request.
///
/// Decoding does not authenticate. The listener verifies the caller's identity before it sends
/// a refusal.
///
/// # Errors
/// Any kind from `Malformed` to `VersionNotSupported`, or `UnknownAgent` for an invalid agent name.
pub fn decode(head: &RequestHead<'_>, body: Bytes) -> Result<Decoded, Refusal> {
    decode_routed(head, accepts(head.method, head.path)?, body)
}

/// Like [`decode`], for a request whose path is matched already.
pub(crate) fn decode_routed(
    head: &RequestHead<'_>,
    route: Route<'_>,
    body: Bytes,
) -> Result<Decoded, Refusal> {
    let body = repaired(&route.endpoint, body);
    if matches!(route.endpoint, Endpoint::JsonRpc) {
        let (operation, reply) = jsonrpc::decode(head, &body)?;
        return with_headers(head, route.target, operation, reply);
    }
    let mut reply = route.reply();
    if let ReplyBinding::Card { known } = &mut reply.binding {
        let header = head.headers.get(http::header::IF_NONE_MATCH);
        *known = header.and_then(|value| value.to_str().ok().map(str::to_owned));
    }
    let decoded = match route.version {
        Version::Current => operation(head, &route, &body),
        Version::Old => operation_03(head, &route, &body),
    };
    match decoded {
        Ok(operation) => {
            if let ReplyBinding::HttpJson03 { object } = &mut reply.binding {
                *object = translate::objects(&operation).1;
                reply.stream = operation.streams();
            }
            if let Operation::Infer(call) = &operation {
                reply.stream = call.stream;
            }
            with_headers(head, route.target, operation, reply)
        }
        Err(failure) => Err(Refusal::new(failure, reply)),
    }
}

/// Replaces the lone surrogates in a message or a prompt, so that policies, reflexes and the receiver
/// read the same text.
fn repaired(endpoint: &Endpoint<'_>, body: Bytes) -> Bytes {
    use Endpoint::{Infer, JsonRpc, Send, Stream};
    let has_prose = matches!(endpoint, JsonRpc | Send | Stream | Infer(..));
    match has_prose.then(|| json::well_formed(&body)) {
        Some(Cow::Owned(repaired)) => repaired.into(),
        _ => body,
    }
}

fn with_headers(
    head: &RequestHead<'_>,
    target: Target,
    operation: Operation,
    reply: ReplyShape,
) -> Result<Decoded, Refusal> {
    let headers = match head.kept() {
        Ok(headers) => headers,
        Err(failure) => return Err(Refusal::new(failure, reply)),
    };
    let traceparent = head.traceparent();
    let extensions = head.extensions();
    Ok(Decoded {
        call: Call {
            target,
            tenant: None,
            operation,
            traceparent,
            propagated: head.propagated(),
            extensions,
            headers,
        },
        reply,
    })
}

/// Decodes an HTTP+JSON request of A2A 0.3. The operation keeps the original bytes.
fn operation_03(
    head: &RequestHead<'_>,
    route: &Route<'_>,
    body: &Bytes,
) -> Result<Operation, Failure> {
    if head.version()? != Version::Old {
        let message = "this path belongs to A2A 0.3, but version 1.0 was requested";
        return Err(Failure::new(FailureKind::VersionNotSupported, message)
            .hint("remove `/v1` from the path, or send the header A2A-Version: 0.3"));
    }
    let object = match &route.endpoint {
        Endpoint::Send | Endpoint::Stream => Object::Send,
        Endpoint::Push {
            verb: PushVerb::Create,
            ..
        } => Object::PushCreate,
        // The other operations have all their parameters in the path and query.
        _ => {
            let mut operation = operation(head, route, &Bytes::new())?;
            // In 0.3 a length of 0 means the whole history; 1.0 expresses that by omitting it.
            if let Operation::GetTask(task) = &mut operation
                && translate::wants_no_history(Object::TaskQuery, &task.params)
            {
                task.params = task.params.amended(&[("historyLength", None)]);
            }
            return Ok(operation);
        }
    };
    head.check_content_type()?;
    let text = json::text(body).map_err(message::failure)?.trim_ascii();
    let translated =
        translate::read(Dialect::Rest03, object, body, text).map_err(jsonrpc::ambiguous)?;
    let mut operation = operation(head, route, translated.as_bytes())?;
    operation.mark_received_in_03(translated);
    Ok(operation)
}

/// Decodes a request whose body is in A2A 1.0 form.
fn operation(
    head: &RequestHead<'_>,
    route: &Route<'_>,
    body: &Bytes,
) -> Result<Operation, Failure> {
    if route.version == Version::Current && is_a2a(&route.endpoint) {
        head.check_version(head.path)?;
    }
    match &route.endpoint {
        Endpoint::Card => Ok(Operation::Card),
        Endpoint::Catalog => Ok(Operation::Catalog),
        Endpoint::CardKeys => Ok(Operation::CardKeys),
        Endpoint::NotificationKeys => Ok(Operation::NotificationKeys),
        Endpoint::SvidKeys => Ok(Operation::SvidKeys),
        Endpoint::OpenApi => Ok(Operation::OpenApi),
        Endpoint::Send => http_json_message(head, body).map(Operation::SendMessage),
        Endpoint::Stream => http_json_message(head, body).map(Operation::StreamMessage),
        Endpoint::GetTask(id) => {
            kgents_types::validate::check_id("id", id)?;
            let params = params_of_query(&[("id", id)], head.query.unwrap_or_default())?;
            let task_id = id.clone().into_owned();
            Ok(Operation::GetTask(TaskCall { task_id, params }))
        }
        Endpoint::CancelTask(id) => task_call(head, id, body).map(Operation::CancelTask),
        Endpoint::Subscribe(id) => task_call(head, id, body).map(Operation::SubscribeToTask),
        Endpoint::ListTasks => {
            let params = params_of_query(&[], head.query.unwrap_or_default())?;
            task::task_list(params).map(Operation::ListTasks)
        }
        Endpoint::Push { verb, task, id } => {
            push(head, *verb, task, id.as_deref(), body).map(Operation::PushConfig)
        }
        Endpoint::ExtendedCard => Ok(Operation::ExtendedCard),
        Endpoint::Notify(secret) => {
            head.check_content_type()?;
            let body = Payload::parse(body.clone())
                .map_err(|error| message::malformed(&error.to_string()))?;
            push::notification(secret, body).map(Operation::Notify)
        }
        Endpoint::JsonRpc => Err(Failure::new(
            FailureKind::Internal,
            "a JSON-RPC request reached the HTTP+JSON codec",
        )),
        _ => rest::operation(head, route, body),
    }
}

/// Whether the endpoint is a versioned A2A operation.
const fn is_a2a(endpoint: &Endpoint<'_>) -> bool {
    matches!(
        endpoint,
        Endpoint::Send
            | Endpoint::Stream
            | Endpoint::GetTask(_)
            | Endpoint::CancelTask(_)
            | Endpoint::Subscribe(_)
            | Endpoint::ListTasks
            | Endpoint::Push { .. }
            | Endpoint::ExtendedCard
    )
}

fn http_json_message(
    head: &RequestHead<'_>,
    body: &Bytes,
) -> Result<kgents_types::Message, Failure> {
    head.check_content_type()?;
    let text = json::text(body).map_err(message::failure)?;
    message::message(body, text)
}

/// Decodes a call about the task in the path. The body may be empty or repeat the id, but must
/// not name another task.
fn task_call(head: &RequestHead<'_>, id: &str, body: &Bytes) -> Result<TaskCall, Failure> {
    kgents_types::validate::check_id("id", id)?;
    let text = json::text(body).map_err(message::failure)?.trim_ascii();
    if text.is_empty() {
        return Ok(TaskCall {
            task_id: id.to_owned(),
            params: with_param("id", id, "{}"),
        });
    }
    head.check_content_type()?;
    match task::task_id(text)? {
        None => Ok(TaskCall {
            task_id: id.to_owned(),
            params: with_param("id", id, text),
        }),
        Some(other) if other == id => {
            let params = Payload::trusted(body.slice_ref(text.as_bytes()));
            Ok(TaskCall {
                task_id: other,
                params,
            })
        }
        Some(_) => Err(
            kgents_types::validate::invalid("`id` in the body does not match the path")
                .hint("remove `id` from the body"),
        ),
    }
}

/// Decodes a call about push configurations. Only `Create` has a body.
fn push(
    head: &RequestHead<'_>,
    verb: PushVerb,
    task: &str,
    id: Option<&str>,
    body: &Bytes,
) -> Result<PushCall, Failure> {
    kgents_types::validate::check_id("taskId", task)?;
    if verb != PushVerb::Create {
        let mut path = vec![("taskId", task)];
        path.extend(id.map(|id| ("id", id)));
        let params = params_of_query(&path, head.query.unwrap_or_default())?;
        return task::push_call(verb, params);
    }
    head.check_content_type()?;
    let text = json::text(body).map_err(message::failure)?.trim_ascii();
    let params = match task::push_task(text)? {
        None => with_param("taskId", task, text),
        Some(same) if same == task => Payload::trusted(body.slice_ref(text.as_bytes())),
        Some(_) => {
            let message = "`taskId` in the body does not match the path";
            return Err(
                kgents_types::validate::invalid(message).hint("remove `taskId` from the body")
            );
        }
    };
    task::push_call(verb, params)
}

/// Prepends a path parameter to a request object.
fn with_param(name: &str, value: &str, object: &str) -> Payload {
    let object = Payload::trusted(Bytes::copy_from_slice(object.as_bytes()));
    object.amended(&[(name, Some(Payload::of(&value)))])
}

/// The query parameters that are integers, and those that are booleans.
const NUMBERS: [&str; 2] = ["historyLength", "pageSize"];
const FLAGS: [&str; 1] = ["includeArtifacts"];

/// Builds a request object from path and query parameters. All values except A2A's integers and
/// booleans become strings, as ProtoJSON allows.
fn params_of_query(path: &[(&str, &str)], query: &str) -> Result<Payload, Failure> {
    let known: Vec<&str> = path
        .iter()
        .map(|(name, _)| *name)
        .chain([
            "id",
            "tenant",
            "contextId",
            "pageToken",
            "status",
            "statusTimestampAfter",
        ])
        .chain(NUMBERS)
        .chain(FLAGS)
        .collect();
    let in_path = path
        .iter()
        .map(|(name, value)| member(name, &quoted(value)));
    let mut members: Vec<String> = in_path.collect();
    let mut seen: Vec<Cow<'_, str>> = Vec::new();
    for pair in query::pairs(query) {
        let (name, value) = pair.ok_or_else(|| {
            kgents_types::validate::invalid("the query contains an invalid percent-escape")
        })?;
        if name.eq_ignore_ascii_case(crate::head::VERSION_HEADER) {
            continue;
        }
        let is_duplicate = seen.contains(&name);
        for known in &known {
            if (*known != name && json::looks_like(&name, known))
                || (*known == name && is_duplicate)
            {
                let found = json::clip(&name, 64);
                return Err(kgents_types::validate::invalid(format!(
                    "`{found}` in the query is ambiguous"
                ))
                .hint(format!("specify `{known}` once, with exactly that name")));
            }
        }
        if path.iter().any(|(known, _)| *known == name) {
            let message = format!("`{name}` belongs in the path, not the query");
            return Err(kgents_types::validate::invalid(message));
        }
        match name.as_ref() {
            "tenant" if value.is_empty() => continue,
            "tenant" => {
                return Err(kgents_types::validate::invalid(
                    "`tenant` is not supported by this mesh",
                ));
            }
            number if NUMBERS.contains(&number) => {
                let integer: i32 = value.parse().map_err(|_| {
                    kgents_types::validate::invalid(format!("`{number}` must be a 32-bit integer"))
                })?;
                members.push(member(&name, &integer.to_string()));
            }
            flag if FLAGS.contains(&flag) => {
                let enabled: bool = value.parse().map_err(|_| {
                    kgents_types::validate::invalid(format!("`{flag}` must be `true` or `false`"))
                })?;
                members.push(member(&name, &enabled.to_string()));
            }
            _ => members.push(member(&name, &quoted(&value))),
        }
        seen.push(name);
    }
    Ok(object_of(&members))
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn member(name: &str, value: &str) -> String {
    format!("{}:{value}", quoted(name))
}

fn object_of(members: &[String]) -> Payload {
    Payload::trusted(Bytes::from(format!("{{{}}}", members.join(","))))
}
