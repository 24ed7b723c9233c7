//! A client that fixes its headers when it connects, as Python's `mcp` does, in a shared session.

use std::thread;

use kgents_tests::relay::Relay;
use kgents_tests::{Mesh, until};
use serde_json::json;

use super::{CART, Cart, Session, add_server, request, setup, text};
use crate::governance::assert_has;

const REFUSAL: &str = "may be another user's";

fn mesh_with_cart() -> (Mesh, Cart) {
    let mesh = Mesh::with(setup("delegation: {enforce: true}", ""));
    let cart = Cart::start();
    add_server(&mesh, "cart", &cart.url());
    (mesh, cart)
}

#[test]
#[ignore = "slow"]
fn a_shared_sessions_opening_chain_is_refused_once_another_user_is_served() {
    let (mut mesh, cart) = mesh_with_cart();
    let planner = Relay::join(&mesh, "planner");
    let ada = request(&mesh.client_of("ada"), "planner", &planner);
    let [own, all] = [CART, "/mcp"].map(|path| Session::open(&planner.client(&ada), path, "cart"));
    // Her own further requests lend nobody her rights.
    request(&mesh.client_of("ada"), "planner", &planner);
    assert_eq!(own.add(&planner.client(&ada)), "1");
    let bob = request(&mesh.client_of("bob"), "planner", &planner);

    mesh.restart();
    planner.connect(mesh.url(), Some(&mesh.token(&["--agent", "planner"])));
    let frozen = planner.client(&ada);
    let message = json!({"name": "kgents_call", "arguments": {"agent": "echo", "message": "hi"}});
    thread::scope(|scope| {
        let calls = [
            scope.spawn(|| own.add(&frozen)),
            scope.spawn(|| own.add_with(&frozen, &json!({"baggage": "session.id=7"}))),
            scope.spawn(|| text(&own.send(&frozen, "resources/read", &json!({"uri": "a://b"})))),
            scope.spawn(|| text(&own.send(&frozen, "resources/list", &json!({})))),
            scope.spawn(|| text(&own.send(&frozen, "prompts/list", &json!({})))),
            scope.spawn(|| text(&all.send(&frozen, "tools/call", &message))),
        ];
        for call in calls {
            let refusal = call.join().unwrap();
            assert_has(&refusal, REFUSAL);
            assert_has(&refusal, "open an MCP session per request");
        }
    });
    let trail = mesh.trail();
    let refused = trail.iter().map(|event| &event["spec"]["decision"]);
    let refused = refused.filter(|it| it["policy"] == "stale-chain" && it["outcome"] == "DENIED");
    assert_eq!(refused.count(), 6);
    assert_eq!(cart.used_sessions(), 1);

    // Tools are still listed, and a chain in `_meta` counts before the header's.
    assert_has(own.send(&frozen, "tools/list", &json!({})).text(), "Adds");
    let counts = [bob, ada].map(|user| own.add_with(&frozen, &json!({"baggage": user})));
    assert_eq!(counts, ["1", "2"]);
}

#[test]
#[ignore = "slow"]
fn a_sidecar_refuses_a_stale_chain_also_of_a_request_with_a_cap() {
    let (mesh, cart) = mesh_with_cart();
    let cases = [("a", true, false), ("b", false, true), ("c", false, false)];
    thread::scope(|scope| {
        for (name, is_ada_capped, is_bob_capped) in cases {
            let (agent, sidecar) = Relay::behind_sidecar(&mesh, name);
            let user = |name, is_capped| {
                if is_capped {
                    mesh.client_of(name).with("x-kgents-cap", "calls=100")
                } else {
                    mesh.client_of(name)
                }
            };
            let frozen = agent.client(&request(&user("ada", is_ada_capped), name, &agent));
            let session = Session::open(&frozen, CART, "cart");
            request(&user("bob", is_bob_capped), name, &agent);
            scope.spawn(move || {
                let _running = (&agent, &sidecar);
                assert_has(session.add(&frozen), REFUSAL);
            });
        }
    });
    assert_eq!(cart.used_sessions(), 0);
}

#[test]
#[ignore = "slow"]
fn sessions_per_request_and_chains_per_message_are_not_refused() {
    let (mesh, _cart) = mesh_with_cart();
    let begin =
        |user, name, agent: &Relay| agent.client(&request(&mesh.client_of(user), name, agent));

    // A session per request. The first call may wait until the second request opens its own.
    let planner = Relay::join(&mesh, "planner");
    let ada = begin("ada", "planner", &planner);
    let first = Session::open(&ada, CART, "cart");
    let bob = begin("bob", "planner", &planner);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| first.add(&ada));
        assert_eq!(Session::open(&bob, CART, "cart").add(&bob), "1");
        assert_eq!(waiting.join().unwrap(), "1");
    });
    // From then on, a request that opens no session delays nobody.
    let eve = begin("eve", "planner", &planner);
    let third = Session::open(&eve, CART, "cart");
    begin("joe", "planner", &planner);
    assert_eq!([third.add(&eve), first.add(&ada)], ["1", "2"]);

    // One session whose header changes, as with a header provider.
    let helper = Relay::join(&mesh, "helper");
    let ada = begin("ada", "helper", &helper);
    let shared = Session::open(&ada, CART, "cart");
    let bob = begin("bob", "helper", &helper);
    assert_eq!([shared.add(&bob), shared.add(&ada)], ["1", "1"]);
}

#[test]
#[ignore = "slow"]
fn other_servers_sessions_and_those_before_an_agents_restart_excuse_no_shared_session() {
    let (mesh, cart) = mesh_with_cart();
    let planner = Relay::join(&mesh, "planner");
    let begin = |user| planner.client(&request(&mesh.client_of(user), "planner", &planner));
    let joe = begin("joe");
    let earlier = Session::open(&joe, CART, "cart");
    planner.finish();
    until("the end of the first request", || {
        earlier.add(&joe).contains("no open call").then_some(())
    });
    assert_has(earlier.add(&joe), "no open call");

    let used = cart.used_sessions();
    let ada = begin("ada");
    let shared = Session::open(&ada, CART, "cart");
    Session::open(&begin("bob"), "/mcp", "cart");
    assert_has(shared.add(&ada), REFUSAL);
    assert_eq!(cart.used_sessions(), used);
}
