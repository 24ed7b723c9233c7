//! Options and values that cannot have their effect are refused, with the cause.

use kgents_tests::{Agent, Client, Mesh, Setup};

#[test]
fn a_tool_call_never_reaches_an_agent_that_is_not_an_mcp_server() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    for line in [
        "call parrot --tool read",
        "call parrot --tool read --stream",
        "call echo --tool read",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let refused = mesh.cli(&words).ended(1);
        assert!(
            refused.stderr.contains("is not an MCP server"),
            "{refused:?}"
        );
    }
    assert!(
        agent
            .seen()
            .iter()
            .all(|request| !request.text().contains("read"))
    );
    let data = r#"{"tool": "read", "arguments": {}}"#;
    mesh.cli(&["call", "parrot", "hello", "--json", data])
        .ended(0);
}

#[test]
fn options_that_would_be_ignored_are_refused() {
    let mesh = Mesh::folders(Setup::default());
    for (line, expected) in [
        ("--token-file x init other", "--token-file"),
        ("--namespace x schema mesh", "--namespace"),
        ("--context a check --context b", "--context"),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let refused = mesh.cli(&words).ended(2);
        assert!(refused.stderr.contains(expected), "{refused:?}");
    }
}

#[test]
fn a_redundant_option_gets_at_most_a_warning() {
    let mesh = Mesh::start();
    let run = |variable: &str, line: &str| {
        let mut command = mesh.command();
        command.env(variable, mesh.url()).args(line.split(' '));
        command.env("KGENTS_DATA", mesh.data());
        command.env("KUBECONFIG", mesh.scratch().join("absent"));
        let output = command.output().unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    let report = "compliance report --start 2026-01-01 --end 2026-01-01 --format csv -o yaml";
    for (variable, line, option) in [
        ("UNUSED", "completions bash --output json", "--output"),
        ("UNUSED", "stats --format csv --output json", "--output"),
        ("UNUSED", report, "--output"),
        (
            "KGENTS_SERVER",
            "--token-file x schema mesh",
            "--token-file",
        ),
        ("KGENTS_CONTEXT", "--namespace x schema mesh", "--namespace"),
    ] {
        let ended = run(variable, line);
        assert_eq!(ended.0, Some(0), "{line}: {ended:?}");
        assert!(ended.1.contains(&format!("warning: {option}")), "{ended:?}");
    }
    // These get as far as the mesh or the kubeconfig.
    let url = mesh.url();
    for line in [
        format!("--server {url}/ login {url} --no-open"),
        format!("--server {url} --token-file x login --no-open"),
        "--context a --namespace b check --context a --namespace b".to_owned(),
    ] {
        let ended = run("UNUSED", &line);
        assert!(!ended.1.contains("cannot use"), "{line}: {ended:?}");
    }
}

#[test]
fn options_that_are_ignored_by_design_say_so() {
    let mesh = Mesh::with(Setup {
        args: vec!["--adopt-folder".to_owned()],
        ..Setup::default()
    });
    if mesh.database().is_none() {
        assert!(mesh.log().contains("--adopt-folder has no effect"));
    }
    let stderr = mesh.cli(&["-v", "agents", "list"]).stderr;
    assert!(stderr.contains("using the local data folder"), "{stderr}");
}

#[test]
fn a_token_is_not_issued_for_an_address_with_a_name_around_it() {
    let mesh = Mesh::folders(Setup::default());
    let refused = mesh
        .cli(&["token", "--user", "Ada <ada@example.com>"])
        .ended(2);
    assert!(
        refused
            .stderr
            .contains("only the address: `ada@example.com`"),
        "{refused:?}"
    );
    mesh.token(&["--user", "ada@example.com"]);
}

#[test]
fn a_truncated_api_key_is_called_that() {
    let mesh = Mesh::start();
    let created = mesh.json(&["keys", "create", "--user", "ada@example.com"]);
    let key = created["key"].as_str().unwrap();
    let answer = Client::new(mesh.url(), Some(&key[..60])).get("/v1/agents");
    assert_eq!(answer.status, 401);
    let text = answer.text();
    assert!(
        text.contains("is truncated") && !text.contains(&key[17..60]),
        "{text}"
    );
}
