//! The audit event of a tool call that a rule refuses.

use serde_json::json;

use super::{World, rule, send_tool_message};

#[test]
#[ignore = "slow"]
fn the_event_of_a_refused_message_to_a_server_names_its_tool() {
    let denying = |trigger, when| json!({ "trigger": { "request": trigger }, "when": when, "then": [{ "deny": { "reason": "no" } }] });
    let by_tool = denying(
        json!({ "calls": ["tools"] }),
        "request.tool == 'send_email'",
    );
    // This one runs before the server is looked up.
    let by_caller = denying(json!({ "from": "eve" }), "true");
    let world = World::start(&[rule("by-tool", &by_tool), rule("by-caller", &by_caller)]);
    for (caller, policy) in [("ada", "reflex:by-tool"), ("eve", "reflex:by-caller")] {
        let client = world.mesh.client_of(caller);
        let answer = world.stopped(|| send_tool_message(&client, "send_email", &json!({})));
        let event = world.mesh.event(answer.header("kgents-event").unwrap());
        assert!(event.to_string().contains(policy), "{event}");
        assert_eq!(event["spec"]["action"]["tool"], "send_email", "{event}");
    }
}
