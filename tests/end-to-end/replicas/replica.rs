//! A replica of an agent that keeps its state in memory: A2A at `/`, MCP with sessions at `/mcp`.

use std::collections::HashMap;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kgents_tests::process::free_address;
use kgents_tests::scripted::{Received, Reply, Scripted};
use serde_json::{Value, json};

#[derive(Clone, Copy, Default, PartialEq)]
pub enum Mode {
    #[default]
    Answer,
    /// Answers calls with HTTP 500.
    Fail,
    /// Reads calls and closes the connection.
    Drop,
    /// Reads calls and answers when the mode changes.
    Hang,
}

#[derive(Default)]
pub struct State {
    pub mode: Mode,
    pub tasks: Arc<Mutex<Vec<Value>>>,
    /// Whether its task ids are 0, 1, 2 and so on, like those of other replicas.
    pub counts_ids: bool,
    /// Messages and tool calls.
    pub calls: usize,
    /// The turns of each conversation, and the tool calls of each session.
    turns: HashMap<String, u64>,
}

pub struct Replica {
    pub url: String,
    pub state: Arc<Mutex<State>>,
    server: Option<Scripted>,
}

impl Replica {
    pub fn start() -> Self {
        let free = TcpListener::bind(free_address()).unwrap();
        let mut replica = Self {
            url: format!("http://{}", free.local_addr().unwrap()),
            state: Arc::default(),
            server: None,
        };
        replica.serve(free);
        replica
    }

    pub fn stop(&mut self) {
        self.server = None;
        let address = &self.url["http://".len()..];
        kgents_tests::until("the port to close", || {
            std::net::TcpStream::connect(address).err()
        });
    }

    pub fn restart(&mut self) {
        self.serve(TcpListener::bind(&self.url["http://".len()..]).unwrap());
    }

    pub fn set_mode(&self, mode: Mode) {
        self.state.lock().unwrap().mode = mode;
    }

    pub fn calls(&self) -> usize {
        self.state.lock().unwrap().calls
    }

    fn serve(&mut self, listener: TcpListener) {
        let state = Arc::clone(&self.state);
        let url = self.url.clone();
        self.server = Some(Scripted::on(listener, move |request, reply| {
            match (request.method.as_str(), request.path.as_str()) {
                ("POST", "/mcp") => mcp(&mut state.lock().unwrap(), &url, request, reply),
                ("POST", _) => a2a(&state, &url, request, reply),
                (_, "/.well-known/agent-card.json") => reply.json(&json!({
                    "name": "planner", "description": "Plans trips.", "version": "1",
                    "supportedInterfaces": [{"url": format!("{url}/"), "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}],
                })),
                (_, "/mcp") => reply.head(405, &[]),
                _ => reply.head(404, &[]),
            }
        }));
    }
}

fn a2a(shared: &Mutex<State>, url: &str, request: &Received, reply: &mut Reply) {
    let call = request.json();
    let method = call["method"].as_str().unwrap();
    let params = &call["params"];
    shared.lock().unwrap().calls += usize::from(method == "SendMessage");
    while shared.lock().unwrap().mode == Mode::Hang {
        std::thread::sleep(Duration::from_millis(20));
    }
    let mut state = shared.lock().unwrap();
    match state.mode {
        Mode::Fail => return reply.head(500, &[]),
        Mode::Drop => return,
        _ => {}
    }
    let tasks = Arc::clone(&state.tasks);
    let mut tasks = tasks.lock().unwrap();
    if method == "ListTasks" {
        return reply.json(&request.result(&json!({"tasks": *tasks, "nextPageToken": ""})));
    }
    let message = &params["message"];
    if let Some(id) = params.get("id").or(message.get("taskId")) {
        return reply.json(&match tasks.iter().find(|task| task["id"] == *id) {
            Some(task) if message.is_null() => request.result(task),
            Some(task) => request.result(&json!({ "task": task })),
            None => json!({"jsonrpc": "2.0", "id": call["id"], "error": {"code": -32001, "message": "Task not found"}}),
        });
    }
    let unique = format!("{}-{}", url.rsplit(':').next().unwrap(), state.calls);
    let id = if state.counts_ids {
        tasks.len().to_string()
    } else {
        unique.clone()
    };
    let context = message["contextId"].as_str().map_or(unique, str::to_owned);
    let turn = state.turns.entry(context.clone()).or_default();
    *turn += 1;
    let task = json!({
        "id": id, "contextId": context, "status": {"state": "TASK_STATE_INPUT_REQUIRED"},
        "metadata": {"replica": url, "turn": *turn},
    });
    tasks.push(task.clone());
    reply.json(&request.result(&json!({ "task": task })));
}

fn mcp(state: &mut State, url: &str, request: &Received, reply: &mut Reply) {
    let call = request.json();
    let mut session = request.header("mcp-session-id").to_owned();
    if call["method"] == "initialize" {
        session = format!("{}-{}", url.rsplit(':').next().unwrap(), state.turns.len());
        state.turns.insert(session.clone(), 0);
    }
    let Some(count) = state.turns.get_mut(&session) else {
        return reply.head(if session.is_empty() { 400 } else { 404 }, &[]);
    };
    let result = match call["method"].as_str().unwrap() {
        "initialize" => {
            json!({"protocolVersion": "2025-06-18", "capabilities": {"tools": {}}, "serverInfo": {"name": "cart", "version": "1"}})
        }
        "tools/list" => {
            json!({"tools": [{"name": "add", "description": "Adds an item.", "inputSchema": {"type": "object"}}]})
        }
        "tools/call" => {
            *count += 1;
            state.calls += 1;
            json!({"content": [{"type": "text", "text": format!("count={count};")}]})
        }
        _ => return reply.head(202, &[]),
    };
    reply.head(
        200,
        &[
            ("content-type", "application/json"),
            ("mcp-session-id", &session),
        ],
    );
    reply.write(&request.result(&result).to_string());
}
