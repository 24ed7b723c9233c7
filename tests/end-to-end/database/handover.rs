//! What passes from one data folder to the next: deny rules and MCP sessions, but no caches.

use std::collections::HashMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use kgents_engine::reflexes::{Manifest, ReflexAction, SenseThreshold, Trigger};
use kgents_tests::postgres::keep_state_in_folder;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, Postgres, Setup, until};
use serde_json::json;

use super::{POLICY, leads};
use crate::governance::setup;
use crate::transfer;

const CART: &str = "/agents/cart/mcp";
const SCREEN: &str = r#"permit (principal is Reflex, action == Action::"screen", resource);"#;
const RULE_FILE: &str = "reflexes/no-gossip.yaml";
const RULE: &str = "apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: no-gossip }
spec:
  description: Refuses gossip.
  trigger: { request: {} }
  when: request.text.contains('gossip')
  then: [ { deny: { reason: no gossip } } ]
  examples:
    - name: gossip
      given: { request: { text: some gossip } }
      expect: [ { deny: {} } ]
";
const BROKEN_RULE: &str = "kind: Reflex\n";
const CACHES: [&str; 2] = ["history/keys/marker", "vectors.redb"];
const SESSION_ROWS: &str =
    "select count(*) from kgents_rows where position('mcp-sessions/'::bytea in key) = 1";

/// Lists a deny rule for the agent `echo` while it is up.
fn application(is_up: Arc<AtomicBool>) -> Scripted {
    let manifest = Manifest {
        name: "guard".into(),
        description: String::new(),
        version: "1".into(),
        trigger: Trigger::Request {
            to: Some("echo".into()),
            from: None,
        },
        memory: Vec::new(),
        may: vec![ReflexAction::Deny],
        counts: Vec::new(),
        least: SenseThreshold::NOTHING,
        pause: None,
        reads_words: false,
        reads_skill: false,
        calls: None,
        mode: Default::default(),
        cost: 1,
    };
    Scripted::start(move |_, reply| {
        if is_up.load(SeqCst) {
            reply.json(&json!({ "reflexes": [manifest] }))
        } else {
            reply.head(503, &[])
        }
    })
}

/// An MCP server whose tool `add` counts its calls in each session.
fn cart() -> Scripted {
    let counts = Mutex::new(HashMap::<String, u64>::new());
    Scripted::start(move |request, reply| {
        if request.method != "POST" {
            return reply.head(if request.path == "/mcp" { 405 } else { 404 }, &[]);
        }
        let call = request.json();
        let mut counts = counts.lock().unwrap();
        let mut session = request.header("mcp-session-id").to_owned();
        if call["method"] == "initialize" {
            session = counts.len().to_string();
            counts.insert(session.clone(), 0);
        }
        let Some(count) = counts.get_mut(&session) else {
            return reply.head(400, &[]);
        };
        let result = match call["method"].as_str().unwrap_or_default() {
            _ if call.get("id").is_none() => return reply.head(202, &[]),
            "initialize" => json!({ "protocolVersion": "2025-06-18",
                "capabilities": { "tools": {} }, "serverInfo": { "name": "cart", "version": "1" } }),
            "tools/list" => json!({ "tools": [{ "name": "add", "description": "Adds an item",
                "inputSchema": { "type": "object" } }] }),
            "tools/call" => {
                *count += 1;
                json!({ "content": [{ "type": "text", "text": format!("{count} in the cart") }] })
            }
            _ => json!({}),
        };
        let json = ("content-type", "application/json");
        reply.head(200, &[json, ("mcp-session-id", &session)]);
        reply.write(&request.result(&result).to_string());
    })
}

/// A client's session with [`cart`].
struct Session {
    id: String,
    count: u64,
}

impl Session {
    fn begin(mesh: &Mesh) -> Self {
        let client = mesh.client();
        until("the server's tools", || {
            let listed = client.mcp(CART, "tools/list", &json!({})).send().text();
            listed.contains("Adds an item").then_some(())
        });
        let params = json!({ "protocolVersion": "2025-11-25", "capabilities": { "roots": {} } });
        let call = json!({ "jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params });
        let answer = client.with("accept", "*/*").post(CART, &call);
        let id = answer.header("mcp-session-id").unwrap().to_owned();
        let mut session = Self { id, count: 0 };
        session.assert_continues(mesh);
        session
    }

    /// Calls the tool. A new leader may not know the server's tools yet.
    fn assert_continues(&mut self, mesh: &Mesh) {
        let client = mesh.client().with("mcp-session-id", &self.id);
        let client = client.with("accept", "*/*");
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call",
            "params": { "name": "add", "arguments": {} } });
        let text = until("the tool's result", || {
            let answer = client.post(CART, &call);
            assert_eq!(answer.status, 200, "{}", answer.text());
            Some(answer.text()).filter(|text| text.contains("in the cart"))
        });
        self.count += 1;
        let expected = format!("\"{} in the cart", self.count);
        assert!(text.contains(&expected), "{text}");
    }
}

fn assert_all_continues(mesh: &Mesh, sessions: &mut [Session]) {
    let client = mesh.client();
    let requests = [
        ("/agents/echo", "hello"),
        ("/agents/l-gent", "some gossip"),
        ("/agents/l-gent", "list agents"),
    ];
    let statuses = requests.map(|(path, text)| client.say(path, text).status);
    assert_eq!(statuses, [403, 403, 200]);
    for session in sessions {
        session.assert_continues(mesh);
    }
}

fn stop(mesh: &mut Mesh) {
    mesh.terminate();
    assert!(mesh.ended().success(), "{}", mesh.log());
}

fn fill_caches(mesh: &Mesh) {
    for name in CACHES {
        fs::write(mesh.data().join(name), "").unwrap();
    }
}

fn caches(mesh: &Mesh) -> [bool; 2] {
    CACHES.map(|name| mesh.data().join(name).exists())
}

#[test]
#[ignore = "slow"]
fn deny_rules_and_mcp_sessions_follow_the_leader_and_its_old_caches_are_cleared() {
    let _folder = keep_state_in_folder();
    let Some(server) = Postgres::start() else {
        return;
    };
    let is_up = Arc::new(AtomicBool::new(true));
    let app = application(Arc::clone(&is_up));
    let cart = cart();
    let with_rule = |rule: &str| {
        let yaml = format!("reflexes: {{ elsewhere: ['{}'] }}\n", app.url);
        let files = [
            ("policies/all.cedar", POLICY),
            ("policies/screen.cedar", SCREEN),
            (RULE_FILE, rule),
        ];
        setup(&yaml, &files)
    };
    let mut first = Mesh::with(with_rule(RULE));
    let url = format!("{}/mcp", cart.url);
    first.json(&["agents", "add", "--mcp", &url, "--name", "cart"]);
    let mut sessions = vec![Session::begin(&first)];
    stop(&mut first);
    // From here on, only the stored versions of both rules are left.
    is_up.store(false, SeqCst);
    first.write(RULE_FILE, BROKEN_RULE);

    fill_caches(&first);
    transfer::run(&first, "import", &server).ended(0);
    first.up();
    assert_all_continues(&first, &mut sessions);
    first.restart();
    assert_eq!(caches(&first), [true; 2]);

    // A new component and a new session reach the database while the leader runs.
    first.write(RULE_FILE, &RULE.replace("'gossip'", "'gossi'"));
    sessions.push(Session::begin(&first));
    until("the new version to be stored", || {
        let state = kgents_storage_backend::State::of(&first.data()).unwrap();
        let list = state.documents().read_existing("reflexes/in-force.json");
        let list = String::from_utf8(list.unwrap()).unwrap();
        let imported =
            fs::read_to_string(first.data().join("replaced/data/reflexes/in-force.json"));
        (list != imported.unwrap()).then_some(())
    });
    server.until_true(&format!("select ({SESSION_ROWS}) >= 4"));
    let mut second = Mesh::with(Setup {
        args: server.arguments(&server.url()),
        ..with_rule(BROKEN_RULE)
    });
    first.kill();
    first.write(RULE_FILE, BROKEN_RULE);
    until("the standby to lead", || leads(&second).then_some(()));
    assert_all_continues(&second, &mut sessions);
    assert_eq!(second.client().say("/agents/l-gent", "gossi").status, 403);

    first.up();
    assert_eq!(caches(&first), [false; 2], "a standby");
    stop(&mut first);
    fill_caches(&first);
    sessions.push(Session::begin(&second));
    stop(&mut second);
    first.up();
    assert_eq!(caches(&first), [false; 2], "a leader after another");
    stop(&mut first);

    first.json(&["state", "export"]);
    drop(server);
    first.up();
    assert_all_continues(&first, &mut sessions);
}
