//! One mock server for A2A agents of any name, an MCP server of both eras, and model providers.
//!
//! It answers calls from a script, in which the placeholders of [`expand`] are replaced:
//!
//! | Script | Response |
//! |---|---|
//! | `{result}`, `{error}` | that JSON-RPC response |
//! | `{body, status}` | that JSON; the status defaults to 200 |
//! | `{text, status}` | those bytes, with the request's id for `$ID` |
//! | `{events}` | a stream. The event `"wait"` blocks until [`Upstream::release`] |
//! | null | "fine", in the call's protocol |
//!
//! `$TASK` is an id that is new in each response. Other programs set the script with `POST /script`.
//! The message `begin` ignores the script and begins a task, which has secrets whenever it is read.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, until};
use serde_json::{Value, json};

use super::secret::expand;

const TOOLS: [&str; 5] = ["lookup", "query", "refund", "delete_file", "send_email"];
/// The JSON-RPC methods that the script answers.
const SCRIPTED: [&str; 7] = [
    "SendMessage",
    "SendStreamingMessage",
    "message/send",
    "message/stream",
    "tools/call",
    "prompts/get",
    "resources/read",
];

pub struct Upstream {
    http: Scripted,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    script: Mutex<Value>,
    is_released: AtomicBool,
    responses: AtomicUsize,
    tasks: Mutex<Vec<Task>>,
}

#[derive(Clone)]
struct Task {
    id: String,
    agent: String,
    is_finished: bool,
    webhook: Option<String>,
}

impl Upstream {
    pub fn start() -> Self {
        let state = Arc::new(State::default());
        let shared = Arc::clone(&state);
        let http = Scripted::start(move |request, reply| shared.serve(request, reply));
        Self { http, state }
    }

    pub fn url(&self) -> &str {
        &self.http.url
    }

    /// The agent `elder` speaks A2A 0.3, and all others 1.0.
    pub fn card_url(&self, agent: &str) -> String {
        format!("{}/{agent}/.well-known/agent-card.json", self.url())
    }

    pub fn answer_with(&self, script: &Value) {
        self.state.is_released.store(false, SeqCst);
        *self.state.script.lock().unwrap() = script.clone();
    }

    pub fn release(&self) {
        self.state.is_released.store(true, SeqCst);
    }

    pub fn received(&self) -> Vec<Received> {
        self.http.received()
    }

    /// The messages, tool calls and model calls so far, without probes, lists and task calls.
    pub fn calls(&self) -> Vec<Received> {
        let mut received = self.received();
        received.retain(is_scripted);
        received
    }

    #[track_caller]
    pub fn last_call(&self) -> Received {
        self.received().into_iter().rfind(is_scripted).unwrap()
    }

    /// Completes a task. Its webhook, if it has one, gets `updates` and then the last status.
    pub fn finish(&self, id: &str, updates: &[Value]) {
        let task = self.state.update(id, |task| task.is_finished = true);
        let task = task.unwrap();
        let Some(webhook) = &task.webhook else {
            return;
        };
        let (origin, path) = webhook.split_at(webhook.find("/v1/").unwrap());
        for event in updates.iter().chain([&task.last_update()]) {
            let request = Client::new(origin, None).request("POST", path);
            let request = request.header("content-type", "application/a2a+json");
            request.body(expand(&event.to_string())).send();
        }
    }
}

fn is_scripted(request: &Received) -> bool {
    let has_method = |method: &&str| request.body.contains(&format!("\"{method}\""));
    request.method == "POST"
        && request.path != "/script"
        && (request.path.starts_with("/v1/") || SCRIPTED.iter().any(has_method))
}

impl State {
    fn serve(&self, request: &Received, reply: &mut Reply) {
        let name = request.path.split('/').nth(1).unwrap_or_default();
        let script = match (&*request.method, name) {
            ("GET", ".well-known" | "mcp") if request.path != "/mcp" => {
                return reply.head(404, &[]);
            }
            ("GET", _) if request.path.ends_with("/agent-card.json") => {
                return reply.json(&card(request.header("host"), name));
            }
            ("POST", "script") => {
                *self.script.lock().unwrap() = request.json();
                return reply.json(&json!({}));
            }
            ("POST", "v1") => self.script_or(model_response(&request.path)),
            ("POST", _) if request.json().get("id").is_none() => return reply.head(202, &[]),
            ("POST", "mcp") => self.answer_as_server(&request.json()),
            ("POST", agent) => self.answer_as_agent(agent, &request.json()),
            _ => return reply.head(405, &[]),
        };
        let id = format!("id-{}", self.responses.fetch_add(1, SeqCst));
        let script = script.to_string().replace("$TASK", &id);
        self.play(&script.parse().unwrap(), request, reply);
    }

    fn script_or(&self, default: Value) -> Value {
        let script = self.script.lock().unwrap().clone();
        if script.is_null() { default } else { script }
    }

    fn play(&self, script: &Value, request: &Received, reply: &mut Reply) {
        let call = request.json();
        let status = script["status"].as_u64().unwrap_or(200) as u16;
        if let Some(events) = script["events"].as_array() {
            reply.head(status, &[("content-type", "text/event-stream")]);
            for event in events {
                if event == "wait" {
                    until("the release", || {
                        self.is_released.load(SeqCst).then_some(())
                    });
                    continue;
                }
                if let Some(name) = event["type"].as_str() {
                    reply.write(&format!("event: {name}\n"));
                }
                reply.write(&format!("data: {}\n\n", render(event, &call)));
            }
            return;
        }
        let body = script.get("text").or(script.get("body"));
        let body = render(body.unwrap_or(script), &call);
        let mut headers = if body.starts_with('{') {
            vec![("content-type", "application/json")]
        } else {
            vec![("content-type", "text/plain")]
        };
        if call["method"] == "initialize" {
            headers.push(("mcp-session-id", "session-1"));
        }
        reply.head(status, &headers);
        reply.write(&body);
    }

    fn answer_as_server(&self, call: &Value) -> Value {
        let capabilities = json!({ "tools": {}, "prompts": {}, "resources": {} });
        let tools = TOOLS.map(|name| json!({ "name": name, "inputSchema": { "type": "object" } }));
        let result = match call["method"].as_str().unwrap_or_default() {
            method if SCRIPTED.contains(&method) => {
                let content = json!([{ "type": "text", "text": "fine" }]);
                return self.script_or(json!({ "result": { "content": content } }));
            }
            "server/discover" => json!({ "capabilities": capabilities,
                "supportedVersions": ["2026-07-28", "2025-11-25"] }),
            "initialize" => json!({ "protocolVersion": "2025-11-25", "capabilities": capabilities,
                "serverInfo": { "name": "shop", "version": "1" } }),
            "tools/list" => json!({ "tools": tools, "ttlMs": 0, "cacheScope": "private" }),
            "prompts/list" => json!({ "prompts": [{ "name": "greeting" }] }),
            "resources/list" => json!({ "resources": [{ "name": "notes", "uri": "notes://all" }] }),
            "resources/templates/list" => json!({ "resourceTemplates": [] }),
            _ => json!({}),
        };
        json!({ "result": result })
    }

    fn answer_as_agent(&self, agent: &str, call: &Value) -> Value {
        let method = call["method"].as_str().unwrap();
        let params = &call["params"];
        if SCRIPTED.contains(&method) && params["message"]["parts"][0]["text"] != "begin" {
            let parts = json!([{ "text": "fine" }]);
            let message = json!({ "messageId": "a-1", "role": "ROLE_AGENT", "parts": parts });
            return self.script_or(json!({ "result": { "message": message } }));
        }
        let id = params.get("taskId").unwrap_or(&params["id"]);
        let id = id.as_str().unwrap_or_default();
        let result = match method {
            "SendMessage" => Some(json!({ "task": self.begin(agent) })),
            "ListTasks" => {
                let all = self.tasks.lock().unwrap();
                let own = all.iter().filter(|task| task.agent == agent);
                let tasks: Vec<Value> = own.map(Task::json).collect();
                Some(
                    json!({ "tasks": tasks, "nextPageToken": "", "pageSize": 100, "totalSize": tasks.len() }),
                )
            }
            "CreateTaskPushNotificationConfig" => self
                .update(id, |task| {
                    task.webhook = params["url"].as_str().map(str::to_owned)
                })
                .map(|_| json!({ "taskId": id, "id": "hook", "url": params["url"] })),
            _ => self.update(id, |_| ()).map(|task| task.json()),
        };
        match result {
            Some(task) if method == "SubscribeToTask" => {
                let events = [
                    json!({ "task": task }),
                    chunk(id, "$HEAD"),
                    chunk(id, "$TAIL. "),
                ];
                json!({ "events": events.map(|event| json!({ "result": event })) })
            }
            Some(result) => json!({ "result": result }),
            None => json!({ "error": { "code": -32001, "message": "no such task" } }),
        }
    }

    /// Returns the new task without content.
    fn begin(&self, agent: &str) -> Value {
        let mut tasks = self.tasks.lock().unwrap();
        let id = format!("{agent}-{}", tasks.len());
        tasks.push(Task {
            id: id.clone(),
            agent: agent.to_owned(),
            is_finished: false,
            webhook: None,
        });
        json!({ "id": id, "contextId": context(&id), "status": { "state": "TASK_STATE_WORKING" } })
    }

    fn update(&self, id: &str, change: impl FnOnce(&mut Task)) -> Option<Task> {
        let mut tasks = self.tasks.lock().unwrap();
        let task = tasks.iter_mut().find(|task| task.id == id)?;
        change(task);
        Some(task.clone())
    }
}

impl Task {
    fn status(&self) -> Value {
        let state = if self.is_finished {
            "TASK_STATE_COMPLETED"
        } else {
            "TASK_STATE_WORKING"
        };
        let parts = json!([{ "text": "status $SECRET" }]);
        json!({ "state": state, "message": { "messageId": "a-2", "role": "ROLE_AGENT", "parts": parts } })
    }

    fn json(&self) -> Value {
        let earlier = json!({ "messageId": "a-1", "role": "ROLE_AGENT", "parts": [{ "text": "It was $SECRET. " }] });
        let parts = json!([{ "text": "$SECRET" }, { "data": { "card": "$NUMBER" } }]);
        json!({
            "id": self.id, "contextId": context(&self.id), "status": self.status(),
            "history": [earlier], "artifacts": [{ "artifactId": "whole", "parts": parts }],
        })
    }

    fn last_update(&self) -> Value {
        json!({ "statusUpdate": { "taskId": self.id, "contextId": context(&self.id), "status": self.status() } })
    }
}

fn context(task: &str) -> String {
    format!("talk-{task}")
}

/// An event that appends text to an artifact of a task.
pub fn chunk(task: &str, text: &str) -> Value {
    let artifact = json!({ "artifactId": "chunks", "parts": [{ "text": text }] });
    json!({ "artifactUpdate": { "taskId": task, "contextId": context(task), "artifact": artifact, "append": true } })
}

/// The text of a response or event. For a JSON-RPC call, it gets the members that the call decides.
fn render(value: &Value, call: &Value) -> String {
    let mut value = value.clone();
    if let Some(text) = value.as_str() {
        return expand(text).replace("$ID", &call["id"].to_string());
    }
    if call.get("jsonrpc").is_some() {
        let meta = &call["params"]["_meta"];
        value["jsonrpc"] = json!("2.0");
        match value["method"].as_str() {
            Some("notifications/progress") => {
                value["params"]["progressToken"] = meta["progressToken"].clone();
            }
            Some(_) => {}
            None => value["id"] = call["id"].clone(),
        }
        if let Some(result) = value.get_mut("result")
            && meta["io.modelcontextprotocol/protocolVersion"].is_string()
            && result.get("resultType").is_none()
        {
            result["resultType"] = json!("complete");
        }
    }
    expand(&value.to_string())
}

fn card(host: &str, name: &str) -> Value {
    let version = if name == "elder" { "0.3" } else { "1.0" };
    let url = format!("http://{host}/{name}/rpc");
    json!({
        "name": name, "description": "Answers from a script.", "version": "1",
        "supportedInterfaces": [{ "url": url, "protocolBinding": "JSONRPC", "protocolVersion": version }],
        "capabilities": { "streaming": true, "pushNotifications": true },
        "defaultInputModes": ["text/plain"], "defaultOutputModes": ["text/plain"],
        "skills": [{ "id": "answer", "name": "Answer", "description": "Answers.", "tags": ["script"] }],
    })
}

fn model_response(path: &str) -> Value {
    let usage = json!({ "input_tokens": 3, "output_tokens": 2 });
    let body = match path {
        super::MESSAGES => json!({ "type": "message", "role": "assistant", "usage": usage,
            "content": [{ "type": "text", "text": "fine" }] }),
        super::RESPONSES => json!({ "id": "$TASK", "output": [], "usage": usage }),
        _ => json!({ "choices": [{ "message": { "content": "fine" }, "finish_reason": "stop" }],
            "usage": { "prompt_tokens": 3, "completion_tokens": 2 } }),
    };
    json!({ "body": body })
}
