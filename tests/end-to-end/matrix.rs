//! Translation between every pair of A2A bindings and versions. The result is the table in
//! docs/versions.md.

use std::fmt::Write as _;
use std::fs;

use kgents_a2a::{grpc, protobuf};
use kgents_tests::{Agent, AgentOptions, Client, Mesh, root};
use serde_json::{Value, json};

/// Where the table stands, between these lines.
const PAGE: &str = "docs/versions.md";
const BEGIN: &str = "<!-- made by a test: begin -->\n";
const END: &str = "<!-- made by a test: end -->";
/// When this is set, the test writes the table and does not compare it.
const WRITE: &str = "KGENTS_WRITE_DOCS";

/// What a message and its answer are in protobuf; a whole answer is the same bytes as
/// an event.
const ASKED: &str = "SendMessageRequest";
const ANSWERED: &str = "StreamResponse";

/// A way to speak A2A: binding and version.
#[derive(Clone, Copy)]
struct Speech {
    binding: &'static str,
    version: &'static str,
}

const ALL: [Speech; 5] = [
    speech("JSONRPC", "1.0"),
    speech("HTTP+JSON", "1.0"),
    speech("GRPC", "1.0"),
    speech("JSONRPC", "0.3"),
    speech("HTTP+JSON", "0.3"),
];

const fn speech(binding: &'static str, version: &'static str) -> Speech {
    Speech { binding, version }
}

/// How much of an object arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Arrived {
    /// The same bytes.
    Bytes,
    /// Every member, also one that A2A does not know.
    Members,
    /// What A2A knows.
    Known,
}

impl Arrived {
    const fn sign(self) -> &'static str {
        match self {
            Self::Bytes => "=",
            Self::Members => "+",
            Self::Known => "−",
        }
    }
}

impl Speech {
    fn name(self) -> String {
        format!("{} {}", self.binding, self.version)
    }

    /// A request to send a message that says `raw`, with a member that nobody knows.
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

    /// A task that is done, as an answer or an event, with a member that nobody knows.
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

    /// The bytes that say `json`, which is of this kind in protobuf.
    fn write(self, kind: &str, json: &str) -> Vec<u8> {
        if self.binding != "GRPC" {
            return json.into();
        }
        let kind = protobuf::message(kind).unwrap();
        let message = protobuf::pack(kind, json.as_bytes()).unwrap();
        grpc::frame(&message).unwrap().to_vec()
    }

    /// What a body says.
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

    /// Sends its message; the whole answer, or the first event's data.
    fn ask(self, client: &Client, streaming: bool) -> Vec<u8> {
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
                .body(self.write(ASKED, &params))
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
        // Who speaks 0.3 names no version.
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

/// An object, and the one in it, without these members.
fn without(value: &Value, members: &[&str]) -> Value {
    let mut value = value.clone();
    let outer = value.as_object_mut().unwrap();
    outer.retain(|name, _| !members.contains(&name.as_str()));
    for inner in outer.values_mut().filter_map(Value::as_object_mut) {
        inner.retain(|name, _| !members.contains(&name.as_str()));
    }
    value
}

/// What arrived, in `got`, of what one says to another, who would `say` it in its own way.
fn arrived(
    got: &[u8],
    kind: &str,
    say: fn(Speech) -> &'static str,
    [from, to]: [Speech; 2],
) -> Arrived {
    let sent = from.write(kind, say(from));
    let body = to.read(kind, got);
    let like: Value = serde_json::from_str(say(to)).unwrap();
    let object = body.get("params").or(body.get("result")).unwrap_or(&body);
    if got.windows(sent.len()).any(|part| part == sent) {
        return Arrived::Bytes;
    }
    // An answer tells what it, or the question, lost; an agent of 0.3 is told that who asks
    // waits.
    if without(object, &["metadata", "configuration"]) == like {
        return Arrived::Members;
    }
    // Without the odd member it is what the receiver would say itself.
    let plain = |value| without(value, &["metadata", "configuration", "x-odd"]);
    assert_eq!(plain(object), plain(&like), "{body}");
    Arrived::Known
}

/// One conversation: what arrived of the message, and of the answer.
fn cell(mesh: &Mesh, agent: &Agent, (caller, called): (Speech, Speech)) -> [Arrived; 2] {
    agent.answer_raw(called.write(ANSWERED, called.task()));
    let client = mesh.client_of("ada");
    let each = [false, true].map(|streaming| {
        let got = caller.ask(&client, streaming);
        [
            arrived(
                &agent.last_seen().body,
                ASKED,
                Speech::message,
                [caller, called],
            ),
            arrived(&got, ANSWERED, Speech::task, [called, caller]),
        ]
    });
    assert_eq!(each[0], each[1], "whole and streamed");
    each[0]
}

#[test]
fn every_binding_and_version_reaches_every_other() {
    let mut table = String::from("| caller ↓, agent → |");
    for called in ALL {
        let _ = write!(table, " {} |", called.name());
    }
    table.push_str("\n|---|");
    table.push_str(&"---|".repeat(ALL.len()));
    table.push('\n');
    let mut rows = ALL.map(|caller| format!("| {} |", caller.name()));
    for called in ALL {
        let agent = Agent::with(AgentOptions {
            bindings: match called.binding {
                "JSONRPC" => &["JSONRPC"],
                "GRPC" => &["GRPC"],
                _ => &["HTTP+JSON"],
            },
            version: called.version,
            ..AgentOptions::default()
        });
        let mesh = Mesh::start();
        mesh.add(&agent);
        for (caller, row) in ALL.into_iter().zip(&mut rows) {
            let [there, back] = cell(&mesh, &agent, (caller, called));
            let _ = write!(row, " {} {} |", there.sign(), back.sign());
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
        assert_eq!(found, table, "{WRITE}=1 writes what is true into {PAGE}");
    }
}

#[test]
fn a_caller_of_grpc_may_name_an_agents_own_tenant_and_no_other() {
    let (agent, mesh) = (Agent::start(), Mesh::start());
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
        // Who may not see the agent learns nothing of it by trying tenants.
        (&eve, "parrot~acme", "5"),
        (&eve, "parrot~globex", "5"),
    ] {
        let mut params = kgents_tests::http::message("hello");
        params["tenant"] = tenant.into();
        let answer = client
            .request("POST", &format!("{}SendMessage", grpc::PATH))
            .header("content-type", grpc::CONTENT)
            .body(speech("GRPC", "1.0").write(ASKED, &params.to_string()))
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
