//! A server's questions in the sessions of two users.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use kgents_tests::relay::Relay;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, until};
use serde_json::{Value, json};

use super::{CART, Session, add_server, request, setup};

/// A server whose tool asks on the session's `GET` stream, as the TypeScript SDK's `elicitInput`
/// does, and returns the answer.
pub fn asking_server() -> Scripted {
    let next = AtomicU32::new(0);
    // By session: null once its tool has been called, and then the client's answer.
    let answers = Arc::new(Mutex::new(HashMap::<String, Value>::new()));
    Scripted::start(move |request, reply| {
        let body = request.json();
        let mut session = request.header("mcp-session-id").to_owned();
        let answer = |session: &str| answers.lock().unwrap().get(session).cloned();
        let result = match (request.method.as_str(), body["method"].as_str()) {
            ("GET", _) if !session.is_empty() => {
                reply.head(200, &[("content-type", "text/event-stream")]);
                until("a tool call", || answer(&session));
                let params = json!({"message": "Who?", "requestedSchema": {"type": "object"}});
                let question = json!({"jsonrpc": "2.0", "id": 7, "method": "elicitation/create", "params": params});
                reply.write(&format!("data: {question}\n\n"));
                return reply.wait_for_close();
            }
            (_, Some("initialize")) => {
                session = next.fetch_add(1, Ordering::Relaxed).to_string();
                json!({"protocolVersion": "2025-06-18", "capabilities": {"tools": {}}, "serverInfo": {"name": "cart", "version": "1"}})
            }
            _ if session.is_empty() => return reply.head(400, &[]),
            (_, Some("tools/list")) => {
                json!({"tools": [{"name": "add", "inputSchema": {"type": "object"}}]})
            }
            (_, Some("tools/call")) => {
                answers.lock().unwrap().insert(session.clone(), Value::Null);
                let name = until("the answer", || answer(&session).filter(Value::is_string));
                json!({"content": [{"type": "text", "text": name}]})
            }
            (_, Some(_)) if body.get("id").is_some() => json!({}),
            _ => {
                if let Some(name) = body.pointer("/result/content/name") {
                    answers.lock().unwrap().insert(session, name.clone());
                }
                return reply.head(202, &[]);
            }
        };
        let json = ("content-type", "application/json");
        reply.head(200, &[json, ("mcp-session-id", &session)]);
        reply.write(&request.result(&result).to_string());
    })
}

#[test]
#[ignore = "slow"]
fn an_answer_resumes_its_own_users_call_whatever_chain_it_is_sent_with() {
    let mesh = Mesh::with(setup("", ""));
    let server = asking_server();
    add_server(&mesh, "cart", &format!("{}/mcp", server.url));
    let planner = Relay::join(&mesh, "planner");
    let session = Session::open(&planner.client(""), CART, "cart");
    let users = ["ada", "bob"].map(|user| {
        let client = planner.client(&request(&mesh.client_of(user), "planner", &planner));
        let params = json!({"name": "add", "arguments": {}});
        let call = json!({"jsonrpc": "2.0", "id": user, "method": "tools/call", "params": params});
        let client = session.client(&client);
        let mut events = client.request("POST", CART).json(&call).open();
        let question = events.event().unwrap();
        assert_eq!(question["method"], "elicitation/create");
        (user, client, events, question["id"].clone())
    });
    let bob = users[1].1.clone();
    for (user, _, mut events, id) in users {
        let result = json!({"action": "accept", "content": {"name": user}});
        let answer = json!({"jsonrpc": "2.0", "id": id, "result": result});
        assert_eq!(bob.post(CART, &answer).status, 202);
        let end = events.event().unwrap();
        assert_eq!(end["result"]["content"][0]["text"], user, "{end}");
    }
}
