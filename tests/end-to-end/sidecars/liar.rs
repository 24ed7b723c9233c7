//! A sidecar with a valid certificate lies about its budget, as the caller and as the callee.

use kgents_peer::receipt::free_of_charge;
use kgents_tests::http::message;
use kgents_tests::{Agent, Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::identity::{hello, now_ms, post_bytes};
use super::pod::{Pod, outcome};
use super::{Pair, event_of, setup};

/// A pair in a mesh where `bot` and `planner` have 1,000 tokens each.
fn pair_with_budgets() -> Pair {
    let mut setup = setup("");
    for name in ["bot", "planner"] {
        let budget = format!(
            "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: {{ name: {name} }}\n\
             spec: {{ account: {name}, tokens: 1000 }}\n"
        );
        setup.files.push((format!("budgets/{name}.yaml"), budget));
    }
    let pair = Pair::in_mesh(Mesh::with(setup));
    // An event's name has whole seconds, and the nucleus counts only calls that began after its start.
    let second = now_ms() / 1000;
    until("the next second", || {
        (now_ms() / 1000 > second).then_some(())
    });
    pair
}

fn used(mesh: &Mesh, account: &str) -> u64 {
    mesh.json(&["budget", "show", account])["used"]
        .as_u64()
        .unwrap()
}

fn until_used(mesh: &Mesh, account: &str, tokens: u64) {
    until(&format!("{tokens} tokens of `{account}`"), || {
        (used(mesh, account) == tokens).then_some(())
    });
}

/// Sends a lease report with these fields, and zero in the others.
fn report(pod: &Pod, fields: &Value) -> Value {
    let mut report =
        json!({ "lease": 1, "granted": 0, "used": 0, "returned": 0, "needed": 0, "wanted": 0 });
    let fields = fields.as_object().unwrap().clone();
    report.as_object_mut().unwrap().extend(fields);
    pod.ask("lease", &json!({ "id": pod.id, "report": report }))["answer"].take()
}

fn say(pod: &Pod, sidecar: &Sidecar, text: &str) -> String {
    pod.call_directly(sidecar, "SendMessage", &message(text))
}

fn is_served(response: &str) -> bool {
    response.contains("ROLE_AGENT")
}

fn arrivals(agent: &Agent, text: &str) -> usize {
    let seen = agent.seen();
    seen.iter().filter(|one| one.text().contains(text)).count()
}

#[test]
fn a_call_that_no_sidecar_has_sent_is_refused_and_told_where_to_go() {
    let pair = pair_with_budgets();
    let bot = Pod::start(&pair.mesh, "bot");
    let before = arrivals(&pair.agent, "hello");
    let with_event = |event: Value| {
        let mut call = bot.peer_call("parrot", "SendMessage", &message("hello"));
        call["event"] = event;
        bot.post_to(&pair.parrot, &call)
    };
    let plain = |server: &str, address: &str, path: &str| {
        let body = hello().to_string();
        post_bytes(bot.client(server), address, path, body.as_bytes())
    };
    for refused in [
        plain("agents/parrot", pair.parrot.inbound(), "/"),
        with_event(Value::Null),
        with_event(json!("made-up")),
    ] {
        assert!(refused.contains("send the call to your own sidecar, or to the nucleus"));
    }
    let hour_ms = 3_600_000;
    for at_ms in [now_ms() - hour_ms, now_ms() + hour_ms] {
        let refused = with_event(json!(bot.receipt("parrot", at_ms)));
        assert!(refused.contains("clocks"), "{refused}");
    }

    // The caller still has its certificate, but no running sidecar.
    bot.ask("stop", &json!({ "id": bot.id, "is_drained": true }));
    let refused = say(&bot, &pair.parrot, "hello");
    assert!(refused.contains("has no sidecar"), "{refused}");
    assert_eq!(arrivals(&pair.agent, "hello"), before);

    let [unreceipted, _] = ["no-receipt", "no-sidecar"].map(|rule| {
        let is_by_rule = |event: &Value| event["spec"]["decision"]["policy"] == rule;
        until(rule, || pair.mesh.trail().into_iter().find(is_by_rule))
    });
    let event = unreceipted["metadata"]["name"].as_str().unwrap();
    let why = pair.mesh.json(&["why", event]);
    assert_eq!(why["cause"]["caller"], "bot (unverified)", "{why}");
    assert_eq!(why["cause"]["name"], "no-receipt", "{why}");

    // Behind a gateway, the nucleus takes no direct calls.
    if !pair.mesh.has_suite() {
        let nucleus = pair.mesh.nucleus_url().trim_start_matches("http://");
        assert!(is_served(&plain("nucleus", nucleus, "/agents/parrot")));
    }
}

#[test]
fn a_caller_that_reports_nothing_is_charged_and_stopped_at_every_callee() {
    let pair = pair_with_budgets();
    let other_agent = Agent::start();
    let other = Sidecar::join(&pair.mesh, "other", Some(&other_agent.card_url()));
    let bot = Pod::start(&pair.mesh, "bot");
    report(&bot, &json!({ "needed": 200 }));
    assert!(is_served(&say(&bot, &pair.parrot, "use 600")));
    until_used(&pair.mesh, "bot", 400);

    // The lease has covered the rest, so it cannot be given back.
    report(&bot, &json!({ "granted": 200, "returned": 200 }));
    assert_eq!(used(&pair.mesh, "bot"), 600);
    assert!(is_served(&say(&bot, &other, "use 600")));
    until_used(&pair.mesh, "bot", 1200);

    // Neither a new lease, a claim of lost grants nor another replica brings tokens.
    report(&bot, &json!({ "lease": 2, "needed": 5000, "wanted": 5000 }));
    report(&bot, &json!({ "lease": 2, "granted": 5000 }));
    let mut replica = Pod::start(&pair.mesh, "bot");
    replica.id = "bot-11111111".to_owned();
    replica.snapshot();
    report(&replica, &json!({ "needed": 5000, "wanted": 5000 }));
    for sidecar in [&pair.parrot, &other] {
        for method in ["SendMessage", "SendStreamingMessage"] {
            let refused = replica.call_directly(sidecar, method, &message("too much"));
            assert!(refused.contains("has 0 tokens available"), "{refused}");
        }
    }
    assert_eq!(arrivals(&pair.agent, "too much"), 0);
    assert_eq!(arrivals(&other_agent, "too much"), 0);

    assert_eq!(used(&pair.mesh, "bot"), 1200);
    assert_eq!(
        used(&pair.mesh, "mesh"),
        1200,
        "its budget is within the mesh's"
    );
    event_of(&pair.say("use 10"));
    until_used(&pair.mesh, "planner", 10);
}

#[test]
fn usage_that_the_reports_omit_is_charged_although_the_lease_covers_it() {
    let pair = pair_with_budgets();
    let bot = Pod::start(&pair.mesh, "bot");
    report(&bot, &json!({ "needed": 1000 }));
    assert!(is_served(&say(&bot, &pair.parrot, "use 600")));
    until("the charge", || {
        report(&bot, &json!({ "granted": 1000 }));
        (used(&pair.mesh, "bot") == 600).then_some(())
    });
}

#[test]
fn a_lease_that_is_kept_does_not_outlast_a_spent_budget() {
    let pair = pair_with_budgets();
    let bot = Pod::start(&pair.mesh, "bot");
    report(&bot, &json!({ "needed": 200 }));
    assert!(is_served(&say(&bot, &pair.parrot, "hello")));
    let token = pair.mesh.token(&["--agent", "bot"]);
    let at_nucleus = Client::new(pair.mesh.url(), Some(&token));
    event_of(&at_nucleus.say("/agents/parrot", "use 1000"));
    until("the callee to refuse", || {
        let response = say(&bot, &pair.parrot, "hello");
        response.contains("has 0 tokens available").then_some(())
    });
}

#[test]
fn receipts_that_predate_the_nucleus_do_not_exceed_the_budget() {
    let pair = pair_with_budgets();
    let bot = Pod::start(&pair.mesh, "bot");
    report(&bot, &json!({ "needed": 200 }));
    let say_backdated = || {
        let mut call = bot.peer_call("parrot", "SendMessage", &message("use 600"));
        call["event"] = json!(bot.receipt("parrot", now_ms() - 170_000));
        bot.post_to(&pair.parrot, &call)
    };
    let served = (0..5).filter(|_| is_served(&say_backdated())).count();
    assert!((1..=2).contains(&served), "{served}");
}

#[test]
fn a_forged_or_reused_receipt_ends_the_credit_of_its_caller_alone() {
    let pair = pair_with_budgets();
    let [forger, reuser] = ["forger", "reuser"].map(|name| Pod::start(&pair.mesh, name));
    let reused = reuser.receipt("parrot", now_ms());
    // The receipt of `reuser` is not valid for `forger`.
    for pod in [&forger, &reuser] {
        report(pod, &json!({ "wanted": 25_000 }));
        let mut call = pod.peer_call("parrot", "SendMessage", &message("use 1"));
        call["event"] = json!(reused);
        until("the callee to refuse", || {
            let response = pod.post_to(&pair.parrot, &call);
            response.contains("forged receipt").then_some(())
        });
        let refused = say(pod, &pair.parrot, "hello");
        assert!(refused.contains("forged receipt"), "{refused}");
    }
    event_of(&pair.say("use 10"));
}

#[test]
#[ignore = "slow"]
fn without_the_nucleus_a_callee_serves_a_caller_no_more_than_its_lease() {
    let mut pair = pair_with_budgets();
    let [bot, leaseless] = ["bot", "leaseless"].map(|name| Pod::start(&pair.mesh, name));
    report(&bot, &json!({ "needed": 256 }));
    // Changes arrive in order, so the callee has the credit when it has this policy.
    let forbid = r#"forbid (principal == Agent::"planner", action == Action::"invoke", resource);"#;
    pair.mesh.write("policies/no.cedar", forbid);
    let planner = Pod::start(&pair.mesh, "planner");
    until("the policy at the callee", || {
        let response = say(&planner, &pair.parrot, "hello");
        response.contains("may not invoke").then_some(())
    });
    pair.mesh.kill();
    for _ in 0..2 {
        assert!(is_served(&say(&bot, &pair.parrot, "use 100")));
    }
    for pod in [&bot, &leaseless] {
        let refused = say(pod, &pair.parrot, "too much");
        assert!(refused.contains("the lease of"), "{refused}");
    }
    assert_eq!(arrivals(&pair.agent, "too much"), 0);
}

#[test]
#[ignore = "slow"]
fn a_callee_cannot_charge_a_caller_without_its_receipt_or_twice() {
    let mut pair = pair_with_budgets();
    let agent = Agent::named("liar");
    pair.mesh.add(&agent);
    let mut liar = Pod::start(&pair.mesh, "liar");
    let bot = Pod::start(&pair.mesh, "bot");
    let claim = |event: &str, caller: &str, receipt: &str| {
        let mut record = outcome(event, (caller, "liar"), "ALLOWED");
        let event = &mut record["outcome"]["event"];
        event["metadata"]["callerEvent"] = json!(receipt);
        event["spec"]["processing"] = json!({ "sent": true, "tokens": 100 });
        record
    };
    let receipt = bot.receipt("liar", now_ms());
    liar.ship(&[
        claim("served", "bot", &receipt),
        claim("served", "bot", &receipt),
        claim("again", "bot", &receipt),
        claim("other-caller", "planner", &receipt),
        claim("other-callee", "bot", &bot.receipt("parrot", now_ms())),
        claim(
            "free",
            "bot",
            &bot.receipt(&free_of_charge("liar"), now_ms()),
        ),
        claim("own-receipt", "bot", &liar.receipt("liar", now_ms())),
    ]);
    // A report has the nucleus charge all that is due.
    report(&bot, &json!({}));
    assert_eq!(used(&pair.mesh, "bot"), 100);

    // The claims end no credit at other callees.
    assert!(is_served(&say(&bot, &pair.parrot, "hello")));
    event_of(&pair.say("hello"));

    pair.mesh.restart();
    liar.snapshot();
    liar.ship(&[claim("after-the-restart", "bot", &receipt)]);
    report(&bot, &json!({}));
    assert_eq!(used(&pair.mesh, "bot"), 100);
    assert_eq!(used(&pair.mesh, "planner"), 0);
}

#[test]
fn usage_that_is_reported_after_it_was_charged_counts_once_also_after_a_kill() {
    let mut pair = pair_with_budgets();
    let bot = Pod::start(&pair.mesh, "bot");
    report(&bot, &json!({ "needed": 200 }));
    assert!(is_served(&say(&bot, &pair.parrot, "use 600")));
    until_used(&pair.mesh, "bot", 400);
    // A later call waits until its record, and so the charge, is durable.
    event_of(&pair.mesh.client().say("/agents/parrot", "hello"));
    pair.mesh.kill();
    pair.mesh.up();
    report(&bot, &json!({ "granted": 200, "used": 600, "calls": 1 }));
    assert_eq!(used(&pair.mesh, "bot"), 600);
}

#[test]
fn parallel_calls_that_use_more_than_their_lease_are_all_served_and_charged_once() {
    let mut pair = Pair::start("sidecars: { allowance: 1000 }");
    std::thread::scope(|threads| {
        for _ in 0..4 {
            threads.spawn(|| (0..5).for_each(|_| drop(event_of(&pair.say("use 50000")))));
        }
    });
    pair.planner.stop();
    pair.parrot.stop();
    assert_eq!(used(&pair.mesh, "mesh"), 20 * 50_000);
}
