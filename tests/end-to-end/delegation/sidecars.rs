//! Chains between sidecars.

use std::thread;

use kgents_tests::process::free_address;
use kgents_tests::relay::Relay;
use kgents_tests::{Mesh, Setup, Sidecar, until};

use super::budgets::{used, with_model};
use super::loops::calls;
use super::{say, setup};

/// Starts agents that can all call each other directly.
pub fn pods<const N: usize>(mesh: &Mesh, names: [&str; N]) -> [(Relay, Sidecar); N] {
    let pods = names.map(|name| Relay::behind_sidecar(mesh, name));
    until_cards(&pods, &names);
    pods
}

/// Waits until each sidecar has the cards of these agents.
pub fn until_cards(pods: &[(Relay, Sidecar)], names: &[&str]) {
    for (_, sidecar) in pods {
        for name in names {
            let card = format!("/agents/{name}/.well-known/agent-card.json");
            until("the card", || {
                (sidecar.client().get(&card).status == 200).then_some(())
            });
        }
    }
}

#[test]
fn sidecars_enforce_a_chain_without_the_nucleus() {
    let mut mesh = Mesh::with(setup("delegation: {enforce: true}", ""));
    let [(planner, _a), (helper, _b), (payments, _c)] =
        pods(&mesh, ["planner", "helper", "payments"]);
    for user in ["ada", "bob"] {
        say(&mesh.client_of(user), "planner", "task");
    }
    let pay = |index| {
        say(
            &planner.client(&planner.baggage(index)),
            "helper",
            "call payments paid",
        )
    };
    assert_eq!([pay(0), pay(1)], ["paid", "DENIED"]);
    let chain = until("the shipped refusal", || {
        let is_refusal = |it: &serde_json::Value| it["spec"]["decision"]["outcome"] == "DENIED";
        Some(mesh.trail().into_iter().find(is_refusal)?["metadata"]["chain"].clone())
    });
    assert_eq!(chain["onBehalfOf"]["name"], "bob");

    mesh.kill();
    assert_eq!([pay(0), pay(1)], ["paid", "DENIED"]);
    assert_eq!(
        say(&helper.client(&helper.baggage(0)), "payments", "replayed"),
        "DENIED"
    );
    assert_eq!(say(&helper.client(""), "payments", "alone"), "DENIED");
    assert_ne!(
        say(&helper.client(&planner.baggage(0)), "payments", "stolen"),
        "stolen"
    );
    planner.finish();
    until("the task's end", || (pay(0) != "paid").then_some(()));
    assert!(
        payments
            .messages()
            .iter()
            .all(|it| it.body.contains("paid"))
    );
}

#[test]
fn a_chain_with_a_subject_is_not_called_ended_while_the_nucleus_is_down() {
    let mut mesh = Mesh::with(Setup {
        listen: Some(free_address()),
        ..setup("", "")
    });
    let [(planner, sidecar), _helper] = pods(&mesh, ["planner", "helper"]);
    let ada = mesh.client_of("ada").with("x-kgents-subject", "customer");
    say(&ada, "planner", "task");
    let go_on = || say(&planner.client(&planner.baggage(0)), "helper", "sent");
    assert_eq!(go_on(), "sent");

    mesh.kill();
    until("the sidecar to miss the nucleus", || {
        let log = sidecar.log();
        log.contains("cannot sync with the nucleus").then_some(())
    });
    let refusal = go_on();
    assert!(
        matches!(refusal.as_str(), "UNAVAILABLE" | "UNREACHABLE"),
        "{refusal}"
    );

    mesh.up();
    until("the task to go on", || {
        let answer = go_on();
        assert_ne!(answer, "DENIED");
        (answer == "sent").then_some(())
    });
}

#[test]
fn loops_and_fan_outs_end_between_sidecars_and_keep_their_cap() {
    let mut mesh = Mesh::with(setup("delegation: {max_repeats: 12}", ""));
    let [(a, _a), (b, _b)] = pods(&mesh, ["a", "b"]);
    let count = |client: &kgents_tests::Client, script| {
        let before = calls(&[&a, &b]);
        (say(client, "a", script), calls(&[&a, &b]) - before)
    };
    for client in [mesh.client_of("ada"), b.client("")] {
        let capped = client.with("x-kgents-cap", "calls=5");
        for script in ["bounce b", "fan 3 b"] {
            assert_eq!(count(&capped, script), ("BUDGET_EXHAUSTED".to_owned(), 5));
        }
    }
    mesh.kill();
    assert_eq!(
        count(&b.client(""), "bounce b"),
        ("LOOP_DETECTED".to_owned(), 9)
    );
    let (answer, calls) = count(&b.client(""), "fan 3 b");
    assert!(answer == "LOOP_DETECTED" && calls <= 25, "{answer} {calls}");
    assert_eq!(
        count(&b.client("").with("x-kgents-cap", "calls=5"), "hello").1,
        0
    );
}

#[test]
#[ignore = "slow"]
fn a_model_call_behind_two_sidecars_has_its_user_who_pays_for_it() {
    for charge in ["caller", "origin"] {
        let (mesh, _provider) = with_model(&format!("{{enforce: true, charge: {charge}}}"));
        let [(planner, _a), _helper] = pods(&mesh, ["planner", "helper"]);
        let ada = mesh.client_of("ada");
        assert_eq!(say(&ada, "planner", "call helper model m"), "200");
        assert_eq!(used(&mesh, "ada"), 20);
        let holding = thread::spawn(move || say(&ada, "planner", "hold"));
        let baggage = planner.baggage(1);
        planner.release();
        holding.join().unwrap();
        assert_eq!(say(&planner.client(&baggage), "helper", "late"), "DENIED");
    }
}
