//! Serves the stateless revision 2026-07-28.

use bytes::Bytes;
use futures_util::stream::StreamExt;
use http::{HeaderMap, StatusCode};

use crate::ask::{
    self, Ask, CLIENT_CAPABILITIES, CLIENT_INFO, Client, Event, LOG_LEVEL, META, PROTOCOL_VERSION,
    RESULT_TYPE, SUBSCRIPTION_ID, Service,
};
use crate::fault::{self, Fault};
use crate::header_params;
use crate::message::{self, Id};
use crate::object::Object;
use crate::reply::{Reply, ReplyMessage};
use crate::version;

/// The method that opens a stream of notifications.
pub const LISTEN: &str = "subscriptions/listen";
/// The first notification of that stream, which lists the accepted subscriptions.
pub const ACKNOWLEDGED: &str = "notifications/subscriptions/acknowledged";
/// Legacy methods that this revision removed.
const REMOVED: [&str; 5] = [
    "initialize",
    "ping",
    "logging/setLevel",
    "resources/subscribe",
    "resources/unsubscribe",
];
/// The methods of the tasks extension. Other `tasks/` methods are legacy.
const TASKS: [&str; 3] = ["tasks/get", "tasks/update", "tasks/cancel"];
/// Methods whose complete results carry cache hints.
const CACHED: [&str; 9] = [
    "server/discover",
    "tools/list",
    "prompts/list",
    "resources/list",
    "resources/templates/list",
    "resources/read",
    "resources/directory/read",
    "skills/list",
    "skills/get",
];

/// Whether a request uses this revision or a later one.
#[must_use]
pub fn is_modern(headers: &HeaderMap, method: &str, params: &Object) -> bool {
    let header = headers.get(header_params::VERSION);
    let header = header.and_then(|value| value.to_str().ok());
    method == "server/discover"
        || params.object(META).has(PROTOCOL_VERSION)
        || header.is_some_and(|version| version >= version::MODERN)
}

/// Reads the accepted resource URIs from an acknowledgement.
pub(crate) fn agreed(acknowledged: &Object) -> Vec<String> {
    let agreed = acknowledged.object("notifications");
    agreed.read("resourceSubscriptions").unwrap_or_default()
}

/// Answers one request over HTTP.
pub async fn answer(
    headers: &HeaderMap,
    id: Id,
    method: String,
    params: Object,
    service: &dyn Service,
) -> Reply {
    let parsed = read(method, params).and_then(|(version, mut ask)| {
        match header_params::header(headers, header_params::VERSION)? {
            Some(header) if header == version => {}
            _ => {
                let message =
                    "the header `mcp-protocol-version` does not match the version in `_meta`";
                return Err(header_params::mismatch(message));
            }
        }
        supported(&version)?;
        header_params::check(headers, &ask.method, &ask.params)?;
        ask.mirrored = header_params::mirrored(headers)?;
        check_method(&ask.method)?;
        Ok(ask)
    });
    match parsed {
        Ok(ask) => Reply::of(pieces(id, ask, service)).await,
        Err(fault) => Reply::fault(Some(&id), fault),
    }
}

/// Extracts the protocol version and the client description from a request's `_meta`.
fn read(method: String, mut params: Object) -> Result<(String, Ask), Fault> {
    let refuse = |message: String| Fault::params(message).status(StatusCode::BAD_REQUEST);
    let malformed = |name: &str| refuse(format!("`_meta` is missing the required field `{name}`"));
    let meta = params
        .get(META)
        .map(|meta| serde_json::from_str(meta.get()));
    let meta: Result<Option<Object>, _> = meta.transpose();
    let mut meta = meta
        .map_err(|error| refuse(format!("`_meta`: {error}")))?
        .unwrap_or_default();
    let version = meta.text(PROTOCOL_VERSION);
    let version = version.ok_or_else(|| malformed(PROTOCOL_VERSION))?;
    let capabilities = meta.read::<Object>(CLIENT_CAPABILITIES);
    let capabilities = capabilities.ok_or_else(|| malformed(CLIENT_CAPABILITIES))?;
    meta.remove(PROTOCOL_VERSION);
    meta.remove(CLIENT_CAPABILITIES);
    let log_level = meta.remove(LOG_LEVEL);
    let log_level = log_level.map(|level| ask::level(&level)).transpose()?;
    let client = Client {
        capabilities,
        info: meta.remove(CLIENT_INFO),
        log_level,
        lacks_standalone_stream: method == "tools/call",
        ..Client::default()
    };
    params.remove(META);
    if !meta.is_empty() {
        params.set(META, &meta);
    }
    let ask = Ask {
        method,
        params,
        client,
        mirrored: Vec::new(),
    };
    Ok((version, ask))
}

fn supported(version: &str) -> Result<(), Fault> {
    if version == version::MODERN {
        return Ok(());
    }
    let data = serde_json::json!({ "supported": version::supported(), "requested": version });
    Err(Fault::new(fault::UNSUPPORTED_VERSION, "unsupported protocol version").data(&data))
}

fn check_method(method: &str) -> Result<(), Fault> {
    let is_removed = method.starts_with("tasks/") && !TASKS.contains(&method);
    if is_removed || REMOVED.contains(&method) {
        return Err(Fault::method(method));
    }
    Ok(())
}

fn pieces(
    id: Id,
    ask: Ask,
    service: &dyn Service,
) -> futures_util::stream::BoxStream<'static, ReplyMessage> {
    let method = ask.method.clone();
    let listens = method == LISTEN;
    let events = service.answer(ask);
    let piece = move |event| match event {
        Event::Opened => ReplyMessage::Message(Bytes::new()),
        Event::Notification { method, mut params } => {
            if listens {
                tag(&mut params, &id);
            }
            ReplyMessage::Message(message::request(None, &method, &params))
        }
        Event::End(Ok(mut result)) => {
            complete(&mut result, &method);
            if listens {
                tag(&mut result, &id);
            }
            ReplyMessage::Last(StatusCode::OK, message::response(Some(&id), &Ok(result)))
        }
        Event::End(Err(fault)) => ReplyMessage::Last(
            fault.http_status(),
            message::response(Some(&id), &Err(fault)),
        ),
    };
    events.map(piece).boxed()
}

/// Adds the subscription id to `_meta`.
fn tag(params: &mut Object, id: &Id) {
    let mut meta = params.object(ask::META);
    meta.set(SUBSCRIPTION_ID, id);
    params.set(ask::META, &meta);
}

/// Adds the fields that this revision requires, which a legacy server's result lacks.
fn complete(result: &mut Object, method: &str) {
    result.set_default(RESULT_TYPE, &"complete");
    if method == "server/discover" {
        // Report this endpoint's versions, not the upstream server's.
        result.set("supportedVersions", &version::supported());
    }
    if CACHED.contains(&method) && result.text(RESULT_TYPE).as_deref() == Some("complete") {
        result.set_default("ttlMs", &0);
        result.set_default("cacheScope", &"private");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_tool_calls_carry_server_requests() {
        let meta = json!({ PROTOCOL_VERSION: "2026-07-28", CLIENT_CAPABILITIES: {} });
        for (method, expected) in [("tools/call", true), ("tools/list", false)] {
            let params = Object::of(&json!({ "_meta": meta }));
            let (_, ask) = read(method.to_owned(), params).unwrap();
            assert_eq!(ask.client.lacks_standalone_stream, expected, "{method}");
        }
    }

    #[test]
    fn invalid_meta_errors_name_the_field() {
        let version = format!(r#""{PROTOCOL_VERSION}":"2026-07-28""#);
        for (meta, expected) in [
            (
                String::new(),
                format!("missing the required field `{PROTOCOL_VERSION}`"),
            ),
            (
                version.clone(),
                format!("missing the required field `{CLIENT_CAPABILITIES}`"),
            ),
            (
                format!("{version},{version}"),
                format!("duplicate key `{PROTOCOL_VERSION}`"),
            ),
        ] {
            let params = format!(r#"{{"_meta":{{{meta}}}}}"#);
            let params = serde_json::from_str(&params).unwrap();
            let fault = read("tools/list".to_owned(), params).unwrap_err();
            assert!(fault.message.contains(&expected), "{}", fault.message);
        }
    }
}
