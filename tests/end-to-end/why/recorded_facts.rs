//! Explanations, replays and totals follow what the mesh has recorded.

use kgents_tests::relay::{Relay, outcome};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::{Value, json};

use crate::governance::inference::{chat, generate, serving};
use crate::governance::{assert_has, budget, setup};

const AGENTS: &str = r#"permit (principal is Agent, action in Action::"use", resource);"#;
const STAFF: &str = r#"@id("ada's \"staff\"") permit (principal in Group::"staff", action in Action::"use", resource);"#;
/// Forbids the calls that agents make for the group `interns`.
const NOT_FOR_INTERNS: &str = r#"forbid (principal, action == Action::"invoke", resource)
    when { context has on_behalf_of && context.on_behalf_of in Group::"interns" };"#;

fn staff_setup() -> Setup {
    setup("", &[("policies/all.cedar", &format!("{AGENTS}{STAFF}"))])
}

fn with_key(mesh: &Mesh, args: &[&str]) -> Client {
    let created = mesh.cli(&[&["keys", "create"], args].concat()).ended(0);
    Client::new(mesh.url(), Some(created.stdout.trim()))
}

/// The name of a group. Thirty of them are a long list.
fn department(number: usize) -> String {
    format!("department-{number:032}")
}

/// A user whose token has these groups, and `more` others.
fn with_token(mesh: &Mesh, user: &str, groups: &[&str], more: usize) -> Client {
    let others: Vec<_> = (0..more).map(department).collect();
    let all = groups.iter().copied().chain(others.iter().map(|it| &**it));
    let flags = all.flat_map(|group| ["--group", group]);
    let args: Vec<_> = ["--user", user].into_iter().chain(flags).collect();
    Client::new(mesh.url(), Some(&mesh.token(&args)))
}

/// Sends a message that must be allowed, and returns its event.
fn call(mesh: &Mesh, client: &Client, agent: &str, text: &str) -> Value {
    let answer = client.say(&format!("/agents/{agent}"), text);
    assert!(answer.json()["error"].is_null(), "{}", answer.text());
    mesh.event(answer.header("kgents-event").unwrap())
}

/// Replays the trail with another `all.cedar`. Returns the sorted changes as `CALLER[ for ORIGIN]
/// COUNT`, and the number of requests that cannot be reproduced.
fn replay(mesh: &Mesh, policies: &str) -> (Vec<String>, u64) {
    let sources = json!([{ "name": "all.cedar", "text": policies }]);
    let request = json!({ "sources": sources, "since_seconds": 3600 });
    let found = mesh.client().post("/v1/policies/replay", &request).json();
    let name = |svid: &Value| Some(svid.as_str()?.rsplit('/').next()?.to_owned());
    let line = |change: &Value| {
        let callers = [&change["caller"], &change["on_behalf_of"]].map(name);
        let callers: Vec<_> = callers.into_iter().flatten().collect();
        format!("{} {}", callers.join(" for "), change["count"])
    };
    let changes = found["changes"].as_array().unwrap().iter().map(line);
    let mut changes: Vec<_> = changes.filter(|it| !it.starts_with("tester")).collect();
    changes.sort();
    (changes, found["not_reproducible"].as_u64().unwrap())
}

/// The trace ids of the messages for `user`, and how many events they have.
fn traces_of(mesh: &Mesh, user: &str) -> (Vec<String>, usize) {
    let mut events = mesh.trail();
    events.retain(|event| {
        let origin = &event["metadata"]["chain"]["onBehalfOf"];
        event["spec"]["agent"]["name"] == user || origin["name"] == user
    });
    let ids = events.iter().map(|it| &it["spec"]["trace"]["trace_id"]);
    let mut ids: Vec<_> = ids.map(Value::to_string).collect();
    ids.sort();
    ids.dedup();
    (ids, events.len())
}

#[test]
fn a_replay_uses_the_recorded_groups_of_keys_and_tokens() {
    let mesh = Mesh::with(staff_setup());
    let sam = with_key(&mesh, &["--user", "sam", "--group", "staff"]);
    let kim = with_token(&mesh, "kim", &["staff", "interns"], 0);
    let lee = with_token(&mesh, "lee", &["staff"], 30);
    let event = call(&mesh, &kim, "echo", "hello");
    assert_eq!(event["metadata"]["groups"], json!(["interns", "staff"]));
    call(&mesh, &sam, "echo", "hello");
    let [first, second] = [(); 2].map(|()| call(&mesh, &lee, "echo", "hello")["metadata"].take());
    assert_eq!(first["groups"].as_array().unwrap().len(), 31);
    assert!(second["groups"].is_null() && second["groupsDigest"].is_string());
    assert_eq!(second["groupCount"], 31);
    assert_eq!(mesh.client_of("eve").say("/agents/echo", "hi").status, 404);

    assert_eq!(replay(&mesh, AGENTS).0, ["kim 1", "lee 2", "sam 1"]);
    let (unchanged, unknown) = replay(&mesh, &format!("{AGENTS}{STAFF}"));
    assert!(unchanged.is_empty(), "{unchanged:?}");
    for (group, changes) in [
        ("interns", vec!["kim 1".to_owned()]),
        (department(29).as_str(), vec!["lee 2".to_owned()]),
        ("nobody", vec![]),
    ] {
        let forbid = format!(r#"forbid (principal in Group::"{group}", action, resource);"#);
        let found = replay(&mesh, &format!("{AGENTS}{STAFF}{forbid}"));
        assert_eq!(found, (changes, unknown), "{group}");
    }
}

#[test]
fn a_delegated_call_has_its_original_callers_groups_and_trace() {
    let mesh = Mesh::with(staff_setup());
    let planner = Relay::join(&mesh, "planner");
    for (user, groups) in [("kim", &["staff", "interns"][..]), ("sam", &["staff"])] {
        let client = with_token(&mesh, user, groups, 0);
        call(&mesh, &client, "planner", "call echo hello");
        let (traces, events) = traces_of(&mesh, user);
        assert_eq!((traces.len(), events), (1, 2), "{traces:?}");
    }
    let policies = format!("{AGENTS}{STAFF}{NOT_FOR_INTERNS}");
    assert_eq!(replay(&mesh, &policies).0, ["planner for kim 1"]);
    let own = planner
        .client("")
        .say("/agents/n-gent", "what did agent planner do today?");
    assert_has(own.text(), "onBehalfOf");
    assert!(!own.text().contains("interns"), "{}", own.text());
}

#[test]
#[ignore = "slow"]
fn calls_between_sidecars_have_their_original_callers_groups_and_trace() {
    let mesh = Mesh::with(staff_setup());
    let _agents = ["planner", "writer"].map(|name| Relay::behind_sidecar(&mesh, name));
    let sam = with_token(&mesh, "sam", &["staff"], 0);
    until("both agents to be reachable", || {
        (outcome(&sam.say("/agents/planner", "call writer hello")) == "hello").then_some(())
    });
    let kim = with_token(&mesh, "kim", &["staff", "interns"], 30);
    for _ in 0..2 {
        call(&mesh, &kim, "planner", "call writer hello");
    }
    // The trail shows one end of each of the four calls.
    let (traces, _) = until("the sidecars' events", || {
        Some(traces_of(&mesh, "kim")).filter(|(_, events)| *events >= 4)
    });
    assert_eq!(traces.len(), 2, "{traces:?}");
    let policies = format!("{AGENTS}{STAFF}{NOT_FOR_INTERNS}");
    assert_eq!(replay(&mesh, &policies).0, ["planner for kim 2"]);
}

#[test]
fn an_explanation_uses_the_groups_of_a_key_or_of_the_latest_call() {
    let reader = r#"permit (principal == User::"eve", action == Action::"explain", resource);"#;
    let mut setup = staff_setup();
    setup
        .files
        .push(("policies/eve.cedar".to_owned(), reader.to_owned()));
    let mesh = Mesh::with(setup);
    let explain = |user: &str, more: &[&str]| {
        mesh.cli(&[&["policy", "explain", "--as", user, "invoke", "echo"], more].concat())
    };
    with_key(&mesh, &["--user", "sam", "--group", "guests"]);
    with_key(&mesh, &["--user", "sam", "--group", "staff"]);
    let text = explain("sam", &[]).ended(0).stdout;
    for part in [
        "sam's API key",
        "groups staff",
        "guests, and gets the opposite",
    ] {
        assert_has(&text, part);
    }
    explain("sam", &["--group", "guests"]).ended(4);
    let answer = mesh.client().say("/agents/t-gent", "may sam call echo?");
    assert_has(answer.words(), "has the groups staff");

    explain("kim", &[]).ended(4);
    let kim = with_token(&mesh, "kim", &["staff"], 30);
    let [_, latest] = [(); 2].map(|()| call(&mesh, &kim, "echo", "hello"));
    let latest = latest["metadata"]["name"].as_str().unwrap();
    let note = format!("kim's latest call, {latest}, has 31 groups");
    assert_has(explain("kim", &[]).ended(0).stdout, &note);

    let question = json!({ "as": "sam", "action": "invoke", "resource": "echo" });
    let hidden = mesh
        .client_of("eve")
        .post("/v1/policies/explain", &question);
    assert_has(hidden.text(), "you may not see sam's groups");
    assert!(hidden.json()["groups"].is_null(), "{}", hidden.text());
}

#[test]
fn a_policys_id_is_recorded_as_written() {
    let mesh = Mesh::with(staff_setup());
    let event = call(
        &mesh,
        &with_token(&mesh, "kim", &["staff"], 0),
        "echo",
        "hi",
    );
    let decision = &event["spec"]["decision"];
    let id = json!(r#"ada's "staff""#);
    assert_eq!(decision["policy"], id);
    let checked = decision["policies_checked"].as_array().unwrap();
    assert!(checked.contains(&id), "{checked:?}");
}

#[test]
fn used_today_counts_every_budget_also_after_a_restart() {
    let provider = Scripted::start(generate);
    let mut setup = serving(&[&provider], "tokens: 1100");
    for (user, window) in [("sam", "month"), ("kim", "hour")] {
        let text = budget(
            user,
            &format!("tokens: 100000, window: {window}, separate: true"),
        );
        setup.files.push((format!("budgets/{user}.yaml"), text));
    }
    let mut mesh = Mesh::with(setup);
    for user in ["sam", "sam", "kim", "ada"] {
        let answer = mesh
            .client_of(user)
            .post("/v1/chat/completions", &chat("m-1", false));
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    let check = |mesh: &Mesh| {
        let tokens = until("the status to count all calls", || {
            Some(mesh.json(&["status"])["tokens"].take()).filter(|it| it["used"] == 440)
        });
        assert_eq!(tokens["top_consumers"][0], json!(["sam", 220]));
        assert_has(mesh.cli(&["status"]).stdout, "440 (daily: 10.0%)");
    };
    check(&mesh);
    mesh.kill();
    mesh.up();
    check(&mesh);
    mesh.restart();
    check(&mesh);
}

#[test]
fn a_path_with_a_missing_or_surplus_v1_names_the_right_one() {
    for args in [vec![], vec!["--spin".to_owned()]] {
        let mesh = Mesh::with(Setup {
            args,
            ..Setup::default()
        });
        let client = mesh.anonymous_client().with("x-api-key", "any");
        // Larger than the limit for unauthenticated callers.
        let body = json!({ "model": "m", "system": "a".repeat(200_000) });
        for (path, right) in [
            ("/messages", "/v1/messages"),
            ("/v1/v1/messages", "/v1/messages"),
            ("/chat/completions", "/v1/chat/completions"),
            ("/route", "/v1/route"),
            ("/v1/mcp", "/mcp"),
        ] {
            let answer = client.post(path, &body);
            assert_eq!(answer.status, 404, "{path}: {}", answer.text());
            let message = answer.json()["error"]["message"].to_string();
            assert_has(message, &format!("this API is at `{right}`"));
        }
        assert_eq!(client.post("/dance", &json!({})).status, 401);
    }
}

#[test]
fn feedback_needs_only_a_text_and_an_agent() {
    let mesh = Mesh::start();
    let _weather = Relay::join(&mesh, "weather");
    let text = ["--text", "is my flight late?", "--agent", "weather"];
    let args = [&["router", "feedback", "--wrong"][..], &text].concat();
    mesh.cli(&args).ended(0);
    let listed = mesh.cli(&["router", "feedback"]).ended(0).stdout;
    assert_has(listed, r#""is my flight late?" is not for weather"#);
}
