//! Every error names its audit event and its agent, in each protocol.

use kgents_codecs::{grpc, protobuf};
use kgents_tests::http::message;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Agent, Answer, Mesh, Setup, Sidecar, until};
use serde_json::{Value, json};

use crate::federation;

const PARROT: &str = "/agents/parrot";

/// A mesh with the MCP server `files`. Everyone may use it, except for its tool `shred`.
pub(super) fn with_files() -> (Mesh, Scripted) {
    let server = Scripted::start(serve_files);
    let policies = r#"
        @id("files") permit (principal, action in Action::"use", resource == Agent::"files");
        @id("no-shred") forbid (principal, action == Action::"invoke", resource)
        when { context has tool && context.tool == "shred" };"#;
    let mesh = Mesh::with(Setup {
        yaml: json!({ "mcp": { "files": { "url": server.url } } }).to_string(),
        files: vec![("policies/files.cedar".to_owned(), policies.to_owned())],
        ..Setup::default()
    });
    until("the server's tools", || {
        let shown = mesh.cli(&["agents", "show", "files", "--output", "json"]);
        shown.stdout.contains("crash").then_some(())
    });
    (mesh, server)
}

fn serve_files(request: &Received, reply: &mut Reply) {
    let body = request.json();
    let text = |text: &str, is_error: bool| json!({ "content": [{ "type": "text", "text": text }], "isError": is_error });
    let result = match body["method"].as_str().unwrap_or_default() {
        _ if request.method != "POST" => return reply.head(405, &[]),
        _ if body.get("id").is_none() => return reply.head(202, &[]),
        "server/discover" => return reply.head(400, &[]),
        "initialize" => json!({ "protocolVersion": "2025-06-18", "capabilities": { "tools": {} },
            "serverInfo": { "name": "files", "version": "1" } }),
        "tools/list" => {
            let schema = json!({ "type": "object", "required": ["path"], "properties": { "path": { "type": "string" } } });
            let tool =
                |name: &str| json!({ "name": name, "description": name, "inputSchema": schema });
            json!({ "tools": [tool("read"), tool("crash"), tool("shred")] })
        }
        "tools/call" if body["params"]["name"] == "crash" => {
            let error = json!({ "code": -31000, "message": "disk", "data": { "free": 0 } });
            return reply.json(&json!({ "jsonrpc": "2.0", "id": body["id"], "error": error }));
        }
        "tools/call" => match body["params"]["arguments"]["path"].as_str() {
            Some(path) => text(&format!("the text of {path}"), false),
            None => text("KeyError", true),
        },
        _ => json!({}),
    };
    reply.json(&request.result(&result));
}

/// Checks that an agent's own ErrorInfo is first, and that the mesh's follows it.
#[track_caller]
fn assert_details(details: &Value, event: Option<&str>, agent: &str) {
    assert_eq!(details[0]["reason"], "OUT_OF_PAPER", "{details}");
    assert_eq!(details[1]["reason"], "AGENT_ERROR", "{details}");
    assert_eq!(details[1]["metadata"]["event"], event.unwrap(), "{details}");
    assert_eq!(details[1]["metadata"]["agent"], agent, "{details}");
    assert_eq!(details.as_array().unwrap().len(), 2, "{details}");
}

#[track_caller]
fn assert_rpc_error(answer: &Answer, agent: &str) {
    let error = &answer.json()["error"];
    assert_eq!(error["code"], -32042, "{error}");
    assert_eq!(error["message"], "the printer is out of paper");
    assert_details(&error["data"], answer.header("kgents-event"), agent);
}

/// The last JSON message of a response, which may be a stream.
fn last_message(answer: &Answer) -> Value {
    let text = answer.text();
    let data = text
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("data:"));
    serde_json::from_str(data.unwrap_or(&text)).unwrap()
}

#[test]
fn an_agents_error_stays_whole_and_names_its_event_in_every_a2a_binding() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let client = mesh.client();
    assert_rpc_error(&client.say(PARROT, "fail"), "parrot");

    let old = json!({ "jsonrpc": "2.0", "id": 1, "method": "message/send", "params": { "message": {
        "kind": "message", "messageId": "m", "role": "user", "parts": [{ "kind": "text", "text": "fail" }] } } });
    assert_rpc_error(&client.request("POST", PARROT).json(&old).send(), "parrot");

    let rest = client.rest(
        "POST",
        "/agents/parrot/message:send",
        Some(&message("fail")),
    );
    let details = &rest.json()["error"]["details"];
    assert_details(details, rest.header("kgents-event"), "parrot");

    // A gateway serves no gRPC.
    if mesh.has_suite() {
        return;
    }
    let mut request = message("fail");
    request["tenant"] = json!("parrot");
    let kind = protobuf::message("SendMessageRequest").unwrap();
    let packed = protobuf::pack(kind, request.to_string().as_bytes()).unwrap();
    let answer = client
        .request("POST", &format!("{}SendMessage", grpc::PATH))
        .header("content-type", grpc::CONTENT)
        .header("te", "trailers")
        .body(grpc::frame(&packed).unwrap().to_vec())
        .send_http2();
    let headers = answer.headers.iter();
    let headers = headers.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
    let status = grpc::ended(&headers.collect()).unwrap();
    let details = serde_json::from_slice(status.details.as_bytes()).unwrap();
    assert_details(&details, answer.header("kgents-event"), "parrot");
}

#[test]
fn an_error_in_the_middle_of_a_stream_names_its_event() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let client = mesh.client();
    let request = client.rpc_request(PARROT, "SendStreamingMessage", &message("linger"));
    let mut stream = request.open();
    assert!(stream.try_event().unwrap().unwrap().contains("task"));
    drop(agent);
    let last: Value = serde_json::from_str(&stream.try_event().unwrap().unwrap()).unwrap();
    let metadata = &last["error"]["data"][0]["metadata"];
    assert_eq!(metadata["event"], stream.header("kgents-event").unwrap());
    assert_eq!(metadata["agent"], "parrot");
}

#[test]
#[ignore = "slow"]
fn an_error_has_the_callers_own_event_behind_a_sidecar_and_another_cluster() {
    let _folder = kgents_tests::keep_state_in_folder();
    let [us, eu] = ["us", "eu"].map(|name| Mesh::with(federation::setup(name, "")));
    federation::join(&eu, &us);
    let agent = Agent::start();
    eu.add(&agent);
    federation::until_health(&us, "parrot--eu", "healthy");
    let abroad = us.client().say("/agents/parrot--eu", "fail");
    assert_rpc_error(&abroad, "parrot--eu");
    us.event(abroad.header("kgents-event").unwrap());

    let sidecar = Sidecar::join(&eu, "writer", None);
    assert_rpc_error(&sidecar.client().say(PARROT, "fail"), "parrot");
}

#[test]
fn an_error_about_a_hidden_agent_names_no_agent_and_suggests_none() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    let eve = mesh.client_of("eve");
    let errors = || {
        [PARROT, "/agents/parot"].map(|path| {
            let answer = eve.say(path, "hello");
            assert_eq!(answer.refusal().reason, "UNKNOWN_AGENT");
            let event = answer.header("kgents-event").unwrap();
            assert!(answer.text().contains(event), "{}", answer.text());
            answer.text().replace(event, "EVENT")
        })
    };
    let missing = errors();
    mesh.cli(&["agents", "add", &agent.card_url()]).ended(0);
    assert_eq!(errors(), missing);
    let hint = mesh.client().say("/agents/parot", "hello").refusal().hint;
    assert!(hint.starts_with("did you mean `parrot`? "), "{hint}");
}

#[test]
fn mcp_errors_and_tool_errors_name_their_event() {
    let (mesh, _server) = with_files();
    let client = mesh.client_of("ada");
    for (path, prefix) in [("/agents/files/mcp", ""), ("/mcp", "files__")] {
        let call = |tool: &str| {
            let params = json!({ "name": format!("{prefix}{tool}"), "arguments": {} });
            last_message(&client.mcp(path, "tools/call", &params).send())
        };
        let tool_of = |origin: &Value| {
            assert_eq!(origin["agent"], "files", "{path}: {origin}");
            mesh.event(origin["event"].as_str().unwrap())["spec"]["action"]["tool"].clone()
        };
        let error = &call("crash")["error"];
        assert_eq!(error["code"], -31000, "{error}");
        assert_eq!(error["message"], "disk");
        assert_eq!(error["data"]["free"], 0);
        assert_eq!(
            tool_of(&error["data"]["io.kgents/error"]["metadata"]),
            "crash"
        );

        let failed = &call("read")["result"];
        assert_eq!(
            failed["content"],
            json!([{ "type": "text", "text": "KeyError" }])
        );
        assert_eq!(tool_of(&failed["_meta"]["io.kgents/reply"]), "read");

        let denied = &call("shred")["result"];
        let origin = &denied["_meta"]["io.kgents/reply"];
        assert_eq!(tool_of(origin), "shred");
        let end = format!("[files, {}]", origin["event"].as_str().unwrap());
        let text = denied["content"][0]["text"].as_str().unwrap();
        assert!(text.ends_with(&end), "{text}");
    }
}

#[test]
fn a_model_error_names_its_model_unless_the_caller_may_not_use_it() {
    let provider = Scripted::start(|_, reply| {
        reply.head(200, &[("content-type", "text/event-stream")]);
        reply.write("data: {\"type\":\"ping\",\"choices\":[{\"delta\":{\"content\":\"a\"}}]}\n\n");
    });
    let entry =
        |api: &str, model: &str| json!({ "url": provider.url, "api": api, "models": [model] });
    let providers = json!({ "o": entry("openai", "small"), "a": entry("anthropic", "large") });
    let policy =
        r#"@id("models") permit (principal == User::"ada", action == Action::"infer", resource);"#;
    let mesh = Mesh::with(Setup {
        yaml: json!({ "providers": providers }).to_string(),
        files: vec![("policies/models.cedar".to_owned(), policy.to_owned())],
        ..Setup::default()
    });
    for (path, model) in [("/v1/chat/completions", "small"), ("/v1/messages", "large")] {
        let error_of = |user: &str, model: &str| {
            let body = json!({ "model": model, "stream": true, "max_tokens": 5,
                "messages": [{ "role": "user", "content": "hi" }] });
            let answer = mesh.client_of(user).post(path, &body);
            let error = last_message(&answer)["error"].take();
            let event = answer.header("kgents-event").unwrap();
            assert_eq!(error["metadata"]["event"], event, "{}", answer.text());
            error
        };
        let broken_off = error_of("ada", model);
        assert_eq!(broken_off["metadata"]["agent"], format!("model:{model}"));
        assert_eq!(error_of("eve", model)["metadata"].get("agent"), None);
        let misspelt = error_of("ada", &format!("{model}r")).to_string();
        let suggestion = format!("did you mean `{model}`?");
        assert!(misspelt.contains(&suggestion), "{misspelt}");
    }
}
