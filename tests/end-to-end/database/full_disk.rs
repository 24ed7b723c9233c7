//! A replica's data folder has a disk reserve, although its state is in the database.

use kgents_tests::mesh::leads;
use kgents_tests::{Agent, Mesh, Postgres, Setup, until};

use super::{call, replica, start};
use crate::disk::SmallDisk;

#[test]
#[ignore = "slow"]
fn a_replica_starts_and_takes_over_on_a_full_disk() {
    let Some(disk) = SmallDisk::mount() else {
        println!("skipped: full-disk: `mount` is missing, or may not mount a tmpfs");
        return;
    };
    let Some(server) = Postgres::start() else {
        return;
    };
    let agent = Agent::start();
    let setup = || replica(&server, &server.url(), 1000);
    let [mut leader] = start(&agent, setup);
    let mut standby = Mesh::with(Setup {
        data: Some(disk.path().join("data")),
        ..setup()
    });
    standby.stop();
    disk.fill();
    standby.up();
    call(&standby.client(), "hello").unwrap();

    // A standby must not leave its reserve to other programs while it waits.
    disk.fill();
    leader.stop();
    until("the takeover", || {
        assert!(standby.is_running(), "{}", standby.log());
        leads(&standby).then_some(())
    });
    call(&standby.client(), "hello").unwrap();
    standby.verified();
}
