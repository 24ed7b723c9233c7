//! Reflexes that see and change the content of messages, tool calls and model calls.

mod addresses;
mod clients;
mod combinations;
mod cookbook;
mod cut_text;
mod diagnosis;
mod masking;
mod new_guard;
mod one_way;
mod paths;
mod places;
mod refused_tool;
mod remembering;
mod restarts;
mod rules;
mod secret;
mod streams;
mod tasks;
mod token_input;
mod upstream;

use kgents_tests::{Answer, Client, Mesh, Setup, until, until_computed};
use serde_json::{Value, json};

use crate::governance::setup;
use upstream::Upstream;

const TELLER: &str = "/agents/teller";
const SHOP: &str = "/agents/shop/mcp";
const CHAT: &str = "/v1/chat/completions";
const RESPONSES: &str = "/v1/responses";
const MESSAGES: &str = "/v1/messages";

const CALLERS: &str = r#"
@id("callers") permit (principal, action in [Action::"use", Action::"ask", Action::"infer"], resource);
"#;
/// No reflex may `screen`: a rule of the mesh folder needs no policy to deny or change a call.
const RULES: &str = r#"
@id("rules") permit (principal is Reflex, action in [Action::"lead", Action::"limit", Action::"report"], resource);
"#;

/// A file of the mesh folder: its path and its text.
type File = (String, String);

/// A mesh with the agent `teller`, the MCP server `shop` and two model providers.
struct World {
    mesh: Mesh,
    upstream: Upstream,
    ada: Client,
}

impl World {
    /// Returns once the rules among `files` are in force.
    fn start(files: &[File]) -> Self {
        Self::with(setup("", &[]), files)
    }

    fn with(setup: Setup, files: &[File]) -> Self {
        let upstream = Upstream::start();
        let mesh = Mesh::with(configure(setup, &upstream, files));
        mesh.json(&["agents", "add", &upstream.card_url("teller")]);
        for (path, _) in files {
            if let Some(file) = path.strip_prefix("reflexes/") {
                until_running(&mesh, file.trim_end_matches(".yaml"));
            }
        }
        until_tools_are_listed(&mesh, "shop");
        Self {
            ada: mesh.client_of("ada"),
            mesh,
            upstream,
        }
    }

    /// The arguments with which the latest tool call arrived.
    #[track_caller]
    fn last_arguments(&self) -> Value {
        self.upstream.last_call().json()["params"]["arguments"].take()
    }

    /// Runs a call that must not reach the upstream.
    #[track_caller]
    fn stopped(&self, call: impl FnOnce() -> Answer) -> Answer {
        let before = self.upstream.calls().len();
        let answer = call();
        assert_eq!(self.upstream.calls().len(), before, "{}", answer.text());
        answer
    }

    /// Runs a call that must reach the upstream once.
    #[track_caller]
    fn passed(&self, call: impl FnOnce() -> Answer) -> Answer {
        let before = self.upstream.calls().len();
        let answer = call();
        assert_eq!(self.upstream.calls().len(), before + 1, "{}", answer.text());
        answer
    }
}

/// Adds the upstream's MCP server and providers, the policies and `files` to a setup.
fn configure(mut setup: Setup, upstream: &Upstream, files: &[File]) -> Setup {
    let url = upstream.url();
    setup.yaml += &format!(
        "\nnotifications: {{ allow: [loopback] }}\nmcp: {{ shop: {{ url: '{url}/mcp' }} }}\n\
         providers:\n  \
           anthropic: {{ api: anthropic, url: '{url}', models: [claude] }}\n  \
           openai:\n    url: '{url}/v1'\n    models: [small, medium, large]\n    \
             prices: {{ '*': {{ input: 1, output: 1 }}, large: {{ input: 1000000, output: 1000000 }} }}\n"
    );
    setup.files.push(file("policies/calls.cedar", CALLERS));
    setup.files.push(file("policies/rules.cedar", RULES));
    setup.files.extend_from_slice(files);
    setup
}

fn file(path: &str, text: &str) -> File {
    (path.to_owned(), text.to_owned())
}

fn rule(name: &str, spec: &Value) -> File {
    let document = json!({
        "apiVersion": "reflex.kgents.io/v1", "kind": "Reflex",
        "metadata": { "name": name }, "spec": spec,
    });
    (format!("reflexes/{name}.yaml"), document.to_string())
}

/// The rules `clean-request` and `clean-response`, which redact secrets and cards in every call.
fn redacting_rules() -> [File; 2] {
    ["request", "response"].map(|phase| {
        let spec = json!({
            "trigger": { phase: { "calls": ["messages", "tools", "models"] } },
            "then": [{ "redact": { "detect": ["secret", "card"] } }],
        });
        rule(&format!("clean-{phase}"), &spec)
    })
}

fn until_running(mesh: &Mesh, name: &str) {
    let operator = mesh.client();
    let path = format!("/v1/reflexes/{name}");
    let file = mesh.dir().join(format!("reflexes/{name}.yaml"));
    // An invalid rule fails the test now, and not after the long wait.
    mesh.cli(&["reflex", "check", file.to_str().unwrap()])
        .ended(0);
    let state = until_computed(&format!("the rule `{name}`"), || {
        Some(operator.get(&path)).filter(|answer| answer.status == 200)
    });
    assert_eq!(state.json()["state"], "running", "{}", state.text());
}

fn until_tools_are_listed(mesh: &Mesh, server: &str) {
    until(&format!("the tools of `{server}`"), || {
        let shown = mesh.cli(&["agents", "show", server, "--output", "json"]);
        shown.stdout.contains("send_email").then_some(())
    });
}

fn call_tool(client: &Client, tool: &str, arguments: &Value) -> Answer {
    let params = json!({ "name": tool, "arguments": arguments });
    client.mcp(SHOP, "tools/call", &params).send()
}

/// Calls a tool with an A2A message to its server.
fn send_tool_message(client: &Client, tool: &str, arguments: &Value) -> Answer {
    let part = json!({ "data": { "tool": tool, "arguments": arguments } });
    let message = json!({ "messageId": "m-1", "role": "ROLE_USER", "parts": [part] });
    client.rpc(
        "/agents/shop",
        "SendMessage",
        &json!({ "message": message }),
    )
}

/// A request for a chat completion or an Anthropic message.
fn chat(model: &str, text: &str) -> Value {
    json!({ "model": model, "max_tokens": 50, "messages": [{ "role": "user", "content": text }] })
}

/// Asserts that an MCP response is a tool error whose text contains `part`.
#[track_caller]
fn assert_tool_error(answer: &Answer, part: &str) {
    let result = &answer.json()["result"];
    let text = result["content"][0]["text"].as_str().unwrap_or_default();
    let is_expected = result["isError"] == true && text.contains(part);
    assert!(is_expected, "no `{part}` in: {}", answer.text());
}

/// What an audit event records about one rule.
fn recorded<'a>(event: &'a Value, rule: &str) -> Option<&'a Value> {
    let mut rules = event["spec"]["processing"]["reflexes"].as_array()?.iter();
    rules.find(|entry| entry["name"] == rule)
}
