//! No way of writing a Budget, or of adding an agent, lifts a limit.

use kgents_tests::{Agent, Client, Mesh, Sidecar, until};
use serde_json::json;

use super::ledger::{ask, mesh_with, provider, used};
use super::{assert_has, budget, setup};

#[test]
fn a_budget_is_within_the_mesh_unless_it_is_separate_also_after_a_kill() {
    let provider = provider();
    let budgets = [
        (
            "mesh",
            "tokens: 9000000, cost: 1, window: total, perUser: {tokens: 5}",
        ),
        (
            "ada",
            "tokens: 1000000, window: month, user: ada@example.com",
        ),
        ("team", "tokens: 1000000"),
        ("bob", "tokens: 1000000, parent: team"),
        ("lab", "tokens: 1000000, separate: true"),
    ];
    let mut mesh = mesh_with(&provider, "", &budgets);
    let spend = |mesh: &Mesh, user| ask(mesh, user, json!({ "metadata": { "tokens": 250_000 } }));
    for user in ["lab", "ada@example.com", "bob"] {
        assert_eq!(spend(&mesh, user).status, 200, "{user}");
    }
    mesh.kill();
    mesh.up();
    assert_eq!(used(&mesh, "mesh"), (500_000, 1.0));
    for user in ["ada@example.com", "bob"] {
        assert_has(
            spend(&mesh, user).text(),
            "`mesh` has too little left of its cost limit",
        );
    }
    assert_eq!(spend(&mesh, "lab").status, 200);
    let parents = ["ada", "lab"].map(|name| mesh.json(&["budget", "show", name])["parent"].take());
    assert_eq!(parents, [json!("mesh"), json!(null)]);

    mesh.write(
        "budgets/bob.yaml",
        &budget("bob", "tokens: 1, parent: team, separate: true"),
    );
    assert_has(mesh.cli(&["check"]).ended(1).stdout, "spec.separate");
}

#[test]
fn an_emptied_budget_file_is_an_error_and_its_limit_stays() {
    let provider = provider();
    let mut mesh = mesh_with(&provider, "", &[("ada", "tokens: 1")]);
    let message = "budgets/ada.yaml: has no Budget";
    let empty_list = "apiVersion: v1\nkind: List\nitems: []\n";
    for text in ["", " \n\n", "# exported\n", "\u{feff}", "---\n", empty_list] {
        mesh.write("budgets/ada.yaml", text);
        assert_has(mesh.cli(&["check"]).ended(1).stdout, message);
    }
    until("the reload", || mesh.log().contains(message).then_some(()));
    assert_eq!(ask(&mesh, "ada", json!({})).status, 429);
    mesh.stop();
    assert_has(mesh.refuses_to_start().stderr, message);
}

const POLICY: &str = r#"permit (principal, action in Action::"use", resource);
    permit (principal is Agent, action == Action::"register", resource);"#;

fn mesh_for_agents() -> Mesh {
    let limit = budget("mesh", "tokens: 9000000, window: total");
    let files = [
        ("policies/all.cedar", POLICY),
        ("budgets/mesh.yaml", &limit),
    ];
    let mut setup = setup("limits: { claim_tokens: 500 }", &files);
    setup.listen = Some(kgents_tests::process::free_address());
    Mesh::with(setup)
}

fn until_spent(client: &Client, agent: &str, tokens: u64) {
    let path = format!("/agents/{agent}");
    let say = |text: &str| client.say(&path, text).json().get("result").cloned();
    until("the agent", || say("use 0"));
    assert!(say(&format!("use {tokens}")).is_some());
}

#[test]
fn usage_counts_in_full_only_while_an_administrator_has_added_the_agent() {
    let mut mesh = mesh_for_agents();
    let agent = Agent::start();
    let mut total = 0;
    let mut assert_charged = |mesh: &mut Mesh, tokens| {
        for _ in 0..2 {
            until_spent(&mesh.client_of("ada@example.com"), "parrot", 400_000);
            total += tokens;
            assert_eq!(used(mesh, "mesh").0, total);
            mesh.restart();
        }
    };
    mesh.add(&agent);
    assert_charged(&mut mesh, 400_000);
    let itself = Client::new(mesh.url(), Some(&mesh.token(&["--agent", "parrot"])));
    let registered = itself.post("/v1/agents", &json!({ "url": agent.card_url() }));
    assert!(registered.status < 300, "{}", registered.text());
    assert_charged(&mut mesh, 500);
}

#[test]
fn a_direct_call_of_the_operators_agent_is_charged_and_recorded_in_full_and_once() {
    let mesh = mesh_for_agents();
    let agent = Agent::start();
    mesh.add(&agent);
    let mut parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    let mut planner = Sidecar::join(&mesh, "planner", None);
    until_spent(&planner.client(), "parrot", 400_000);
    planner.stop();
    parrot.stop();
    assert_eq!(used(&mesh, "mesh").0, 400_000);
    let usage: Vec<_> = mesh
        .trail()
        .iter()
        .map(|event| event["spec"]["processing"].clone())
        .collect();
    assert!(usage.iter().any(|usage| usage["tokens"] == 400_000));
    assert!(usage.iter().all(|usage| usage["claimed_tokens"].is_null()));
}
