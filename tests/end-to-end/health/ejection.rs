//! Routing around an agent whose calls fail.

use super::*;
use kgents_tests::sidecar::Sidecar;
use std::thread;
use std::time::{Duration, Instant};

/// Each kind of fault, with its name in the audit event and a topic of its own.
const FAULTS: [(Mode, &str, Topic); 6] = [
    (Mode::Status(500), "SERVER_ERROR", WEATHER),
    (
        Mode::Disconnects,
        "UNREACHABLE",
        (
            "flights",
            [
                "book a flight to Paris",
                "I need a plane ticket",
                "change my flight",
            ],
        ),
    ),
    (
        Mode::Hangs,
        "TIMEOUT",
        (
            "recipes",
            [
                "a recipe for lentil soup",
                "how long do I boil an egg?",
                "what can I cook with rice?",
            ],
        ),
    ),
    (
        Mode::Status(401),
        "CREDENTIALS",
        (
            "music",
            [
                "play some jazz",
                "skip this song",
                "put on my workout playlist",
            ],
        ),
    ),
    (
        Mode::RpcError(-32603),
        "INTERNAL_ERROR",
        (
            "football",
            [
                "who scored in the cup final?",
                "the league table",
                "when is the next match?",
            ],
        ),
    ),
    (
        Mode::Html,
        "MALFORMED",
        (
            "cars",
            [
                "my engine makes a noise",
                "when should I change the oil?",
                "check my tyre pressure",
            ],
        ),
    ),
];

/// Two copies for each fault.
fn pairs() -> Vec<[Flaky; 2]> {
    let mut pairs: Vec<_> = FAULTS.iter().map(|fault| Flaky::pair(fault.2)).collect();
    // Three calls would take three minutes with the default.
    pairs[2][0].card["spec"]["timeout"] = json!("3s");
    pairs
}

/// Breaks the first copy of each pair, asks as fast as one caller can, and repairs the copy.
fn check_each_fault(mesh: &Mesh, client: &Client, pairs: &[[Flaky; 2]]) {
    let check = |(mode, name, topic): (Mode, &str, Topic), [first, second]: &[Flaky; 2]| {
        let is_first = || (answerer(&ask(client, topic)) == Some(&first.name)).then_some(());
        until(&first.name, is_first);
        first.set(mode);
        let mut failed = 0;
        let mut calls = 0;
        let mut last_failure = Instant::now();
        while calls < 40 || last_failure.elapsed() < Duration::from_secs(3) {
            let answer = ask(client, topic);
            match answerer(&answer) {
                Some(agent) => assert_eq!(agent, second.name),
                None => (failed, last_failure) = (failed + 1, Instant::now()),
            }
            assert!(failed <= 10, "{mode:?}: {}", answer.text());
            calls += 1;
            thread::sleep(Duration::from_millis(if calls < 40 { 0 } else { 100 }));
        }
        let shown = || {
            mesh.client()
                .get(&format!("/v1/agents/{}", first.name))
                .json()
        };
        let shown = until("its health", || {
            Some(shown()).filter(|it| it["health"] == "degraded")
        });
        assert_eq!(shown["calls"]["last_failure"]["reason"], name);
        first.set(Mode::Works);
        // Gives up after two minutes.
        until("its return", || {
            thread::sleep(Duration::from_millis(200));
            is_first()
        });
        until("all its traffic", || (0..5).try_for_each(|_| is_first()));
    };
    thread::scope(|scope| {
        for (fault, pair) in FAULTS.into_iter().zip(pairs) {
            scope.spawn(move || check(fault, pair));
        }
    });
}

#[test]
fn after_any_fault_at_most_ten_calls_fail_and_the_agent_returns() {
    let pairs = pairs();
    let mesh = mesh_of(pairs.iter().flatten());
    check_each_fault(&mesh, &mesh.client_of("ada"), &pairs);
}

#[test]
#[ignore = "slow"]
fn a_sidecar_routes_around_any_fault_and_back() {
    let pairs = pairs();
    let mesh = Mesh::with(with_agents(
        crate::sidecars::setup(""),
        pairs.iter().flatten(),
    ));
    mesh.until_trained(|_| true);
    // The other agents are called through the nucleus.
    let with_sidecar =
        |[first, _]: &[Flaky; 2]| Sidecar::join(&mesh, &first.name, Some(&first.server.url));
    let _callees: Vec<_> = pairs.iter().take(3).map(with_sidecar).collect();
    let caller = Sidecar::join(&mesh, "planner", None);
    check_each_fault(&mesh, &caller.client(), &pairs);
}

#[test]
fn one_callers_failures_divert_only_that_caller() {
    let [first, second] = Flaky::pair(WEATHER);
    let mesh = mesh_of([&first, &second]);
    let [ada, eve] = ["ada", "eve"].map(|user| mesh.client_of(user));
    assert_eq!(answerer(&ask(&ada, WEATHER)), Some("weather-a"));
    for _ in 0..30 {
        assert_eq!(answerer(&eve.say(&first.path(), "poison")), None);
    }
    assert_eq!(until_reason(&eve, "is ejected")["agent"], "weather-b");
    let shown = until_counted(&mesh, "weather-a", 31);
    assert_eq!(shown["calls"]["failed"], 30);
    assert_ne!(shown["health"], "degraded");
    assert_eq!(answerer(&ask(&ada, WEATHER)), Some("weather-a"));
    // Nor does an ordinary caller learn of the others' calls.
    assert_eq!(ada.get("/v1/agents/weather-a").json().get("calls"), None);
}

#[test]
fn the_failures_of_several_callers_divert_all_and_name_the_agent() {
    let [first, second] = Flaky::pair(WEATHER);
    let mut mesh = mesh_of([&first, &second]);
    let users = ["ada", "bob", "cy", "dee", "eli"].map(|user| mesh.client_of(user));
    let mut talk = message(WEATHER.1[0]);
    talk["message"]["contextId"] = json!("talk");
    assert_eq!(
        answerer(&users[0].rpc("/", "SendMessage", &talk)),
        Some("weather-a")
    );
    first.set(Mode::Status(503));
    for user in &users {
        assert_eq!(answerer(&ask(user, WEATHER)), None);
    }
    let decision = until_reason(&mesh.client_of("new"), "is ejected");
    assert_eq!(decision["agent"], "weather-b");
    assert_eq!(decision["alternatives"][0]["agent"], "weather-a");
    until("the alert", || {
        alerts(&mesh)
            .contains("calls fail: 1 (weather-a)")
            .then_some(())
    });
    assert!(
        mesh.metrics()
            .contains(r#"kgents_status_agent_state{agent="weather-a",state="degraded""#)
    );

    // A name and a conversation still reach the agent.
    let calls = first.calls().len();
    users[0].rpc("/", "SendMessage", &talk);
    users[0].say(&first.path(), "hello");
    assert_eq!(first.calls().len(), calls + 2);

    // The audit trail has the outcomes.
    mesh.restart();
    let health = || mesh.client().get("/v1/agents/weather-a").json()["health"].clone();
    until("the health after a restart", || {
        (health() == "degraded").then_some(())
    });
    // It also has the operator's decision to forget them.
    mesh.cli(&["agents", "resume", "weather-a"]).ended(0);
    mesh.restart();
    let is_read = || mesh.client().get("/v1/status").json()["requests"].is_array();
    until("the end of the trail", || is_read().then_some(()));
    assert_ne!(until_counted(&mesh, "weather-a", 8)["health"], "degraded");
}

#[test]
fn an_agent_that_fails_its_tasks_raises_an_alert_and_keeps_its_questions() {
    let [first, second] = Flaky::pair(WEATHER);
    let mesh = mesh_of([&first, &second]);
    first.set(Mode::TaskState("TASK_STATE_FAILED"));
    for user in ["ada", "bob"].repeat(3) {
        assert_eq!(
            answerer(&ask(&mesh.client_of(user), WEATHER)),
            Some("weather-a")
        );
    }
    until("the alert", || {
        alerts(&mesh)
            .contains("calls fail: 1 (weather-a)")
            .then_some(())
    });
}

#[test]
fn failed_calls_never_take_away_the_last_agent_that_a_caller_may_use() {
    let [first, second] = Flaky::pair(WEATHER);
    let mut setup = with_agents(Setup::default(), [&first, &second]);
    let forbid =
        r#"forbid (principal, action == Action::"invoke", resource == Agent::"weather-b");"#;
    setup
        .files
        .push(("policies/closed.cedar".into(), forbid.into()));
    let mesh = Mesh::with(setup);
    mesh.until_trained(|_| true);
    let users = ["ada", "bob"].map(|user| mesh.client_of(user));
    first.set(Mode::Status(500));
    for user in users.iter().cycle().take(20) {
        ask(user, WEATHER);
    }
    assert_eq!((first.calls().len(), second.calls().len()), (20, 0));
    assert!(
        !until_reason(&users[0], "is ejected")
            .to_string()
            .contains("weather-b")
    );
    first.set(Mode::Works);
    assert_eq!(answerer(&ask(&users[0], WEATHER)), Some("weather-a"));
}

#[test]
fn callers_mistakes_and_rejected_tasks_are_no_faults() {
    let [first, second] = Flaky::pair(WEATHER);
    let mesh = mesh_of([&first, &second]);
    let users = ["ada", "bob"].map(|user| mesh.client_of(user));
    let modes = [
        Mode::RpcError(-32602),
        Mode::RpcError(-32000),
        Mode::Status(400),
        Mode::TaskState("TASK_STATE_REJECTED"),
    ];
    for mode in modes {
        first.set(mode);
        for (number, user) in users.iter().cycle().take(6).enumerate() {
            let mut question = message(WEATHER.1[0]);
            question["message"]["messageId"] = json!(format!("m{number}"));
            question["message"]["contextId"] = json!(format!("c{}", first.calls().len()));
            user.rpc("/", "SendMessage", &question);
        }
    }
    first.set(Mode::Hangs);
    for (number, user) in (25..).zip(users.iter().cycle().take(6)) {
        let request = user.rpc_request("/", "SendMessage", &message(WEATHER.1[0]));
        let _until_it_arrives = request.start().unwrap();
        until("the call", || (first.calls().len() == number).then_some(()));
    }
    first.set(Mode::Works);
    assert_eq!(answerer(&ask(&users[0], WEATHER)), Some("weather-a"));
    assert_eq!(until_counted(&mesh, "weather-a", 25)["calls"]["failed"], 0);
    assert!(second.calls().is_empty());
}

#[test]
#[ignore = "slow"]
fn a_copy_in_another_cluster_takes_over() {
    use crate::federation::{join, setup, until_health};
    let [here, there] = Flaky::pair(WEATHER);
    let [eu, us] = [("eu", &here), ("us", &there)]
        .map(|(name, agent)| Mesh::with(with_agents(setup(name, ""), [agent])));
    join(&us, &eu);
    until_health(&eu, "weather-b--us", "healthy");
    eu.until_trained(|_| true);
    let ada = eu.client_of("ada");
    assert_eq!(answerer(&ask(&ada, WEATHER)), Some("weather-a"));
    here.set(Mode::Status(500));
    for _ in 0..3 {
        ada.say(&here.path(), "hello");
    }
    assert_eq!(until_reason(&ada, "is ejected")["method"], "federated");
    assert_eq!(answerer(&ask(&ada, WEATHER)), Some("weather-b--us"));
}

#[test]
#[ignore = "slow"]
fn check_health_warns_of_each_of_many_agents_that_fail_together() {
    let down = Scripted::start(|_, reply| reply.head(503, &[]));
    let mut card = Flaky::start(WEATHER, "a").card;
    card["spec"]["interfaces"][0]["url"] = json!(down.url);
    let file = |number| {
        card["metadata"]["name"] = json!(format!("agent-{number}"));
        (format!("agents/{number}.json"), card.to_string())
    };
    let mesh = Mesh::with(Setup {
        yaml: "health: {every: 1s}\n".into(),
        files: (0..400).map(file).collect(),
        ..Setup::default()
    });
    let client = mesh.client();
    let warnings = || client.get("/v1/pheromones?type=WARNING&limit=1000").json();
    until("all warnings", || {
        thread::sleep(Duration::from_millis(200));
        (warnings()["pheromones"].as_array().unwrap().len() == 400).then_some(())
    });
}
