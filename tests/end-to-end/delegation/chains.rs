//! Whom an agent may act for, and for how long.

use std::thread;

use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Mesh, until};
use serde_json::json;

use super::{event, say, setup};

const ENFORCE: &str = "delegation: {enforce: true}";

fn agents<const N: usize>(mesh: &Mesh, names: [&str; N]) -> [Relay; N] {
    names.map(|name| Relay::join(mesh, name))
}

#[test]
fn a_user_cannot_have_agents_do_what_the_user_may_not() {
    let mesh = Mesh::with(setup(ENFORCE, ""));
    let [_planner, helper, payments] = agents(&mesh, ["planner", "helper", "payments"]);
    let ask = |user| {
        say(
            &mesh.client_of(user),
            "planner",
            "call helper call payments paid",
        )
    };
    assert_eq!([ask("ada"), ask("bob")], ["paid", "DENIED"]);
    assert_eq!(payments.messages().len(), 1);
    assert!(payments.baggage(0).len() < 64 && payments.baggage(0) != helper.baggage(0));

    let trail = mesh.trail();
    let by = |name: &str| {
        let mut events = trail.iter().rev();
        events
            .find(|event| event["spec"]["agent"]["name"] == name)
            .unwrap()
    };
    let first = by("bob");
    let refused = by("helper");
    let chain = &refused["metadata"]["chain"];
    assert_eq!(refused["spec"]["decision"]["policy"], "payments");
    assert_eq!(chain["request"], first["metadata"]["name"]);
    assert_eq!(chain["parent"], by("planner")["metadata"]["name"]);
    assert_eq!(chain["onBehalfOf"]["name"], "bob");
    let via = ["planner", "helper"].map(|name| format!("spiffe://mesh.local/agents/{name}"));
    assert_eq!(chain["via"], json!(via));
    assert!(first["metadata"]["chain"].is_null());
}

#[test]
fn an_agent_that_drops_its_chain_needs_permission_to_act_alone() {
    let alone = r#"permit (principal == Agent::"cron", action == Action::"act-alone", resource);"#;
    let mesh = Mesh::with(setup(ENFORCE, alone));
    let [planner, cron, _payments] = agents(&mesh, ["planner", "cron", "payments"]);
    assert_eq!(
        say(&mesh.client_of("bob"), "planner", "alone payments paid"),
        "DENIED"
    );
    assert_eq!(
        say(&cron.client(""), "planner", "call payments paid"),
        "paid"
    );
    assert_eq!(planner.client("").get("/v1/agents").status, 200);
}

#[test]
fn a_label_enforces_delegation_for_one_agent_also_through_a_third() {
    let mesh = Mesh::with(setup("", ""));
    let [_planner, _helper] = agents(&mesh, ["planner", "helper"]);
    let payments = Relay::start("payments");
    let labels = json!({"kgents.io/delegation": "enforce"});
    let interface = json!({"url": payments.url(), "binding": "JSONRPC", "version": "1.0"});
    let card = json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard",
        "metadata": {"name": "payments", "labels": labels},
        "spec": {
            "name": "payments", "description": "Pays.", "version": "1", "interfaces": [interface],
            "skills": [{"id": "pay", "name": "Pay", "description": "Pays."}],
        },
    });
    mesh.write("agents/payments.yaml", &card.to_string());
    let ada = mesh.client_of("ada");
    let bob = mesh.client_of("bob");
    until("the card", || {
        (say(&ada, "planner", "call payments paid") == "paid").then_some(())
    });
    for script in ["call payments paid", "alone helper call payments paid"] {
        assert_eq!(say(&bob, "planner", script), "DENIED", "{script}");
    }
    assert_eq!(say(&bob, "planner", "alone helper hello"), "hello");
}

#[test]
fn policies_see_the_user_its_groups_the_agents_between_and_the_first_data_class() {
    let policies = r#"
        forbid (principal is Agent, action == Action::"invoke", resource == Agent::"payments") unless {
          context has on_behalf_of && context.on_behalf_of in Group::"finance" &&
          context has via && context.via.contains(Agent::"planner") };
        forbid (principal, action == Action::"invoke", resource == Agent::"abroad")
        when { context has data_class && context.data_class == "eu" };"#;
    let mesh = Mesh::with(setup("", policies));
    let _agents = agents(&mesh, ["planner", "helper", "payments", "abroad"]);
    let token = mesh.token(&["--user", "amy", "--group", "finance"]);
    let member = kgents_tests::Client::new(mesh.url(), Some(&token));
    let other = mesh.client_of("amy");
    let script = "call helper call payments paid";
    assert_eq!(say(&member, "planner", script), "paid");
    assert_eq!(say(&other, "planner", script), "DENIED");
    assert_eq!(say(&member, "helper", "call payments paid"), "DENIED");
    let script = "call helper call abroad sent";
    assert_eq!(say(&other, "planner", script), "sent");
    assert_eq!(
        say(&other.with("x-kgents-data-class", "eu"), "planner", script),
        "DENIED"
    );
}

#[test]
fn a_changed_foreign_or_replayed_chain_is_refused_and_audited() {
    for yaml in [ENFORCE, ""] {
        let mesh = Mesh::with(setup(yaml, ""));
        let [planner, thief, _payments] = agents(&mesh, ["planner", "thief", "payments"]);
        let check = |agent: &Relay, baggage: &str, invalid: &str| {
            let answer = agent.client(baggage).say("/agents/payments", "paid");
            let chain = &event(&mesh, &answer)["metadata"]["chain"];
            assert_eq!(chain["invalid"].as_str().unwrap_or_default(), invalid);
            assert_eq!(chain["onBehalfOf"].is_null(), !invalid.is_empty());
            // Without enforcement, the agent may go on as itself.
            let is_refused = invalid == "CHANGED" || (!invalid.is_empty() && yaml == ENFORCE);
            assert_eq!(outcome(&answer), if is_refused { "DENIED" } else { "paid" });
        };
        let ada = mesh.client_of("ada").with("baggage", "tenant=a");
        let holding = thread::spawn(move || say(&ada, "planner", "hold"));
        let baggage = planner.baggage(0);
        assert!(baggage.ends_with(",tenant=a"), "{baggage}");
        check(&planner, &baggage, "");
        check(&thief, &baggage, "FOREIGN");
        check(&planner, &baggage.replace("chain=", "chain=0"), "CHANGED");
        planner.release();
        assert_eq!(holding.join().unwrap(), "released");
        check(&planner, &baggage, "ENDED");
    }
}

#[test]
fn a_chain_lasts_as_long_as_its_task_also_over_a_restart() {
    let listen = crate::sidecars::setup("").listen;
    let mut mesh = Mesh::with(kgents_tests::Setup {
        listen,
        ..setup(ENFORCE, "")
    });
    let [planner, _payments] = agents(&mesh, ["planner", "payments"]);
    let tasks = [0, 1].map(|_| say(&mesh.client_of("ada"), "planner", "task"));
    let pay = |index| say(&planner.client(&planner.baggage(index)), "payments", "paid");
    mesh.restart();
    assert_eq!([pay(0), pay(1)], ["paid", "paid"]);
    mesh.client_of("ada")
        .rpc("/agents/planner", "CancelTask", &json!({"id": tasks[0]}));
    assert_eq!([pay(0), pay(1)], ["DENIED", "paid"]);
    planner.finish();
    until("the mesh to ask for the task", || {
        (pay(1) == "DENIED").then_some(())
    });
}

#[test]
fn revoking_the_users_key_ends_what_agents_do_for_that_user() {
    let mesh = Mesh::with(setup("", ""));
    let [planner, _payments] = agents(&mesh, ["planner", "payments"]);
    let key = mesh.json(&["keys", "create", "--user", "ada"]);
    let ada = kgents_tests::Client::new(mesh.url(), key["key"].as_str());
    say(&ada, "planner", "task");
    let pay = || say(&planner.client(&planner.baggage(0)), "payments", "paid");
    assert_eq!(pay(), "paid");
    mesh.cli(&["keys", "revoke", key["id"].as_str().unwrap()])
        .ended(0);
    assert_eq!(pay(), "DENIED");
}
