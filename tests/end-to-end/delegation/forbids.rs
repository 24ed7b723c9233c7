//! A user's policies in the calls that agents make for her, with the settings of `kgents init` or none.

use std::thread;

use kgents_tests::relay::Relay;
use kgents_tests::{Client, Mesh, until};
use serde_json::json;

use super::budgets::{used, with_model};
use super::sidecars::pods;
use super::{say, setup};

/// The command that a refusal advises, as arguments of `kgents`.
fn advised(refusal: &str) -> Vec<&str> {
    let command = refusal
        .split_once("`kgents ")
        .map(|(_, rest)| rest.split('`').next());
    let command = command
        .flatten()
        .unwrap_or_else(|| panic!("no command in {refusal}"));
    command.split(' ').collect()
}

#[test]
fn in_a_new_mesh_each_refusal_names_the_one_grant_that_is_missing() {
    let mesh = Mesh::start();
    let [planner, _payments] = ["planner", "payments"].map(|name| Relay::join(&mesh, name));
    let user = "ada@example.com";
    mesh.cli(&["access", "grant", "--user", user, "--agent", "planner"])
        .ended(0);
    say(&mesh.client_of(user), "planner", "task");
    let for_ada = planner.client(&planner.baggage(0));
    for caller in [["--calling-agent", "planner"], ["--user", user]] {
        let refusal = for_ada.say("/agents/payments", "paid").text();
        let command = advised(&refusal);
        assert_eq!(command[2..4], caller, "{refusal}");
        mesh.cli(&command).ended(0);
    }
    assert_eq!(say(&for_ada, "payments", "paid"), "paid");
    assert_eq!(say(&planner.client(""), "payments", "paid"), "paid");
}

#[test]
fn an_agents_model_call_needs_no_permit_of_its_user_but_obeys_her_forbid() {
    let (mesh, _provider) = with_model("{enforce: true}");
    let policies = r#"
        permit (principal is User, action in Action::"use", resource);
        permit (principal == Agent::"planner", action == Action::"infer", resource);
        forbid (principal == User::"bob", action == Action::"infer", resource);"#;
    mesh.write("policies/all.cedar", policies);
    let planner = Relay::join(&mesh, "planner");
    until("the policies", || {
        (say(&mesh.client_of("bob"), "planner", "model m") == "DENIED").then_some(())
    });
    assert_eq!(say(&mesh.client_of("ada"), "planner", "model m"), "200");

    let body = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}]});
    let alone = || planner.client("").post("/v1/chat/completions", &body);
    mesh.cli(&advised(&alone().text())).ended(0);
    assert_eq!(alone().status, 200);
}

#[test]
fn a_forbid_holds_after_the_answer_and_under_another_identity() {
    let mesh = Mesh::with(setup("", ""));
    let [planner, helper, _payments] =
        ["planner", "helper", "payments"].map(|name| Relay::join(&mesh, name));
    for (index, user, expected) in [(0, "ada", "paid"), (1, "bob", "DENIED")] {
        say(&mesh.client_of(user), "planner", "hello");
        let late = planner.client(&planner.baggage(index));
        assert_eq!(say(&late, "payments", "paid"), expected);
        assert_eq!(say(&late, "helper", "call payments paid"), expected);
    }
    say(&mesh.client_of("bob"), "planner", "task");
    let foreign = helper.client(&planner.baggage(2));
    assert_eq!(say(&foreign, "payments", "paid"), "DENIED");
}

#[test]
fn a_users_limit_is_not_escaped_under_another_identity_nor_charged_after_her_request() {
    let (mesh, _provider) = with_model("{}");
    let [planner, helper] = ["planner", "helper"].map(|name| Relay::join(&mesh, name));
    let body = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}]});
    let status = |agent: &Relay| {
        let client = agent.client(&planner.baggage(0));
        client.post("/v1/chat/completions", &body).status
    };
    let ada = mesh.client_of("ada");
    let holding = thread::spawn(move || say(&ada, "planner", "hold"));
    assert_eq!([status(&planner), status(&helper)], [200, 403]);
    planner.release();
    holding.join().unwrap();
    assert_eq!(status(&planner), 200);
    assert_eq!([used(&mesh, "ada"), used(&mesh, "planner")], [20, 40]);
}

#[test]
fn sidecars_apply_a_forbid_in_direct_calls_without_the_nucleus_also_after_the_answer() {
    let mut mesh = Mesh::with(setup("", ""));
    let [(planner, _a), (helper, _b), _payments] = pods(&mesh, ["planner", "helper", "payments"]);
    for user in ["ada", "bob"] {
        say(&mesh.client_of(user), "planner", "task");
    }
    let for_user = |index| -> Client { planner.client(&planner.baggage(index)) };
    let pay = |index| say(&for_user(index), "helper", "call payments paid");
    assert_eq!([pay(0), pay(1)], ["paid", "DENIED"]);
    mesh.kill();
    assert_eq!([pay(0), pay(1)], ["paid", "DENIED"]);
    let late = |index| say(&helper.client(&helper.baggage(index)), "payments", "paid");
    assert_eq!([late(0), late(1)], ["paid", "DENIED"]);
}
