//! A pause, as other clusters and an AgentCard's status show it.

use super::*;
use crate::federation;
use crate::governance::assert_has;
use crate::tenants::cluster::{Cluster, Key};
use kgents_tests::Sidecar;
use std::path::Path;

const REMOTE: &str = "weather-a--eu";
const REMOTE_PATH: &str = "/agents/weather-a--eu";

/// Starts `us`, and `eu` with these agents. Each runs this release unless another is given.
fn clusters(agents: &[Flaky; 2], us: Option<&Path>, eu: Option<&Path>) -> [Mesh; 2] {
    let start = |name, agents: &[Flaky], release: Option<&Path>| {
        let mut setup = with_agents(federation::setup(name, ""), agents);
        setup.binary = release.map(Path::to_owned);
        Mesh::with(setup)
    };
    let us = start("us", &[], us);
    let eu = start("eu", agents, eu);
    federation::join(&eu, &us);
    for name in [REMOTE, "weather-b--eu"] {
        federation::until_health(&us, name, "healthy");
    }
    [us, eu]
}

#[track_caller]
fn until_paused(mesh: &Mesh, is_paused: bool) -> Value {
    until(&format!("`paused` to be {is_paused}"), || {
        let listed = mesh.json(&["agents", "list"]);
        let mut agents = listed["agents"].as_array()?.iter();
        let agent = agents.find(|agent| agent["name"] == REMOTE)?.clone();
        (agent["paused"] == is_paused).then_some(agent)
    })
}

#[test]
#[ignore = "slow"]
fn another_cluster_shows_a_pause_routes_around_it_and_cannot_end_it() {
    let agents = Flaky::pair(WEATHER);
    let [mut us, eu] = clusters(&agents, None, None);
    let planner = Sidecar::join(&us, "planner", None);
    let ada = us.client_of("ada");
    agents[0].set(Mode::TaskState("TASK_STATE_INPUT_REQUIRED"));
    let task = ada.say(REMOTE_PATH, "hello").json()["result"]["task"]["id"].clone();

    eu.cli(&["agents", "pause", "weather-a"]).ended(0);
    let shown = until_paused(&us, true);
    assert_eq!([&shown["health"], &shown["paused_in"]], ["healthy", "eu"]);
    let listed = us.cli(&["agents", "list"]).ended(0).stdout;
    assert!(
        listed.contains("paused") && !listed.contains("failed"),
        "{listed}"
    );
    let described = us.cli(&["agents", "show", REMOTE]).ended(0).stdout;
    assert_has(described, "until the cluster `eu` resumes it");
    assert!(!alerts(&us).contains("Agent"));

    for caller in [&ada, &planner.client()] {
        until("the other copy", || {
            (answerer(&ask(caller, WEATHER)) == Some("weather-b--eu")).then_some(())
        });
        let refused = caller.say(REMOTE_PATH, "hello");
        assert_eq!(refused.refusal().message, "`weather-a` is paused in `eu`");
        let event = refused.header("kgents-event").unwrap();
        for asker in [caller, &us.client()] {
            let found = until("the explanation", || {
                let found = asker.get(&format!("/v1/why?id={event}")).json();
                (found["cause"]["code"] == "PAUSED").then_some(found)
            });
            assert_has(
                found["next"]["text"].as_str().unwrap(),
                "in the cluster `eu`",
            );
            assert_eq!(found["next"]["command"], "kgents agents resume weather-a");
        }
    }
    let mut follow_up = message("yes");
    follow_up["message"]["taskId"] = task;
    assert_eq!(
        answerer(&ada.rpc("/", "SendMessage", &follow_up)),
        Some(REMOTE)
    );
    assert_eq!(agents[0].calls().len(), 2);

    let refused = us.cli(&["agents", "resume", REMOTE]).ended(1);
    assert_has(refused.stderr, "only that cluster can resume it");
    us.kill();
    us.up();
    until_paused(&us, true);

    // Each cluster ends only its own pause.
    us.cli(&["agents", "pause", REMOTE]).ended(0);
    assert_eq!(us.json(&["agents", "resume", REMOTE])["paused"], true);
    us.cli(&["agents", "pause", REMOTE]).ended(0);
    eu.cli(&["agents", "resume", "weather-a"]).ended(0);
    until("the end of the pause in `eu`", || {
        let agent = until_paused(&us, true);
        agent["paused_in"].is_null().then_some(())
    });
    us.cli(&["agents", "resume", REMOTE]).ended(0);
    until_paused(&us, false);
    assert_eq!(
        answerer(&us.client_of("ada").say(REMOTE_PATH, "hello")),
        Some(REMOTE)
    );
}

#[test]
#[ignore = "slow"]
fn a_pause_does_not_hide_the_outage_of_its_cluster() {
    let agents = Flaky::pair(WEATHER);
    let [us, mut eu] = clusters(&agents, None, None);
    eu.cli(&["agents", "pause", "weather-a"]).ended(0);
    until_paused(&us, true);
    eu.kill();
    assert_eq!(until_paused(&us, false)["health"], "failed");
    eu.up();
    until_paused(&us, true);
}

/// The suite `replicas` builds the previous release.
mod replicas {
    use super::*;

    #[test]
    #[ignore = "slow"]
    fn beside_the_previous_release_a_paused_agent_is_still_left_out() {
        let Some(previous) = kgents_tests::previous_release() else {
            return;
        };
        let previous = Some(previous.as_path());
        for (us, eu) in [(previous, None), (None, previous)] {
            let agents = Flaky::pair(WEATHER);
            let [us, eu] = clusters(&agents, us, eu);
            eu.cli(&["agents", "pause", "weather-a"]).ended(0);
            until("the agent to be left out", || {
                let agent = us.json(&["agents", "show", REMOTE]);
                (agent["paused"] == true).then_some(())
            });
            eu.cli(&["agents", "resume", "weather-a"]).ended(0);
            federation::until_health(&us, REMOTE, "healthy");
        }
    }
}

#[test]
fn an_agent_cards_status_follows_a_pause() {
    let cluster = Cluster::start("", "");
    let agent = Flaky::start(WEATHER, "a");
    let key = Key::new("AgentCard", "kgents", &agent.name);
    cluster.apply(&key, &cluster.prepare(&key, &agent.card["spec"]), 1);
    let until_status = |health: &str| {
        until(health, || {
            let mut inventory = cluster.inventory().into_iter();
            let (_, state) = inventory.find(|(found, _)| *found == key.json())?;
            (state["details"]["health"] == health && state["is_active"] == true).then_some(())
        });
    };
    for (action, health) in [("pause", "paused"), ("resume", "healthy")] {
        let path = format!("/v1/agents/{}/{action}", agent.name);
        assert_eq!(cluster.operator.post(&path, &json!({})).status, 200);
        until_status(health);
    }
}
