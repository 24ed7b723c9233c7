//! The values that a rule has masked, when a caller's requests reach different replicas.

use kgents_tests::{Mesh, until, until_computed};
use serde_json::json;

use super::{Replicas, infer};
use crate::database::leads;

const PASSWORD: &str = concat!("q7Lm", "2xR9", "tb4Z");
const MASK: &str = "
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: mask }
spec:
  trigger: { request: { calls: [models] } }
  then: [{ redact: { detect: [secret], restore: true } }]
";

#[test]
#[ignore = "slow"]
fn a_password_that_was_masked_at_one_replica_stays_masked_at_the_others_and_after_a_failover() {
    let Some(mut replicas) = Replicas::start() else {
        return;
    };
    let is_masked = |replicas: &Replicas, replica: &Mesh, text: &str| {
        let answer = infer(&replicas.ada(replica), json!({ "input": text })).send();
        let sent = replicas.provider.http.received().pop();
        answer.status == 200 && sent.is_some_and(|sent| sent.body.contains("MASKED_SECRET_"))
    };
    replicas.leader.write("reflexes/mask.yaml", MASK);
    for replica in replicas.all() {
        until_computed("the rule", || {
            is_masked(&replicas, replica, "DB_PASSWORD=Summer2024!").then_some(())
        });
    }
    let named = format!("DB_PASSWORD={PASSWORD}");
    assert!(is_masked(&replicas, &replicas.standbys[0], &named));
    for replica in replicas.all() {
        assert!(is_masked(&replicas, replica, &format!("It is {PASSWORD}.")));
    }

    let last = concat!("w4Xn", "8kT2", "vB7c");
    assert!(is_masked(
        &replicas,
        &replicas.standbys[1],
        &format!("DB_PASSWORD={last}")
    ));
    replicas.leader.kill();
    until("a standby to lead", || {
        replicas.standbys.iter().position(leads)
    });
    for replica in &replicas.standbys {
        until("the replica to serve", || {
            is_masked(&replicas, replica, "DB_PASSWORD=Summer2024!").then_some(())
        });
        for value in [PASSWORD, last] {
            assert!(is_masked(&replicas, replica, &format!("It is {value}.")));
        }
    }
}
