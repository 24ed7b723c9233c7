//! The mesh's AI Catalog, and `agents add` with a catalog.

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Agent, Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use crate::governance::{assert_has, setup};

const PATH: &str = "/.well-known/ai-catalog.json";
const AGENT: &str = "application/a2a-agent-card+json";
const SERVER: &str = "application/mcp-server-card+json";
const POLICIES: &str = r#"
@id("all") permit (principal, action in Action::"use", resource);
@id("hidden") forbid (principal == User::"ada", action, resource == Agent::"vault");
"#;

/// An MCP server with one tool, whose server card is at `/card`.
fn serve_mcp(request: &Received, reply: &mut Reply) {
    let body = request.json();
    let result = match body["method"].as_str().unwrap_or_default() {
        _ if request.path == "/card" => {
            return reply
                .json(&json!({ "remotes": [{ "type": "streamable-http", "url": "/mcp" }] }));
        }
        _ if request.method != "POST" => return reply.head(405, &[]),
        "server/discover" => {
            json!({ "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} } })
        }
        "tools/list" => {
            json!({ "tools": [{ "name": "lookup", "inputSchema": { "type": "object" } }] })
        }
        _ => json!({ "content": [{ "type": "text", "text": "found it" }] }),
    };
    reply.json(&request.result(&result));
}

/// A mesh with the agent `parrot`, and the servers `library` and `vault`.
fn publisher() -> (Mesh, Agent, Scripted) {
    let mesh = Mesh::with(setup("", &[("policies/catalog.cedar", POLICIES)]));
    let agent = Agent::start();
    mesh.add(&agent);
    let server = Scripted::start(serve_mcp);
    for name in ["library", "vault"] {
        let url = format!("{}/mcp", server.url);
        mesh.cli(&["agents", "add", "--mcp", &url, "--name", name])
            .ended(0);
    }
    (mesh, agent, server)
}

fn texts(list: &Value, field: &str) -> Vec<String> {
    let items = list.as_array().unwrap().iter();
    Vec::from_iter(items.map(|item| item[field].as_str().unwrap().to_owned()))
}

/// Checks the catalog of one caller, and returns the names in it.
fn listed(client: &Client, base: &str) -> Vec<String> {
    let answer = client.get(PATH);
    let content_type = answer.header("content-type");
    assert_eq!(content_type, Some("application/ai-catalog+json"));
    assert_eq!(answer.header("cache-control"), Some("private, no-store"));
    let entries = &answer.json()["entries"];
    let names = texts(entries, "displayName");
    let agents = &client.get("/v1/agents").json()["agents"];
    assert_eq!(names, texts(agents, "name"));
    for (name, entry) in names.iter().zip(entries.as_array().unwrap()) {
        let (kind, url, path) = match name.as_str() {
            "library" | "vault" => (SERVER, &entry["data"]["remotes"][0]["url"], "mcp"),
            _ => (AGENT, &entry["url"], ".well-known/agent-card.json"),
        };
        assert_eq!(entry["type"], kind);
        assert_eq!(*url, format!("{base}/agents/{name}/{path}"));
    }
    names
}

fn token_file(mesh: &Mesh, token: &str) -> String {
    let file = mesh.scratch().join("token");
    std::fs::write(&file, token).unwrap();
    file.display().to_string()
}

#[test]
fn the_catalog_has_what_its_caller_may_list_and_only_the_meshs_urls() {
    let (mesh, _agent, _server) = publisher();
    let vault = "vault".to_owned();
    assert!(listed(&mesh.client(), mesh.url()).contains(&vault));
    assert!(!listed(&mesh.client_of("ada"), mesh.url()).contains(&vault));
    assert_eq!(mesh.anonymous_client().get(PATH).status, 401);
    let planner = Sidecar::join(&mesh, "planner", None);
    assert!(listed(&planner.client(), planner.url()).contains(&vault));
}

#[test]
fn one_mesh_adds_and_calls_the_agents_in_the_catalog_of_another() {
    let (publisher, _agent, _server) = publisher();
    let mesh = Mesh::start();
    let url = format!("{}{PATH}", publisher.url());
    let refused = mesh.cli(&["agents", "add", &url]).ended(1);
    assert_has(refused.stderr, "--bearer-file");

    let token = token_file(&mesh, &publisher.token(&["--user", "ada"]));
    let report = mesh.json(&["agents", "add", &url, "--bearer-file", &token]);
    assert_eq!(texts(&report["added"], "name"), ["library", "parrot"]);
    assert_has(mesh.client().say("/agents/parrot", "hello").text(), "hello");
    until("the other mesh's tool", || {
        let params = json!({ "name": "library__lookup" });
        let result = mesh.client().mcp("/mcp", "tools/call", &params).send();
        result.text().contains("found it").then_some(())
    });
}

#[test]
fn a_catalog_starts_no_program_replaces_no_agent_and_gets_no_credential_sent_elsewhere() {
    let mesh = Mesh::with(setup("", &[]));
    let parrot = Agent::start();
    mesh.add(&parrot);
    let agent = Agent::named("stranger");
    let server = Scripted::start(serve_mcp);
    let marker = mesh.scratch().join("started");
    let program = json!({ "command": "touch", "args": [marker] });
    let nested = json!({ "entries": [
        { "identifier": "inline", "displayName": "inline", "type": AGENT, "data": agent.card() },
        { "identifier": "cycle", "type": "application/ai-catalog+json", "url": PATH },
    ] });
    let catalog = json!({ "specVersion": "1.0", "entries": [
        { "identifier": "urn:air:acme.example:quotes", "type": AGENT, "url": agent.card_url() },
        { "identifier": "books", "type": SERVER, "url": format!("{}/card", server.url) },
        { "identifier": "more", "type": "application/ai-catalog+json", "data": nested },
        { "identifier": "parrot", "type": AGENT, "url": agent.card_url() },
        { "identifier": "package", "type": SERVER, "data": { "packages": [program] } },
        { "identifier": "resource", "type": AGENT, "data": { "spec": { "program": program } } },
        { "identifier": "redirected", "type": AGENT, "url": "/redirected.json" },
        { "identifier": "slides", "type": "application/agent-skills+zip", "url": "/slides.zip" },
    ] });
    let card = agent.card();
    let host = Scripted::start(move |request, reply| match request.path.as_str() {
        PATH => reply.json(&catalog),
        "/redirected.json" => reply.json(&card),
        _ => reply.head(404, &[]),
    });

    let token = token_file(&mesh, "for-the-catalog");
    let add = ["agents", "add", &host.url, "--bearer-file", &token];
    let output = mesh.cli(&[&add[..], &["--output", "json"]].concat());
    let output = output.ended(1);
    let report = output.json();
    let added = texts(&report["added"], "name");
    assert_eq!(added, ["quotes", "books", "inline"]);
    let failed = texts(&report["failed"], "name");
    assert_eq!(failed, ["parrot", "package", "resource", "redirected"]);
    assert_has(&output.stderr, "`slides`: skipped");
    assert!(!marker.exists());

    for name in ["quotes", "inline", "parrot"] {
        let answer = mesh.client().say(&format!("/agents/{name}"), name);
        assert_eq!(answer.status, 200);
    }
    assert_has(parrot.last_seen().text(), r#""text":"parrot""#);
    let elsewhere = format!("{:?} {:?}", agent.seen(), server.received());
    assert!(!elsewhere.contains("for-the-catalog"), "{elsewhere}");
    let at_home = format!("{:?}", host.received());
    assert_has(at_home, "Bearer for-the-catalog");
}

#[test]
fn a_catalog_in_a_file_is_added_but_takes_no_credentials() {
    let mesh = Mesh::with(setup("", &[]));
    let agent = Agent::start();
    let entry = json!({ "displayName": "Quote Desk", "type": AGENT, "url": agent.card_url() });
    let file = mesh.scratch().join("partners.json");
    std::fs::write(&file, json!({ "entries": [entry] }).to_string()).unwrap();
    let file = file.display().to_string();
    let token = token_file(&mesh, "unused");
    mesh.cli(&["agents", "add", &file, "--bearer-file", &token])
        .ended(2);
    let report = mesh.json(&["agents", "add", &file]);
    assert_eq!(texts(&report["added"], "name"), ["quote-desk"]);
}
