//! Single sign-on, and each user's own login at MCP servers.

mod accounts;
mod adding;
mod addresses;
mod clients;
mod connections;
mod deployments;
pub mod hosted;
mod hosted_servers;
mod names;
mod providers;
mod removal;
mod server_failures;
mod sign_on;
mod third_party;
mod vendors;

use std::thread;

use kgents_tests::{Answer, Client, Mesh, until};
use serde_json::{Value, json};

use crate::delegation::setup;
use crate::governance::assert_has;
use hosted::Hosted;

const TICKETS: &str = "/agents/tickets/mcp";
const CONNECTION: &str = "/v1/connections/tickets";
const LINK: &str = "/ui/#/connect/tickets?link=";

/// Adds the server at `url` as `tickets`.
fn add(mesh: &Mesh, url: &str, flags: &[&str]) {
    let added = mesh.json(&[&["agents", "add", "--mcp", url, "--name", "tickets"], flags].concat());
    assert_eq!(added["needs_login"], true);
}

fn begin(user: &Client) -> String {
    let page = user.post(&format!("{CONNECTION}/begin"), &json!({})).json();
    page["url"]
        .as_str()
        .unwrap_or_else(|| panic!("{page}"))
        .to_owned()
}

fn complete(user: &Client, redirect: &Value) -> Answer {
    user.post(&format!("{CONNECTION}/complete"), redirect)
}

/// Connects a user of the mesh to her `account` at the server.
pub fn connect(user: &Client, hosted: &Hosted, account: &str) {
    let answer = complete(user, &hosted.log_in(&begin(user), account));
    assert_eq!(answer.status, 200, "{}", answer.text());
}

pub fn is_connected(user: &Client) -> bool {
    user.get("/v1/connections").json()["connections"][0]["connected_ms"].is_u64()
}

/// Calls a tool of `tickets`. Returns its text, or else the whole response.
fn call(user: &Client, tool: &str) -> String {
    call_at(user, TICKETS, tool)
}

fn call_at(user: &Client, path: &str, tool: &str) -> String {
    let params = json!({"name": tool, "arguments": {}});
    let response = user.mcp(path, "tools/call", &params).send().text();
    let mut messages = response
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line.trim_start_matches("data:")).ok());
    let text =
        messages.find_map(|it| Some(it["result"]["content"][0]["text"].as_str()?.to_owned()));
    text.unwrap_or(response)
}

/// Makes six calls at once with each client. The server must see its account in all.
fn assert_accounts(users: &[(&Client, &str)]) {
    thread::scope(|scope| {
        for (user, account) in users.repeat(6) {
            scope.spawn(move || assert_eq!(call(user, "whoami"), account));
        }
    });
}

fn list(user: &Client, path: &str, kind: &str) -> String {
    user.mcp(path, &format!("{kind}/list"), &json!({}))
        .send()
        .text()
}

fn until_listed(user: &Client, tool: &str) {
    until(tool, || {
        list(user, "/mcp", "tools").contains(tool).then_some(())
    });
}

#[track_caller]
fn link_in(text: &str) -> String {
    let link = text.split_whitespace().find(|word| word.contains(LINK));
    link.unwrap_or_else(|| panic!("no link in: {text}"))
        .to_owned()
}
