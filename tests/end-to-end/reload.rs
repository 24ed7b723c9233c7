//! Changes to the mesh folder are reloaded.

use std::fs;

use kgents_tests::{Agent, Mesh, Setup, until};
use serde_json::{Value, json};

const EVERYONE: &str = "@id(\"open\") permit (principal in Group::\"everyone\", action in [Action::\"use\"], resource == Agent::\"echo\");";

#[test]
fn a_policy_applies_when_its_file_is_saved_and_ends_when_it_is_deleted() {
    let mesh = Mesh::start();
    let eve = mesh.client_of("eve");
    let status = || eve.say("/agents/echo", "hello").status;
    assert_eq!(status(), 404);
    mesh.write("policies/open.cedar", EVERYONE);
    until("the policy to apply", || (status() == 200).then_some(()));
    mesh.write(
        "policies/closed.cedar",
        "@id(\"closed\") forbid (principal == User::\"eve\", action, resource);",
    );
    until("the forbid to win", || (status() != 200).then_some(()));
    fs::remove_file(mesh.dir().join("policies/closed.cedar")).unwrap();
    until("the forbid to be gone", || (status() == 200).then_some(()));
    fs::remove_file(mesh.dir().join("policies/open.cedar")).unwrap();
    until("the permission to be gone", || {
        (status() == 404).then_some(())
    });
}

#[test]
fn an_agent_is_registered_updated_and_removed_with_its_card_file() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    let listed = |name: &str| {
        let listing = mesh.json(&["agents", "list"]);
        let agents = listing["agents"].as_array().unwrap().clone();
        agents.into_iter().find(|agent| agent["name"] == name)
    };
    mesh.write(
        "agents/parrot.yaml",
        &card(&agent, "planner", "Plans trips."),
    );
    let shown = until("the card's agent", || listed("planner"));
    assert_eq!(shown["description"], "Plans trips.", "{shown}");
    assert_eq!(
        mesh.client().say("/agents/planner", "hello").words(),
        "hello"
    );
    mesh.write(
        "agents/parrot.yaml",
        &card(&agent, "planner", "Plans journeys."),
    );
    until("the changed card", || {
        listed("planner").filter(|shown| shown["description"] == "Plans journeys.")
    });
    let removed = mesh.client().request("DELETE", "/v1/agents/planner").send();
    assert_eq!(
        removed.status, 422,
        "an agent from a file cannot be deleted by the API"
    );
    assert!(removed.text().contains("parrot.yaml"), "{}", removed.text());
    mesh.write("agents/parrot.yaml", "kind: nonsense\n");
    mesh.write("agents/other.json", &agent.card().to_string());
    until("the error to be logged", || {
        mesh.log().contains("parrot.yaml").then_some(())
    });
    assert_eq!(
        mesh.client().say("/agents/planner", "hello").words(),
        "hello",
        "the last good card stays"
    );
    fs::remove_file(mesh.dir().join("agents/parrot.yaml")).unwrap();
    until("the agent to be removed", || {
        listed("planner").is_none().then_some(())
    });
    assert!(until("the other card", || listed("parrot"))["name"] == "parrot");
    assert_eq!(mesh.client().say("/agents/planner", "hello").status, 404);
}

#[test]
fn saved_examples_apply_once_an_invalid_file_is_deleted() {
    let mesh = Mesh::start();
    let question = "how many tokens does the translation team have left?";
    let routes_to_b_gent = || {
        let query = json!({"text": question});
        mesh.client().post("/v1/route", &query).json()["agent"] == "b-gent"
    };
    assert!(routes_to_b_gent());
    mesh.write("routing/bad.yaml", "kind: nonsense\n");
    until("the error to be logged", || {
        mesh.log().contains("routing/bad.yaml").then_some(())
    });
    let counter_example = format!(
        "apiVersion: routing.kgents.io/v1\nkind: RoutingExamples\nmetadata: {{name: b-gent}}\n\
         spec: {{agent: b-gent, counterExamples: ['{question}']}}\n"
    );
    mesh.write("routing/good.yaml", &counter_example);
    fs::remove_file(mesh.dir().join("routing/bad.yaml")).unwrap();
    until("the counter-example to apply", || {
        (!routes_to_b_gent()).then_some(())
    });
    fs::remove_file(mesh.dir().join("routing/good.yaml")).unwrap();
    until("the counter-example to be removed", || {
        routes_to_b_gent().then_some(())
    });
    mesh.cli(&["router", "teach", "b-gent", "--not", question])
        .ended(0);
    until("`router teach` to apply", || {
        (!routes_to_b_gent()).then_some(())
    });
    mesh.cli(&["router", "teach", "b-gnt", question]).ended(1);
    // A mesh with only built-in agents is healthy.
    mesh.cli(&["router", "lint", "--strict"]).ended(0);
}

#[test]
fn a_saved_budget_applies() {
    let mesh = Mesh::start();
    let total = || -> Value {
        let answer = mesh.json(&["call", "b-gent", "balance of mesh"]);
        answer
            .pointer("/result/message/parts/1/data/allocated")
            .unwrap()
            .clone()
    };
    assert_eq!(total(), 500_000_000);
    let budget = |tokens: u32| {
        format!(
            "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: {{name: mesh}}\nspec: {{account: mesh, tokens: {tokens}, window: day}}\n"
        )
    };
    mesh.write("budgets/mesh.yaml", &budget(5_000));
    until("the smaller budget", || (total() == 5_000).then_some(()));
    let too_large = mesh.json(&["call", "b-gent", "allocate 6000 tokens to translation"]);
    let data = too_large.pointer("/result/message/parts/1/data").unwrap();
    assert_eq!(data["error"], "insufficient", "{too_large}");
    assert_eq!(data["available"], 5_000, "{too_large}");
}

#[test]
fn cards_listed_in_mesh_yaml_are_fetched_at_startup() {
    let agent = Agent::start();
    let mesh = Mesh::with(Setup {
        yaml: format!("agents: ['{}']\n", agent.card_url()),
        ..Setup::default()
    });
    until("the agent of mesh.yaml", || {
        let answer = mesh.client().say("/agents/parrot", "hello");
        (answer.status == 200).then_some(())
    });
}

fn card(agent: &Agent, name: &str, description: &str) -> String {
    format!(
        "apiVersion: a2a.kgents.io/v1\nkind: AgentCard\nmetadata: {{name: {name}}}\nspec:\n  description: {description}\n  \
         interfaces: [{{url: 'http://{}/rpc', binding: JSONRPC, version: '1.0'}}]\n  \
         skills: [{{id: plan, name: Plan, description: {description}, tags: [train]}}]\n",
        agent.address()
    )
}
