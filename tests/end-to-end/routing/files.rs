//! Messages with files go only to agents that accept them.

use kgents_tests::http::message;
use kgents_tests::process::free_address;
use kgents_tests::{Answer, Client, Mesh, Postgres, Setup, until};
use serde_json::{Value, json};

use super::{Agents, Card, OFFICE, send, turn, with_encoder};
use crate::database::standbys::interactions;

const EXPENSES: Card = (
    "expenses",
    "Answers questions about expense claims and receipts.",
    &[
        "can I claim this expense?",
        "file this receipt",
        "is this receipt refundable?",
        "submit an expense claim",
    ],
);
const SCANNER: Card = (
    "scanner",
    "Reads photos of receipts and files the expense claim.",
    &[
        "scan this receipt",
        "read this photo of a receipt",
        "file the receipt in this picture",
        "what is the total on this receipt?",
    ],
);
const RECEIPT: &str = "file this receipt";
const FLIGHT: &str = "book me a flight to Dublin";
const RULE: &str = r#"
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: confidential }
spec:
  description: Keeps confidential receipts with one agent.
  trigger: { request: { calls: [messages] } }
  when: request.text.contains("confidential")
  then: [ { route: { agent: expenses } } ]
"#;

/// Only the skill of `scanner` accepts files: any image.
fn setup(agents: &Agents, setup: Setup) -> Setup {
    let mut setup = agents.with(setup, &[]);
    for card in [OFFICE.as_slice(), &[EXPENSES, SCANNER]].concat() {
        let mut json: Value = serde_json::from_str(&agents.card(card.0, card)).unwrap();
        json["defaultInputModes"] = json!(["text/plain"]);
        if card == SCANNER {
            json["skills"][0]["inputModes"] = json!(["text", "Image/*"]);
        }
        let path = format!("agents/{}.json", card.0);
        setup.files.push((path, json.to_string()));
    }
    setup
}

fn with_file(text: &str, media_type: &str) -> Value {
    let file = json!({ "raw": "aGk=", "mediaType": media_type });
    let mut params = message(text);
    params["message"]["parts"] = json!([{ "text": text }, file]);
    params
}

fn send_file(client: &Client, text: &str, media_type: &str) -> Answer {
    client.rpc("/", "SendMessage", &with_file(text, media_type))
}

#[track_caller]
fn assert_agent(answer: &Answer, agent: &str) {
    let chosen = answer.header("kgents-agent");
    assert_eq!(chosen, Some(agent), "{}", answer.text());
}

#[track_caller]
fn assert_refused(answer: &Answer, agent: &str, media_type: &str) {
    let refusal = answer.refusal();
    let expected = format!("`{agent}`, does not accept files of the type `{media_type}`");
    assert!(refusal.message.contains(&expected), "{refusal:?}");
    assert_eq!(refusal.reason, "CONTENT_TYPE_NOT_SUPPORTED");
}

#[test]
#[ignore = "slow"]
fn a_file_goes_to_an_agent_that_accepts_it_or_is_refused() {
    let agents = Agents::start();
    let mut setup = setup(&agents, Setup::default());
    let rule = ("reflexes/confidential.yaml".to_owned(), RULE.to_owned());
    setup.files.push(rule);
    let Some(mesh) = with_encoder(setup) else {
        return;
    };
    let client = mesh.client();
    // The second round finds the first one's decisions in the cache.
    for _ in 0..2 {
        assert_agent(&client.say("/", RECEIPT), "expenses");
        assert_agent(&send_file(&client, RECEIPT, "IMAGE/png; a=b"), "scanner");
    }
    assert_agent(&send_file(&client, RECEIPT, ""), "scanner");
    assert_agent(&send_file(&client, RECEIPT, "text/plain"), "expenses");
    let pdf = "application/pdf";
    assert_refused(&send_file(&client, RECEIPT, pdf), "expenses", pdf);
    let png = "image/png";
    for (text, agent) in [
        (FLIGHT, "flights"),
        ("translate this into Italian", "translator"),
        ("expenses", "expenses"),
        ("scan this confidential receipt", "expenses"),
    ] {
        assert_refused(&send_file(&client, text, png), agent, png);
    }
    let unrelated = send_file(&client, "quokka zeppelin", pdf).refusal();
    assert!(unrelated.message.contains(pdf), "{unrelated:?}");

    let file = json!({ "uri": "https://files.example/receipt", "mimeType": png });
    let parts = json!([{ "kind": "text", "text": RECEIPT }, { "kind": "file", "file": file }]);
    let old = json!({ "message": { "kind": "message", "messageId": "m", "role": "user", "parts": parts } });
    let request = client.rpc_request("/", "message/send", &old);
    assert_agent(&request.without("a2a-version").send(), "scanner");
    let named = client.rpc("/agents/flights", "SendMessage", &with_file(FLIGHT, png));
    assert_eq!(named.words(), "Done.");

    let in_conversation = |text: &str| {
        let mut params = with_file(text, png);
        params["message"]["contextId"] = "c".into();
        client.rpc("/", "SendMessage", &params)
    };
    assert_eq!(turn(&client, "c", FLIGHT), "flights");
    assert_refused(&in_conversation("this one, please"), "flights", png);
    assert_agent(&send(&client, "c", "this one, please"), "flights");
    assert_agent(&in_conversation(RECEIPT), "scanner");
}

#[test]
#[ignore = "slow"]
fn a_standby_routes_a_file_as_the_leader_does() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let agents = Agents::start();
    let [leader, standby] = [(); 2].map(|()| {
        let replica = Setup {
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..Setup::default()
        };
        Mesh::with(setup(&agents, replica))
    });
    leader.until_trained(|_| true);
    let client = Client::new(standby.url(), Some(&leader.token(&["--user", "ada"])));
    until("a call that the standby does not forward", || {
        let before = interactions(&standby);
        assert_refused(
            &send_file(&client, FLIGHT, "image/png"),
            "flights",
            "image/png",
        );
        assert_agent(&send_file(&client, SCANNER.2[2], "image/png"), "scanner");
        (interactions(&standby) > before).then_some(())
    });
}
