//! A rule that the nucleus cannot load.

use super::{Pair, reflex};
use crate::governance::assert_has;

#[test]
#[ignore = "slow"]
fn a_new_guard_with_a_typo_refuses_the_calls_between_sidecars() {
    let pair = Pair::start("");
    let spec = "  trigger: { request: { to: parrot } }\n  when: request.txet == 'a'\n  \
                then: [{ deny: { reason: never } }]\n";
    pair.mesh
        .write("reflexes/guard.yaml", &reflex("guard", spec));
    let refused = pair.until_refused("hello", "DENIED");
    assert_has(refused.text(), "its file has an error");
    std::fs::remove_file(pair.mesh.dir().join("reflexes/guard.yaml")).unwrap();
    pair.until_answered();
}
