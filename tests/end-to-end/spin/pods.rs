//! The gateway as a pod: the nucleus's Service refuses it for a moment, or either side stops during a call.

use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread::{self, sleep};
use std::time::Duration;

use kgents_tests::http::message;
use kgents_tests::process::free_address;
use kgents_tests::{Agent, App, Mesh, Runtime, suite, until};
use rustix::process::Signal;
use serde_json::json;

/// Longer than a pod serves after SIGTERM, plus the drain of a process outside a pod.
const LONG_CALL: Duration = Duration::from_secs(18);

fn gateway(mesh: &Mesh, nucleus_url: &str, environment: &[(&str, &str)]) -> App {
    let token = mesh.token(&["--gateway", "pod"]);
    let variables = [("nucleus_url", nucleus_url), ("gateway_token", &token)];
    App::with_environment(
        &Runtime::Ours,
        &suite::manifest(),
        &variables,
        &["--component-id", "gateway"],
        (None, environment),
    )
}

/// Copies each connection to `target`.
fn relay(listener: TcpListener, target: String) {
    let copy = |mut from: TcpStream, mut to: TcpStream| {
        thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let server = TcpStream::connect(&target).unwrap();
            copy(client.try_clone().unwrap(), server.try_clone().unwrap());
            copy(server, client);
        }
    });
}

#[test]
fn the_gateway_repeats_a_call_whose_connection_is_refused() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let service = free_address();
    let gateway = gateway(&mesh, &format!("http://{service}"), &[]);
    let client = gateway.client(Some(&mesh.token(&[])));
    assert_eq!(client.get("/readyz").status, 503);

    thread::scope(|threads| {
        let decoded = threads.spawn(|| client.say("/agents/parrot", "patient"));
        let proxied = threads.spawn(|| client.mcp("/mcp", "tools/list", &json!({})).send());
        sleep(Duration::from_millis(500));
        let nucleus = mesh.nucleus_url().trim_start_matches("http://");
        relay(TcpListener::bind(&service).unwrap(), nucleus.to_owned());
        for answer in [decoded, proxied].map(|call| call.join().unwrap()) {
            assert!(answer.text().contains("\"result\""), "{}", answer.text());
        }
    });
    let seen = agent.seen();
    let arrivals = seen.iter().filter(|one| one.text().contains("patient"));
    assert_eq!(arrivals.count(), 1);
}

#[test]
#[ignore = "slow"]
fn a_stopping_gateway_pod_finishes_a_long_call() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let in_pod = [("KUBERNETES_SERVICE_HOST", "127.0.0.1")];
    let gateway = gateway(&mesh, mesh.nucleus_url(), &in_pod);
    let client = gateway.client(Some(&mesh.token(&[])));
    let call = thread::spawn(move || client.say("/agents/parrot", "hold"));
    until("the call to arrive", || {
        let seen = agent.seen();
        let has_arrived = seen.iter().any(|one| one.text().contains("hold"));
        has_arrived.then_some(())
    });
    gateway.signal(Signal::TERM);
    sleep(LONG_CALL);
    agent.release();
    let answer = call.join().unwrap();
    assert!(answer.json().get("result").is_some(), "{}", answer.text());
}

#[test]
fn a_stream_that_a_crash_of_the_nucleus_cuts_off_ends_with_its_event() {
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let gateway = gateway(&mesh, mesh.nucleus_url(), &[]);
    let mut stream = gateway
        .client(Some(&mesh.token(&[])))
        .rpc_request("/agents/parrot", "SendStreamingMessage", &message("linger"))
        .open();
    let event = stream.header("kgents-event").unwrap().to_owned();
    stream.event().unwrap();
    mesh.kill();
    let last = stream.event().unwrap();
    let metadata = &last["error"]["data"][0]["metadata"];
    assert_eq!(metadata["event"], event, "{last}");
}
