//! Sends the cases of `places.yaml` along a path, and checks what arrives and what is audited.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;

use kgents_tests::http::Request;
use kgents_tests::{Client, Mesh, root, until};
use serde::Deserialize;
use serde_json::{Value, json};

use super::recorded;
use super::secret::{category, check_redacted, expand};
use super::upstream::Upstream;

const MODERN: &str = "2026-07-28";
const LEGACY: &str = "2025-11-25";

/// A way from a caller to the upstream.
pub struct Path {
    pub name: &'static str,
    pub client: Client,
    /// The end of the agents' names on this path, such as `--eu`.
    pub suffix: &'static str,
}

/// The cases of one operation; `places.yaml` describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Operation {
    protocols: Vec<Protocol>,
    #[serde(default)]
    to: String,
    method: String,
    request: Value,
    #[serde(default)]
    response: Value,
    #[serde(default)]
    in_request: BTreeMap<String, Value>,
    #[serde(default)]
    in_response: BTreeMap<String, Value>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
enum Protocol {
    A2a,
    A2aRest,
    /// A2A 0.3.
    A2aOld,
    Mcp,
    /// MCP with a session.
    McpLegacy,
    /// MCP at `/mcp`, which prefixes the names of tools.
    McpMerged,
    Model,
}

/// A call, and what its audit event must name.
struct Sent {
    label: String,
    trace: String,
    rule: &'static str,
    category: &'static str,
}

/// Prints each fault and goes on, so that one run shows them all.
pub struct Run<'a> {
    upstream: &'a Upstream,
    sent: RefCell<Vec<Sent>>,
    faults: Cell<usize>,
}

impl<'a> Run<'a> {
    pub fn new(upstream: &'a Upstream) -> Self {
        Self {
            upstream,
            sent: RefCell::default(),
            faults: Cell::default(),
        }
    }

    pub fn note(&self, label: &str, result: Result<(), String>) {
        if let Err(fault) = result {
            println!("{label}: {}", fault.replace('\n', " "));
            self.faults.set(self.faults.get() + 1);
        }
    }

    /// Models belong to one cluster and have no sidecar, so a path with a suffix has none.
    pub fn send_all(&self, path: &Path) {
        let file = root().join("tests/end-to-end/content_rules/places.yaml");
        let operations: Vec<Operation> =
            serde_saphyr::from_str(&fs::read_to_string(file).unwrap()).unwrap();
        for operation in &operations {
            for &protocol in &operation.protocols {
                if protocol != Protocol::Model || path.suffix.is_empty() {
                    self.send_operation(path, operation, protocol);
                }
            }
        }
        self.upstream.answer_with(&Value::Null);
    }

    fn send_operation(&self, path: &Path, operation: &Operation, protocol: Protocol) {
        let target = format!("{}{}", operation.to, path.suffix);
        let client = match protocol {
            Protocol::McpLegacy => begin_session(&path.client, &target),
            _ => path.client.clone(),
        };
        let method = &operation.method;
        let send = |rule, place: &str, case: &Value, params: &Value| {
            let label = format!(
                "{}, {protocol:?} {target} {method}, {rule}, {place}",
                path.name
            );
            let mut sent = self.sent.borrow_mut();
            let trace = format!("{:032x}", sent.len() + 1);
            let request = build(&client, protocol, &target, method, params);
            let answer = request.header("traceparent", &format!("00-{trace}-{:016x}-01", 1));
            let category = category(&case.to_string());
            sent.push(Sent {
                label: label.clone(),
                trace,
                rule,
                category,
            });
            (label, category, answer.send())
        };
        self.upstream.answer_with(&operation.response);
        for (place, members) in &operation.in_request {
            let mut params = operation.request.clone();
            merge(&mut params, members);
            let before = self.upstream.received().len();
            let (label, category, answer) = send("clean-request", place, members, &params);
            let arrived = format!("{:?}", &self.upstream.received()[before..]);
            let result = check_redacted(&arrived, category);
            self.note(
                &label,
                result.map_err(|fault| format!("{fault} -> {}", answer.text())),
            );
        }
        for (place, script) in &operation.in_response {
            self.upstream.answer_with(script);
            let (label, category, answer) =
                send("clean-response", place, script, &operation.request);
            let arrived = format!("{:?} {}", answer.headers, answer.text());
            self.note(&label, check_redacted(&arrived, category));
        }
    }

    #[track_caller]
    pub fn assert_no_faults(&self) {
        assert_eq!(self.faults.get(), 0, "the output lists the faults");
    }

    /// Checks that each call has an event in `mesh` that names its rule and category.
    pub fn check_trail(&self, mesh: &Mesh) {
        let sent = self.sent.borrow();
        let is_of = |event: &Value, call: &Sent| event["spec"]["trace"]["trace_id"] == *call.trace;
        let trail = until("an audit event for each call", || {
            let trail = mesh.trail();
            let has_event = |call| trail.iter().any(|event| is_of(event, call));
            sent.iter().all(has_event).then_some(trail)
        });
        for call in sent.iter() {
            let events: Vec<&Value> = trail.iter().filter(|event| is_of(event, call)).collect();
            let mut entries = events.iter().filter_map(|event| recorded(event, call.rule));
            if !entries.any(|entry| entry["categories"] == json!([call.category])) {
                self.note(&call.label, Err(format!("not audited: {}", json!(events))));
            }
        }
    }
}

/// Sets the members of `more` in `base`, also those of nested objects.
fn merge(base: &mut Value, more: &Value) {
    match more.as_object().filter(|_| base.is_object()) {
        Some(members) => members
            .iter()
            .for_each(|(key, value)| merge(&mut base[key], value)),
        None => base.clone_from(more),
    }
}

fn begin_session(client: &Client, server: &str) -> Client {
    let path = format!("/agents/{server}/mcp");
    let client = client
        .clone()
        .with("accept", "application/json, text/event-stream");
    let params = json!({ "protocolVersion": LEGACY, "capabilities": {},
        "clientInfo": { "name": "test", "version": "1" } });
    let answer = client.post(&path, &rpc("initialize", &params));
    let session = answer.header("mcp-session-id");
    let session = session.unwrap_or_else(|| panic!("no session at {path}: {}", answer.text()));
    let client = client
        .with("mcp-session-id", session)
        .with("mcp-protocol-version", LEGACY);
    client.post(
        &path,
        &json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }),
    );
    client
}

fn rpc(method: &str, params: &Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params })
}

fn build(
    client: &Client,
    protocol: Protocol,
    target: &str,
    method: &str,
    params: &Value,
) -> Request {
    let agent = format!("/agents/{target}");
    let mut params = params.clone();
    let post = |path: &str| {
        client
            .request("POST", path)
            .header("content-type", "application/json")
    };
    let (request, body) = match protocol {
        Protocol::A2a => (
            post(&agent).header("a2a-version", "1.0"),
            rpc(method, &params),
        ),
        Protocol::A2aOld => (post(&agent), rpc(method, &params)),
        Protocol::A2aRest => {
            let verb = if method == "SendMessage" {
                "send"
            } else {
                "stream"
            };
            let request = post(&format!("{agent}/message:{verb}"));
            (request.header("a2a-version", "1.0"), params)
        }
        Protocol::McpLegacy => (post(&format!("{agent}/mcp")), rpc(method, &params)),
        Protocol::Mcp | Protocol::McpMerged => {
            let mut path = format!("{agent}/mcp");
            if protocol == Protocol::McpMerged {
                "/mcp".clone_into(&mut path);
                params["name"] = json!(format!("{target}__{}", params["name"].as_str().unwrap()));
            }
            params["_meta"]["io.modelcontextprotocol/protocolVersion"] = json!(MODERN);
            params["_meta"]["io.modelcontextprotocol/clientCapabilities"] = json!({});
            let request = client.mcp(&path, method, &params);
            let request = match params["uri"].as_str() {
                Some(uri) => request.header("mcp-name", uri),
                None => request,
            };
            (request, rpc(method, &params))
        }
        Protocol::Model => (post(method), params),
    };
    request.body(expand(&body.to_string()))
}
