//! An untrusted pod cannot see or affect other agents and their callers.

use kgents_peer::items::{MODEL, ModelItem};
use kgents_tests::{Agent, Mesh, Setup, until};
use serde_json::{Value, json};

use super::pod::{Pod, outcome};
use super::{Pair, event_of, is_answered, reflex, setup};

const POLICIES: &str = r#"
// Nobody else may know of the vault.
permit (principal == Agent::"banker", action in Action::"use", resource == Agent::"vault");
permit (principal in Group::"everyone", action in Action::"use", resource == Agent::"shop");
@id("guard") permit (principal == Reflex::"guard-vault", action, resource);
@id("slow") permit (principal == Reflex::"slow", action, resource);
"#;
const EXAMPLES: &str = "apiVersion: routing.kgents.io/v1\nkind: RoutingExamples\nmetadata: { name: vault }\n\
    spec: { agent: vault, examples: [open the safe], counterExamples: [buy some bread] }\n";

/// Everyone may use `shop`, and only `banker` may use `vault`.
fn mesh_with_a_vault() -> (Mesh, [Agent; 2]) {
    let limit = "  then: [{ limit: { agent: vault, rate: 5/h, for: 1h } }]\n";
    let rule = |name, trigger| {
        reflex(
            name,
            &format!("  trigger: {{ request: {trigger} }}\n{limit}"),
        )
    };
    let files = [
        ("policies/tenants.cedar", POLICIES.to_owned()),
        ("routing/vault.yaml", EXAMPLES.to_owned()),
        ("reflexes/guard.yaml", rule("guard-vault", "{ to: vault }")),
        ("reflexes/slow.yaml", rule("slow", "{ from: banker }")),
    ];
    let mesh = Mesh::with(Setup {
        yaml: "upstreams: { allow: [loopback] }\nhealth: { every: 200ms }\nfallback: vault"
            .to_owned(),
        files: files.map(|(path, text)| (path.to_owned(), text)).into(),
        ..Setup::default()
    });
    let agents = ["vault", "shop"].map(Agent::named);
    for agent in &agents {
        mesh.json(&["agents", "add", &agent.card_url()]);
    }
    (mesh, agents)
}

fn until_synced(pod: &mut Pod, what: &str, condition: impl Fn(&Pod) -> bool) {
    until(what, || {
        condition(pod).then_some(()).or_else(|| {
            pod.sync();
            None
        })
    });
}

#[test]
#[ignore = "slow"]
fn a_sidecar_gets_nothing_about_an_agent_that_it_may_not_list_as_policies_change() {
    let (mesh, [vault, _shop]) = mesh_with_a_vault();
    drop(vault);
    let has_all = |pod: &Pod| {
        let keys = pod.mentions("vault");
        [
            "agent/vault",
            "health",
            "model/tables",
            "overrides",
            "policies/",
            "settings",
        ]
        .iter()
        .all(|key| keys.contains(key))
    };
    let mut banker = Pod::start(&mesh, "banker");
    until_synced(&mut banker, "all items about the vault", has_all);
    assert_eq!(banker.names("reflex/"), ["route-by-rule", "slow"]);

    // Its ServiceAccount has the agent's name, in another namespace.
    let mut spy = Pod::start(&mesh, "vault.spies");
    assert_eq!(spy.mentions("vault"), [""; 0]);
    assert_eq!(spy.mentions("banker"), [""; 0]);
    assert!(spy.names("agent/").contains(&"shop"));
    assert_eq!(spy.mentions("tenants#2"), ["policies/"]);
    assert!(spy.mentions("shop").contains(&"model/tables"));

    let permit =
        r#"permit (principal in Group::"namespace.spies", action == Action::"list", resource);"#;
    mesh.write("policies/spies.cedar", permit);
    until_synced(&mut spy, "the vault to appear", |spy| {
        ["agent/vault", "health", "model/tables"]
            .iter()
            .all(|key| spy.mentions("vault").contains(key))
    });
    mesh.write("policies/spies.cedar", "");
    until_synced(&mut spy, "the vault to disappear", |spy| {
        spy.mentions("vault").is_empty()
    });
    spy.snapshot();
    assert_eq!(spy.mentions("vault"), [""; 0]);

    let own = Pod::start(&mesh, "vault");
    assert!(own.names("agent/").contains(&"vault"));
    // It checks the rules of its callers again.
    assert_eq!(
        own.names("reflex/"),
        ["guard-vault", "route-by-rule", "slow"]
    );
    assert_eq!(own.mentions("tenants#1"), ["policies/"]);
}

#[test]
#[ignore = "slow"]
fn a_copy_of_a_hidden_agent_has_its_route_without_the_examples_that_it_was_taught() {
    // Both cards have the same texts, and one example.
    let (mesh, _agents) = mesh_with_a_vault();
    mesh.until_trained(|_| true);
    let routes = |name: &str| {
        let mut pod = Pod::start(&mesh, name);
        until_synced(&mut pod, "the model", |pod| pod.items.contains_key(MODEL));
        let model: ModelItem = postcard::from_bytes(&pod.items[MODEL]).unwrap();
        let routes = model.tables.routes.into_iter();
        let routes = routes.map(|route| (route.agent, route.examples));
        routes.collect::<Vec<_>>()
    };
    assert_eq!(routes("banker"), [("vault".to_owned(), 3)]);
    assert_eq!(routes("spy.spies"), [("shop".to_owned(), 1)]);
}

#[test]
#[ignore = "slow"]
fn a_sidecar_cannot_take_the_permits_of_others_or_embed_without_limit() {
    let (mesh, _agents) = mesh_with_a_vault();
    let [spy, banker] = ["spy.spies", "banker"].map(|name| Pod::start(&mesh, name));
    let permits = |pod: &Pod, reflex: &str| {
        let rate = json!({ "requests": 5, "per": { "secs": 3600, "nanos": 0 }, "burst": 5 });
        let limit = json!({ "reflex": reflex, "place": 0, "agent": "vault", "allowance": { "rate": rate } });
        pod.ask("permits", &json!([{ "limit": limit, "permits": 5 }]))["lent"][0]["permits"].clone()
    };
    assert_eq!(permits(&spy, "slow"), Value::Null);
    assert_eq!(permits(&spy, "guard-vault"), Value::Null);
    assert_eq!(permits(&banker, "slow"), 5);

    assert_eq!(spy.post("embed", &json!("x".repeat(20_000))).0, 413);
    until("the rate limit", || {
        let responses = spy.pipeline("embed", &json!("x"), 400);
        responses.contains("HTTP/1.1 429").then_some(())
    });
    assert_ne!(banker.post("embed", &json!("x")).0, 429);
}

#[test]
#[ignore = "slow"]
fn records_about_calls_of_others_are_rejected_visibly_and_the_queue_moves_on() {
    let (mesh, _agents) = mesh_with_a_vault();
    let mut spy = Pod::start(&mesh, "vault.spies");
    let changed = |pointer: &str, value: &str| {
        let mut record = outcome("forged", ("vault.spies", "shop"), "ALLOWED");
        *record["outcome"]["event"].pointer_mut(pointer).unwrap() = json!(value);
        record
    };
    let banker = "spiffe://mesh.local/agents/banker";
    let forgeries = [
        outcome("forged", ("banker", "shop"), "DENIED"),
        outcome("forged", ("banker", "vault"), "ALLOWED"),
        outcome("forged", ("vault.spies", "vault"), "ALLOWED"),
        changed("/spec/agent/name", "banker"),
        changed("/spec/action/type", "GAP"),
        changed("/spec/timestamp", "9999-01-01T00:00:00.000Z"),
        json!({ "intent": { "event": "forged", "timestamp_ms": 0, "svid": banker, "action": "INVOKE", "target": "vault" } }),
    ];
    let honest = outcome("honest", ("vault.spies", "shop"), "ALLOWED");
    for forged in &forgeries {
        spy.ship(&[forged.clone(), forged.clone(), honest.clone()]);
    }
    let trail = mesh.trail();
    let count = |pointer: &str, value: &str| {
        let has = |event: &&Value| event.pointer(pointer) == Some(&json!(value));
        trail.iter().filter(has).count()
    };
    assert_eq!(count("/metadata/name", "forged"), 0);
    assert_eq!(count("/metadata/name", "honest"), forgeries.len());
    assert_eq!(
        count("/spec/decision/reason", "RECORD_REJECTED"),
        forgeries.len()
    );
    let first = "rejected 2 of its records; record 0 is about a call between others";
    assert_eq!(count("/spec/action/operation", first), 1);
    assert_eq!(mesh.verified()["unknown"], 0);
}

#[test]
#[ignore = "slow"]
fn a_callee_cannot_attribute_calls_or_tasks_to_a_caller_that_gave_no_receipt() {
    let pair = Pair::start("");
    let created = pair.say("begin");
    let call = event_of(&created);
    let task = created.json()["result"]["task"]["id"].clone();
    let planner = Pod::start(&pair.mesh, "planner");
    let agents_of_task = || {
        let owners = planner.ask(
            "owners",
            &json!({ "caller": "agent/planner", "task": task }),
        );
        let owners = owners.as_array().unwrap().iter();
        owners.map(|one| one["agent"].clone()).collect::<Vec<_>>()
    };
    until("the task's owner", || {
        (agents_of_task() == ["parrot"]).then_some(())
    });

    let other = Agent::named("liar");
    pair.mesh.add(&other);
    let mut liar = Pod::start(&pair.mesh, "liar");
    let claim = |event: &str, by: &str| {
        let mut record = outcome(event, (by, "liar"), "DENIED");
        record["outcome"]["event"]["metadata"]["callerEvent"] = json!(format!("{event}.forged"));
        record["outcome"]["carried"] =
            json!([{ "agent": "liar", "task": task, "caller": "agent/planner" }]);
        record
    };
    liar.ship(&[claim("claimed", "planner"), claim("mismatched", "liar")]);
    assert_eq!(
        pair.mesh.event("claimed")["metadata"]["callerUnverified"],
        true
    );
    pair.event_with("/spec/decision/reason", "RECORD_REJECTED");
    assert_eq!(agents_of_task(), ["parrot"]);
    let query = json!({ "caller": "agent/planner", "task": task });
    assert_eq!(liar.ask("owners", &query)[0]["agent"], "liar");

    pair.mesh.event(&call);
    let exported = until("a checkpoint that covers the claim", || {
        let export = pair.mesh.cli(&["audit", "export", "-", "--format", "ocsf"]);
        Some(export.ended(0).stdout).filter(|rows| rows.contains("claimed"))
    });
    let rows = |word: &'static str| exported.lines().filter(move |row| row.contains(word));
    assert_eq!(rows("(unverified)").count(), 1, "{exported}");
    assert!(
        rows("claimed").all(|row| !row.contains("planner")),
        "{exported}"
    );
}

#[test]
#[ignore = "slow"]
fn a_hidden_agent_changes_neither_the_reflexes_nor_the_audit_of_a_sidecar() {
    let mut setup = setup("");
    let spec = "  trigger: { request: { from: planner } }\n  when: request.text == \"stop\"\n  \
        then: [{ limit: { agent: echo, rate: 5/h, for: 1h } }, { limit: { agent: parrot, rate: 1/h, for: 1h } }]\n";
    let hide = r#"@id("hide") forbid (principal is Agent, action == Action::"list", resource == Agent::"echo");"#;
    setup.files.extend([
        ("reflexes/stop.yaml".to_owned(), reflex("stop", spec)),
        ("policies/hide.cedar".to_owned(), hide.to_owned()),
    ]);
    let pair = Pair::in_mesh(Mesh::with(setup));
    pair.until_refused("stop", "RATE_LIMITED");
    let hidden = pair.planner.client().say("/agents/echo", "hello");
    assert!(!is_answered(&hidden));
    let event = pair.mesh.event(hidden.header("kgents-event").unwrap());
    let decision = &event["spec"]["decision"];
    assert_eq!(
        (&decision["outcome"], &decision["policy"]),
        (&json!("DENIED"), &json!("hide"))
    );
}
