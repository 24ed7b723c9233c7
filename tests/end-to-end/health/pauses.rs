//! `kgents agents pause` and `resume`.

use super::*;
use kgents_tests::sidecar::Sidecar;

#[test]
fn a_paused_agent_gets_no_new_work_until_it_is_resumed() {
    let [mut first, second] = Flaky::pair(WEATHER);
    let mut mesh = mesh_of([&first, &second]);
    let ada = mesh.client_of("ada");
    first.set(Mode::TaskState("TASK_STATE_INPUT_REQUIRED"));
    let task = ada.say(&first.path(), "hello").json()["result"]["task"]["id"].clone();
    let refused = ada.post("/v1/agents/weather-a/pause", &json!({}));
    assert_eq!(refused.refusal().reason, "DENIED");
    assert!(refused.refusal().message.contains("to pause"));
    mesh.cli(&["agents", "pause", "weather-a"]).ended(0);
    assert_eq!(answerer(&ask(&ada, WEATHER)), Some("weather-b"));
    let mut follow_up = message("yes");
    follow_up["message"]["taskId"] = task;
    assert_eq!(
        answerer(&ada.rpc("/", "SendMessage", &follow_up)),
        Some("weather-a")
    );

    // The pause survives a crash and a new card, and raises no alert.
    mesh.kill();
    first.card["spec"]["version"] = json!("2");
    mesh.write("agents/weather-a.json", &first.card.to_string());
    mesh.up();
    let ada = mesh.client_of("ada");
    let refusal = ada.say(&first.path(), "hello").refusal();
    assert_eq!(
        (refusal.status, refusal.message.as_str()),
        (503, "`weather-a` is paused")
    );
    assert!(!alerts(&mesh).contains("Agent"));
    assert_eq!(first.calls().len(), 2);

    first.set(Mode::Works);
    mesh.cli(&["agents", "resume", "weather-a"]).ended(0);
    assert_eq!(
        answerer(&ada.say(&first.path(), "hello")),
        Some("weather-a")
    );
}

#[test]
fn a_sidecar_follows_a_pause_and_forwards_the_listed_headers() {
    let [mut first, second] = Flaky::pair(WEATHER);
    first.card["spec"]["forwardHeaders"] = json!(["X-Tenant"]);
    let mesh = Mesh::with(with_agents(crate::sidecars::setup(""), [&first, &second]));
    let _callee = Sidecar::join(&mesh, &first.name, Some(&first.server.url));
    let caller = Sidecar::join(&mesh, "planner", None);
    for client in [caller.client(), mesh.client_of("ada")] {
        let client = client.with("x-tenant", "shop").with("x-other", "1");
        let call = || client.say(&first.path(), "hello");
        until("an answer", || answerer(&call()).map(drop));
        let received = first.calls().pop().unwrap();
        assert_eq!(
            (received.header("x-tenant"), received.header("x-other")),
            ("shop", "")
        );
        mesh.cli(&["agents", "pause", "weather-a"]).ended(0);
        until("the pause", || {
            call().text().contains("is paused").then_some(())
        });
        mesh.cli(&["agents", "resume", "weather-a"]).ended(0);
    }
}
