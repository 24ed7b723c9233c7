//! What a rule sees, and how its changes combine with modes, policies, budgets and tenants.

use kgents_tests::http::message;
use kgents_tests::{Answer, until};
use serde_json::{Value, json};

use super::secret::{expand, is_leaked};
use super::upstream::{Upstream, chunk};
use super::{
    CHAT, TELLER, World, assert_tool_error, call_tool, chat, file, recorded, rule,
    send_tool_message,
};
use crate::governance::{assert_has, budget, setup};
use crate::tenants::cluster::{Cluster, Key, MESH};

/// The spec of a rule that denies a request or response whose text has `word`.
fn denying(phase: &str, trigger: &Value, word: &str) -> Value {
    json!({
        "trigger": { phase: trigger },
        "when": format!("{phase}.text.contains('{word}')"),
        "then": [{ "deny": { "reason": format!("found {word}") } }],
    })
}

#[test]
#[ignore = "slow"]
fn a_rule_in_audit_mode_changes_nothing_and_is_recorded() {
    let calls = json!({ "calls": ["models"] });
    let redact = json!({ "redact": { "detect": ["secret"] } });
    let changes =
        json!([redact, { "set": { "max_output_tokens": 20 } }, { "route": { "model": "medium" } }]);
    let rules = [
        (
            "change",
            json!({ "trigger": { "request": calls }, "then": changes }),
        ),
        ("deny", denying("request", &calls, "gossip")),
        (
            "redact",
            json!({ "trigger": { "response": calls }, "then": [redact] }),
        ),
    ];
    let world = World::start(&rules.map(|(name, mut spec)| {
        spec["mode"] = json!("audit");
        rule(name, &spec)
    }));
    let request = chat("small", &expand("gossip about $SECRET"));
    let response = json!({ "choices": [{ "message": { "content": expand("it is $SECRET") } }] });
    world.upstream.answer_with(&json!({ "body": response }));
    let answer = world.passed(|| world.ada.post(CHAT, &request));
    assert_eq!(world.upstream.last_call().json(), request);
    assert_eq!(answer.json(), response);

    let event = world.mesh.event(answer.header("kgents-event").unwrap());
    assert_eq!(event["spec"]["decision"]["outcome"], "ALLOWED");
    for (name, actions) in [
        ("change", &["redact", "set", "route"][..]),
        ("deny", &["deny"]),
        ("redact", &["redact"]),
    ] {
        let entry = recorded(&event, name).unwrap_or_else(|| panic!("no `{name}` in {event}"));
        assert_eq!(entry["mode"], "audit", "{entry}");
        for action in actions {
            assert_has(entry["actions"].to_string(), action);
        }
    }
    assert_eq!(
        recorded(&event, "redact").unwrap()["categories"],
        json!(["secret"])
    );
    assert!(!is_leaked(&event.to_string()), "{event}");
}

#[test]
fn policy_and_approval_apply_to_the_arguments_as_changed() {
    let policies = r#"
        @id("no-huge-refunds") forbid (principal, action == Action::"invoke", resource)
        when { context has tool && context.tool == "refund" && context.args.amount > 500 };
        @id("large-refunds") @approval("refunds above 100 need a person")
        permit (principal, action == Action::"invoke", resource)
        when { context has tool && context.tool == "refund" && context.args.amount > 100 };"#;
    let spec = json!({
        "trigger": { "request": { "calls": ["tools"] } },
        "when": "'instead' in request.arguments",
        "then": [{ "set": { "argument": "amount", "value": "${int(request.arguments['instead'])}" } }],
    });
    let world = World::start(&[
        rule("swap", &spec),
        file("policies/refunds.cedar", policies),
    ]);
    let ada = &world.ada;
    let refund = |amount: u32, instead: u32| json!({ "amount": amount, "instead": instead });
    for call in [call_tool, send_tool_message] {
        let refused = world.stopped(|| call(ada, "refund", &refund(5, 900)));
        assert_has(refused.text(), "no-huge-refunds");
        for amount in [300, 900] {
            world.passed(|| call(ada, "refund", &refund(amount, 5)));
            assert_eq!(world.last_arguments(), refund(5, 5));
        }
    }

    let held = world.stopped(|| send_tool_message(ada, "refund", &refund(5, 300)));
    assert_has(held.text(), "TASK_STATE_WORKING");
    let reviewer = world.mesh.client();
    let pending = reviewer.get("/v1/approvals?status=pending").json();
    let path = format!(
        "/v1/approvals/{}",
        pending["approvals"][0]["id"].as_str().unwrap()
    );
    assert_eq!(reviewer.get(&path).json()["arguments"], refund(300, 300));
    assert_eq!(
        reviewer.post(&format!("{path}/approve"), &json!({})).status,
        200
    );
    world.passed(|| call_tool(ada, "refund", &refund(5, 300)));
    assert_eq!(world.last_arguments(), refund(300, 300));
}

#[test]
#[ignore = "slow"]
fn policy_and_budget_apply_to_the_model_as_changed() {
    let forbid = r#"@id("not-large") forbid (principal == User::"bob", action == Action::"infer", resource)
        when { context.model == "large" };"#;
    let spec = json!({
        "trigger": { "request": { "calls": ["models"] } },
        "when": "request.model == 'medium'",
        "then": [{ "route": { "model": "large" } }],
    });
    let world = World::start(&[
        rule("upgrade", &spec),
        file("policies/models.cedar", forbid),
        file(
            "budgets/eve.yaml",
            &budget("eve", "tokens: 100000, cost: 1"),
        ),
    ]);
    for (user, status) in [("bob", 403), ("eve", 429)] {
        let client = world.mesh.client_of(user);
        world.passed(|| client.post(CHAT, &chat("small", "hello")));
        let refused = world.stopped(|| client.post(CHAT, &chat("medium", "hello")));
        assert_eq!(refused.status, status, "{user}: {}", refused.text());
    }
    let answer = world.passed(|| world.ada.post(CHAT, &chat("medium", "hello")));
    assert_eq!(world.upstream.last_call().json(), chat("large", "hello"));
    let event = world.mesh.event(answer.header("kgents-event").unwrap());
    assert_eq!(
        event["spec"]["processing"]["inference"]["model"], "large",
        "{event}"
    );
}

#[test]
#[ignore = "slow"]
fn a_rule_sees_the_end_of_a_text_of_four_mebibytes() {
    let calls = json!({ "calls": ["messages", "tools", "models"] });
    let rules = [
        rule("with-calls", &denying("request", &calls, "gossip")),
        rule("without-calls", &denying("request", &json!({}), "rumour")),
    ];
    let world = World::with(setup("limits: { body: 8388608 }", &[]), &rules);
    let ada = &world.ada;
    let long = |word: &str| "harmless words. ".repeat(4 * 1024 * 1024 / 16) + word;
    let arguments = |word: &str| json!({ "query": long(word) });
    for word in ["gossip", "rumour"] {
        let refused = world.stopped(|| ada.say(TELLER, &long(word)));
        assert_has(refused.refusal().message, &format!("found {word}"));
    }
    let refused = world.stopped(|| call_tool(ada, "lookup", &arguments("gossip")));
    assert_tool_error(&refused, "found gossip");
    let mut request = chat("small", &long("gossip"));
    let refused = world.stopped(|| ada.post(CHAT, &request));
    assert_has(refused.text(), "found gossip");

    world.passed(|| ada.say(TELLER, &long("news")));
    world.passed(|| call_tool(ada, "lookup", &arguments("news")));
    request = chat("small", "rumour");
    world.passed(|| ada.post(CHAT, &request));
}

#[test]
#[ignore = "slow"]
fn a_rule_that_denies_on_the_text_of_a_response_delivers_nothing_of_its_stream() {
    let calls = json!({ "calls": ["messages", "models"] });
    let world = World::start(&[rule("no-gossip", &denying("response", &calls, "gossip"))]);
    let mut request = chat("small", "hello");
    request["stream"] = json!(true);
    let ask_model = |texts: [&str; 3]| {
        let deltas =
            texts.map(|text| json!({ "choices": [{ "index": 0, "delta": { "content": text } }] }));
        let events = [&deltas[..], &[json!("[DONE]")]].concat();
        world.upstream.answer_with(&json!({ "events": events }));
        world.ada.post(CHAT, &request)
    };
    let ask_agent = |texts: [&str; 3]| {
        let status = json!({ "state": "TASK_STATE_COMPLETED" });
        let last = json!({ "statusUpdate": { "taskId": "$TASK", "status": status } });
        let updates = texts
            .map(|text| chunk("$TASK", text))
            .into_iter()
            .chain([last]);
        let events: Vec<Value> = updates.map(|update| json!({ "result": update })).collect();
        world.upstream.answer_with(&json!({ "events": events }));
        world
            .ada
            .rpc(TELLER, "SendStreamingMessage", &message("hello"))
    };
    for ask in [&ask_model as &dyn Fn([&str; 3]) -> Answer, &ask_agent] {
        let refused = ask(["The opening. ", "Some gos", "sip."]).text();
        assert_has(&refused, "no-gossip");
        assert!(
            !refused.contains("opening") && !refused.contains("Some gos"),
            "{refused}"
        );
        let delivered = ask(["The opening. ", "Some gos", "pel."]).text();
        assert_has(&delivered, "The opening. ");
        assert_has(&delivered, "pel.");
    }
}

#[test]
#[ignore = "slow"]
fn the_limit_of_a_rule_without_calls_leaves_model_calls_alone() {
    let limit = json!({ "caller": "${request.caller}", "rate": "2/h", "for": "1h" });
    let spec = json!({ "trigger": { "request": { "from": "ada" } }, "then": [{ "limit": limit }] });
    let world = World::start(&[rule("slow", &spec)]);
    let ask_model = || world.passed(|| world.ada.post(CHAT, &chat("small", "hello")));
    for _ in 0..2 {
        world.passed(|| world.ada.say(TELLER, "hello"));
        ask_model();
    }
    let refused = world.stopped(|| world.ada.say(TELLER, "hello"));
    assert_eq!(refused.refusal().reason, "RATE_LIMITED");
    ask_model();
}

#[test]
#[ignore = "slow"]
fn each_caller_has_its_own_memory() {
    let count = "${(has(memory.calls) ? memory.calls : 0) + 1}";
    let spec = json!({
        "trigger": { "request": { "calls": ["tools"], "group_by": "caller" } },
        "memory": { "calls": { "type": "int" } },
        "then": [
            { "set": { "argument": "number", "value": count } },
            { "set": { "argument": "of", "value": "${group}" } },
            { "remember": { "calls": count } },
        ],
    });
    let world = World::start(&[rule("number-calls", &spec)]);
    for (user, number) in [("ada", 1), ("ada", 2), ("bob", 1), ("ada", 3), ("bob", 2)] {
        world.passed(|| call_tool(&world.mesh.client_of(user), "lookup", &json!({})));
        assert_eq!(
            world.last_arguments(),
            json!({ "number": number, "of": user })
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_tenants_rule_sees_only_the_calls_of_its_own_agents() {
    let upstream = Upstream::start();
    let providers = format!(
        "providers: {{ p: {{ url: '{}/v1', models: [small] }} }}",
        upstream.url()
    );
    let cluster = Cluster::start("share: { tokens: 100000 }", &providers);
    let apply = |kind, namespace, name, spec: &Value| {
        let key = Key::new(kind, namespace, name);
        cluster.apply(&key, &cluster.prepare(&key, spec), 1);
    };
    let infer = r#"permit (principal, action == Action::"infer", resource);"#;
    apply("Policy", MESH, "models", &json!({ "cedar": infer }));
    let (_, port) = upstream.url().rsplit_once(':').unwrap();
    for (tenant, agent) in [("nosy", "own"), ("quiet", "other")] {
        let url = format!("http://{agent}.{tenant}.svc.localhost:{port}/{agent}/rpc");
        let card = json!({ "description": "Answers", "interfaces": [{ "url": url }], "skills": [{ "id": agent }] });
        apply("AgentCard", tenant, agent, &card);
        apply(
            "Policy",
            tenant,
            "all",
            &json!({ "cedar": "permit (principal, action, resource);" }),
        );
    }
    for (name, phase, to) in [
        ("every-agent", "response", None),
        ("other-agent", "response", Some("other")),
        ("requests", "request", Some("own")),
        ("responses", "response", Some("own")),
    ] {
        let mut trigger = json!({ "calls": ["messages", "tools", "models"] });
        if let Some(agent) = to {
            trigger["to"] = json!(agent);
        }
        let redact = json!({ "redact": { "pattern": "hello|fine", "with": "seen" } });
        let spec = json!({ "trigger": { phase: trigger }, "then": [redact] });
        apply("Reflex", "nosy", name, &spec);
    }
    let arrived = || upstream.last_call().body;
    until("the tenant's rules", || {
        let answer = cluster.pod("quiet", "default").say("/agents/own", "hello");
        (answer.words() == "seen" && arrived().contains("seen")).then_some(())
    });
    for tenant in ["nosy", "quiet"] {
        let pod = cluster.pod(tenant, "default");
        assert_eq!(
            pod.say("/agents/other", "hello").words(),
            "fine",
            "{tenant}"
        );
        assert_has(arrived(), "hello");
        assert_has(pod.post(CHAT, &chat("small", "hello")).text(), "fine");
        assert_eq!(upstream.last_call().json(), chat("small", "hello"));
    }
}
