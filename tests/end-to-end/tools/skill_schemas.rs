//! The input schemas of an agent's skills, on its card and in its tools.

use kgents_tests::relay::Relay;
use kgents_tests::{Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use crate::governance::setup;

fn tool_schema(client: &Client, name: &str) -> Value {
    until(name, || {
        let list = client.mcp("/mcp", "tools/list", &json!({})).send().json();
        let mut tools = list["result"]["tools"].as_array()?.iter();
        Some(tools.find(|tool| tool["name"] == name)?["inputSchema"].clone())
    })
}

#[test]
fn a_capabilitys_input_schema_is_on_the_card_and_in_the_tool() {
    let agent = Relay::start("bank");
    let pay = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "type": "object", "required": ["to"],
        "properties": {"to": {"$ref": "#/$defs/Account"}, "from": {"$ref": "#/properties/to"}},
        "$defs": {"Account": {"type": "string"}},
    });
    let invalid = json!({"properties": {"n": {"type": "int"}}});
    let spec = json!({
        "description": "Pays", "interfaces": [{"url": format!("{}/rpc", agent.url())}],
        "skills": [{"id": "pay", "examples": ["pay the rent"]}],
        "capabilities": [
            {"name": "pay", "input_schema": pay},
            {"name": "count", "input_schema": invalid},
            {"name": "chat"},
        ],
    });
    let card = json!({"apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "bank"}, "spec": spec});
    let policy = r#"permit (principal is Agent, action in Action::"use", resource);"#;
    let card = card.to_string();
    let files = [("agents/bank.json", &*card), ("policies/a.cedar", policy)];
    let mesh = Mesh::with(setup("", &files));
    let sidecar = Sidecar::join(&mesh, "caller", None);

    for client in [mesh.client(), sidecar.client()] {
        let schema = tool_schema(&client, "bank__pay");
        let data = json!({
            "type": "object", "required": ["to"],
            "properties": {"to": {"$ref": "#/$defs/Account"}, "from": {"$ref": "#/properties/data/properties/to"}},
        });
        assert_eq!(schema["properties"]["data"], data);
        assert_eq!(schema["$defs"], pay["$defs"]);
        let plain = tool_schema(&client, "bank__chat");
        assert_eq!(tool_schema(&client, "bank__count"), plain);

        let served = client
            .get("/agents/bank/.well-known/agent-card.json")
            .json();
        let mut extensions = served["capabilities"]["extensions"]
            .as_array()
            .unwrap()
            .iter();
        let extension =
            extensions.find(|it| it["uri"] == "https://kgents.dev/ext/input-schemas/v1");
        assert_eq!(
            extension.unwrap()["params"],
            json!({"pay": pay, "count": invalid})
        );
    }
    assert!(mesh.log().contains("without its input schema"));

    let call =
        json!({"name": "bank__pay", "arguments": {"message": "rent", "data": {"to": "landlord"}}});
    mesh.client().mcp("/mcp", "tools/call", &call).send();
    let message = agent.messages()[0].json()["params"]["message"].clone();
    assert_eq!(message["parts"][1]["data"], json!({"to": "landlord"}));
}
