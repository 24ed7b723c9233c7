//! MCP servers that the mesh spawns: their settings, failures, and the tools a routed
//! request may run.

mod confinement;
mod official;
pub mod shell;
mod users;

use kgents_tests::process::has;
use kgents_tests::scripted::Scripted;
use kgents_tests::{CommandOutput, Mesh, Setup, root, until};
use serde_json::{Value, json};

fn script() -> String {
    root().join("tests/peers/tools.py").display().to_string()
}

fn tool(name: &str, parameter: &str, is_read_only: bool) -> Value {
    let schema = json!({"type": "object", "properties": {parameter: {"type": "string"}}, "required": [parameter]});
    json!({"name": name, "inputSchema": schema, "annotations": {"readOnlyHint": is_read_only}})
}

fn add(mesh: &Mesh, name: &str, command: &[&str]) -> CommandOutput {
    mesh.cli(&[&["agents", "add", "--mcp", "--name", name, "--"], command].concat())
}

fn add_tools(mesh: &Mesh, name: &str, tools: &Value) -> CommandOutput {
    add(mesh, name, &["python3", &script(), &tools.to_string()]).ended(0)
}

#[test]
fn adding_leaves_no_failure_in_the_trail_and_warns_of_a_program_that_is_given_the_mesh_folder() {
    if !has("python3") {
        return;
    }
    let mesh = Mesh::start();
    let agent = kgents_tests::Agent::start();
    let add = |arguments: &[&str]| mesh.cli(&[&["agents", "add"], arguments].concat()).ended(0);
    let script = script();
    let tools = json!([tool("write", "path", false)]).to_string();
    add(&[&agent.card_url(), "--allow", "everyone"]);
    let settings =
        json!({ "mcpServers": { "imported": { "command": "python3", "args": [script, tools] } } });
    std::fs::write(mesh.scratch().join("client.json"), settings.to_string()).unwrap();
    assert!(!add(&["client.json"]).stderr.contains("folder"));
    assert!(
        !add_tools(&mesh, "plain", &json!([]))
            .stderr
            .contains("folder")
    );
    let checks = || {
        [vec!["check"], vec!["policy", "check"]].map(|command| {
            let output = mesh.cli(&command);
            output.stdout + output.stderr.as_str()
        })
    };
    assert!(!checks().concat().contains("gives the program"));

    let added = add(&[
        "--mcp", "--name", "files", "--env", "ROOT=.", "--", "python3", &script, &tools,
    ]);
    let folder = format!("the mesh folder `{}`", mesh.dir().display());
    for text in checks().into_iter().chain([added.stderr]) {
        for part in [
            "`files`: the variable `ROOT` gives the program",
            &folder,
            "give the program only",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
    for event in mesh.trail() {
        assert_eq!(event["spec"]["decision"]["outcome"], "ALLOWED", "{event}");
    }
}

#[test]
fn a_routed_question_runs_only_a_read_only_tool_that_takes_free_text() {
    if !has("python3") {
        return;
    }
    let mesh = Mesh::start();
    for (name, parameter, is_read_only, routed_exit, direct_exit) in [
        ("search", "query", true, 0, 0),
        ("post", "text", false, 1, 0),
        ("read", "path", true, 1, 1),
        ("clock", "timezone", true, 1, 1),
        ("weather", "city", true, 1, 0),
    ] {
        add_tools(&mesh, name, &json!([tool(name, parameter, is_read_only)]));
        let asked = mesh
            .cli(&["ask", &format!("@{name} how is it done?")])
            .ended(routed_exit);
        let names_schema = asked.stderr.contains(&format!("kgents call {name}"))
            && asked.stderr.contains(parameter);
        assert_eq!(names_schema, routed_exit == 1, "{asked:?}");
        mesh.cli(&["call", name, "how is it done?"])
            .ended(direct_exit);
    }
    mesh.cli(&["call", "read", "notes.txt"]).ended(0);
}

#[test]
fn a_reflex_sees_the_tool_that_will_run_however_it_is_named() {
    if !has("python3") {
        return;
    }
    let rule = "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: { name: no-post }\nspec:\n  trigger: { request: {} }\n  when: has(request.skill) && request.skill == 'post'\n  then: [deny: { reason: Not here. }]\n";
    let policy = r#"permit (principal is Reflex, action == Action::"screen", resource);"#;
    let files = vec![
        ("reflexes/a.yaml".into(), rule.into()),
        ("policies/a.cedar".into(), policy.into()),
    ];
    let mesh = Mesh::with(Setup {
        files,
        ..Setup::default()
    });
    add_tools(
        &mesh,
        "tiny",
        &json!([tool("search", "query", true), tool("post", "text", false)]),
    );
    mesh.cli(&["call", "tiny", "search"]).ended(0);
    mesh.cli(&["call", "tiny", "post"]).ended(4);
    mesh.cli(&["call", "tiny", "search", "--json", r#"{"tool": "post"}"#])
        .ended(4);
}

#[test]
fn a_program_is_added_although_a_policy_hides_one_of_its_tools() {
    if !has("python3") {
        return;
    }
    let policy = r#"forbid (principal, action, resource) when { context has tool && context.tool == "post" };"#;
    let mesh = Mesh::with(Setup {
        files: vec![("policies/a.cedar".into(), policy.into())],
        ..Setup::default()
    });
    let tools = json!([tool("search", "query", true), tool("post", "text", false)]);
    add_tools(&mesh, "tiny", &tools);
    let skills = mesh.json(&["agents", "show", "tiny"])["skills"].take();
    assert_eq!(skills.as_array().unwrap().len(), 1, "{skills}");
}

#[test]
fn a_program_that_does_not_start_is_not_added_and_its_stderr_is_shown() {
    let mesh = Mesh::start();
    let failing = ["sh", "-c", "printf 'API_KEY is not set' >&2; exit 1"];
    for (command, cause) in [
        (&failing[..], "API_KEY is not set"),
        (&["no-such-program"], "cannot start `no-such-program`"),
    ] {
        let added = add(&mesh, "dead", command).ended(1);
        assert!(added.stderr.contains(cause), "{added:?}");
        assert!(!mesh.dir().join("agents/dead.yaml").exists());
        mesh.cli(&["agents", "show", "dead"]).ended(1);
    }
}

#[test]
fn a_missing_script_and_a_quoted_command_are_named_before_anything_starts() {
    let mesh = Mesh::start();
    for (command, cause) in [
        (&["python3", "sever.py"][..], "cannot find the script"),
        (&["python3 server.py"], "without quotes"),
    ] {
        let added = add(&mesh, "typo", command).ended(2);
        assert!(added.stderr.contains(cause), "{added:?}");
    }
}

#[test]
fn check_and_show_name_a_configured_program_that_does_not_start_without_its_secrets() {
    let yaml = "mcp:\n  dead: { command: [sh, -c, 'echo bad key $KEY >&2'], env: { KEY: hunter2-hunter2 } }\n";
    let mesh = Mesh::with(Setup {
        yaml: yaml.into(),
        ..Setup::default()
    });
    let checked = until("check to fail", || {
        Some(mesh.cli(&["check"])).filter(|ran| ran.stdout.contains("bad key ***"))
    });
    assert_eq!(checked.code, 1);
    assert!(
        mesh.cli(&["agents", "show", "dead"])
            .stdout
            .contains("bad key ***")
    );
    assert!(!mesh.log().contains("hunter2"));
}

#[test]
#[ignore = "slow"]
fn a_program_that_starts_slowly_and_exits_on_an_unknown_method_answers_also_after_a_restart() {
    if !has("python3") {
        return;
    }
    let tools = json!([tool("search", "query", true)]).to_string();
    let mut mesh = Mesh::start();
    add(&mesh, "slow", &["python3", &script(), &tools, "11"]).ended(0);
    mesh.cli(&["call", "slow", "hi"]).ended(0);
    mesh.restart();
    let shown = mesh
        .client()
        .get("/agents/slow/.well-known/agent-card.json")
        .json();
    assert_eq!(shown["skills"][0]["id"], "search", "{shown}");
    mesh.cli(&["call", "slow", "hi"]).ended(0);
}

#[test]
fn a_program_gets_its_folder_and_variables_from_the_mesh_and_from_files() {
    if !has("python3") {
        return;
    }
    let script = script();
    let tools = json!([tool("search", "query", true)]).to_string();
    let server = |more: Value| {
        let mut server = json!({"command": "python3", "args": [script, tools]});
        server
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        server
    };
    let servers = json!({
        "a": server(json!({"env": {"KEY": "${OUTER}-${UNSET:-b}"}})),
        "b": server(json!({"env": {"KEY": {"file": "secrets/key"}}, "cwd": "notes"})),
    });
    let mesh = Mesh::with(Setup {
        yaml: format!("mcp: {servers}\n"),
        files: vec![
            ("secrets/key".into(), "filed\n".into()),
            ("notes/a".into(), String::new()),
        ],
        env: vec![("OUTER".into(), "a".into())],
        ..Setup::default()
    });
    for (name, expected) in [("a", "/work with a-b"), ("b", "/mesh/notes with filed")] {
        let called = mesh.cli(&["call", name, "hi"]).ended(0);
        assert!(called.stdout.contains(expected), "{called:?}");
    }
}

#[test]
fn a_remote_server_gets_every_header_and_is_not_healthy_while_it_only_redirects() {
    let other = Scripted::start(|_, reply| reply.head(404, &[]));
    let elsewhere = other.url.clone();
    let server = Scripted::start(move |_, reply| reply.head(307, &[("location", &elsewhere)]));
    let header = |name: &str| json!({"header": {"name": name, "file": "key"}});
    let entry = json!({"url": format!("{}/mcp?key=hunter2", server.url), "credentials": [header("x-a"), header("x-b")], "headers": {"x-c": "3"}});
    let mesh = Mesh::with(Setup {
        yaml: format!("health: {{ every: 200ms }}\nmcp: {{ moved: {entry} }}\n"),
        files: vec![("key".into(), "1".into())],
        ..Setup::default()
    });
    let shown = until("the server to be marked as failed", || {
        Some(mesh.json(&["agents", "show", "moved"])).filter(|agent| agent["health"] == "failed")
    });
    assert!(
        shown["server"]["error"]
            .as_str()
            .unwrap()
            .contains(&other.url),
        "{shown}"
    );
    assert!(!shown.to_string().contains("hunter2"), "{shown}");
    let sent = server
        .received()
        .into_iter()
        .find(|request| request.method == "POST")
        .unwrap();
    assert_eq!(
        ["x-a", "x-b", "x-c"].map(|name| sent.header(name)),
        ["1", "1", "3"]
    );
    assert!(other.received().is_empty());
}

#[test]
fn an_invalid_schema_drops_only_its_tool_and_ui_resources_stay_readable() {
    if !has("python3") {
        return;
    }
    let mut broken = tool("shape", "text", true);
    broken["outputSchema"] =
        json!({"type": "object", "properties": {"s": {"$ref": "#/$defs/Missing"}}});
    let mut board = tool("board", "text", true);
    board["_meta"] = json!({"ui": {"resourceUri": "ui://board/view.html"}});
    let mesh = Mesh::start();
    let added = add_tools(&mesh, "tiny", &json!([broken, board]));
    assert!(added.stderr.contains("`shape`"), "{added:?}");
    assert!(mesh.cli(&["check"]).stdout.contains("`shape`"));

    let client = mesh.client();
    let listed = client.mcp("/mcp", "tools/list", &json!({})).send().json();
    let tools = listed["result"]["tools"].as_array().unwrap();
    let named = |name: &str| tools.iter().find(|tool| tool["name"] == name);
    assert_eq!(named("tiny__shape"), None);
    let page = named("tiny__board").unwrap()["_meta"]["ui"]["resourceUri"]
        .as_str()
        .unwrap();
    assert!(page.starts_with("ui://"), "{page}");
    for uri in [page, "kgents+tiny+ui://board/view.html"] {
        let read = client
            .mcp("/mcp", "resources/read", &json!({"uri": uri}))
            .header("mcp-name", uri)
            .send()
            .text();
        assert!(
            read.contains(page) && read.contains(r#""text":"page""#),
            "{read}"
        );
    }
}

#[test]
fn an_import_adds_the_servers_that_start_and_names_the_others() {
    if !has("python3") {
        return;
    }
    let tools = json!([tool("search", "query", true)]).to_string();
    let servers = json!({"good": {"command": "python3", "args": [script(), tools]}, "bad": {"command": "false"}});
    let mesh = Mesh::start();
    let file = mesh.scratch().join("mcp.json");
    std::fs::write(
        &file,
        format!("// VS Code\n{}", json!({"servers": servers})),
    )
    .unwrap();
    let report = mesh
        .cli(&["agents", "add", file.to_str().unwrap(), "-o", "json"])
        .ended(1)
        .json();
    assert_eq!(
        [&report["added"][0]["name"], &report["failed"][0]["name"]],
        ["good", "bad"]
    );
    mesh.cli(&["call", "good", "hi"]).ended(0);
}
