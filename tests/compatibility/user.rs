//! Checks a stored user's grants, connection and capped task, and the rule on her calls.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kgents_tests::relay::outcome;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Answer, Client, Mesh};
use serde_json::{Value, json};

use super::expected::{Connection, User};
use super::stored::bind;
use super::unpack::Source;
use crate::governance::assert_has;
use crate::login::hosted::form;

/// The stored access token has expired, so the mesh must get this one from the issuer.
const ACCESS_TOKEN: &str = "refreshed-access-token";
const RESULT: &str = "done with her account";

/// Starts the issuer, the MCP server and the task's agent at their stored addresses.
pub fn peers(user: &User) -> [Scripted; 3] {
    let connection = &user.connection;
    [
        Scripted::on(bind(connection.issuer_address), issuer(connection)),
        Scripted::on(bind(connection.address), server(connection)),
        Scripted::on(bind(user.task.address), agent),
    ]
}

/// Accepts only the stored refresh token, from the stored client.
fn issuer(connection: &Connection) -> impl Fn(&Received, &mut Reply) + use<> {
    let client = format!("Basic {}", BASE64_STANDARD.encode(&connection.client));
    let refresh_token = connection.refresh_token.clone();
    move |request, reply| {
        if request.header("authorization") != client
            || form(&request.body).get("refresh_token") != Some(&refresh_token)
        {
            return reply.head(400, &[]);
        }
        reply.json(&json!({"access_token": ACCESS_TOKEN, "token_type": "Bearer"}));
    }
}

/// Offers exactly the stored tools, since a change would add an audit event.
fn server(connection: &Connection) -> impl Fn(&Received, &mut Reply) + use<> {
    let tool = |name| json!({"name": name, "description": name, "inputSchema": {"type": "object"}});
    let tools: Vec<Value> = connection.tools.iter().map(tool).collect();
    move |request, reply| {
        if request.header("authorization").strip_prefix("Bearer ") != Some(ACCESS_TOKEN) {
            return reply.head(401, &[]);
        }
        let body = request.json();
        let result = match body["method"].as_str().unwrap_or_default() {
            "server/discover" => {
                json!({"supportedVersions": ["2026-07-28"], "capabilities": {"tools": {}}})
            }
            "tools/list" => json!({"tools": tools}),
            "tools/call" => json!({"content": [{"type": "text", "text": RESULT}]}),
            _ => return reply.head(405, &[]),
        };
        reply.json(&request.result(&result));
    }
}

/// Echoes messages. Its tasks stay open, since the end of a task also ends its cap.
fn agent(request: &Received, reply: &mut Reply) {
    let body = request.json();
    let params = &body["params"];
    let result = if body["method"] == "SendMessage" {
        let parts = &params["message"]["parts"];
        json!({"message": {"messageId": "m", "role": "ROLE_AGENT", "parts": parts}})
    } else {
        let status = json!({"state": "TASK_STATE_WORKING"});
        json!({"id": params["id"], "contextId": "kept-conversation", "status": status})
    };
    reply.json(&request.result(&result));
}

/// Checks all but the cap. Each message is a new request, so the cap stays as it is.
pub fn check(mesh: &Mesh, user: &User, source: Source) {
    let (client, stranger) = (mesh.client_of(&user.name), mesh.client_of("stranger"));
    for (agent, grant) in &user.grants {
        let path = format!("/agents/{agent}");
        let allowed = client.say(&path, "hello");
        assert!(allowed.json()["result"].is_object(), "{}", allowed.text());
        let event = mesh.event(allowed.header("kgents-event").unwrap());
        assert_eq!(event["spec"]["decision"]["policy"], *grant, "{event}");
        let refused = stranger.say(&path, "hello").json();
        assert!(refused["error"].is_object(), "{refused}");
    }
    check_connection(&client, &user.connection, source);
    let path = format!("/agents/{}", user.task.agent);
    let answer = client.say(&path, &user.redaction.text);
    assert_eq!(answer.words(), user.redaction.redacted);
}

/// A backup has no connections, so its users must connect again.
fn check_connection(client: &Client, stored: &Connection, source: Source) {
    let is_kept = !matches!(source, Source::Backup(_));
    let listed = client.get("/v1/connections").json();
    let connection = &listed["connections"][0];
    assert_eq!(connection["server"], stored.server, "{listed}");
    let connected_ms = connection["connected_ms"].as_u64();
    assert_eq!(connected_ms, is_kept.then_some(stored.connected_ms));
    let path = format!("/agents/{}/mcp", stored.server);
    let params = json!({"name": stored.tools[0], "arguments": {}});
    let answer = client.mcp(&path, "tools/call", &params).send().text();
    assert_eq!(answer.contains(RESULT), is_kept, "{answer}");
}

/// Uses up the task's cap, which must have exactly the stored tokens and calls left.
pub fn exhaust_cap(mesh: &mut Mesh, user: &User) {
    let task = &user.task;
    let file = format!("agents/{}.json", task.agent);
    let stored_card = fs::read_to_string(mesh.dir().join(&file)).unwrap();
    // Only a refusal names the tokens that are left. A call that reserves too many spends nothing.
    let mut card: Value = serde_json::from_str(&stored_card).unwrap();
    let tokens = (task.tokens_left + 1).to_string();
    card["metadata"]["labels"] = json!({"kgents.io/reserve-tokens": tokens});
    restart_with(mesh, &file, &card.to_string());
    let refusal = continue_task(&mesh.client_of(&user.name), user).refusal();
    assert_has(
        refusal.message,
        &format!(" {} tokens left", task.tokens_left),
    );

    restart_with(mesh, &file, &stored_card);
    let client = mesh.client_of(&user.name);
    for _ in 0..task.calls_left {
        assert_eq!(outcome(&continue_task(&client, user)), "go on");
    }
    assert_eq!(outcome(&continue_task(&client, user)), "BUDGET_EXHAUSTED");
}

fn restart_with(mesh: &mut Mesh, file: &str, text: &str) {
    mesh.stop();
    mesh.write(file, text);
    mesh.up();
}

fn continue_task(client: &Client, user: &User) -> Answer {
    let mut params = kgents_tests::http::message("go on");
    params["message"]["taskId"] = json!(user.task.id);
    let path = format!("/agents/{}", user.task.agent);
    client.rpc(&path, "SendMessage", &params)
}
