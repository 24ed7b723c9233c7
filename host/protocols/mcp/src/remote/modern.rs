//! The client for revision 2026-07-28.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde_json::json;
use tokio::sync::OnceCell;

use super::{Era, Outgoing, Received, Server, outcome, server_error};
use crate::ask::{
    Ask, CLIENT_CAPABILITIES, CLIENT_INFO, Event, Events, LOG_LEVEL, META, PROTOCOL_VERSION,
    SUBSCRIPTION_ID, once,
};
use crate::fault::{self, Fault};
use crate::header_params;
use crate::message::{self, Id, Message};
use crate::object::Object;
use crate::version;

/// Error codes that only a server of this revision returns.
const MODERN_CODES: [i64; 2] = [fault::HEADER_MISMATCH, fault::MISSING_CAPABILITY];

/// Detects the server's era with `server/discover`.
pub(super) async fn detect_era(server: &Server) -> Result<Era, Fault> {
    let ask = Ask {
        method: "server/discover".to_owned(),
        ..Ask::default()
    };
    let received = server.wire.send(outgoing(server.id()?, ask)).await?;
    if received.status.is_server_error() {
        return Err(server_error(received).await);
    }
    Ok(match outcome(received.messages).await {
        Ok(result) => era(result.read("supportedVersions")),
        Err(fault) if fault.code == fault::UNSUPPORTED_VERSION => {
            let data = fault.data.unwrap_or_default();
            let data: Object = serde_json::from_str(data.get()).unwrap_or_default();
            era(data.read("supported"))
        }
        Err(fault) if MODERN_CODES.contains(&fault.code) => Era::Modern(Arc::default()),
        // A broken HTTP connection proves nothing, but a legacy stdio server may simply exit.
        Err(fault) if fault.status == Some(StatusCode::BAD_GATEWAY) && !server.wire.is_shared() => {
            return Err(fault);
        }
        Err(_) => Era::Legacy,
    })
}

/// Derives the era from the supported versions. Defaults to modern.
fn era(versions: Option<Vec<String>>) -> Era {
    let Some(versions) = versions else {
        return Era::Modern(Arc::default());
    };
    let supports = |candidate: &&str| versions.iter().any(|version| version == candidate);
    match (
        supports(&version::MODERN),
        version::LEGACY.iter().any(supports),
    ) {
        (true, true) => Era::Modern(Arc::new(OnceCell::new_with(Some(true)))),
        (false, true) => Era::Legacy,
        (_, false) => Era::Modern(Arc::default()),
    }
}

/// Adds this revision's `_meta` fields and headers to a request.
fn outgoing(id: Id, ask: Ask) -> Outgoing {
    let Ask {
        method,
        mut params,
        client,
        mirrored,
    } = ask;
    let mut meta = params.object(META);
    meta.set(PROTOCOL_VERSION, &version::MODERN);
    meta.set(CLIENT_CAPABILITIES, &client.capabilities);
    match &client.info {
        Some(info) => meta.set(CLIENT_INFO, info),
        None => meta.set(CLIENT_INFO, &default_client_info()),
    }
    if let Some(level) = &client.log_level {
        meta.set(LOG_LEVEL, level);
    }
    params.set(META, &meta);
    let headers = header_params::of(&method, &params)
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value));
    let headers = headers.chain(mirrored).filter_map(|(name, value)| {
        let name = HeaderName::try_from(name).ok()?;
        Some((name, HeaderValue::try_from(value).ok()?))
    });
    let headers: HeaderMap = headers
        .chain(crate::trace::headers(&params))
        .chain(client.headers)
        .collect();
    Outgoing {
        body: Some(message::request(Some(&id), &method, &params)),
        id: Some(id),
        headers,
        ..Outgoing::default()
    }
}

/// Returns the client info to send when the caller gave none.
pub(super) fn default_client_info() -> serde_json::Value {
    json!({ "name": "kgents", "version": env!("CARGO_PKG_VERSION") })
}

async fn send(server: &Server, ask: Ask) -> Result<Received, Fault> {
    server.wire.send(outgoing(server.id()?, ask)).await
}

pub(super) async fn answer(server: Arc<Server>, ask: Ask) -> Events {
    let is_discovery = ask.method == "server/discover";
    let mut sent = send(&server, ask.clone()).await;
    if sent.as_ref().is_err_and(Fault::is_unsent) && detect_era(&server).await.is_ok() {
        sent = send(&server, ask).await;
    }
    let received = match sent {
        Ok(received) => received,
        Err(fault) => {
            server.forget().await;
            return once(Err(fault));
        }
    };
    let event = move |message: Result<Message, Fault>| {
        let server = Arc::clone(&server);
        async move {
            Some(match message {
                Ok(Message::Response { outcome, .. }) => {
                    // All modern servers implement discovery, so a legacy one has replaced it.
                    if is_discovery && outcome.is_err() {
                        server.forget().await;
                    }
                    Event::End(outcome.map(untagged))
                }
                Ok(Message::Notification { method, params }) => Event::Notification {
                    method,
                    params: untagged(params),
                },
                // Modern servers request input through results, not requests.
                Ok(Message::Request { .. }) => return None,
                Err(fault) => {
                    server.forget().await;
                    Event::End(Err(fault))
                }
            })
        }
    };
    // Stream to the client if the server streams.
    let opened = stream::iter(received.streams.then_some(Event::Opened));
    opened.chain(received.messages.filter_map(event)).boxed()
}

/// Removes the upstream subscription id; the endpoint adds the client's.
fn untagged(mut object: Object) -> Object {
    let mut meta = object.object(META);
    if meta.remove(SUBSCRIPTION_ID).is_some() {
        object.set(META, &meta);
    }
    object
}
