//! One check on every path to a tool.

use kgents_tests::http::message;
use kgents_tests::{Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::server::{LOOKUP, PURGE, Server};
use super::{SHOP, Shop, call, data_message, session, until_listed};
use crate::federation;
use crate::sidecars::pod::Pod;

const REFLEX: &str = r#"
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: forward }
spec:
  io_pattern: mesh-only
  trigger: { request: { to: echo } }
  when: request.text != ""
  then:
    - call: { agent: shop, text: "${request.text}" }
"#;

/// A tool call. Its query resembles the tool's description, so it selects the tool as plain text.
struct ToolCall {
    tool: &'static str,
    query: String,
}

impl ToolCall {
    fn arguments(&self) -> Value {
        json!({ "query": self.query })
    }

    fn request(&self, id: u32, prefix: &str) -> Value {
        let params =
            json!({ "name": format!("{prefix}{}", self.tool), "arguments": self.arguments() });
        json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params })
    }
}

/// Sends a call, and returns the response once the mesh has finished with it.
type Sender<'a> = Box<dyn Fn(&ToolCall) -> String + 'a>;

struct Path<'a> {
    name: String,
    send: Sender<'a>,
    /// Part of the response to a forbidden call; `None` if it may find no route instead.
    refusal: Option<&'static str>,
}

fn path<'a>(name: &str, send: impl Fn(&ToolCall) -> String + 'a) -> Path<'a> {
    Path {
        name: name.to_owned(),
        send: Box::new(send),
        refusal: Some("may not call the tool"),
    }
}

/// The paths from one client to one server that name the tool.
fn named_paths<'a>(via: &str, client: &'a Client, server: &'static str) -> Vec<Path<'a>> {
    until_listed(client, "/mcp", &format!("{server}__lookup"));
    let mut paths = vec![path(&format!("{via}: a data part"), move |sent| {
        let params = data_message(sent.tool, &sent.arguments());
        client
            .rpc(&format!("/agents/{server}"), "SendMessage", &params)
            .text()
    })];
    for (url_path, prefix) in [
        ("/mcp".to_owned(), format!("{server}__")),
        (format!("/agents/{server}/mcp"), String::new()),
    ] {
        paths.push(path(&format!("{via}: {url_path}"), move |sent| {
            let tool = format!("{prefix}{}", sent.tool);
            call(client, &url_path, &tool, &sent.arguments())
                .send()
                .text()
        }));
    }
    paths
}

fn session_paths(client: &Client) -> Vec<Path<'_>> {
    let mut paths = Vec::new();
    for (url_path, prefix) in [("/mcp", "shop__"), (SHOP, "")] {
        paths.push(path(&format!("2025-11-25 at {url_path}"), move |sent| {
            let session = session(client, url_path, "2025-11-25");
            session.post(url_path, &sent.request(1, prefix)).text()
        }));
        paths.push(path(&format!("a batch at {url_path}"), move |sent| {
            let ping = json!({ "jsonrpc": "2.0", "id": 1, "method": "ping" });
            let batch = json!([ping, sent.request(2, prefix)]);
            session(client, url_path, "2025-03-26")
                .post(url_path, &batch)
                .text()
        }));
    }
    paths
}

/// The paths on which the mesh builds the tool call.
fn indirect_paths(client: &Client) -> Vec<Path<'_>> {
    let routed = path("a routed question", move |sent| {
        client.say("/", &format!("@shop {}", sent.query)).text()
    });
    vec![
        path("a skillId", move |sent| {
            let mut params = message(&sent.query);
            params["message"]["metadata"] = json!({ "skillId": sent.tool });
            client.rpc("/agents/shop", "SendMessage", &params).text()
        }),
        path("plain text", move |sent| {
            client.say("/agents/shop", &sent.query).text()
        }),
        Path {
            refusal: None,
            ..routed
        },
        path("kgents_call", move |sent| {
            let arguments = json!({ "agent": "shop", "message": sent.query });
            call(client, "/mcp", "kgents_call", &arguments)
                .send()
                .text()
        }),
        path("kgents_call_tool", move |sent| {
            let arguments =
                json!({ "name": format!("shop__{}", sent.tool), "arguments": sent.arguments() });
            call(client, "/mcp?tools=search", "kgents_call_tool", &arguments)
                .send()
                .text()
        }),
    ]
}

/// A reflex does not wait for its call, so the call's audit event is the response.
fn reflex_path(shop: &Shop) -> Path<'_> {
    let events = move || {
        let mut trail = shop.mesh.trail();
        trail.retain(|event| {
            event["spec"]["agent"]["name"] == "forward"
                && event["spec"]["action"]["target"] == "shop"
        });
        trail
    };
    until("the reflex to run", || {
        let explained = shop.reviewer.get("/v1/reflexes/forward").text();
        explained.contains("\"running\"").then_some(())
    });
    let reflex = path("a reflex", move |sent| {
        let before = events().len();
        shop.ada.say("/agents/echo", &sent.query);
        until("the reflex's call", || {
            events().get(before).map(Value::to_string)
        })
    });
    Path {
        refusal: Some("DENIED"),
        ..reflex
    }
}

/// Skips the caller's sidecar, so that only the server's sidecar can refuse.
fn inbound_path<'a>(mesh: &Mesh, kiosk: &'a Sidecar) -> Path<'a> {
    let planner = Pod::start(mesh, "planner");
    path("a sidecar's inbound port", move |sent| {
        let params = data_message(sent.tool, &sent.arguments());
        planner.call_directly(kiosk, "SendMessage", &params)
    })
}

fn check(path: &Path<'_>, server: &Server) {
    let name = &path.name;
    let before = server.calls().len();
    let response = (path.send)(&ToolCall {
        tool: "lookup",
        query: LOOKUP.to_owned(),
    });
    let arrived = server.requests("tools/call");
    assert_eq!(arrived.len(), before + 1, "{name}: {response}");
    assert_eq!(arrived[before]["name"], "lookup", "{name}");
    for (tool, query) in [
        ("purge", PURGE.to_owned()),
        ("lookup", format!("{LOOKUP} secret")),
    ] {
        let response = (path.send)(&ToolCall { tool, query });
        assert_eq!(server.requests("tools/call"), arrived, "{name}: {response}");
        let is_refused = path.refusal.is_none_or(|text| response.contains(text));
        assert!(is_refused, "{name}, {tool}: {response}");
    }
}

#[test]
fn a_forbidden_tool_or_argument_arrives_by_no_path() {
    let mut setup = federation::setup("eu", "");
    setup
        .files
        .push(("reflexes/forward.yaml".to_owned(), REFLEX.to_owned()));
    let shop = Shop::with(setup, "");
    let eu = &shop.mesh;
    let url = shop.server.url();
    // `kiosk` and `depot` are the same server. The cluster `us` has no policy on tools.
    let kiosk = Sidecar::join(eu, "kiosk", Some(&url));
    let planner = Sidecar::join(eu, "planner", None);
    let us = Mesh::with(federation::setup("us", ""));
    us.cli(&["agents", "add", "--mcp", &url, "--name", "depot"])
        .ended(0);
    federation::join(&us, eu);
    federation::until_health(&us, "shop--eu", "healthy");
    federation::until_health(eu, "depot--us", "healthy");
    let gateway = shop.gateway();
    let at_gateway = gateway.client(Some(&eu.token(&["--user", "ada"])));
    let at_sidecar = planner.client();
    let at_us = us.client();

    let paths = [
        named_paths("the nucleus", &shop.ada, "shop"),
        session_paths(&shop.ada),
        indirect_paths(&shop.ada),
        named_paths("the nucleus to a sidecar", &shop.ada, "kiosk"),
        named_paths("a sidecar that relays", &at_sidecar, "shop"),
        named_paths("sidecar to sidecar", &at_sidecar, "kiosk"),
        named_paths("the Spin gateway", &at_gateway, "shop"),
        named_paths("the server's cluster forbids", &at_us, "shop--eu"),
        named_paths("the caller's cluster forbids", &shop.reviewer, "depot--us"),
        vec![reflex_path(&shop), inbound_path(eu, &kiosk)],
    ];
    for path in paths.iter().flatten() {
        check(path, &shop.server);
    }
}

#[test]
fn a_reflexs_denial_and_its_rate_limit_are_tool_errors_on_every_mcp_path() {
    let rule = |name: &str, from: &str, action: &str| {
        let text = format!(
            "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: {name} }}\nspec:\n  \
             trigger: {{ request: {{ from: {from} }} }}\n  when: has(request.skill)\n  \
             then: [ {action} ]\n"
        );
        (format!("reflexes/{name}.yaml"), text)
    };
    let mut setup = federation::setup("eu", "");
    setup.files.extend([
        rule("ban", "eve", "{ deny: { reason: banned } }"),
        rule("ban-planner", "planner", "{ deny: { reason: banned } }"),
        rule(
            "slow",
            "bob",
            "{ limit: { caller: bob, rate: 1/h, for: 1h } }",
        ),
    ]);
    let shop = Shop::with(setup, "");
    let planner = Sidecar::join(&shop.mesh, "planner", None);
    let eve = shop.mesh.client_of("eve");
    let bob = shop.mesh.client_of("bob");
    let at_sidecar = planner.client();
    let lookup = ToolCall {
        tool: "lookup",
        query: LOOKUP.to_owned(),
    };
    call(&bob, SHOP, "lookup", &lookup.arguments()).send();
    for (client, expected) in [
        (&eve, "banned"),
        (&at_sidecar, "banned"),
        (&bob, "try again in"),
    ] {
        // The first path is A2A.
        let modern = named_paths(expected, client, "shop").into_iter().skip(1);
        for path in modern.chain(session_paths(client)) {
            let response = (path.send)(&lookup);
            let is_tool_error = response.contains(r#""isError":true"#);
            assert!(
                is_tool_error && response.contains(expected),
                "{}: {response}",
                path.name
            );
        }
    }
    assert_eq!(shop.server.calls().len(), 1);
}
