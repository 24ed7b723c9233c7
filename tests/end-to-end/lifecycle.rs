//! Startup, shutdown and client disconnects.

use kgents_tests::http::message;
use kgents_tests::{Agent, Mesh, Setup, Sidecar, until};
use serde_json::json;

#[test]
fn a_second_mesh_on_the_same_data_folder_is_refused_with_a_hint() {
    let mesh = Mesh::start();
    let failure = mesh.refuses_to_start().ended(1).json();
    assert_eq!(failure["error"]["code"], "ALREADY_RUNNING", "{failure}");
    assert!(
        failure["error"]["hint"]
            .as_str()
            .unwrap()
            .contains("--data"),
        "{failure}"
    );
    mesh.cli(&["agents", "list"]).ended(0);
}

#[test]
fn shutdown_finishes_calls_in_flight() {
    let agent = Agent::start();
    let mut mesh = Mesh::start();
    mesh.add(&agent);
    let client = mesh.client_of("ada");
    let request = client.rpc_request("/agents/parrot", "SendMessage", &message("hold on"));
    let pending_call = std::thread::spawn(move || request.send());
    let mut stream = client
        .rpc_request("/agents/parrot", "SendStreamingMessage", &message("stream"))
        .open();
    assert!(stream.event().is_some());
    until("both calls to reach the agent", || {
        (agent.seen().len() == 2).then_some(())
    });
    mesh.terminate();
    until("the listener to close", || {
        kgents_tests::Client::new(mesh.nucleus_url(), None)
            .request("GET", "/healthz")
            .try_send()
            .err()
    });
    for _ in 0..4 {
        agent.release();
    }
    let answer = pending_call.join().unwrap();
    assert_eq!(answer.words(), "hold on");
    let mut events = 1;
    while stream.event().is_some() {
        events += 1;
    }
    assert_eq!(events, 4);
    assert!(mesh.ended().success(), "{}", mesh.log());
    assert!(
        !mesh.data().join("run.json").exists(),
        "a clean shutdown removes run.json"
    );
    let report = mesh.verified();
    assert_eq!(report["unknown"], 0, "{report}");
    for event in [answer.header("kgents-event"), stream.header("kgents-event")] {
        let event = mesh.event(event.unwrap());
        assert_eq!(event["spec"]["decision"]["outcome"], "ALLOWED", "{event}");
    }
}

/// Whether the tests run under `nohup`, which their processes inherit. Says so if they do.
fn is_hangup_ignored() -> bool {
    let shell = std::process::Command::new("sh")
        .args(["-c", "kill -HUP $$"])
        .status();
    let is_ignored = shell.unwrap().success();
    if is_ignored {
        println!("skipped: hangup: the tests run with SIGHUP ignored");
    }
    is_ignored
}

fn launched_by(script: &str) -> Mesh {
    Mesh::with(Setup {
        launcher: ["sh", "-c", script, "sh"].map(str::to_owned).into(),
        ..Setup::default()
    })
}

#[test]
fn sighup_drains_even_if_it_comes_twice_and_the_log_cannot_be_written() {
    if is_hangup_ignored() {
        return;
    }
    let agent = Agent::start();
    // Writes to /dev/full fail, like those to a closed terminal.
    let mut mesh = launched_by(r#"[ -c /dev/full ] && exec "$@" 2>/dev/full; exec "$@""#);
    mesh.add(&agent);
    let request = mesh
        .client()
        .rpc_request("/agents/parrot", "SendMessage", &message("hold on"));
    let pending_call = std::thread::spawn(move || request.send());
    until("the call to reach the agent", || {
        (agent.seen().len() == 1).then_some(())
    });
    mesh.signal("HUP");
    until("the listener to close", || {
        let client = kgents_tests::Client::new(mesh.nucleus_url(), None);
        client.request("GET", "/healthz").try_send().err()
    });
    mesh.signal("HUP");
    // Time for the signal to abort the call, if it did.
    std::thread::sleep(std::time::Duration::from_millis(200));
    agent.release();
    assert_eq!(pending_call.join().unwrap().words(), "hold on");
    assert!(mesh.ended().success());
    assert_eq!(mesh.verified()["unknown"], 0);
}

#[test]
fn sighup_drains_a_sidecar() {
    if is_hangup_ignored() {
        return;
    }
    let mesh = Mesh::with(crate::sidecars::setup(""));
    let mut sidecar = Sidecar::join(&mesh, "planner", None);
    sidecar.hang_up();
    assert!(sidecar.exited().success(), "{}", sidecar.log());
    assert!(sidecar.log().contains("draining"), "{}", sidecar.log());
}

#[test]
fn a_mesh_that_starts_with_sighup_ignored_keeps_ignoring_it() {
    let mut mesh = launched_by(r#"trap '' HUP; exec "$@""#);
    mesh.signal("HUP");
    for _ in 0..3 {
        mesh.cli(&["call", "echo", "hello"]).ended(0);
    }
    assert!(!mesh.log().contains("stopping"), "{}", mesh.log());
    mesh.stop();
}

#[test]
fn a_second_stop_signal_fails_open_calls_with_an_error() {
    let agent = Agent::start();
    let mut mesh = Mesh::start();
    mesh.add(&agent);
    let client = mesh.client_of("ada");
    let request = client.rpc_request("/agents/parrot", "SendMessage", &message("hang"));
    let pending_call = std::thread::spawn(move || request.send());
    until("the call to reach the agent", || {
        (agent.seen().len() == 1).then_some(())
    });
    mesh.terminate();
    until("the listener to close", || {
        mesh.anonymous_client()
            .request("GET", "/healthz")
            .try_send()
            .err()
    });
    mesh.terminate();
    let answer = pending_call.join().unwrap();
    assert_eq!(answer.refusal().reason, "UNAVAILABLE");
    assert!(mesh.ended().success(), "{}", mesh.log());
    let report = mesh.verified();
    assert_eq!(report["unknown"], 0, "{report}");
    let event = mesh.event(answer.header("kgents-event").unwrap());
    let decision = &event["spec"]["decision"];
    assert_eq!(decision["reason"], "UNAVAILABLE", "{event}");
}

#[test]
fn a_caller_that_hangs_up_leaves_an_outcome_and_ends_its_stream() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    let client = mesh.client_of("ada");
    // The mesh keeps reading a unary response, because only that names the task.
    for (count, method, word, abandoned) in [
        (1, "SendMessage", "hang", 0),
        (2, "SendStreamingMessage", "linger", 1),
    ] {
        let request = client.rpc_request("/agents/parrot", method, &message(word));
        let connection = request.start().unwrap();
        until("the call to reach the agent", || {
            (agent.seen().len() == count).then_some(())
        });
        drop(connection);
        until("the agent to see the disconnect", || {
            (agent.abandoned() == abandoned).then_some(())
        });
        let decision = until("an outcome in the trail", || {
            let trail = mesh.trail();
            let mut found = trail.iter().filter(|event| {
                event["spec"]["action"]["target"] == "parrot"
                    && event["spec"]["action"]["method"] == method
            });
            found.next().map(|event| event["spec"]["decision"].clone())
        });
        assert_eq!(
            json!([decision["outcome"], decision["reason"]]),
            json!(["FAILED", "CANCELLED"]),
            "{method}"
        );
    }
    let report = mesh.verified();
    assert_eq!(report["unknown"], 0, "{report}");
    let balance = mesh.json(&["call", "b-gent", "balance of mesh"]);
    let data = balance.pointer("/result/message/parts/1/data").unwrap();
    assert_eq!(data["reserved"], 0, "the reservation is released: {data}");
    until("no call to be active", || {
        (metric(&mesh, "active") == Some(0.0)).then_some(())
    });
}

/// The value of the metric whose name contains `part`.
fn metric(mesh: &Mesh, part: &str) -> Option<f64> {
    let metrics = mesh.metrics();
    let mut lines = metrics.lines().filter(|line| !line.starts_with('#'));
    let line = lines.find(|line| {
        line.split([' ', '{'])
            .next()
            .is_some_and(|name| name.contains(part))
    })?;
    line.rsplit(' ').next()?.parse().ok()
}

#[test]
fn state_survives_a_restart() {
    let agent = Agent::start();
    let mut mesh = Mesh::start();
    mesh.add(&agent);
    let created = mesh.client_of("ada").say("/agents/parrot", "begin").json();
    let task = created["result"]["task"]["id"].clone();
    mesh.cli(&["call", "b-gent", "allocate 2000 tokens to translation"])
        .ended(0);
    let before = mesh.verified();
    mesh.restart();
    let ada = mesh.client_of("ada");
    assert_eq!(ada.say("/agents/parrot", "hello").words(), "hello");
    let got = ada
        .rpc("/agents/parrot", "GetTask", &json!({ "id": task }))
        .json();
    assert_eq!(got["result"]["id"], task, "{got}");
    let answer = mesh.json(&["call", "b-gent", "balance of translation"]);
    let data = answer.pointer("/result/message/parts/1/data").unwrap();
    assert_eq!(data["free"], 2000, "{data}");
    let after = mesh.verified();
    assert!(
        after["events"].as_u64() > before["events"].as_u64(),
        "{after}"
    );
}

#[test]
fn a_tampered_audit_log_is_detected_and_the_event_named() {
    let _folder = kgents_tests::keep_state_in_folder();
    let agent = Agent::start();
    let mut mesh = Mesh::start();
    mesh.add(&agent);
    let client = mesh.client_of("ada");
    let events: Vec<String> = (0..5)
        .map(|_| {
            client
                .say("/agents/parrot", "hello")
                .header("kgents-event")
                .unwrap()
                .to_owned()
        })
        .collect();
    mesh.terminate();
    mesh.ended();
    mesh.verified();
    let changed = change_one_byte(&mesh, &events[2]);
    let report = mesh.cli(&["audit", "verify", "-o", "json"]).ended(1).json();
    assert_eq!(report["ok"], false, "{report}");
    assert_eq!(
        report["first_bad"]["event"],
        json!(events[2]),
        "{changed}: {report}"
    );
    let verified = mesh.cli(&["audit", "verify"]).ended(1);
    assert!(verified.stdout.contains(&events[2]), "{verified:?}");
    mesh.cli(&["check"]).ended(1);
}

/// Corrupts one byte of an event's outcome, and returns the path of its file.
fn change_one_byte(mesh: &Mesh, event: &str) -> String {
    for entry in std::fs::read_dir(mesh.data().join("audit")).unwrap() {
        let path = entry.unwrap().path();
        let Ok(mut bytes) = std::fs::read(&path) else {
            continue;
        };
        let found = bytes
            .windows(event.len())
            .rposition(|part| part == event.as_bytes());
        let Some(at) = found else { continue };
        let outcome = bytes[at..].windows(7).position(|part| part == b"ALLOWED");
        bytes[at + outcome.unwrap()] = b'a';
        std::fs::write(&path, bytes).unwrap();
        return path.display().to_string();
    }
    panic!("{event} is in no file of the trail");
}
