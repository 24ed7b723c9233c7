//! A2A agents that deviate from the specification as real ones do. Also the CLI's task commands.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kgents_tests::relay::without_chain;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Mesh, Setup, until};
use serde_json::{Value, json};

const ANSWER: &str = "high tide is at noon";
const CARD: &str = "/.well-known/agent-card.json";

/// An A2A 0.3 card with these fields overridden.
fn card(fields: &Value) -> Value {
    let mut card = json!({"name": "tides", "protocolVersion": "0.3.0", "url": "/", "capabilities": {"streaming": true}});
    card.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    card
}

fn task(state: &str) -> Value {
    let artifact = json!({"artifactId": "a", "parts": [{"kind": "text", "text": ANSWER}]});
    let artifacts = if state == "completed" {
        vec![artifact]
    } else {
        Vec::new()
    };
    json!({"kind": "task", "id": "t1", "contextId": "c1", "status": {"state": state}, "artifacts": artifacts})
}

fn message(text: &str) -> Value {
    json!({"kind": "message", "role": "agent", "messageId": text, "parts": [{"kind": "text", "text": text}]})
}

fn complete_task(request: &Received, reply: &mut Reply) {
    reply.json(&request.result(&task("completed")));
}

/// An agent that serves `card` at `path` and handles each POST with `answer`.
fn agent(
    path: &'static str,
    card: Value,
    answer: impl Fn(&Received, &mut Reply) + Send + Sync + 'static,
) -> Scripted {
    Scripted::start(move |request, reply| match request.method.as_str() {
        "GET" if request.path == path => reply.json(&card),
        "GET" => reply.head(404, &[]),
        _ => answer(request, reply),
    })
}

fn mesh_with(agent: &Scripted, setup: Setup) -> Mesh {
    let mesh = Mesh::with(setup);
    mesh.cli(&["agents", "add", &agent.url]).ended(0);
    mesh
}

#[track_caller]
fn assert_call_succeeds(mesh: &Mesh) {
    let called = mesh.cli(&["call", "tides", "hi"]).ended(0);
    assert!(called.stdout.starts_with(ANSWER), "{called:?}");
}

fn posts(agent: &Scripted) -> Vec<Received> {
    let mut all = agent.received();
    all.retain(|request| request.method == "POST");
    all
}

/// An agent that streams `events`. A null event is a pause followed by a keep-alive comment.
/// `tasks/get` returns a `working` task.
fn streaming(events: Vec<Value>) -> Scripted {
    agent(CARD, card(&json!({})), move |request, reply| {
        if request.json()["method"] == "tasks/get" {
            return reply.json(&request.result(&task("working")));
        }
        reply.head(200, &[("content-type", "text/event-stream")]);
        for event in &events {
            if event.is_null() {
                std::thread::sleep(Duration::from_millis(200));
                reply.write(": alive\n\n");
            } else {
                reply.write(&format!("data: {}\n\n", request.result(event)));
            }
        }
    })
}

#[test]
fn a_card_of_0_2_is_found_below_a_path_prefix_and_served_at_both_paths() {
    let old = card(&json!({"protocolVersion": "0.2.5", "url": null}));
    let agent = agent("/team/.well-known/agent.json", old, complete_task);
    let mesh = Mesh::start();
    mesh.cli(&["agents", "add", &format!("{}/team", agent.url)])
        .ended(0);
    assert_call_succeeds(&mesh);
    let sent = &posts(&agent)[0];
    assert_eq!(sent.path, "/team/");
    assert_eq!(
        sent.json()["params"]["configuration"]["acceptedOutputModes"],
        json!([])
    );
    let served = |path: &str| {
        mesh.client()
            .get(&format!("/agents/tides/.well-known/{path}"))
            .json()["name"]
            .take()
    };
    assert_eq!(
        [served("agent.json"), served("agent-card.json")],
        ["tides", "tides"]
    );
}

#[test]
fn an_unreachable_endpoint_warns_and_its_override_survives_a_restart() {
    // Accepts connections and hangs up.
    let wrong = Scripted::start(|_, _| {});
    let agent = agent(CARD, card(&json!({"url": wrong.url})), complete_task);
    let mut mesh = Mesh::start();
    let first = mesh.cli(&["agents", "add", &agent.url]).ended(0);
    assert!(
        first.stderr.contains("cannot be reached") && first.stderr.contains("--url"),
        "{first:?}"
    );
    let second = mesh
        .cli(&["agents", "add", &agent.url, "--url", &agent.url])
        .ended(0);
    assert_eq!(second.stderr, "");
    mesh.restart();
    assert_call_succeeds(&mesh);
}

#[test]
fn credentials_fetch_the_card_and_go_with_each_call_but_not_to_another_origin() {
    let other = Scripted::start(complete_task);
    let elsewhere = card(&json!({"url": other.url}));
    let agent = Scripted::start(move |request, reply| {
        match (request.header("authorization"), &*request.path) {
            ("Bearer s3cret", CARD) => reply.json(&card(&json!({}))),
            ("Bearer s3cret", "/elsewhere.json") => reply.json(&elsewhere),
            ("Bearer s3cret", _) => complete_task(request, reply),
            _ => reply.head(401, &[]),
        }
    });
    let mesh = Mesh::start();
    let refused = mesh.cli(&["agents", "add", &agent.url]).ended(1);
    assert!(refused.stderr.contains("--bearer-file"), "{refused:?}");

    let token = mesh.scratch().join("token");
    std::fs::write(&token, "\u{feff}s3cret\r\n").unwrap();
    let add = |url: &str| {
        mesh.cli(&[
            "agents",
            "add",
            url,
            "--bearer-file",
            token.to_str().unwrap(),
        ])
    };
    assert!(
        add(&format!("{}/elsewhere.json", agent.url))
            .ended(1)
            .stderr
            .contains("--url")
    );
    add(&agent.url).ended(0);
    assert_call_succeeds(&mesh);
    assert!(other.received().is_empty());
}

#[test]
fn credentials_do_not_get_an_unsigned_card_past_required_signatures() {
    let agent = agent(CARD, card(&json!({})), complete_task);
    let mesh = Mesh::with(Setup {
        yaml: "cards: { required: true }\n".into(),
        ..Setup::default()
    });
    let added = mesh
        .cli(&["agents", "add", &agent.url, "--header", "x-a: 1"])
        .ended(1);
    assert!(added.stderr.contains("`cards.required`"), "{added:?}");
}

#[test]
fn check_names_a_variable_that_the_mesh_lacks() {
    let mesh = Mesh::start();
    let agent = agent(CARD, card(&json!({})), complete_task);
    let file = mesh.scratch().join("card.json");
    std::fs::write(&file, card(&json!({"url": agent.url})).to_string()).unwrap();
    let added = mesh
        .cli(&[
            "agents",
            "add",
            file.to_str().unwrap(),
            "--bearer-env",
            "TIDES_TOKEN",
        ])
        .ended(0);
    assert!(
        added.stderr.contains("`TIDES_TOKEN` is not set"),
        "{added:?}"
    );
    assert!(mesh.cli(&["check"]).ended(1).stdout.contains("TIDES_TOKEN"));
}

#[test]
fn a_redirect_is_followed_within_the_origin_only() {
    let other = Scripted::start(complete_task);
    let elsewhere = other.url.clone();
    let is_first = AtomicBool::new(true);
    let agent = agent(
        CARD,
        card(&json!({"url": "/rpc"})),
        move |request, reply| match &*request.path {
            "/rpc/" => complete_task(request, reply),
            _ if is_first.swap(false, Ordering::SeqCst) => {
                reply.head(307, &[("location", "/rpc/")])
            }
            _ => reply.head(308, &[("location", &elsewhere)]),
        },
    );
    let mesh = mesh_with(&agent, Setup::default());
    assert_call_succeeds(&mesh);
    let refused = mesh.cli(&["call", "tides", "hi"]).ended(5);
    assert!(refused.stderr.contains("redirects"), "{refused:?}");
    // Only an operator gets the address.
    assert!(!refused.stderr.contains(&other.url), "{refused:?}");
    let shown = mesh.cli(&["agents", "show", "tides"]);
    assert!(shown.stdout.contains(&other.url), "{shown:?}");
    assert!(other.received().is_empty());
}

#[test]
fn an_agent_that_claims_1_0_is_called_in_0_3_and_may_echo_the_id_as_text() {
    let agent = agent(
        CARD,
        card(&json!({"protocolVersion": "1.0"})),
        |request, reply| {
            let id = request.json()["id"].to_string();
            reply.json(&if request.json()["method"] == "message/send" {
                json!({"jsonrpc": "2.0", "id": id, "result": task("completed")})
            } else {
                json!({"jsonrpc": "2.0", "id": id, "error": {"code": -32601, "message": "no"}})
            });
        },
    );
    let mesh = mesh_with(&agent, Setup::default());
    assert_call_succeeds(&mesh);
    assert_call_succeeds(&mesh);
    let methods: Vec<Value> = posts(&agent)
        .iter()
        .map(|sent| sent.json()["method"].take())
        .collect();
    assert_eq!(methods, ["SendMessage", "message/send", "message/send"]);
}

#[test]
fn tracestate_and_baggage_reach_the_agent() {
    let agent = agent(CARD, card(&json!({})), complete_task);
    let mesh = mesh_with(&agent, Setup::default());
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let client = mesh
        .client()
        .with("traceparent", parent)
        .with("tracestate", "a=1")
        .with("baggage", "b=2");
    client.say("/agents/tides", "hi");
    let sent = &posts(&agent)[0];
    assert_eq!(
        [
            sent.header("tracestate"),
            without_chain(sent.header("baggage"))
        ],
        ["a=1", "b=2"]
    );
}

#[test]
fn keep_alive_comments_outlast_the_timeout_before_and_between_events() {
    let pause = vec![Value::Null; 15];
    let agent = streaming(
        [
            pause.clone(),
            vec![task("working")],
            pause,
            vec![task("completed")],
        ]
        .concat(),
    );
    let mesh = mesh_with(
        &agent,
        Setup {
            yaml: "upstreams: { timeout: 2s }\n".into(),
            ..Setup::default()
        },
    );
    let called = mesh.cli(&["call", "tides", "hi", "--stream"]).ended(0);
    assert!(called.stdout.starts_with(ANSWER), "{called:?}");
}

#[test]
fn a_stream_of_several_messages_completes_or_reports_an_error() {
    let first = message("high tide");
    let second = message("is at noon");
    for (events, code) in [
        (
            vec![
                task("working"),
                first.clone(),
                Value::Null,
                second.clone(),
                task("completed"),
            ],
            0,
        ),
        (vec![first.clone(), Value::Null, second.clone()], 0),
        (vec![task("working"), first, second], 1),
    ] {
        let agent = streaming(events);
        let called = mesh_with(&agent, Setup::default())
            .cli(&["call", "tides", "hi", "--stream"])
            .ended(code);
        assert!(
            called.stdout.starts_with("high tide\nis at noon"),
            "{called:?}"
        );
        assert_eq!(
            called.stderr.contains("kgents tasks watch"),
            code == 1,
            "{called:?}"
        );
    }
}

#[test]
fn a_call_waits_for_its_task_and_tasks_can_be_listed_watched_and_canceled() {
    let polls = AtomicUsize::new(0);
    let is_canceled = AtomicBool::new(false);
    let agent = agent(CARD, card(&json!({})), move |request, reply| {
        let method = request.json()["method"].take();
        let canceled = is_canceled.fetch_or(method == "tasks/cancel", Ordering::SeqCst)
            || method == "tasks/cancel";
        let state = match method.as_str().unwrap() {
            _ if canceled => "canceled",
            "message/send" => "submitted",
            _ if polls.fetch_add(1, Ordering::SeqCst) == 1 => "completed",
            _ => "working",
        };
        reply.json(&request.result(&task(state)));
    });
    let mesh = mesh_with(&agent, Setup::default());
    assert_call_succeeds(&mesh);
    let submitted = mesh.cli(&["call", "tides", "hi", "--no-wait"]).ended(0);
    assert!(
        submitted.stdout.contains("submitted · task t1"),
        "{submitted:?}"
    );
    until("the task to be listed", || {
        mesh.cli(&["tasks", "list"])
            .ended(0)
            .stdout
            .contains("t1")
            .then_some(())
    });
    let state =
        |verb| mesh.json(&["tasks", verb, "t1"])["result"]["task"]["status"]["state"].take();
    assert_eq!(
        [state("get"), state("cancel")],
        ["TASK_STATE_WORKING", "TASK_STATE_CANCELED"]
    );
    mesh.cli(&["tasks", "watch", "t1"]).ended(1);
    mesh.cli(&["tasks", "get", "unknown"]).ended(1);
}

#[test]
fn a_low_confidence_query_lists_the_candidates_with_their_commands() {
    let skill = json!({"id": "tides", "description": "Tells the tides of harbours"});
    let agent = agent(CARD, card(&json!({"skills": [skill]})), complete_task);
    let mesh = mesh_with(
        &agent,
        Setup {
            yaml: "thresholds: { accept: 1.0 }\n".into(),
            ..Setup::default()
        },
    );
    let asked = mesh.cli(&["ask", "today's", "harbour", "tides"]).ended(3);
    assert!(
        asked
            .stderr
            .contains(r"kgents call tides 'today'\''s harbour tides'"),
        "{asked:?}"
    );
}
