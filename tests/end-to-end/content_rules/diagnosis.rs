//! Warnings and faults of rules in the CLI, and `access grant --reflex`.

use kgents_tests::until_computed;
use serde_json::{Value, json};

use super::{TELLER, World, file, rule};
use crate::governance::assert_has;

fn state(world: &World, name: &str) -> Value {
    let path = format!("/v1/reflexes/{name}");
    let found = || Some(world.mesh.client().get(&path)).filter(|it| it.status == 200);
    until_computed("the rule", found).json()["state"].take()
}

#[test]
#[ignore = "slow"]
fn an_inactive_rule_prints_the_command_that_grants_only_what_it_needs() {
    let world = World::start(&[file("policies/rules.cedar", "")]);
    let mesh = &world.mesh;
    let command = "kgents access grant --reflex slow";
    let spec = json!({
        "io_pattern": "mesh-only",
        "trigger": { "request": { "calls": ["messages"], "to": "teller" } },
        "then": [
            { "limit": { "agent": "teller", "rate": "1/h", "for": "1h" } },
            { "limit": { "agent": "shop", "tool": "t${request.caller}", "factor": 0, "for": "1h" } },
            { "limit": { "model": "small", "factor": 0, "for": "1h" } },
            { "emit": { "type": "STATE" } },
            { "call": { "agent": "echo", "text": "hello" }, "when": "false" },
            { "propose": { "target": "Budget/a", "content": "", "reason": "" }, "when": "false" },
            { "count": { "name": "calls" } },
        ],
    });
    let (path, text) = rule("slow", &spec);
    mesh.write(&path, &text);
    assert_eq!(state(&world, "slow"), "inactive");
    world.passed(|| world.ada.say(TELLER, "hello"));
    for args in [
        &["reflex", "list"][..],
        &["reflex", "explain", "slow"],
        &["check"],
    ] {
        assert_has(mesh.cli(args).stdout, command);
    }
    assert_has(mesh.log(), command);
    let request = json!({ "reflex": "slow" });
    assert_eq!(world.ada.post("/v1/access/grants", &request).status, 403);

    let grant = mesh.json(&["access", "grant", "--reflex", "slow"]);
    let id = grant["id"].as_str().unwrap();
    assert_has(
        mesh.cli(&["access", "show"]).stdout,
        "reflex slow may emit on STATE, invoke on echo, limit on shop, limit on teller, limit on \
         the mesh, list on echo, propose on Budget/a, report on the mesh",
    );
    assert_eq!(
        (state(&world, "slow"), &grant["notes"]),
        (json!("running"), &json!([]))
    );
    // A warning about a policy names its file.
    assert!(!mesh.cli(&["check"]).stdout.contains(&format!("{id}.cedar")));
    world.passed(|| world.ada.say(TELLER, "hello"));
    world.stopped(|| world.ada.say(TELLER, "hello"));
    let again = mesh.json(&["access", "grant", "--reflex", "slow"]);
    assert_eq!(
        (&again["id"], &again["changed"]),
        (&grant["id"], &json!(false))
    );

    mesh.json(&["access", "revoke", id]);
    assert_eq!(state(&world, "slow"), "inactive");
    let unknown = mesh.cli(&["access", "grant", "--reflex", "slwo"]);
    assert_has(unknown.stderr, "no reflex is named `slwo`");
    // A built-in rule has no source in the folder.
    let built_in = mesh.json(&["access", "grant", "--reflex", "sense-and-warn"]);
    let sense = json!({ "action": "sense", "on": { "pheromone": "WARNING" } });
    assert_eq!(
        built_in["permits"],
        json!([{ "action": "emit", "on": "any" }, sense])
    );
}

#[test]
#[ignore = "slow"]
fn faults_and_a_caller_that_is_an_agent_are_reported() {
    let faulty = json!({
        "trigger": { "request": { "calls": ["messages"] } },
        "when": "request.headers['x-team'] == 'a'",
        "then": [{ "deny": { "reason": "no" } }],
    });
    let silent = json!({
        "trigger": { "response": { "calls": ["messages"], "from": "teller" } },
        "then": [{ "redact": { "detect": ["email"] } }],
    });
    let world = World::start(&[rule("faulty", &faulty), rule("silent", &silent)]);
    let mesh = &world.mesh;
    world.stopped(|| world.ada.say(TELLER, "hello"));
    let list = mesh.json(&["reflex", "list"]);
    let mut reflexes = list["reflexes"].as_array().unwrap().iter();
    let listed = reflexes.find(|it| it["name"] == "faulty").unwrap();
    assert_eq!(listed["faults"], 1);
    let reason = listed["last_fault"].as_str().unwrap();
    assert_has(reason, "cannot evaluate `when`");
    assert_has(mesh.cli(&["reflex", "list"]).stdout, reason);

    let report = mesh.cli(&["check"]).stdout;
    assert_has(&report, "without the header `x-team`");
    assert_has(&report, "write `to: teller`");
    let explained = mesh.cli(&["reflex", "explain", "silent"]).stdout;
    assert_has(explained, "from the caller teller");
    let needless = mesh.cli(&["access", "grant", "--reflex", "silent"]);
    assert_has(needless.stdout, "nothing to grant");
}
