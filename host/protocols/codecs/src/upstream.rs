//! Encodes an operation as a request in the agent's binding. `response` decodes the result.

use bytes::Bytes;
use http::Method;
use kgents_types::result_metadata::Shape;
use kgents_types::{
    A2A_VERSION, Binding, Dialect, Failure, FailureKind, Operation, Payload, PushVerb, json,
};

use crate::card::interface::Interface;
use crate::head::VERSION_HEADER;
use crate::query;
use crate::reply::{A2A_JSON, JSON};
use crate::translate::{self, Object};

pub use crate::response::{EVENT_BYTES_MAX, Events, Expect, answer};

/// The headers of every request to an agent, unless [`UpstreamRequest::old`] is set.
pub const HEADERS: [(&str, &str); 1] = [(VERSION_HEADER, A2A_VERSION)];

/// The parameters of an operation without a request object.
static NO_PARAMS: Payload = Payload::EMPTY;

/// A request to an agent, without credentials and hop headers.
#[derive(Clone, Debug, PartialEq)]
pub struct UpstreamRequest {
    /// The method.
    pub method: Method,
    /// The absolute URL.
    pub url: String,
    /// The content type of the body, if there is one.
    pub content_type: Option<&'static str>,
    /// The `Accept` header.
    pub accept: &'static str,
    /// Whether the request uses A2A 0.3. It then needs `A2A-Version: 0.3`, and its extensions must
    /// also be sent in [`EXTENSIONS_HEADER_OLD`](crate::head::EXTENSIONS_HEADER_OLD).
    pub old: bool,
    /// The body, empty for GET.
    pub body: Bytes,
    /// The expected response, for [`answer`] and [`Events`].
    pub expect: Expect,
}

/// Returns the caller's dialect. An agent with the same dialect gets the original bytes.
#[must_use]
pub fn dialect(operation: &Operation) -> Dialect {
    shape_and_params(operation).map_or(Dialect::Json, |(_, params)| params.dialect())
}

/// Encodes an operation in the binding and version of an agent's interface. `rpc_id` is the
/// JSON-RPC request id.
///
/// # Errors
/// `InvalidParams` for a task id that is not valid in a path, `Unsupported` for an operation that
/// the interface's version lacks, `Internal` for an operation that is never forwarded.
pub fn request(
    interface: &Interface,
    operation: &Operation,
    rpc_id: u64,
) -> Result<UpstreamRequest, Failure> {
    let (shape, params) = shape_and_params(operation)?;
    // Other operations have had the tenant added to their request object; this one has none.
    let with_tenant = match (operation, &interface.tenant) {
        (Operation::ExtendedCard, Some(tenant)) => {
            Some(params.amended(&[("tenant", Some(Payload::of(tenant)))]))
        }
        _ => None,
    };
    let params = with_tenant.as_ref().unwrap_or(params);
    let binding = interface.binding;
    let dialect = interface.dialect();
    let (request_object, object) = translate::objects(operation);
    let name = match dialect {
        Dialect::Json => operation.name(),
        _ => translate::old_method(operation.name()).ok_or_else(|| not_in_old(operation))?,
    };
    // A task query in a path is the same in every version.
    let written = match binding {
        Binding::HttpJson if matches!(request_object, Object::TaskQuery) => {
            translate::write(Dialect::Json, request_object, params)
        }
        _ => translate::write(dialect, request_object, params),
    };
    let (method, url, body) = match binding {
        Binding::JsonRpc => (
            Method::POST,
            interface.address(),
            rpc_body(name, &written.bytes, rpc_id),
        ),
        Binding::HttpJson => {
            let address = interface.address();
            let base = address.trim_end_matches('/');
            let is_old = dialect != Dialect::Json;
            let base = if is_old {
                format!("{base}/v1")
            } else {
                base.to_owned()
            };
            http_json(base, is_old, operation, &written.bytes)?
        }
        Binding::Grpc | Binding::Mcp => {
            let message = "cannot send an A2A JSON request to a gRPC or MCP agent";
            return Err(Failure::new(FailureKind::Internal, message));
        }
    };
    Ok(UpstreamRequest {
        content_type: (method == Method::POST).then_some(match (binding, dialect) {
            (Binding::HttpJson, Dialect::Json) => A2A_JSON,
            _ => JSON,
        }),
        accept: match (shape, binding) {
            (Shape::Stream, Binding::JsonRpc) => "text/event-stream, application/json",
            (Shape::Stream, _) => "text/event-stream, application/a2a+json",
            (_, Binding::JsonRpc) => JSON,
            _ => "application/a2a+json, application/json",
        },
        old: dialect != Dialect::Json,
        method,
        url,
        body,
        expect: Expect {
            binding,
            shape,
            rpc_id,
            dialect,
            object,
            lost: written.lost,
            no_history: dialect != Dialect::Json
                && translate::wants_no_history(request_object, params),
        },
    })
}

/// Returns the expected response shape and the request object of an operation.
pub(crate) fn shape_and_params(operation: &Operation) -> Result<(Shape, &Payload), Failure> {
    Ok(match operation {
        Operation::SendMessage(message) => (Shape::Message, &message.params),
        Operation::StreamMessage(message) => (Shape::Stream, &message.params),
        Operation::GetTask(task) | Operation::CancelTask(task) => (Shape::Task, &task.params),
        Operation::SubscribeToTask(task) => (Shape::Stream, &task.params),
        Operation::ListTasks(list) => (Shape::Any, &list.params),
        Operation::PushConfig(push) => (Shape::Any, &push.params),
        Operation::ExtendedCard => (Shape::Any, &NO_PARAMS),
        other => {
            let message = format!("`{}` cannot be forwarded to an agent", other.name());
            return Err(Failure::new(FailureKind::Internal, message));
        }
    })
}

fn not_in_old(operation: &Operation) -> Failure {
    let message = format!(
        "the agent uses A2A 0.3, which has no `{}`",
        operation.name()
    );
    Failure::new(FailureKind::Unsupported, message)
}

fn rpc_body(method: &str, params: &[u8], rpc_id: u64) -> Bytes {
    let mut id = itoa::Buffer::new();
    let parts = [
        br#"{"jsonrpc":"2.0","id":"#,
        id.format(rpc_id).as_bytes(),
        br#","method":""#,
        method.as_bytes(),
        br#"","params":"#,
        params,
        b"}",
    ];
    Bytes::from(parts.concat())
}

fn http_json(
    mut url: String,
    is_old: bool,
    operation: &Operation,
    params: &Bytes,
) -> Result<(Method, String, Bytes), Failure> {
    let post = |url: String| Ok((Method::POST, url, params.clone()));
    let get = |mut url: String| {
        push_query(&mut url, params);
        Ok((Method::GET, url, Bytes::new()))
    };
    match operation {
        Operation::StreamMessage(_) => post(url + "/message:stream"),
        Operation::CancelTask(task) => {
            push_task(&mut url, &task.task_id)?;
            post(url + ":cancel")
        }
        Operation::GetTask(task) => {
            push_task(&mut url, &task.task_id)?;
            get(url)
        }
        // The proto says GET and the prose says POST; the proto is normative.
        Operation::SubscribeToTask(task) => {
            push_task(&mut url, &task.task_id)?;
            get(url + ":subscribe")
        }
        Operation::ListTasks(_) => get(url + "/tasks"),
        // A2A 0.3 uses a different path.
        Operation::ExtendedCard if is_old => get(url + "/card"),
        Operation::ExtendedCard => get(url + "/extendedAgentCard"),
        Operation::PushConfig(push) => {
            push_task(&mut url, &push.task_id)?;
            url.push_str("/pushNotificationConfigs");
            if let Some(id) = push.id.as_ref().filter(|_| push.verb != PushVerb::Create) {
                push_segment(&mut url, id)?;
            }
            match push.verb {
                PushVerb::Create => post(url),
                PushVerb::Get | PushVerb::List => get(url),
                PushVerb::Delete => Ok((Method::DELETE, url, Bytes::new())),
            }
        }
        _ => post(url + "/message:send"),
    }
}

fn push_task(url: &mut String, task_id: &str) -> Result<(), Failure> {
    url.push_str("/tasks");
    push_segment(url, task_id)
}

/// Appends a path segment. Separators are rejected, because some servers decode before splitting.
fn push_segment(url: &mut String, id: &str) -> Result<(), Failure> {
    if id.contains(['/', '\\']) || matches!(id, "" | "." | "..") {
        return Err(Failure::new(
            FailureKind::InvalidParams,
            "`id` cannot be used in a URL path, which this agent's binding requires",
        ));
    }
    url.push('/');
    query::encode_into(url, id);
    Ok(())
}

/// The members that are not repeated in the query.
const IN_PATH: [&str; 3] = ["id", "taskId", "tenant"];

/// Appends the request object's scalar members as query parameters. Objects cannot be encoded
/// there (A2A 1.0.1 §11.5), and GetTask has none.
fn push_query(url: &mut String, params: &[u8]) {
    let entries: json::Entries<'_> =
        serde_json::from_slice(params).unwrap_or_else(|_| json::Entries(Vec::new()));
    let mut separator = '?';
    for (name, value) in &entries.0 {
        let scalar = match value.get().as_bytes().first() {
            Some(b'{' | b'[' | b'n') | None => continue,
            Some(b'"') => json::string(value),
            Some(_) => Some(value.get().into()),
        };
        if let Some(scalar) = scalar.filter(|_| !IN_PATH.contains(&name.as_ref())) {
            url.push(separator);
            query::encode_into(url, name);
            url.push('=');
            query::encode_into(url, &scalar);
            separator = '&';
        }
    }
}
