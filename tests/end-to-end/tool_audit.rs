//! Tools in audit events, spans, search, exports and reports.

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Mesh, until};
use serde_json::{Value, json};

use crate::governance::{assert_has, setup};

/// An MCP server whose tool `delete_file` returns `isError`.
fn serve_files(request: &Received, reply: &mut Reply) {
    let call: Value = serde_json::from_str(&request.body).unwrap_or_default();
    let result = match call["method"].as_str().unwrap_or_default() {
        "server/discover" => json!({
            "resultType": "complete", "supportedVersions": ["2026-07-28"],
            "capabilities": { "tools": {} },
        }),
        "tools/list" => {
            let tools = ["read_file", "delete_file"].map(
                |name| json!({ "name": name, "description": name, "inputSchema": { "type": "object" } }),
            );
            json!({ "resultType": "complete", "tools": tools })
        }
        "tools/call" => json!({
            "resultType": "complete", "content": [{ "type": "text", "text": "done" }],
            "isError": call["params"]["name"] == "delete_file",
        }),
        _ => return reply.head(405, &[]),
    };
    reply.json(&request.result(&result));
}

#[test]
fn the_trail_and_spans_name_a_failed_tool_but_not_its_arguments() {
    let server = Scripted::start(serve_files);
    let collector = Scripted::start(|_, reply| reply.head(200, &[]));
    let yaml = format!("mcp: {{ files: {{ url: '{}/mcp' }} }}", server.url);
    let mut setup = setup(&yaml, &[]);
    let endpoint = "OTEL_EXPORTER_OTLP_ENDPOINT".to_owned();
    setup.env.push((endpoint, collector.url.clone()));
    let mesh = Mesh::with(setup);
    let client = mesh.client();
    until("the tools to be listed", || {
        let list = client.mcp("/mcp", "tools/list", &json!({})).send().text();
        list.contains("files__delete_file").then_some(())
    });
    for tool in ["files__read_file", "files__delete_file"] {
        let params = json!({ "name": tool, "arguments": { "path": "/payroll" } });
        let answer = client.mcp("/mcp", "tools/call", &params).send();
        assert_has(answer.text(), "done");
    }

    let search = ["audit", "search", "--tool", "delete_file"];
    let found = until("the event to be signed", || {
        Some(mesh.json(&search)).filter(|found| found["matches"] == 1)
    });
    let decision = &found["events"][0]["spec"]["decision"];
    assert_eq!(
        [&decision["outcome"], &decision["reason"]],
        ["FAILED", "TOOL_ERROR"]
    );
    assert_has(&mesh.cli(&search).stdout, "files, tool delete_file");
    let served = client.get("/v1/audit/events?tool=delete_file").json();
    assert_eq!(served["events"], found["events"]);
    let ocsf = mesh.cli(&["audit", "export", "-", "--format", "ocsf"]);
    assert_has(&ocsf.stdout, r#""tool":"delete_file""#);
    assert!(
        !json!(mesh.trail_with_intents())
            .to_string()
            .contains("payroll")
    );

    let day = found["events"][0]["spec"]["timestamp"].as_str().unwrap();
    let day = day.split('T').next().unwrap();
    let report = mesh.cli(&["compliance", "report", "--start", day, "--end", day]);
    assert_has(
        &report.stdout,
        "files/delete_file: calls 1, denials 0, failures 1",
    );

    let spans = until("the span of the failed call", || {
        let batches = collector.received().into_iter();
        Some(batches.map(|batch| batch.body).collect::<String>())
            .filter(|spans| spans.contains("tool_error"))
    });
    for part in ["gen_ai.tool.name", "delete_file", "execute_tool"] {
        assert_has(&spans, part);
    }
    assert!(!spans.contains("payroll"));
}
