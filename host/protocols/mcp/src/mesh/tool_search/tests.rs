use super::*;
use crate::exchange_adapter;
use crate::mesh::{AgentToolInfo, Answered, CallResponse, Exchange, Revision};
use kgents_types::{Call, Operation, Payload, ReplyHead};
use serde_json::Value;

/// The server `files`, which answers a call with the request that it got, and `vault`, which the
/// caller may not invoke. Only the tool `read` is on a card.
struct Servers;

fn offer() -> Value {
    let region = json!({ "region": { "type": "string", "x-mcp-header": "Region" } });
    let schema = json!({ "type": "object", "properties": region });
    json!({ "tools": [
        { "name": "write", "inputSchema": schema },
        { "name": "read", "description": "Reads a file", "inputSchema": schema },
    ]})
}

impl Exchange for Servers {
    fn run(&self, call: Call) -> BoxFuture<'static, CallResponse> {
        let agent = |name: &str, invoke: bool| {
            let skill = json!({ "id": "read", "name": "read", "description": "", "examples": [] });
            json!({
                "name": name, "description": "Documents\nof the team", "health": "healthy",
                "own": false, "invoke": invoke, "is_server": true, "skills": [skill], "offer": offer(),
            })
        };
        let answer = match call.operation {
            Operation::Mcp(call) => {
                let got = json!({ "params": call.params, "mirrored": call.mirrored });
                exchange_adapter::piece(Event::End(Ok(Object::of(&got))))
            }
            _ => {
                let agents = [agent("files", true), agent("vault", false)];
                let rights = json!({ "cluster": "", "may": [], "agents": agents });
                Ok(Payload::of(&rights))
            }
        };
        let head = ReplyHead::default();
        let body = Answered::Once(answer);
        Box::pin(async { CallResponse { head, body } })
    }

    fn revision(&self) -> Revision {
        Revision::default()
    }

    fn agents(&self, part: &str) -> Vec<AgentToolInfo> {
        let files = AgentToolInfo {
            name: "files".to_owned(),
            is_server: true,
            offer: Some(Payload::of(&offer())),
            ..AgentToolInfo::default()
        };
        (part == "files").then_some(files).into_iter().collect()
    }
}

impl Ranker for Servers {
    /// A tool matches if its text contains the query, and better if it is on a card.
    fn rank(
        &self,
        query: String,
        tools: Vec<SearchedTool>,
    ) -> BoxFuture<'static, Result<Ranking, Failure>> {
        let score = |tool: &SearchedTool| match (tool.text.contains(&query), &tool.skill) {
            (false, _) => 0.0,
            (true, None) => 0.25,
            (true, Some(_)) => 0.5,
        };
        let ranking = Ranking {
            scores: tools.iter().map(score).collect(),
            degraded: None,
        };
        Box::pin(async { Ok(ranking) })
    }
}

async fn result(method: &str, params: Value) -> Value {
    let search = ToolSearch::new(Mesh::new(Arc::new(Servers)), Arc::new(Servers));
    let ask = Ask {
        method: method.to_owned(),
        params: Object::of(&params),
        ..Ask::default()
    };
    match search.answer(ask).next().await {
        Some(Event::End(Ok(result))) => serde_json::to_value(result).unwrap(),
        other => panic!("{other:?}"),
    }
}

async fn call(tool: &str, arguments: Value) -> Value {
    result(
        "tools/call",
        json!({ "name": tool, "arguments": arguments }),
    )
    .await
}

fn names(holder: &Value) -> Vec<&str> {
    let tools = holder["tools"].as_array().unwrap().iter();
    tools.map(|tool| tool["name"].as_str().unwrap()).collect()
}

#[test]
fn search_is_the_only_value_of_tools() {
    for (query, expected) in [
        (None, Some(false)),
        (Some("other=search"), Some(false)),
        (Some("a=b&tools=search"), Some(true)),
        (Some("tools=all"), None),
        (Some("tools"), None),
    ] {
        assert_eq!(ToolSearch::is_requested(query).ok(), expected, "{query:?}");
    }
}

#[tokio::test]
async fn search_mode_lists_two_tools_and_names_the_usable_servers() {
    let list = result("tools/list", json!({})).await;
    assert_eq!(names(&list), [FIND, CALL]);
    let description = list["tools"][0]["description"].as_str().unwrap();
    assert!(
        description.ends_with("tools:\n- files (2): Documents"),
        "{description}"
    );
}

#[tokio::test]
async fn a_search_returns_the_best_listed_tools_also_as_text() {
    let all = call(FIND, json!({ "query": "__" })).await;
    let found = &all["structuredContent"];
    assert_eq!(names(found), ["files__read", "files__write"]);
    let expected = json!({
        "name": "files__read", "description": "Reads a file", "confidence": 0.5,
        "inputSchema": offer()["tools"][1]["inputSchema"],
    });
    assert_eq!(found["tools"][0], expected);
    let text = all["content"][0]["text"].as_str().unwrap();
    assert_eq!(&serde_json::from_str::<Value>(text).unwrap(), found);
    let first = call(FIND, json!({ "query": "__", "limit": 1 })).await;
    assert_eq!(names(&first["structuredContent"]), ["files__read"]);
}

#[tokio::test]
async fn a_wrapped_call_keeps_its_parameters_and_gets_its_headers() {
    let params = |name: &str, arguments: Value| {
        json!({
            "name": name, "arguments": arguments, "_meta": { "progressToken": 7 },
            "requestState": "state", "inputResponses": { "a": {} },
        })
    };
    let arguments = json!({ "region": "eu" });
    let wrapped = json!({ "name": "files__read", "arguments": arguments });
    let got = result("tools/call", params(CALL, wrapped)).await;
    assert_eq!(got["params"], params("read", arguments));
    assert_eq!(got["mirrored"], json!([["mcp-param-region", "eu"]]));
}

#[tokio::test]
async fn invalid_searches_and_wrapped_calls_are_tool_errors() {
    for (tool, arguments) in [
        (FIND, json!({})),
        (FIND, json!({ "query": " " })),
        (FIND, json!({ "query": "read", "limit": 0 })),
        (CALL, json!({})),
        (CALL, json!({ "name": "nobody__read" })),
        (CALL, json!({ "name": CALL })),
        (CALL, json!({ "name": "files__read", "arguments": "{}" })),
    ] {
        let result = call(tool, arguments.clone()).await;
        assert_eq!(result["isError"], true, "{tool} {arguments}");
    }
}
