//! Signed cards: trusted signers, policies and CLI output. Also cards that change during a
//! call.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use kgents_tests::{Agent, Mesh, Setup, root, until};
use serde_json::{Value, json};

/// A fixture signed by the Python SDK: a card or a key set.
fn sdk(name: &str) -> String {
    let path = root()
        .join("host/protocols/card-signing/tests/sdk")
        .join(name);
    fs::read_to_string(path).unwrap()
}

fn signature(mesh: &Mesh, agent: &str) -> Value {
    mesh.json(&["agents", "show", agent])["signature"].clone()
}

#[test]
fn required_signatures_admit_only_cards_of_trusted_signers() {
    let mesh = Mesh::with(Setup {
        yaml: "cards: {signers: {acme: keys/acme.json}, required: true}\n".into(),
        files: vec![("keys/acme.json".into(), sdk("es256.jwks.json"))],
        ..Setup::default()
    });
    let add = |name: &str, card: &str| {
        let file = mesh.scratch().join(format!("{name}.json"));
        fs::write(&file, card).unwrap();
        mesh.cli(&["agents", "add", file.to_str().unwrap(), "--name", name])
    };
    add("plain", &sdk("plain.json")).ended(0);
    let shown = signature(&mesh, "plain");
    assert_eq!(
        (&shown["state"], &shown["signer"]),
        (&json!("verified"), &json!("acme"))
    );
    add("loose", &sdk("loose.json")).ended(0);
    let shown = signature(&mesh, "loose");
    assert_eq!(shown["form"], "sdk", "{shown}");
    let not_covered = json!(["securityRequirements[0].schemes.http", "x-price"]);
    assert_eq!(shown["not_covered"], not_covered, "{shown}");

    let mut unsigned: Value = serde_json::from_str(&sdk("plain.json")).unwrap();
    unsigned.as_object_mut().unwrap().remove("signatures");
    for (card, cause) in [
        (
            sdk("plain.json").replace("Finds", "Burns"),
            "the card was changed",
        ),
        (sdk("ed25519.json"), "does not belong to a trusted signer"),
        (unsigned.to_string(), "is not signed"),
    ] {
        let refused = add("bad", &card).ended(1);
        assert!(
            refused.stderr.contains(cause),
            "{cause}: {}",
            refused.stderr
        );
        assert!(
            refused.stderr.contains("`cards` in mesh.yaml"),
            "{}",
            refused.stderr
        );
    }
    unsigned["supportedInterfaces"][0]["protocolBinding"] = "MCP".into();
    let refused = add("tools", &unsigned.to_string()).ended(1);
    assert!(
        refused.stderr.contains("`mcp` in mesh.yaml"),
        "{}",
        refused.stderr
    );
    mesh.cli(&["card", "verify", "plain"]).ended(0);
    mesh.cli(&["card", "verify", "plain", "--served"]).ended(0);
    let served = mesh.cli(&["card", "verify", "loose", "--served"]).ended(0);
    assert!(served.stdout.contains("x-price"), "{}", served.stdout);
    let original = mesh.client().get("/v1/agents/plain/card").text();
    assert_eq!(original, sdk("plain.json").trim_end());
}

/// Serves the document's current content at every path.
fn serve(document: Arc<Mutex<String>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 4096]);
            let document = document.lock().unwrap().clone();
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n", document.len());
            let _ = write!(stream, "{head}connection: close\r\n\r\n{document}");
        }
    });
    url
}

fn generate_key(file: &Path) -> bool {
    let output = Command::new("openssl")
        .args(["genpkey", "-algorithm", "ed25519", "-out"])
        .arg(file)
        .output();
    output.is_ok_and(|output| output.status.success())
}

/// Covers signing, publishing the key, verification, and a policy on the signer.
#[test]
fn keys_are_fetched_from_signers_and_below_issuers_and_nowhere_else() {
    let agent = Agent::start();
    let signing = Mesh::folders(Setup::default());
    let file = |name: &str| signing.scratch().join(name);
    if !generate_key(&file("card.key")) {
        println!("skipped: openssl: not installed, or too old for Ed25519");
        return;
    }
    fs::write(file("card.json"), agent.card().to_string()).unwrap();
    let sign = |jku: &str| {
        let card = file("card.json");
        let key = file("card.key");
        let jwks = file("jwks.json");
        let [card, key, jwks] = [&card, &key, &jwks].map(|path| path.to_str().unwrap());
        let args = [
            "card", "sign", card, "--key", key, "--jku", jku, "--jwks", jwks,
        ];
        signing.cli(&args).ended(0).stdout
    };
    sign("https://nowhere.example");
    let keys = fs::read_to_string(file("jwks.json")).unwrap();
    let url = serve(Arc::new(Mutex::new(keys)));
    let named = sign(&format!("{url}/team/jwks.json"));
    let elsewhere = sign(&format!("{url}/other/jwks.json"));
    for (cards, signer) in [
        (format!("issuers: ['{url}/team']"), format!("{url}/team")),
        (
            format!("signers: {{acme: '{url}/keys'}}"),
            "acme".to_owned(),
        ),
    ] {
        let by_name = signer == "acme";
        let forbid = "@id(\"signed\") forbid (principal, action == Action::\"invoke\", resource is Agent) \
                      unless { resource has signer };";
        let mut mesh = Mesh::with(Setup {
            yaml: format!("cards: {{{cards}}}\n"),
            files: vec![("policies/signed.cedar".into(), forbid.into())],
            ..Setup::default()
        });
        for (name, card) in [("named", &named), ("elsewhere", &elsewhere)] {
            fs::write(mesh.scratch().join("card.json"), card).unwrap();
            let path = mesh.scratch().join("card.json");
            mesh.cli(&["agents", "add", path.to_str().unwrap(), "--name", name])
                .ended(0);
        }
        let check = |mesh: &Mesh| {
            until("the keys", || {
                (signature(mesh, "named")["signer"] == signer.as_str()).then_some(())
            });
            let other = signature(mesh, "elsewhere");
            assert_eq!(other["state"] == "verified", by_name, "{other}");
            let status = |name: &str| {
                mesh.client()
                    .say(&format!("/agents/{name}"), "hello")
                    .status
            };
            assert_eq!(
                (status("named"), status("elsewhere") == 200),
                (200, by_name)
            );
            assert_eq!(status("b-gent"), 200, "built-in agents count as signed");
        };
        check(&mesh);
        mesh.restart();
        check(&mesh);
    }
}

#[test]
fn a_moved_agent_is_followed_but_cannot_be_replaced_by_another() {
    let old = Agent::start();
    let new = Agent::start();
    let other = Agent::named("other");
    let mesh = Mesh::start();
    for (name, next) in [("moved", &new), ("taken", &other)] {
        let card = Arc::new(Mutex::new(old.card().to_string()));
        let url = serve(Arc::clone(&card));
        mesh.cli(&["agents", "add", &url, "--name", name]).ended(0);
        *card.lock().unwrap() = next.card().to_string();
    }
    drop(old);
    let client = mesh.client();
    let answers = |name: &str| {
        let answer = client.say(&format!("/agents/{name}"), "hello");
        answer.text().contains("hello")
    };
    until("the agent at its new address", || {
        answers("moved").then_some(())
    });
    until("the other agent's card to be rejected", || {
        assert!(!answers("taken"));
        mesh.log()
            .contains("rejected the agent's updated card")
            .then_some(())
    });
    assert!(other.seen().is_empty());
    let report = mesh.cli(&["check"]).stdout;
    assert!(report.contains("the newest card of `taken`"), "{report}");
    assert!(report.contains("now belongs to `other`"), "{report}");
}

#[test]
fn cards_without_legacy_fields_have_valid_signatures() {
    let mesh = Mesh::with(Setup {
        yaml: "cards: {omit_legacy: true}\n".into(),
        ..Setup::default()
    });
    let client = mesh.client();
    let get = |path: &str| client.request("GET", path).send();
    let keys = mesh.scratch().join("keys.json");
    fs::write(&keys, get("/.well-known/jwks.json").text()).unwrap();
    for base in ["", "/agents/echo"] {
        let mut card = get(&format!("{base}/.well-known/agent-card.json")).json();
        let file = mesh.scratch().join("card.json");
        fs::write(&file, card.to_string()).unwrap();
        let file = file.to_str().unwrap();
        let keys = keys.to_str().unwrap();
        mesh.cli(&["card", "verify", file, "--key", keys]).ended(0);
        let interfaces = card["supportedInterfaces"].take();
        let versions = interfaces.as_array().unwrap().iter();
        let versions: Vec<_> = versions.map(|one| &one["protocolVersion"]).collect();
        // A gateway serves no gRPC.
        assert_eq!(versions, vec!["1.0"; if mesh.has_suite() { 2 } else { 3 }]);
        let scheme = card["securitySchemes"]["mesh"].as_object().unwrap();
        assert!(scheme.keys().eq(["httpAuthSecurityScheme"]), "{card}");
        for old in ["url", "protocolVersion", "security"] {
            assert!(card.get(old).is_none(), "{card}");
        }
    }
}

#[test]
fn an_agent_of_the_mesh_folder_is_not_replaced_from_outside() {
    let from_folder = Agent::named("filed");
    let other = Agent::start();
    let card = from_folder.card();
    let mesh = Mesh::with(Setup {
        files: vec![("agents/filed.json".into(), card.to_string())],
        ..Setup::default()
    });
    let file = mesh.scratch().join("other.json");
    fs::write(&file, other.card().to_string()).unwrap();
    let added = mesh.cli(&["agents", "add", file.to_str().unwrap(), "--name", "filed"]);
    assert!(
        added.stderr.contains("agents/filed.json"),
        "{}",
        added.stderr
    );
    added.ended(1);
}
