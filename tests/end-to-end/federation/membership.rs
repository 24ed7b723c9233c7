//! Joining, leaving, keys, stored state and witnesses.

use std::fs;
use std::process::Command;
use std::time::Duration;

use kgents_tests::http::message;
use kgents_tests::{Agent, Mesh, until};
use rustix::process::{Pid, Signal, kill_process};

use super::{
    agent_of, answered, cluster, federation, invite, join, setup, until_gone, until_health,
    until_peer,
};
use crate::in_process::TestClock;
use crate::sidecars::identity::now_ms;

#[test]
#[ignore = "slow"]
fn an_invitation_works_once_and_nothing_is_shared_by_default() {
    let [mut us, eu, apac, same_name] = ["us", "eu", "apac", "eu"].map(|name| cluster(name, ""));
    let agent = Agent::start();
    let refused = |mesh: &Mesh, token: &str, cause: &str| {
        let stderr = mesh.cli(&["federation", "join", token]).ended(1).stderr;
        assert!(stderr.contains(cause), "{stderr}");
    };
    us.write("policies/share.cedar", "");
    us.restart();
    let token = invite(&us);
    refused(&us, &token, "made the invitation");
    refused(&eu, &token[..40], "not an invitation");
    refused(
        &eu,
        &us.cli(&["federation", "invite", "--ttl", "0s"]).stdout,
        "expired",
    );
    eu.cli(&["federation", "join", &token]).ended(0);
    refused(&apac, &token, "used");
    refused(&same_name, &invite(&us), "is taken");
    refused(&eu, &invite(&apac), "another federation");

    [&us, &eu].into_iter().for_each(|mesh| mesh.add(&agent));
    assert_eq!(until_peer(&us, "eu", "exported", "1")["imported"], 0);
    assert_eq!(until_peer(&eu, "us", "state", "live")["exported"], 0);
    assert!(!us.log().contains(&token) && !eu.log().contains(&token));
    assert!(
        Mesh::start()
            .cli(&["federation", "invite"])
            .ended(1)
            .stderr
            .contains("mesh.yaml")
    );
}

#[test]
#[ignore = "slow"]
fn a_cluster_joins_by_a_file_and_keeps_its_peers_over_restarts_and_rotations() {
    // Behind by the period of reading the file, so that the restart does not set the time back.
    let eu_clock = TestClock::at(now_ms() - 5000);
    let mut us = cluster("us", "expire_after: 6s");
    let mut eu = eu_clock.start(setup("eu", "join_file: token"));
    let agent = Agent::start();
    eu.add(&agent);
    eu.write("token", &format!("\u{feff}{}\r\n", invite(&us)));
    eu_clock.advance(Duration::from_secs(5));
    let key = until_peer(&us, "eu", "imported", "1")["key"].clone();

    us.restart();
    assert!(agent_of(&us, "parrot--eu").is_some());
    // Both clusters rotate their CA while disconnected, so neither learns the other's new one.
    us.kill();
    for mesh in [&us, &eu] {
        mesh.cli(&["identity", "rotate", "--after", "0s"]).ended(0);
    }
    eu.restart();
    let rotated = eu.json(&["federation", "rotate-key"])["key"].clone();
    assert_ne!(key, rotated);
    eu.kill();
    let us_clock = TestClock::new();
    us_clock.up(&mut us);
    // A longer step would count as a pause of `us`, and not as silence of `eu`.
    for _ in 0..6 {
        us_clock.advance(Duration::from_secs(1));
        us.json(&["federation", "status"]);
    }
    until_peer(&us, "eu", "state", "expired");
    until_gone(&us, "parrot--eu");
    eu.up();
    until_peer(&us, "eu", "key", rotated.as_str().unwrap());
    until_health(&us, "parrot--eu", "healthy");
    answered(us.client().say("/agents/parrot--eu", "hello"));
    assert_eq!(
        eu.json(&["federation", "status"])["problems"],
        serde_json::json!([])
    );
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_leaves_or_is_evicted_is_gone_everywhere_until_it_joins_again() {
    let [us, eu, apac] = federation(["us", "eu", "apac"]);
    let agent = Agent::start();
    [&us, &eu, &apac]
        .into_iter()
        .for_each(|mesh| mesh.add(&agent));
    until_health(&eu, "parrot--apac", "healthy");
    until_health(&apac, "parrot--us", "healthy");
    until_health(&apac, "parrot--eu", "healthy");
    let streams = [(&eu, "parrot--apac"), (&apac, "parrot--eu")].map(|(mesh, agent)| {
        let client = mesh.client();
        let path = format!("/agents/{agent}");
        let request = client.rpc_request(&path, "SendStreamingMessage", &message("linger"));
        let mut stream = request.open();
        assert!(stream.event().unwrap().get("result").is_some());
        stream
    });
    us.cli(&["federation", "evict", "apac"]).ended(0);
    for mut stream in streams {
        let last = stream.event().unwrap();
        assert!(
            last.get("error").is_some() && !last.to_string().contains("timed out"),
            "{last}"
        );
    }
    assert!(
        apac.client()
            .say("/agents/parrot--us", "hello")
            .json()
            .get("error")
            .is_some()
    );
    until_peer(&eu, "apac", "problems", "evicted by `us`");
    until_gone(&eu, "parrot--apac");
    until_gone(&apac, "parrot--us");
    assert!(
        apac.cli(&["federation", "join", &invite(&eu)])
            .ended(1)
            .stderr
            .contains("evicted")
    );

    apac.cli(&["federation", "leave"]).ended(0);
    join(&apac, &eu);
    until_health(&us, "parrot--apac", "healthy");
    // A member that learns of the departure by gossip first counts as notified.
    assert!(apac.json(&["federation", "leave"])["told"].as_u64() >= Some(1));
    until_gone(&us, "parrot--apac");
    eu.cli(&["federation", "leave"]).ended(0);
    until_peer(&us, "eu", "state", "left");
    // A response that arrives after the departure adds no member.
    let status = apac.json(&["federation", "status"]);
    assert_eq!(
        status["peers"].as_array().map(Vec::len),
        Some(0),
        "{status}"
    );
    assert!(
        us.trail()
            .iter()
            .any(|event| event["spec"]["action"]["operation"] == "was evicted by this cluster")
    );
}

#[test]
#[ignore = "slow"]
fn a_forbid_of_export_ends_the_open_streams_of_other_clusters() {
    let [us, eu] = federation(["us", "eu"]);
    let agent = Agent::start();
    eu.add(&agent);
    until_health(&us, "parrot--eu", "healthy");
    let client = us.client();
    let path = "/agents/parrot--eu";
    let request = client.rpc_request(path, "SendStreamingMessage", &message("linger"));
    let mut stream = request.open();
    assert!(stream.event().unwrap().get("result").is_some());
    // Suspend the caller's cluster, so that only the agent's cluster can end the stream.
    let pid = Pid::from_raw(us.pid().cast_signed()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    eu.write(
        "policies/no.cedar",
        r#"forbid (principal, action == Action::"export", resource);"#,
    );
    until("the agent's stream to end", || {
        (agent.abandoned() > 0).then_some(())
    });
    let mut trail = eu.trail().into_iter();
    assert!(trail.all(|event| event["spec"]["decision"]["reason"] != "TIMED_OUT"));
}

#[test]
#[ignore = "slow"]
fn witnesses_reveal_a_trail_that_was_rolled_back() {
    let _folder = kgents_tests::keep_state_in_folder();
    let [mut us, eu] = federation(["us", "eu"]);
    let verify = |mesh: &Mesh| mesh.cli(&["audit", "verify", "--witnesses", "--output", "json"]);
    let witnessed_beyond = |mesh: &Mesh, size: u64| {
        (0..40).for_each(|_| drop(answered(mesh.client().say("/agents/echo", "hello"))));
        until("a cosigned checkpoint", || {
            verify(mesh).json()["witnesses"][0]["size"]
                .as_u64()
                .filter(|now| *now > size + 15)
        })
    };
    let first = witnessed_beyond(&us, 0);
    us.kill();
    let backup = us.scratch().join("backup");
    assert!(
        Command::new("cp")
            .arg("-a")
            .arg(us.data())
            .arg(&backup)
            .status()
            .unwrap()
            .success()
    );
    us.up();
    // Witnesses follow a rotation of the key.
    us.json(&["audit", "rotate-key"]);
    witnessed_beyond(&us, first + 10);
    assert_eq!(
        verify(&us).ended(0).json()["witnesses"][0]["state"],
        "confirmed"
    );

    us.kill();
    fs::remove_dir_all(us.data()).unwrap();
    fs::rename(backup, us.data()).unwrap();
    us.up();
    us.verified();
    assert!(verify(&us).ended(1).stdout.contains("truncated"));
    // New records in place of the lost ones do not hide the rollback.
    (0..100).for_each(|_| drop(us.client().say("/agents/echo", "hello")));
    until_peer(&us, "eu", "problems", "does not extend");
    until("the root hashes to differ", || {
        verify(&us).ended(1).stdout.contains("differ").then_some(())
    });
    drop(eu);
    assert_eq!(
        verify(&us).ended(1).json()["witnesses"][0]["state"],
        "unreachable"
    );
}
