//! MCP sessions across restarts of sidecars and the nucleus, and their release across hops.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use kgents_tests::process::{Killed, free_address, has};
use kgents_tests::python::python;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Answer, Client, Mesh, Sidecar, root, until};
use serde_json::{Value, json};

use super::setup;

pub const CART: &str = "/agents/cart/mcp";

/// The number of tool calls in each open session.
type Counts = Arc<Mutex<HashMap<String, u64>>>;

/// A session-based server whose tool `add` counts its calls in each session.
pub struct Cart {
    pub server: Scripted,
    counts: Counts,
}

impl Cart {
    pub fn start() -> Self {
        let counts = Counts::default();
        let next = AtomicU64::new(0);
        let shared = Arc::clone(&counts);
        let server = Scripted::start(move |request, reply| serve(&shared, &next, request, reply));
        Self { server, counts }
    }

    pub fn url(&self) -> String {
        format!("{}/mcp", self.server.url)
    }

    /// The number of open sessions in which the tool was called.
    pub fn used_sessions(&self) -> usize {
        let counts = self.counts.lock().unwrap();
        counts.values().filter(|count| **count > 0).count()
    }

    pub fn until_used_sessions(&self, count: usize) {
        until("the release of an upstream session", || {
            (self.used_sessions() == count).then_some(())
        });
    }
}

fn serve(counts: &Counts, next: &AtomicU64, request: &Received, reply: &mut Reply) {
    let call = request.json();
    let mut counts = counts.lock().unwrap();
    let mut session = request.header("mcp-session-id").to_owned();
    if request.method == "GET" {
        return reply.head(if request.path == "/mcp" { 405 } else { 404 }, &[]);
    }
    if call["method"] == "initialize" {
        session = next.fetch_add(1, Ordering::Relaxed).to_string();
        counts.insert(session.clone(), 0);
    }
    let Some(count) = counts.get_mut(&session) else {
        return reply.head(if session.is_empty() { 400 } else { 404 }, &[]);
    };
    if request.method == "DELETE" {
        counts.remove(&session);
        return reply.head(204, &[]);
    }
    let result = match call["method"].as_str().unwrap_or_default() {
        _ if call.get("id").is_none() => return reply.head(202, &[]),
        "initialize" => json!({ "protocolVersion": "2025-06-18", "capabilities": { "tools": {} },
            "serverInfo": { "name": "cart", "version": "1" } }),
        "tools/list" => json!({ "tools": tools() }),
        "tools/call" => {
            *count += 1;
            json!({ "content": [{ "type": "text", "text": count.to_string() }] })
        }
        _ => json!({}),
    };
    let json = ("content-type", "application/json");
    reply.head(200, &[json, ("mcp-session-id", &session)]);
    reply.write(&request.result(&result).to_string());
}

fn tools() -> Value {
    json!([{ "name": "add", "description": "Adds an item", "inputSchema": { "type": "object" } }])
}

/// A client's session.
#[derive(Clone)]
struct Session {
    path: &'static str,
    id: String,
}

impl Session {
    /// Begins a session once the tool can be called at `path`.
    fn begin(client: &Client, path: &'static str) -> Self {
        until("the server's tools", || {
            let listed = client.mcp(path, "tools/list", &json!({})).send().text();
            listed.contains("Adds an item").then_some(())
        });
        let params = json!({ "protocolVersion": "2025-11-25", "capabilities": { "roots": {} } });
        let call = json!({ "jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params });
        let request = client.request("POST", path).json(&call);
        let answer = request.header("accept", "*/*").send();
        let id = answer.header("mcp-session-id").unwrap().to_owned();
        Self { path, id }
    }

    fn client(&self, client: &Client) -> Client {
        let client = client.clone().with("mcp-session-id", &self.id);
        client.with("accept", "*/*")
    }

    fn call(&self, client: &Client) -> Answer {
        let tool = if self.path == CART {
            "add"
        } else {
            "cart__add"
        };
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call",
            "params": { "name": tool, "arguments": {} } });
        self.client(client).post(self.path, &call)
    }

    /// Calls the tool and returns its text. A restarted process may not know the server yet.
    fn add(&self, client: &Client) -> String {
        until("the tool's result", || {
            let answer = self.call(client);
            let text = answer.text();
            assert_eq!(answer.status, 200, "{text}");
            // Only the negotiated protocol revision numbers its events.
            assert!(text.starts_with("id: "), "{text}");
            let data = text
                .lines()
                .rev()
                .find_map(|line| line.strip_prefix("data: "));
            let message: Value = serde_json::from_str(data?).unwrap();
            Some(message["result"]["content"][0]["text"].as_str()?.to_owned())
        })
    }

    fn until_lost(&self, client: &Client) {
        until("a 404", || {
            let answer = self.call(client);
            assert!(!answer.text().contains("\"result\""), "{}", answer.text());
            (answer.status == 404).then_some(())
        });
        assert_eq!(self.call(client).status, 404);
    }

    fn delete(&self, client: &Client) -> u16 {
        let request = self.client(client).request("DELETE", self.path);
        request.send().status
    }
}

fn behind_sidecar(mesh: &Mesh, cart: &Cart) -> Sidecar {
    Sidecar::join(mesh, "cart", Some(&cart.url()))
}

#[test]
#[ignore = "slow"]
fn an_mcp_session_survives_restarts_and_is_released_across_sidecars() {
    let mut mesh = Mesh::with(setup(""));
    let cart = Cart::start();
    let mut callee = behind_sidecar(&mesh, &cart);
    let mut caller = Sidecar::join(&mesh, "planner", None);
    let at_sidecar = [CART, "/mcp"].map(|path| Session::begin(&caller.client(), path));
    let at_nucleus = [CART, "/mcp"].map(|path| Session::begin(&mesh.client(), path));
    let check = |caller: &Sidecar, mesh: &Mesh, count: &str| {
        for (sessions, client) in [(&at_sidecar, caller.client()), (&at_nucleus, mesh.client())] {
            for session in sessions {
                assert_eq!(session.add(&client), count, "{}", session.path);
            }
        }
    };
    check(&caller, &mesh, "1");
    caller.stop();
    mesh.restart();
    caller.up();
    check(&caller, &mesh, "2");
    caller.kill();
    mesh.kill();
    mesh.up();
    caller.up();

    // A session is bound to its caller and path, even before it is reloaded from disk.
    let [session, _] = &at_nucleus;
    let elsewhere = Session {
        path: "/mcp",
        ..session.clone()
    };
    for _ in 0..2 {
        assert_eq!(session.delete(&mesh.client_of("eve")), 404);
        assert_eq!(elsewhere.delete(&mesh.client()), 404);
        let resuming = session.client(&mesh.client()).with("last-event-id", "0/0");
        assert_eq!(resuming.get(CART).status, 410);
    }
    check(&caller, &mesh, "3");
    callee.stop();
    callee.up();
    check(&caller, &mesh, "4");

    assert_eq!(cart.used_sessions(), 4);
    for (open, session) in [3, 2].into_iter().zip(&at_sidecar) {
        assert_eq!(session.delete(&caller.client()), 204);
        cart.until_used_sessions(open);
    }
    assert_eq!(session.delete(&mesh.client()), 204);
    cart.until_used_sessions(1);
    caller.kill();
    caller.up();
    assert_eq!(at_sidecar[0].call(&caller.client()).status, 404);
    assert_eq!(at_nucleus[1].add(&mesh.client()), "5");
}

#[test]
#[ignore = "slow"]
fn an_mcp_session_keeps_the_servers_state_whichever_process_admits_a_call() {
    let mesh = Mesh::with(setup(""));
    let cart = Cart::start();
    mesh.json(&["agents", "add", "--mcp", &cart.url(), "--name", "cart"]);
    let caller = Sidecar::join(&mesh, "planner", None);
    let session = Session::begin(&caller.client(), CART);
    assert_eq!(session.add(&caller.client()), "1");
    // A sidecar leaves all checks of a capped call to the nucleus.
    let capped = caller.client().with("x-kgents-cap", "calls=3");
    assert_eq!(session.add(&capped), "2");
    assert_eq!(session.delete(&caller.client()), 204);
    cart.until_used_sessions(0);
}

#[test]
#[ignore = "slow"]
fn a_resumed_mcp_session_continues_the_servers_state_or_gets_404() {
    let mut mesh = Mesh::with(setup(""));
    let cart = Cart::start();
    let added = ["agents", "add", "--mcp", "--name", "cart", &cart.url()];
    mesh.cli(&added).ended(0);
    let caller = Sidecar::join(&mesh, "planner", None);
    let relayed = Session::begin(&caller.client(), CART);
    let direct = [CART, "/mcp"].map(|path| Session::begin(&mesh.client(), path));
    let check = |mesh: &Mesh, count: &str| {
        assert_eq!(relayed.add(&caller.client()), count);
        for session in &direct {
            assert_eq!(session.add(&mesh.client()), count, "{}", session.path);
        }
    };
    check(&mesh, "1");
    mesh.restart();
    check(&mesh, "2");
    mesh.kill();
    mesh.up();
    check(&mesh, "3");
    assert_eq!(relayed.delete(&caller.client()), 204);
    cart.until_used_sessions(2);

    // Delete a session that has not been reloaded: its upstream session id is only on disk.
    let unused = Session::begin(&mesh.client(), CART);
    assert_eq!(unused.add(&mesh.client()), "1");
    mesh.restart();
    until("the server's tools", || {
        let listed = mesh.client().mcp("/mcp", "tools/list", &json!({})).send();
        listed.text().contains("cart__add").then_some(())
    });
    assert_eq!(unused.delete(&mesh.client()), 204);
    cart.until_used_sessions(2);

    cart.counts.lock().unwrap().clear();
    for session in &direct {
        session.until_lost(&mesh.client());
    }
    assert_eq!(cart.used_sessions(), 0);
}

#[test]
#[ignore = "slow"]
fn an_mcp_session_with_a_program_ends_with_the_nucleus_but_not_with_the_callers_sidecar() {
    if !has("python3") {
        return;
    }
    let mut mesh = Mesh::with(setup(""));
    let script = root().join("tests/peers/tools.py").display().to_string();
    let program = ["--", "python3", &script, &tools().to_string()].map(str::to_owned);
    let mut added = vec!["agents", "add", "--mcp", "--name", "cart"];
    added.extend(program.iter().map(String::as_str));
    mesh.cli(&added).ended(0);
    let mut caller = Sidecar::join(&mesh, "planner", None);
    let relayed = Session::begin(&caller.client(), CART);
    let [used, unused] = ["/mcp"; 2].map(|path| Session::begin(&mesh.client(), path));
    assert!(used.add(&mesh.client()).starts_with("ran"));
    caller.kill();
    caller.up();
    assert!(relayed.add(&caller.client()).starts_with("ran"));
    mesh.restart();
    used.until_lost(&mesh.client());
    assert!(unused.add(&mesh.client()).starts_with("ran"));
}

#[test]
#[ignore = "slow"]
fn the_official_python_client_keeps_its_session_while_its_sidecar_restarts() {
    let python = match python(&root().join("tests/clients/requirements-mcp.txt")) {
        Ok(python) => python,
        Err(why) => {
            println!("skipped: mcp-sdk: {why}");
            return;
        }
    };
    let mesh = Mesh::with(setup(""));
    let cart = Cart::start();
    let address = free_address();
    let _callee = behind_sidecar(&mesh, &cart);
    let token = mesh.cli(&["identity", "join", "planner"]).ended(0).stdout;
    let mut caller = Sidecar::new(&mesh, &["--join", token.trim()]);
    caller.set_argument("--listen", &address);
    caller.up();
    Session::begin(&caller.client(), CART);
    let mut command = Command::new(python);
    command.arg(root().join("tests/clients/mcp_restart.py"));
    command.arg(format!("http://{address}{CART}"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = Killed(command.spawn().unwrap());
    let mut input = client.0.stdin.take().unwrap();
    let mut lines = BufReader::new(client.0.stdout.take().unwrap()).lines();
    let mut add = || {
        writeln!(input).unwrap();
        lines.next().unwrap().unwrap()
    };
    assert_eq!(add(), "1");
    caller.stop();
    caller.up();
    assert_eq!(add(), "2");
    caller.kill();
    caller.up();
    assert_eq!(add(), "3");
    drop(input);
    assert!(client.0.wait().unwrap().success());
    cart.until_used_sessions(0);
}
