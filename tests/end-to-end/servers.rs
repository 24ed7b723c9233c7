//! MCP servers behind the mesh.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kgents_tests::{Answer, Mesh, until};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// An MCP server with one renamable tool, which responds with a stream.
pub struct Server {
    state: Arc<State>,
    pub address: SocketAddr,
    _runtime: Runtime,
}

struct State {
    tool: watch::Sender<&'static str>,
    /// The tool's name at the last listing.
    listed: Mutex<&'static str>,
    /// Number of open sessions.
    sessions: AtomicUsize,
}

impl Server {
    pub fn of(tool: &'static str) -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(State {
            tool: watch::Sender::new(tool),
            listed: Mutex::new(tool),
            sessions: AtomicUsize::new(0),
        });
        runtime.spawn(serve(listener, Arc::clone(&state)));
        Self {
            state,
            address,
            _runtime: runtime,
        }
    }

    fn rename(&self, tool: &'static str) {
        self.state.tool.send_replace(tool);
    }
}

async fn serve(listener: TcpListener, state: Arc<State>) {
    while let Ok((socket, _)) = listener.accept().await {
        let state = Arc::clone(&state);
        let service = service_fn(move |request| answer(Arc::clone(&state), request));
        tokio::spawn(async move {
            let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            let _ = server.serve_connection(TokioIo::new(socket), service).await;
        });
    }
}

async fn answer(
    state: Arc<State>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    if request.method() == Method::DELETE {
        state.sessions.fetch_sub(1, Ordering::SeqCst);
    }
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let asked: Value = serde_json::from_slice(&body).unwrap_or_default();
    let tool = *state.tool.borrow();
    let result = |result: Value| json!({ "jsonrpc": "2.0", "id": asked["id"], "result": result });
    Ok(match asked["method"].as_str().unwrap_or_default() {
        "server/discover" => whole(&result(json!({
            "resultType": "complete", "supportedVersions": ["2026-07-28"],
            "capabilities": { "tools": { "listChanged": true } },
        }))),
        "initialize" => {
            state.sessions.fetch_add(1, Ordering::SeqCst);
            let response_message = json!({ "protocolVersion": "2025-11-25", "capabilities": {} });
            let mut begun = whole(&result(response_message));
            let name = hyper::header::HeaderValue::from_static("1");
            begun.headers_mut().insert("mcp-session-id", name);
            begun
        }
        "tools/list" => {
            *state.listed.lock().unwrap() = tool;
            let tool = json!({ "name": tool, "description": "Folds", "inputSchema": { "type": "object" } });
            whole(&result(
                json!({ "resultType": "complete", "tools": [tool] }),
            ))
        }
        "tools/call" if asked["params"]["name"] == tool => {
            let response_message = json!([{ "type": "text", "text": "folded" }]);
            let response_message = event(&result(
                json!({ "resultType": "complete", "content": response_message }),
            ));
            respond(
                "text/event-stream",
                Full::new(response_message).boxed_unsync(),
            )
        }
        "subscriptions/listen" => {
            let changed = event(&json!({
                "jsonrpc": "2.0", "method": "notifications/tools/list_changed", "params": {},
            }));
            let told = async move {
                let listed = *state.listed.lock().unwrap();
                let mut tools = state.tool.subscribe();
                let _ = tools.wait_for(|tool| *tool != listed).await;
                Ok(Frame::data(changed))
            };
            let events = stream::once(told).chain(stream::pending());
            respond("text/event-stream", StreamBody::new(events).boxed_unsync())
        }
        _ => whole(&json!({
            "jsonrpc": "2.0", "id": asked["id"],
            "error": { "code": -32602, "message": "there is nothing of that name" },
        })),
    })
}

fn event(message: &Value) -> Bytes {
    Bytes::from(format!("data: {message}\n\n"))
}

fn whole(message: &Value) -> Response<Body> {
    let body = Full::from(message.to_string());
    respond("application/json", body.boxed_unsync())
}

fn respond(kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let kind = hyper::header::HeaderValue::from_static(kind);
    response.headers_mut().insert("content-type", kind);
    response
}

/// The JSON-RPC message of a unary or streamed response.
fn response_message(answer: &Answer) -> Value {
    let text = answer.text();
    let data = text.lines().find_map(|line| line.strip_prefix("data: "));
    serde_json::from_str(data.unwrap_or(&text)).unwrap()
}

/// A mesh that has the server as `paper`.
fn mesh_of(server: &Server) -> Mesh {
    let mesh = Mesh::start();
    let url = format!("http://{}/mcp", server.address);
    let add = [
        "agents",
        "add",
        "--mcp",
        url.as_str(),
        "--name",
        "paper",
        "--allow",
        "everyone",
    ];
    assert_eq!(mesh.json(&add)["name"], "paper");
    mesh
}

#[test]
fn a_tool_that_is_renamed_is_found_by_its_new_name_alone() {
    let server = Server::of("fold");
    let mesh = mesh_of(&server);
    let client = mesh.client();
    let listed = |tool: &str| {
        until(&format!("`{tool}` to be listed"), || {
            let list = response_message(&client.mcp("/mcp", "tools/list", &json!({})).send());
            let tools = list["result"]["tools"].as_array().unwrap();
            let names = tools.iter().filter_map(|tool| tool["name"].as_str());
            let names: Vec<&str> = names.filter(|name| name.starts_with("paper__")).collect();
            (names == [tool]).then_some(())
        });
    };
    let call = |path: &str, tool: &str| {
        let answer = client
            .mcp(path, "tools/call", &json!({ "name": tool }))
            .send();
        (
            answer.header("content-type").map(str::to_owned),
            response_message(&answer),
        )
    };
    listed("paper__fold");
    for (path, tool) in [("/mcp", "paper__fold"), ("/agents/paper/mcp", "fold")] {
        let (kind, folded) = call(path, tool);
        assert_eq!(folded["result"]["content"][0]["text"], "folded", "{folded}");
        assert_eq!(
            kind.as_deref(),
            Some("text/event-stream"),
            "as the server does"
        );
    }
    server.rename("crease");
    listed("paper__crease");
    let (_, creased) = call("/mcp", "paper__crease");
    assert_eq!(
        creased["result"]["content"][0]["text"], "folded",
        "{creased}"
    );
    let reply = &creased["result"]["_meta"]["io.kgents/reply"];
    assert_eq!(reply["agent"], "paper", "{creased}");
    let (_, gone) = call("/mcp", "paper__fold");
    assert_eq!(gone["error"]["code"], -32602, "{gone}");
}

#[test]
fn a_session_that_a_server_keeps_for_a_client_ends_with_the_client_s_own() {
    let server = Server::of("fold");
    let mesh = mesh_of(&server);
    let client = mesh.client();
    let client = client.with("accept", "application/json, text/event-stream");
    let opening = json!({ "jsonrpc": "2.0", "id": 1, "method": "initialize", "params": {
        "protocolVersion": "2025-06-18", "capabilities": {},
    }});
    let begun = client.post("/mcp", &opening);
    let client = client.with("mcp-session-id", begun.header("mcp-session-id").unwrap());
    let call = json!({ "jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": {
        "name": "paper__fold",
    }});
    let folded = response_message(&client.post("/mcp", &call));
    assert_eq!(folded["result"]["content"][0]["text"], "folded", "{folded}");
    let keeps = |count: usize| {
        until(&format!("{count} sessions at the server"), || {
            (server.state.sessions.load(Ordering::SeqCst) == count).then_some(())
        });
    };
    // The session of the initial probe closes on its own.
    keeps(1);
    assert_eq!(client.request("DELETE", "/mcp").send().status, 204);
    keeps(0);
}
