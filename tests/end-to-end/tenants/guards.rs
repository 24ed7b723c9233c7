//! A Reflex resource that could deny and is not in force.

use kgents_tests::{Agent, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, Key, MESH};
use crate::governance::assert_has;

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

#[test]
fn a_guard_holds_calls_while_it_is_built_and_a_tenants_only_those_to_its_agent() {
    let cluster = Cluster::start("", "");
    let agent = Agent::start();
    let apply = |key: &Key, spec: &Value| cluster.apply(key, &cluster.prepare(key, spec), 1);
    let address = agent
        .address()
        .replace("127.0.0.1", "own.team.svc.localhost");
    let card = json!({
        "description": "Helps", "interfaces": [{ "url": format!("http://{address}/rpc") }],
        "skills": [{ "id": "secret" }],
    });
    apply(&Key::new("AgentCard", "team", "own"), &card);
    let permit = json!({ "cedar": "permit (principal, action, resource);" });
    apply(&Key::new("Policy", MESH, "all"), &permit);
    let operator = &cluster.operator;
    assert_eq!(operator.say("/", "secret").status, 200);
    let foreign = [("everything", None), ("foreign", Some("l-gent"))];
    for (name, to) in foreign {
        cluster.start_build(&Key::new("Reflex", "team", name), &guard(to));
    }
    // The question at `/` is routed to `own`.
    for (namespace, to, held, free) in [
        ("team", "own", &["/agents/own", "/"][..], "/"),
        (MESH, "echo", &["/agents/echo"], "/agents/l-gent"),
    ] {
        let key = Key::new("Reflex", namespace, "filter");
        let component = cluster.prepare(&key, &guard(Some(to)));
        cluster.start_build(&key, &guard(Some(to)));
        std::thread::scope(|scope| {
            let call = |path: &'static str| scope.spawn(move || operator.say(path, "secret"));
            let calls = Vec::from_iter(held.iter().copied().map(call));
            assert_eq!(operator.say(free, "l-gent").status, 200, "{namespace}");
            assert_eq!(operator.get("/readyz").status, 200, "{namespace}");
            let list = cluster.mesh.cli(&["reflex", "list"]).stdout;
            assert_has(list, &format!("{namespace}/filter: being compiled"));
            assert!(!calls.iter().any(|call| call.is_finished()), "{namespace}");
            cluster.apply(&key, &component, 1);
            for call in calls {
                assert_has(call.join().unwrap().text(), "private");
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn every_view_shows_why_a_reflex_resource_was_not_built_also_after_a_restart() {
    let mut cluster = Cluster::start("", "");
    let logs = json!({ "trigger": { "request": {} }, "then": [{ "log": { "text": "seen" } }] });
    cluster.fail_build(&Key::new("Reflex", "team", "notes"), &logs);
    let list = cluster.mesh.cli(&["reflex", "list"]).stdout;
    assert_has(&list, "team--notes: not loaded: ");
    cluster.fail_build(&Key::new("Reflex", MESH, "filter"), &guard(Some("echo")));
    for _ in 0..2 {
        let operator = cluster.mesh.client();
        let refused = operator.say("/agents/echo", "hello");
        assert_eq!(refused.status, 403);
        assert_has(refused.text(), "rustc");
        let why = ["why", refused.header("kgents-event").unwrap()];
        for arguments in [
            &why[..],
            &["reflex", "list"],
            &["reflex", "explain", "filter"],
            &["check"],
        ] {
            let output = cluster.mesh.cli(arguments);
            assert_has(output.stdout + output.stderr.as_str(), "rustc");
        }
        // The tenant's reflex is not counted.
        until("the alert to name the operator's reflex", || {
            let status = cluster.mesh.json(&["status"]).to_string();
            status.contains("`filter` did not load").then_some(())
        });
        cluster.mesh.restart();
    }
}
