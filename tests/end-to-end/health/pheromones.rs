//! WARNING and SCARCITY choose among equivalent agents.

use super::*;
use crate::candidate_deciders::component;
use crate::replacements::{configure, until_running};

fn emit(client: &Client, kind: &str, target: &str) {
    let answer = client.post("/v1/pheromones", &json!({"type": kind, "target": target}));
    assert!(answer.status < 300, "{}", answer.text());
}

#[test]
fn a_callers_pheromones_steer_only_that_caller_also_through_a_reflex() {
    let [first, second] = Flaky::pair(WEATHER);
    let mesh = mesh_of([&first, &second]);
    let [ada, eve] = ["ada", "eve"].map(|user| mesh.client_of(user));
    for _ in 0..3 {
        emit(&eve, "WARNING", "weather-a");
    }
    // `sense-and-warn` adds the SCARCITY.
    let decision = until_reason(&eve, "and SCARCITY");
    assert_eq!(decision["agent"], "weather-b");
    let last = decision["explanation"]["rungs"]
        .as_array()
        .unwrap()
        .last()
        .unwrap();
    assert_eq!(
        (&last["rung"], &last["decided"]),
        (&json!("steering"), &json!(true))
    );
    assert_eq!(answerer(&ask(&eve, WEATHER)), Some("weather-b"));
    assert_eq!(answerer(&ask(&ada, WEATHER)), Some("weather-a"));
    assert!(!route(&ada).to_string().contains("WARNING"));
}

#[test]
fn an_agent_and_its_operator_steer_all_callers() {
    let [first, second] = Flaky::pair(WEATHER);
    let mut mesh = mesh_of([&first, &second]);
    let token = mesh.token(&["--agent", "weather-a"]);
    emit(
        &Client::new(mesh.url(), Some(&token)),
        "SCARCITY",
        "weather-a",
    );
    assert_eq!(
        until_reason(&mesh.client_of("ada"), "has SCARCITY")["agent"],
        "weather-b"
    );
    emit(&mesh.client_of("eve"), "WARNING", "weather-a");
    mesh.restart();
    mesh.until_trained(|_| true);
    let ada = mesh.client_of("ada");
    assert_eq!(until_reason(&ada, "has SCARCITY")["agent"], "weather-b");
    for _ in 0..2 {
        emit(&mesh.client(), "WARNING", "weather-b");
    }
    assert_eq!(
        until_reason(&ada, "no equivalent agent is better")["agent"],
        "weather-a"
    );
}

#[test]
fn a_429_reaches_its_caller_with_the_delay_and_steers_only_that_caller() {
    let [first, second] = Flaky::pair(WEATHER);
    let mesh = mesh_of([&first, &second]);
    let [ada, eve] = ["ada", "eve"].map(|user| mesh.client_of(user));
    let answer = eve.say(&first.path(), "flood");
    assert_eq!(
        (answer.status, answer.header("retry-after")),
        (429, Some("17"))
    );
    let decision = &mesh.event(answer.header("kgents-event").unwrap())["spec"]["decision"];
    assert_eq!(
        (&decision["outcome"], &decision["fault"]),
        (&json!("FAILED"), &json!("OVERLOADED"))
    );
    assert_eq!(until_reason(&eve, "has SCARCITY")["agent"], "weather-b");
    assert_eq!(answerer(&ask(&ada, WEATHER)), Some("weather-a"));
}

#[test]
fn a_replacement_decides_how_long_a_429_steers_but_not_beyond_an_hour() {
    let agent = Flaky::start(WEATHER, "a");
    let mesh = Mesh::with(with_agents(Setup::default(), [&agent]));
    let flood_with = |seconds: u32| {
        let list_of_one = format!(
            "(i32.store (i32.const 16) (i32.const 32)) (i32.store (i32.const 20) (i32.const 1))
            (i32.store (i32.const 32) (i32.const {seconds})) (i32.const 16)"
        );
        let functions = [("scarce-seconds", "i32 i32", list_of_one.as_str())];
        let wasm = component("health", "backoff", &functions, "");
        configure(&mesh, "health", &wasm);
        until_running(&mesh, "health", Some(&wasm));
        let answer = mesh.client_of("eve").say(&agent.path(), "flood");
        assert_eq!(answer.status, 429);
    };
    let scarcity = || mesh.client().get("/v1/pheromones?type=SCARCITY").json();
    flood_with(3601);
    until("the decider's error", || {
        mesh.log().contains("at most 3600 s").then_some(())
    });
    assert_eq!(scarcity()["pheromones"], json!([]));
    flood_with(4);
    let is_scarce = || scarcity()["pheromones"] != json!([]);
    until("the pheromone", || is_scarce().then_some(()));
    let began = std::time::Instant::now();
    until("its end", || (!is_scarce()).then_some(()));
    // The built-in decider would follow `Retry-After: 17`.
    assert!(began.elapsed().as_secs() < 12);
}

#[test]
fn the_warning_about_a_failed_agent_does_not_keep_it_away_after_its_recovery() {
    let [mut first, second] = Flaky::pair(WEATHER);
    let mode = Arc::clone(&first.mode);
    first.server = Scripted::start(move |request, reply| {
        let mode = *mode.lock().unwrap();
        match mode {
            Mode::Hangs => reply.wait_for_close(),
            mode => answer(mode, request, reply),
        }
    });
    first.card["spec"]["interfaces"][0]["url"] = json!(first.server.url);
    let setup = Setup {
        yaml: "health: {every: 200ms, timeout: 1s}\n".into(),
        ..Setup::default()
    };
    let mesh = Mesh::with(with_agents(setup, [&first, &second]));
    mesh.until_trained(|_| true);
    let ada = mesh.client_of("ada");
    let operator = mesh.client();
    first.set(Mode::Hangs);
    let warnings = || operator.get("/v1/pheromones?type=WARNING").text();
    until("the warning", || {
        warnings().contains("weather-a").then_some(())
    });
    until("the alert", || {
        alerts(&mesh)
            .contains("failed agents: 1 (weather-a)")
            .then_some(())
    });
    assert_eq!(answerer(&ask(&ada, WEATHER)), Some("weather-b"));
    first.set(Mode::Works);
    until("its return", || {
        (route(&ada)["agent"] == "weather-a").then_some(())
    });
    assert!(warnings().contains("weather-a"));
}
