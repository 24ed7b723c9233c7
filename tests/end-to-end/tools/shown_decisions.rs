//! The views of a held call say what was decided.

use kgents_tests::{Client, until};
use serde_json::json;

use super::{Shop, data_message, large_refund};
use crate::governance::assert_has;

#[test]
fn tail_search_and_why_agree_on_a_denied_a_cancelled_and_an_approved_call() {
    let shop = Shop::start("");
    let text = |args: &[&str]| shop.mesh.cli(args).stdout;
    for (decider, verb, shown, explained) in [
        (&shop.reviewer, "deny", "DENY_APPROVAL", "is denied"),
        (&shop.ada, "deny", "CANCEL_APPROVAL", "is cancelled"),
        (&shop.reviewer, "approve", "APPROVE", "had to wait"),
    ] {
        let message = data_message("refund", &large_refund(shown));
        let held = shop.ada.rpc("/agents/shop", "SendMessage", &message);
        let event = held.header("kgents-event").unwrap();
        let id = shop.pending();
        assert_has(text(&["why", event]), "kgents approvals approve");
        let decided = decider.post(&format!("/v1/approvals/{id}/{verb}"), &json!({}));
        assert_eq!(decided.status, 200, "{}", decided.text());

        let has_line = |lines: &str, words: &str| {
            lines
                .lines()
                .any(|line| line.contains(&id) && line.contains(words))
        };
        let decision = format!("allowed  {shown} ");
        let tail = until("the decision's line", || {
            Some(text(&["audit", "tail", "-n", "500"])).filter(|tail| has_line(tail, &decision))
        });
        assert!(has_line(&tail, "held     HOLD_CALL ada"), "{tail}");
        assert_eq!(has_line(&tail, " APPROVE "), verb == "approve", "{tail}");
        until("the signed event", || {
            has_line(&text(&["audit", "search", "--target", "shop"]), &decision).then_some(())
        });
        let found = shop
            .mesh
            .client()
            .get(&format!("/v1/audit/events?action={shown}"));
        assert_has(found.text(), &id);
        let why = text(&["why", event]);
        assert_has(&why, explained);
        assert!(!why.contains("kgents approvals approve"), "{why}");
    }
}

#[test]
fn why_has_the_reviewer_and_the_comment_only_for_those_who_may_read_the_approval() {
    let shop = Shop::start("");
    let auditor =
        r#"@id("auditor") permit (principal == User::"eve", action == Action::"audit", resource);"#;
    shop.mesh.write("policies/auditor.cedar", auditor);
    let message = data_message("refund", &large_refund("A-1"));
    shop.ada.rpc("/agents/shop", "SendMessage", &message);
    let id = shop.pending();
    shop.mesh
        .json(&["approvals", "deny", &id, "--comment", "wrong order"]);
    let why = |client: &Client| {
        until("the explanation", || {
            let answer = client.get(&format!("/v1/why?id={id}"));
            (answer.status == 200).then(|| answer.json()["cause"]["message"].to_string())
        })
    };
    for client in [&shop.reviewer, &shop.ada] {
        let text = why(client);
        assert_has(&text, "is denied by `user/");
        assert_has(&text, ": wrong order");
    }
    assert_has(why(&shop.mesh.client_of("eve")), "is denied.");
}

#[test]
fn statistics_count_a_held_call_that_a_reviewer_denies_also_after_a_restart() {
    let mut shop = Shop::start("");
    let message = data_message("refund", &large_refund("A-1"));
    shop.ada.rpc("/agents/shop", "SendMessage", &message);
    let id = shop.pending();
    shop.crash();
    shop.deny(&id);
    let total = until("the denial in the statistics", || {
        let total = shop.mesh.json(&["stats", "--user", "ada"])["total"].take();
        (total["calls"] != 0).then_some(total)
    });
    assert_eq!([&total["calls"], &total["denials"]], [1, 1], "{total}");
    let calls = shop.ada.get("/v1/calls?outcome=denied").json();
    let event = calls["calls"][0]["event"].as_str().unwrap();
    assert_has(shop.mesh.cli(&["why", event]).stdout, "is denied by `user/");
}
