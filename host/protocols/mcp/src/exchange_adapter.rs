//! Converts MCP requests and responses to and from the exchange's protocol-neutral calls,
//! payloads and failures.

use bytes::Bytes;
use http::StatusCode;
use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_types::fault::AGENT_STATUS;
pub use kgents_types::fault::USER_TOKEN;
use kgents_types::origin::{AGENT, EVENT};
use kgents_types::{AgentError, Failure, FailureKind, McpCall, Payload};

use crate::ask::{Ask, Client, Event};
use crate::fault::{self, Fault};
use crate::object::{Object, Raw};

/// The field that encodes [`Event::Opened`].
const OPENED: &str = "opened";
/// Names the upstream session of a result. It travels beside the result, so no client sees it.
pub(crate) const UPSTREAM_SESSION: &str = "upstreamSession";
/// The same field in a result, until that is encoded.
pub(crate) const RESULT_SESSION: &str = "io.kgents/upstreamSession";
/// In an error's `data`: the mesh's ErrorInfo.
const ERROR: &str = "io.kgents/error";
/// The metadata key of a failure that refuses one tool call. Its value is the tool's name.
pub const REFUSED_TOOL: &str = "refusedTool";
/// The same for a prompt or resource.
pub const REFUSED_ITEM: &str = "refusedItem";
/// The hint for a call whose request ends while its approval is pending.
pub const REPEAT_HELD_CALL: &str = "the call has not run, and its approval stays pending; tell the \
    user, and repeat the call with the same arguments to wait again or once it is approved";

/// Builds the result of a tool call that failed.
pub(crate) fn tool_error(text: &str) -> Object {
    Object::of(&serde_json::json!({
        "content": [{ "type": "text", "text": text }],
        "isError": true,
    }))
}

/// Builds the result of a tool call that ended in `failure`. A model sees only the text, so that names
/// the agent and the event.
pub(crate) fn failed_tool(failure: &Failure) -> Object {
    let text = failure_text(failure);
    tool_error(
        &match (failure.find_fact(AGENT), failure.find_fact(EVENT)) {
            (Some(agent), Some(event)) => format!("{text} [{agent}, {event}]"),
            (None, Some(event)) => format!("{text} [{event}]"),
            (_, None) => text,
        },
    )
}

/// A request as a call.
#[must_use]
pub fn call(ask: Ask) -> McpCall {
    let Client {
        capabilities,
        info,
        log_level,
        session,
        is_legacy,
        lacks_standalone_stream,
        must_continue,
        upstream_sessions,
        has_ended,
        state: _,
        lists: _,
        headers: _,
    } = ask.client;
    let mut client = Object::default();
    client.set("capabilities", &capabilities);
    for (name, is_set) in [
        ("isLegacy", is_legacy),
        ("hearsInCalls", lacks_standalone_stream),
        ("mustContinue", must_continue),
        ("hasEnded", has_ended),
    ] {
        if is_set {
            client.set(name, &true);
        }
    }
    for (name, value) in [("info", info), ("logLevel", log_level)] {
        if let Some(value) = value {
            client.set(name, &value);
        }
    }
    if let Some(sessions) = upstream_sessions {
        client.set("upstreamSessions", &sessions);
    }
    McpCall {
        method: ask.method,
        params: Payload::of(&ask.params),
        client: Payload::of(&client),
        session,
        mirrored: ask.mirrored,
        is_changed: false,
    }
}

/// Builds the call that releases a client's session at a server behind other sidecars or nuclei.
/// Each hop prefixes `session` with the caller, so a caller can release only its own sessions. The
/// method is `ping`, which older versions of kgents forward harmlessly.
#[must_use]
pub fn release(session: &str) -> McpCall {
    call(Ask {
        method: "ping".to_owned(),
        client: Client {
            session: session.to_owned(),
            has_ended: true,
            ..Client::default()
        },
        ..Ask::default()
    })
}

/// Converts an exchange call back to an MCP request.
#[must_use]
pub fn ask(call: &McpCall) -> Ask {
    let read = |payload: &Payload| -> Object {
        serde_json::from_slice(payload.as_bytes()).unwrap_or_default()
    };
    let mut client = read(&call.client);
    Ask {
        method: call.method.clone(),
        params: read(&call.params),
        client: Client {
            capabilities: client.object("capabilities"),
            info: client.remove("info"),
            log_level: client.remove("logLevel"),
            session: call.session.clone(),
            is_legacy: client.read("isLegacy").unwrap_or_default(),
            lacks_standalone_stream: client.read("hearsInCalls").unwrap_or_default(),
            must_continue: client.read("mustContinue").unwrap_or_default(),
            has_ended: client.read("hasEnded").unwrap_or_default(),
            upstream_sessions: client.read("upstreamSessions"),
            state: None,
            lists: None,
            headers: Vec::new(),
        },
        mirrored: call.mirrored.clone(),
    }
}

/// Encodes a response event for the exchange. An MCP error becomes a failure.
pub fn piece(event: Event) -> Result<Payload, Failure> {
    let mut piece = Object::default();
    match event {
        Event::Opened => piece.set(OPENED, &true),
        Event::Notification { method, params } => {
            piece.set("method", &method);
            piece.set("params", &params);
        }
        Event::End(Ok(mut result)) => {
            if let Some(session) = result.remove(RESULT_SESSION) {
                piece.set(UPSTREAM_SESSION, &session);
            }
            piece.set("result", &result);
        }
        Event::End(Err(fault)) => return Err(failure(fault)),
    }
    Ok(Payload::of(&piece))
}

/// Converts an MCP error to an exchange failure.
#[must_use]
pub fn failure(fault: Fault) -> Failure {
    if let Some(source) = fault.source {
        return Failure {
            is_undelivered: fault.is_undelivered,
            ..*source
        };
    }
    if fault.is_unreachable() {
        return Failure {
            is_undelivered: fault.is_undelivered,
            ..Failure::new(FailureKind::Unreachable, fault.message)
        };
    }
    // Only the mesh's own transport sets a status.
    if fault.status == Some(StatusCode::FORBIDDEN) {
        return Failure {
            is_undelivered: fault.is_undelivered,
            ..Failure::new(FailureKind::Denied, fault.message).fact(USER_TOKEN, "REJECTED")
        };
    }
    if fault.status == Some(StatusCode::TOO_MANY_REQUESTS) {
        let mut failure = Failure::new(FailureKind::RateLimited, fault.message);
        let seconds = fault.data.map(|data| data.get().to_owned());
        failure
            .metadata
            .extend(seconds.map(|seconds| (RETRY_AFTER_FACT.to_owned(), seconds)));
        return failure.fact(AGENT_STATUS, "429");
    }
    let data = fault.data.map(|data| {
        let text = Box::<str>::from(data).into_string();
        Payload::parse(Bytes::from(text)).unwrap_or_else(|_| Payload::of(&()))
    });
    let mut failure = Failure::new(FailureKind::Agent, fault.message);
    let code = fault.code;
    failure.agent_error = Some(Box::new(AgentError { code, data }));
    match fault.status.filter(StatusCode::is_client_error) {
        Some(status) => failure.fact(AGENT_STATUS, status.as_str()),
        None => failure,
    }
}

/// Decodes a response event from the exchange.
#[must_use]
pub fn event(piece: Result<Payload, Failure>) -> Event {
    let piece: Object = match piece {
        Ok(piece) => serde_json::from_slice(piece.as_bytes()).unwrap_or_default(),
        // A model can react to a tool's error, whereas clients raise protocol errors and a 403.
        Err(failure)
            if failure
                .metadata
                .iter()
                .any(|(name, _)| name == REFUSED_TOOL) =>
        {
            return Event::End(Ok(failed_tool(&failure)));
        }
        Err(failure)
            if failure
                .metadata
                .iter()
                .any(|(name, _)| name == REFUSED_ITEM) =>
        {
            let Fault { message, data, .. } = fault_of(failure);
            return Event::End(Err(Fault {
                data,
                ..Fault::params(message)
            }));
        }
        Err(failure) => return Event::End(Err(fault_of(failure))),
    };
    match piece.text("method") {
        Some(method) => Event::Notification {
            method,
            params: piece.object("params"),
        },
        None if piece.has(OPENED) => Event::Opened,
        None => Event::End(Ok(piece.object("result"))),
    }
}

/// Like [`event`], for the response to `tools/call`. A denial, a rate limit and an exhausted budget
/// become tool errors, which a model can read and react to.
pub(crate) fn tool_event(piece: Result<Payload, Failure>) -> Event {
    match piece {
        Err(failure)
            if failure.agent_error.is_none()
                && matches!(
                    failure.kind,
                    FailureKind::Denied | FailureKind::RateLimited | FailureKind::BudgetExhausted
                ) =>
        {
            Event::End(Ok(failed_tool(&failure)))
        }
        piece => event(piece),
    }
}

/// Formats a failure for a model, with its hint and its retry time.
pub fn failure_text(failure: &Failure) -> String {
    let mut facts = failure.metadata.iter();
    let seconds = facts.find(|(name, _)| name == RETRY_AFTER_FACT);
    let retry = seconds.map(|(_, seconds)| format!("try again in {seconds} s"));
    let retry = retry.filter(|retry| !failure.hint.iter().any(|hint| hint.contains(retry)));
    let advice: Vec<String> = failure.hint.iter().cloned().chain(retry).collect();
    if advice.is_empty() {
        failure.message.clone()
    } else {
        format!("{} ({})", failure.message, advice.join("; "))
    }
}

/// Converts a failure to an MCP error, preserving an upstream server's error. The mesh's ErrorInfo is
/// added to the data, unless the server's data is not an object.
pub(crate) fn fault_of(failure: Failure) -> Fault {
    let codes = failure.codes();
    let has_event = failure.find_fact(EVENT).is_some();
    let metadata = std::collections::BTreeMap::from_iter(failure.origin());
    let info =
        serde_json::json!({ "reason": codes.reason, "domain": codes.domain, "metadata": metadata });
    let fault = bare_fault(failure);
    let data = fault.data.as_ref().map_or("{}", |data| data.get());
    match serde_json::from_str::<Object>(data) {
        Ok(mut data) if has_event => {
            data.set(ERROR, &info);
            fault.data(&data)
        }
        _ => fault,
    }
}

fn bare_fault(failure: Failure) -> Fault {
    if let Some(error) = failure.agent_error {
        let data = error
            .data
            .as_ref()
            .and_then(|data| serde_json::from_slice::<Raw>(data.as_bytes()).ok());
        return Fault {
            data,
            ..Fault::new(error.code, failure.message)
        };
    }
    let code = match failure.kind {
        FailureKind::InvalidParams | FailureKind::UnknownAgent | FailureKind::TaskNotFound => {
            fault::INVALID_PARAMS
        }
        _ => fault::INTERNAL,
    };
    let text = match &failure.hint {
        _ if failure.kind == FailureKind::RateLimited => failure_text(&failure),
        Some(hint) => format!("{} ({hint})", failure.message),
        None => failure.message.clone(),
    };
    let fault = Fault::new(code, text);
    match failure.kind {
        FailureKind::Unauthenticated => fault.status(StatusCode::UNAUTHORIZED),
        FailureKind::Denied => fault.status(StatusCode::FORBIDDEN),
        _ => fault,
    }
}
