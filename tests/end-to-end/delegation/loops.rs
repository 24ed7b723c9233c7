//! Requests that would never end.

use kgents_tests::Mesh;
use kgents_tests::relay::Relay;

use super::{say, setup};

/// The number of messages that these agents have received.
pub fn calls(agents: &[&Relay]) -> usize {
    agents.iter().map(|agent| agent.messages().len()).sum()
}

#[test]
fn two_agents_that_call_each_other_are_stopped_by_default() {
    let mesh = Mesh::with(setup("", ""));
    let [a, b] = ["a", "b"].map(|name| Relay::join(&mesh, name));
    assert_eq!(
        say(&mesh.client_of("ada"), "a", "bounce b"),
        "LOOP_DETECTED"
    );
    assert_eq!(calls(&[&a, &b]), 10);
}

#[test]
fn a_chain_is_stopped_at_its_depth_even_if_no_call_waits_for_the_next() {
    let mesh = Mesh::with(setup("delegation: {max_depth: 4}", ""));
    let a = Relay::join(&mesh, "a");
    assert_eq!(say(&mesh.client_of("ada"), "a", "first"), "first");
    let answers = [0, 1, 2, 3].map(|last| say(&a.client(&a.baggage(last)), "a", "again"));
    assert_eq!(answers, ["again", "again", "again", "LOOP_DETECTED"]);
}

#[test]
fn a_fan_out_is_stopped_by_its_repetitions_and_the_next_request_starts_afresh() {
    let mesh = Mesh::with(setup("delegation: {max_repeats: 12}", ""));
    let [a, b] = ["a", "b"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada");
    assert_eq!(say(&ada, "a", "fan 3 b"), "LOOP_DETECTED");
    assert!(calls(&[&a, &b]) <= 1 + 2 * 12);
    assert_eq!(say(&ada, "a", "call b hello"), "hello");
}

#[test]
fn neither_a_loop_nor_a_fan_out_exceeds_the_cap_of_the_caller_or_the_operator() {
    let mesh = Mesh::with(setup("delegation: {cap: {calls: 7}}", ""));
    let [a, b] = ["a", "b"].map(|name| Relay::join(&mesh, name));
    for (script, cap, expected) in [
        ("bounce b", "calls=4", 4),
        ("bounce b", "calls=400", 7),
        ("fan 4 b", "calls=6", 6),
    ] {
        let before = calls(&[&a, &b]);
        let ada = mesh.client_of("ada").with("x-kgents-cap", cap);
        assert_eq!(say(&ada, "a", script), "BUDGET_EXHAUSTED");
        assert_eq!(calls(&[&a, &b]) - before, expected, "{script} {cap}");
    }
    let careless = mesh.client_of("ada").with("x-kgents-cap", "dollars=5");
    assert_eq!(say(&careless, "a", "hello"), "INVALID_PARAMS");
}
