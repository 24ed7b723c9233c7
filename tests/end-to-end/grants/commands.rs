//! The commands, as an operator types them.

use std::fs;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh, until};
use serde_json::json;

use super::{GRANTS, can_call, revoke, serve, shop, start, succeeded, text, until_listed, words};
use crate::governance::assert_has;

const SUPPORT: &str = "access grant --group support --agent shop --tools lookup,search";
const POLICIES: &str = r#"
@id("sam-searches") permit (principal == User::"sam", action in Action::"use", resource == Agent::"shop")
when { action != Action::"invoke" || (context has tool && context.tool == "search") };
@id("no-refunds") forbid (principal in Group::"interns", action == Action::"invoke", resource)
when { context has tool && context.tool == "refund" };
@id("reviewers") permit (principal == User::"grace", action in [Action::"use", Action::"propose", Action::"approve"], resource);
@id("admins") permit (principal in Group::"admins", action, resource);
@id("helpdesk") permit (principal == User::"hal", action == Action::"explain", resource);
"#;

#[track_caller]
fn run(mesh: &Mesh, line: &str) -> String {
    mesh.cli(&words(line)).ended(0).stdout
}

#[track_caller]
fn id_of(mesh: &Mesh, line: &str) -> String {
    text(&mesh.json(&words(line))["id"]).to_owned()
}

fn key(mesh: &Mesh, flags: &str) -> Client {
    let key = run(mesh, &format!("keys create {flags}"));
    Client::new(mesh.url(), Some(key.trim()))
}

fn grant_files(mesh: &Mesh) -> usize {
    let files = fs::read_dir(mesh.dir().join("policies")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("grant-")).count()
}

#[test]
fn a_grant_counts_at_once_is_audited_and_survives_a_crash() {
    let server = Scripted::start(serve);
    let mut setup = shop(&server, POLICIES);
    setup.listen = Some(kgents_tests::process::free_address());
    let mut mesh = start(setup);
    let eve = key(&mesh, "--user eve --group support");
    let granted = run(&mesh, SUPPORT);
    assert!(can_call(&eve, "lookup") && !can_call(&eve, "refund"));
    let query = json!({ "name": "kgents_find_tools", "arguments": { "query": "a tool" } });
    let found = eve.mcp("/mcp?tools=search", "tools/call", &query).send();
    assert_has(found.text(), "shop__lookup");
    assert!(!found.text().contains("refund"), "{}", found.text());
    let id = id_of(
        &mesh,
        "access grant --group support --agent shop --tools search,lookup,search",
    );
    let summary = "group support may use the tools lookup, search of shop";
    assert_eq!(granted, format!("granted {id}: {summary}\n"));
    assert_has(run(&mesh, SUPPORT), "already granted");
    assert_eq!(grant_files(&mesh), 1);
    for question in ["", " --user eve", " --group support", " --agent shop"] {
        assert_has(run(&mesh, &format!("access show{question}")), &id);
    }
    let eves = run(&mesh, "access show --user eve");
    assert!(
        eves.contains("tool lookup") && !eves.contains("refund"),
        "{eves}"
    );
    assert_has(run(&mesh, "access show --agent shop"), "sam-searches");

    let line = "access grant --user ada@acme.example --agent shop --tools refund --approval";
    assert_has(
        run(&mesh, line),
        "no API key has the user ada@acme.example yet",
    );
    assert_has(
        run(&mesh, "access show --user ada@acme.example"),
        "needs approval",
    );
    let ada = key(&mesh, "--user ada@acme.example --group support");
    let tools = ada.mcp("/mcp", "tools/list", &json!({})).send().text();
    assert!(
        tools.contains("shop__refund") && tools.contains("shop__lookup"),
        "{tools}"
    );
    key(&mesh, "--user ian --group interns");
    let forbidden = run(
        &mesh,
        "access grant --group interns --agent shop --tools refund,lookup",
    );
    assert_has(forbidden, "still denied by `no-refunds`: tool refund");
    run(&mesh, "access grant --calling-agent robot --agent shop");
    run(&mesh, "access grant --group support --models m-1,fast");
    run(&mesh, "policy fmt mesh");
    let checked = mesh.cli(&words("policy check mesh")).ended(0);
    let warnings = format!("{}{}", checked.stdout, checked.stderr);
    assert!(!warnings.contains("grant-"), "{warnings}");

    let sams = id_of(
        &mesh,
        "access grant --user sam --agent shop --tools lookup,search",
    );
    let revoked = run(&mesh, &format!("access revoke {sams}"));
    assert_has(
        revoked,
        "access remains through `sam-searches`: tool search\n",
    );
    mesh.kill();
    mesh.up();
    until_listed(&mesh.client());
    assert!(can_call(&eve, "lookup") && !can_call(&mesh.client_of("sam"), "lookup"));
    run(&mesh, &format!("access revoke {id}"));
    assert!(!can_call(&eve, "lookup"));

    let trail = mesh.trail();
    for kind in ["GRANT", "REVOKE_GRANT"] {
        let mut events = trail.iter().map(|event| &event["spec"]);
        let event =
            events.find(|it| it["action"]["type"] == kind && it["action"]["operation"] == summary);
        let event = event.expect(kind);
        assert_eq!(event["action"]["target"], format!("Policy/{id}"));
        assert_has(text(&event["agent"]["svid"]), "/users/");
    }
}

#[test]
fn a_grant_that_cannot_work_is_refused_and_changes_nothing() {
    let server = Scripted::start(serve);
    let mesh = start(shop(&server, POLICIES));
    for (flags, parts) in [
        ("--agent shoop", ["`shoop` not found", "desk, down"]),
        (
            "--agent shop --tools Lookup",
            ["no tool `Lookup`", "lookup, refund, search"],
        ),
        (
            "--agent shop --tools shop__lookup",
            ["no tool", "write `lookup`"],
        ),
        ("--agent shop --tools *", ["no tool `*`", "lookup"]),
        (
            "--agent shop --tools=",
            ["is empty", "lookup, refund, search"],
        ),
        (
            "--agent down --tools , --dry-run",
            ["is empty", "leave out --tools"],
        ),
        (
            "--agent echo --tools say",
            ["not an MCP server", "leave out --tools"],
        ),
        (
            "--agent down --tools lookup",
            ["has not listed its tools", "start the server"],
        ),
        ("--model m-3", ["`m-3`", "fast, m-1, m-2"]),
        ("--models=", ["is empty", "fast, m-1, m-2"]),
        (
            "--model m-1 --approval",
            ["cannot be used with", "--approval"],
        ),
    ] {
        let output = mesh.cli(&words(&format!("access grant --group support {flags}")));
        assert_ne!(output.code, 0, "{flags}");
        parts
            .iter()
            .for_each(|part| assert_has(&output.stderr, part));
    }
    let operator = mesh.client();
    for body in [
        json!({ "group": "support", "agent": "shop", "tools": [] }),
        json!({ "group": "a\nb", "agent": "shop" }),
        json!({ "user": "two words", "agent": "shop" }),
        json!({ "user": "ada", "group": "support", "agent": "shop" }),
    ] {
        assert_eq!(operator.post(GRANTS, &body).status, 400, "{body}");
    }
    assert_has(revoke(&operator, "operator").text(), "no grant has the ID");
    let unchecked = mesh.cli(&words(
        "access grant --group support --agent down --tools a --dry-run",
    ));
    assert_has(unchecked.ended(0).stderr, "were not checked");
    let yaml = run(&mesh, &format!("{SUPPORT} --dry-run"));
    assert_eq!(grant_files(&mesh), 0);

    let eve = key(&mesh, "--user eve --group support");
    run(&mesh, "access grant --user eve --agent shop --tools refund");
    mesh.write("policies/broken.cedar", "forbid (");
    let support = id_of(&mesh, SUPPORT);
    assert!(can_call(&eve, "lookup"));
    run(&mesh, &format!("access revoke {support}"));
    assert_eq!(grant_files(&mesh), 1);
    assert!(can_call(&eve, "refund") && !can_call(&eve, "lookup"));
    fs::remove_file(mesh.dir().join("policies/broken.cedar")).unwrap();

    mesh.write("policies/from-git.yaml", &yaml);
    until("the printed grant", || {
        can_call(&eve, "lookup").then_some(())
    });
    let printed = mesh.json(&words(SUPPORT));
    assert_eq!(
        (&printed["changed"], grant_files(&mesh)),
        (&json!(false), 1)
    );
    assert_has(
        revoke(&operator, text(&printed["id"])).text(),
        "from-git.yaml",
    );
}

#[test]
fn only_an_administrator_grants_and_concurrent_grants_all_count() {
    let server = Scripted::start(serve);
    let mesh = start(shop(&server, POLICIES));
    let request = |user: &str| json!({ "user": user, "agent": "shop", "tools": ["lookup"] });
    let operator = mesh.client();
    let users = ["u1", "u2", "u3", "u4", "u4", "u4"];
    let clients = users.map(|user| mesh.client_of(user));
    let ids = std::thread::scope(|scope| {
        let grant = |index: usize| {
            let granted = succeeded(&operator.post(GRANTS, &request(users[index])));
            assert!(can_call(&clients[index], "lookup"));
            text(&granted["id"]).to_owned()
        };
        let threads: [_; 6] = std::array::from_fn(|index| scope.spawn(move || grant(index)));
        threads.map(|thread| thread.join().unwrap())
    });
    assert_eq!(grant_files(&mesh), 4);

    let grace = mesh.client_of("grace");
    let with_key = key(&mesh, "--user root2 --group admins");
    for client in [&clients[0], &grace, &with_key] {
        assert_eq!(client.post(GRANTS, &request("mallory")).status, 403);
    }
    for client in [&clients[0], &grace] {
        assert_eq!(revoke(client, &ids[1]).status, 403);
        assert_eq!(client.post("/v1/access/explain", &json!({})).status, 403);
    }
    let hidden = mesh
        .client_of("hal")
        .post("/v1/access/explain", &json!({ "user": "u1" }));
    let hidden = succeeded(&hidden);
    assert_eq!([&hidden["access"], &hidden["grants"]], [&json!([]); 2]);

    std::thread::scope(|scope| {
        for (id, client) in ids.iter().zip(&clients).take(4) {
            let admin = &with_key;
            scope.spawn(move || {
                succeeded(&revoke(admin, id));
                assert!(!can_call(client, "lookup"));
            });
        }
    });
    assert_eq!(grant_files(&mesh), 0);

    // Even root cannot write a file where a folder is.
    let path = mesh.dir().join(format!("policies/{}.cedar", ids[0]));
    fs::create_dir(&path).unwrap();
    let refused = operator.post(GRANTS, &request("u1"));
    assert_has(refused.text(), "--dry-run");
    assert!(!can_call(&clients[0], "lookup"));
}

#[test]
fn a_grant_advises_an_api_key_only_for_an_agent_without_a_sidecar() {
    let mesh = Mesh::with(crate::sidecars::setup(""));
    let agent = kgents_tests::Agent::start();
    mesh.add(&agent);
    let _planner = kgents_tests::Sidecar::join(&mesh, "planner", None);
    for (caller, needs_key) in [("planner", false), ("robot", true)] {
        let grant = [
            "access",
            "grant",
            "--calling-agent",
            caller,
            "--agent",
            "parrot",
            "--dry-run",
        ];
        let notes = mesh.cli(&grant).ended(0).stderr;
        assert_eq!(notes.contains("keys create"), needs_key, "{notes}");
    }
}
