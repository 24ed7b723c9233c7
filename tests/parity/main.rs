//! Sends one table of requests to the native listener, to the gateway component on our
//! engine, and to the same component under Spin if it is installed. The responses must be
//! byte-identical.
//!
//! Audit event ids and task numbers differ between calls, so they are masked first. An agent's call
//! figures change with time, and are left out.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod events;
mod listeners;
mod mcp;
mod models;
mod normalized;
mod reflexes;
mod table;

use kgents_tests::Mesh;
use listeners::Listeners;
use normalized::Normalized;
use table::{CallerKind, REQUESTS};

#[test]
fn every_listener_gives_the_same_answer_to_every_request() {
    let listeners = Listeners::open();
    listeners.wait_for_training();
    let mut differences = Vec::new();
    for row in REQUESTS.lines().filter(|line| !line.trim().is_empty()) {
        let request = table::read(row);
        // The first call searches, and later ones hit the route cache.
        let _ = Normalized::of(&listeners.native(request.who), &request);
        let native = Normalized::of(&listeners.native(request.who), &request);
        for (name, listener) in listeners.others() {
            let other = Normalized::of(&listener.client(request.who), &request);
            if other != native {
                differences.push(format!(
                    "{} by {name}:\n  native {native}\n  {name} {other}",
                    request.name
                ));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Checks the native listener against the table, so that the listeners cannot all be wrong alike.
#[test]
fn the_native_listener_returns_the_statuses_in_the_table() {
    let listeners = Listeners::open();
    for row in REQUESTS.lines().filter(|line| !line.trim().is_empty()) {
        let request = table::read(row);
        let seen = Normalized::of(&listeners.native(request.who), &request);
        assert_eq!(seen.status, request.status, "{}: {seen}", request.name);
    }
}

#[test]
fn a_body_above_the_limit_is_refused_alike_at_every_listener() {
    let listeners = Listeners::open();
    for (principal, bytes) in [
        (CallerKind::Operator, 10 * 1024 * 1024),
        (CallerKind::Nobody, 100 * 1024),
    ] {
        let request = table::large(principal, bytes);
        let native = Normalized::of(&listeners.native(principal), &request);
        assert!(native.status == 413 || native.status == 401, "{native}");
        for (name, listener) in listeners.others() {
            assert_eq!(
                Normalized::of(&listener.client(principal), &request),
                native,
                "{name}"
            );
        }
    }
}

/// The one known difference: a gateway rejects a malformed request before the token is checked.
#[test]
fn only_the_native_listener_checks_the_token_of_a_malformed_request() {
    let listeners = Listeners::open();
    let request = table::read("malformed | forged | POST / | 401 | {\"jsonrpc\":");
    assert_eq!(
        Normalized::of(&listeners.native(CallerKind::Forger), &request).status,
        401
    );
    let before = listeners.mesh.trail().len();
    for (name, listener) in listeners.others() {
        let seen = Normalized::of(&listener.client(CallerKind::Forger), &request);
        assert_eq!(seen.status, 200, "{name}: {seen}");
        assert!(seen.body().contains("JSON_PARSE"), "{name}: {seen}");
    }
    assert_eq!(
        listeners.mesh.trail().len(),
        before,
        "the gateway must not forward the request"
    );
}

#[test]
fn a_gateway_with_an_invalid_token_hides_the_cause_from_callers() {
    let mesh = Mesh::start();
    let token = mesh.token(&[]);
    // A user token is not valid as a gateway token.
    let app = listeners::gateway(&kgents_tests::Runtime::Ours, mesh.url(), &token);
    let answer = app.client(Some(&token)).say("/agents/echo", "hello");
    let refusal = answer.refusal();
    assert_eq!(refusal.reason, "UNAVAILABLE", "{}", answer.text());
    assert!(!answer.text().contains(&token));
}

#[test]
fn a_gateway_without_a_nucleus_says_that_the_mesh_is_unavailable() {
    let mesh = Mesh::start();
    let caller = mesh.token(&[]);
    let gateway = mesh.token(&["--gateway", "edge"]);
    let url = mesh.url().to_owned();
    drop(mesh);
    let app = listeners::gateway(&kgents_tests::Runtime::Ours, &url, &gateway);
    let answer = app.client(Some(&caller)).say("/agents/echo", "hello");
    assert_eq!(answer.refusal().reason, "UNAVAILABLE", "{}", answer.text());
    assert_eq!(answer.status, 503);
}
