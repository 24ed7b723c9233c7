//! A sidecar uses its disk reserve to start, to stop, and to delete the records that it has shipped.

use super::leases::{move_to, small_disk, total};
use super::{Pair, event_of, is_answered};

#[test]
#[ignore = "slow"]
fn a_sidecar_starts_on_a_full_disk_and_ships_its_records() {
    let Some(disk) = small_disk() else { return };
    let mut pair = Pair::start("");
    move_to(&disk, &mut pair.planner);
    pair.until_answered();
    // No start may use up the reserve.
    for _ in 0..2 {
        pair.mesh.kill();
        let unshipped = event_of(&pair.say("hello"));
        pair.planner.kill();
        let filler = disk.fill();
        pair.mesh.up();
        pair.planner.up();
        pair.mesh.event(&unshipped);
        let log = pair.planner.log();
        assert!(!log.contains("cannot store the lease"), "{log}");
        std::fs::remove_file(filler).unwrap();
        pair.until_answered();
    }
}

#[test]
#[ignore = "slow"]
fn a_sidecar_that_stops_on_a_full_disk_returns_its_lease() {
    let Some(disk) = small_disk() else { return };
    let mut pair = Pair::start("");
    move_to(&disk, &mut pair.planner);
    pair.until_answered();
    disk.fill();
    pair.planner.stop();
    pair.parrot.stop();
    assert_eq!(total(&pair.mesh, "leasedTokens"), 0);
    assert_eq!(total(&pair.mesh, "forfeitedTokens"), 0);
}

#[test]
#[ignore = "slow"]
fn a_sidecar_on_a_full_disk_deletes_its_shipped_records_and_serves_again() {
    let Some(disk) = small_disk() else { return };
    let mut pair = Pair::start("");
    move_to(&disk, &mut pair.planner);
    pair.until_answered();
    let mut events = Vec::from_iter((0..100).map(|_| event_of(&pair.say("hello"))));
    disk.fill();
    // The second time, only its own log has filled the disk.
    for _ in 0..2 {
        let answers = (0..20_000).map(|_| pair.say("hello"));
        let served = Vec::from_iter(answers.take_while(is_answered));
        assert!(served.len() < 20_000, "a full disk was never noticed");
        events.extend(served.iter().map(event_of));
        pair.until_answered();
    }
    pair.planner.stop();
    let trail = pair.mesh.trail();
    for name in &events {
        let is_recorded = trail
            .iter()
            .any(|event| event["metadata"]["name"] == **name);
        assert!(is_recorded, "{name} is lost");
    }
    let mut actions = trail.iter().map(|event| &event["spec"]["action"]);
    assert!(actions.all(|action| action["type"] != "GAP"));
}
