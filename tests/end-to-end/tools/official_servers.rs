//! The manual's policies in front of the official filesystem and memory servers.

use kgents_tests::node::reference_servers;
use kgents_tests::{Client, Mesh, until};
use serde_json::{Value, json};

use super::{approve_as, call, until_listed};
use crate::governance::{assert_has, setup};

const MANUAL: &str = concat!(
    include_str!("../../../docs/reference/tools.md"),
    include_str!("../../../docs/internals/tools.md"),
);
const MORE: &str = r#"
@id("admins") permit (principal in Group::"admins", action in Action::"use", resource);
@id("moves") @approval("moves need a person")
forbid (principal, action == Action::"invoke", resource == Agent::"files")
when { context has tool && context.tool == "move_file" };"#;

fn member(mesh: &Mesh, group: &str) -> Client {
    let token = mesh.token(&["--user", group, "--group", group]);
    Client::new(mesh.url(), Some(&token))
}

#[test]
fn the_documented_policies_guard_the_official_servers() {
    let Some(programs) = reference_servers() else {
        return;
    };
    let data = tempfile::tempdir().unwrap();
    let path = |name: &str| format!("{}/{name}", data.path().display());
    std::fs::create_dir(path("shared")).unwrap();
    for (name, text) in [
        ("shared/a.txt", "public"),
        ("shared/.env", "hidden"),
        ("shared.txt", "hidden"),
    ] {
        std::fs::write(path(name), text).unwrap();
    }
    let blocks = MANUAL.split("```cedar\n").skip(1);
    let policies: String = blocks
        .map(|block| block.split("```").next().unwrap())
        .collect();
    let policies = policies.replace("/data/", &path("")) + MORE;
    let servers = json!({
        "files": { "command": [programs.join("mcp-server-filesystem"), data.path()] },
        "memory": { "command": [programs.join("mcp-server-memory")], "env": { "MEMORY_FILE_PATH": path("graph") } },
    });
    let mesh = Mesh::with(setup(
        &format!("mcp: {servers}"),
        &[("policies/manual.cedar", &policies)],
    ));
    let [support, auditor, admin] = ["support", "auditors", "admins"].map(|it| member(&mesh, it));
    until_listed(&admin, "/mcp", "files__move_file");
    until_listed(&admin, "/mcp", "memory__read_graph");

    let at = |name: &str| json!({ "path": path(name), "content": "new" });
    let both = |name: &str| json!({ "paths": [path("shared/a.txt"), path(name)] });
    let moving = |name: &str| json!({ "source": path(name), "destination": path("shared/moved") });
    let fact = json!({ "entities": [{ "name": "Ada", "entityType": "person", "observations": ["likes tea"] }] });
    let read = "files__read_text_file";
    let refused = "may not call";
    let send = |client: &Client, tool: &str, arguments: &Value| {
        call(client, "/mcp", tool, arguments).send().text()
    };
    for (client, tool, arguments, expected) in [
        (&support, read, at("shared/a.txt"), "public"),
        (&support, "files__list_directory", at("shared"), "a.txt"),
        (
            &support,
            "files__write_file",
            at("shared/b.txt"),
            "Successfully",
        ),
        (
            &support,
            "files__read_multiple_files",
            both("shared/b.txt"),
            "new",
        ),
        (
            &support,
            "files__read_multiple_files",
            both("shared.txt"),
            refused,
        ),
        (
            &support,
            "files__read_multiple_files",
            both("shared/.env"),
            refused,
        ),
        (&support, read, at("shared.txt"), refused),
        (&support, read, at("shared/../shared.txt"), refused),
        (
            &support,
            read,
            json!({ "path": "shared.txt" }),
            "only absolute paths",
        ),
        (&support, read, at("shared/.env/."), refused),
        (&support, "files__write_file", at("c.txt"), refused),
        (
            &support,
            "files__move_file",
            moving("shared/b.txt"),
            "move_file`",
        ),
        (&auditor, read, at("shared/a.txt"), "public"),
        (&auditor, read, json!({ "path": "shared/.env" }), refused),
        (&auditor, "files__write_file", at("c.txt"), "write_file`"),
        (&admin, "files__move_file", moving("shared/.env"), refused),
        (&support, "memory__create_entities", fact, "likes tea"),
        (
            &support,
            "memory__search_nodes",
            json!({ "query": "Ada" }),
            "likes tea",
        ),
        (&support, "memory__read_graph", json!({}), "read_graph`"),
        (
            &admin,
            "memory__delete_entities",
            json!({ "entityNames": ["Ada"] }),
            "delete_entities`",
        ),
        (&admin, "memory__read_graph", json!({}), "likes tea"),
    ] {
        let response = send(client, tool, &arguments);
        assert!(
            response.contains(expected) && !response.contains("hidden"),
            "{tool} {arguments}: {response}"
        );
    }
    assert!(!data.path().join("c.txt").exists() && !data.path().join("shared/moved").exists());

    let checked = mesh.json(&["policy", "check"]).to_string();
    assert!(
        !checked.contains("no policy tests") && !checked.contains("no tool that"),
        "{checked}"
    );

    // The memory server also has its graph as a resource.
    let own = "/agents/memory/mcp";
    let resources = |client: &Client| client.mcp(own, "resources/list", &json!({})).send().text();
    let uri = "memory://knowledge-graph";
    let graph = |client: &Client| {
        let request = client.mcp(own, "resources/read", &json!({ "uri": uri }));
        request.header("mcp-name", uri).send().text()
    };
    assert!(resources(&admin).contains(uri) && !resources(&support).contains(uri));
    assert_has(graph(&admin), "likes tea");
    assert_has(graph(&support), "may not read");

    // Only the caller who may move files has caused an approval.
    let operator = mesh.client();
    std::thread::scope(|threads| {
        let held = threads.spawn(|| send(&admin, "files__move_file", &moving("shared/b.txt")));
        let approvals = until("the held call", || {
            let listed = operator.get("/v1/approvals").json()["approvals"].clone();
            listed.as_array().filter(|all| !all.is_empty()).cloned()
        });
        assert_eq!(approvals.len(), 1, "{approvals:?}");
        approve_as(&operator, approvals[0]["id"].as_str().unwrap());
        assert_has(held.join().unwrap(), "Successfully");
    });
}
