//! `kgents policy`, shadow policies, n-gent and t-gent.

use kgents_tests::{Agent, Mesh};
use serde_json::json;

use super::{assert_has, setup};

const NO_EVE: &str =
    "@id(\"no-eve\")\nforbid (principal == User::\"eve\",action,resource == Agent::\"parrot\");\n";

#[test]
fn policies_are_checked_formatted_and_tested_without_a_mesh() {
    let tests = "\u{feff}tests:\r\n- { name: eve is out, request: { as: eve, action: invoke, resource: parrot }, expect: deny, by: no-eve }\r\n";
    let mesh = Mesh::folders(setup(
        "",
        &[
            ("policies/eve.cedar", NO_EVE),
            ("policies/eve.test.yaml", tests),
        ],
    ));
    let policy = |words: &[&str]| mesh.cli(&[&["policy"], words, &["mesh"]].concat());
    policy(&["check"]).ended(0);
    assert_has(policy(&["fmt", "--check"]).ended(1).stdout, "eve.cedar");
    policy(&["fmt"]).ended(0);
    policy(&["fmt", "--check"]).ended(0);
    assert_has(policy(&["test"]).ended(0).stdout, "1 passed, 0 failed");
    mesh.write("policies/eve.test.yaml", &tests.replace("deny", "allow"));
    assert_has(policy(&["test"]).ended(1).stdout, "no-eve");
    mesh.write("policies/eve.test.yaml", &tests.replace("invoke", "invoek"));
    assert_has(policy(&["test"]).ended(1).stdout, "invoek");
    mesh.write("policies/eve.cedar", "permit (");
    assert_has(policy(&["check"]).ended(1).stderr, "eve.cedar");
}

#[test]
fn decisions_are_explained_shadowed_and_replayed() {
    let more = r#"@id("no-ada") @shadow forbid (principal == User::"ada", action == Action::"invoke", resource);
        @id("watched") @audit permit (principal == User::"bob", action == Action::"invoke", resource);"#;
    let (mesh, agent) = (
        Mesh::with(setup(
            "",
            &[
                ("policies/eve.cedar", NO_EVE),
                ("policies/more.cedar", more),
            ],
        )),
        Agent::start(),
    );
    mesh.add(&agent);
    let decision = |user: &str| {
        let answer = mesh.client_of(user).say("/agents/parrot", "hello");
        mesh.event(answer.header("kgents-event").unwrap())["spec"]["decision"].clone()
    };
    let [ada, bob, eve] = ["ada", "bob", "eve"].map(decision);
    assert_eq!(
        [&ada["outcome"], &bob["audit_required"], &eve["policy"]],
        [&json!("ALLOWED"), &json!(true), &json!("no-eve")]
    );
    assert_has(ada["shadow"].to_string(), "no-ada");

    let calls = agent
        .seen()
        .iter()
        .filter(|seen| seen.line.starts_with("POST"))
        .count();
    let explained = mesh
        .cli(&["policy", "explain", "--as", "eve", "invoke", "parrot"])
        .ended(4)
        .stdout;
    ["no-eve", "allow-parrot"]
        .iter()
        .for_each(|id| assert_has(&explained, id));
    assert_has(
        mesh.client()
            .say("/agents/t-gent", "may eve call parrot, and why?")
            .words(),
        "no-eve",
    );
    assert_eq!(
        agent
            .seen()
            .iter()
            .filter(|seen| seen.line.starts_with("POST"))
            .count(),
        calls
    );
    assert_eq!(
        mesh.client_of("ada")
            .post(
                "/v1/policies/explain",
                &json!({ "as": "eve", "action": "ask" })
            )
            .status,
        403
    );

    std::fs::create_dir(mesh.scratch().join("draft")).unwrap();
    std::fs::write(
        mesh.scratch().join("draft/all.cedar"),
        "permit (principal, action, resource) unless { principal == User::\"bob\" };",
    )
    .unwrap();
    let replayed = mesh.json(&["policy", "replay", "--with", "draft"]);
    let changes = replayed["changes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| format!("{} {}", one["caller"], one["allowed"]));
    let changes = changes.collect::<Vec<_>>().join(" ");
    assert!(
        replayed["changed"] == 2 && changes.contains("eve") && changes.contains("bob"),
        "{replayed}"
    );
}

#[test]
fn n_gent_tells_a_caller_without_audit_only_of_its_own_events() {
    let policy = r#"permit (principal, action in Action::"use", resource == Agent::"n-gent");"#;
    let (mesh, agent) = (
        Mesh::with(setup("", &[("policies/n.cedar", policy)])),
        Agent::start(),
    );
    mesh.add(&agent);
    let (ada, bob) = (mesh.client_of("ada"), mesh.client_of("bob"));
    let task = ada.say("/agents/parrot", "begin").json()["result"]["task"]["id"].clone();
    ada.rpc("/", "CancelTask", &json!({ "id": task }));
    let question = format!("what happened to task {}?", task.as_str().unwrap());
    assert_has(ada.say("/agents/n-gent", &question).words(), "CancelTask");
    assert_has(
        bob.say("/agents/n-gent", &question).words(),
        "among your own: 0",
    );
    for asked in ["what did agent ada do today?", &question] {
        assert_has(
            mesh.cli(&["ask", asked]).ended(0).stdout,
            "ada SendMessage parrot",
        );
    }
    let tool = json!({ "name": "kgents_audit", "arguments": { "question": question } });
    assert_has(
        ada.mcp("/mcp", "tools/call", &tool).send().text(),
        "CancelTask",
    );
    for path in [
        "/v1/audit/events",
        "/v1/audit/files",
        "/v1/status",
        "/v1/compliance/holds",
    ] {
        assert_eq!(ada.get(path).status, 403, "{path}");
    }
}
