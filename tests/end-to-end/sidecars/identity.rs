//! SVIDs, their rotation, and the rejection of invalid identities.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kgents_svid::{Authorities, Credentials, KeyRequest, Subject, files};
use kgents_tests::http::message;
use kgents_tests::{Client, Mesh, Sidecar, root, until};
use rustls::ClientConfig;
use serde_json::json;

use super::{Pair, event_of, is_answered, setup};

const PARROT: &str = "spiffe://mesh.local/agents/parrot";
const PLANNER: &str = "spiffe://mesh.local/agents/planner";
const HOUR: Duration = Duration::from_secs(3600);

pub fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis() as u64
}

pub fn authorities(mesh: &Mesh) -> Authorities {
    let state = kgents_storage_backend::State::of(&mesh.data()).unwrap();
    Authorities::load(state.documents().folder("identity"))
        .unwrap()
        .unwrap()
}

pub fn bundle(authorities: &Authorities) -> Vec<Vec<u8>> {
    authorities
        .bundle(HOUR, now_ms())
        .into_iter()
        .map(|one| one.certificate)
        .collect()
}

/// An SVID for `id` that `signer` issued at `at_ms`, with the bundle of `mesh`.
pub fn svid(mesh: &Mesh, signer: &Authorities, id: &str, at_ms: u64) -> Credentials {
    let KeyRequest { key, request } = KeyRequest::generate().unwrap();
    let svid = signer
        .issue(
            &request,
            Subject {
                id,
                hosts: &[],
                ttl: HOUR,
            },
            at_ms,
        )
        .unwrap();
    Credentials::new(vec![svid], key, bundle(&authorities(mesh))).unwrap()
}

/// The response to one request over TLS; empty if the connection was refused.
fn post(config: ClientConfig, address: &str, path: &str, body: &serde_json::Value) -> String {
    post_bytes(config, address, path, body.to_string().as_bytes())
}

pub fn post_bytes(config: ClientConfig, address: &str, path: &str, body: &[u8]) -> String {
    String::from_utf8_lossy(&post_raw(config, address, path, body)).into_owned()
}

pub type Tls = rustls::StreamOwned<rustls::ClientConnection, TcpStream>;

pub fn connect(config: ClientConfig, address: &str) -> Tls {
    let session =
        rustls::ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let stream = Tls::new(session, TcpStream::connect(address).unwrap());
    stream.sock.set_nodelay(true).unwrap();
    stream
}

pub fn post_raw(config: ClientConfig, address: &str, path: &str, body: &[u8]) -> Vec<u8> {
    let mut stream = connect(config, address);
    let head = "host: localhost\r\nconnection: close\r\ncontent-type: application/json\r\na2a-version: 1.0";
    let _ = write!(
        stream,
        "POST {path} HTTP/1.1\r\n{head}\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let _ = stream.write_all(body);
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    response
}

pub fn hello() -> serde_json::Value {
    json!({ "jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": message("hello") })
}

/// A request that spends nothing, so a sidecar's port serves it to any client with an SVID.
fn list_tasks() -> serde_json::Value {
    json!({ "jsonrpc": "2.0", "id": 1, "method": "ListTasks", "params": {} })
}

#[test]
#[ignore = "slow"]
fn no_request_fails_while_svids_rotate_every_few_seconds_and_the_ca_is_replaced() {
    let pair = Pair::start("sidecars: { svid_ttl: 10s }");
    let user = pair.mesh.client();
    let bundle = || pair.mesh.cli(&["identity", "bundle"]).ended(0).stdout;
    let first = bundle();
    std::thread::scope(|threads| {
        // The callers stop when this is dropped, also by a panic.
        let running = Arc::new(());
        for client in [
            pair.planner.client(),
            pair.planner.client(),
            pair.planner.client(),
            user,
        ] {
            let running = Arc::downgrade(&running);
            threads.spawn(move || {
                while running.strong_count() > 0 {
                    event_of(&client.say("/agents/parrot", "hello"));
                    std::thread::sleep(Duration::from_millis(5));
                }
            });
        }
        pair.mesh.json(&["identity", "rotate", "--after", "10s"]);
        until("the old CA to leave the bundle", || {
            std::thread::sleep(Duration::from_millis(200));
            (!bundle().contains(first.trim())).then_some(())
        });
    });
    event_of(&pair.say("hello"));
    assert_eq!(bundle().matches("BEGIN").count(), 1);
}

#[test]
#[ignore = "slow"]
fn wrong_certificates_and_plaintext_are_refused_and_audited() {
    let pair = Pair::start("");
    let mesh = &pair.mesh;
    let mesh_ca = authorities(&pair.mesh);
    let inbound = pair.parrot.inbound();
    let call = |credentials: &Credentials, path| {
        post(credentials.client(PARROT).unwrap(), inbound, path, &hello())
    };
    let planner = svid(mesh, &mesh_ca, PLANNER, now_ms());
    let listed = post(planner.client(PARROT).unwrap(), inbound, "/", &list_tasks());
    assert!(listed.contains("\"result\""), "{listed}");
    let calls = || {
        pair.agent
            .seen()
            .iter()
            .filter(|seen| seen.line.starts_with("POST"))
            .count()
    };
    let before = calls();

    let foreign_ca = Authorities::generate("mesh.local", now_ms()).unwrap();
    for (credentials, reason) in [
        (
            svid(mesh, &mesh_ca, PLANNER, now_ms() - 2 * 3_600_000),
            "CERTIFICATE_EXPIRED",
        ),
        (
            svid(mesh, &foreign_ca, PLANNER, now_ms()),
            "CERTIFICATE_UNTRUSTED",
        ),
        (
            svid(
                mesh,
                &mesh_ca,
                "spiffe://other.example/agents/planner",
                now_ms(),
            ),
            "WRONG_IDENTITY",
        ),
    ] {
        assert_eq!(call(&credentials, "/"), "", "{reason}");
        assert_eq!(
            pair.event_with("/spec/decision/reason", reason)["spec"]["decision"]["outcome"],
            "DENIED"
        );
    }
    assert_eq!(
        post(
            Credentials::anonymous_client(&bundle(&mesh_ca), PARROT).unwrap(),
            inbound,
            "/",
            &hello()
        ),
        ""
    );
    pair.event_with("/spec/decision/reason", "NO_CERTIFICATE");
    let plaintext = Client::new(&format!("http://{inbound}"), None).say("/", "hello");
    assert!(plaintext.status == 400 && plaintext.text().contains("mutual TLS"));
    pair.event_with("/spec/decision/reason", "PLAINTEXT");

    // A valid certificate cannot pose as the nucleus, call another agent or bypass a policy.
    assert!(call(&planner, "/v1/sidecar/deliver").starts_with("HTTP/1.1 403"));
    pair.event_with("/spec/action/operation", "a request of the nucleus");
    assert!(call(&planner, "/agents/echo").contains("takes calls only for"));
    assert_eq!(calls(), before);
    mesh.write(
        "policies/no.cedar",
        r#"forbid (principal == Agent::"planner", action == Action::"invoke", resource);"#,
    );
    until("the callee to refuse", || {
        call(&planner, "/").contains("may not invoke").then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_server_with_another_agents_certificate_gets_no_request() {
    let pair = Pair::start("");
    let token = pair
        .mesh
        .cli(&["identity", "join", "victim"])
        .ended(0)
        .stdout;
    let arguments = [
        "--join",
        token.trim(),
        "--upstream",
        &pair.agent.card_url(),
        "--advertise",
        pair.parrot.inbound(),
    ];
    let mut victim = Sidecar::new(&pair.mesh, &arguments);
    victim.up();
    let refused = until("a refusal", || {
        Some(pair.planner.client().say("/agents/victim", "secret"))
            .filter(|answer| answer.text().contains("WRONG_IDENTITY"))
    });
    let recorded = pair.mesh.event(refused.header("kgents-event").unwrap());
    assert_eq!(recorded["spec"]["decision"]["outcome"], "DENIED");
    assert!(
        pair.agent
            .seen()
            .iter()
            .all(|seen| !seen.text().contains("secret"))
    );
}

#[test]
#[ignore = "slow"]
fn a_join_token_works_once_for_its_agent_and_mesh_until_it_is_revoked() {
    let mesh = Mesh::with(setup(""));
    let other = Mesh::with(setup(""));
    let token = |mesh: &Mesh, extra_args: &[&str]| {
        mesh.cli(&[&["identity", "join", "planner"], extra_args].concat())
            .ended(0)
            .stdout
            .trim()
            .to_owned()
    };
    let refused = |arguments: &[&str], cause: &str| {
        let mut sidecar = Sidecar::new(&mesh, arguments);
        assert!(
            !sidecar.try_up() && sidecar.log().contains(cause),
            "{cause}: {}",
            sidecar.log()
        );
    };
    let once = token(&mesh, &[]);
    let mut first = Sidecar::new(&mesh, &["--join", &once]);
    first.up();
    refused(&["--join", &once], "already used");
    refused(&["--join", &token(&mesh, &["--ttl", "1ms"])], "expired");
    refused(
        &["--join", &token(&other, &[])],
        "is not the mesh of this token",
    );
    refused(
        &["--join", &token(&mesh, &[]), "--agent", "parrot"],
        "not `parrot`",
    );
    refused(&["--join", &once[..once.len() - 4]], "not a join token");
    refused(&[], "pass --join");
    first.kill();
    first.up();
    first.stop();
    mesh.json(&["identity", "revoke", "planner"]);
    assert!(
        !first.try_up() && first.log().contains("revoked"),
        "{}",
        first.log()
    );
}

#[test]
#[ignore = "slow"]
fn the_listener_reloads_its_certificate_and_trusts_further_cas() {
    let mut mesh = Mesh::folders(setup(
        "tls: { certificate: tls.crt, key: tls.key }\nsidecars: { trust: [ca.pem] }",
    ));
    let install = |mesh: &Mesh| {
        let signer = Authorities::generate("mesh.local", now_ms()).unwrap();
        let KeyRequest { key, request } = KeyRequest::generate().unwrap();
        let subject = Subject {
            id: "spiffe://mesh.local/web",
            hosts: &[],
            ttl: HOUR,
        };
        mesh.write(
            "tls.key",
            &files::to_pem(&[key]).replace("CERTIFICATE", "PRIVATE KEY"),
        );
        mesh.write(
            "tls.crt",
            &files::to_pem(&[signer.issue(&request, subject, now_ms()).unwrap()])
                .replace('\n', "\r\n"),
        );
        mesh.write("ca.pem", &files::to_pem(&bundle(&signer)));
        signer
    };
    let first = install(&mesh);
    mesh.up();
    let pair = Pair::in_mesh(mesh);
    let presents = |signer: &Authorities| {
        let config =
            Credentials::anonymous_client(&bundle(signer), "spiffe://mesh.local/web").unwrap();
        post(
            config,
            &pair.mesh.nucleus_url()["http://".len()..],
            "/",
            &hello(),
        )
        .starts_with("HTTP/1.1 401")
    };
    assert!(presents(&first));
    let second = install(&pair.mesh);
    until("the new certificate", || {
        (presents(&second) && !presents(&first)).then_some(())
    });
    let foreign = svid(&pair.mesh, &second, PLANNER, now_ms());
    until("the new CA", || {
        post(
            foreign.client(PARROT).unwrap(),
            pair.parrot.inbound(),
            "/",
            &list_tasks(),
        )
        .contains("\"result\"")
        .then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_sidecar_serves_the_workload_api_and_takes_its_svid_from_one() {
    let pair = Pair::start("sidecars: { svid_ttl: 10s }");
    let socket = pair.mesh.scratch().join("api.sock").display().to_string();
    let token = pair
        .mesh
        .cli(&["identity", "join", "caller"])
        .ended(0)
        .stdout;
    let mut server = Sidecar::new(
        &pair.mesh,
        &["--join", token.trim(), "--workload-api", &socket],
    );
    server.up();
    let url = format!("unix://{socket}");
    let shown = pair.mesh.json(&["identity", "show"]);
    let mut client = Sidecar::new(
        &pair.mesh,
        &[
            "--spiffe-socket",
            &url,
            "--mesh-key",
            shown["mesh_key"].as_str().unwrap(),
        ],
    );
    client.up();
    // Wait until the first SVID has expired.
    std::thread::sleep(Duration::from_secs(11));
    until("an answer", || {
        is_answered(&client.client().say("/agents/parrot", "hello")).then_some(())
    });
    assert_eq!(
        pair.agent
            .seen()
            .iter()
            .rfind(|seen| seen.line.starts_with("POST"))
            .unwrap()
            .header("kgents-caller"),
        "spiffe://mesh.local/agents/caller"
    );

    let go = |arguments: &[&str]| {
        Command::new("go")
            .args(arguments)
            .current_dir(root().join("tests/go-spiffe"))
            .output()
    };
    if !go(&["mod", "download"]).is_ok_and(|ran| ran.status.success()) {
        return println!("skipped: go-spiffe: Go is missing, too old, or cannot fetch its modules");
    }
    let vetted = go(&["vet"]).unwrap();
    assert!(vetted.status.success(), "{vetted:?}");
    let ran = go(&[
        "run",
        ".",
        &url,
        pair.parrot.inbound(),
        PARROT,
        &list_tasks().to_string(),
    ])
    .unwrap();
    let stdout = String::from_utf8_lossy(&ran.stdout);
    assert!(
        stdout.contains("spiffe://mesh.local/agents/caller") && stdout.contains("\"result\""),
        "{ran:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_pod_id_is_an_agent_only_with_the_setting_and_until_it_is_revoked() {
    for is_accepted in [false, true] {
        let pair = Pair::start(&format!("sidecars: {{ accept_pod_ids: {is_accepted} }}"));
        let signer = authorities(&pair.mesh);
        let issued_ms = now_ms();
        let nucleus = pair.mesh.nucleus_url().trim_start_matches("http://");
        let answers = |id: &str| {
            let caller = svid(&pair.mesh, &signer, &format!("spiffe://{id}"), issued_ms);
            [
                (PARROT, pair.parrot.inbound(), "/"),
                ("spiffe://mesh.local/nucleus", nucleus, "/agents/parrot"),
            ]
            .map(|(server, address, path)| {
                post(caller.client(server).unwrap(), address, path, &list_tasks())
                    .contains("\"result\"")
            })
        };
        let pod = "mesh.local/ns/shop/sa/writer";
        // Behind a gateway, the nucleus takes no direct calls.
        let at_nucleus = is_accepted && !pair.mesh.has_suite();
        assert_eq!(answers(pod), [is_accepted, at_nucleus]);
        for id in [
            "other.example/ns/shop/sa/writer",
            "mesh.local/ns/a.shop/sa/writer",
            "mesh.local/ns/shop/sa/writer/a",
        ] {
            assert_eq!(answers(id), [false; 2], "{id}");
        }
        pair.mesh
            .cli(&["identity", "revoke", "writer.shop"])
            .ended(0);
        until("the revocation", || {
            (answers(pod) == [false; 2]).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_server_or_signer_with_a_pod_id_is_its_agent_only_with_the_setting() {
    let mesh = Mesh::with(setup(""));
    let issue = |id| svid(&mesh, &authorities(&mesh), id, now_ms());
    let pod = issue("spiffe://mesh.local/ns/shop/sa/writer");
    let agent = "spiffe://mesh.local/agents/writer.shop";
    for is_accepted in [false, true] {
        let own = issue(PLANNER).with_pod_ids(is_accepted);
        let signature = pod.sign(b"test").unwrap();
        let signer = own.verify(&pod.chain, (b"test", &signature), now_ms());
        assert_eq!(signer.unwrap().id == agent, is_accepted);

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut server = rustls::ServerConnection::new(pod.server()).unwrap();
        std::thread::spawn(move || server.complete_io(&mut listener.accept()?.0));
        let mut client = connect(own.client(agent).unwrap(), &address);
        assert_eq!(
            client.conn.complete_io(&mut client.sock).is_ok(),
            is_accepted
        );
    }
}
