//! Connections with replicas, sidecars and other clusters.

use kgents_tests::mesh::leads;
use kgents_tests::process::free_address;
use kgents_tests::{Postgres, Setup};

use super::hosted::SECRET;
use super::*;
use crate::delegation::sidecars::pods;
use crate::federation;

#[test]
#[ignore = "slow"]
fn replicas_refresh_a_token_once_and_keep_it_through_a_kill_and_a_handover() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let [mut first, mut second] = [(); 2].map(|()| {
        Mesh::with(Setup {
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..setup("public_url: https://mesh.example", "")
        })
    });
    let hosted = Hosted::start();
    add(&first, &hosted.url(), &[]);
    let [at_first, at_second] = [&first, &second].map(|it| it.client_of("ada"));
    let bob = second.client_of("bob");
    link_in(&call(&at_second, "whoami"));
    connect(&at_second, &hosted, "ada");
    hosted.expire();
    assert_accounts(&[(&at_first, "ada"), (&at_second, "ada")]);
    assert_eq!(hosted.state().refreshes, 1);

    let page = begin(&bob);
    first.kill();
    hosted.expire();
    until("the failover", || leads(&second).then_some(()));
    assert_eq!(complete(&bob, &hosted.log_in(&page, "bob")).status, 200);
    assert_accounts(&[(&bob, "bob"), (&at_second, "ada")]);
    assert_eq!(bob.request("DELETE", CONNECTION).send().status, 200);

    first.up();
    second.stop();
    hosted.expire();
    assert_accounts(&[(&at_first, "ada")]);
    assert_eq!(hosted.state().refreshes, 3);
    link_in(&call(&first.client_of("bob"), "whoami"));
    let as_hex: String = SECRET.bytes().map(|byte| format!("{byte:02x}")).collect();
    assert!(!database.dump().contains(&as_hex));
}

#[test]
#[ignore = "slow"]
fn a_stopping_leader_serves_until_a_slow_refresh_is_stored() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let [mut leader, standby] = [(); 2].map(|()| {
        Mesh::with(Setup {
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..setup("public_url: https://mesh.example", "")
        })
    });
    let hosted = Hosted::start();
    add(&leader, &hosted.url(), &[]);
    let ada = standby.client_of("ada");
    let operator = standby.client();
    connect(&ada, &hosted, "ada");
    let (arrive, arrived) = std::sync::mpsc::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    hosted.expire();
    hosted.state().on_token_request = Some(Box::new(move || {
        arrive.send(()).unwrap();
        let _ = released.recv();
    }));
    let caller = ada.clone();
    let refreshing = thread::spawn(move || call(&caller, "whoami"));
    arrived.recv().unwrap();

    leader.terminate();
    until("the leader to wait or to hand over", || {
        let log = leader.log();
        (log.contains("waiting for token refreshes") || log.contains("handed over")).then_some(())
    });
    assert_eq!(operator.say("/agents/echo", "hello").words(), "hello");
    drop(release);
    let answer = refreshing.join().unwrap();
    assert!(leader.ended().success());
    hosted.expire();
    assert_eq!(call(&ada, "whoami"), "ada");
    assert_eq!(answer, "ada");
    assert_eq!(hosted.state().refreshes, 2);
}

#[test]
#[ignore = "slow"]
fn a_users_connection_is_used_behind_two_sidecars() {
    let hosted = Hosted::start();
    let mesh = Mesh::with(setup("", ""));
    add(&mesh, &hosted.url(), &[]);
    let [(_planner, _a), (helper, sidecar)] = pods(&mesh, ["planner", "helper"]);
    for (index, name) in ["ada", "bob"].into_iter().enumerate() {
        let user = mesh.client_of(name);
        user.say("/agents/planner", "call helper task");
        let acting = helper.client(&helper.baggage(index));
        link_in(&call(&acting, "whoami"));
        connect(&user, &hosted, name);
        assert_eq!(call(&acting, "whoami"), name);
    }
    assert_has(call(&helper.client(""), "whoami"), "has no user");
    assert!(!sidecar.log().contains(SECRET));
}

#[test]
#[ignore = "slow"]
fn a_user_of_another_cluster_does_not_get_the_connection_of_her_namesake() {
    let [eu, us] = ["eu", "us"].map(|name| {
        let mut cluster = federation::setup(name, "");
        let all = r#"@id("all") permit (principal, action in [Action::"use"], resource);"#;
        cluster
            .files
            .push(("policies/all.cedar".into(), all.into()));
        Mesh::with(cluster)
    });
    federation::join(&us, &eu);
    let hosted = Hosted::start();
    add(&eu, &hosted.url(), &[]);
    connect(&eu.client_of("ada"), &hosted, "ada");
    let visitor = us.client_of("ada");
    until_listed(&visitor, "__whoami");
    let listed = list(&visitor, "/mcp", "tools");
    let tool = listed
        .split('"')
        .find(|name| name.ends_with("__whoami"))
        .unwrap();
    assert_has(call_at(&visitor, "/mcp", tool), "began in another cluster");
}
