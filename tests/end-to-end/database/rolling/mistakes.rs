//! Rollouts of a mesh.yaml with a mistake stop at the first replica, and fail no call.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use kgents_tests::process::free_address;
use kgents_tests::{Agent, Client, Mesh, Postgres, until};
use serde_json::json;

use super::balancer::Balancer;
use super::broken_settings::{self, FILES};
use crate::database::readiness::{is_ready, write_certificate};
use crate::database::{SetOnDrop, call, leads, replica};

/// Saves `settings` everywhere, and restarts the replicas, the leader last, each once the one before is ready. Returns
/// the log of the replica at which the rollout has stopped.
fn roll_out(replicas: &mut [Mesh; 3], balancer: &Balancer, settings: &str) -> Result<(), String> {
    // A rollout that has stopped goes on at the same replica.
    replicas.sort_by_cached_key(|replica| (leads(replica), is_ready(replica)));
    for replica in &*replicas {
        replica.write("mesh.yaml", settings);
    }
    for replica in replicas {
        if is_ready(replica) {
            replica.stop();
        } else if replica.is_running() {
            replica.kill();
        }
        let earlier = replica.log().len();
        if !replica.try_up() || !is_ready(replica) {
            return Err(replica.log().split_off(earlier));
        }
        balancer.admit(replica);
    }
    Ok(())
}

fn each_mistake_stops_the_rollout(flags: &[&str]) {
    let Some(server) = Postgres::start() else {
        return;
    };
    let agent = Agent::start();
    let balancer = Balancer::start();
    let mut replicas = [(); 3].map(|()| {
        let mut setup = replica(&server, &server.url(), 1_000);
        setup.args.extend(flags.iter().map(ToString::to_string));
        let mut replica = Mesh::folders(setup);
        FILES
            .iter()
            .for_each(|(path, text)| replica.write(path, text));
        write_certificate(&replica);
        replica.up();
        balancer.admit(&replica);
        replica
    });
    replicas[0].json(&["agents", "add", &agent.card_url()]);
    let schema = replicas[0].cli(&["schema", "mesh"]).ended(0).json();
    let open = format!("http://{}", agent.address());
    let mistakes = broken_settings::all(&schema, &open, &free_address());
    assert!(mistakes.len() > 60, "{}", mistakes.len());
    let client = Client::new(&balancer.url, Some(&replicas[0].token(&[])));
    let is_done = AtomicBool::new(false);

    thread::scope(|scope| {
        let calls = scope.spawn(|| {
            let mut results = Vec::new();
            while !is_done.load(SeqCst) {
                results.push(call(&client, "hello"));
                thread::sleep(Duration::from_millis(50));
            }
            results
        });
        let done = SetOnDrop(&is_done);
        let mut unnamed = Vec::new();
        for mistake in &mistakes {
            let path = &mistake.path;
            let settings = mistake.settings.to_string();
            let log = roll_out(&mut replicas, &balancer, &settings).expect_err(&settings);
            assert!(!log.contains("s3cret-value"), "{log}");
            let names_it = |line: &str| mistake.names().iter().all(|name| line.contains(name));
            if !log.lines().any(names_it) {
                unnamed.push(format!("{path} in {settings}:\n{log}"));
            }
        }
        assert!(unnamed.is_empty(), "{}", unnamed.join("\n"));

        let valid = json!({
            "tls": { "certificate": "tls.crt", "key": "tls.key" },
            "providers": { "p": { "url": open, "models": ["new-model"], "key_file": "secret" } },
            "limits": { "body": 2048 },
        });
        roll_out(&mut replicas, &balancer, &valid.to_string()).unwrap();
        until("the new settings to be in force", || {
            let refusal = call(&client, &"a".repeat(4096)).err()?;
            refusal.starts_with("413").then_some(())
        });
        drop(done);
        let results = calls.join().unwrap();
        let failures: Vec<_> = results
            .iter()
            .filter_map(|result| result.as_ref().err())
            .collect();
        assert!(
            results.len() > mistakes.len() && failures.is_empty(),
            "{failures:?}"
        );
    });
    replicas[0].verified();
}

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn a_broken_file_address_or_secret_stops_a_rolling_restart_and_is_named() {
        each_mistake_stops_the_rollout(&[]);
    }

    /// The pods of a Deployment behave as with `--adopt-folder`.
    #[test]
    #[ignore = "replicas"]
    fn a_broken_file_address_or_secret_stops_a_rollout_of_pods_and_is_named() {
        each_mistake_stops_the_rollout(&["--adopt-folder"]);
    }
}
