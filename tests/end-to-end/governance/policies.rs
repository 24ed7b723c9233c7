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
    let mesh = Mesh::with(setup(
        "",
        &[
            ("policies/eve.cedar", NO_EVE),
            ("policies/more.cedar", more),
        ],
    ));
    let agent = Agent::start();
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
        replayed["changed"] == 3
            && ["ada", "bob", "eve"]
                .iter()
                .all(|user| changes.contains(user)),
        "{replayed}"
    );
}

#[test]
fn n_gent_shows_only_a_callers_own_events_without_the_audit_permission() {
    let policy = r#"permit (principal, action in Action::"use", resource == Agent::"n-gent");"#;
    let mesh = Mesh::with(setup("", &[("policies/n.cedar", policy)]));
    let agent = Agent::start();
    mesh.add(&agent);
    let ada = mesh.client_of("ada");
    let bob = mesh.client_of("bob");
    let task = ada.say("/agents/parrot", "begin").json()["result"]["task"]["id"].clone();
    ada.rpc("/", "CancelTask", &json!({ "id": task }));
    let question = format!("what happened to task {}?", task.as_str().unwrap());
    assert_has(ada.say("/agents/n-gent", &question).words(), "CancelTask");
    assert_has(
        bob.say("/agents/n-gent", &question).words(),
        "among your own: 0",
    );
    for query in ["what did agent ada do today?", &question] {
        assert_has(
            mesh.cli(&["ask", query]).ended(0).stdout,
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

#[test]
fn a_replay_covers_every_action_that_a_request_needed() {
    let all = "permit (principal, action, resource);";
    let mesh = Mesh::with(setup("", &[("policies/all.cedar", all)]));
    let agent = Agent::start();
    mesh.add(&agent);
    // Returns the changed decisions as `ACTION RESOURCE`, and the number of requests that the
    // replay cannot reproduce.
    let replay = |rest: &str| {
        let sources = json!([{ "name": "all.cedar", "text": format!("{all}\nforbid ({rest};") }]);
        let request = json!({ "sources": sources, "since_seconds": 3600 });
        let found = mesh.client().post("/v1/policies/replay", &request).json();
        let changes = found["changes"].as_array().unwrap().iter();
        let changes =
            changes.map(|one| format!("{} {}", one["action"], one["resource"]).replace('"', ""));
        (
            changes.collect::<Vec<_>>(),
            found["not_reproducible"].as_u64().unwrap(),
        )
    };
    let replay_forbidding = |action: &str| {
        replay(&format!(
            r#"principal == User::"eve", action == Action::"{action}", resource)"#
        ))
    };
    let eve = mesh.client_of("eve");
    eve.say("/", "parrot");
    let task = eve.say("/agents/parrot", "begin").json()["result"]["task"]["id"].clone();
    eve.rpc("/", "GetTask", &json!({ "id": task }));
    eve.rpc("/", "CancelTask", &json!({ "id": task }));
    eve.say("/agents/b-gent", "how many tokens are left?");
    eve.say("/agents/t-gent", "may ada call parrot?");
    for path in ["/v1/status", "/v1/audit/events", "/v1/agents"] {
        assert_eq!(eve.get(path).status, 200);
    }
    assert_eq!(replay_forbidding("erase"), (vec![], 0));
    for change in [
        "ask ",
        "route parrot",
        "list parrot",
        "invoke b-gent",
        "read-task parrot",
        "cancel-task parrot",
        "balance mesh",
        "explain ",
        "observe ",
        "audit ",
    ] {
        let (changes, _) = replay_forbidding(change.split_once(' ').unwrap().0);
        assert!(
            changes.contains(&change.to_owned()),
            "{change}: {changes:?}"
        );
    }

    // This policy could change a decision, but the audit event lacks the data to tell.
    let listing =
        r#"principal == User::"eve", action == Action::"list", resource == Agent::"echo")"#;
    assert!(replay(listing).1 > 0);
    let interns = r#"principal in Group::"oauth.interns", action == Action::"ask", resource)"#;
    assert_eq!(replay(interns), (vec![], 0));
    eve.say("/agents/b-gent", "allocate 500 tokens to eve");
    assert_eq!(replay_forbidding("allocate").0, ["allocate eve"]);
    let large =
        r#"principal, action == Action::"allocate", resource) when { context.tokens > 100 }"#;
    assert_eq!(replay(large), (vec![], 1));
    eve.post("/v1/pheromones", &json!({ "type": "WARNING" }));
    assert_eq!(replay_forbidding("emit"), (vec![], 2));
}
