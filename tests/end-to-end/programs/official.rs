//! The official reference servers, confined and with several users.

use kgents_tests::node::reference_servers;
use kgents_tests::process::{has, run};
use kgents_tests::python::python;
use kgents_tests::{Agent, Client, Mesh, Postgres, root};
use serde_json::{Value, json};

use super::shell::call;
use crate::governance::assert_has;

/// Adds a thought, and returns how many the server then has.
fn think(client: &Client) -> Value {
    let thought = json!({ "thought": "x", "thoughtNumber": 1, "totalThoughts": 9, "nextThoughtNeeded": true });
    let text = call(
        client,
        "/agents/thinking/mcp",
        "sequentialthinking",
        &thought,
    );
    let result: Value = serde_json::from_str(&text).expect(&text);
    assert!(result["thoughtHistoryLength"].is_number(), "{text}");
    result["thoughtHistoryLength"].clone()
}

fn thinking_server() -> Option<String> {
    let program = reference_servers()?.join("mcp-server-sequential-thinking");
    Some(format!(
        "mcp: {}\n",
        json!({ "thinking": { "command": [program] } })
    ))
}

#[test]
fn users_of_sequential_thinking_have_separate_histories() {
    let Some(yaml) = thinking_server() else {
        return;
    };
    let mesh = Mesh::with(crate::delegation::setup(&yaml, ""));
    let [ada, bob] = ["ada@acme.example", "bob@acme.example"].map(|user| mesh.client_of(user));
    assert_eq!([&ada, &ada, &bob, &ada, &bob].map(think), [1, 2, 1, 3, 2]);
}

#[test]
#[ignore = "slow"]
fn users_of_sequential_thinking_have_separate_histories_through_a_standby() {
    let Some((yaml, database)) =
        thinking_server().and_then(|yaml| Some((yaml, Postgres::start()?)))
    else {
        return;
    };
    let policy = r#"permit (principal, action in Action::"use", resource == Agent::"thinking");"#;
    let [leader, standby] = crate::database::start(&Agent::start(), || {
        let mut setup = crate::database::replica(&database, &database.url(), 100_000);
        setup.yaml += &yaml;
        setup
            .files
            .push(("policies/thinking.cedar".into(), policy.into()));
        setup
    });
    let [ada, bob] = ["ada@acme.example", "bob@acme.example"].map(|user| {
        let token = leader.token(&["--user", user]);
        [&leader, &standby].map(|replica| Client::new(replica.url(), Some(&token)))
    });
    let calls = [&ada[1], &ada[0], &bob[1], &ada[1], &bob[0]];
    assert_eq!(calls.map(think), [1, 2, 1, 3, 2]);
}

#[test]
#[ignore = "slow"]
fn the_filesystem_git_and_time_servers_work_confined_also_through_npx_and_uvx() {
    if !["npx", "git", "python3"].into_iter().all(has) {
        return;
    }
    let python = python(&root().join("tests/peers/requirements-tools.txt")).unwrap();
    let mesh = Mesh::start();
    let files = mesh.scratch().join("files");
    run(std::process::Command::new("git").arg("init").arg(&files)).unwrap();
    let (python, uvx) = (python.display(), python.with_file_name("uvx"));
    // The launchers need the settings of the package registries.
    let is_setting = |name: &String| {
        let name = name.to_ascii_uppercase();
        let prefixes = ["NPM_CONFIG_", "UV_", "SSL_CERT_", "NODE_EXTRA_"];
        prefixes.iter().any(|prefix| name.starts_with(prefix)) || name.ends_with("_PROXY")
    };
    let settings = std::env::vars().map(|(name, _)| name).filter(is_setting);
    let settings: String = settings.map(|name| format!("--env {name} ")).collect();
    for (name, command) in [
        (
            "files",
            "npx -y @modelcontextprotocol/server-filesystem@2026.8.31 ./files".to_owned(),
        ),
        (
            "git",
            format!("{python} -m mcp_server_git --repository ./files"),
        ),
        (
            "time",
            format!("{} mcp-server-time@2026.10.19", uvx.display()),
        ),
    ] {
        let add = format!("agents add --mcp --name {name} --timeout 5m {settings}-- {command}");
        mesh.cli(&Vec::from_iter(add.split(' '))).ended(0);
    }
    let note = files.join("note.txt");
    for (tool, arguments, expected) in [
        (
            "files__write_file",
            json!({ "path": note, "content": "milk" }),
            "Successfully",
        ),
        (
            "files__list_directory",
            json!({ "path": files }),
            "note.txt",
        ),
        (
            "git__git_add",
            json!({ "repo_path": files, "files": ["note.txt"] }),
            "staged",
        ),
        (
            "git__git_diff_staged",
            json!({ "repo_path": files }),
            "+milk",
        ),
        (
            "time__get_current_time",
            json!({ "timezone": "Asia/Tokyo" }),
            "+09:00",
        ),
    ] {
        assert_has(call(&mesh.client(), "/mcp", tool, &arguments), expected);
    }
}
