//! The status of a mesh on a database.

use kgents_tests::{Mesh, Postgres, Setup, until};
use serde_json::Value;

/// Waits until the status lists this many replicas.
fn status_with(mesh: &Mesh, replicas: usize) -> Value {
    until("the list of replicas", || {
        let status = mesh.client().get("/v1/status").json();
        let count = status["database"]["replicas"].as_array()?.len();
        (count == replicas).then_some(status)
    })
}

#[test]
fn the_status_names_the_replicas_and_warns_of_what_is_missing() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let replica = || {
        Mesh::with(Setup {
            args: server.arguments(&server.url()),
            ..Setup::default()
        })
    };
    let leader = replica();
    let mut standby = replica();
    let status = status_with(&standby, 2);
    for listed in status["database"]["replicas"].as_array().unwrap() {
        let is_leader = leader
            .nucleus_url()
            .ends_with(listed["address"].as_str().unwrap());
        assert_eq!(listed["is_leader"], is_leader, "{status}");
    }
    assert_eq!(status["database"]["has_synchronous_standby"], false);
    let alerts = status["alerts"].to_string();
    assert!(alerts.contains("DatabaseNotDurable"), "{alerts}");
    assert!(!alerts.contains("NoStandby"), "{alerts}");

    standby.kill();
    let alerts = status_with(&leader, 1)["alerts"].to_string();
    assert!(alerts.contains("NoStandby"), "{alerts}");
    assert!(leader.metrics().contains("\nkgents_status_standbys{"));
}
