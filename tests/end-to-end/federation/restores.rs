//! Clusters whose data folder is replaced by an older copy.

use std::fs;
use std::process::Command;
use std::time::Duration;

use kgents_tests::{Agent, Mesh, process, until};

use super::{add_gdpr_agent, cluster, join, setup, until_gone, until_health, until_peer};
use crate::in_process::TestClock;

fn back_up(mesh: &mut Mesh) {
    mesh.stop();
    let copy = mesh.scratch().join("backup");
    process::run(Command::new("cp").arg("-a").arg(mesh.data()).arg(copy)).unwrap();
}

/// Replaces the data folder of a mesh that is not running.
fn restore(mesh: &Mesh) {
    fs::remove_dir_all(mesh.data()).unwrap();
    fs::rename(mesh.scratch().join("backup"), mesh.data()).unwrap();
}

fn until_answered(mesh: &Mesh, path: &str) {
    let client = mesh.client();
    until("an answer", || {
        client.say(path, "hello").json().get("result").map(drop)
    });
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_is_restored_to_before_a_ca_rotation_recovers_by_itself() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut short_lived = setup("eu", "");
    short_lived
        .yaml
        .push_str("sidecars: { svid_ttl: 6s, max_age: 2s }\n");
    let clock = TestClock::new();
    let us = cluster("us", "");
    let mut eu = clock.start(short_lived);
    let agent = Agent::start();
    eu.add(&agent);
    join(&eu, &us);
    back_up(&mut eu);
    clock.up(&mut eu);
    eu.cli(&["identity", "rotate", "--after", "0s"]).ended(0);
    // After `svid_ttl`, the cluster stops publishing its old CA.
    clock.advance(Duration::from_secs(8));
    add_gdpr_agent(&eu, "later", &agent.card_url());
    until("the newest state of `eu`", || {
        super::agent_of(&us, "later--eu")
    });

    eu.stop();
    restore(&eu);
    clock.up(&mut eu);
    until_gone(&us, "later--eu");
    until_answered(&us, "/agents/parrot--eu");
}

#[test]
#[ignore = "slow"]
fn the_status_names_the_commands_for_a_cluster_that_is_restored_to_before_its_join() {
    let _folder = kgents_tests::keep_state_in_folder();
    let us = cluster("us", "");
    let mut eu = cluster("eu", "");
    let agent = Agent::start();
    eu.add(&agent);
    back_up(&mut eu);
    eu.up();
    join(&eu, &us);
    until_health(&us, "parrot--eu", "healthy");

    eu.kill();
    restore(&eu);
    eu.up();
    until_peer(&us, "eu", "problems", "kgents federation join TOKEN");
    join(&eu, &us);
    until_peer(&eu, "us", "state", "live");
    until_answered(&us, "/agents/parrot--eu");
}

#[test]
#[ignore = "slow"]
fn both_sides_name_the_void_key_of_a_cluster_that_is_restored_to_before_a_rotation() {
    let _folder = kgents_tests::keep_state_in_folder();
    let us = cluster("us", "");
    let mut eu = cluster("eu", "");
    let agent = Agent::start();
    let status = |mesh: &Mesh| mesh.json(&["federation", "status"]);
    let is_named = |mesh: &Mesh| status(mesh).to_string().contains("`eu` uses a void key");
    join(&eu, &us);
    back_up(&mut eu);
    eu.up();
    eu.cli(&["federation", "rotate-key"]).ended(0);
    until_peer(&us, "eu", "key", status(&eu)["key"].as_str().unwrap());
    assert!(!is_named(&eu));

    eu.stop();
    restore(&eu);
    eu.up();
    eu.add(&agent);
    until("the void key", || {
        (is_named(&us) && is_named(&eu)).then_some(())
    });
    assert!(
        eu.cli(&["federation", "rotate-key"])
            .stderr
            .contains("void key")
    );

    us.cli(&["federation", "evict", "eu"]).ended(0);
    eu.cli(&["federation", "leave"]).ended(0);
    join(&eu, &us);
    until_answered(&us, "/agents/parrot--eu");
    assert!(!is_named(&us) && !is_named(&eu));
}

#[test]
fn a_restore_does_not_readmit_an_evicted_cluster() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut us = cluster("us", "");
    let eu = cluster("eu", "");
    let agent = Agent::start();
    eu.add(&agent);
    join(&eu, &us);
    until_answered(&us, "/agents/parrot--eu");
    us.json(&["backup", "mesh.tar"]);
    // `eu` never learns of it, so it cannot remind `us`.
    eu.signal("STOP");
    us.cli(&["federation", "evict", "eu"]).ended(0);
    us.kill();
    eu.signal("CONT");
    let restored = us.json(&["restore", "mesh.tar", "--yes"]);
    assert_eq!(restored["kept"]["clusters_evicted"][0], "eu");
    us.up();
    until_peer(&us, "eu", "problems", "evicted by `us`");
    assert_eq!(us.client().say("/agents/parrot--eu", "hello").status, 404);
}

#[test]
fn a_restore_keeps_a_rotated_key_and_a_used_invitation_of_the_federation() {
    let _folder = kgents_tests::keep_state_in_folder();
    let us = cluster("us", "");
    let mut eu = cluster("eu", "");
    let agent = Agent::start();
    let key = |mesh: &Mesh| mesh.json(&["federation", "status"])["key"].take();
    let invitation = eu.cli(&["federation", "invite"]).ended(0).stdout;
    let join = ["federation", "join", invitation.trim()];
    eu.json(&["backup", "alone.tar"]);
    us.cli(&join).ended(0);
    eu.json(&["backup", "mesh.tar"]);
    eu.stop();
    eu.json(&["restore", "alone.tar", "--yes"]);
    eu.up();
    let refused = cluster("asia", "").cli(&join).stderr;
    assert!(refused.contains("expired or used"), "{refused}");

    eu.stop();
    eu.json(&["restore", "mesh.tar", "--yes"]);
    eu.up();
    eu.cli(&["federation", "rotate-key"]).ended(0);
    let rotated = key(&eu);
    until_peer(&us, "eu", "key", rotated.as_str().unwrap());
    eu.stop();
    eu.json(&["restore", "mesh.tar", "--yes"]);
    eu.up();
    assert_eq!(key(&eu), rotated);
    eu.add(&agent);
    until_answered(&us, "/agents/parrot--eu");
}
