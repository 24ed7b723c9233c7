//! A trust domain that changes while sidecars run.

use kgents_tests::until;

use super::Pair;

#[test]
#[ignore = "slow"]
fn running_sidecars_work_again_when_the_trust_domain_is_changed_back() {
    let yaml = "sidecars: { max_age: 3s }";
    let mut pair = Pair::start(yaml);
    let bundle = pair.mesh.cli(&["identity", "bundle"]).ended(0).stdout;
    pair.mesh
        .write("mesh.yaml", &format!("{yaml}\ntrust_domain: acme.example"));
    pair.mesh.restart();
    pair.until_refused("hello", "UNAVAILABLE");
    until("the cause in the sidecar's log", || {
        pair.planner
            .log()
            .contains("change `trust_domain` back")
            .then_some(())
    });

    pair.mesh.write("mesh.yaml", yaml);
    pair.mesh.restart();
    pair.until_answered();
    assert_eq!(
        pair.mesh.cli(&["identity", "bundle"]).ended(0).stdout,
        bundle
    );
}
