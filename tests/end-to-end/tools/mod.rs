//! Policies, approvals and pins for single tools of an MCP server.

mod approval_tasks;
mod approvals;
mod ask;
mod clients;
mod everything;
mod instructions;
mod keys;
mod names;
mod official_servers;
mod own_schemas;
mod paths;
mod pins;
mod policies;
mod removed_pins;
mod server;
mod sessions;
mod shown_decisions;
mod skill_schemas;
mod skills_extension;
mod waiting;

use kgents_tests::http::Request;
use kgents_tests::process::free_address;
use kgents_tests::{Answer, App, Client, Mesh, Runtime, Setup, root, until};
use serde_json::{Value, json};

use crate::governance::setup;
use server::Server;

/// The own path of the server `shop`.
const SHOP: &str = "/agents/shop/mcp";

const POLICIES: &str = r#"
@id("everyone") permit (principal in Group::"everyone", action in [Action::"use", Action::"ask"], resource);
@id("reflexes") permit (principal is Reflex, action, resource);
@id("robot-reviews") permit (principal == Agent::"robot", action == Action::"approve", resource);

@id("no-purge") forbid (principal, action == Action::"invoke", resource)
when { context has tool && context.tool == "purge" };
@id("no-secrets") forbid (principal, action == Action::"invoke", resource)
when { context has tool && context.tool == "lookup" && context.args.query like "*secret*" };
@id("no-huge-refunds") forbid (principal, action == Action::"invoke", resource)
when { context has tool && context.tool == "refund" && context.args.amount > 500 };
@id("no-internal-prompt") forbid (principal, action == Action::"invoke", resource)
when { context has prompt && context.prompt == "backstage" };
@id("no-private-files") forbid (principal, action == Action::"invoke", resource)
when { context has uri && context.uri like "file:///private/*" };

@id("large-refunds") @approval("refunds above 100 need a person")
permit (principal in Group::"everyone", action == Action::"invoke", resource)
when { context has tool && context.tool == "refund" && context.args.amount > 100 };
@id("supervised") @approval("the parrot is supervised")
permit (principal in Group::"everyone", action == Action::"invoke", resource == Agent::"parrot");
"#;

/// A mesh with [`POLICIES`] and the server `shop`.
struct Shop {
    mesh: Mesh,
    server: Server,
    /// The operator, who may approve.
    reviewer: Client,
    /// A user who may only call.
    ada: Client,
}

impl Shop {
    /// Starts a mesh with these further lines in mesh.yaml.
    fn start(yaml: &str) -> Self {
        Self::with(setup(yaml, &[]), "")
    }

    /// `server_keys` adds keys to the server in mesh.yaml.
    fn with(mut setup: Setup, server_keys: &str) -> Self {
        let server = Server::start();
        let url = server.url();
        // On a busy machine a test may take longer to decide than a request waits by default.
        if !setup.yaml.contains("approvals:") {
            setup.yaml.push_str("\napprovals: { wait: 1h }");
        }
        setup.yaml = format!(
            "{}\nmcp: {{ shop: {{ url: '{url}', {server_keys} }} }}\n",
            setup.yaml
        );
        let policies = ("policies/tools.cedar".to_owned(), POLICIES.to_owned());
        setup.files.push(policies);
        // Clients and sidecars keep their address across a restart.
        setup.listen = Some(free_address());
        let mesh = Mesh::with(setup);
        // The card gets its skills after the first list is recorded.
        until("the server's skills", || {
            let shown = mesh.cli(&["agents", "show", "shop", "--output", "json"]);
            shown.stdout.contains("refund").then_some(())
        });
        Self {
            reviewer: mesh.client(),
            ada: mesh.client_of("ada"),
            mesh,
            server,
        }
    }

    /// Starts a Spin gateway in front of the mesh.
    fn gateway(&self) -> App {
        let token = self.mesh.token(&["--gateway", "edge"]);
        App::with(
            &Runtime::Ours,
            &root().join("spin.toml"),
            &[
                ("nucleus_url", self.mesh.nucleus_url()),
                ("gateway_token", token.as_str()),
            ],
            &["--component-id", "gateway"],
        )
    }

    /// Sends `initialize` and these messages through `kgents mcp serve --stdio`, and returns its output.
    fn stdio(&self, messages: &[Value]) -> String {
        let input = self.mesh.scratch().join("stdin");
        let all = [&[initialize("2025-11-25")], messages].concat();
        let lines: Vec<String> = all.iter().map(Value::to_string).collect();
        std::fs::write(&input, lines.join("\n")).unwrap();
        let mut command = self.mesh.command();
        command.args(["mcp", "serve", "--stdio"]);
        let output = command.stdin(std::fs::File::open(input).unwrap()).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    /// Kills the mesh with SIGKILL, and starts it again.
    fn crash(&mut self) {
        self.mesh.kill();
        self.mesh.up();
        until_listed(&self.ada, "/mcp", "shop__refund");
    }

    /// Waits for a pending approval, which must be the only one, and returns its id.
    #[track_caller]
    fn pending(&self) -> String {
        let pending = until("a pending approval", || {
            let listed = self.reviewer.get("/v1/approvals?status=pending").json();
            let all = listed["approvals"].as_array().unwrap().clone();
            (!all.is_empty()).then_some(all)
        });
        assert_eq!(pending.len(), 1, "{pending:?}");
        pending[0]["id"].as_str().unwrap().to_owned()
    }

    fn approval(&self, id: &str) -> Value {
        self.reviewer.get(&format!("/v1/approvals/{id}")).json()
    }

    #[track_caller]
    fn approve(&self, id: &str) {
        let answer = approve_as(&self.reviewer, id);
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    #[track_caller]
    fn deny(&self, id: &str) {
        let comment = json!({ "comment": "wrong order" });
        let answer = self
            .reviewer
            .post(&format!("/v1/approvals/{id}/deny"), &comment);
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    /// Changes a tool's description, and returns the audit event of that change.
    fn change_description(&self, tool: &str, description: &str) -> Value {
        self.server.set_description(tool, description);
        until("the event of the change", || {
            // A call to an unknown tool refreshes the list.
            call(&self.ada, SHOP, "unknown", &json!({})).send();
            self.mesh.trail().into_iter().find(|event| {
                let diff = event["spec"]["action"]["diff"].as_str();
                diff.is_some_and(|diff| diff.contains(description))
            })
        })
    }
}

/// The request that begins a session of an older revision.
fn initialize(version: &str) -> Value {
    let params = json!({ "protocolVersion": version, "capabilities": {},
        "clientInfo": { "name": "test", "version": "1" } });
    json!({ "jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params })
}

/// Begins a session of an older revision.
fn session(client: &Client, url_path: &str, version: &str) -> Client {
    let client = client
        .clone()
        .with("accept", "application/json, text/event-stream");
    let answer = client.post(url_path, &initialize(version));
    client.with("mcp-session-id", answer.header("mcp-session-id").unwrap())
}

fn approve_as(client: &Client, id: &str) -> Answer {
    client.post(&format!("/v1/approvals/{id}/approve"), &json!({}))
}

/// Builds a tool call of revision 2026-07-28.
fn call(client: &Client, path: &str, tool: &str, arguments: &Value) -> Request {
    let params = json!({ "name": tool, "arguments": arguments });
    client.mcp(path, "tools/call", &params)
}

/// An A2A message that calls a tool in a data part.
fn data_message(tool: &str, arguments: &Value) -> Value {
    let part = json!({ "data": { "tool": tool, "arguments": arguments } });
    json!({ "message": { "messageId": "m-1", "role": "ROLE_USER", "parts": [part] } })
}

/// The arguments of a refund that needs approval.
fn large_refund(order: &str) -> Value {
    json!({ "order": order, "amount": 300 })
}

fn tool_list(client: &Client, path: &str) -> String {
    client.mcp(path, "tools/list", &json!({})).send().text()
}

/// Waits until the list of tools contains `text`, and returns that list.
#[track_caller]
fn until_listed(client: &Client, path: &str, text: &str) -> String {
    until(&format!("`{text}` in the tools at {path}"), || {
        Some(tool_list(client, path)).filter(|list| list.contains(text))
    })
}
