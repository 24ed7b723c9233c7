//! Lists, prompts, resources, malformed arguments and audit events under policies on tools.

use kgents_tests::until;
use serde_json::{Value, json};

use super::server::DONE;
use super::{SHOP, Shop, call};
use crate::governance::assert_has;

#[test]
fn forbidden_tools_prompts_and_resources_are_hidden_refused_and_audited() {
    let shop = Shop::start("");
    for (path, name_prefix, uri_prefix) in [("/mcp", "shop__", "kgents+shop+"), (SHOP, "", "")] {
        // Whether `lookup` is permitted depends on its arguments.
        for (method, shown, hidden) in [
            ("tools/list", "lookup", "purge"),
            ("prompts/list", "greeting", "backstage"),
            ("resources/list", "prices", "wages"),
        ] {
            let list = shop.ada.mcp(path, method, &json!({})).send().text();
            assert!(
                list.contains(shown) && !list.contains(hidden),
                "{path}: {list}"
            );
        }
        let get = |name: &str| {
            let params = json!({ "name": format!("{name_prefix}{name}") });
            shop.ada.mcp(path, "prompts/get", &params).send().text()
        };
        assert_has(get("greeting"), DONE);
        assert_has(get("backstage"), "may not get the prompt");
        let read = |file: &str| {
            let uri = format!("{uri_prefix}file:///{file}");
            let request = shop.ada.mcp(path, "resources/read", &json!({ "uri": uri }));
            request.header("mcp-name", &uri).send().text()
        };
        assert_has(read("public/prices"), DONE);
        for file in ["private/wages", "public/../private/wages"] {
            assert_has(read(file), "may not read the resource");
        }
    }
    for method in ["prompts/get", "resources/read"] {
        assert_eq!(shop.server.requests(method).len(), 2, "{method}");
    }

    for tool in ["lookup", "purge"] {
        call(&shop.ada, SHOP, tool, &json!({ "query": "moby-dick" })).send();
    }
    for (field, name, outcome) in [
        ("tool", "lookup", "ALLOWED"),
        ("tool", "purge", "DENIED"),
        ("prompt", "backstage", "DENIED"),
        ("resource", "file:///private/wages", "DENIED"),
    ] {
        let names_it = |event: &Value| event["spec"]["action"][field] == name;
        let event = until(name, || shop.mesh.trail().into_iter().find(names_it));
        assert_eq!(event["spec"]["decision"]["outcome"], outcome, "{event}");
        assert!(!event.to_string().contains("moby-dick"), "{event}");
    }
}

#[test]
fn malformed_arguments_and_other_spellings_do_not_pass_a_forbid() {
    let shop = Shop::start("");
    for (path, prefix) in [("/mcp", "shop__"), (SHOP, "")] {
        // The body is text, because a JSON value cannot have a duplicate key.
        let send = |tool: &str, arguments: &str| {
            let name = format!("{prefix}{tool}");
            let meta = json!({
                "io.modelcontextprotocol/protocolVersion": "2026-07-28",
                "io.modelcontextprotocol/clientCapabilities": {},
            });
            let params = format!(r#"{{"name":"{name}","arguments":{arguments},"_meta":{meta}}}"#);
            let body =
                format!(r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{params}}}"#);
            call(&shop.ada, path, &name, &json!({}))
                .body(body)
                .send()
                .text()
        };
        assert_has(send("refund", r#"{"order":"a","amount":1}"#), DONE);
        let before = shop.server.calls();
        for (tool, arguments) in [
            ("refund", r#"{"order":"a","amount":1000}"#),
            ("refund", r#"{"order":"a","amount":1e3}"#),
            ("refund", r#"{"order":"a","amount":"1000"}"#),
            ("refund", r#"{"order":"a"}"#),
            ("refund", "null"),
            ("refund", r#"{"order":"a","amount":1,"amount":1000}"#),
            ("refund", r#"{"order":"a","amount":1000,"amount":1}"#),
            ("refund", r#"{"order":"a","amount":1,"Amount":1000}"#),
            ("Purge", r#"{"query":"all"}"#),
        ] {
            let response = send(tool, arguments);
            assert_eq!(
                shop.server.calls(),
                before,
                "{path} {tool} {arguments}: {response}"
            );
        }
    }
}

#[test]
fn a_policy_about_one_argument_breaks_nothing_else() {
    let shop = Shop::start("");
    let unread = json!({ "http_proxy": "a", "HTTP_PROXY": null });
    for (tool, arguments) in [
        (
            "refund",
            json!({ "order": 7, "amount": "12", "env": unread }),
        ),
        (
            "lookup",
            json!({ "query": "a", "amount": "many", "Amount": 1000 }),
        ),
    ] {
        assert_has(call(&shop.ada, SHOP, tool, &arguments).send().text(), DONE);
        assert_eq!(shop.server.calls().last(), Some(&arguments));
    }
}

#[test]
fn both_checks_warn_of_mistakes_and_print_the_correction() {
    let mut shop = Shop::start("");
    let policy = r#"@id("trap") forbid (principal == User::"eve", action, resource == Agent::"shop")
        when { context has tool && (context.tool != "lookup" || context.args.qeury == 1) };"#;
    shop.mesh.write("policies/trap.cedar", policy);
    let open = "trap.cedar:1: policy `trap` allows only some tools";
    for command in [&["check"][..], &["policy", "check"]] {
        let printed = shop.mesh.cli(command).stdout;
        for expected in [open, "names the argument `qeury`", "(context has uri) ||"] {
            assert_has(&printed, expected);
        }
    }
    let refused = shop.ada.post("/v1/policies/check", &json!({}));
    assert_eq!(refused.status, 403, "{}", refused.text());
    let in_force = || shop.reviewer.post("/v1/policies/check", &json!({})).text();
    until("the warning", || {
        in_force().contains("`qeury`").then_some(())
    });

    shop.mesh.stop();
    let folder = shop.mesh.dir();
    let checked = shop
        .mesh
        .cli(&["policy", "check", folder.to_str().unwrap()])
        .ended(0);
    assert_has(checked.stdout, open);
}
