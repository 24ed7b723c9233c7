//! Revocation, enforced without the cooperation of the revoked sidecar.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use kgents_tests::http::message;
use kgents_tests::{Client, Sidecar, until};
use serde_json::json;

use super::identity::{Tls, connect, hello, post_bytes};
use super::pod::Pod;
use super::{Pair, is_answered};

const PARROT: &str = "spiffe://mesh.local/agents/parrot";
const NUCLEUS: &str = "spiffe://mesh.local/nucleus";

/// Opens a connection and sends a call that the agent never finishes.
fn open(pod: &Pod, (id, address): (&str, &str), (method, text): (&str, &str)) -> Tls {
    let mut tls = connect(pod.credentials.client(id).unwrap(), address);
    tls.sock
        .set_read_timeout(Some(Duration::from_secs(30)))
        .unwrap();
    let params = message(text);
    let (path, body) = if id == NUCLEUS {
        let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        ("/agents/parrot", body)
    } else {
        ("/v1/sidecar/call", pod.peer_call("parrot", method, &params))
    };
    let body = body.to_string();
    let head = "host: localhost\r\ncontent-type: application/json\r\na2a-version: 1.0";
    let length = body.len();
    write!(
        tls,
        "POST {path} HTTP/1.1\r\n{head}\r\ncontent-length: {length}\r\n\r\n{body}"
    )
    .unwrap();
    tls
}

#[test]
fn a_revoked_caller_loses_its_open_calls_and_stays_refused_after_a_restart() {
    let mut pair = Pair::start("");
    let thief = Pod::start(&pair.mesh, "thief.team");
    let address = pair.mesh.nucleus_url()["http://".len()..].to_owned();
    let servers = [(PARROT, pair.parrot.inbound()), (NUCLEUS, &*address)];
    let calls = [("SendStreamingMessage", "linger"), ("SendMessage", "hang")];
    let open = servers.map(|server| calls.map(|call| open(&thief, server, call)));
    until("the four calls", || {
        let seen = pair.agent.seen();
        let is_open = |text: &String| text.contains("linger") || text.contains("hang");
        (seen.iter().map(|one| one.text()).filter(is_open).count() == 4).then_some(())
    });

    pair.mesh.json(&["identity", "revoke", "thief.team"]);
    for [stream, call] in open {
        for (mut tls, has_events) in [(stream, true), (call, false)] {
            let mut response = Vec::new();
            let ended = tls.read_to_end(&mut response).map_err(|error| error.kind());
            assert_ne!(ended, Err(std::io::ErrorKind::WouldBlock));
            let response = String::from_utf8_lossy(&response);
            assert!(
                !has_events || response.contains("was revoked"),
                "{response}"
            );
        }
    }
    until("the sidecar to be listed as revoked", || {
        let listed = pair.mesh.cli(&["sidecars", "list"]).stdout;
        listed.contains("revoked").then_some(())
    });

    pair.mesh.restart();
    pair.parrot.kill();
    pair.parrot.up();
    for (id, address) in [(PARROT, pair.parrot.inbound()), (NUCLEUS, &*address)] {
        let config = thief.credentials.client(id).unwrap();
        let body = hello().to_string();
        let response = post_bytes(config, address, "/agents/parrot", body.as_bytes());
        assert!(response.starts_with("HTTP/1.1 401"), "{response}");
    }
    assert_eq!(thief.post("embed", &json!("x")).0, 401);
    pair.until_answered();
}

#[test]
fn streams_from_a_revoked_sidecar_end_and_it_stops_until_it_joins_again() {
    let mut pair = Pair::start("");
    let linger = |client: Client| {
        let request =
            client.rpc_request("/agents/parrot", "SendStreamingMessage", &message("linger"));
        let mut stream = request.open();
        assert!(stream.event().unwrap().get("result").is_some());
        stream
    };
    let streams = [pair.planner.client(), pair.mesh.client()].map(linger);
    let secret = |sidecar: &Sidecar| std::fs::read(sidecar.data().join("sidecar.json")).unwrap();
    let revoked_secret = secret(&pair.parrot);

    // Suspend the sidecar, so that it cannot close the streams itself.
    pair.parrot.freeze(true);
    pair.mesh.json(&["identity", "revoke", "parrot"]);
    for mut stream in streams {
        let last = stream.event().unwrap().to_string();
        assert!(last.contains("was revoked"), "{last}");
    }
    pair.parrot.freeze(false);
    assert!(!pair.parrot.exited().success());
    let log = pair.parrot.log();
    assert!(
        log.contains("was revoked; pass a new token with --join"),
        "{log}"
    );
    assert!(!is_answered(&pair.say("hello")));

    let token = pair
        .mesh
        .cli(&["identity", "join", "parrot"])
        .ended(0)
        .stdout;
    pair.parrot.set_argument("--join", token.trim());
    pair.parrot.up();
    pair.until_answered();
    assert_ne!(secret(&pair.parrot), revoked_secret);
}
