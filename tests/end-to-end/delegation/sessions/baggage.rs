//! A chain among other members of `baggage`.

use kgents_tests::Client;
use kgents_tests::relay::{Relay, without_chain};
use serde_json::json;

use super::super::budgets::with_model;
use super::{CART, Cart, Session, add_server, request, say};
use crate::governance::assert_has;

/// The `baggage` headers of requests that all have this chain.
fn spellings(chain: &str) -> Vec<Vec<String>> {
    let long = format!("x={}", "y".repeat(8200));
    vec![
        vec![format!("city=Liège,{chain}")],
        vec![format!("{chain},{long}")],
        vec![format!("{}{chain}", "member=1,".repeat(1000))],
        vec![long.clone(), "città".to_owned(), chain.to_owned()],
        vec![format!("{chain};{long}"), chain.to_owned()],
        vec![chain.replace('.', "%2E")],
        vec![chain.replace('=', "%3D")],
    ]
}

/// A tool's error without the id of its audit event, which differs for each call.
fn without_event(error: &str) -> &str {
    error.split_once("evt-").map_or(error, |(text, _)| text)
}

fn model_error(client: &Client) -> Option<String> {
    let messages = [json!({"role": "user", "content": "hi"})];
    let body = json!({"model": "m", "messages": messages, "max_tokens": 10});
    let answer = client.post("/v1/chat/completions", &body);
    answer.header("kgents-error-code").map(str::to_owned)
}

#[test]
#[ignore = "slow"]
fn a_chain_counts_whatever_the_other_members_of_baggage_are() {
    let (mesh, _provider) = with_model("{}");
    let cart = Cart::start();
    add_server(&mesh, "cart", &cart.url());
    let (pod, _sidecar) = Relay::behind_sidecar(&mesh, "pod");
    let planner = Relay::join(&mesh, "planner");
    let spent = mesh.client_of("ada").with("x-kgents-cap", "calls=1");
    for (name, agent) in [("planner", &planner), ("pod", &pod)] {
        let chain = request(&spent, name, agent);
        let session = Session::open(&agent.client(""), CART, "cart");
        let refusal = session.add(&agent.client(&chain));
        let refusal = without_event(&refusal);
        assert_has(refusal, "cap");
        for headers in spellings(&chain) {
            let add = |client: Client, value: &String| client.with("baggage", value);
            let client = headers.iter().fold(agent.client(""), add);
            assert_eq!(say(&client, "planner", "hi"), "BUDGET_EXHAUSTED");
            assert_eq!(model_error(&client).as_deref(), Some("BUDGET_EXHAUSTED"));
            let beside = json!({"baggage": "session.id=7"});
            assert_eq!(without_event(&session.add_with(&client, &beside)), refusal);
            let meta = json!({"baggage": headers.join(",")});
            let in_meta = session.add_with(&agent.client("a=1"), &meta);
            assert_eq!(without_event(&in_meta), refusal);
        }
        for unreadable in [json!({"kgents.chain": "1"}), json!("kgents.chain=è")] {
            let refusal = session.add_with(&agent.client(""), &json!({"baggage": unreadable}));
            assert_has(refusal, "has been changed");
        }
    }
    assert_eq!(cart.used_sessions(), 0);

    // The usable members of both places reach the server.
    let ada = mesh.client_of("ada");
    let session = Session::open(&ada, CART, "cart");
    let ada = ada.with("baggage", "a=1,city=Liège,b=1");
    assert_eq!(session.add_with(&ada, &json!({"baggage": "a=2"})), "1");
    let mut received = cart.server.received().into_iter();
    let call = received.rfind(|it| it.json()["method"] == "tools/call");
    assert_eq!(without_chain(call.unwrap().header("baggage")), "a=2,b=1");
}
