//! The effect of kills, restores and full disks on leased budget.

use std::fs;
use std::path::Path;
use std::process::Command;

use kgents_tests::{Mesh, Setup, Sidecar, until};

use super::{Pair, event_of, is_answered, setup};
use crate::disk::SmallDisk;

fn used(mesh: &Mesh) -> u64 {
    let listed = mesh.json(&["budget", "list"]);
    listed["budgets"][0]["used"].as_u64().unwrap()
}

/// A field of `kgents sidecars list`, summed over all sidecars.
pub(super) fn total(mesh: &Mesh, field: &str) -> u64 {
    let listed = mesh.json(&["sidecars", "list", "--all"]);
    let sidecars = listed["sidecars"].as_array().unwrap().iter();
    sidecars.map(|one| one[field].as_u64().unwrap()).sum()
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.unwrap().success());
}

pub(super) fn small_disk() -> Option<SmallDisk> {
    let disk = SmallDisk::mount();
    if disk.is_none() {
        println!("skipped: full-disk: `mount` is missing, or may not mount a tmpfs");
    }
    disk
}

#[test]
#[ignore = "slow"]
fn a_killed_sidecar_settles_its_lease_from_its_log() {
    let mut pair = Pair::start("");
    // The second process makes no call.
    for calls in [10, 0, 10] {
        for _ in 0..calls {
            event_of(&pair.say("use 2000"));
        }
        pair.planner.kill();
        pair.planner.up();
    }
    pair.planner.stop();
    assert_eq!(total(&pair.mesh, "forfeitedTokens"), 0);
    assert_eq!(used(&pair.mesh), 40_000);
}

#[test]
#[ignore = "slow"]
fn a_lease_that_was_written_off_is_refunded_after_a_restart_of_the_nucleus() {
    let mut pair = Pair::start("sidecars: { max_age: 5s }");
    event_of(&pair.say("use 2000"));
    pair.planner.kill();
    until("the write-off", || {
        (used(&pair.mesh) >= 25_000).then_some(())
    });
    pair.parrot.stop();
    pair.mesh.kill();
    pair.mesh.up();
    pair.planner.up();
    pair.planner.stop();
    assert_eq!(used(&pair.mesh), 2000);
    pair.mesh.kill();
    pair.mesh.up();
    assert_eq!(used(&pair.mesh), 2000);
}

#[test]
#[ignore = "slow"]
fn a_sidecar_on_a_copy_of_its_folder_gets_no_refund() {
    let mut pair = Pair::start("");
    // The nucleus is down after the copy, so it cannot detect that the restored log lacks records.
    pair.mesh.kill();
    let data = pair.planner.data();
    let backup = pair.mesh.scratch().join("copy");
    copy(&data, &backup);
    for _ in 0..10 {
        event_of(&pair.say("use 2000"));
    }
    pair.planner.kill();
    fs::remove_dir_all(&data).unwrap();
    copy(&backup, &data);
    pair.mesh.up();
    pair.planner.up();
    pair.planner.stop();
    assert_eq!(used(&pair.mesh), 25_000);
    assert!(pair.planner.log().contains("the data folder was copied"));
}

#[test]
#[ignore = "slow"]
fn a_full_disk_at_the_nucleus_spends_no_lease() {
    let _folder = kgents_tests::keep_state_in_folder();
    let Some(disk) = small_disk() else { return };
    let mut pair = Pair::in_mesh(Mesh::with(Setup {
        data: Some(disk.path().join("data")),
        ..setup("")
    }));
    let filler = disk.fill();
    let mut spent = 0;
    // The log's preallocated space takes some more records.
    until("a failed renewal", || {
        spent += (0..50).filter(|_| is_answered(&pair.say("use 1"))).count() as u64;
        let log = pair.planner.log();
        log.contains("cannot renew the budget lease").then_some(())
    });
    fs::remove_file(filler).unwrap();
    pair.until_answered();
    pair.planner.stop();
    pair.parrot.stop();
    pair.mesh.kill();
    pair.mesh.up();
    let actions = pair.mesh.trail().into_iter();
    let actions = actions.map(|event| event["spec"]["action"].clone());
    let leases: Vec<_> = actions.filter(|action| action["type"] == "LEASE").collect();
    assert_eq!(used(&pair.mesh), spent, "{leases:#?}");
    assert_eq!(total(&pair.mesh, "leasedTokens"), 0);
}

/// Restarts a sidecar with its data folder on `disk`.
pub(super) fn move_to(disk: &SmallDisk, sidecar: &mut Sidecar) {
    let data = sidecar.data();
    let moved = disk.path().join("data");
    sidecar.stop();
    copy(&data, &moved);
    fs::remove_dir_all(&data).unwrap();
    std::os::unix::fs::symlink(moved, data).unwrap();
    sidecar.up();
}

#[test]
#[ignore = "slow"]
fn calls_that_a_full_disk_stops_at_the_callee_are_free() {
    let Some(disk) = small_disk() else { return };
    let mut pair = Pair::start("");
    move_to(&disk, &mut pair.parrot);
    pair.until_answered();
    disk.fill();
    let first = (0..20_000).find(|_| !is_answered(&pair.say("hello")));
    assert!(first.is_some(), "a full disk was never noticed");
    let seen = pair.agent.seen().len();
    for _ in 0..20 {
        assert!(!is_answered(&pair.say("use 100")));
    }
    assert_eq!(pair.agent.seen().len(), seen);
    pair.planner.stop();
    // The call that found the disk full may have reached the agent.
    assert!(used(&pair.mesh) <= 100, "{}", used(&pair.mesh));
}

#[test]
#[ignore = "slow"]
fn check_warns_if_the_budget_of_the_mesh_is_missing() {
    let mesh = Mesh::folders(Setup::default());
    let check = || mesh.cli(&["check", mesh.dir().to_str().unwrap()]).stdout;
    assert!(!check().contains("has no budget"));
    fs::remove_file(mesh.dir().join("budgets/mesh.yaml")).unwrap();
    assert!(check().contains("the account `mesh` has no budget"));
}
