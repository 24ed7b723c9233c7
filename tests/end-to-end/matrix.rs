//! Translation between every pair of A2A bindings and versions. The result is the table in
//! docs/internals/a2a.md.

use std::fmt::Write as _;
use std::fs;

use kgents_codecs::{grpc, protobuf};
use kgents_tests::{Agent, AgentOptions, Client, Mesh, root};
use serde_json::{Value, json};

/// The page with the table, between the markers below.
const PAGE: &str = "docs/internals/a2a.md";
const BEGIN: &str = "<!-- made by a test: begin -->\n";
const END: &str = "<!-- made by a test: end -->";
/// If this variable is set, the test rewrites the table instead of checking it.
const WRITE: &str = "KGENTS_WRITE_DOCS";

/// The protobuf types of a request and a response. A unary response has the same encoding as an
/// event.
const REQUEST_TYPE: &str = "SendMessageRequest";
const RESPONSE_TYPE: &str = "StreamResponse";

/// An A2A binding and version.
#[derive(Clone, Copy)]
struct Variant {
    binding: &'static str,
    version: &'static str,
}

const ALL: [Variant; 5] = [
    variant("JSONRPC", "1.0"),
    variant("HTTP+JSON", "1.0"),
    variant("GRPC", "1.0"),
    variant("JSONRPC", "0.3"),
    variant("HTTP+JSON", "0.3"),
];

const fn variant(binding: &'static str, version: &'static str) -> Variant {
    Variant { binding, version }
}

/// How faithfully an object was translated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fidelity {
    /// The same bytes.
    Bytes,
    /// Every field, including unknown ones.
    AllFields,
    /// Only the fields that A2A defines.
    KnownFields,
}

impl Fidelity {
    const fn symbol(self) -> &'static str {
        match self {
            Self::Bytes => "=",
            Self::AllFields => "+",
            Self::KnownFields => "−",
        }
    }
}

impl Variant {
    fn name(self) -> String {
        format!("{} {}", self.binding, self.version)
    }

    /// A request with the text `raw` and an unknown field.
    fn message(self) -> &'static str {
        match (self.version, self.binding) {
            ("1.0", _) => {
                r#"{"message":{"messageId":"m","role":"ROLE_USER", "x-odd":1.50,"parts":[{"text":"raw"}]}}"#
            }
            (_, "JSONRPC") => {
                r#"{"message":{"kind":"message","messageId":"m","role":"user", "x-odd":1.50,"parts":[{"kind":"text","text":"raw"}]}}"#
            }
            _ => {
                r#"{"message":{"messageId":"m","role":"ROLE_USER", "x-odd":1.50,"content":[{"text":"raw"}]}}"#
            }
        }
    }

    /// A completed task with an unknown field.
    fn task(self) -> &'static str {
        match (self.version, self.binding) {
            ("1.0", _) => {
                r#"{"task":{"id":"t","contextId":"c", "x-odd":1.50,"status":{"state":"TASK_STATE_CANCELED"}}}"#
            }
            (_, "JSONRPC") => {
                r#"{"kind":"task","id":"t","contextId":"c", "x-odd":1.50,"status":{"state":"canceled"}}"#
            }
            _ => {
                r#"{"task":{"id":"t","contextId":"c", "x-odd":1.50,"status":{"state":"TASK_STATE_CANCELLED"}}}"#
            }
        }
    }

    /// Encodes `json`. `kind` is its protobuf type.
    fn write(self, kind: &str, json: &str) -> Vec<u8> {
        if self.binding != "GRPC" {
            return json.into();
        }
        let kind = protobuf::message(kind).unwrap();
        let message = protobuf::pack(kind, json.as_bytes()).unwrap();
        grpc::frame(&message).unwrap().to_vec()
    }

    /// Decodes a body to JSON.
    fn read(self, kind: &str, body: &[u8]) -> Value {
        if self.binding != "GRPC" {
            return serde_json::from_slice(body)
                .unwrap_or_else(|_| panic!("no JSON: {}", String::from_utf8_lossy(body)));
        }
        let kind = protobuf::message(kind).unwrap();
        let message = grpc::only_message(body, usize::MAX).unwrap();
        let json = protobuf::unpack(kind, &message).unwrap();
        serde_json::from_slice(json.as_bytes()).unwrap()
    }

    /// Sends the request, and returns the response or the first event's data.
    fn call(self, client: &Client, streaming: bool) -> Vec<u8> {
        let verb = if streaming { "stream" } else { "send" };
        let params = self.message();
        if self.binding == "GRPC" {
            let method = if streaming {
                "SendStreamingMessage"
            } else {
                "SendMessage"
            };
            let params = params.replacen('{', r#"{"tenant":"parrot","#, 1);
            let answer = client
                .request("POST", &format!("{}{method}", grpc::PATH))
                .header("content-type", grpc::CONTENT)
                .header("te", "trailers")
                .body(self.write(REQUEST_TYPE, &params))
                .send_http2();
            assert_eq!(answer.header("grpc-status"), Some("0"), "{answer:?}");
            return answer.body;
        }
        let (path, body) = match (self.binding, self.version) {
            ("JSONRPC", version) => {
                let method = match (version, streaming) {
                    ("1.0", false) => "SendMessage",
                    ("1.0", true) => "SendStreamingMessage",
                    (_, false) => "message/send",
                    (_, true) => "message/stream",
                };
                let body =
                    format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}"#);
                (String::new(), body)
            }
            (_, "1.0") => (format!("/message:{verb}"), params.to_owned()),
            _ => (format!("/v1/message:{verb}"), params.to_owned()),
        };
        let mut request = client
            .request("POST", &format!("/agents/parrot{path}"))
            .header("content-type", "application/json");
        // A 0.3 client sends no version header.
        if self.version != "0.3" {
            request = request.header("a2a-version", self.version);
        }
        let request = request.body(body);
        if !streaming {
            return request.send().body;
        }
        let mut stream = request.open();
        let event = stream.try_event().unwrap().unwrap_or_default();
        assert_eq!(stream.try_event().unwrap(), None, "one event was sent");
        event.into_bytes()
    }
}

/// Removes these fields from an object and from its nested object.
fn without(value: &Value, fields: &[&str]) -> Value {
    let mut value = value.clone();
    let outer = value.as_object_mut().unwrap();
    outer.retain(|name, _| !fields.contains(&name.as_str()));
    for inner in outer.values_mut().filter_map(Value::as_object_mut) {
        inner.retain(|name, _| !fields.contains(&name.as_str()));
    }
    value
}

/// Compares the received bytes `received` with the object that `build` builds for each side.
fn fidelity(
    received: &[u8],
    kind: &str,
    build: fn(Variant) -> &'static str,
    [from, to]: [Variant; 2],
) -> Fidelity {
    let sent = from.write(kind, build(from));
    let body = to.read(kind, received);
    let native: Value = serde_json::from_str(build(to)).unwrap();
    let object = body.get("params").or(body.get("result")).unwrap_or(&body);
    if received.windows(sent.len()).any(|part| part == sent) {
        return Fidelity::Bytes;
    }
    // The mesh adds metadata about lost fields, and a blocking flag for a 0.3 agent.
    if without(object, &["metadata", "configuration"]) == native {
        return Fidelity::AllFields;
    }
    // Apart from the unknown field, it must equal the receiver's own encoding.
    let plain = |value| without(value, &["metadata", "configuration", "x-odd"]);
    assert_eq!(plain(object), plain(&native), "{body}");
    Fidelity::KnownFields
}

/// One cell of the table: the fidelity of the request and of the response.
fn cell(mesh: &Mesh, agent: &Agent, (caller, callee): (Variant, Variant)) -> [Fidelity; 2] {
    agent.answer_raw(callee.write(RESPONSE_TYPE, callee.task()));
    let client = mesh.client_of("ada");
    let results = [false, true].map(|streaming| {
        let received = caller.call(&client, streaming);
        [
            fidelity(
                &agent.last_seen().body,
                REQUEST_TYPE,
                Variant::message,
                [caller, callee],
            ),
            fidelity(&received, RESPONSE_TYPE, Variant::task, [callee, caller]),
        ]
    });
    assert_eq!(
        results[0], results[1],
        "unary and streaming calls must agree"
    );
    results[0]
}

#[test]
fn every_binding_and_version_reaches_every_other() {
    let mut table = String::from("| caller ↓, agent → |");
    for callee in ALL {
        let _ = write!(table, " {} |", callee.name());
    }
    table.push_str("\n|---|");
    table.push_str(&"---|".repeat(ALL.len()));
    table.push('\n');
    let mut rows = ALL.map(|caller| format!("| {} |", caller.name()));
    for callee in ALL {
        let agent = Agent::with(AgentOptions {
            bindings: match callee.binding {
                "JSONRPC" => &["JSONRPC"],
                "GRPC" => &["GRPC"],
                _ => &["HTTP+JSON"],
            },
            version: callee.version,
            ..AgentOptions::default()
        });
        let mesh = Mesh::start();
        mesh.add(&agent);
        for (caller, row) in ALL.into_iter().zip(&mut rows) {
            let [request, response] = cell(&mesh, &agent, (caller, callee));
            let _ = write!(row, " {} {} |", request.symbol(), response.symbol());
        }
    }
    for row in rows {
        table.push_str(&row);
        table.push('\n');
    }
    let path = root().join(PAGE);
    let page = fs::read_to_string(&path).unwrap();
    let (before, rest) = page.split_once(BEGIN).unwrap();
    let (found, after) = rest.split_once(END).unwrap();
    if std::env::var_os(WRITE).is_some() {
        fs::write(&path, format!("{before}{BEGIN}{table}{END}{after}")).unwrap();
    } else {
        assert_eq!(found, table, "run with {WRITE}=1 to update {PAGE}");
    }
}

#[test]
fn a_caller_of_grpc_may_name_an_agents_own_tenant_and_no_other() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    let mut card = agent.card();
    for interface in card["supportedInterfaces"].as_array_mut().unwrap() {
        interface["tenant"] = "acme".into();
    }
    let operator = mesh.client();
    let added = operator.post("/v1/agents", &json!({ "card": card }));
    assert_eq!(added.status, 200, "{}", added.text());
    let eve = mesh.client_of("eve");
    for (client, tenant, status) in [
        (&operator, "parrot", "0"),
        (&operator, "parrot~acme", "0"),
        (&operator, "parrot~globex", "3"),
        (&operator, "parrot~", "3"),
        (&operator, "echo~acme", "3"),
        (&operator, "~acme", "5"),
        // Trying tenant names does not reveal a hidden agent.
        (&eve, "parrot~acme", "5"),
        (&eve, "parrot~globex", "5"),
    ] {
        let mut params = kgents_tests::http::message("hello");
        params["tenant"] = tenant.into();
        let answer = client
            .request("POST", &format!("{}SendMessage", grpc::PATH))
            .header("content-type", grpc::CONTENT)
            .body(variant("GRPC", "1.0").write(REQUEST_TYPE, &params.to_string()))
            .send_http2();
        assert_eq!(answer.header("grpc-status"), Some(status), "{tenant}");
    }
    let sent = agent
        .seen()
        .into_iter()
        .filter(|seen| !seen.body.is_empty());
    let tenant =
        |body: &[u8]| serde_json::from_slice::<Value>(body).unwrap()["params"]["tenant"].take();
    let tenants: Vec<Value> = sent.map(|seen| tenant(&seen.body)).collect();
    assert_eq!(tenants, ["acme", "acme"]);
}
