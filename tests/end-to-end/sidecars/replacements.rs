//! Sidecars run the replacements of the router and the policy decider.

use kgents_tests::{Sidecar, until};
use serde_json::{Value, json};

use super::{Pair, event_of};
use crate::governance::assert_has;
use crate::replacements::{components, configure, digest, rows, set_key, until_running};

/// Waits for a call that the caller's sidecar sends directly, and returns its `deciders`.
fn deciders_of_direct_call(pair: &Pair) -> Value {
    until("a direct call", || {
        let name = event_of(&pair.say("hello"));
        let mut event = until("its event", || {
            let is_of_call = |event: &Value| {
                let metadata = &event["metadata"];
                metadata["name"] == *name || metadata["callerEvent"] == *name
            };
            pair.mesh.trail().into_iter().find(is_of_call)
        });
        let is_direct = event["metadata"]["recordedBy"] == pair.planner.id();
        is_direct.then(|| event["metadata"]["deciders"].take())
    })
}

#[test]
fn a_sidecar_routes_with_the_replacement_until_the_key_is_removed() {
    let pair = Pair::start("");
    let route = |sidecar: &Sidecar| sidecar.client().say("/", "parrot").text();
    assert_has(route(&pair.planner), "result");
    let wasm = components::router();
    configure(&pair.mesh, "router", &wasm);
    until_running(&pair.mesh, "router", Some(&wasm));
    assert_has(pair.planner.log(), &digest(&wasm));
    assert_has(route(&pair.planner), "the replacement chooses nobody");
    let late = Sidecar::join(&pair.mesh, "late", None);
    assert_has(route(&late), "the replacement chooses nobody");

    set_key(&pair.mesh, None);
    until_running(&pair.mesh, "router", None);
    assert_has(route(&pair.planner), "result");
}

/// The replacement knows only the ids of the whole set, and a sidecar has a part of it.
#[test]
fn a_sidecar_that_cannot_run_the_policy_decider_is_named_and_cannot_bypass_it() {
    let pair = Pair::start("");
    assert_eq!(deciders_of_direct_call(&pair), Value::Null);
    configure(&pair.mesh, "policy", &components::policy(&pair.mesh));
    pair.until_refused("hello", "DENIED");
    let location = format!("sidecar {}", pair.planner.id());
    let rows = rows(&pair.mesh, "policy");
    let row = rows.iter().find(|row| row["location"] == location);
    assert_has(row.unwrap()["warning"].to_string(), "does not run sha256:");
    assert_has(pair.planner.log(), "cannot run a replacement here");

    set_key(&pair.mesh, None);
    pair.until_answered();
    assert_eq!(deciders_of_direct_call(&pair), Value::Null);
}

#[test]
#[ignore = "slow"]
fn sidecars_call_directly_under_a_whole_policy_decider_and_their_events_name_it() {
    let pair = Pair::start("");
    let wasm = components::copy_of_built_in("policy");
    configure(&pair.mesh, "policy", &wasm);
    until_running(&pair.mesh, "policy", Some(&wasm));
    let expected = json!({ "policy": digest(&wasm) });
    assert_eq!(deciders_of_direct_call(&pair), expected);
}
