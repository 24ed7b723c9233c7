//! Compressed bodies, WebSockets, other APIs and long streams, in each deployment.

use std::thread;
use std::time::Duration;

use kgents_tests::process::free_address;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh, Postgres, Setup, Sidecar, until};
use serde_json::{Value, json};

use super::estimates::scripted;
use super::names::{issue, labelled};
use super::{CHAT, DEFAULT_LIMIT, POLICIES, RESPONSES, chat, chunk, settled, start, stream};
use crate::database::standbys::interactions;
use crate::governance::assert_has;

const BODY: &str = r#"{"model":"m","input":"hi"}"#;

/// `steady` streams for longer than the provider's timeout, with text and then with comments.
fn provide(request: &Received, reply: &mut Reply) {
    if request.json()["model"] != "steady" {
        return scripted(request, reply);
    }
    stream(reply, &[]);
    for step in 0..12 {
        let event = format!("data: {}\n\n", chunk("word"));
        reply.write(if step < 3 { &event } else { ": busy\n\n" });
        thread::sleep(Duration::from_millis(125));
    }
    reply.write("data: [DONE]\n\n");
}

fn settings(server: &Scripted) -> Value {
    let provider = json!({ "url": server.url, "models": ["*"], "timeout": "1s" });
    json!({ "reservations": "estimate", "providers": { "p": provider } })
}

fn check(client: &Client, server: &Scripted) {
    let send = |coding: &str, body: Vec<u8>| {
        let request = client
            .request("POST", RESPONSES)
            .header("content-encoding", coding);
        let request = request.header("x-codex-beta-features", "remote_compaction_v2");
        request
            .header("content-type", "application/json")
            .body(body)
            .send()
    };
    // A zstd frame with one stored block.
    let size = BODY.len() as u8;
    let frame = [
        &[0x28, 0xb5, 0x2f, 0xfd, 0x20, size, size << 3 | 1, 0, 0],
        BODY.as_bytes(),
    ]
    .concat();
    assert_eq!(send("zstd", frame).status, 200);
    let sent = server.received().pop().unwrap();
    assert_eq!(
        (sent.body.as_str(), sent.header("content-encoding")),
        (BODY, "")
    );
    assert_eq!(sent.header("x-codex-beta-features"), "remote_compaction_v2");
    // 300 blocks that each repeat a space 128 Ki times.
    let bomb = [
        &[0x28, 0xb5, 0x2f, 0xfd, 0, 0x38][..],
        &[2, 0, 0x10, b' '].repeat(300),
    ]
    .concat();
    assert_eq!(send("zstd", bomb).status, 413);
    let unknown = send("compress", BODY.into());
    assert_eq!(unknown.status, 415);
    assert_has(unknown.text(), "`compress`");

    for path in [RESPONSES, "/v1/realtime?model=m"] {
        let request = client.request("GET", path).header("upgrade", "websocket");
        assert_eq!(
            request.header("sec-websocket-version", "13").send().status,
            426
        );
    }
    for (path, name) in [
        ("/v1/audio/transcriptions", "Audio"),
        ("/v1/completions", "legacy Completions"),
        ("/v1/decisions", "Decisions"),
        ("/openai/v1/vaults/v/credentials", "Vaults"),
        ("/v1/messages/batches", "Message Batches"),
        ("/openai/deployments/d/images/generations", "Images"),
    ] {
        let got = client.request("POST", path).body(vec![0; 2 << 20]).send();
        assert_eq!(
            (got.status, &got.json()["error"]["type"]),
            (404, &json!("invalid_request_error"))
        );
        assert_has(got.text(), &format!("does not serve the {name} API"));
    }
    let files = client
        .clone()
        .with("anthropic-version", "2023-06-01")
        .get("/v1/files");
    assert_eq!(files.json()["error"]["type"], "not_found_error");
    assert_has(files.text(), "the Files API");

    let steady = client.post(CHAT, &chat("steady", &json!({ "stream": true })));
    assert!(
        steady.text().ends_with("data: [DONE]\n\n"),
        "{}",
        steady.text()
    );
}

#[test]
fn the_nucleus_and_a_sidecar_decompress_name_what_they_do_not_serve_and_cut_only_idle_streams() {
    let server = Scripted::start(provide);
    let mesh = start(&settings(&server), DEFAULT_LIMIT);
    let sidecar = Sidecar::join(&mesh, "writer", None);
    check(&mesh.client_of("ada"), &server);
    check(&sidecar.client(), &server);
    let stalls = chat("m", &json!({ "stream": true, "metadata": [chunk("word")] }));
    assert_has(
        sidecar.client().post(CHAT, &stalls).text(),
        "`p` took longer than 1 s",
    );
}

#[test]
fn a_caller_that_reads_nothing_loses_its_stream_and_its_reservation() {
    let server = Scripted::start(|_, reply| {
        stream(reply, &vec![chunk(&"word ".repeat(20_000)); 300]);
        reply.wait_for_close();
    });
    let mesh = start(&settings(&server), DEFAULT_LIMIT);
    let body = chat("m", &json!({ "stream": true, "max_tokens": 100 }));
    let _unread = mesh
        .client_of("ada")
        .request("POST", CHAT)
        .json(&body)
        .start()
        .unwrap();
    until("the call", || server.received().pop());
    assert!(settled(&mesh)["used"].as_u64() >= Some(100));
}

#[test]
fn a_standby_serves_model_clients_as_the_leader_does() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let server = Scripted::start(provide);
    let [leader, standby] = [(); 2].map(|()| {
        Mesh::with(Setup {
            yaml: settings(&server).to_string(),
            files: vec![("policies/models.cedar".to_owned(), POLICIES.to_owned())],
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..Setup::default()
        })
    });
    let [ada, bob] = ["ada", "bob"]
        .map(|user| Client::new(standby.url(), Some(&leader.token(&["--user", user]))));
    until("the standby to serve a call", || {
        let status = ada.post(CHAT, &chat("m", &json!({}))).status;
        // Behind a gateway, a standby forwards every call to the leader.
        (status == 200 && (standby.has_suite() || interactions(&standby) > 0)).then_some(())
    });
    check(&ada, &server);
    issue(&leader.client_of("ada"), RESPONSES, "resp_1");
    for fields in labelled("resp_1") {
        let statuses = [&ada, &bob].map(|it| it.post(RESPONSES, &chat("m", &fields)).status);
        assert_eq!(statuses, [200, 400], "{fields}");
    }
}
