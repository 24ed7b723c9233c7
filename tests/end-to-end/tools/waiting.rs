//! A held MCP request ends before its client gives up, and the approval serves the repeated call.

use std::thread;

use kgents_tests::{Agent, Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::server::DONE;
use super::{POLICIES, SHOP, Shop, approve_as, call, large_refund, session, until_listed};
use crate::federation;
use crate::governance::{assert_has, setup};

const SHORT_WAIT: &str = "\napprovals: { wait: 300ms }";
const HELD_ITEMS: &str = r#"
@id("held-items") @approval("a person reads along")
permit (principal in Group::"everyone", action == Action::"invoke", resource == Agent::"shop")
when { context has prompt || context has uri };
"#;
const HELD_VISITORS: &str = r#"
@id("anyone") permit (principal, action in Action::"use", resource == Agent::"shop");
@id("observers") permit (principal, action == Action::"observe", resource);
@id("any-refund") @approval("a person reads along")
permit (principal, action == Action::"invoke", resource == Agent::"shop")
when { context has tool && context.tool == "refund" };
"#;

/// Asserts that a response says to repeat the call, and returns the approval that it names.
#[track_caller]
fn named_approval(response: &str) -> String {
    assert_has(response, "repeat the call");
    let (_, rest) = response.rsplit_once("waiting for approval `").unwrap();
    rest.split('`').next().unwrap().to_owned()
}

/// A request is told to wait twice for one approval, and gets `result` once that is approved.
fn check(shop: &Shop, name: &str, result: &str, send: &dyn Fn(&str) -> String) {
    let response = send(name);
    let id = named_approval(&response);
    let is_tool_error = response.contains(r#""isError":true"#);
    assert_eq!(
        is_tool_error,
        !name.starts_with("item"),
        "{name}: {response}"
    );
    assert_eq!(named_approval(&send(name)), id, "{name}");
    assert_eq!(shop.approval(&id)["status"], "pending", "{name}");
    shop.approve(&id);
    assert_has(send(name), result);
    assert_eq!(shop.approval(&id)["status"], "used", "{name}");
}

fn refund(client: &Client, path: &str, tool: &str, order: &str) -> String {
    call(client, path, tool, &large_refund(order)).send().text()
}

fn request(params: &Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params })
}

#[test]
fn a_held_request_names_its_approval_on_every_path_and_the_repeated_call_uses_it() {
    let shop = Shop::with(
        setup(SHORT_WAIT, &[("policies/items.cedar", HELD_ITEMS)]),
        "",
    );
    let agent = Agent::start();
    let gateway = shop.gateway();
    shop.mesh.add(&agent);
    let planner = Sidecar::join(&shop.mesh, "planner", None);
    let ada = &shop.ada;
    let at_sidecar = planner.client();
    let at_gateway = gateway.client(Some(&shop.mesh.token(&["--user", "ada"])));
    until_listed(&at_sidecar, "/mcp", "shop__refund");
    let ask_parrot = |client: &Client, text: &str| {
        let arguments = json!({ "agent": "parrot", "message": text });
        call(client, "/mcp", "kgents_call", &arguments)
            .send()
            .text()
    };
    type Path<'a> = (&'a str, &'a str, &'a (dyn Fn(&str) -> String + Sync));
    let paths: [Path<'_>; 10] = [
        ("mesh", DONE, &|order| {
            refund(ada, "/mcp", "shop__refund", order)
        }),
        ("own path", DONE, &|order| {
            refund(ada, SHOP, "refund", order)
        }),
        ("gateway", DONE, &|order| {
            refund(&at_gateway, SHOP, "refund", order)
        }),
        ("sidecar", DONE, &|order| {
            refund(&at_sidecar, "/mcp", "shop__refund", order)
        }),
        ("session with progress", DONE, &|order| {
            let params = json!({ "name": "refund", "arguments": large_refund(order), "_meta": { "progressToken": 1 } });
            session(ada, SHOP, "2025-11-25")
                .post(SHOP, &request(&params))
                .text()
        }),
        ("search", DONE, &|order| {
            let arguments = json!({ "name": "shop__refund", "arguments": large_refund(order) });
            call(ada, "/mcp?tools=search", "kgents_call_tool", &arguments)
                .send()
                .text()
        }),
        ("a streaming agent", "a streaming agent", &|text| {
            ask_parrot(ada, text)
        }),
        ("an agent by sidecar", "an agent by sidecar", &|text| {
            ask_parrot(&at_sidecar, text)
        }),
        ("item: prompt", DONE, &|_| {
            ada.mcp("/mcp", "prompts/get", &json!({ "name": "shop__greeting" }))
                .send()
                .text()
        }),
        ("item: resource", DONE, &|_| {
            let uri = "file:///public/prices";
            let request = ada.mcp(SHOP, "resources/read", &json!({ "uri": uri }));
            request.header("mcp-name", uri).send().text()
        }),
    ];
    thread::scope(|scope| {
        for (name, result, send) in paths {
            let shop = &shop;
            scope.spawn(move || check(shop, name, result, send));
        }
    });
    check(&shop, "a message to a server", DONE, &|order| {
        let data = json!({ "tool": "refund", "arguments": large_refund(order) });
        let arguments = json!({ "agent": "shop", "message": "", "data": data });
        call(ada, "/mcp", "kgents_call", &arguments).send().text()
    });
    assert_eq!(shop.server.calls().len(), 7);
    for event in shop.mesh.trail() {
        assert_ne!(event["spec"]["decision"]["outcome"], "DENIED", "{event}");
    }

    let params = json!({ "name": "shop__refund", "arguments": large_refund("stdio") });
    assert_eq!(
        named_approval(&shop.stdio(&[request(&params)])),
        shop.pending()
    );
    until("the status to count the call", || {
        let counts = &shop.mesh.json(&["status"])["approvals"];
        (*counts == json!({ "calls": 1, "tools": 0 })).then_some(())
    });
    assert_has(
        shop.mesh.cli(&["status"]).stdout,
        "Waiting approvals  1 call\n",
    );
}

#[test]
fn a_call_that_waits_in_another_cluster_keeps_the_approval_of_its_own() {
    let [mut eu, mut us] = ["eu", "us"].map(|name| federation::setup(name, ""));
    eu.yaml.push_str(SHORT_WAIT);
    eu.files.push((
        "policies/visitors.cedar".to_owned(),
        HELD_VISITORS.to_owned(),
    ));
    us.yaml.push_str(SHORT_WAIT);
    us.files
        .push(("policies/tools.cedar".to_owned(), POLICIES.to_owned()));
    let shop = Shop::with(eu, "");
    let us = Mesh::with(us);
    federation::join(&us, &shop.mesh);
    federation::until_health(&us, "shop--eu", "healthy");
    let ada = us.client_of("ada");
    until_listed(&ada, "/mcp", "shop--eu__refund");
    let send = || refund(&ada, "/mcp", "shop--eu__refund", "a");

    let own = named_approval(&send());
    assert_eq!(approve_as(&us.client(), &own).status, 200);
    let other = named_approval(&send());
    assert_eq!(other, shop.pending());
    assert_eq!(named_approval(&send()), other);
    until("the status of both clusters to count the call", || {
        (us.json(&["status", "--all-clusters"])["approvals"]["calls"] == 1).then_some(())
    });
    shop.approve(&other);
    assert_has(send(), DONE);
    assert_eq!(shop.server.calls(), [large_refund("a")]);
}
