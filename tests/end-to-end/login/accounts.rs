//! Approvals, streams and lists of tools belong to one login of one user.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kgents_tests::relay::Relay;
use kgents_tests::scripted::Scripted;

use super::*;

const HELD: &str = r#"@id("held") @approval("Bob is new")
permit (principal == User::"bob", action == Action::"invoke", resource) when { context has tool };"#;
const READS_TOOLS: &str = r#"@id("no-debug")
forbid (principal, action == Action::"invoke", resource) when { context has tool && context.tool == "debug" };"#;

fn disconnect(user: &Client) {
    assert_eq!(user.request("DELETE", CONNECTION).send().status, 200);
}

fn count(hosted: &Hosted, method: &str, token: &str) -> usize {
    let received = hosted.http.received().into_iter();
    received
        .filter(|request| request.json()["method"] == method)
        .filter(|request| request.header("authorization").contains(token))
        .count()
}

#[test]
fn a_call_that_was_approved_for_one_account_does_not_run_under_another() {
    let hosted = Hosted::start();
    let mesh = Mesh::with(setup("approvals: {wait: 1s}", HELD));
    add(&mesh, &hosted.url(), &[]);
    let bob = mesh.client_of("bob");
    let hold_and_approve = || {
        assert_has(call(&bob, "whoami"), "waiting for approval");
        let waiting = bob.get("/v1/me").json()["waiting"].clone();
        let id = waiting[0]["id"].as_str().unwrap().to_owned();
        mesh.cli(&["approvals", "approve", &id]).ended(0);
        id
    };
    connect(&bob, &hosted, "sandbox");
    let for_sandbox = hold_and_approve();
    connect(&bob, &hosted, "production");
    assert_ne!(hold_and_approve(), for_sandbox);
    assert_eq!(count(&hosted, "tools/call", ""), 0);

    // A refresh is no new login.
    hosted.expire();
    assert_has(list(&bob, TICKETS, "tools"), "whoami");
    assert_eq!(call(&bob, "whoami"), "production");
}

#[test]
fn an_approval_and_a_cards_skills_survive_a_restart() {
    let hosted = Hosted::start();
    let mut mesh = Mesh::with(setup("approvals: {wait: 1s}", HELD));
    add(&mesh, &hosted.url(), &[]);
    let [ada, bob] = ["ada", "bob"].map(|user| mesh.client_of(user));
    connect(&ada, &hosted, "ada");
    connect(&bob, &hosted, "bob");
    assert_has(call(&bob, "whoami"), "waiting for approval");
    let me = bob.get("/v1/me").json();
    let id = me["waiting"][0]["id"].as_str().unwrap();
    mesh.cli(&["approvals", "approve", id]).ended(0);

    mesh.restart();
    hosted.expire();
    assert_eq!(call(&mesh.client_of("bob"), "whoami"), "bob");
    // An agent gets the shared list, which also fills the card.
    let agent = Client::new(mesh.url(), Some(&mesh.token(&["--agent", "planner"])));
    let card = |client: &Client| client.get("/v1/agents/tickets").text();
    until("the card's skills", || {
        card(&agent).contains("whoami").then_some(())
    });
    assert_has(card(&mesh.client_of("ada")), "whoami");
}

/// A server whose tool calls and subscriptions never end, and the number of those that are open.
fn endless_server() -> (Scripted, Arc<AtomicUsize>) {
    let open = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&open);
    let server = Scripted::start(move |request, reply| {
        let body = request.json();
        let first = match body["method"].as_str().unwrap_or_default() {
            _ if request.path != "/" => return reply.head(404, &[]),
            _ if request.header("authorization").is_empty() => return reply.head(401, &[]),
            _ if body.get("id").is_none() => return reply.head(202, &[]),
            "server/discover" => {
                let capabilities = json!({"tools": {}, "resources": {"subscribe": true}});
                let about =
                    json!({"supportedVersions": ["2026-07-28"], "capabilities": capabilities});
                return reply.json(&request.result(&about));
            }
            "tools/list" => {
                let tool = json!({"name": "watch", "inputSchema": {"type": "object"}});
                return reply.json(&request.result(&json!({"tools": [tool]})));
            }
            "subscriptions/listen" => json!({
                "jsonrpc": "2.0", "method": "notifications/subscriptions/acknowledged",
                "params": {"notifications": body["params"]["notifications"]},
            }),
            _ => json!({
                "jsonrpc": "2.0", "method": "notifications/message",
                "params": {"level": "info", "data": "watching"},
            }),
        };
        reply.head(200, &[("content-type", "text/event-stream")]);
        reply.write(&format!("data: {first}\n\n"));
        counted.fetch_add(1, Ordering::SeqCst);
        reply.wait_for_close();
        counted.fetch_sub(1, Ordering::SeqCst);
    });
    (server, open)
}

#[test]
fn a_disconnect_ends_her_streams_and_a_new_login_her_subscriptions() {
    let issuer = Hosted::start();
    let (server, open) = endless_server();
    let mesh = Mesh::with(setup("notifications: {allow: [loopback]}", ""));
    add(&mesh, &server.url, &["--issuer", &issuer.http.url]);
    let [ada, bob] = ["ada", "bob"].map(|user| mesh.client_of(user));
    connect(&ada, &issuer, "ada");
    connect(&bob, &issuer, "bob");
    let until_open = |expected: usize| {
        until("the number of streams at the server", || {
            (open.load(Ordering::SeqCst) == expected).then_some(())
        });
    };
    let listen = |user: &Client| {
        let wanted = json!({"notifications": {"resourceSubscriptions": ["file:///inbox"]}});
        let listening = user.mcp(TICKETS, "subscriptions/listen", &wanted);
        listening.send().text()
    };
    thread::scope(|scope| {
        let of_bob = scope.spawn(|| listen(&bob));
        let subscription = scope.spawn(|| listen(&ada));
        let tool_call = scope.spawn(|| call(&ada, "watch"));
        until_open(3);
        connect(&ada, &issuer, "private");
        assert_has(subscription.join().unwrap(), "logged in at `tickets` again");
        until_open(2);

        disconnect(&ada);
        link_in(&tool_call.join().unwrap());
        until_open(1);
        assert!(!of_bob.is_finished());
        disconnect(&bob);
        link_in(&of_bob.join().unwrap());
        until_open(0);
    });
}

#[test]
fn a_user_sees_and_calls_only_the_tools_that_her_own_account_lists() {
    let hosted = Hosted::start();
    let mesh = Mesh::with(setup("", READS_TOOLS));
    add(&mesh, &hosted.url(), &[]);
    let [ada, bob] = ["ada", "bob"].map(|user| mesh.client_of(user));
    connect(&ada, &hosted, "admin");
    until_listed(&ada, "tickets__purge");
    let card = |user: &Client| user.get("/v1/agents/tickets").text();
    until("the card's skills", || {
        card(&ada).contains("purge").then_some(())
    });
    let search = json!({"name": "kgents_find_tools", "arguments": {"query": "delete tickets"}});
    let views = || {
        [
            list(&bob, "/mcp", "tools"),
            list(&bob, TICKETS, "tools"),
            bob.mcp("/mcp?tools=search", "tools/call", &search)
                .send()
                .text(),
            card(&bob),
            bob.get("/v1/me").text(),
            call(&bob, "purgee"),
        ]
    };
    let assert_private = || {
        for view in views() {
            assert!(!view.replace("purgee", "").contains("purge"), "{view}");
        }
    };
    assert_private();
    assert_has(list(&bob, "/mcp", "tools"), "tickets__connect");

    let of_ada = format!("{}-0-", hosted::SECRET);
    let lists_of_ada = count(&hosted, "tools/list", &of_ada);
    connect(&bob, &hosted, "bob");
    assert_private();
    let listed = list(&bob, "/mcp", "tools");
    assert!(
        listed.contains("tickets__whoami") && !listed.contains("debug"),
        "{listed}"
    );
    assert_eq!(call_at(&bob, "/mcp", "tickets__whoami"), "bob");
    assert_has(call(&bob, "debug"), "may not call the tool");
    assert!(!list(&ada, "/mcp", "tools").contains("whoami"));
    assert_eq!(count(&hosted, "tools/list", &of_ada), lists_of_ada);

    let planner = Relay::join(&mesh, "planner");
    bob.say("/agents/planner", "task");
    let for_bob = list(&planner.client(&planner.baggage(0)), "/mcp", "tools");
    assert!(
        for_bob.contains("whoami") && !for_bob.contains("purge"),
        "{for_bob}"
    );
}

#[test]
fn a_client_learns_of_its_users_tools_when_she_connects() {
    let hosted = Hosted::start();
    let mesh = Mesh::with(setup("", ""));
    add(&mesh, &hosted.url(), &[]);
    connect(&mesh.client_of("ada"), &hosted, "ada");
    let bob = mesh.client_of("bob");
    let wanted = json!({"notifications": {"toolsListChanged": true}});
    let streams = ["/mcp", TICKETS].map(|path| {
        let mut stream = bob.mcp(path, "subscriptions/listen", &wanted).open();
        assert_has(stream.event().unwrap().to_string(), "acknowledged");
        stream
    });
    connect(&bob, &hosted, "bob");
    for mut stream in streams {
        assert_has(stream.event().unwrap().to_string(), "tools/list_changed");
    }
    assert_has(list(&bob, "/mcp", "tools"), "tickets__whoami");
}

#[test]
fn the_account_of_list_as_shows_its_tools_to_users_who_have_not_connected() {
    let hosted = Hosted::start();
    let login = json!({"authorizationCode": {"listAs": "service"}});
    let servers = json!({"tickets": {"url": hosted.url(), "credentials": login}});
    let mesh = Mesh::with(setup(&format!("mcp: {servers}"), ""));
    connect(&mesh.client_of("service"), &hosted, "service");
    until_listed(&mesh.client_of("bob"), "tickets__whoami");
}

#[test]
#[ignore = "slow"]
fn a_users_list_is_read_again_when_the_shared_one_changes() {
    let hosted = Hosted::start();
    let mesh = Mesh::with(setup("", ""));
    add(&mesh, &hosted.url(), &[]);
    connect(&mesh.client_of("ada"), &hosted, "ada");
    // His list is then under a minute old when the shared one is next read.
    thread::sleep(std::time::Duration::from_secs(20));
    let bob = mesh.client_of("bob");
    connect(&bob, &hosted, "bob");
    hosted.state().description = "Names the new account";
    let agent = Client::new(mesh.url(), Some(&mesh.token(&["--agent", "planner"])));
    let is_changed = |client: &Client| list(client, "/mcp", "tools").contains("the new account");
    kgents_tests::until_computed("the shared list to change", || {
        is_changed(&agent).then_some(())
    });
    assert!(is_changed(&bob));
}
