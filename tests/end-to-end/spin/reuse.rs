//! A reused gateway instance leaks no data between requests.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use kgents_tests::http::{Connection, message};
use kgents_tests::{Agent, App, Mesh, Runtime, suite, until};
use serde_json::json;

/// Short, so that a part of a longer text is found too.
const SECRET: &str = "zq7zq7";

/// A line of `/proc/PID/maps`.
struct Mapping {
    start: u64,
    end: u64,
    is_writable: bool,
    is_file: bool,
}

impl Mapping {
    fn parse(line: &str) -> Self {
        let fields: Vec<_> = line.split_whitespace().collect();
        let (start, end) = fields[0].split_once('-').unwrap();
        Self {
            start: u64::from_str_radix(start, 16).unwrap(),
            end: u64::from_str_radix(end, 16).unwrap(),
            is_writable: fields[1].starts_with("rw"),
            is_file: fields[4] != "0",
        }
    }
}

/// The linear memory of each instance: a stack, the component's data from a file, and perhaps more
/// heap. The rest of its 4 GiB is inaccessible.
fn linear_memories(app: &App) -> Vec<Vec<u8>> {
    let maps = fs::read_to_string(format!("/proc/{}/maps", app.pid())).unwrap();
    let mappings: Vec<_> = maps.lines().map(Mapping::parse).collect();
    let memory = File::open(format!("/proc/{}/mem", app.pid())).unwrap();
    let read = |run: &[Mapping]| match run {
        [stack, data, .., rest] if data.is_file && rest.end - rest.start > 3 << 30 => {
            let mut bytes = vec![0; (rest.start - stack.start) as usize];
            memory.read_exact_at(&mut bytes, stack.start).unwrap();
            Some(bytes)
        }
        _ => None,
    };
    let runs = mappings.split_inclusive(|mapping| !mapping.is_writable);
    runs.filter_map(read).collect()
}

fn holds(app: &App, text: &str) -> bool {
    let has_text = |memory: &Vec<u8>| String::from_utf8_lossy(memory).contains(text);
    linear_memories(app).iter().any(has_text)
}

#[test]
fn a_reused_instance_of_the_gateway_holds_nothing_of_an_earlier_request() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let key = mesh.token(&["--gateway", "edge"]);
    let token = mesh.token(&[]);
    let variables = [("nucleus_url", mesh.url()), ("gateway_token", &key)];
    let only = ["--component-id", "gateway"];
    let gateway = App::with(&Runtime::Ours, &suite::manifest(), &variables, &only);
    let signature = &token[token.len() - 12..];
    let until_erased = |what: &str| {
        until(&format!("{what} to be erased"), || {
            (!holds(&gateway, SECRET) && !holds(&gateway, signature)).then_some(())
        });
        assert!(holds(&gateway, &key), "no instance was kept after {what}");
    };

    // The search finds a request in progress. Its caller then disconnects.
    let address = gateway.url().trim_start_matches("http://");
    let mut connection = Connection::open(address).unwrap();
    let unfinished = format!(
        "POST /agents/parrot HTTP/1.1\r\nhost: {address}\r\nauthorization: Bearer {token}\r\n\
         transfer-encoding: chunked\r\n\r\n6\r\n{SECRET}\r\n"
    );
    connection.write_raw(unfinished.as_bytes()).unwrap();
    until("the request to reach an instance", || {
        (holds(&gateway, SECRET) && holds(&gateway, signature)).then_some(())
    });
    drop(connection);

    let text = SECRET.repeat(10);
    let rpc = |method, params| {
        json!({ "jsonrpc": "2.0", "id": text, "method": method, "params": params }).to_string()
    };
    let old = json!({ "message": { "kind": "message", "role": "user", "messageId": text,
        "parts": [{ "kind": "text", "text": text }] } });
    let long = message(&SECRET.repeat(40_000));
    let deep = format!(r#"{{"{text}":"#).repeat(200);
    let chat = json!({ "model": text, "messages": [{ "role": "user", "content": text }] });
    let parrot = "/agents/parrot";
    for (what, path, version, body) in [
        ("a call", parrot, "1.0", rpc("SendMessage", message(&text))),
        ("a long call", parrot, "1.0", rpc("SendMessage", long)),
        ("an old call", parrot, "0.3", rpc("message/send", old)),
        (
            "a stream",
            parrot,
            "1.0",
            rpc("SendStreamingMessage", message(&text)),
        ),
        ("deep JSON", parrot, "0.3", deep),
        ("a model call", "/v1/chat/completions", "", chat.to_string()),
        ("a proxied call", "/mcp", "", rpc("tools/list", json!({}))),
        ("a bad path", &format!("/{text}"), "", String::new()),
    ] {
        let client = gateway.client(Some(&token));
        let request = client.request("POST", &format!("{path}?q={text}"));
        let mut response = request
            .header("content-type", "application/json")
            .header("a2a-version", version)
            .header("x-team", &text)
            .header(&text, "1")
            .body(body)
            .open();
        assert!(response.status < 500, "{what}: {}", response.status);
        while response.try_event().unwrap().is_some() {}
        until_erased(what);
    }
}
