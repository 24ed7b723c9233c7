//! Each user has her own process of a program.

use kgents_tests::process::has;
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Client, until};
use serde_json::json;

use super::shell::{PATH, Session, call, processes, server, setup, start};
use crate::governance::assert_has;

const ADA: &str = "ada@acme.example";
const BOB: &str = "bob@acme.example";

fn page(client: &Client) -> String {
    call(client, PATH, "page", &json!({}))
}

fn open(client: &Client, text: &str) -> String {
    call(client, PATH, "page", &json!({ "text": text }))
}

#[test]
fn a_user_has_one_process_on_every_path_also_behind_an_agent() {
    let Some(setup) = setup(&server(&json!({})), "") else {
        return;
    };
    let mesh = start(setup);
    let planner = Relay::join(&mesh, "planner");
    let [ada, bob] = [ADA, BOB].map(|user| mesh.client_of(user));
    let hers = open(&ada, "payslip");
    let his = page(&bob);
    assert_has(&his, "blank");
    for (user, expected) in [(&ada, &hers), (&bob, &his)] {
        assert_eq!(call(user, "/mcp", "shell__page", &json!({})), *expected);
        let session = Session::open(user, &json!({}));
        assert_eq!(session.call("page", &json!({})), *expected);
        let parts = json!([{ "data": { "tool": "page", "arguments": {} } }]);
        let message = json!({ "messageId": "m", "role": "ROLE_USER", "parts": parts });
        let sent = user.rpc(
            "/agents/shell",
            "SendMessage",
            &json!({ "message": message }),
        );
        assert_eq!(sent.words(), *expected);
        let index = planner.messages().len();
        assert_has(outcome(&user.say("/agents/planner", "task")), "task-");
        assert_eq!(page(&planner.client(&planner.baggage(index))), *expected);
    }

    // Her files outlast her process, but not her removal.
    let run = |command: &str| call(&ada, PATH, "run", &json!({ "command": command }));
    let folder = run("ls -A; echo milk >note; pwd");
    mesh.cli(&["agents", "restart", "shell"]).ended(0);
    assert_has(page(&ada), "blank");
    assert_eq!(run("cat note"), "milk\n");
    let note = std::path::Path::new(folder.trim()).join("note");
    assert!(note.exists(), "{folder}");
    mesh.cli(&["access", "remove-user", ADA]).ended(0);
    assert!(!note.exists());
}

#[test]
fn users_share_a_process_only_if_the_server_is_shared_and_anonymous_callers_never_do() {
    let Some(shared) = setup(&server(&json!({ "shared": true })), "") else {
        return;
    };
    let mesh = start(shared);
    let opened = open(&mesh.client_of(ADA), "handbook");
    assert_eq!(page(&mesh.client_of(BOB)), opened);

    let mesh = start(setup(&server(&json!({})), "anonymous: allow").unwrap());
    let anyone = mesh.anonymous_client();
    assert_has(open(&anyone, "payslip"), "payslip");
    assert_has(page(&anyone), "blank");
    let [first, second] = [(); 2].map(|()| Session::open(&anyone, &json!({})));
    let opened = first.call("page", &json!({ "text": "payslip" }));
    assert_has(second.call("page", &json!({})), "blank");
    assert_eq!(first.call("page", &json!({})), opened);
}

#[test]
fn a_process_is_told_what_its_client_can_do_and_may_ask_her_at_any_time() {
    let scratch = tempfile::tempdir().unwrap();
    let handbook = scratch.path().canonicalize().unwrap();
    let Some(setup) = setup(&server(&json!({ "args": [handbook] })), "") else {
        return;
    };
    let mesh = start(setup);
    let able = json!({ "elicitation": { "url": {} }, "roots": {}, "sampling": {} });
    let ada = Session::open(&mesh.client_of(ADA), &able);
    let bob = Session::open(&mesh.client_of(BOB), &json!({}));
    assert!(ada.tools().contains("sampling") && !bob.tools().contains("sampling"));
    // The stream is open before her process starts.
    let mut stream = ada.listen();
    assert_has(ada.call("client", &json!({})), "\"url\"");
    assert_eq!(bob.call("client", &json!({})), "{}");

    let sampled = ada.answer("sampling/createMessage", &json!({ "model": "hers" }));
    assert_has(sampled, "hers");
    let roots = [handbook.to_str().unwrap(), "/etc"];
    let roots = roots.map(|path| json!({ "uri": format!("file://{path}") }));
    let got = ada.answer("roots/list", &json!({ "roots": roots }));
    assert!(
        got.contains(roots[0]["uri"].as_str().unwrap()) && !got.contains("/etc"),
        "{got}"
    );
    // Her next window has another project.
    let next = Session::open(&mesh.client_of(ADA), &able);
    assert_ne!(next.call("page", &json!({})), ada.call("page", &json!({})));
    let unable = bob.call("ask", &json!({ "method": "elicitation/create" }));
    assert_has(unable, "-32601");

    ada.call(
        "ask",
        &json!({ "method": "elicitation/create", "delay": 1 }),
    );
    let mut events = std::iter::from_fn(|| stream.event());
    let question = events.find(|event| event["method"] == "elicitation/create");
    ada.reply(&question.unwrap(), &json!({ "action": "accept" }));
    until("the answer to reach the program", || {
        ada.call("page", &json!({}))
            .contains("accept")
            .then_some(())
    });
}

#[test]
fn connected_users_cost_no_process_and_a_session_is_told_when_its_own_has_stopped() {
    let yaml = "programs: { idle: 2s }";
    let Some(setup) = setup(&server(&json!({})), yaml).filter(|_| has("ps")) else {
        return;
    };
    let mesh = start(setup);
    let connect = |number| {
        let session = Session::open(&mesh.client_of(&format!("user-{number}")), &json!({}));
        assert_has(session.tools(), "page");
        let stream = session.listen();
        (session, stream)
    };
    let connected: Vec<_> = (0..10).map(connect).collect();
    assert!(processes(&mesh) <= 2);
    let (session, _) = &connected[0];
    assert_has(session.call("page", &json!({ "text": "cart" })), "cart");
    until("only the server's own process", || {
        (processes(&mesh) == 1).then_some(())
    });
    assert_has(session.call("page", &json!({})), "the call has not run");
    assert_has(session.call("page", &json!({})), "blank");
}

#[test]
fn at_the_limit_a_new_user_is_refused_and_the_others_keep_their_processes() {
    let Some(setup) = setup(&server(&json!({})), "programs: { processes: 1 }") else {
        return;
    };
    let mesh = start(setup);
    let [ada, bob] = [ADA, BOB].map(|user| mesh.client_of(user));
    let hers = open(&ada, "payslip");
    for _ in 0..10 {
        assert_has(page(&bob), "raise `programs.processes`");
    }
    assert_has(Session::open(&bob, &json!({})).tools(), "page");
    assert_eq!(page(&ada), hers);
}
