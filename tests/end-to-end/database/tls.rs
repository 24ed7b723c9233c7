//! Mutual TLS between replicas, and their refusal of plain HTTP from other machines.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;

use kgents_tests::process::free_address;
use kgents_tests::{Agent, Answer, Client, Connection, Mesh, Postgres, Setup, until};

use super::faults::network;
use super::readiness::write_certificate;
use super::standbys::interactions;
use super::{call, replica};
use crate::governance::assert_has;

/// The first byte of a TLS connection.
const HANDSHAKE: u8 = 22;

/// Relays connections to the leader, and keeps what each client has sent.
#[derive(Clone, Default)]
struct Link {
    sent: Arc<Mutex<Vec<Vec<u8>>>>,
    /// How many more connections end after their first bytes, as if the leader had no TLS.
    failures: Arc<AtomicUsize>,
}

impl Link {
    fn start(listen: &str, leader: String) -> Self {
        let link = Self::default();
        let listener = TcpListener::bind(listen).unwrap();
        let shared = link.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let link = shared.clone();
                let leader = leader.clone();
                thread::spawn(move || link.relay(client, &leader));
            }
        });
        link
    }

    fn relay(&self, mut client: TcpStream, leader: &str) -> io::Result<()> {
        let mut upstream = TcpStream::connect(leader)?;
        let mut responses = upstream.try_clone()?;
        let mut back = client.try_clone()?;
        thread::spawn(move || {
            let _ = io::copy(&mut responses, &mut back);
            back.shutdown(Shutdown::Both)
        });
        let index = {
            let mut sent = self.sent.lock().unwrap();
            sent.push(Vec::new());
            sent.len() - 1
        };
        let must_fail = self.failures.load(SeqCst) > 0;
        let mut buffer = [0; 4096];
        while let count @ 1.. = client.read(&mut buffer)? {
            self.sent.lock().unwrap()[index].extend(&buffer[..count]);
            if must_fail {
                let failures = self.failures.load(SeqCst);
                self.failures.store(failures.saturating_sub(1), SeqCst);
                break;
            }
            upstream.write_all(&buffer[..count])?;
        }
        upstream.shutdown(Shutdown::Both)
    }

    #[track_caller]
    fn assert_encrypted(&self) {
        let sent = self.sent.lock().unwrap();
        let first_bytes: Vec<_> = sent.iter().filter_map(|bytes| bytes.first()).collect();
        assert!(!first_bytes.is_empty());
        assert!(first_bytes.iter().all(|byte| **byte == HANDSHAKE));
    }
}

fn port_of(address: &str) -> &str {
    address.rsplit_once(':').unwrap().1
}

#[test]
#[cfg(target_os = "linux")]
fn replicas_use_only_tls_also_after_failed_handshakes_and_a_new_ca() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let setup = || Setup {
        yaml: "sidecars: { svid_ttl: 4s, max_age: 2s }\n".to_owned(),
        ..replica(&server, &server.url(), 1_000)
    };
    let mut advertised = setup();
    advertised
        .args
        .extend(["--advertise", "127.0.0.2"].map(str::to_owned));
    let mut leader = Mesh::folders(advertised);
    leader.up();
    let address = leader.nucleus_url().trim_start_matches("http://");
    let link = Link::start(&format!("127.0.0.2:{}", port_of(address)), address.into());
    let agent = Agent::start();
    leader.json(&["agents", "add", &agent.card_url()]);
    let standby = Mesh::with(setup());
    let client = Client::new(standby.url(), Some(&leader.token(&[])));

    until("the standby to serve a call", || {
        call(&client, "hello").unwrap();
        (standby.has_suite() || interactions(&standby) > 0).then_some(())
    });
    link.failures.store(3, SeqCst);
    assert_has(client.get("/v1/agents").text(), "parrot");
    // The caller has used no TLS, whatever the replicas use.
    let card = client.get("/agents/parrot/.well-known/agent-card.json");
    assert_has(card.text(), &format!("{}/agents/parrot", standby.url()));

    let bundle = || leader.cli(&["identity", "bundle"]).ended(0).stdout;
    let first = bundle();
    leader.cli(&["identity", "rotate"]).ended(0);
    until("the first CA to retire", || {
        let is_retired = !bundle().contains(first.trim());
        call(&client, "hello").unwrap();
        assert_eq!(client.get("/v1/agents").status, 200);
        is_retired.then_some(())
    });
    link.assert_encrypted();
    let trail = serde_json::json!(leader.trail()).to_string();
    assert!(!trail.contains("CERTIFICATE_"), "{trail}");
}

/// Addresses of the test's own network namespace. A connection to one also comes from it.
const REPLICA_IP: &str = "10.25.0.1";
const CALLER_IP: &str = "10.25.0.2";

#[track_caller]
fn assert_needs_tls(answer: &Answer) {
    assert_eq!(answer.status, 403, "{}", answer.text());
    assert_has(answer.text(), "refuses plain HTTP from other machines");
}

#[test]
#[ignore = "slow"]
fn with_a_certificate_each_replica_refuses_plain_http_from_other_machines() {
    if !network::isolate("database::tls::with_a_certificate") {
        return;
    }
    for ip in [REPLICA_IP, CALLER_IP] {
        network::shell(&format!("ip address add {ip}/32 dev lo"));
    }
    let Some(server) = Postgres::start() else {
        return;
    };
    let start = |ip: &str, yaml: &str| {
        let mut setup = replica(&server, &server.url(), 1_000);
        setup.yaml = yaml.to_owned();
        setup.listen = Some(format!("{ip}:{}", port_of(&free_address())));
        setup
            .args
            .extend(["--advertise", REPLICA_IP].map(str::to_owned));
        let mut mesh = Mesh::folders(setup);
        write_certificate(&mesh);
        mesh.up();
        mesh
    };
    let tls = "tls: { certificate: tls.crt, key: tls.key }\n";
    let [leader, standby, lenient] = [tls, tls, "{}\n"].map(|yaml| start("0.0.0.0", yaml));
    let token = leader.token(&[]);
    let address = |replica: &Mesh, ip: &str| format!("{ip}:{}", port_of(replica.url()));
    let from = |replica: &Mesh, ip: &str| {
        Client::new(&format!("http://{}", address(replica, ip)), Some(&token))
    };

    // The leader also decides for a standby that has no certificate yet.
    for replica in [&leader, &standby, &lenient] {
        assert_eq!(from(replica, "127.0.0.1").get("/v1/agents").status, 200);
        for ip in [CALLER_IP, REPLICA_IP] {
            assert_needs_tls(&from(replica, ip).get("/v1/agents"));
        }
        let remote = from(replica, CALLER_IP);
        assert_eq!(remote.get("/healthz").status, 200);
        assert_eq!(remote.get("/readyz").status, 200);
        let trust = remote.post("/v1/sidecar/trust", &"nonce".into());
        assert_eq!(trust.status, 200);
    }
    for replica in [&leader, &standby] {
        let mut connection = Connection::open(&address(replica, CALLER_IP)).unwrap();
        let head = "POST /agents/echo HTTP/1.1\r\nhost: mesh\r\ncontent-length: 100\r\n\r\n";
        connection.write_raw(head.as_bytes()).unwrap();
        assert_eq!(connection.stream().unwrap().status, 403);
    }
    // Commands cannot reach this listener through loopback.
    start(REPLICA_IP, tls).json(&["agents", "list"]);

    // A replica of the previous release forwards its local callers in plain HTTP.
    let old = format!("'{REPLICA_IP}:1'");
    server.sql(&format!(
        "insert into kgents_replicas values ({old}, 'old', '0.1.0', now() + interval '1 hour')"
    ));
    let until_status = |replica: &Mesh, status| {
        until("a replica to read the list of replicas", || {
            (from(replica, REPLICA_IP).get("/v1/agents").status == status).then_some(())
        });
    };
    for replica in [&leader, &standby] {
        until_status(replica, 200);
        assert_needs_tls(&from(replica, CALLER_IP).get("/v1/agents"));
    }
    server.sql(&format!(
        "delete from kgents_replicas where address = {old}"
    ));
    until_status(&leader, 403);
}
