//! A callee's sidecar gets the rules of the callers that can reach its port, and no others.

use kgents_tests::{Agent, until};
use serde_json::json;

use super::cluster::{Cluster, Key, MESH};
use super::limits::open_agent;
use crate::sidecars::pod::Pod;

#[test]
#[ignore = "slow"]
fn a_callee_gets_the_rules_for_its_own_namespace_and_none_for_another_tenants_pods() {
    let cluster = Cluster::start("", "");
    let agent = Agent::start();
    open_agent(&cluster, ("acme", "shop"), &agent);
    let cedar = r#"permit (principal is Reflex, action == Action::"screen", resource);"#;
    let key = Key::new("Policy", MESH, "screen");
    cluster.apply(&key, &cluster.prepare(&key, &json!({ "cedar": cedar })), 1);
    for (name, caller) in [("watch-spy", "spy.zoo"), ("watch-clerk", "clerk.acme")] {
        let rule = json!({
            "trigger": { "request": { "from": caller } },
            "then": [{ "deny": { "reason": "not now" } }],
        });
        let key = Key::new("Reflex", MESH, name);
        cluster.apply(&key, &cluster.prepare(&key, &rule), 1);
    }
    let mut shop = Pod::start(&cluster.mesh, "shop.acme");
    until("the rule for its namespace", || {
        shop.snapshot();
        (!shop.mentions("watch-clerk").is_empty()).then_some(())
    });
    assert_eq!(shop.mentions("watch-spy"), [""; 0]);
    assert_eq!(shop.mentions("spy.zoo"), [""; 0]);
    let without_agent = Pod::start(&cluster.mesh, "courier.acme");
    assert_eq!(without_agent.mentions("watch-"), [""; 0]);
}
