//! Servers and agents with hundreds of tools or skills.

use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::{Value, json};

use super::{Agents, FLIGHTS, HOTELS, route};

const PERMIT: (&str, &str) = ("renew_parking_permit", "Renews a resident's parking permit");
const POTHOLE: (&str, &str) = ("report_pothole", "Reports a pothole in a street");

/// Lists `count` tools in pages of 100. The tool at `index` is [`PERMIT`].
fn server(count: usize, index: usize) -> Scripted {
    Scripted::start(move |request, reply| {
        let tool = |number: usize| {
            if number == index {
                json!({
                    "name": PERMIT.0, "description": PERMIT.1, "inputSchema": { "type": "object" },
                    "annotations": { "readOnlyHint": true },
                })
            } else {
                json!({ "name": format!("table_{number}"), "inputSchema": { "type": "object" } })
            }
        };
        let asked = request.json();
        let result = match asked["method"].as_str() {
            Some("server/discover") => {
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} } })
            }
            Some("tools/call") => {
                json!({ "content": [{ "type": "text", "text": asked["params"]["name"] }] })
            }
            _ => {
                let cursor = asked["params"]["cursor"].as_str();
                let first = cursor.map_or(0, |cursor| cursor.parse().unwrap());
                let end = count.min(first + 100);
                let next = (end < count).then(|| end.to_string());
                json!({ "tools": (first..end).map(tool).collect::<Vec<_>>(), "nextCursor": next })
            }
        };
        reply.json(&request.result(&result));
    })
}

fn until_routed(client: &Client, text: &str, agent: &str) {
    until(text, || {
        (route(client, text)["agent"] == agent).then_some(())
    });
}

fn count_tools(client: &Client, prefix: &str) -> usize {
    let listed = client.mcp("/mcp", "tools/list", &json!({})).send().json();
    let tools = listed["result"]["tools"].as_array().unwrap().iter();
    tools
        .filter(|tool| tool["name"].as_str().unwrap().starts_with(prefix))
        .count()
}

#[test]
#[ignore = "slow"]
fn the_last_of_many_tools_or_skills_is_listed_routed_to_and_callable() {
    let agents = Agents::start();
    let server = server(1_000, 999);
    let mut card: Value = serde_json::from_str(&agents.card("roads", FLIGHTS)).unwrap();
    let form = |number| json!({ "id": format!("form_{number}"), "description": "Prints a form" });
    let last = json!({ "id": POTHOLE.0, "description": POTHOLE.1 });
    card["skills"] = (0..299).map(form).chain([last]).collect();
    card["description"] = "The office for roads.".into();
    let mut setup = agents.with(Setup::default(), &[HOTELS]);
    let file = ("agents/roads.json".to_owned(), card.to_string());
    setup.files.push(file);
    let mut mesh = Mesh::with(setup);
    mesh.json(&["agents", "add", "--mcp", &server.url, "--name", "city"]);

    let client = mesh.client();
    until_routed(&client, "renew my parking permit", "city");
    until_routed(&client, "report a pothole in my street", "roads");
    // The card is registered before the mesh has cached the server's list.
    let listed = until("the tools", || {
        Some(count_tools(&client, "city__")).filter(|count| *count > 0)
    });
    assert_eq!(listed, 1_000);
    assert_eq!(count_tools(&client, "roads__"), 300);
    assert_eq!(client.say("/", "renew my parking permit").words(), PERMIT.0);
    for (path, name, expected) in [
        ("/mcp", "city__renew_parking_permit", PERMIT.0),
        ("/agents/city/mcp", PERMIT.0, PERMIT.0),
        ("/mcp", "roads__report_pothole", "Done."),
    ] {
        let params = json!({ "name": name, "arguments": { "message": "now" } });
        let called = client.mcp(path, "tools/call", &params).send().json();
        assert_eq!(called["result"]["content"][0]["text"], expected, "{called}");
    }

    drop(server);
    mesh.restart();
    let stored = mesh.client().get("/v1/agents/city").json();
    assert_eq!(stored["skills"].as_array().unwrap().len(), 1_000);
}

#[test]
#[ignore = "slow"]
fn check_names_a_list_that_is_too_long_and_the_mesh_keeps_its_classifier() {
    let agents = Agents::start();
    let server = server(4_200, 4_095);
    let mesh = Mesh::with(agents.with(Setup::default(), &[FLIGHTS, HOTELS]));
    mesh.json(&["agents", "add", "--mcp", &server.url, "--name", "city"]);
    until_routed(&mesh.client(), "renew my parking permit", "city");
    mesh.until_trained(|_| true);
    let report = mesh.cli(&["check"]).stdout;
    assert!(report.contains("only the first 4096 are read"), "{report}");
    assert!(report.contains("the model is trained"), "{report}");
}
