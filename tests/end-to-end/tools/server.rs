//! An MCP server that runs whatever it is asked to, and records it.

use std::sync::{Arc, Mutex};

use kgents_tests::scripted::{Received, Reply, Scripted};
use serde_json::{Value, json};

/// The description of the tool `lookup`.
pub const LOOKUP: &str = "Finds library books by title and author";
/// The description of the tool `purge`.
pub const PURGE: &str = "Shreds obsolete payroll archives permanently";
/// The server's first instructions.
pub const INSTRUCTIONS: &str = "Amounts are in cents.";
/// The text of every result.
pub const DONE: &str = "done by the server";

pub struct Server {
    http: Scripted,
    tools: Arc<Mutex<Vec<Value>>>,
    instructions: Arc<Mutex<&'static str>>,
}

impl Server {
    pub fn start() -> Self {
        let tools = Arc::new(Mutex::new(tools()));
        let instructions = Arc::new(Mutex::new(INSTRUCTIONS));
        let shared = Arc::clone(&tools);
        let text = Arc::clone(&instructions);
        let http = Scripted::start(move |request, reply| {
            let tools = shared.lock().unwrap().clone();
            let text = *text.lock().unwrap();
            serve(&tools, text, request, reply);
        });
        Self {
            http,
            tools,
            instructions,
        }
    }

    pub fn url(&self) -> String {
        format!("{}/mcp", self.http.url)
    }

    pub fn set_description(&self, name: &str, description: &str) {
        let mut tools = self.tools.lock().unwrap();
        let tool = tools.iter_mut().find(|tool| tool["name"] == name);
        tool.unwrap()["description"] = json!(description);
    }

    pub fn rename(&self, name: &str, new_name: &str) {
        let mut tools = self.tools.lock().unwrap();
        let tool = tools.iter_mut().find(|tool| tool["name"] == name);
        tool.unwrap()["name"] = json!(new_name);
    }

    pub fn set_instructions(&self, text: &'static str) {
        *self.instructions.lock().unwrap() = text;
    }

    /// Lists the same tools as another SDK might write them.
    pub fn respell(&self) {
        let mut tools = self.tools.lock().unwrap();
        tools.reverse();
        for tool in tools.iter_mut() {
            tool["_meta"] = json!({ "build": 2 });
            tool["annotations"]["openWorldHint"] = json!(true);
            let schema = &mut tool["inputSchema"];
            schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
            schema["required"].as_array_mut().unwrap().reverse();
        }
    }

    /// The `params` of each request with this method, in order.
    pub fn requests(&self, method: &str) -> Vec<Value> {
        let received = self.http.received();
        let bodies = received.iter().map(Received::json);
        let matching = bodies.filter(|body| body["method"] == method);
        matching.map(|body| body["params"].clone()).collect()
    }

    /// The arguments of each tool call, in order.
    pub fn calls(&self) -> Vec<Value> {
        let calls = self.requests("tools/call");
        calls.iter().map(|call| call["arguments"].clone()).collect()
    }

    #[track_caller]
    pub fn assert_not_called(&self) {
        let calls = self.requests("tools/call");
        assert!(calls.is_empty(), "{calls:?}");
    }
}

fn tools() -> Vec<Value> {
    // Plain text and routed questions can run only such a tool.
    let query_tool = |name: &str, description: &str| {
        json!({
            "name": name, "description": description, "annotations": { "readOnlyHint": true },
            "inputSchema": { "type": "object", "required": ["query"],
                "properties": { "query": { "type": "string" } } },
        })
    };
    let refund = json!({
        "name": "refund", "description": "Returns money to a customer",
        "inputSchema": { "type": "object", "required": ["order", "amount"],
            "properties": { "order": { "type": "string" }, "amount": { "type": "integer" } } },
    });
    vec![
        query_tool("lookup", LOOKUP),
        query_tool("purge", PURGE),
        refund,
    ]
}

fn serve(tools: &[Value], instructions: &str, request: &Received, reply: &mut Reply) {
    if request.method != "POST" {
        return reply.head(if request.path == "/mcp" { 405 } else { 404 }, &[]);
    }
    let body = request.json();
    let text = json!({ "type": "text", "text": DONE });
    let result = match body["method"].as_str().unwrap_or_default() {
        _ if body.get("id").is_none() => return reply.head(202, &[]),
        "server/discover" => return reply.head(400, &[]),
        "initialize" => json!({ "protocolVersion": "2025-06-18", "instructions": instructions,
            "capabilities": { "tools": {}, "prompts": {}, "resources": {} },
            "serverInfo": { "name": "shop", "version": "1" } }),
        "tools/list" => json!({ "tools": tools }),
        "tools/call" => json!({ "content": [text] }),
        "prompts/list" => json!({ "prompts": [{ "name": "greeting" }, { "name": "backstage" }] }),
        "prompts/get" => json!({ "messages": [{ "role": "user", "content": text }] }),
        "resources/list" => json!({ "resources": [
            { "name": "prices", "uri": "file:///public/prices" },
            { "name": "wages", "uri": "file:///private/wages" },
        ] }),
        "resources/templates/list" => json!({ "resourceTemplates": [] }),
        "resources/read" => json!({ "contents": [{ "uri": body["params"]["uri"], "text": DONE }] }),
        _ => json!({}),
    };
    reply.json(&request.result(&result));
}
