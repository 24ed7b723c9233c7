//! The services of a refund, on one port. The agent `planner` asks a model for the order's number
//! and calls the agent `clerk`, which calls the tool `refund` of the MCP server `payments`. The model
//! is a stand-in that picks the first number of its prompt.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use kgents_cli_base::client::Mesh;
use kgents_cli_base::clock;
use kgents_cli_base::exit::Failure;
use kgents_cli_base::output::content_of;
use kgents_client::Client;
use kgents_types::caller::PrincipalKind;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::protocol::success;
use super::server::{AgentServer, BODY_BYTES_MAX, Body, CARD_PATH, json as reply};

/// The name of the model.
pub const MODEL: &str = "order-reader";

/// Serves them on a free loopback port. The agents call the mesh that runs on `data_dir`.
pub async fn open(data_dir: PathBuf) -> std::io::Result<AgentServer> {
    let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?;
    let base = format!("http://{}", listener.local_addr()?);
    let url = format!("{base}/");
    Ok(AgentServer::spawn(url, listener, move |request, _| {
        let base = base.clone();
        let data_dir = data_dir.clone();
        async move { respond(&base, &data_dir, request).await }
    }))
}

async fn respond(base: &str, data_dir: &Path, request: Request<Incoming>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let path = head.uri.path().trim_start_matches('/');
    if head.method != Method::POST {
        return match path.strip_suffix(CARD_PATH) {
            Some(name @ ("planner" | "clerk")) => reply(StatusCode::OK, &card(base, name)),
            _ => reply(StatusCode::METHOD_NOT_ALLOWED, &Value::Null),
        };
    }
    let Ok(body) = Limited::new(body, BODY_BYTES_MAX).collect().await else {
        return reply(StatusCode::PAYLOAD_TOO_LARGE, &Value::Null);
    };
    let Ok(request) = serde_json::from_slice::<Value>(&body.to_bytes()) else {
        return reply(StatusCode::BAD_REQUEST, &Value::Null);
    };
    let result = match (path, text_at(&request, "/method")) {
        ("v1/chat/completions", _) => return reply(StatusCode::OK, &completion(&request)),
        ("planner" | "clerk", "SendMessage") => {
            let baggage = head.headers.get("baggage");
            let baggage = baggage.and_then(|value| value.to_str().ok().map(str::to_owned));
            let text = text_at(&request, "/params/message/parts/0/text");
            let answer = delegate(path, data_dir, baggage, text).await;
            let answer = answer.unwrap_or_else(|failure| format!("refused: {}", failure.message));
            Some(json!({"message": message("ROLE_AGENT", json!({"text": answer}))}))
        }
        ("mcp", method) => payments(method, &request),
        _ => None,
    };
    match (request.get("id"), result) {
        (None, _) => reply(StatusCode::ACCEPTED, &Value::Null),
        (Some(id), Some(result)) => reply(StatusCode::OK, &success(id, result)),
        (Some(id), None) => {
            let error = json!({"code": -32601, "message": "method not found"});
            let response = json!({"jsonrpc": "2.0", "id": id, "error": error});
            reply(StatusCode::OK, &response)
        }
    }
}

/// Makes the calls of the agent `name`, with its own identity and the `baggage` that it received.
async fn delegate(
    name: &str,
    data_dir: &Path,
    baggage: Option<String>,
    text: &str,
) -> Result<String, Failure> {
    let mesh = Mesh::find(data_dir, PrincipalKind::Agent, name, clock::now_ms())?;
    let client = Client::clone(&mesh).with_baggage(baggage);
    let (target, part) = if name == "planner" {
        let messages = [json!({"role": "user", "content": text})];
        let body = json!({"model": MODEL, "messages": messages, "max_tokens": 10});
        let body = body.to_string().into_bytes();
        let completion: Value = client.post("/v1/chat/completions", body).await?;
        let order = text_at(&completion, "/choices/0/message/content");
        ("clerk", json!({"text": order}))
    } else {
        let call = json!({"tool": "refund", "arguments": {"order": text}});
        ("payments", json!({"data": call}))
    };
    let params = json!({"message": message("ROLE_USER", part)});
    let answer = client.rpc(Some(target), "SendMessage", &params).await?;
    Ok(content_of(&answer.result).text)
}

/// The result of an MCP request. Source: MCP 2025-11-25.
fn payments(method: &str, request: &Value) -> Option<Value> {
    Some(match method {
        "initialize" => json!({
            "protocolVersion": "2025-11-25",
            "capabilities": {"tools": {}},
            "serverInfo": {"name": "payments", "version": env!("CARGO_PKG_VERSION")},
        }),
        "ping" => json!({}),
        "tools/list" => json!({"tools": [{
            "name": "refund",
            "description": "Refunds an order.",
            "inputSchema": {"type": "object", "properties": {"order": {"type": "string"}}},
        }]}),
        "tools/call" => {
            let order = text_at(request, "/params/arguments/order");
            json!({"content": [{"type": "text", "text": format!("refunded order {order}")}]})
        }
        _ => return None,
    })
}

/// A chat completion with the first number of the prompt. A word counts as a token.
fn completion(request: &Value) -> Value {
    let prompt = text_at(request, "/messages/0/content");
    let mut words = prompt.split_whitespace();
    let number = words.find(|word| word.parse::<u64>().is_ok());
    let answer = json!({"role": "assistant", "content": number.unwrap_or("unknown")});
    json!({
        "choices": [{"message": answer, "finish_reason": "stop"}],
        "usage": {"prompt_tokens": prompt.split_whitespace().count(), "completion_tokens": 1},
    })
}

fn card(base: &str, name: &str) -> Value {
    let url = format!("{base}/{name}");
    json!({
        "name": name,
        "description": "Handles refunds.",
        "version": env!("CARGO_PKG_VERSION"),
        "supportedInterfaces": [{"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}],
        "capabilities": {},
        "defaultInputModes": ["text/plain"],
        "defaultOutputModes": ["text/plain"],
        "skills": [{"id": "refund", "name": "Refund", "description": "Refunds an order", "tags": ["orders"]}],
    })
}

fn message(role: &str, part: Value) -> Value {
    let id = format!("{role}-{}", clock::now_ms());
    json!({"messageId": id, "role": role, "parts": [part]})
}

fn text_at<'a>(value: &'a Value, pointer: &str) -> &'a str {
    let text = value.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_default()
}
