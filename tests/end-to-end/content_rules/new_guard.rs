//! Push notifications and model calls that arrive while their guard is compiled.

use kgents_tests::http::message;
use kgents_tests::scripted::Scripted;
use kgents_tests::until;
use serde_json::json;

use super::secret::check_redacted;
use super::{CHAT, TELLER, World, redacting_rules, rule};

#[test]
#[ignore = "slow"]
fn a_notification_waits_for_a_saved_guard_and_is_then_delivered() {
    let world = World::start(&[]);
    let receiver = Scripted::start(|_, reply| reply.json(&json!({})));
    let mut params = message("begin");
    params["configuration"] =
        json!({ "returnImmediately": true, "taskPushNotificationConfig": { "url": receiver.url } });
    let begun = world.ada.rpc(TELLER, "SendMessage", &params).json();
    let list = || world.mesh.client().get("/v1/reflexes").json();
    let [_, (path, text)] = redacting_rules();
    world.mesh.write(&path, &text);
    until("the mesh to notice the rule", || {
        list().to_string().contains("clean-response").then_some(())
    });

    let task = begun["result"]["task"]["id"].as_str().unwrap();
    world.upstream.finish(task, &[]);
    assert_eq!(list().get("unloaded"), None);
    let last = until("the last notification", || {
        let mut received = receiver.received().into_iter();
        received.find(|request| request.body.contains("TASK_STATE_COMPLETED"))
    });
    check_redacted(&last.body, "secret").unwrap();
}

#[test]
#[ignore = "slow"]
fn a_model_call_waits_for_a_saved_guard() {
    let world = World::start(&[]);
    let spec = json!({ "trigger": { "request": { "calls": ["models"] } },
        "when": "request.text.contains('launch')", "then": [{ "deny": { "reason": "no" } }] });
    let (path, text) = rule("topic", &spec);
    world.mesh.write(&path, &text);
    until("the mesh to notice the rule", || {
        world.mesh.client().get("/v1/reflexes").text().find("topic")
    });
    for (text, status) in [("hello", 200), ("launch", 403)] {
        let messages = [json!({ "role": "user", "content": text })];
        let request = json!({ "model": "small", "max_tokens": 50, "messages": messages });
        let answer = world.ada.post(CHAT, &request);
        assert_eq!(answer.status, status, "{}", answer.text());
    }
}
