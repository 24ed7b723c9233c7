//! An erasure covers held calls, and what agents have done for the user.

use kgents_tests::relay::Relay;
use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::{Value, json};

use super::{say, setup};
use crate::governance::assert_has;

const POLICIES: &str = r#"
@id("held") @approval("money") permit (principal, action == Action::"invoke", resource == Agent::"payments");
permit (principal, action == Action::"ask", resource);"#;

fn mesh_setup() -> Setup {
    setup("notifications: { allow: [loopback] }", POLICIES)
}

/// Sends a message that is held, and returns its approval's id.
fn hold(client: &Client, text: &str) -> String {
    let task = say(client, "payments", text);
    task.strip_prefix("kgents-").unwrap().to_owned()
}

fn task(client: &Client, approval: &str) -> String {
    let params = json!({ "id": format!("kgents-{approval}") });
    client.rpc("/agents/payments", "GetTask", &params).text()
}

fn approval(mesh: &Mesh, id: &str) -> String {
    mesh.client().get(&format!("/v1/approvals/{id}")).text()
}

fn erase(mesh: &Mesh, subject: &str) -> Value {
    mesh.json(&["compliance", "erase", "--subject", subject])["clusters"][0].take()
}

#[test]
fn an_erasure_covers_a_subjects_held_calls_and_their_responses() {
    let mut mesh = Mesh::with(mesh_setup());
    let _payments = Relay::join(&mesh, "payments");
    let about = |subject| mesh.client_of("ada").with("x-kgents-subject", subject);
    let [waiting, answered] = ["bill Mallory", "pay Mallory"].map(|text| hold(&about("c-1"), text));
    let other = hold(&about("c-2"), "pay Trent");
    let decision = [
        "approvals",
        "approve",
        &answered,
        "--comment",
        "Mallory is known",
    ];
    mesh.cli(&decision).ended(0);
    until("the response", || {
        task(&about("c-1"), &answered).find("TASK_STATE_COMPLETED")
    });

    assert_eq!(erase(&mesh, "c-1")["held_calls"], 2);
    mesh.restart();
    let ada = mesh.client_of("ada");
    for (id, state) in [(&waiting, "CANCELED"), (&answered, "FAILED")] {
        let shown = task(&ada, id) + approval(&mesh, id).as_str();
        assert_has(&shown, state);
        assert!(!shown.contains("Mallory"), "{shown}");
    }
    assert_has(approval(&mesh, &other), "Trent");
}

#[test]
fn an_erasure_of_a_user_covers_what_agents_did_for_her() {
    let mesh = Mesh::with(mesh_setup());
    let [planner, _payments, _worker] =
        ["planner", "payments", "worker"].map(|name| Relay::join(&mesh, name));
    let mut held = Vec::new();
    for (index, user) in ["ada", "amy"].into_iter().enumerate() {
        let own = mesh.client_of(user);
        say(&own, "planner", "task");
        let acting = planner.client(&planner.baggage(index));
        let config =
            json!({ "taskId": say(&acting, "worker", "task"), "url": "http://127.0.0.1:9/" });
        let created = acting.rpc(
            "/agents/worker",
            "CreateTaskPushNotificationConfig",
            &config,
        );
        assert!(created.json()["result"].is_object(), "{}", created.text());
        for (client, how) in [(&own, "asks"), (&acting, "has asked")] {
            let text = format!("{user} {how} how many tokens are left");
            held.push(hold(client, &text));
            let routed = client.post("/v1/route", &json!({ "text": text })).json();
            let feedback = json!({ "decision": routed["id"], "verdict": "wrong", "shouldBe": "worker", "text": text });
            let given = mesh.client().post("/v1/router/feedback", &feedback);
            assert_eq!(given.status, 200, "{}", given.text());
        }
    }

    let erased = erase(&mesh, "spiffe://mesh.local/users/ada");
    let counts = ["held_calls", "feedback", "push_configs"].map(|name| &erased[name]);
    assert_eq!(counts, [2, 2, 1]);
    let mut kept = mesh.client().get("/v1/router/feedback").text();
    kept.extend(held.iter().map(|id| approval(&mesh, id)));
    assert!(
        !kept.contains("ada asks") && !kept.contains("ada has"),
        "{kept}"
    );
    assert_has(approval(&mesh, &held[3]), "amy has asked");
}
