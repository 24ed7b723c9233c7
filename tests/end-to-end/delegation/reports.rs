//! Chains in reports, alerts, approvals and the policy tools.

mod searches;

use kgents_tests::relay::{Relay, outcome};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh, until};
use serde_json::{Value, json};

use super::{say, setup};
use crate::governance::inference::generate;
use crate::governance::{assert_has, report};

/// A report that covers every event so far.
fn current_report(mesh: &Mesh) -> Value {
    let records = mesh.client().get("/v1/audit/events?limit=1").json()["next"]
        .as_u64()
        .unwrap();
    until("the events to be signed", || {
        Some(report(mesh, &[]))
            .filter(|it| it["proof"]["checkpoints"][0]["size"].as_u64() >= Some(records))
    })
}

/// The spending of an original caller, without its name.
fn spending_of(report: &Value, name: &str) -> Option<Value> {
    let callers = report["spending"]["by_original_caller"].as_array()?;
    let is_named = |one: &&Value| one["caller"].as_str().unwrap().ends_with(name);
    let mut found = callers.iter().find(is_named)?.clone();
    found.as_object_mut()?.remove("caller");
    Some(found)
}

#[test]
#[ignore = "slow"]
fn a_report_attributes_a_whole_request_to_its_original_caller() {
    let provider = Scripted::start(generate);
    let prices = "{ m: { input: 1000, output: 2000 } }";
    let yaml = format!(
        "providers: {{ p: {{ url: '{}/v1', models: [m], prices: {prices} }} }}",
        provider.url
    );
    let mesh = Mesh::with(setup(&yaml, ""));
    let _agents = ["planner", "writer"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada");
    let eve = mesh.client_of("eve");
    assert_eq!(
        say(&ada, "planner", "use 3 call writer use 4 model m"),
        "200"
    );
    assert_eq!(say(&eve, "planner", "alone writer use 5 hello"), "hello");

    let figures = current_report(&mesh);
    let usage = |requests: u64, calls: u64, agents: u64, models: u64, cost: u64| {
        Some(json!({
            "requests": requests, "calls": calls, "agent_tokens": agents, "model_tokens": models, "cost_micros": cost,
        }))
    };
    assert_eq!(spending_of(&figures, "/ada"), usage(1, 3, 7, 20, 30_000));
    assert_eq!(spending_of(&figures, "/eve"), usage(1, 1, 0, 0, 0));
    assert_eq!(spending_of(&figures, "/planner"), usage(1, 1, 5, 0, 0));
    assert_eq!(spending_of(&figures, "/writer"), None);
    std::fs::write(mesh.scratch().join("report.json"), figures.to_string()).unwrap();
    mesh.cli(&["compliance", "verify", "report.json"]).ended(0);

    let export = [
        "audit", "export", "-", "--format", "ocsf", "--caller", "writer",
    ];
    let exported = mesh.cli(&export).ended(0).json();
    assert_eq!(exported["unmapped"]["chain"]["onBehalfOf"]["name"], "ada");
}

#[test]
#[ignore = "slow"]
fn a_delegated_call_between_sidecars_is_attributed_once() {
    let mesh = Mesh::with(setup("", ""));
    let (planner, _first) = Relay::behind_sidecar(&mesh, "planner");
    let (_writer, _second) = Relay::behind_sidecar(&mesh, "writer");
    let eve = mesh.client_of("eve");
    until("both agents to be reachable", || {
        (say(&eve, "planner", "call writer hello") == "hello").then_some(())
    });
    let received = planner.messages().len();
    assert_eq!(
        say(&mesh.client_of("ada"), "planner", "call writer use 4 hello"),
        "hello"
    );
    assert_eq!(planner.messages().len(), received + 1);
    let operator = mesh.client();
    until("the events of both sidecars", || {
        let found = operator.get("/v1/audit/events?caller=planner").json();
        let is_for_ada = |event: &&Value| event["metadata"]["chain"]["onBehalfOf"]["name"] == "ada";
        (found["events"]
            .as_array()?
            .iter()
            .filter(is_for_ada)
            .count()
            >= 2)
            .then_some(())
    });
    let usage = spending_of(&current_report(&mesh), "/ada").unwrap();
    assert_eq!(
        [&usage["requests"], &usage["calls"], &usage["agent_tokens"]],
        [1, 2, 4]
    );
}

#[test]
#[ignore = "slow"]
fn residency_and_erasure_cover_every_call_of_a_chain() {
    let mesh = Mesh::with(setup("region: us-west-1", ""));
    let _agents = ["planner", "writer", "payments"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada").with("x-kgents-data-class", "eu");
    let ada = ada.with("x-kgents-subject", "customer-7");
    assert_eq!(
        say(&ada, "planner", "call writer call payments hello"),
        "hello"
    );

    let residency = current_report(&mesh)["residency"].clone();
    assert_eq!([&residency["elsewhere"], &residency["undeclared"]], [3, 0]);
    assert_has(residency["violations"].to_string(), "payments");
    let search = ["audit", "search", "--subject", "customer-7"];
    assert_eq!(mesh.json(&search)["matches"], 3);
    let erased = mesh.json(&["compliance", "erase", "--subject", "customer-7"]);
    assert_eq!(erased["clusters"][0]["events"], 3);
    let found = mesh.client().get("/v1/audit/events?subject=customer-7");
    assert_eq!(found.json()["events"], json!([]));
}

#[test]
#[ignore = "slow"]
fn a_request_in_a_loop_raises_one_anomaly_and_an_alert_that_names_it() {
    let mesh = Mesh::with(setup("delegation: { max_visits: 2 }", ""));
    let _agents = ["ping", "pong"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada");
    let operator = mesh.client();
    for count in [1, 2] {
        let answer = ada.say("/agents/ping", "fan 2 pong");
        assert_eq!(outcome(&answer), "LOOP_DETECTED");
        let command = format!(
            "kgents audit tree {}",
            answer.header("kgents-event").unwrap()
        );
        until("the alert", || {
            let alerts = operator.get("/v1/status").json()["alerts"].to_string();
            alerts.contains(&command).then_some(())
        });
        let anomalies = current_report(&mesh)["anomalies"].clone();
        let mut loops = anomalies.as_array().unwrap().clone();
        loops.retain(|one| one["kind"] == "loop" && one["count"].as_u64() > Some(1));
        assert_eq!(loops.len(), count, "{anomalies}");
        assert_has(anomalies.to_string(), &command);
        let counted = format!("kgents_anomalies_total{{kind=\"loop\"}} {count}\n");
        until("the metric", || {
            mesh.metrics().contains(&counted).then_some(())
        });
    }
    let why = operator.say("/agents/t-gent", "explain the last denial");
    assert_has(why.text(), "No policy refused it");
    let metrics = mesh.metrics();
    let gauge = metrics.lines().find(|line| line.contains("LoopDetected"));
    assert_has(gauge.unwrap(), "} 1");
}

#[test]
fn a_loop_alert_ends_when_its_agent_is_removed() {
    let mesh = Mesh::with(setup("delegation: { max_visits: 2 }", ""));
    let _agents = ["ping", "pong"].map(|name| Relay::join(&mesh, name));
    let answer = mesh.client_of("ada").say("/agents/ping", "fan 2 pong");
    assert_eq!(outcome(&answer), "LOOP_DETECTED");
    let subject = || {
        let status = mesh.client().get("/v1/status").json();
        let mut alerts = status["alerts"].as_array().unwrap().iter();
        let alert = alerts.find(|alert| alert["name"] == "LoopDetected")?;
        Some(alert["subjects"][0].as_str().unwrap().to_owned())
    };
    let agent = until("the alert", subject);
    mesh.cli(&["agents", "remove", &agent]).ended(0);
    until("the end of the alert", || subject().is_none().then_some(()));
}

#[test]
#[ignore = "slow"]
fn an_approval_shows_its_chain_and_is_bound_to_the_original_caller() {
    let policies = r#"
        @id("held") @approval("money") permit (principal is Agent, action == Action::"invoke", resource == Agent::"payments");
        permit (principal == User::"ada", action == Action::"approve", resource);"#;
    let webhook = Scripted::start(|_, reply| reply.json(&json!({})));
    let yaml = format!("approvals: {{ webhook: '{}' }}", webhook.url);
    let mesh = Mesh::with(setup(&yaml, policies));
    let [planner, payments] = ["planner", "payments"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada");
    let amy = mesh.client_of("amy");
    // Each open task keeps a chain valid.
    let first = ada.say("/agents/planner", "task");
    say(&amy, "planner", "task");
    let [for_ada, for_amy] = [0, 1].map(|index| planner.client(&planner.baggage(index)));
    let alone = planner.client("");
    let [task, of_amy, own] = [&for_ada, &for_amy, &alone].map(|it| say(it, "payments", "pay"));
    assert!(task != of_amy && task != own && of_amy != own);
    assert_eq!(say(&for_ada, "payments", "pay"), task);

    let [id, id_of_amy] = [&task, &of_amy].map(|task| task.strip_prefix("kgents-").unwrap());
    let request = first.header("kgents-event").unwrap();
    let chain = json!({ "onBehalfOf": "user/ada", "via": ["agent/planner"], "request": request });
    assert_eq!(mesh.json(&["approvals", "show", id])["chain"], chain);
    assert_has(mesh.cli(&["approvals", "show", id]).stdout, "user/ada");
    let notice = until("the notification", || {
        let mut bodies = webhook.received().into_iter().map(|request| request.json());
        bodies.find(|body| body["approval"]["chain"] == chain)
    });
    assert_has(notice["text"].to_string(), "on behalf of `user/ada`");

    let decide = |client: &Client, id: &str, verb: &str| {
        client.post(&format!("/v1/approvals/{id}/{verb}"), &json!({}))
    };
    assert_eq!(decide(&ada, id, "approve").status, 403);
    let seen = amy.get(&format!("/v1/approvals/{id_of_amy}")).json();
    assert!(seen["status"] == "pending" && seen["arguments"].is_null());
    assert_eq!(
        decide(&amy, id_of_amy, "deny").json()["status"],
        "cancelled"
    );
    mesh.cli(&["approvals", "approve", id]).ended(0);

    let read = |client: &Client| client.rpc("/agents/payments", "GetTask", &json!({ "id": task }));
    for other in [&for_amy, &alone] {
        assert_eq!(read(other).refusal().reason, "TASK_NOT_FOUND");
    }
    assert!(payments.messages().is_empty());
    until("the approved message", || {
        let state = read(&for_ada).json()["result"]["status"]["state"].clone();
        (state == "TASK_STATE_COMPLETED").then_some(())
    });
    assert_eq!(payments.messages().len(), 1);
    let figures = current_report(&mesh);
    assert_eq!(
        figures["approvals"],
        json!({ "requested": 3, "approved": 1, "denied": 0 })
    );
    assert_eq!(spending_of(&figures, "/ada").unwrap()["calls"], 2);
}

#[test]
#[ignore = "slow"]
fn explain_policy_tests_and_replay_decide_a_chain_as_the_exchange_does() {
    let policies = r#"
        @id("not-via-writer") forbid (principal, action == Action::"invoke", resource == Agent::"payments")
        when { context has via && context.via.contains(Agent::"writer") };"#;
    let mesh = Mesh::with(setup("delegation: { enforce: true }", policies));
    let _agents = ["planner", "writer", "payments"].map(|name| Relay::join(&mesh, name));
    let mut tests = "tests:\n".to_owned();
    for (user, script, chain, policy) in [
        (
            "ada",
            "call payments ok",
            json!({ "on_behalf_of": "ada" }),
            None,
        ),
        (
            "eve",
            "call payments ok",
            json!({ "on_behalf_of": "eve" }),
            Some("payments"),
        ),
        ("ada", "alone payments ok", json!({}), Some("default-deny")),
        (
            "ada",
            "call writer call planner call payments ok",
            json!({ "on_behalf_of": "ada", "via": ["planner", "writer"] }),
            Some("not-via-writer"),
        ),
    ] {
        let answer = say(&mesh.client_of(user), "planner", script);
        assert_eq!(answer, policy.map_or("ok", |_| "DENIED"), "{script}");
        let mut question = chain;
        question["as"] = "agent:planner".into();
        question["action"] = "invoke".into();
        question["resource"] = "payments".into();
        let found = mesh.client().post("/v1/policies/explain", &question).json();
        assert_eq!(found["allowed"], policy.is_none(), "{found}");
        assert_eq!(found["policy"], policy.unwrap_or("agents"), "{found}");
        let expect = policy.map_or("allow", |_| "deny");
        tests += &format!(
            "  - {}\n",
            json!({ "name": format!("{user}: {script}"), "request": question, "expect": expect })
        );
    }
    let explain = |words: &str| {
        mesh.cli(
            &format!("policy explain {words}")
                .split(' ')
                .collect::<Vec<_>>(),
        )
    };
    let denied = explain("--as planner --on-behalf-of eve invoke payments").ended(4);
    assert_has(denied.stdout, "/eve, on whose behalf");
    assert_has(
        explain("--as planner invoke writer").ended(4).stdout,
        "may not act-alone",
    );
    explain("--as tester stop-request").ended(0);
    assert_ne!(
        explain("--as eve --on-behalf-of ada invoke payments").code,
        0
    );

    // Returns the original callers whose decisions would change, and how many cannot be told.
    let replay = |condition: &str| {
        let active = std::fs::read_to_string(mesh.dir().join("policies/all.cedar")).unwrap();
        let text = format!(
            r#"{active} forbid (principal, action == Action::"invoke", resource == Agent::"payments")
            when {{ context has on_behalf_of && context.on_behalf_of {condition} }};"#
        );
        let request =
            json!({ "sources": [{ "name": "all.cedar", "text": text }], "since_seconds": 3600 });
        let found = mesh.client().post("/v1/policies/replay", &request).json();
        let changes = found["changes"].as_array().unwrap().iter();
        let changes = changes.filter_map(|one| Some(one["on_behalf_of"].as_str()?.to_owned()));
        (
            changes.collect::<Vec<_>>(),
            found["not_reproducible"].as_u64().unwrap(),
        )
    };
    let (unchanged, unknown) = replay(r#"== User::"nobody""#);
    assert!(unchanged.is_empty(), "{unchanged:?}");
    let (changed, _) = replay(r#"== User::"ada""#);
    assert!(
        changed.len() == 1 && changed[0].ends_with("/ada"),
        "{changed:?}"
    );
    assert_eq!(replay(r#"in Group::"interns""#), (vec![], unknown));

    mesh.write("policies/chains.test.yaml", &tests);
    assert_has(
        mesh.cli(&["policy", "test"]).ended(0).stdout,
        "ada: alone payments ok",
    );
}
