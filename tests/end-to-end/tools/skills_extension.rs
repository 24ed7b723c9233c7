//! Policies on the skills of MCP's Skills extension.

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::session;
use crate::governance::{assert_has, setup};

const POLICIES: &str = r#"
@id("readers") permit (principal, action in Action::"use", resource) unless { principal == User::"eve" };
@id("no-payroll") forbid (principal, action == Action::"invoke", resource)
when { context has uri && context.uri like "skill://office/payroll/*" };
@id("eve-lists") permit (principal == User::"eve", action == Action::"list", resource);
@id("one-tool") permit (principal == User::"eve", action == Action::"invoke", resource)
when { context has tool && context.tool == "lookup" };
"#;
const DOCS: &str = "/agents/docs/mcp";
const OFFICE: &str = "skill://office/SKILL.md";
/// A skill that is nested in [`OFFICE`], which therefore lists its file.
const PAYROLL: &str = "skill://office/payroll/SKILL.md";
const DAILY: &str = "skill://daily/SKILL.md";

fn skill(uri: &str) -> Value {
    let file = |uri| json!({ "uri": uri, "digest": "sha256:00", "size": 1 });
    let files = match uri {
        OFFICE => json!([file(OFFICE), file(PAYROLL)]),
        DAILY => json!("dynamic"),
        _ => json!([file(uri)]),
    };
    let name = uri.rsplit('/').nth(1);
    json!({ "uri": uri, "frontmatter": { "name": name, "description": "How" }, "resources": files })
}

fn serve(request: &Received, reply: &mut Reply) {
    let body = request.json();
    let mut result = match body["method"].as_str().unwrap_or_default() {
        _ if request.method != "POST" => return reply.head(405, &[]),
        _ if body.get("id").is_none() => return reply.head(202, &[]),
        "server/discover" => json!({ "supportedVersions": ["2026-07-28"], "capabilities": {
            "tools": {}, "resources": {},
            "extensions": { "io.modelcontextprotocol/skills": { "directoryRead": true } } } }),
        "tools/list" => {
            json!({ "tools": [{ "name": "lookup", "inputSchema": { "type": "object" } }] })
        }
        "skills/list" => json!({ "skills": ([OFFICE, PAYROLL, DAILY].map(skill)) }),
        "skills/get" => match body["params"]["uri"].as_str().unwrap() {
            "skill://wages/SKILL.md" => json!({ "skill": skill(PAYROLL) }),
            uri => json!({ "skill": skill(uri) }),
        },
        "resources/directory/read" => json!({ "resources": [
            { "uri": OFFICE, "name": "SKILL.md" },
            { "uri": "skill://office/payroll", "name": "payroll", "mimeType": "inode/directory" },
        ] }),
        _ => json!({}),
    };
    result["resultType"] = json!("complete");
    result["ttlMs"] = json!(1000);
    result["cacheScope"] = json!("public");
    reply.json(&request.result(&result));
}

fn start() -> (Mesh, Scripted) {
    let server = Scripted::start(serve);
    let yaml = format!("mcp: {{ docs: {{ url: '{}/mcp' }} }}", server.url);
    let mesh = Mesh::with(setup(&yaml, &[("policies/skills.cedar", POLICIES)]));
    until_listed(&mesh.client_of("ada"));
    (mesh, server)
}

fn until_listed(client: &Client) {
    until("the skills at /mcp", || {
        let list = client.mcp("/mcp", "skills/list", &json!({})).send();
        list.text().contains(OFFICE).then_some(())
    });
}

/// Checks one path. `prefix` precedes the server's URIs there.
fn check(prefix: &str, send: impl Fn(&str, &Value) -> String) {
    let read = |method, uri: &str| send(method, &json!({ "uri": format!("{prefix}{uri}") }));
    let list = send("skills/list", &json!({}));
    assert_has(&list, r#""dynamic""#);
    for shown in [
        list,
        read("skills/get", OFFICE),
        read("resources/directory/read", "skill://office"),
    ] {
        assert_has(&shown, &format!("\"{prefix}{OFFICE}\""));
        for hidden in ["payroll", "public"] {
            assert!(!shown.contains(hidden), "{shown}");
        }
    }
    for refused in [
        read("skills/get", PAYROLL),
        read("resources/directory/read", "skill://office/payroll"),
    ] {
        assert_has(refused, "may not read the resource");
    }
    let by_alias = read("skills/get", "skill://wages/SKILL.md");
    assert_has(by_alias, "no such skill");
}

#[test]
fn a_forbidden_uri_hides_and_refuses_a_skill_on_every_path() {
    let (mesh, server) = start();
    let ada = mesh.client_of("ada");
    let planner = Sidecar::join(&mesh, "planner", None);
    until_listed(&planner.client());
    for (path, prefix) in [(DOCS, ""), ("/mcp", "kgents+docs+")] {
        for client in [&ada, &planner.client()] {
            check(prefix, |method, params| {
                client.mcp(path, method, params).send().text()
            });
        }
        let older = session(&ada, path, "2025-06-18");
        check(prefix, |method, params| {
            let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
            older.post(path, &request).text()
        });
        let about = ada.mcp(path, "server/discover", &json!({})).send().text();
        assert_has(about, r#"skills":{"directoryRead":true}"#);
    }
    let received = server.received();
    assert!(!received.iter().any(|one| one.body.contains("payroll")));
    let trail = mesh.trail();
    let mut specs = trail.iter().map(|event| &event["spec"]);
    let refusal = specs.find(|spec| spec["action"]["resource"] == PAYROLL);
    let refusal = refusal.unwrap();
    assert_eq!(refusal["action"]["method"], "skills/get");
    assert_eq!(refusal["decision"]["policy"], "no-payroll");
}

#[test]
fn a_grant_of_one_tool_opens_no_skill() {
    let (mesh, _server) = start();
    let eve = mesh.client_of("eve");
    for (path, prefix) in [(DOCS, ""), ("/mcp", "kgents+docs+")] {
        let send = |method, params: Value| eve.mcp(path, method, &params).send().text();
        assert_has(send("tools/list", json!({})), "lookup");
        assert_has(send("skills/list", json!({})), r#""skills":[]"#);
        for method in ["skills/get", "resources/directory/read"] {
            let refusal = send(method, json!({ "uri": format!("{prefix}{OFFICE}") }));
            assert_has(refusal, "may not read the resource");
        }
    }
}
