//! The hashes of masked values outlive the process and a restore, and are erased with their caller.

use kgents_records::store::{MaskHolder, Store};
use kgents_tests::Client;
use serde_json::json;

use super::cookbook::shipped;
use super::masking::masked;
use super::{World, until_running};

const PASSWORD: &str = concat!("q7Lm", "2xR9", "tb4Z");
const ADA: &str = "ada@example.com";

fn name(world: &World, client: &Client, password: &str) -> String {
    masked(world, client, &format!("PASSWORD={password}")).replace("PASSWORD=", "")
}

fn start_again(world: &mut World) {
    world.mesh.up();
    until_running(&world.mesh, "mask-secrets");
}

/// The callers that the stopped mesh has rows of.
fn holders(world: &World) -> String {
    let store = Store::open(&world.mesh.data().join("state.redb")).unwrap();
    let rows = store.masked_values().unwrap();
    let callers = rows
        .iter()
        .map(|(key, _)| MaskHolder::of_key(key).unwrap().0.caller);
    callers.collect()
}

#[test]
#[ignore = "slow"]
fn a_password_stays_masked_after_a_kill_and_after_the_restore_of_an_earlier_backup() {
    let mut world = World::start(&[shipped("mask-secrets")]);
    world.mesh.json(&["backup", "mesh.tar"]);
    let placeholder = name(&world, &world.mesh.client_of(ADA), PASSWORD);
    for restores in [false, true] {
        world.mesh.kill();
        if restores {
            world.mesh.json(&["restore", "mesh.tar", "--yes"]);
        }
        start_again(&mut world);
        assert_eq!(
            masked(&world, &world.mesh.client_of(ADA), PASSWORD),
            placeholder
        );
        assert_eq!(
            masked(&world, &world.mesh.client_of("bob"), PASSWORD),
            PASSWORD
        );
    }
    let file = std::fs::read(world.mesh.data().join("state.redb")).unwrap();
    assert!(!String::from_utf8_lossy(&file).contains(PASSWORD));
}

#[test]
#[ignore = "slow"]
fn an_erasure_and_a_removal_delete_the_hashes_and_no_restore_brings_them_back() {
    let mut world = World::start(&[shipped("mask-secrets")]);
    for user in [ADA, "bob", "support"] {
        name(&world, &world.mesh.client_of(user), PASSWORD);
    }
    let customer = world
        .mesh
        .client_of("support")
        .with("x-kgents-subject", "customer-7");
    masked(&world, &customer, "kim@acme.test");
    world.mesh.json(&["backup", "mesh.tar"]);
    for subject in [ADA, "customer-7"] {
        let erased = world
            .mesh
            .json(&["compliance", "erase", "--subject", subject]);
        assert_eq!(erased["clusters"][0]["masked_values"], json!(1), "{erased}");
    }
    world.mesh.json(&["access", "remove-user", "bob"]);
    for restores in [true, false] {
        world.mesh.kill();
        let left = holders(&world);
        assert_eq!(left.matches("spiffe://").count(), 1, "{left}");
        assert!(left.ends_with("/support"), "{left}");
        if restores {
            world.mesh.json(&["restore", "mesh.tar", "--yes"]);
            start_again(&mut world);
        }
    }
}
