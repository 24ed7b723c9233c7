//! One configuration for all replicas, whatever their mesh folders hold.

use std::fs;

use kgents_tests::{Mesh, Postgres, Setup, until};

use super::standbys::interactions;
use super::{POLICY, leads};
use crate::governance::{assert_has, setup};

const BAN: &str = "policies/ban.cedar";
const BAD_CARD: &str = "apiVersion: a2a.kgents.io/v1\nkind: AgentCard\nspec: {descripton: typo}\n";
const SMALL_BODIES: &str = "limits: { body: 2048 }\n";

/// The folders of a replica that lets everyone call.
fn folders(server: &Postgres, flags: &[&str]) -> Mesh {
    let mut args = server.arguments(&server.url());
    args.extend(flags.iter().map(|flag| (*flag).to_owned()));
    Mesh::folders(Setup {
        args,
        ..setup("", &[("policies/all.cedar", POLICY)])
    })
}

fn started(server: &Postgres, flags: &[&str], files: &[(&str, &str)]) -> Mesh {
    let mut replica = folders(server, flags);
    files
        .iter()
        .for_each(|(path, text)| replica.write(path, text));
    replica.up();
    replica
}

fn forbid(user: &str) -> String {
    format!("@id(\"no-{user}\") forbid (principal == User::\"{user}\", action, resource);\n")
}

#[track_caller]
fn allows(replica: &Mesh, user: &str) -> bool {
    let answer = replica.client_of(user).say("/agents/echo", "hello");
    assert!(
        [200, 403, 404].contains(&answer.status),
        "{}",
        answer.text()
    );
    answer.status == 200
}

/// Adds a `forbid` in a file of its own. Once that is in force, earlier edits have been merged too.
fn ban(leader: &Mesh, user: &str) {
    leader.write(&format!("policies/{user}.cedar"), &forbid(user));
    until("the forbid", || (!allows(leader, user)).then_some(()));
}

fn takes_large_bodies(replica: &Mesh, agent: &str) -> bool {
    let path = format!("/agents/{agent}");
    let answer = replica.client().say(&path, &"a".repeat(4096));
    assert!([200, 413].contains(&answer.status), "{}", answer.text());
    answer.status == 200
}

fn hand_over(from: &mut Mesh, to: &Mesh) {
    from.stop();
    until("the standby to lead", || leads(to).then_some(()));
}

fn alert(replica: &Mesh) -> Option<String> {
    let status = replica.client().get("/v1/status").json();
    let mut alerts = status["alerts"]
        .as_array()
        .unwrap()
        .iter()
        .map(ToString::to_string);
    alerts.find(|alert| alert.contains("ConfigurationDiffers"))
}

#[track_caller]
fn until_named(replica: &Mesh, problem: &str) {
    let address = replica.nucleus_url().trim_start_matches("http://");
    let expected = format!("{address} {problem}");
    until(&expected, || {
        alert(replica).filter(|alert| alert.contains(&expected))
    });
}

#[test]
#[ignore = "slow"]
fn a_stale_folder_is_named_and_neither_its_election_nor_its_edits_lift_a_forbid() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let kim = forbid("kim");
    let files = [(BAN, "// nobody"), ("policies/kim.cedar", &kim)];
    let [mut first, second] = [(); 2].map(|()| started(&server, &[], &files));
    first.write(BAN, &forbid("eve"));
    ban(&first, "sam");
    fs::remove_file(second.dir().join("policies/kim.cedar")).unwrap();
    until_named(
        &second,
        "differs from the stored configuration in policies/ban.cedar",
    );
    assert_has(first.cli(&["status"]).stdout, BAN);

    hand_over(&mut first, &second);
    let allowed = || ["ada", "eve", "sam", "kim"].map(|user| allows(&second, user));
    assert_eq!(allowed(), [true, false, false, false]);
    second.write(BAN, "// an edit of the stale version");
    ban(&second, "bob");
    assert_eq!(allowed(), [true, false, false, false]);

    for path in [BAN, "policies/sam.cedar", "policies/kim.cedar"] {
        let stored = second.data().join(".configuration").join(path);
        second.write(path, &fs::read_to_string(stored).unwrap());
    }
    ban(&second, "joe");
    fs::remove_file(second.dir().join(BAN)).unwrap();
    until("the forbid to be lifted", || {
        allows(&second, "eve").then_some(())
    });
    until("the alert to end", || {
        alert(&second).is_none().then_some(())
    });
}

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn invalid_files_in_a_shared_folder_stop_no_failover_no_restart_and_no_valid_edit() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let mut first = started(&server, &[], &[]);
        let mut second = folders(&server, &[]);
        fs::remove_dir_all(second.dir()).unwrap();
        std::os::unix::fs::symlink(first.dir(), second.dir()).unwrap();
        second.up();
        first.write("agents/new.yaml", BAD_CARD);
        first.write("budgets/new.yaml", "{{{");
        first.write("reflexes/new.yaml", "spec: { trigger: { health: {} } }");
        first.write("mesh.yaml", "{{{");
        ban(&first, "eve");
        until_named(&second, "is invalid: mesh.yaml");

        first.kill();
        first.write(BAN, &forbid("sam"));
        until("the standby to lead", || leads(&second).then_some(()));
        until("the edit", || (!allows(&second, "sam")).then_some(()));
        first.write(BAN, "forbid (");
        first.up();
        hand_over(&mut second, &first);
        let allowed = |replica: &Mesh| ["ada", "eve", "sam"].map(|user| allows(replica, user));
        assert_eq!(allowed(&first), [true, false, false]);

        // The schema admits this file, but no leader can start with it.
        first.write("mesh.yaml", "aliases: { fast: [absent] }\n");
        second.up();
        fs::remove_file(second.dir()).unwrap();
        hand_over(&mut first, &second);
        assert_eq!(allowed(&second), [true, false, false]);
    }

    #[test]
    #[ignore = "replicas"]
    fn a_replica_that_starts_alone_applies_a_changed_folder_but_not_a_stale_one() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let invalid = folders(&server, &[]);
        invalid.write("agents/new.yaml", BAD_CARD);
        let refused = invalid.refuses_to_start();
        assert_has(
            format!("{}{}", refused.stdout, refused.stderr),
            "CONFIG_INVALID",
        );

        // A mesh that has only ever had one replica at a time takes any new folder.
        started(&server, &[], &[(BAN, &forbid("kim"))]).stop();
        let [mut first, mut second] = [(); 2].map(|()| started(&server, &[], &[]));
        assert!(allows(&first, "kim"));
        ban(&first, "bob");
        second.stop();
        first.stop();
        first.write(BAN, &forbid("eve"));
        first.write("mesh.yaml", SMALL_BODIES);
        for stale_or_changed in [&mut first, &mut second, &mut folders(&server, &[])] {
            stale_or_changed.up();
            assert!(!allows(stale_or_changed, "eve"));
            assert!(!takes_large_bodies(stale_or_changed, "echo"));
            stale_or_changed.stop();
        }
        let new = started(&server, &[], &[(BAN, &forbid("sam"))]);
        assert_eq!(["eve", "sam"].map(|user| allows(&new, user)), [false, true]);
        until_named(&new, "differs");
    }

    #[test]
    #[ignore = "replicas"]
    fn a_forbid_stays_when_it_moves_into_a_stale_file_or_a_folder_is_reset() {
        const MOVED: &str = "policies/eve.cedar";
        let Some(server) = Postgres::start() else {
            return;
        };
        let eve = forbid("eve");
        let files = [(BAN, "// nobody"), (MOVED, &eve)];
        let [mut first, mut second] = [(); 2].map(|()| started(&server, &[], &files));
        first.write(BAN, &forbid("kim"));
        until("the forbid", || (!allows(&first, "kim")).then_some(()));
        hand_over(&mut first, &second);
        first.up();
        for replica in [&second, &first] {
            replica.write(BAN, &["kim", "eve", "sam"].map(forbid).concat());
            fs::remove_file(replica.dir().join(MOVED)).unwrap();
            ban(replica, "bob");
            assert!(!allows(&second, "eve"));
        }
        until("the edit", || (!allows(&second, "sam")).then_some(()));
        until("the alert to end", || {
            alert(&second).is_none().then_some(())
        });

        first.stop();
        second.stop();
        files
            .iter()
            .for_each(|(path, text)| first.write(path, text));
        fs::remove_file(first.dir().join("policies/bob.cedar")).unwrap();
        first.up();
        assert_eq!(
            ["kim", "sam", "bob"].map(|user| allows(&first, user)),
            [false; 3]
        );
    }

    #[test]
    #[ignore = "replicas"]
    fn every_replica_serves_the_leaders_settings_and_a_rolling_restart_changes_them() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let agent = kgents_tests::Agent::start();
        let mut first = started(&server, &[], &[]);
        first.json(&["agents", "add", &agent.card_url()]);
        let mut differing = started(&server, &[], &[("mesh.yaml", SMALL_BODIES)]);
        until("the standby to serve a call", || {
            assert!(takes_large_bodies(&differing, "parrot"));
            (interactions(&differing) > 0).then_some(())
        });
        hand_over(&mut first, &differing);
        assert!(takes_large_bodies(&differing, "parrot"));

        first.write("mesh.yaml", SMALL_BODIES);
        first.up();
        assert!(takes_large_bodies(&first, "parrot"));
        let unchanged = started(&server, &[], &[]);
        unchanged.signal("STOP");
        hand_over(&mut differing, &first);
        unchanged.signal("CONT");
        assert!(!takes_large_bodies(&first, "parrot"));
        assert!(!takes_large_bodies(&unchanged, "parrot"));
        hand_over(&mut first, &unchanged);
        assert!(!takes_large_bodies(&unchanged, "parrot"));
    }

    /// The pods of a Deployment behave as with `--adopt-folder`.
    #[test]
    #[ignore = "replicas"]
    fn replacements_roll_a_folder_out_and_back_and_an_older_replica_does_not_undo_that() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let pod = |files: &[(&str, &str)]| started(&server, &["--adopt-folder"], files);
        let is_lenient = |pod: &Mesh| [allows(pod, "eve"), takes_large_bodies(pod, "echo")];
        let mut first = pod(&[]);
        let mut old = pod(&[]);
        let mut new = pod(&[(BAN, &forbid("eve")), ("mesh.yaml", SMALL_BODIES)]);
        old.signal("STOP");
        hand_over(&mut first, &new);
        old.signal("CONT");
        assert_eq!(is_lenient(&new), [false; 2]);
        hand_over(&mut new, &old);
        assert_eq!(is_lenient(&old), [false; 2]);
        let rolled_back = pod(&[]);
        hand_over(&mut old, &rolled_back);
        assert_eq!(is_lenient(&rolled_back), [true; 2]);
    }

    #[test]
    #[ignore = "replicas"]
    fn a_change_made_on_each_stopped_replica_in_turn_applies_when_the_last_leader_is_back() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let [mut first, second] = [(); 2].map(|()| started(&server, &[], &[]));
        second.write(BAN, &forbid("eve"));
        hand_over(&mut first, &second);
        assert!(allows(&second, "eve"));
        first.write(BAN, &forbid("eve"));
        first.up();
        until("the forbid", || (!allows(&second, "eve")).then_some(()));
    }

    #[test]
    #[ignore = "replicas"]
    fn without_a_stored_configuration_the_next_leader_stores_the_valid_parts_of_its_folder() {
        let Some(server) = Postgres::start() else {
            return;
        };
        // Like a leader of an earlier release, this one stores no configuration.
        let (_database, lease) = super::super::lead(&server, &server.url());
        let mut first = started(&server, &[], &[]);
        first.write("agents/new.yaml", BAD_CARD);
        first.write(BAN, &forbid("eve"));
        lease.release().unwrap();
        until("the standby to lead", || leads(&first).then_some(()));
        let second = started(&server, &[], &[]);
        hand_over(&mut first, &second);
        assert_eq!(
            ["ada", "eve"].map(|user| allows(&second, user)),
            [true, false]
        );
    }

    #[test]
    #[ignore = "replicas"]
    fn every_env_file_gets_the_key_that_a_new_leader_makes() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let flags = ["--gateway-only", "--env-file", ".env"];
        let [mut first, standbys @ ..] = [(); 3].map(|()| started(&server, &flags, &[]));
        let token = |replica: &Mesh| {
            let text = fs::read_to_string(replica.scratch().join(".env")).ok()?;
            let line = text.lines().find(|line| line.contains("TOKEN="));
            line.map(str::to_owned)
        };
        let [revoked, _] = standbys.each_ref().map(|it| until("a key", || token(it)));
        let id = first.json(&["keys", "list"])["keys"][0]["id"].take();
        first.json(&["keys", "revoke", id.as_str().unwrap()]);
        first.stop();
        let [second, third] = standbys
            .each_ref()
            .map(|it| until("a new key", || token(it).filter(|new| *new != revoked)));
        assert_eq!(second, third);
    }
}
