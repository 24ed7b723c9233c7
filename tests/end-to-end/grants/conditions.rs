//! No explanation of a denial advises a grant that would lift the condition of a policy.

use kgents_tests::relay::{Relay, outcome};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Answer, Client, Mesh, until};
use serde_json::{Value, json};

use super::{DONE, call, serve, shop, start, text, words};
use crate::governance::inference::chat;
use crate::governance::{assert_has, setup};

const ADA: &str = "ada@example.com";
const POLICIES: &str = r#"
@id("small-refunds") permit (principal == User::"ada_40example.com", action in Action::"use", resource == Agent::"shop")
when { action != Action::"invoke" || (context has tool && context.tool == "refund" && context.args.amount <= 100) };
@id("desk-for-staff") permit (principal, action in Action::"use", resource == Agent::"desk")
unless { principal in Group::"interns" };
@id("public-prompts") permit (principal == User::"ada_40example.com", action == Action::"infer", resource)
when { context has data_class && context.data_class == "public" };
"#;

fn why(asker: &Client, answer: &Answer) -> Value {
    // An MCP error names its event only in its text.
    let body = answer.text();
    let mut words = body.split(|letter: char| !letter.is_alphanumeric() && letter != '-');
    let in_text = words.find(|word| word.starts_with("evt-"));
    let event = answer.header("kgents-event").or(in_text).unwrap();
    asker.get(&format!("/v1/why?id={event}")).json()
}

#[track_caller]
fn assert_names(why: &Value, policy: &str) {
    assert_eq!(why["cause"]["name"], policy, "{why}");
    assert_has(text(&why["next"]["text"]), policy);
    assert!(!why.to_string().contains("access grant"), "{why}");
}

#[test]
fn a_denial_names_the_permit_whose_condition_failed() {
    let server = Scripted::start(serve);
    let mut mesh = start(shop(&server, POLICIES));
    let ada = mesh.client_of(ADA);
    assert_has(call(&ada, "shop", "refund", 100).send().text(), DONE);
    let refused = [("refund", 101), ("lookup", 1)].map(|(tool, amount)| {
        let refused = call(&ada, "shop", tool, amount).send();
        assert_has(refused.text(), "small-refunds");
        assert!(!refused.text().contains("grant"), "{}", refused.text());
        assert_names(&why(&ada, &refused), "small-refunds");
        refused
    });
    let line = format!(
        r#"policy explain --as {ADA} invoke shop --tool refund --arguments {{"amount":101}}"#
    );
    assert_has(
        mesh.cli(&words(&line)).ended(4).stdout,
        "`small-refunds` gives access only",
    );

    let prompt = ada.post("/v1/chat/completions", &chat("m-1", false));
    assert!(!prompt.text().contains("grant"), "{}", prompt.text());
    assert_names(&why(&mesh.client(), &prompt), "public-prompts");

    // The explanation comes from the audit log, and not from the policies of today.
    mesh.write("policies/own.cedar", "");
    mesh.restart();
    for answer in &refused {
        assert_names(&why(&mesh.client(), answer), "small-refunds");
    }
}

#[test]
fn the_permit_of_a_hidden_agent_is_named_only_to_an_operator() {
    let server = Scripted::start(serve);
    let mesh = start(shop(&server, POLICIES));
    let token = mesh.token(&["--user", "kim@example.com", "--group", "interns"]);
    let kim = Client::new(mesh.url(), Some(&token));
    let refused = kim.say("/agents/desk", "hello");
    assert_names(&why(&mesh.client(), &refused), "desk-for-staff");
    let told = format!("{}{}", refused.text(), why(&kim, &refused));
    assert!(
        !told.contains("desk-for-staff") && !told.contains("condition"),
        "{told}"
    );

    // No condition is about Kim and `shop`.
    let advice = why(&mesh.client(), &kim.say("/agents/shop", "hello"));
    assert_has(text(&advice["next"]["command"]), "access grant");
}

#[test]
#[ignore = "slow"]
fn a_sidecars_denial_names_the_condition_on_the_original_caller() {
    let policies = r#"
        permit (principal, action in Action::"use", resource == Agent::"planner");
        permit (principal, action == Action::"list", resource);
        @id("for-finance") permit (principal == Agent::"planner", action == Action::"invoke", resource == Agent::"ledger")
        when { context has on_behalf_of && context.on_behalf_of in Group::"finance" };"#;
    let mesh = Mesh::with(setup("", &[("policies/own.cedar", policies)]));
    let _agents = ["planner", "ledger"].map(|name| Relay::behind_sidecar(&mesh, name));
    let ask = |user, group| {
        let token = mesh.token(&["--user", user, "--group", group]);
        Client::new(mesh.url(), Some(&token)).say("/agents/planner", "call ledger hello")
    };
    until("both agents to be reachable", || {
        (outcome(&ask(ADA, "finance")) == "hello").then_some(())
    });
    let refused = ask("kim@example.com", "interns");
    let explained = until("the sidecar's record", || {
        Some(why(&mesh.client(), &refused)).filter(|why| why["cause"]["step"] == "policy")
    });
    assert_names(&explained, "for-finance");
    assert_eq!(explained["cause"]["target"], json!("ledger"));
}
