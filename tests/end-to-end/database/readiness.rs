//! A standby is ready, and a candidate, only while it could lead.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kgents_tests::postgres::PASSWORD;
use kgents_tests::process::free_address;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, Mesh, Postgres, Setup, until};
use serde_json::json;

use super::{call, leads, replica};
use crate::governance::assert_has;

const TLS: &str = "tls: { certificate: tls.crt, key: tls.key }\n";
const ELECTED: &str = "elected as the leader";
const TOLERATED: &str = "this replica stays ready";

/// Whether a load balancer would send calls to the replica.
pub fn is_ready(replica: &Mesh) -> bool {
    let probe = replica.anonymous_client().request("GET", "/readyz");
    probe.try_send().is_ok_and(|answer| answer.status == 200)
}

pub fn write_certificate(replica: &Mesh) {
    let pem = |label: &str, der: &[u8]| {
        format!(
            "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
            BASE64_STANDARD.encode(der)
        )
    };
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    replica.write("tls.crt", &pem("CERTIFICATE", made.cert.der()));
    replica.write(
        "tls.key",
        &pem("PRIVATE KEY", &made.signing_key.serialize_der()),
    );
}

/// Starts a replica that has a certificate, and a secret in `key`.
fn started(server: &Postgres, url: &str, yaml: &str) -> Mesh {
    let mut replica = Mesh::folders(Setup {
        yaml: yaml.to_owned(),
        ..replica(server, url, 1_000)
    });
    write_certificate(&replica);
    replica.write("key", "secret");
    replica.up();
    replica
}

fn provider(url: &str) -> String {
    format!("providers: {{ p: {{ url: '{url}', models: [m], key_file: key }} }}\n")
}

/// Waits until the replica is unready, and returns the reason on its admin listener.
#[track_caller]
fn until_unready(replica: &Mesh) -> String {
    until("the replica to be unready", || {
        (!is_ready(replica)).then_some(())
    });
    let answer = Client::new(replica.admin_url(), None).get("/readyz");
    assert_eq!(answer.status, 503);
    answer.text()
}

#[track_caller]
fn until_ready(replica: &Mesh) {
    until("the replica to be ready", || {
        is_ready(replica).then_some(())
    });
}

#[track_caller]
fn until_logged(replica: &Mesh, text: &str) {
    until(text, || replica.log().contains(text).then_some(()));
}

#[track_caller]
fn until_leading(replica: &Mesh) {
    until("the replica to lead", || leads(replica).then_some(()));
}

#[test]
fn a_standby_that_lacks_a_file_says_why_and_is_ready_once_it_has_it() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let leader = started(&server, &server.url(), TLS);
    let standby = Mesh::with(Setup {
        yaml: TLS.to_owned(),
        ..replica(&server, &server.url(), 1_000)
    });
    assert!(!is_ready(&standby));
    assert_has(until_unready(&standby), "`tls.certificate`");
    assert!(!standby.page("/readyz").text().contains("tls.crt"));
    until("the status to name the fault", || {
        let status = leader.cli(&["status"]).stdout;
        (status.contains("NoStandby") && status.contains("is not ready to lead")).then_some(())
    });

    write_certificate(&standby);
    until_ready(&standby);
    assert!(is_ready(&leader));
}

#[test]
fn a_standby_whose_settings_name_an_unusable_decider_is_not_ready() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let leader = started(&server, &server.url(), "");
    let standby = started(&server, &server.url(), "deciders: { health: own.wasm }\n");
    let missing = until_unready(&standby);
    assert_has(&missing, "`deciders.health`");

    standby.write("own.wasm", "no component");
    let invalid = until("the file to be tried", || {
        Some(until_unready(&standby)).filter(|reason| *reason != missing)
    });
    assert_has(&invalid, "`deciders.health`");
    assert!(is_ready(&leader));
}

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn a_standby_that_loses_a_secret_lets_the_others_lead_and_leads_only_as_the_last_one() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let agent = Agent::start();
        let [mut first, faulty, mut sound] = [(); 3].map(|()| {
            started(
                &server,
                &server.url(),
                &provider(&format!("http://{}", agent.address())),
            )
        });
        first.json(&["agents", "add", &agent.card_url()]);
        fs::remove_file(faulty.dir().join("key")).unwrap();
        assert_has(until_unready(&faulty), "`providers.p.key_file`");

        first.stop();
        until_leading(&sound);
        assert!(!faulty.log().contains(ELECTED));
        sound.kill();
        call(&faulty.client(), "hello").unwrap();
        assert!(leads(&faulty));
    }

    #[test]
    #[ignore = "replicas"]
    fn a_fault_that_all_replicas_share_leaves_them_ready_and_stops_only_a_new_one() {
        let Some(server) = Postgres::start() else {
            return;
        };
        // The provider is down from the start.
        let yaml = format!("{TLS}{}", provider(&format!("http://{}", free_address())));
        let mut replicas = [(); 3].map(|()| started(&server, &server.url(), &yaml));
        let agent = Agent::start();
        replicas[0].json(&["agents", "add", &agent.card_url()]);
        for replica in &replicas {
            fs::remove_file(replica.dir().join("tls.key")).unwrap();
            fs::remove_file(replica.dir().join("key")).unwrap();
        }
        for standby in &replicas[1..] {
            until("the standby to tolerate both faults", || {
                let log = standby.log();
                let mut lines = log.lines().filter(|line| line.contains(TOLERATED));
                lines
                    .any(|line| line.contains("tls.key") && line.contains("key_file"))
                    .then_some(())
            });
        }
        assert!(replicas.iter().all(is_ready));

        let [leader, standby, restarted] = &mut replicas;
        restarted.restart();
        assert_has(until_unready(restarted), "`tls.key`");
        leader.kill();
        call(&standby.client(), "hello").unwrap();
        assert!(leads(standby) && is_ready(standby));
        assert!(!restarted.log().contains(ELECTED));
    }

    #[test]
    #[ignore = "replicas"]
    fn a_standby_with_an_old_password_does_not_win_unless_all_have_it() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let files = [(); 3].map(|()| tempfile::NamedTempFile::new().unwrap());
        let [mut leader, late, mut current] = files.each_ref().map(|file| {
            fs::write(file, format!("*:*:*:*:{PASSWORD}")).unwrap();
            let address = server.address();
            let file = file.path().display();
            started(
                &server,
                &format!("postgres://kgents@{address}/postgres?passfile={file}"),
                "",
            )
        });
        let agent = Agent::start();
        leader.json(&["agents", "add", &agent.card_url()]);
        let client = late.client();

        server.sql("alter role kgents password 'rotated'");
        for standby in [&late, &current] {
            until_logged(standby, TOLERATED);
            assert!(is_ready(standby));
        }
        for file in [&files[2], &files[0]] {
            fs::write(file, "*:*:*:*:rotated").unwrap();
        }
        assert_has(until_unready(&late), "password authentication failed");
        until_ready(&current);
        leader.kill();
        until_leading(&current);
        assert!(!late.log().contains(ELECTED));

        // The last replica leads on the connections that it has.
        current.stop();
        call(&client, "hello").unwrap();
        assert!(leads(&late));
    }

    #[test]
    #[ignore = "replicas"]
    fn a_replica_that_fails_after_winning_resigns_and_loses_no_call() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let [mut first, mut failing, sound] = [(); 3].map(|()| started(&server, &server.url(), ""));
        let agent = Agent::start();
        first.json(&["agents", "add", &agent.card_url()]);
        // Only a leader deletes this cache, and it cannot delete a folder.
        let obstacle = failing.data().join("vectors.redb");
        fs::create_dir(&obstacle).unwrap();
        let client = failing.client();

        sound.signal("STOP");
        first.kill();
        std::thread::scope(|scope| {
            let held = scope.spawn(|| call(&client, "hello"));
            until_logged(&failing, "cannot lead; resigning");
            sound.signal("CONT");
            held.join().unwrap().unwrap();
        });
        assert!(!failing.ended().success());
        assert!(leads(&sound));

        fs::remove_dir(obstacle).unwrap();
        failing.up();
        first.up();
        let mut sound = sound;
        sound.stop();
        until_leading(&first);
    }

    #[test]
    #[ignore = "replicas"]
    fn a_standby_that_lacks_a_file_of_the_new_leaders_settings_is_no_candidate() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let pod = |yaml: &str| {
            let mut setup = replica(&server, &server.url(), 1_000);
            setup.args.push("--adopt-folder".to_owned());
            yaml.clone_into(&mut setup.yaml);
            Mesh::folders(setup)
        };
        let mut first = pod("");
        let mut old = pod("");
        let mut new = pod("sidecars: { trust: [tls.crt] }\n");
        write_certificate(&new);
        for replica in [&mut first, &mut old, &mut new] {
            replica.up();
        }
        old.signal("STOP");
        first.stop();
        until_leading(&new);
        old.signal("CONT");
        assert_has(until_unready(&old), "`sidecars.trust`");
    }

    #[test]
    #[ignore = "replicas"]
    fn a_new_leader_has_embedded_the_cards_as_a_standby() {
        let Some(server) = Postgres::start() else {
            return;
        };
        // Each replica sends its own key, and only the standby's requests are kept.
        let texts = Arc::new(Mutex::new(Vec::<String>::new()));
        let seen = Arc::clone(&texts);
        let encoder = Scripted::start(move |request, reply| {
            let input: Vec<String> =
                serde_json::from_value(request.json()["input"].take()).unwrap_or_default();
            let data =
                (0..input.len()).map(|index| json!({"index": index, "embedding": vec![0.5; 384]}));
            let response = json!({ "data": data.collect::<Vec<_>>() });
            if request.header("authorization") == "Bearer standby" {
                seen.lock().unwrap().extend(input);
            }
            reply.json(&response)
        });
        let yaml = format!(
            "encoder: {{ url: '{}', model: m, key_file: key, timeout: 20s }}\n",
            encoder.url
        );
        let [mut leader, standby] = ["leader", "standby"].map(|key| {
            let mut replica = Mesh::folders(Setup {
                yaml: yaml.clone(),
                ..replica(&server, &server.url(), 1_000)
            });
            replica.write("key", key);
            fs::set_permissions(replica.dir().join("key"), PermissionsExt::from_mode(0o600))
                .unwrap();
            replica.up();
            replica
        });
        let times_embedded = |word: &str| {
            texts
                .lock()
                .unwrap()
                .iter()
                .filter(|text| text.contains(word))
                .count()
        };
        // The second card shows that the standby has finished the first.
        for word in ["tides", "glaciers"] {
            let skills = [json!({ "id": word, "description": format!("knows {word}") })];
            let card = json!({ "name": word, "url": encoder.url, "skills": skills });
            leader.write(&format!("agents/{word}.json"), &card.to_string());
            until("the standby to embed the card", || {
                (times_embedded(word) > 0).then_some(())
            });
        }
        let as_standby = times_embedded("tides");

        leader.kill();
        until_leading(&standby);
        let routed = standby
            .client()
            .post("/v1/route", &json!({ "text": "when is the flood" }))
            .json();
        assert!(routed["degraded"].is_null(), "{routed}");
        assert_eq!(times_embedded("tides"), as_standby);
        assert!(
            !standby
                .log()
                .contains("embedding agent cards in the background")
        );
    }

    #[test]
    #[ignore = "replicas"]
    fn a_valid_change_that_would_fail_calls_stops_the_rollout_until_it_is_undone() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let valid = "limits: { body: 4096 }\n";
        let [mut leader, mut standby] = [(); 2].map(|()| started(&server, &server.url(), valid));
        let agent = Agent::start();
        leader.json(&["agents", "add", &agent.card_url()]);
        let narrow = "upstreams: { allow: [10.1.0.0/16] }\n";
        for (yaml, reason) in [
            ("cluster: renamed\n", "`cluster` is `renamed`"),
            ("trust_domain: acme.example\n", "`trust_domain`"),
            (narrow, "would forbid the agent `parrot`"),
            ("", "the file is empty"),
            ("limits: {\n", "line"),
        ] {
            standby.write("mesh.yaml", yaml);
            standby.restart();
            assert_has(until_unready(&standby), reason);
        }
        standby.write("mesh.yaml", valid);
        until_ready(&standby);

        standby.stop();
        leader.write("mesh.yaml", narrow);
        leader.restart();
        call(&leader.client(), "hello").unwrap_err();
    }

    #[test]
    #[ignore = "replicas"]
    fn a_replica_with_faulty_new_settings_leads_with_the_stored_ones() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let [mut leader, mut standby] = [(); 2].map(|()| started(&server, &server.url(), ""));
        let dead = provider(&format!("http://{}", free_address()));
        for replica in [&leader, &standby] {
            replica.write("mesh.yaml", &format!("limits: {{ body: 2048 }}\n{dead}"));
        }
        standby.restart();
        assert_has(until_unready(&standby), "`providers.p.url`");
        leader.kill();
        until_leading(&standby);
        let answer = standby.client().say("/agents/echo", &"a".repeat(4096));
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    #[test]
    #[ignore = "replicas"]
    fn a_standby_that_advertises_a_wrong_address_is_not_ready() {
        let Some(server) = Postgres::start() else {
            return;
        };
        let _leader = started(&server, &server.url(), "");
        let mut setup = replica(&server, &server.url(), 1_000);
        setup.args.extend(["--advertise", "::1"].map(str::to_owned));
        assert_has(until_unready(&Mesh::with(setup)), "`--advertise`");
    }
}
