//! One agent's timeout, CAs and headers, and the way to it through a proxy.

use super::*;
use kgents_tests::process::has;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

/// A name that no DNS server has (RFC 2606), so that only a proxy can reach it.
const HOSTED: &str = "agent.example";

#[test]
fn an_agents_own_timeout_replaces_the_meshs() {
    let slow = Scripted::start(|request, reply| {
        thread::sleep(Duration::from_secs(if request.method == "POST" {
            2
        } else {
            0
        }));
        answer(Mode::Works, request, reply);
    });
    let mut agents = ["patient", "plain", "hasty"].map(|suffix| Flaky::start(WEATHER, suffix));
    for (agent, timeout) in agents.iter_mut().zip([Some("2m"), None, Some("100ms")]) {
        agent.card["spec"]["interfaces"][0]["url"] = json!(slow.url);
        if let Some(timeout) = timeout {
            agent.card["spec"]["timeout"] = json!(timeout);
        }
    }
    let setup = Setup {
        yaml: "upstreams: {allow: [loopback], timeout: 1s}\n".into(),
        ..Setup::default()
    };
    let mesh = Mesh::with(with_agents(setup, &agents));
    let [patient, plain, hasty] = agents
        .each_ref()
        .map(|it| mesh.client().say(&it.path(), "hi"));
    assert_eq!(answerer(&patient), Some("weather-patient"));
    assert_eq!(plain.refusal().reason, "TIMED_OUT");
    assert_eq!(hasty.refusal().reason, "TIMED_OUT");
}

#[test]
fn an_mcp_server_gets_the_listed_headers_and_its_429_has_the_delay() {
    let server = Scripted::start(|request, reply| {
        let result = match request.json()["method"].as_str() {
            Some("initialize") => {
                json!({"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": {"name": "s", "version": "1"}})
            }
            Some("tools/list") => {
                json!({"tools": [{"name": "work", "inputSchema": {"type": "object"}}]})
            }
            Some("tools/call") if request.body.contains("flood") => {
                return reply.head(429, &[("retry-after", "17")]);
            }
            Some("tools/call") => json!({"content": [], "isError": true}),
            Some("notifications/initialized") => return reply.head(202, &[]),
            _ => return reply.head(405, &[]),
        };
        reply.json(&request.result(&result));
    });
    let mesh = Mesh::with(Setup {
        yaml: format!(
            "mcp: {{tools: {{url: '{}', forwardHeaders: [X-Tenant]}}}}\n",
            server.url
        ),
        ..Setup::default()
    });
    let client = mesh.client().with("x-tenant", "shop").with("x-other", "1");
    let call = |text: &str| {
        let params = json!({"name": "work", "arguments": {"text": text}});
        client
            .mcp("/agents/tools/mcp", "tools/call", &params)
            .send()
            .text()
    };
    for _ in 0..5 {
        assert!(call("hello").contains("isError"));
    }
    assert_eq!(until_counted(&mesh, "tools", 5)["calls"]["failed"], 0);
    let received = server
        .received()
        .into_iter()
        .rfind(|it| it.body.contains("tools/call"))
        .unwrap();
    assert_eq!(
        (received.header("x-tenant"), received.header("x-other")),
        ("shop", "")
    );
    assert!(call("flood").contains("try again in 17 s"));
}

/// Writes `NAME.pem` and `NAME.key`: a certificate for 127.0.0.1 and [`HOSTED`] that signs itself.
fn certificate(dir: &Path, name: &str) -> Arc<rustls::ServerConfig> {
    let pem = dir.join(format!("{name}.pem"));
    let key = dir.join(format!("{name}.key"));
    let made = Command::new("openssl")
        .args(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=agent"
                .split(' '),
        )
        .args([
            "-addext",
            &format!("subjectAltName=IP:127.0.0.1,DNS:{HOSTED}"),
        ])
        .args(["-addext", "basicConstraints=critical,CA:FALSE"])
        .args([Path::new("-out"), &pem, Path::new("-keyout"), &key])
        .output();
    assert!(made.unwrap().status.success());
    let provider = kgents_svid::provider();
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![CertificateDer::from_pem_file(pem).unwrap()],
            PrivateKeyDer::from_pem_file(key).unwrap(),
        );
    Arc::new(config.unwrap())
}

/// Reads the head of a request, in lower case, and discards its body.
fn read_request(stream: &mut impl Read) -> Option<String> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let head = head.join("\n").to_lowercase();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    Some(head)
}

/// An agent with TLS. As a proxy, it is also every agent behind it. Returns its address, and the heads
/// of the requests that it got as a proxy.
fn serve(tls: Arc<rustls::ServerConfig>, is_proxy: bool) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let heads = Arc::<Mutex<Vec<_>>>::default();
    let said = json!({"messageId": "m", "role": "ROLE_AGENT", "parts": [{"text": "done"}]});
    let body = json!({"jsonrpc": "2.0", "id": 1, "result": {"message": said}}).to_string();
    let response = format!(
        "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let seen = Arc::clone(&heads);
    let respond = move |mut stream: std::net::TcpStream| {
        if is_proxy {
            let head = read_request(&mut stream)?;
            seen.lock().unwrap().push(head.clone());
            if !head.starts_with("connect") {
                return stream.write_all(response.as_bytes()).ok();
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").ok()?;
        }
        let connection = rustls::ServerConnection::new(Arc::clone(&tls)).unwrap();
        let mut stream = rustls::StreamOwned::new(connection, stream);
        read_request(&mut stream)?;
        stream.write_all(response.as_bytes()).ok()
    };
    thread::spawn(move || listener.incoming().flatten().map(respond).count());
    (address, heads)
}

fn agent_at(suffix: &str, url: &str, ca_file: Option<&Path>) -> Flaky {
    let mut agent = Flaky::start(WEATHER, suffix);
    agent.card["spec"]["interfaces"][0]["url"] = json!(url);
    if let Some(path) = ca_file {
        agent.card["spec"]["caFile"] = json!(path);
    }
    agent
}

#[test]
fn a_machine_without_ca_certificates_gets_one_warning_and_serves_plain_http() {
    let dir = tempfile::tempdir().unwrap();
    let no_certificates = dir.path().join("empty.pem");
    std::fs::write(&no_certificates, "").unwrap();
    let agent = Flaky::start(WEATHER, "plain");
    let mut mesh = Mesh::folders(with_agents(Setup::default(), [&agent]));
    mesh.set_env("SSL_CERT_FILE", no_certificates.to_str().unwrap());
    mesh.set_env("SSL_CERT_DIR", dir.path().to_str().unwrap());
    mesh.up();
    let answer = mesh.client().say(&agent.path(), "hi");
    assert_eq!(answerer(&answer), Some("weather-plain"));
    let log = mesh.log();
    assert_eq!(log.matches("install ca-certificates").count(), 1, "{log}");
}

#[test]
fn a_ca_file_is_trusted_for_its_agent_only() {
    if !has("openssl") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (address, _) = serve(certificate(dir.path(), "own"), false);
    certificate(dir.path(), "other");
    let url = format!("https://{address}/");
    let mut agents = ["own", "other", "missing"]
        .map(|name| agent_at(name, &url, Some(&dir.path().join(format!("{name}.pem")))));
    let plain = agent_at("plain", &url, None);
    let mesh = Mesh::with(with_agents(Setup::default(), agents.iter().chain([&plain])));
    let call = |agent: &Flaky| mesh.client().say(&agent.path(), "hi");
    assert_eq!(answerer(&call(&agents[0])), Some("weather-own"));
    assert_eq!(call(&agents[1]).refusal().reason, "UNREACHABLE");
    assert!(call(&plain).refusal().hint.contains("`caFile`"));
    assert!(call(&agents[2]).refusal().message.contains("`caFile`"));
    std::fs::copy(dir.path().join("own.pem"), dir.path().join("missing.pem")).unwrap();
    assert_eq!(answerer(&call(&agents[2])), Some("weather-missing"));

    agents[0].card["metadata"]["name"] = json!("by-api");
    let refused = mesh
        .client()
        .post("/v1/agents", &json!({"card": agents[0].card}));
    assert!(
        refused
            .refusal()
            .message
            .contains("`caFile` is not allowed")
    );
}

#[test]
fn hosted_agents_are_called_through_the_proxy_and_internal_ones_never() {
    if !has("openssl") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (address, heads) = serve(certificate(dir.path(), "ca"), true);
    let agents = [
        agent_at(
            "tls",
            &format!("https://{HOSTED}/"),
            Some(&dir.path().join("ca.pem")),
        ),
        agent_at("plain", &format!("http://{HOSTED}/a2a"), None),
        Flaky::start(WEATHER, "near"),
    ];
    let proxy = format!("http://ada:secret@{address}");
    let names = ["HTTPS_PROXY", "HTTP_PROXY"];
    let mut env: Vec<_> = names.map(|name| (name.to_owned(), proxy.clone())).into();
    env.push(("NO_PROXY".to_owned(), "unrelated.example".to_owned()));
    let mesh = Mesh::with(with_agents(
        Setup {
            env,
            ..Setup::default()
        },
        &agents,
    ));
    for agent in &agents {
        let answer = mesh.client().say(&agent.path(), "hi");
        assert_eq!(answerer(&answer), Some(&*agent.name), "{}", answer.text());
    }
    let heads = heads.lock().unwrap().clone();
    for first_line in [
        format!("connect {HOSTED}:443 "),
        format!("post http://{HOSTED}/a2a "),
    ] {
        let head = heads
            .iter()
            .find(|head| head.starts_with(&first_line))
            .unwrap();
        assert!(head.contains("proxy-authorization: basic"), "{head}");
    }
    assert!(heads.iter().all(|head| head.contains(HOSTED)), "{heads:?}");
    assert!(!mesh.log().contains("secret@"));
}
