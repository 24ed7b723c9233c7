//! Replacements on a database.

use kgents_tests::mesh::leads;
use kgents_tests::{Agent, Mesh, Postgres, Setup, until};
use serde_json::json;

use super::{
    POLICY, allows, call, components, configure, digest, rows, save, set_key, setup, until_running,
    until_warned,
};
use crate::database::standbys::interactions;

#[test]
fn a_standby_with_a_stale_folder_runs_the_leaders_decider_and_keeps_it_when_it_leads() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let agent = Agent::start();
    let [mut first, second] = [(); 2].map(|()| {
        Mesh::with(Setup {
            args: server.arguments(&server.url()),
            ..setup()
        })
    });
    first.json(&["agents", "add", &agent.card_url()]);
    assert!(allows(&second, "eve"));

    // Until the standby has switched, it forwards its calls.
    let wasm = components::policy(&first);
    configure(&first, "policy", &wasm);
    until("the switch", || (!allows(&first, "eve")).then_some(()));
    assert!(!allows(&second, "eve"));
    until_running(&first, "policy", Some(&wasm));
    let answer = until("a call that the standby serves", || {
        let before = interactions(&second);
        let answer = call(&second, "ada");
        (interactions(&second) > before).then_some(answer)
    });
    let event = first.event(answer.header("kgents-event").unwrap());
    assert_eq!(
        event["metadata"]["deciders"],
        json!({ "policy": digest(&wasm) })
    );
    assert!(!allows(&second, "eve"));

    // Neither the standby's folder, nor a later file that is unusable, nor policies that the
    // replacement refuses keep the standby from leading with it.
    first.write("policies/more.cedar", &POLICY.replace("all", "more"));
    save(&first, "deciders/policy.wasm", b"not a component");
    until_warned(&first, "policy", "not a WebAssembly component");
    first.kill();
    until("the standby to lead", || leads(&second).then_some(()));
    assert!(!allows(&second, "eve") && allows(&second, "ada"));
    assert_eq!(rows(&second, "policy")[0]["digest"], digest(&wasm));

    set_key(&first, None);
    first.up();
    assert!(!allows(&first, "eve"));
}

#[test]
#[ignore = "slow"]
fn an_empty_mesh_yaml_at_the_leader_lifts_no_replacement_at_a_failover() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let agent = Agent::start();
    let [mut first, second] = [(); 2].map(|()| {
        Mesh::with(Setup {
            args: server.arguments(&server.url()),
            ..setup()
        })
    });
    first.json(&["agents", "add", &agent.card_url()]);
    let wasm = components::policy(&first);
    configure(&first, "policy", &wasm);
    until_running(&first, "policy", Some(&wasm));

    save(&first, "mesh.yaml", b"");
    until("the empty file", || rows(&first, "deciders").pop());
    first.kill();
    until("the standby to lead", || leads(&second).then_some(()));
    assert!(!allows(&second, "eve") && allows(&second, "ada"));
}

#[test]
fn the_status_names_a_standby_that_does_not_run_the_leaders_decider_yet() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let [leader, standby] = [(); 2].map(|()| {
        Mesh::with(Setup {
            args: server.arguments(&server.url()),
            ..setup()
        })
    });
    let wasm = components::trapping("pheromone");
    standby.signal("STOP");
    // A paused standby would leave the list after five seconds.
    server.sql("update kgents_replicas set seen = now() + interval '1 hour'");
    configure(&leader, "pheromone", &wasm);
    let lagging = until("a row of the standby", || {
        rows(&leader, "pheromone").into_iter().nth(1)
    });
    standby.signal("CONT");
    let address = standby.nucleus_url().trim_start_matches("http://");
    assert_eq!(lagging["location"], format!("standby {address}"));
    let warning = format!("does not run {:.19} yet", digest(&wasm));
    assert_eq!(lagging["warning"], warning);
    until("the standby's switch", || {
        standby.log().contains(&digest(&wasm)).then_some(())
    });
    until_running(&leader, "pheromone", Some(&wasm));
}
