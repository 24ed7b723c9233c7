//! A rule that the leader cannot load.

use kgents_tests::{Client, Mesh, until};

use super::Replicas;
use crate::database::{PARROT, leads};

const TYPO: &str = "
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: guard }
spec:
  trigger: { request: { to: parrot } }
  when: request.txet == 'a'
  then: [{ deny: { reason: never } }]
";

#[test]
#[ignore = "slow"]
fn a_new_guard_with_a_typo_refuses_calls_at_every_replica_and_after_a_failover() {
    let Some(mut replicas) = Replicas::start() else {
        return;
    };
    let operator = replicas.leader.token(&[]);
    let assert_refuses = |replica: &Mesh| {
        let client = Client::new(replica.url(), Some(&operator));
        until("the call to be refused", || {
            let answer = client.say(PARROT, "hello").text();
            answer.contains("its file has an error").then_some(())
        });
        let list = client.get("/v1/reflexes").json();
        assert_eq!(list["unloaded"][0]["name"], "guard", "{list}");
    };
    replicas.leader.write("reflexes/guard.yaml", TYPO);
    replicas.all().into_iter().for_each(assert_refuses);
    replicas.leader.kill();
    let leader = until("a standby to lead", || {
        replicas.standbys.iter().find(|standby| leads(standby))
    });
    assert_refuses(leader);
}
