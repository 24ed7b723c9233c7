//! Proposals to a mesh folder.

use std::fs;
use std::time::Duration;

use kgents_tests::{Client, Mesh, until};
use serde_json::{Value, json};

use super::{assert_has, budget, setup};

pub(super) const POLICY: &str = r#"permit (principal, action in [Action::"propose", Action::"approve"], resource) unless { principal == User::"eve" };
forbid (principal == User::"ivy", action == Action::"approve", resource);
permit (principal is Reflex, action, resource);"#;

fn start() -> Mesh {
    Mesh::with(setup(
        "health: { every: 200ms }",
        &[("policies/review.cedar", POLICY)],
    ))
}

fn draft(target: &str, content: &str) -> Value {
    json!({ "target": target, "content": content, "reason": "a test" })
}

/// Posts a request about a proposal, and waits until the proposal is final or needs an approval.
pub(super) fn settled(client: &Client, path: &str, body: &Value) -> Value {
    let answer = client.post(path, body).json();
    let Some(id) = answer["id"].as_str() else {
        return answer;
    };
    until("the proposal to settle", || {
        let now = client.get(&format!("/v1/proposals/{id}")).json();
        let is_busy =
            ["Pending", "Approved", "Merging", "RollingBack"].contains(&now["phase"].as_str()?);
        (!is_busy).then_some(now)
    })
}

pub(super) fn propose(client: &Client, target: &str, content: &str) -> Value {
    settled(client, "/v1/proposals", &draft(target, content))
}

pub(super) fn approve(client: &Client, proposal: &Value) -> Value {
    let path = format!("/v1/proposals/{}/approve", proposal["id"].as_str().unwrap());
    settled(client, &path, &json!({}))
}

fn examples(text: &str) -> String {
    format!(
        "apiVersion: routing.kgents.io/v1\nkind: RoutingExamples\nmetadata: {{ name: b-gent }}\nspec: {{ agent: b-gent, examples: ['{text}'] }}\n"
    )
}

#[test]
fn risk_decides_how_many_others_must_approve() {
    let mesh = start();
    let [ada, bob, cyd, eve] = ["ada", "bob", "cyd", "eve"].map(|name| mesh.client_of(name));
    let text = "what is left of the token budget";
    let low = propose(&ada, "RoutingExamples/b-gent", &examples(text));
    assert_eq!(
        [&low["risk"]["level"], &low["phase"]],
        ["low", "Merged"],
        "{low}"
    );

    let medium = propose(&ada, "Budget/ada", &budget("ada", "tokens: 500"));
    assert_eq!(
        [&medium["risk"]["level"], &medium["phase"]],
        ["medium", "Reviewing"]
    );
    assert_has(approve(&ada, &medium).to_string(), "their own");
    assert_has(approve(&eve, &medium).to_string(), "DENIED");
    assert_eq!(eve.get("/v1/proposals").json()["proposals"], json!([]));
    let merged = approve(&bob, &medium);
    assert_eq!(mesh.json(&["budget", "show", "ada"])["limit"], 500);
    for step in merged["steps"].as_array().unwrap() {
        assert_has(
            mesh.event(step["event"].as_str().unwrap())["spec"]["action"]["operation"].to_string(),
            step["phase"].as_str().unwrap(),
        );
    }

    let high = propose(
        &ada,
        "Policy/mine",
        "permit (principal == User::\"ada\", action, resource);",
    );
    assert_has(high["checks"].to_string(), "would change");
    assert_eq!(approve(&bob, &high)["phase"], "Reviewing");
    assert_has(approve(&bob, &high).to_string(), "already");
    assert_eq!(ada.get("/v1/status").status, 403);
    assert_eq!(approve(&cyd, &high)["phase"], "Merged");
    assert_eq!(
        ada.get("/v1/status").json()["proposals"]["auto_merged_today"],
        1
    );
}

#[test]
#[cfg(unix)]
fn a_merge_keeps_the_link_and_the_mode_of_its_file() {
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    let mesh = start();
    let file = mesh.scratch().join("ada.yaml");
    let link = mesh.dir().join("budgets/ada.yaml");
    fs::write(&file, budget("ada", "tokens: 7")).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    symlink(&file, &link).unwrap();
    let proposal = propose(
        &mesh.client_of("cyd"),
        "Budget/ada",
        &budget("ada", "tokens: 500"),
    );
    assert_eq!(
        approve(&mesh.client_of("bob"), &proposal)["phase"],
        "Merged",
        "{proposal}"
    );
    assert_has(fs::read_to_string(&file).unwrap(), "500");
    assert!(link.is_symlink());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o640);
}

#[test]
fn a_bad_or_overtaken_change_leaves_the_folder_as_it_was() {
    let mesh = start();
    let ada = mesh.client_of("ada");
    let bob = mesh.client_of("bob");
    mesh.write(
        "policies/review.test.yaml",
        "tests: [{ name: bob reviews, request: { as: bob, action: approve }, expect: allow }]",
    );
    for (target, content, cause) in [
        ("Policy/review", "// nothing\n".to_owned(), "bob reviews"),
        ("Policy/typo", "permit (".to_owned(), "typo.cedar"),
        ("Budget/ada", budget("mesh", "tokens: 9"), "is about `mesh`"),
        ("Scale/ada", "2".to_owned(), "Kubernetes"),
    ] {
        let failed = propose(&ada, target, &content);
        assert_eq!(failed["phase"], "Failed", "{failed}");
        assert_has(failed["steps"].to_string(), cause);
    }
    assert_eq!(
        ada.post("/v1/proposals", &draft("Policy/../mesh", ""))
            .status,
        400
    );

    let hidden = draft(
        "Policy/note",
        "// off: \rpermit (principal, action, resource);",
    );
    assert_eq!(ada.post("/v1/proposals", &hidden).status, 400);
    mesh.write("routing/ada.yaml", &examples("of another agent"));
    mesh.write("budgets/old/bob.yml", &budget("bob", "tokens: 1"));
    for target in ["RoutingExamples/ada", "Budget/bob"] {
        assert_has(
            ada.post(
                "/v1/proposals",
                &json!({ "target": target, "delete": true, "reason": "a test" }),
            )
            .text(),
            "alone in",
        );
    }
    let by_non_approver = propose(&mesh.client_of("ivy"), "Policy/operator", "junk").to_string();
    assert!(
        by_non_approver.contains("Failed") && !by_non_approver.contains("tester"),
        "{by_non_approver}"
    );

    let overtaken = propose(&ada, "Budget/ada", &budget("ada", "tokens: 500"));
    mesh.write("budgets/ada.yaml", &budget("ada", "tokens: 7"));
    assert_eq!(approve(&bob, &overtaken)["phase"], "Superseded");
    assert_has(
        fs::read_to_string(mesh.dir().join("budgets/ada.yaml")).unwrap(),
        "tokens: 7",
    );

    let card = format!(
        "apiVersion: a2a.kgents.io/v1\nkind: AgentCard\nmetadata: {{ name: gone }}\nspec: {{ description: Down, interfaces: [{{ url: 'http://{}/' }}] }}\n",
        kgents_tests::process::free_address()
    );
    let down = propose(&ada, "AgentCard/gone", &card);
    [bob, mesh.client()]
        .iter()
        .for_each(|client| drop(approve(client, &down)));
    until("the rollback", || {
        mesh.cli(&["proposals", "show", down["id"].as_str().unwrap()])
            .stdout
            .contains("rolled back")
            .then_some(())
    });
    assert!(!mesh.dir().join("agents/gone.yaml").exists());
}

#[test]
#[ignore = "slow"]
fn every_proposal_finishes_even_if_the_mesh_is_killed() {
    let mut mesh = start();
    let proposal_counts = |mesh: &Mesh| mesh.json(&["status"])["proposals"].clone();
    let begin = |mesh: &Mesh, text: &str| {
        let request = mesh.client().request("POST", "/v1/proposals");
        let draft = draft("RoutingExamples/b-gent", &examples(text));
        request.json(&draft).start().unwrap()
    };
    let kill_and_finish = |mesh: &mut Mesh| {
        mesh.kill();
        mesh.up();
        until("all proposals that need no review to finish", || {
            Some(proposal_counts(mesh)).filter(|counts| counts["pending"] == counts["human_queue"])
        });
    };
    // The first kill waits until its proposal is stored. On a busy machine the others come earlier.
    let _connection = begin(&mesh, "what is left of the token budget");
    let stored = until("the proposal to be stored", || {
        let listed = mesh.client().get("/v1/proposals").json();
        Some(listed["proposals"][0]["id"].as_str()?.to_owned())
    });
    kill_and_finish(&mut mesh);
    let killed = mesh.json(&["proposals", "show", &stored]);
    assert_eq!(killed["phase"], "Merged", "{killed}");
    for delay_ms in [1, 3, 6, 10, 20, 40] {
        let _connection = begin(&mesh, &format!("are {delay_ms} tokens left in the budget"));
        std::thread::sleep(Duration::from_millis(delay_ms));
        kill_and_finish(&mut mesh);
    }
    propose(
        &mesh.client(),
        "RoutingExamples/b-gent",
        &examples("what is left"),
    );
    let all = mesh.client().get("/v1/proposals").json()["proposals"]
        .as_array()
        .unwrap()
        .clone();
    assert!(
        all.iter()
            .all(|one| one["phase"] == "Merged" || one["phase"] == "Reviewing"),
        "{all:?}"
    );
    let merged = all.iter().find(|one| one["phase"] == "Merged").unwrap();
    let details = mesh.json(&["proposals", "show", merged["id"].as_str().unwrap()]);
    assert_eq!(
        details["after"],
        fs::read_to_string(mesh.dir().join("routing/b-gent.yaml")).unwrap()
    );
    mesh.verified();
}

#[test]
fn proposals_come_from_the_cli_the_mcp_tool_and_reflexes() {
    let reflex = format!(
        "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: more }}\nspec:\n  io_pattern: mesh-only\n  trigger: {{ request: {{ to: b-gent }} }}\n  then: [{{ propose: {} }}]\n",
        draft("Budget/by-reflex", &budget("by-reflex", "tokens: 5"))
    );
    let mesh = Mesh::with(setup(
        "",
        &[
            ("policies/review.cedar", POLICY),
            ("reflexes/more.yaml", &reflex),
        ],
    ));
    fs::write(
        mesh.scratch().join("it.yaml"),
        format!(
            "\u{feff}{}",
            budget("by-hand", "tokens: 5").replace('\n', "\r\n")
        ),
    )
    .unwrap();
    let own = mesh.json(&[
        "proposals",
        "create",
        "budget/by-hand",
        "--file",
        "it.yaml",
        "--reason",
        "a test",
    ]);
    assert_eq!(
        mesh.json(&["proposals", "reject", own["id"].as_str().unwrap()])["phase"],
        "Rejected"
    );
    let tool = json!({ "name": "kgents_propose", "arguments": draft("Budget/by-tool", &budget("by-tool", "tokens: 5")) });
    assert_has(
        mesh.client_of("ada")
            .mcp("/mcp", "tools/call", &tool)
            .send()
            .text(),
        "Reviewing",
    );
    until("the reflex's proposal", || {
        mesh.client()
            .say("/agents/b-gent", "how many tokens are left?");
        mesh.cli(&["proposals", "list"])
            .stdout
            .contains("by-reflex")
            .then_some(())
    });
}
