//! The names of tools at `/mcp`.

use kgents_tests::Mesh;
use serde_json::{Value, json};

use super::server::Server;
use super::{call, until_listed};
use crate::governance::setup;

#[test]
fn a_long_name_leaves_room_for_a_prefix_and_both_names_obey_policies() {
    const TOOL: &str = "get_multi_region_access_point_policy_status";
    let server = Server::start();
    server.rename("lookup", TOOL);
    // Tool names keep only the part that the last two have in common.
    let names = [
        "aws-storage-control".to_owned(),
        "a".repeat(41),
        "a".repeat(50),
    ];
    let servers = names
        .each_ref()
        .map(|name| (name, json!({ "url": server.url() })));
    let yaml = format!("mcp: {}", Value::from_iter(servers));
    let policies = format!(
        r#"@id("all") permit (principal, action in [Action::"use"], resource);
        @id("no-secrets") forbid (principal, action == Action::"invoke", resource)
        when {{ context has tool && context.tool == "{TOOL}" && context.args.query == "secret" }};"#
    );
    let mut setup = setup(&yaml, &[]);
    setup.files.push(("policies/names.cedar".into(), policies));
    let mesh = Mesh::with(setup);
    let ada = mesh.client_of("ada");
    for name in &names {
        until_listed(&ada, &format!("/agents/{name}/mcp"), TOOL);
    }
    let mut tools = kgents_tests::until("the tool of each server", || {
        let list = ada.mcp("/mcp", "tools/list", &json!({})).send().json();
        let all = list["result"]["tools"].as_array()?.iter();
        let long = all.filter(|tool| tool["description"] == super::server::LOOKUP);
        let long = long.map(|tool| tool["name"].as_str().unwrap().to_owned());
        Some(Vec::from_iter(long)).filter(|long| long.len() == names.len())
    });
    assert!(tools.iter().all(|name| name.len() <= 51), "{tools:?}");
    let query = json!({ "query": format!("aws-storage-control__{TOOL}"), "limit": 1 });
    let found = call(&ada, "/mcp?tools=search", "kgents_find_tools", &query)
        .send()
        .json();
    let found = &found["result"]["structuredContent"]["tools"][0];
    assert_eq!(found["confidence"], 1.0, "{found}");
    tools.push(format!("aws-storage-control__{TOOL}"));
    for (count, tool) in tools.iter().enumerate() {
        for query in ["secret", "public"] {
            call(&ada, "/mcp", tool, &json!({ "query": query })).send();
        }
        let calls = server.requests("tools/call");
        assert_eq!(calls.len(), count + 1, "{tool}");
        assert_eq!(calls[count]["name"], TOOL);
    }
}
