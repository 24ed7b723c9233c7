//! Who pays for a request, and how much it may spend.

use kgents_tests::relay::Relay;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, until};
use serde_json::json;

use super::{say, setup};
use crate::governance::budget;

/// A mesh whose model uses 20 tokens for 0.03, and in which `ada` and `planner` have accounts.
pub fn with_model(delegation: &str) -> (Mesh, Scripted) {
    let provider = Scripted::start(|_, reply| {
        let usage = json!({"prompt_tokens": 10, "completion_tokens": 10});
        reply.json(&json!({"choices": [{"message": {"content": "hi"}}], "usage": usage}));
    });
    let prices = "{'*': {input: 1000, output: 2000}}";
    let providers = format!(
        "{{p: {{url: '{}/v1', models: [m], prices: {prices}}}}}",
        provider.url
    );
    let mut setup = setup(
        &format!("delegation: {delegation}\nproviders: {providers}"),
        "",
    );
    for name in ["ada", "planner"] {
        setup.files.push((
            format!("budgets/{name}.yaml"),
            budget(name, "tokens: 1000000"),
        ));
    }
    (Mesh::with(setup), provider)
}

/// The tokens that an account has been charged.
pub fn used(mesh: &Mesh, account: &str) -> u64 {
    mesh.json(&["budget", "show", account])["used"]
        .as_u64()
        .unwrap()
}

#[test]
fn a_user_pays_once_for_each_token_and_her_agent_too_unless_the_operator_says_so() {
    // The planner reports 50 tokens, 20 of which it has used through the mesh.
    for (charge, expected) in [("caller", [50, 20]), ("origin", [50, 0])] {
        let (mesh, provider) = with_model(&format!("{{charge: {charge}}}"));
        let _planner = Relay::join(&mesh, "planner");
        assert_eq!(
            say(&mesh.client_of("ada"), "planner", "use 50 model m"),
            "200"
        );
        assert_eq!(
            ["ada", "planner"].map(|it| used(&mesh, it)),
            expected,
            "{charge}"
        );
        assert_eq!(provider.received()[0].header("baggage"), "");
    }
}

#[test]
fn model_calls_end_at_the_tokens_or_the_money_of_their_request() {
    let (mesh, provider) = with_model("{}");
    let planner = Relay::join(&mesh, "planner");
    // A call reserves 147 tokens for 0.157, and is charged 20 tokens for 0.03. The calls end when
    // the next reservation does not fit.
    for (index, cap, expected) in [(0, "tokens=400", 13), (1, "cost=0.2", 2)] {
        let before = provider.received().len();
        say(
            &mesh.client_of("ada").with("x-kgents-cap", cap),
            "planner",
            "task",
        );
        let client = planner.client(&planner.baggage(index));
        let messages = [json!({"role": "user", "content": "hi"})];
        let body = json!({"model": "m", "messages": messages, "max_tokens": 10});
        let mut answers = (0..50).map(|_| client.post("/v1/chat/completions", &body));
        let refused = answers.find(|answer| answer.status != 200).unwrap();
        assert!(
            refused.text().contains("the cap of this request"),
            "{}",
            refused.text()
        );
        let calls = provider.received().len() - before;
        assert_eq!(calls, expected, "{cap}");
    }
}

#[test]
fn a_model_call_without_a_cap_does_not_wait_for_the_calls_above_it() {
    // Under a request's cap, it leaves half for its siblings.
    for (delegation, cap, expected) in [
        ("{}", "tokens=5000", 2000..2500),
        ("{charge: origin}", "calls=9", 4000..5000),
    ] {
        let (mesh, provider) = with_model(delegation);
        if cap.starts_with("calls") {
            mesh.write("budgets/ada.yaml", &budget("ada", "tokens: 5000"));
            until("the lower budget", || {
                (mesh.json(&["budget", "show", "ada"])["limit"] == 5000).then_some(())
            });
        }
        let planner = Relay::join(&mesh, "planner");
        let ada = mesh.client_of("ada").with("x-kgents-cap", cap);
        let holding = std::thread::spawn(move || say(&ada, "planner", "hold"));
        let body = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}]});
        let client = planner.client(&planner.baggage(0));
        let answer = client.post("/v1/chat/completions", &body);
        assert_eq!(answer.status, 200, "{}", answer.text());
        let sent = provider.received()[0].json();
        let lowered = sent["max_tokens"]
            .as_u64()
            .or(sent["max_completion_tokens"].as_u64());
        assert!(expected.contains(&lowered.unwrap()), "{sent}");
        planner.release();
        holding.join().unwrap();
    }
}
