//! Permission to teach the router shows nobody the questions of others.

use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::{Value, json};

use crate::governance::{assert_has, setup};

const FEEDBACK: &str = "/v1/router/feedback";
const QUESTION: &str = "how much leave do I get for my chemotherapy";
const POLICY: &str = r#"
@id("teachers") permit (principal, action in [Action::"use", Action::"ask", Action::"teach"], resource);
@id("moderator") permit (principal == User::"mo", action in [Action::"overrule", Action::"observe"], resource);
@id("auditor") permit (principal == User::"aud", action == Action::"audit", resource);
"#;

fn start(yaml: &str) -> (Mesh, Agent) {
    let mesh = Mesh::with(setup(yaml, &[("policies/teach.cedar", POLICY)]));
    let agent = Agent::start();
    mesh.add(&agent);
    (mesh, agent)
}

fn teach(client: &Client, text: &str) -> Value {
    let decision = client.post("/v1/route", &json!({ "text": text })).json();
    let draft = json!({ "decision": decision["id"], "verdict": "wrong", "shouldBe": "parrot" });
    let given = client.post(FEEDBACK, &draft);
    assert_eq!(given.status, 200, "{}", given.text());
    given.json()
}

fn undo(client: &Client, entry: &Value) -> kgents_tests::Answer {
    let path = format!("{FEEDBACK}/{}", entry["id"].as_str().unwrap());
    client.request("DELETE", &path).send()
}

#[track_caller]
fn assert_private(shown: &str) {
    for secret in ["chemotherapy", "ada_40", "ada@"] {
        assert!(!shown.contains(secret), "{shown}");
    }
}

#[test]
fn teach_and_overrule_show_no_question_or_name_of_another_caller() {
    let (mesh, _agent) = start("");
    let ada = mesh.client_of("ada@example.com");
    let hers = teach(&ada, QUESTION);
    assert_eq!(ada.get(FEEDBACK).json(), json!({ "feedback": [hers] }));
    for reader in [mesh.client(), mesh.client_of("aud")] {
        assert_eq!(reader.get(FEEDBACK).json(), json!({ "feedback": [hers] }));
    }
    let similar = json!({ "text": "how much leave do I get", "explain": true });
    until("her example to apply", || {
        let exact = ada.post("/v1/route", &json!({ "text": QUESTION })).json();
        (exact["agent"] == "parrot").then_some(())
    });

    for name in ["bob", "mo"] {
        let user = mesh.client_of(name);
        let nothing = json!({ "feedback": [], "withheld": true });
        assert_eq!(user.get(FEEDBACK).json(), nothing);
        let stolen =
            json!({ "decision": hers["decision"], "verdict": "wrong", "shouldBe": "echo" });
        let refused = user.post(FEEDBACK, &stolen);
        assert_eq!(refused.status, 400);
        assert_private(&refused.text());
        let explained = user.post("/v1/route", &similar);
        assert_eq!(explained.status, 200, "{}", explained.text());
        assert_private(&explained.text());
        assert_private(&user.get("/v1/agents/parrot").text());

        let run = |args: &[&str]| {
            let mut command = mesh.command();
            let output = command.env("USER", name).args(args).output();
            let output = output.unwrap();
            let shown = String::from_utf8([output.stdout, output.stderr].concat());
            (output.status.code(), shown.unwrap())
        };
        let (_, listed) = run(&["router", "feedback"]);
        assert_has(&listed, "`audit`");
        assert_private(&listed);
        assert_private(&run(&["router", "model", "--output", "json"]).1);
        for event in [&hers["id"], &hers["decision"]] {
            assert_private(&run(&["why", event.as_str().unwrap()]).1);
        }
        // It must not report that she has no feedback.
        let (code, shown) = run(&["router", "forget", "ada@example.com"]);
        assert_ne!(code, Some(0), "{shown}");
        assert_has(shown, "`audit`");
    }

    let refused = undo(&mesh.client_of("bob"), &hers);
    assert_eq!(refused.status, 403);
    assert_private(&refused.text());
    let overruled = undo(&mesh.client_of("mo"), &hers);
    assert_eq!(overruled.json()["id"], hers["id"]);
    assert_private(&overruled.text());
    assert_eq!(ada.get(FEEDBACK).json(), json!({ "feedback": [] }));
}

#[test]
fn anonymous_callers_do_not_read_each_others_feedback() {
    let (mesh, _agent) = start("anonymous: allow");
    let anonymous = mesh.anonymous_client();
    let entry = teach(&anonymous, QUESTION);
    assert_private(&entry.to_string());
    assert_private(&anonymous.get(FEEDBACK).text());
    let undone = undo(&anonymous, &entry);
    assert_eq!(undone.status, 200);
    assert_private(&undone.text());
}
