//! Tool search on servers with long instructions, similar names and other languages.

use kgents_tests::scripted::Scripted;
use kgents_tests::{Setup, until};
use serde_json::{Value, json};

use super::{Agents, with_encoder};

const TOOLS: [(&str, &str); 10] = [
    ("send_invoice", "Sends an invoice to a customer."),
    ("get_forecast", "Returns the weather forecast."),
    ("resize_image", "Resizes an image."),
    ("list_branch", "Lists the branches."),
    ("list_branch_remote", "Lists the remote branches."),
    ("list_branch_merged", "Lists the merged branches."),
    ("edit_ticket", "Edits a ticket."),
    ("a1", "查询航班起飞时间"),
    ("a2", "预订附近的餐厅"),
    ("a3", "在庫の数を調べます"),
];

fn server() -> Scripted {
    Scripted::start(|request, reply| {
        let tool = |(name, description): (&str, &str)| {
            let properties = match name {
                "edit_ticket" => {
                    json!({ "state": { "enum": ["snoozed"] }, "sprint": { "description": "The sprint to plan it for" } })
                }
                _ => json!({}),
            };
            json!({ "name": name, "description": description, "inputSchema": { "type": "object", "properties": properties } })
        };
        let instructions =
            "Log in first, page through long results, and never guess an id. ".repeat(30);
        let result = match request.json()["method"].as_str() {
            Some("server/discover") => json!({
                "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} }, "instructions": instructions,
            }),
            _ => json!({ "tools": TOOLS.map(tool) }),
        };
        reply.json(&request.result(&result));
    })
}

#[test]
#[ignore = "slow"]
fn tools_are_found_by_meaning_by_name_and_by_their_own_words() {
    let agents = Agents::start();
    let server = server();
    let Some(mesh) = with_encoder(agents.with(Setup::default(), &[])) else {
        return;
    };
    mesh.json(&["agents", "add", "--mcp", &server.url, "--name", "kit"]);
    let client = mesh.client();
    let find = |query: &str| -> Vec<String> {
        let params = json!({ "name": "kgents_find_tools", "arguments": { "query": query } });
        let found = client
            .mcp("/mcp?tools=search", "tools/call", &params)
            .send()
            .json();
        let tools = found["result"]["structuredContent"]["tools"]
            .as_array()
            .unwrap()
            .iter();
        tools
            .map(|tool: &Value| tool["name"].as_str().unwrap().replace("kit__", ""))
            .collect()
    };
    until("the tools", || (!find("invoice").is_empty()).then_some(()));
    for (query, tool) in [
        ("bill the client", "send_invoice"),
        ("will it rain tomorrow", "get_forecast"),
        ("make this photo smaller", "resize_image"),
        ("list_branch", "list_branch"),
        ("snoozed", "edit_ticket"),
        ("plan sprint", "edit_ticket"),
        ("餐厅", "a2"),
        ("在庫を教えて", "a3"),
    ] {
        assert_eq!(find(query)[0], tool, "{query}");
    }
    let mut named = [
        "a1",
        "edit_ticket",
        "get_forecast",
        "list_branch",
        "resize_image",
        "send_invoice",
    ];
    named.reverse();
    let mut found = find(&named.join(", "));
    found.sort_by(|one, other| other.cmp(one));
    assert_eq!(found, named);

    let similar = "feed the quokka next weekend";
    assert_ne!(find(similar).first().map(String::as_str), Some("a1"));
    let feedback = ["router", "feedback", "--right", "--agent", "kit"];
    let tool = ["--skill", "a1", "--text", "feed the quokka tonight"];
    mesh.json(&[feedback.as_slice(), &tool].concat());
    assert_eq!(find(similar)[0], "a1");
}
