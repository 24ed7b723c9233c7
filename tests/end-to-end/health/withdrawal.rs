//! A pheromone's target is checked, the agent shows it, and it can be withdrawn.

use super::*;
use crate::governance::assert_has;
use kgents_tests::Sidecar;

fn warn(client: &Client, target: &str) -> Answer {
    client.post(
        "/v1/pheromones",
        &json!({"type": "WARNING", "target": target}),
    )
}

fn id_of(answer: &Answer) -> String {
    let id = answer.json()["id"].as_str().map(str::to_owned);
    id.unwrap_or_else(|| panic!("{}", answer.text()))
}

fn withdraw(client: &Client, id: &str) -> Answer {
    client.rest("DELETE", &format!("/v1/pheromones/{id}"), None)
}

#[test]
fn a_misspelt_target_is_refused_and_a_hidden_agent_looks_like_none() {
    let agent = Flaky::start(WEATHER, "a");
    let mut setup = with_agents(Setup::default(), [&agent]);
    let hide = r#"forbid (principal == User::"eve", action == Action::"list", resource);"#;
    setup
        .files
        .push(("policies/hide.cedar".into(), hide.into()));
    let typo = "apiVersion: kgents.io/v1\nkind: Pheromone\nmetadata: { name: outage }\nspec: { type: STATE, target: wether-a }";
    setup
        .files
        .push(("pheromones/outage.yaml".into(), typo.into()));
    let mesh = Mesh::with(setup);

    let refused = mesh.cli(&["pheromones", "emit", "WARNING", "--target", "wether-a"]);
    assert_has(refused.ended(1).stderr, "did you mean `weather-a`?");
    assert_eq!(warn(&mesh.client(), "nobody").status, 404);
    let listed = mesh.json(&["pheromones", "list", "--type", "WARNING"]);
    assert_eq!(listed["pheromones"], json!([]));
    id_of(&warn(&mesh.client(), "/agents/unregistered"));
    for target in ["weather-a", "wether-a"] {
        id_of(&warn(&mesh.client_of("eve"), target));
    }

    // A file may come before its agent, so it is reported instead.
    assert_has(mesh.cli(&["check"]).stdout, "`wether-a`");
    let declared = mesh.json(&["pheromones", "list", "--type", "STATE"]);
    let id = declared["pheromones"][0]["id"].as_str().unwrap();
    assert_has(withdraw(&mesh.client(), id).text(), "delete its file");
}

#[test]
fn a_withdrawn_pheromone_stops_steering_and_is_audited_and_gone_after_a_crash() {
    let [first, second] = Flaky::pair(WEATHER);
    let mut mesh = mesh_of([&first, &second]);
    let ada = mesh.client_of("ada");
    let id = id_of(&warn(&mesh.client(), "weather-a"));
    assert_eq!(until_reason(&ada, "WARNING")["agent"], "weather-b");
    let shown = |mesh: &Mesh, name| mesh.cli(&["agents", "show", name]).ended(0).stdout;
    assert_has(shown(&mesh, "weather-a"), "pheromone   WARNING at ");
    assert_has(shown(&mesh, "weather-a"), &format!("(id {id})"));
    assert!(!shown(&mesh, "weather-b").contains("WARNING"));
    // She may not `sense`.
    assert!(!ada.get("/v1/agents/weather-a").text().contains("WARNING"));

    assert_eq!(withdraw(&ada, &id).status, 403);
    let withdrawn = mesh.cli(&["pheromones", "withdraw", &id]).ended(0).stdout;
    assert_has(withdrawn, "withdrew WARNING for weather-a");
    until("the questions to return", || {
        (route(&ada)["agent"] == "weather-a").then_some(())
    });
    assert_has(withdraw(&mesh.client(), &id).text(), "no active pheromone");
    let tail = mesh.cli(&["audit", "tail", "-n", "500"]).ended(0).stdout;
    assert_has(&tail, "denied   WITHDRAW ada → mesh");
    assert_has(&tail, &format!("→ weather-a, WARNING {id}"));
    mesh.kill();
    mesh.up();
    assert!(!shown(&mesh, "weather-a").contains("WARNING"));
}

#[test]
fn a_caller_withdraws_only_its_own_pheromones_also_through_a_sidecar() {
    let agent = Flaky::start(WEATHER, "a");
    let mesh = Mesh::with(with_agents(Setup::default(), [&agent]));
    let sidecar = Sidecar::join(&mesh, "planner", None);
    let callers = [mesh.client_of("ada"), sidecar.client()];
    let ids = callers.each_ref().map(|one| id_of(&warn(one, "weather-a")));
    for (caller, id) in callers.iter().zip(ids.iter().rev()) {
        assert_eq!(withdraw(caller, id).status, 403);
    }
    for (caller, id) in callers.iter().zip(&ids) {
        assert_eq!(withdraw(caller, id).status, 200);
    }
    assert_eq!(
        mesh.json(&["pheromones", "list", "--type", "WARNING"])["pheromones"],
        json!([])
    );
}

#[test]
fn the_id_of_a_withdrawn_pheromone_is_not_used_again_after_a_crash() {
    let mut mesh = Mesh::start();
    let id = id_of(&warn(&mesh.client(), "echo"));
    assert_eq!(withdraw(&mesh.client(), &id).status, 200);
    mesh.kill();
    mesh.up();
    let next = id_of(&warn(&mesh.client(), "echo"));
    assert_has(withdraw(&mesh.client(), &id).text(), "no active pheromone");
    let listed = mesh.json(&["pheromones", "list", "--type", "WARNING"]);
    let listed = listed["pheromones"].as_array().unwrap();
    assert!(listed.len() == 1 && listed[0]["id"] == next, "{listed:?}");
}

#[test]
fn an_agent_that_may_remove_itself_cannot_withdraw_a_warning_about_itself() {
    let agent = kgents_tests::Agent::start();
    let mut setup = with_agents(Setup::default(), []);
    let may_remove = r#"permit (principal is Agent, action == Action::"remove", resource);"#;
    setup
        .files
        .push(("policies/remove.cedar".into(), may_remove.into()));
    let mesh = Mesh::with(setup);
    let sidecar = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    let id = id_of(&warn(&mesh.client(), "parrot"));
    assert_eq!(withdraw(&sidecar.client(), &id).status, 403);
    // Its own event does not tell it the type.
    until("the denial", || {
        let tail = mesh.cli(&["audit", "tail", "-n", "500"]).ended(0).stdout;
        let denial = format!("WITHDRAW parrot → mesh, {id}");
        tail.contains(&denial).then_some(())
    });

    // Another agent may, and needs no registration to emit about itself.
    let other = Sidecar::join(&mesh, "planner", None);
    assert_eq!(withdraw(&other.client(), &id).status, 200);
    id_of(&warn(&other.client(), "planner"));
}
