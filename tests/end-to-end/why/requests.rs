//! `kgents why` finds the cause anywhere in a request, and shows each asker only what she may know.

use kgents_tests::process::free_address;
use kgents_tests::relay::Relay;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Answer, Client, Mesh, Postgres, Setup, until};
use serde_json::{Value, json};

use crate::database::standbys::interactions;
use crate::delegation::setup;
use crate::delegation::sidecars::pods;
use crate::federation;
use crate::governance::assert_has;

const LAST_WORDS: &str = "no row for Sam Example in ledger 7";
const HIDDEN: &str = r#"@id("secret") forbid (principal is User, action in Action::"use", resource == Agent::"vault")
unless { principal == User::"tester" || context has via };"#;

fn event_of(answer: &Answer) -> String {
    answer.header("kgents-event").unwrap().to_owned()
}

pub(super) fn why(client: &Client, id: &str) -> Value {
    let answer = client.get(&format!("/v1/why?id={id}"));
    assert_eq!(answer.status, 200, "{}", answer.json());
    answer.json()
}

pub(super) fn text(why: &Value) -> &str {
    why["text"].as_str().unwrap()
}

/// Each call as `DEPTH CALLER>TARGET OUTCOME`, with `!` on the cause.
pub(super) fn outline(why: &Value) -> Vec<String> {
    let line = |call: &Value| {
        let [caller, target, outcome] =
            ["caller", "target", "outcome"].map(|key| call[key].as_str().unwrap());
        let mark = if call["isCause"] == true { "!" } else { "" };
        format!("{} {caller}>{target} {outcome}{mark}", call["depth"])
    };
    why["calls"].as_array().unwrap().iter().map(line).collect()
}

/// An agent that fails each message: with a failed task for `task`, with a task that has failed by its
/// next read for `later`, and otherwise with an error.
fn crashing(name: &'static str) -> Scripted {
    Scripted::start(move |request, reply| {
        let body = request.json();
        let url = format!("http://{}/", request.header("host"));
        let message =
            json!({"messageId": "m", "role": "ROLE_AGENT", "parts": [{"text": LAST_WORDS}]});
        let status = json!({"state": "TASK_STATE_FAILED", "message": message});
        let error =
            json!({"code": -32603, "message": format!("{LAST_WORDS}; password=hunter2hunter2")});
        let task = |status: Value| json!({"id": "Job7", "contextId": "c", "status": status});
        reply.json(&match body["params"]["message"]["parts"][0]["text"].as_str() {
            Some("task") => request.result(&json!({"task": task(status)})),
            Some("later") => {
                request.result(&json!({"task": task(json!({"state": "TASK_STATE_WORKING"}))}))
            }
            None if body["method"] == "GetTask" => request.result(&task(status)),
            Some(_) => json!({"jsonrpc": "2.0", "id": body["id"], "error": error}),
            None => json!({
                "name": name, "description": "Keeps the books.", "version": "1", "capabilities": {},
                "supportedInterfaces": [{"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}],
                "defaultInputModes": ["text/plain"], "defaultOutputModes": ["text/plain"],
                "skills": [{"id": "books", "name": "Books", "description": "Keeps the books.", "tags": []}],
            }),
        });
    })
}

fn add_crashing(mesh: &Mesh, name: &'static str) -> Scripted {
    let agent = crashing(name);
    mesh.cli(&["agents", "add", &agent.url]).ended(0);
    agent
}

#[test]
fn every_surface_gives_the_same_explanation_by_event_trace_or_task() {
    let mesh = Mesh::with(setup("", ""));
    let _planner = Relay::join(&mesh, "planner");
    let _books = add_crashing(&mesh, "books");
    let operator = mesh.client();
    assert_has(mesh.cli(&["why"]).ended(0).stdout, "No call has failed");
    let event = event_of(&operator.say("/agents/planner", "call books task"));
    let found = why(&operator, &event);
    assert_eq!(
        outline(&found),
        ["0 tester>planner ok", "1 planner>books failed!"]
    );
    assert_eq!(found["cause"]["code"], "TASK_FAILED");
    assert_eq!(found["cause"]["detail"], LAST_WORDS);

    let trace = mesh.event(&event)["spec"]["trace"]["trace_id"].clone();
    let trace = trace.as_str().unwrap();
    for id in [trace, &format!("00-{trace}-00f067aa0ba902b7-01"), "Job7"] {
        assert_eq!(why(&operator, id)["cause"], found["cause"], "{id}");
    }
    // The first line has the request's age.
    let (_, body) = text(&found).split_once('\n').unwrap();
    assert_has(mesh.cli(&["why", &event]).ended(0).stdout, body);
    for agent in ["/agents/n-gent", "/agents/t-gent"] {
        let answer = operator
            .say(agent, &format!("why did {event} fail?"))
            .json();
        let said = answer["result"]["message"]["parts"][0]["text"].as_str();
        assert_has(said.unwrap(), body);
    }
    let unknown = mesh.cli(&["why", "no-such-task"]).ended(1);
    assert_has(unknown.stderr, "found no call");
}

#[test]
fn a_failures_words_stay_out_of_the_trail_and_its_codes_survive_a_restart() {
    let mut mesh = Mesh::with(setup("", ""));
    let books = add_crashing(&mesh, "books");
    let crashed = event_of(&mesh.client().say("/agents/books", "hello"));
    let found = mesh.json(&["why"]);
    assert_eq!(found["event"], crashed);
    assert_has(text(&found), LAST_WORDS);
    assert!(!found.to_string().contains("hunter2"), "{found}");

    drop(books);
    let events = [(); 2].map(|()| event_of(&mesh.client().say("/agents/books", "hello")));
    assert_has(
        text(&mesh.json(&["why"])),
        "The latest 3 calls to `books` have failed",
    );
    mesh.kill();
    for file in std::fs::read_dir(mesh.data().join("audit"))
        .into_iter()
        .flatten()
    {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("Sam Example"));
    }
    mesh.up();
    let found = mesh.json(&["why", &crashed]);
    assert_eq!(
        found["cause"]["message"],
        "`books` answered with AGENT_ERROR."
    );
    let found = mesh.json(&["why", &events[1]]);
    assert_eq!(found["cause"]["code"], "CONNECTION_REFUSED");
    assert_has(text(&found), "nothing listens on its port");
}

#[test]
fn a_task_that_fails_after_its_answer_is_explained_once_it_is_read() {
    let mesh = Mesh::with(setup("", ""));
    let _books = add_crashing(&mesh, "books");
    let event = event_of(&mesh.client().say("/agents/books", "later"));
    assert!(mesh.json(&["why", "Job7"])["cause"].is_null());
    let read = mesh
        .client()
        .rpc("/agents/books", "GetTask", &json!({"id": "Job7"}));
    for id in ["", "Job7", &event_of(&read)] {
        let found = why(&mesh.client(), id);
        assert_eq!(found["event"], event, "{id}");
        assert_eq!(found["cause"]["detail"], LAST_WORDS, "{id}");
    }
}

#[test]
fn a_failed_call_without_baggage_is_named_as_a_possible_cause() {
    let mesh = Mesh::with(setup("delegation: {enforce: true}", ""));
    let _agents = ["planner", "payments"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada");
    let event = event_of(&ada.say("/agents/planner", "alone payments paid"));
    let found = mesh.json(&["why", &event]);
    assert_has(text(&found), "a call of `planner` to `payments` got DENIED");
    let (_, other) = found["next"]["command"]
        .as_str()
        .unwrap()
        .rsplit_once(' ')
        .unwrap();
    assert_has(text(&mesh.json(&["why", other])), "act-alone");
    assert!(!text(&why(&ada, &event)).contains("payments"));
}

#[test]
fn a_secret_of_the_agent_is_masked_in_its_own_words() {
    let mesh = Mesh::with(setup("", ""));
    let books = crashing("books");
    let file = mesh.scratch().join("token");
    std::fs::write(&file, "Example").unwrap();
    let card = json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "books"},
        "spec": {"description": "Keeps the books.", "interfaces": [{"url": books.url}], "credentials": {"bearerFile": file}},
    });
    mesh.write("agents/books.json", &card.to_string());
    let event = until("the agent", || {
        let answer = mesh.client().say("/agents/books", "task");
        answer.json()["result"]
            .is_object()
            .then(|| event_of(&answer))
    });
    assert_has(
        text(&why(&mesh.client(), &event)),
        "no row for Sam *** in ledger 7",
    );
}

#[test]
fn an_erasure_forgets_the_words_of_failures() {
    let mesh = Mesh::with(setup("", ""));
    let _books = add_crashing(&mesh, "books");
    let about_sam = mesh.client().with("x-kgents-subject", "sam");
    let event = event_of(&about_sam.say("/agents/books", "hello"));
    assert_has(text(&why(&mesh.client(), &event)), LAST_WORDS);
    let erased = mesh
        .client()
        .post("/v1/compliance/erasures", &json!({"subject": "sam"}));
    assert_eq!(erased.status, 200, "{}", erased.json());
    assert!(!text(&why(&mesh.client(), &event)).contains("Sam"));
}

#[test]
fn a_caller_learns_only_about_her_own_calls_and_the_agents_that_she_may_list() {
    let mesh = Mesh::with(setup("", HIDDEN));
    let _planner = Relay::join(&mesh, "planner");
    let books = add_crashing(&mesh, "books");
    let _vault = add_crashing(&mesh, "vault");
    let ada = mesh.client_of("ada");
    let bob = mesh.client_of("bob");
    let operator = mesh.client();

    let event = event_of(&ada.say("/agents/planner", "call vault hello"));
    assert_eq!(
        outline(&why(&operator, &event))[1],
        "1 planner>vault failed!"
    );
    let hers = why(&ada, &event);
    assert_eq!(outline(&hers), ["0 ada>planner ok"]);
    assert!(hers["cause"].is_null() && !hers.to_string().contains("vault"));
    assert_eq!(bob.get(&format!("/v1/why?id={event}")).status, 422);
    assert_has(text(&why(&bob, "")), "No call has failed");

    // The agent's error went to the planner, and not to her.
    let hers = why(
        &ada,
        &event_of(&ada.say("/agents/planner", "call books hello")),
    );
    assert_eq!(outline(&hers)[1], "1 planner>books failed!");
    assert!(!hers.to_string().contains("Sam"), "{hers}");

    let address = books.url.trim_start_matches("http://").to_owned();
    drop(books);
    bob.say("/agents/books", "hello");
    let event = event_of(&ada.say("/agents/books", "hello"));
    let hers = why(&ada, "");
    let all = why(&operator, &event);
    assert_eq!(hers["cause"]["code"], "CONNECTION_REFUSED");
    assert_eq!(hers["next"]["command"], format!("kgents why {event}"));
    for private in [address.as_str(), "The latest 3 calls"] {
        assert_has(text(&all), private);
        assert!(!hers.to_string().contains(private), "{hers}");
    }

    let [hidden, absent] = ["vault", "vaulx"].map(|name| {
        let event = event_of(&ada.say(&format!("/agents/{name}"), "hello"));
        let mut found = why(&ada, &event);
        // These have times.
        for pointer in [
            "/text",
            "/summary",
            "/calls/0/durationMs",
            "/waterfall/calls/0/startMs",
            "/waterfall/calls/0/durationMs",
        ] {
            found.pointer_mut(pointer).unwrap().take();
        }
        (
            event.clone(),
            found.to_string().replace(&event, "").replace(name, ""),
        )
    });
    assert_eq!(hidden.1, absent.1);
    assert_eq!(why(&operator, &hidden.0)["cause"]["name"], "secret");
}

#[test]
fn a_caller_cannot_tell_a_denied_model_from_one_that_does_not_exist() {
    let yaml = "providers: {p: {url: 'http://127.0.0.1:9/v1', models: [secret-a]}}";
    let policy = r#"forbid (principal == User::"ada", action == Action::"infer", resource);"#;
    let mesh = Mesh::with(setup(yaml, policy));
    let ada = mesh.client_of("ada");
    let [served, absent] = ["secret-a", "secret-b"].map(|model| {
        let body = json!({"model": model, "messages": [{"role": "user", "content": "hi"}]});
        let event = event_of(&ada.post("/v1/chat/completions", &body));
        let mut found = why(&ada, &event);
        for time in ["startMs", "durationMs"] {
            found["waterfall"]["calls"][0][time].take();
        }
        let parts = json!([
            outline(&found),
            found["cause"],
            found["next"],
            found["waterfall"]
        ]);
        parts.to_string().replace(&event, "").replace(model, "")
    });
    assert_eq!(served, absent);
}

#[test]
fn a_denial_is_explained_by_the_policies_of_its_time() {
    let mesh = Mesh::with(setup("delegation: {enforce: true}", ""));
    let _agents = ["planner", "payments"].map(|name| Relay::join(&mesh, name));
    let bob = mesh.client_of("bob");
    let pay = || bob.say("/agents/planner", "call payments paid");
    let event = event_of(&pay());
    mesh.write(
        "policies/all.cedar",
        r#"permit (principal, action in Action::"use", resource);"#,
    );
    until("the new policy", || {
        (kgents_tests::relay::outcome(&pay()) == "paid").then_some(())
    });
    let cause = &mesh.json(&["why", &event])["cause"];
    assert_eq!([&cause["step"], &cause["name"]], ["policy", "payments"]);
    assert_has(
        cause["message"].as_str().unwrap(),
        "`bob`, on whose behalf `planner` called",
    );
}

#[test]
fn a_success_says_why_its_agent_was_chosen() {
    let mesh = Mesh::start();
    let asked = mesh
        .client()
        .say("/", "how many tokens are left in the budget?");
    let found = mesh.json(&["why", &event_of(&asked)]);
    assert!(found["cause"].is_null(), "{found}");
    assert_has(
        text(&found),
        "The router chose `b-gent`, with a confidence of",
    );
    assert_has(text(&found), "allowed by ");
}

#[test]
#[ignore = "slow"]
fn a_request_through_two_agents_a_sidecar_and_another_cluster_is_explained_where_it_began() {
    let policies = r#"permit (principal, action == Action::"audit", resource)
        when { principal has spiffe_id && principal.spiffe_id == "spiffe://us.example/users/tester" };"#;
    let [us, eu] = ["us", "eu"].map(|name| {
        let mut cluster = federation::setup(name, "");
        cluster.files.extend(setup("", policies).files);
        Mesh::with(cluster)
    });
    federation::join(&eu, &us);
    let [(_planner, sidecar)] = pods(&us, ["planner"]);
    let [(_helper, _), ..] = &pods(&eu, ["helper"]);
    let books = crashing("books");
    let _books_sidecar = kgents_tests::Sidecar::join(&eu, "books", Some(&books.url));
    federation::until_health(&us, "helper--eu", "healthy");
    let ada = us.client_of("ada");
    let script = "call helper--eu call books hello";
    let event = until("the whole chain", || {
        let answer = ada.say("/agents/planner", script);
        (kgents_tests::relay::outcome(&answer) == "AGENT_ERROR").then(|| event_of(&answer))
    });
    let found = until("the sidecars' records", || {
        Some(us.json(&["why", &event])).filter(|found| text(found).contains(LAST_WORDS))
    });
    let calls = [
        "0 ada>planner ok",
        "1 planner>helper--eu in eu ok",
        "2 helper>books in eu failed!",
    ];
    assert_eq!(
        outline(&found),
        calls,
        "{}\n{}",
        text(&found),
        sidecar.log()
    );
    assert_has(text(&found), "This happened in the cluster `eu`");
    let cause = found["cause"]["event"].as_str().unwrap();
    assert_eq!(outline(&us.json(&["why", cause])), calls);
    assert_eq!(outline(&why(&ada, &event))[0], calls[0]);
}

#[test]
#[ignore = "slow"]
fn any_replica_explains_a_failure_that_a_standby_served() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let [leader, standby] = [(); 2].map(|()| {
        Mesh::with(Setup {
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..setup("", "")
        })
    });
    let _books = add_crashing(&leader, "books");
    let ada = Client::new(standby.url(), Some(&leader.token(&["--user", "ada"])));
    let event = until("the standby to serve a call", || {
        let before = interactions(&standby);
        let event = ada
            .say("/agents/books", "hello")
            .header("kgents-event")?
            .to_owned();
        (interactions(&standby) > before).then_some(event)
    });
    for asker in [ada, leader.client()] {
        assert_has(text(&why(&asker, &event)), LAST_WORDS);
    }
}
