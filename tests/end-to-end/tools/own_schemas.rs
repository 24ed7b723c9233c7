//! The input schemas that the mesh writes. A model API refuses a whole request for one bad schema.

use kgents_tests::{Agent, Mesh};
use serde_json::{Value, json};

#[rustfmt::skip]
const KEYWORDS: [&str; 9] = [
    "type", "description", "properties", "required", "additionalProperties", "items", "anyOf",
    "minimum", "maximum",
];

fn check(schema: &Value, place: &str) {
    for keyword in schema.as_object().expect(place).keys() {
        assert!(KEYWORDS.contains(&keyword.as_str()), "{place}: {keyword}");
    }
    match schema["type"].as_str() {
        Some("array") => check(&schema["items"], &format!("{place}/items")),
        Some("object") => {
            for (name, property) in schema["properties"].as_object().expect(place) {
                check(property, &format!("{place}/{name}"));
            }
        }
        Some(kind) => assert_ne!(kind, "null", "{place}"),
        None => {
            for alternative in schema["anyOf"].as_array().expect(place) {
                check(alternative, place);
            }
        }
    }
}

#[test]
fn the_meshs_own_input_schemas_have_only_what_strict_clients_accept() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let mut names = Vec::new();
    for path in ["/mcp", "/mcp?tools=search"] {
        let listed = mesh.client().mcp(path, "tools/list", &json!({})).send();
        for tool in listed.json()["result"]["tools"].as_array().unwrap() {
            let name = tool["name"].as_str().unwrap();
            assert_eq!(tool["inputSchema"]["type"], "object", "{name}");
            check(&tool["inputSchema"], name);
            names.push(name.to_owned());
        }
    }
    let count = |prefix| names.iter().filter(|name| name.starts_with(prefix)).count();
    assert!(count("kgents_") == 9 && count("parrot__") > 0, "{names:?}");
}
