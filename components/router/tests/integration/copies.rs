//! The order of copies, and the copy that gets a call.

use kgents_router::copies::{CardCopy, choose, order};

/// Builds a copy from a name that lists its properties.
fn copy(name: &str, revision: u64) -> CardCopy {
    CardCopy {
        agent: name.into(),
        cluster: "any".into(),
        is_remote: name.contains("remote"),
        is_in_region: !name.contains("far"),
        is_healthy: !name.contains("sick"),
        is_deprecated: name.contains("deprecated"),
        is_holder: false,
        revision,
    }
}

#[test]
fn the_oldest_local_copy_is_first_and_remote_ones_follow_by_health_and_region() {
    let expected = [
        copy("z-sick-far", 1),
        copy("a", 2),
        copy("b", 2),
        copy("deprecated", 0),
        copy("remote-a", 9),
        copy("remote-b", 1),
        copy("deprecated-remote", 0),
        copy("far-remote", 0),
        copy("a-sick-remote", 0),
    ];
    let mut given = expected.to_vec();
    given.reverse();
    given.rotate_left(4);
    let found = order(&given).into_iter();
    let found: Vec<_> = found.map(|index| given[index as usize].clone()).collect();
    assert_eq!(found, expected);
}

#[test]
fn the_chosen_agent_stays_and_its_current_copies_lead_the_alternatives() {
    let copies = [
        copy("new", 9),
        copy("remote", 1),
        copy("deprecated", 1),
        copy("old", 1),
    ];
    let chosen = choose(&copies);
    assert_eq!((chosen.index, chosen.alternatives), (0, vec![3, 1]));
}
