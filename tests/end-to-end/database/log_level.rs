//! The log level of replicas.

use kgents_tests::{Agent, Mesh, Postgres, until};

use super::{TOKENS, call, leads, replica, start};

#[test]
#[ignore = "slow"]
fn a_standby_follows_the_log_level_and_keeps_it_as_the_next_leader() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let agent = Agent::start();
    let [mut leader, standby]: [Mesh; 2] =
        start(&agent, || replica(&server, &server.url(), TOKENS));
    standby.json(&["log-level", "debug"]);
    until("a call in the standby's log", || {
        let event = call(&standby.client(), "hello").ok()?;
        standby.log().contains(&event).then_some(())
    });

    leader.kill();
    until("the failover", || leads(&standby).then_some(()));
    assert_eq!(standby.json(&["log-level"])["level"], "debug");
}
