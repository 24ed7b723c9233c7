//! The reviewers of an approval, what it is bound to, and where its arguments go.

use std::thread::{self, JoinHandle};

use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Sidecar, until};
use serde_json::{Value, json};

use super::server::DONE;
use super::{SHOP, Shop, approve_as, call, data_message, large_refund, tool_list, until_listed};
use crate::governance::{assert_has, is_stored};

/// Calls `refund` on a thread, which ends with the response.
fn start_refund(client: &Client, path: &str, arguments: &Value) -> JoinHandle<String> {
    let request = call(client, path, "refund", arguments);
    thread::spawn(move || request.send().text())
}

/// Requests an approval that no open request waits for, so that it stays unused once approved.
fn request_approval(shop: &Shop, client: &Client, arguments: &Value) -> String {
    let answer = client.rpc(
        "/agents/shop",
        "SendMessage",
        &data_message("refund", arguments),
    );
    assert_has(answer.text(), "TASK_STATE_WORKING");
    shop.pending()
}

#[test]
fn only_another_user_with_permission_can_approve() {
    let shop = Shop::start("");
    let id = request_approval(&shop, &shop.reviewer, &large_refund("a"));
    let token = shop.mesh.token(&["--agent", "robot"]);
    let robot = Client::new(shop.mesh.url(), Some(&token));
    for (client, refusal) in [
        (&shop.reviewer, "your own call"),
        (&robot, "only a user"),
        (&shop.ada, "not found"),
    ] {
        assert_has(approve_as(client, &id).text(), refusal);
    }
    assert_has(
        shop.ada.get(&format!("/v1/approvals/{id}")).text(),
        "not found",
    );
    assert_eq!(shop.ada.get("/v1/approvals").json()["approvals"], json!([]));
    assert_eq!(shop.approval(&id)["status"], "pending");
    shop.server.assert_not_called();
}

#[test]
fn an_approval_is_bound_to_its_caller_and_the_tools_definition() {
    let shop = Shop::start("");
    let refund = large_refund("a");
    let id = request_approval(&shop, &shop.ada, &refund);
    shop.approve(&id);
    let assert_held_again = |client: &Client| {
        let waiting = start_refund(client, SHOP, &refund);
        shop.deny(&shop.pending());
        assert_has(waiting.join().unwrap(), "wrong order");
    };
    assert_held_again(&shop.mesh.client_of("eve"));
    shop.change_description("refund", "Returns twice the amount");
    assert_held_again(&shop.ada);
    assert_eq!(shop.approval(&id)["status"], "approved");
    shop.server.assert_not_called();
}

#[test]
fn a_forbid_that_is_added_after_the_approval_stops_the_call() {
    let shop = Shop::start("");
    let refund = large_refund("a");
    let id = request_approval(&shop, &shop.ada, &refund);
    shop.approve(&id);
    shop.mesh.write(
        "policies/no-refunds.cedar",
        r#"forbid (principal, action, resource) when { context has tool && context.tool == "refund" };"#,
    );
    until("the new policy", || {
        (!tool_list(&shop.ada, "/mcp").contains("shop__refund")).then_some(())
    });
    let repeated = call(&shop.ada, SHOP, "refund", &refund).send();
    assert_has(repeated.text(), "may not call the tool");
    let task = json!({ "id": format!("kgents-{id}") });
    until("the task to fail", || {
        let read = shop.ada.rpc("/agents/shop", "GetTask", &task).text();
        read.contains("may not call the tool").then_some(())
    });
    shop.server.assert_not_called();
}

#[test]
fn an_expired_request_cannot_be_approved() {
    let shop = Shop::start("approvals: { ttl: 1s }");
    let answer = call(&shop.ada, SHOP, "refund", &large_refund("a")).send();
    assert_has(answer.text(), "expired");
    let listed = shop.reviewer.get("/v1/approvals").json();
    let id = listed["approvals"][0]["id"].as_str().unwrap();
    assert_has(approve_as(&shop.reviewer, id).text(), "expired");
    shop.server.assert_not_called();
}

#[test]
fn a_call_through_sidecars_waits_for_approval_and_runs_once() {
    let shop = Shop::start("");
    let _kiosk = Sidecar::join(&shop.mesh, "kiosk", Some(&shop.server.url()));
    let planner = Sidecar::join(&shop.mesh, "planner", None);
    let client = planner.client();
    shop.mesh.json(&["log-level", "debug"]);
    let mut expected = Vec::<Value>::new();
    for server in ["shop", "kiosk"] {
        until_listed(&client, "/mcp", &format!("{server}__refund"));
        let path = format!("/agents/{server}/mcp");
        let refund = large_refund(server);
        let waiting = start_refund(&client, &path, &refund);
        let id = shop.pending();
        assert_has(shop.approval(&id)["caller"].to_string(), "planner");
        assert_eq!(shop.server.calls(), expected);
        shop.approve(&id);
        assert_has(waiting.join().unwrap(), DONE);
        let is_linked = |line: &str| line.contains(&id) && line.contains("held_event");
        assert!(shop.mesh.log().lines().any(is_linked));

        let repeated = start_refund(&client, &path, &refund);
        shop.deny(&shop.pending());
        assert_has(repeated.join().unwrap(), "wrong order");
        expected.push(refund);
        assert_eq!(shop.server.calls(), expected);
    }
}

#[test]
fn reviewers_see_the_arguments_but_the_webhook_and_the_data_folder_do_not() {
    const ORDER: &str = "order-of-a-private-person";
    let webhook = Scripted::start(|_, reply| reply.head(204, &[]));
    let shop = Shop::start(&format!("approvals: {{ webhook: '{}/hook' }}", webhook.url));
    let refund = large_refund(ORDER);
    let id = request_approval(&shop, &shop.ada, &refund);
    assert_eq!(shop.approval(&id)["arguments"], refund);
    let notification = until("the notification", || webhook.received().pop());
    assert_eq!(notification.json()["approval"]["id"], id);
    assert_has(notification.json()["text"].to_string(), "refund");
    assert!(!notification.body.contains(ORDER), "{}", notification.body);
    assert!(!is_stored(&shop.mesh.data(), ORDER));

    shop.approve(&id);
    assert_eq!(shop.approval(&id).get("arguments"), None);
    assert_has(call(&shop.ada, SHOP, "refund", &refund).send().text(), DONE);
    for kind in ["HOLD_CALL", "APPROVE", "INVOKE"] {
        until(kind, || {
            shop.mesh.trail().into_iter().find(|event| {
                let action = &event["spec"]["action"];
                action["type"] == kind && action["approval"] == id && action["tool"] == "refund"
            })
        });
    }
    assert!(!is_stored(&shop.mesh.data(), ORDER));
    assert!(!shop.mesh.log().contains(ORDER));
}
