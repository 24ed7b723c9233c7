//! A Policy resource that is not in force raises an alert, and neither blocks nor lifts the others.

use kgents_tests::Agent;
use serde_json::json;

use super::cluster::{Cluster, Key};
use crate::health::alert_subjects::{until_ended, until_named};

const ALERT: &str = "PoliciesInvalid";

#[test]
fn a_tenants_permit_goes_and_its_forbid_stays_when_that_moves_to_an_invalid_policy() {
    let mut cluster = Cluster::start("", "");
    let agent = Agent::start();
    let address = agent
        .address()
        .replace("127.0.0.1", "own.team.svc.localhost");
    let card = json!({ "description": "Helps", "interfaces": [{ "url": format!("http://{address}/rpc") }] });
    let key = Key::new("AgentCard", "team", "own");
    cluster.apply(&key, &cluster.prepare(&key, &card), 1);
    let apply = |cluster: &Cluster, name: &str, policies: &[(&str, &str)]| {
        let text = |(effect, pod): &(&str, &str)| {
            format!(r#"{effect} (principal == Agent::"{pod}.team", action, resource);"#)
        };
        let cedar: String = policies.iter().map(text).collect();
        let key = Key::new("Policy", "team", name);
        cluster.apply(&key, &cluster.prepare(&key, &json!({ "cedar": cedar })), 1);
    };
    let allowed = |cluster: &Cluster| {
        let call = |pod| cluster.pod("team", pod).say("/agents/own", "hello");
        ["shop", "spy"].map(|pod| call(pod).status == 200)
    };
    let rules = [("permit", "shop"), ("permit", "spy"), ("forbid", "spy")];
    apply(&cluster, "rules", &rules);
    assert_eq!(allowed(&cluster), [true, false]);
    apply(&cluster, "bans", &[("forbd", "spy")]);
    apply(&cluster, "rules", &[("permit", "spy")]);
    assert_eq!(allowed(&cluster), [false, false]);
    cluster.mesh.restart();
    assert_eq!(allowed(&cluster), [false, false]);
    cluster.delete(&Key::new("Policy", "team", "bans"));
    assert_eq!(allowed(&cluster), [false, true]);
}

#[test]
fn an_invalid_policy_resource_raises_an_alert_until_it_is_corrected_or_deleted() {
    let mut cluster = Cluster::start("", "");
    let key = Key::new("Policy", "kgents", "residency");
    let apply = |cluster: &Cluster, action: &str| {
        let cedar = format!(r#"forbid (principal, action == Action::"{action}", resource);"#);
        cluster.apply(&key, &cluster.prepare(&key, &json!({ "cedar": cedar })), 1);
    };
    apply(&cluster, "invok");
    until_named(&cluster.mesh, ALERT, "Policy kgents/residency");
    cluster.mesh.restart();
    until_named(&cluster.mesh, ALERT, "Policy kgents/residency");
    apply(&cluster, "invoke");
    until_ended(&cluster.mesh, ALERT);

    // The last valid version stays in force.
    apply(&cluster, "infr");
    until_named(&cluster.mesh, ALERT, "Policy kgents/residency");
    cluster.delete(&key);
    until_ended(&cluster.mesh, ALERT);
}
