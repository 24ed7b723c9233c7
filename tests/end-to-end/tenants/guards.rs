//! A Reflex resource that could deny and is not in force.

use kgents_tests::{Agent, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, Key, MESH};

fn guard(to: Option<&str>) -> Value {
    let request = to.map_or(json!({}), |agent| json!({ "to": agent }));
    json!({
        "trigger": { "request": request }, "when": "request.text == \"secret\"",
        "then": [{ "deny": { "reason": "private" } }],
    })
}

#[test]
fn only_the_operators_missing_guard_makes_the_mesh_unready() {
    let cluster = Cluster::start("", "");
    let agent = Agent::start();
    let apply = |key: &Key, spec: &Value| cluster.apply(key, &cluster.prepare(key, spec), 1);
    let address = agent.address();
    let (_, port) = address.rsplit_once(':').unwrap();
    let url = format!("http://own.team.svc.localhost:{port}/rpc");
    let card = json!({ "description": "Helps", "interfaces": [{ "url": url }], "skills": [{ "id": "help" }] });
    apply(&Key::new("AgentCard", "team", "own"), &card);
    let permit = json!({ "cedar": "permit (principal, action, resource);" });
    apply(&Key::new("Policy", "team", "all"), &permit);
    let statuses = || {
        let call = |agent| cluster.operator.say(agent, "hello").status;
        let ready = cluster.operator.get("/readyz").status;
        [ready, call("/agents/own"), call("/agents/echo")]
    };
    for (name, to, expected) in [
        ("everything", None, [200, 200, 200]),
        ("foreign", Some("echo"), [200, 200, 200]),
        ("own", Some("own"), [200, 403, 200]),
    ] {
        cluster.fail_build(&Key::new("Reflex", "team", name), &guard(to));
        assert_eq!(statuses(), expected, "{name}");
    }
    let key = Key::new("Reflex", MESH, "filter");
    cluster.fail_build(&key, &guard(Some("echo")));
    assert_eq!(statuses(), [503, 403, 403]);
    let screen = json!({ "cedar": "permit (principal is Reflex, action, resource);" });
    apply(&Key::new("Policy", MESH, "screen"), &screen);
    apply(&key, &guard(Some("echo")));
    until("the rule to be in force", || {
        (statuses() == [200, 403, 200]).then_some(())
    });
}
