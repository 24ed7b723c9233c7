//! A mesh with the program `tests/peers/shell.py` as the server `shell`, and its clients.

use std::sync::atomic::{AtomicU32, Ordering};

use kgents_tests::http::Stream;
use kgents_tests::process::{has, run};
use kgents_tests::{Client, Mesh, Setup, root, until};
use serde_json::{Value, json};

pub const PATH: &str = "/agents/shell/mcp";

/// The settings of the server, with `more`.
pub fn server(more: &Value) -> Value {
    let mut server = json!({ "command": ["python3", root().join("tests/peers/shell.py")] });
    let more = more.as_object().unwrap().clone();
    server.as_object_mut().unwrap().extend(more);
    server
}

/// Everyone may use the server. `None` without Python.
pub fn setup(server: &Value, yaml: &str) -> Option<Setup> {
    let yaml = format!("mcp: {}\n{yaml}", json!({ "shell": server }));
    has("python3").then(|| crate::delegation::setup(&yaml, ""))
}

pub fn start(setup: Setup) -> Mesh {
    let mesh = Mesh::with(setup);
    until("the server's tools", || {
        let shown = mesh.cli(&["agents", "show", "shell", "-o", "json"]);
        shown.stdout.contains("\"page\"").then_some(())
    });
    mesh
}

/// Calls a tool without a session, and returns the text of its result or error.
pub fn call(client: &Client, path: &str, tool: &str, arguments: &Value) -> String {
    let params = json!({ "name": tool, "arguments": arguments });
    let answer = client.mcp(path, "tools/call", &params).send().text();
    let data = answer
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("data: "));
    text_of(&serde_json::from_str(data.unwrap_or(&answer)).unwrap())
}

fn text_of(response: &Value) -> String {
    let text = response["result"]["content"][0]["text"].as_str();
    text.map_or_else(|| response.to_string(), str::to_owned)
}

/// The number of the mesh's children that run the server.
pub fn processes(mesh: &Mesh) -> usize {
    let mut ps = std::process::Command::new("ps");
    let all = run(ps.args(["-A", "-ww", "-o", "ppid=", "-o", "args="])).unwrap();
    let parent = format!("{} ", mesh.pid());
    let children = all
        .lines()
        .filter(|line| line.trim_start().starts_with(&parent));
    children.filter(|line| line.contains("shell.py")).count()
}

/// A session of revision 2025-06-18 at the server's own path.
pub struct Session(Client);

impl Session {
    pub fn open(client: &Client, capabilities: &Value) -> Self {
        let client = client.clone().with("accept", "*/*");
        let params = json!({ "protocolVersion": "2025-06-18", "capabilities": capabilities });
        let answer = client.post(PATH, &request("initialize", &params));
        Self(client.with("mcp-session-id", answer.header("mcp-session-id").unwrap()))
    }

    pub fn tools(&self) -> String {
        self.0.post(PATH, &request("tools/list", &json!({}))).text()
    }

    pub fn listen(&self) -> Stream {
        let request = self.0.request("GET", PATH).without("accept");
        request.header("accept", "text/event-stream").open()
    }

    pub fn reply(&self, request: &Value, result: &Value) {
        let response = json!({ "jsonrpc": "2.0", "id": request["id"], "result": result });
        assert_eq!(self.0.post(PATH, &response).status, 202);
    }

    pub fn call(&self, tool: &str, arguments: &Value) -> String {
        let answer = self.0.post(PATH, &tool_call(tool, arguments)).text();
        let data = answer
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("data: "));
        text_of(&serde_json::from_str(data.unwrap_or(&answer)).unwrap())
    }

    /// Has the program send the request `method`, and answers it. Returns what the program got.
    pub fn answer(&self, method: &str, result: &Value) -> String {
        let call = tool_call("ask", &json!({ "method": method }));
        let mut events = self.0.request("POST", PATH).json(&call).open();
        assert_eq!(events.event().unwrap()["params"]["data"], "asking");
        let question = events.event().unwrap();
        assert_eq!(question["method"], method);
        self.reply(&question, result);
        text_of(&events.event().unwrap())
    }
}

fn tool_call(tool: &str, arguments: &Value) -> Value {
    request(
        "tools/call",
        &json!({ "name": tool, "arguments": arguments }),
    )
}

fn request(method: &str, params: &Value) -> Value {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let id = NEXT.fetch_add(1, Ordering::Relaxed);
    json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params })
}
