//! `kgents check` where no process runs, for a mesh whose state has an agent.

use kgents_tests::{Agent, Mesh, Postgres};

use super::{replica, start};
use crate::governance::assert_has;

const RULE: &str = "apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: noted }
spec:
  trigger: { request: { to: parrot } }
  when: 'true'
  then: [ { log: { text: seen } } ]
";

/// Checks a folder that names the stored agent and a misspelt one. Returns the output.
fn check(mesh: &Mesh) -> String {
    for agent in ["parrot", "parot"] {
        let policy = format!(
            r#"@id("{agent}") permit (principal, action == Action::"invoke", resource == Agent::"{agent}");"#
        );
        mesh.write(&format!("policies/{agent}.cedar"), &policy);
    }
    mesh.write("reflexes/noted.yaml", RULE);
    let checked = mesh.cli(&["check"]).stdout;
    assert_has(&checked, "the agent `parot`");
    assert!(!checked.contains("the agent `parrot`"), "{checked}");
    checked
}

#[test]
#[ignore = "slow"]
fn check_knows_the_stored_agents_of_a_killed_mesh_on_one_machine() {
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    mesh.kill();
    assert_has(check(&mesh), "the last mesh");
}

#[test]
#[ignore = "slow"]
fn check_at_a_killed_replica_knows_the_stored_agents_and_whether_another_leads() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let url = server.url();
    let agent = Agent::start();
    let [mut leader, mut standby] = start(&agent, || replica(&server, &url, 1000));
    standby.kill();
    assert_has(check(&standby), "the mesh still runs");
    leader.kill();
    assert_has(check(&leader), "the last mesh");
}
