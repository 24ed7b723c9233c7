//! The database is away, or comes back without its last writes.

use std::cell::Cell;
use std::{fs, thread};

use kgents_tests::postgres::PASSWORD;
use kgents_tests::{Agent, Mesh, Postgres, until};

use super::{PARROT, arrivals, call, leads, occurrences, replica, start};

fn until_readiness(replicas: &[Mesh], status: u16) {
    for replica in replicas {
        until(&format!("/readyz to be {status} on both ports"), || {
            let probes = [
                replica.page("/readyz"),
                replica.anonymous_client().get("/readyz"),
            ];
            probes
                .iter()
                .all(|probe| probe.status == status)
                .then_some(())
        });
    }
}

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn while_the_database_is_away_calls_wait_and_are_then_refused_before_the_agent() {
        let Some(mut server) = Postgres::start() else {
            return;
        };
        let agent = Agent::start();
        let [leader, standby] = start(&agent, || replica(&server, &server.url(), 1_000));
        let clients = [leader.client(), standby.client()];

        server.stop();
        thread::scope(|scope| {
            let waiting = scope.spawn(|| call(&clients[0], "delayed"));
            until("the leader to notice", || {
                let log = leader.log();
                log.contains("the database is unavailable").then_some(())
            });
            // Longer than a lease, so that the outage could cause an election.
            thread::sleep(std::time::Duration::from_secs(6));
            assert!(!waiting.is_finished());
            assert_eq!(arrivals(&agent, "delayed"), 0);
            server.up();
            waiting.join().unwrap().unwrap();
        });

        server.kill();
        for client in &clients {
            let answer = client.say(PARROT, "refused");
            assert_eq!(answer.status, 503, "{}", answer.text());
        }
        server.up();
        for client in &clients {
            until("a call to succeed", || call(client, "hello").ok());
        }
        assert_eq!(arrivals(&agent, "delayed"), 1);
        assert_eq!(arrivals(&agent, "refused"), 0);
        assert!(leads(&leader) && !leads(&standby));
        assert_eq!(server.sql("select epoch from kgents_mesh"), "1");
        leader.verified();
    }

    #[test]
    #[ignore = "replicas"]
    fn a_failover_that_loses_writes_stops_the_leader_and_leaves_a_gap() {
        let Some(mut primary) = Postgres::start() else {
            return;
        };
        let mut lagging = primary.standby();
        let agent = Agent::start();
        let url = Postgres::url_of(&[primary.address(), lagging.address()]);
        let [mut leader, standby] = start(&agent, || replica(&primary, &url, 1_000));
        let client = standby.client();
        let kept = call(&client, "hello").unwrap();
        lagging.catch_up(&primary);
        lagging.stop();
        let lost = call(&client, "hello").unwrap();

        primary.kill();
        lagging.up();
        lagging.promote();
        until("the leader to stop", || {
            // An idle leader may notice the loss only at its next write.
            let _ = call(&client, "hello");
            (!leader.is_running()).then_some(())
        });
        assert_eq!(leader.ended().code(), Some(5));
        until("a call to succeed", || call(&client, "hello").ok());
        let gap = until("the gap", || {
            let mut trail = standby.trail().into_iter();
            trail.find(|event| event["spec"]["action"]["type"] == "GAP")
        });
        assert_eq!(gap["spec"]["decision"]["reason"], "DATABASE_LOST_WRITES");
        let trail = standby.trail();
        assert_eq!(occurrences(&trail, &kept), 1);
        assert_eq!(occurrences(&trail, &lost), 0);
        standby.verified();
    }

    #[test]
    #[ignore = "replicas"]
    fn a_replica_that_cannot_log_in_says_why_and_is_unready_until_its_password_file_changes() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        let agent = Agent::start();
        fs::write(&file, format!("*:*:*:*:{PASSWORD}")).unwrap();
        let url = format!(
            "postgres://kgents@{}/postgres?passfile={}",
            server.address(),
            file.path().display()
        );
        let replicas: [_; 2] = start(&agent, || replica(&server, &url, 1_000));
        let client = replicas[1].client();

        server.sql("alter role kgents password 'rotated'");
        server
            .sql("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'kgents'");
        until_readiness(&replicas, 503);
        for log in replicas.iter().map(Mesh::log) {
            assert!(
                log.contains("password authentication failed") && !log.contains(PASSWORD),
                "{log}"
            );
        }
        fs::write(&file, "\u{feff}*:*:*:*:rotated\r\n").unwrap();
        until_readiness(&replicas, 200);
        call(&client, "hello").unwrap();
    }

    #[test]
    #[ignore = "replicas"]
    fn while_commits_stall_no_connections_pile_up_and_calls_are_refused() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let agent = Agent::start();
        // Both replicas write, so each may have the same statement waiting once.
        let names = Cell::new(0);
        let replicas: [_; 2] = start(&agent, || {
            let name = names.replace(names.get() + 1);
            let url = format!("{}?application_name=replica-{name}", server.url());
            replica(&server, &url, 1_000)
        });
        let client = replicas[0].client();

        server.set("synchronous_standby_names", "absent");
        assert_eq!(client.say(PARROT, "refused").status, 503);
        until_readiness(&replicas, 503);
        let repeated = "select query from pg_stat_activity where wait_event = 'SyncRep' or wait_event_type = 'Lock' \
                    group by application_name, query having count(*) > 1";
        assert_eq!(server.sql(repeated), "");
        assert!(
            replicas[0]
                .log()
                .contains("waits for the synchronous standby")
        );

        server.set("synchronous_standby_names", "");
        until_readiness(&replicas, 200);
        call(&client, "hello").unwrap();
        assert_eq!(arrivals(&agent, "refused"), 0);
        assert_eq!(server.sql("select epoch from kgents_mesh"), "1");
        replicas[0].verified();
    }
}
