//! MCP sessions of an agent that serves several users, and the `baggage` that names them.

mod baggage;
pub mod elicitation;
mod stale;

use std::sync::atomic::{AtomicU32, Ordering};

use kgents_tests::relay::Relay;
use kgents_tests::{Answer, Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::{say, setup};
use crate::federation::{self, join, until_health};
use crate::sidecars::mcp_sessions::{CART, Cart};

/// An agent's session of revision 2025-06-18. The tool `add` counts its calls in the server's session.
struct Session {
    path: String,
    tool: String,
    id: String,
}

impl Session {
    /// Opens a session at `path`, which serves `server`, with the headers of `client`.
    fn open(client: &Client, path: &str, server: &str) -> Self {
        let tool = match path {
            "/mcp" => format!("{server}__add"),
            _ => "add".to_owned(),
        };
        until("the server's tools", || {
            let listed = client.mcp(path, "tools/list", &json!({})).send().text();
            listed.contains(&format!("\"{tool}\"")).then_some(())
        });
        let params = json!({"protocolVersion": "2025-06-18", "capabilities": {"elicitation": {}}});
        let body = json!({"jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params});
        let answer = client.clone().with("accept", "*/*").post(path, &body);
        let id = answer.header("mcp-session-id").unwrap().to_owned();
        let path = path.to_owned();
        Self { path, tool, id }
    }

    fn client(&self, client: &Client) -> Client {
        let client = client.clone().with("mcp-session-id", &self.id);
        client.with("accept", "*/*")
    }

    fn send(&self, client: &Client, method: &str, params: &Value) -> Answer {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let id = NEXT.fetch_add(1, Ordering::Relaxed);
        let body = json!({"jsonrpc": "2.0", "id": id, "method": method, "params": params});
        self.client(client).post(&self.path, &body)
    }

    /// The count, or the text of the refusal.
    fn add_with(&self, client: &Client, meta: &Value) -> String {
        let params = json!({"name": self.tool, "arguments": {}, "_meta": meta});
        text(&self.send(client, "tools/call", &params))
    }

    fn add(&self, client: &Client) -> String {
        self.add_with(client, &json!({}))
    }

    fn delete(&self, client: &Client) {
        let answer = self.client(client).request("DELETE", &self.path).send();
        assert_eq!(answer.status, 204);
    }
}

/// The text of a tool's result, or else the whole response.
fn text(answer: &Answer) -> String {
    let body = answer.text();
    let data = body.lines().rev().find_map(|it| it.strip_prefix("data: "));
    let message: Value = serde_json::from_str(data.unwrap_or(&body)).unwrap_or_default();
    let text = message["result"]["content"][0]["text"].as_str();
    text.unwrap_or(&body).to_owned()
}

fn add_server(mesh: &Mesh, name: &str, url: &str) {
    mesh.cli(&["agents", "add", "--mcp", "--name", name, url])
        .ended(0);
}

/// Has `user` begin a task of `agent`, and returns the `baggage` that the agent got.
fn request(user: &Client, name: &str, agent: &Relay) -> String {
    let index = agent.messages().len();
    let task = say(user, name, "task");
    assert!(task.starts_with("task-"), "{task}");
    agent.baggage(index)
}

/// The counts after `planner` has called for ada, ada, bob, itself, and ada's second request.
const SEPARATE: [&str; 5] = ["1", "2", "1", "1", "3"];

/// Clients of `planner` for the calls of [`SEPARATE`]. Ada's second request has a cap, so a sidecar
/// relays its calls.
fn callers(mesh: &Mesh, planner: &Relay) -> [Client; 5] {
    let [ada, bob] = ["ada", "bob"].map(|user| mesh.client_of(user));
    let capped = ada.clone().with("x-kgents-cap", "calls=100");
    let [ada, bob, capped] = [ada, bob, capped].map(|user| request(&user, "planner", planner));
    [ada.as_str(), &ada, &bob, "", &capped].map(|baggage| planner.client(baggage))
}

/// Checks a session at each path, and that its end is the end of all its sessions at the server.
fn check_sessions(callers: &[Client; 5], cart: &Cart, server: &str) {
    for path in [format!("/agents/{server}/mcp").as_str(), "/mcp"] {
        let session = Session::open(&callers[3], path, server);
        let counts = callers.each_ref().map(|client| session.add(client));
        assert_eq!(counts, SEPARATE, "{path}");
        session.delete(&callers[4]);
        cart.until_used_sessions(0);
    }
}

/// Checks A2A messages to the server.
fn check_messages(callers: &[Client; 5], server: &str) {
    let parts = json!([{"data": {"tool": "add", "arguments": {}}}]);
    let params = json!({"message": {"messageId": "m", "role": "ROLE_USER", "parts": parts}});
    let path = format!("/agents/{server}");
    let send = |client: &Client| client.rpc(&path, "SendMessage", &params).words();
    assert_eq!(callers.each_ref().map(send), SEPARATE);
}

#[test]
#[ignore = "slow"]
fn each_original_caller_has_her_own_session_at_a_server() {
    let mesh = Mesh::with(setup("", ""));
    let cart = Cart::start();
    add_server(&mesh, "cart", &cart.url());
    let planner = Relay::join(&mesh, "planner");
    let callers = callers(&mesh, &planner);
    check_sessions(&callers, &cart, "cart");
    check_messages(&callers, "cart");

    // A client without sessions continues those of the messages.
    let call = json!({"name": "add", "arguments": {}});
    let counts = callers.map(|client| text(&client.mcp(CART, "tools/call", &call).send()));
    assert_eq!(counts, ["4", "5", "2", "2", "6"]);
}

#[test]
#[ignore = "slow"]
fn original_callers_have_their_own_sessions_through_sidecars() {
    let mesh = Mesh::with(setup("", ""));
    let cart = Cart::start();
    let basket = Cart::start();
    let _callee = Sidecar::join(&mesh, "cart", Some(&cart.url()));
    add_server(&mesh, "basket", &basket.url());
    let (planner, _caller) = Relay::behind_sidecar(&mesh, "planner");
    let callers = callers(&mesh, &planner);
    for (server, name) in [(&cart, "cart"), (&basket, "basket")] {
        check_sessions(&callers, server, name);
        check_messages(&callers, name);
    }
}

#[test]
#[ignore = "slow"]
fn original_callers_have_their_own_sessions_in_another_cluster() {
    let [us, eu] = ["us", "eu"].map(|name| {
        let mut cluster = federation::setup(name, "");
        cluster.files.extend(setup("", "").files);
        Mesh::with(cluster)
    });
    join(&eu, &us);
    let planner = Relay::join(&us, "planner");
    let cart = Cart::start();
    add_server(&eu, "cart", &cart.url());
    until_health(&us, "cart--eu", "healthy");
    let callers = callers(&us, &planner);
    check_sessions(&callers, &cart, "cart--eu");
    check_messages(&callers, "cart--eu");
}

#[test]
#[ignore = "slow"]
fn users_sessions_outlast_a_restart_and_end_with_the_agents() {
    let mut mesh = Mesh::with(setup("", ""));
    let cart = Cart::start();
    add_server(&mesh, "cart", &cart.url());
    let planner = Relay::join(&mesh, "planner");
    let [ada, bob, eve] =
        ["ada", "bob", "eve"].map(|user| request(&mesh.client_of(user), "planner", &planner));
    let [used, unused] = [CART; 2].map(|path| Session::open(&planner.client(""), path, "cart"));
    for user in [&ada, &bob] {
        assert_eq!(used.add(&planner.client(user)), "1");
    }

    mesh.restart();
    planner.connect(mesh.url(), Some(&mesh.token(&["--agent", "planner"])));
    // A user who has had no session at the server has lost none.
    assert_eq!(used.add(&planner.client(&eve)), "1");
    assert_eq!(unused.add(&planner.client(&eve)), "1");
    assert_eq!(used.add(&planner.client(&ada)), "2");
    used.delete(&planner.client(""));
    cart.until_used_sessions(1);
}
