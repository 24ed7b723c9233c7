//! Readiness, draining and keep-alives of sidecars.

use std::io::Read as _;
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::Duration;

use kgents_tests::http::message;
use kgents_tests::process::free_address;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Agent, Client, Mesh, Sidecar, binary, until};
use serde_json::{Value, json};

use super::identity::connect;
use super::pod::Pod;
use super::{Pair, is_answered, setup};

const PARROT: &str = "spiffe://mesh.local/agents/parrot";

/// A sidecar of `parrot` with an admin port.
struct Replica {
    sidecar: Sidecar,
    admin: String,
}

impl Replica {
    fn start(mesh: &Mesh, upstream: &str, flags: &[&str]) -> Self {
        let admin = free_address();
        let token = mesh.cli(&["identity", "join", "parrot"]).ended(0).stdout;
        let common = [
            "--join",
            token.trim(),
            "--upstream",
            upstream,
            "--admin",
            &admin,
        ];
        let mut sidecar = Sidecar::new(mesh, &[&common, flags].concat());
        sidecar.up();
        Self { sidecar, admin }
    }

    fn admin(&self) -> Client {
        Client::new(&format!("http://{}", self.admin), None)
    }

    fn until_readyz(&self, text: &str) {
        until(text, || {
            self.admin()
                .get("/readyz")
                .text()
                .contains(text)
                .then_some(())
        });
    }

    fn listed(&self, mesh: &Mesh) -> Value {
        let list = mesh.json(&["sidecars", "list", "--all"]);
        let mut all = list["sidecars"].as_array().unwrap().iter();
        all.find(|one| one["id"] == self.sidecar.id())
            .unwrap()
            .clone()
    }

    /// The response to a call from another sidecar.
    fn call(&self, caller: &Pod, method: &str, params: &Value) -> String {
        caller.call_directly(&self.sidecar, method, params)
    }

    fn until_undelivered(&self, caller: &Pod, cause: &str) {
        let response = until(cause, || {
            Some(self.call(caller, "SendMessage", &message("hello")))
                .filter(|text| text.contains(cause))
        });
        assert!(response.contains(r#""is_undelivered":true"#), "{response}");
    }
}

fn until_published(caller: &mut Pod, ready: &Replica, not_ready: &Replica) {
    let expected = json!({
        "id": PARROT, "addresses": [ready.sidecar.inbound()], "not_ready": [not_ready.sidecar.inbound()],
    });
    until("the published endpoint", || {
        caller.snapshot();
        let item: Value = serde_json::from_slice(caller.items.get("endpoint/parrot")?).unwrap();
        (item["endpoint"] == expected).then_some(())
    });
}

fn card(request: &Received, reply: &mut Reply) {
    let url = format!("http://{}/rpc", request.header("host"));
    reply.json(&json!({
        "name": "parrot", "description": "Repeats.", "version": "1", "capabilities": { "streaming": true },
        "supportedInterfaces": [{ "url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }],
        "skills": [{ "id": "repeat", "name": "Repeat", "description": "Repeats.", "tags": ["parrot"] }],
    }));
}

#[test]
#[ignore = "slow"]
fn a_replica_whose_agent_is_dead_or_fails_gets_no_new_work_until_it_answers_again() {
    let mesh = Mesh::with(setup(""));
    let status = Arc::new(AtomicU16::new(200));
    let agent = Agent::start();
    let current = Arc::clone(&status);
    let flaky = Scripted::start(move |request, reply| match current.load(Ordering::SeqCst) {
        200 => card(request, reply),
        status => reply.head(status, &[]),
    });
    let first = Replica::start(&mesh, &agent.card_url(), &[]);
    until("the card", || {
        is_answered(&mesh.client().say("/agents/parrot", "hi")).then_some(())
    });
    let second = Replica::start(&mesh, &flaky.url, &[]);
    let mut caller = Pod::start(&mesh, "planner");
    second.until_readyz("ok");

    status.store(503, Ordering::SeqCst);
    second.until_readyz("the agent does not answer");
    until_published(&mut caller, &first, &second);
    assert_eq!(second.listed(&mesh)["notReady"], "agent");
    let table = mesh.cli(&["sidecars", "list"]).ended(0).stdout;
    assert!(table.contains("no: the agent"), "{table}");
    for _ in 0..6 {
        assert_eq!(mesh.client().say("/agents/parrot", "hi").words(), "hi");
    }

    status.store(200, Ordering::SeqCst);
    drop(agent);
    first.until_undelivered(&caller, "cannot be reached");
    assert_eq!(first.admin().get("/readyz").status, 503);
    until_published(&mut caller, &second, &first);
}

#[test]
#[ignore = "slow"]
fn startup_probes_do_not_wait_for_the_agent_and_its_own_probes_are_forwarded() {
    let mesh = Mesh::with(setup(""));
    let app = Scripted::start(|request, reply| {
        reply.head(
            request
                .path
                .trim_start_matches("/?status=")
                .parse()
                .unwrap(),
            &[],
        );
        reply.write("private");
    });
    // Bound but never served, like the port of an agent that has not started.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let closed = free_address();
    let probes = [
        (format!("up={}/?status=204", app.url), 200),
        (format!("moved={}/?status=302", app.url), 200),
        (format!("down={}/?status=500", app.url), 500),
        (format!("open={}", app.url.replace("http", "tcp")), 200),
        (format!("closed=tcp://{closed}"), 503),
        (
            format!(
                "tls={}/healthz",
                mesh.nucleus_url().replace("http", "https")
            ),
            200,
        ),
    ];
    let flags: Vec<&str> = probes
        .iter()
        .flat_map(|(probe, _)| ["--probe", probe])
        .collect();
    let upstream = format!("http://{}", silent.local_addr().unwrap());
    let admin = Replica::start(&mesh, &upstream, &flags);
    for (probe, status) in &probes {
        let (name, _) = probe.split_once('=').unwrap();
        let answer = admin.admin().get(&format!("/probes/{name}"));
        assert_eq!(
            (answer.status, answer.text().as_str()),
            (*status, ""),
            "{name}"
        );
    }
    assert_eq!(admin.admin().get("/probes/other").status, 404);

    let kubelet = admin.admin().with("user-agent", "kube-probe/1.33");
    assert_eq!(admin.admin().get("/readyz").status, 503);
    assert_eq!(
        kubelet.get("/readyz").status,
        200,
        "the startup probe of earlier charts"
    );
    assert_eq!(kubelet.get("/startupz").status, 200);
    assert_eq!(kubelet.get("/readyz").status, 503);
}

#[test]
#[ignore = "slow"]
fn a_sidecar_is_ready_only_while_its_pods_readiness_probe_passes() {
    let mesh = Mesh::with(setup(""));
    let status = Arc::new(AtomicU16::new(200));
    let agent = Agent::start();
    let current = Arc::clone(&status);
    let app = Scripted::start(move |_, reply| reply.head(current.load(Ordering::SeqCst), &[]));
    let probe = format!("app-readiness={}/ready", app.url);
    let replica = Replica::start(&mesh, &agent.card_url(), &["--probe", &probe]);
    until("the card", || {
        is_answered(&mesh.client().say("/agents/parrot", "hi")).then_some(())
    });
    assert_eq!(replica.admin().get("/readyz").status, 503);
    for (probed, readyz) in [(200, "ok"), (503, "the agent"), (200, "ok")] {
        status.store(probed, Ordering::SeqCst);
        assert_eq!(replica.admin().get("/probes/app-readiness").status, probed);
        replica.until_readyz(readyz);
    }
}

#[test]
#[ignore = "slow"]
fn a_terminating_sidecar_finishes_its_work_and_its_agent_can_call_out_meanwhile() {
    let mesh = Mesh::with(setup(""));
    let agent = Agent::start();
    let other_agent = Agent::start();
    let mut old = Replica::start(&mesh, &agent.card_url(), &["--drain-timeout", "10m"]);
    let mut caller = Pod::start(&mesh, "planner");
    let user = mesh.client();
    let created = until("a task", || {
        let response = old.call(&caller, "SendMessage", &message("begin"));
        let line = response
            .lines()
            .find(|line| line.starts_with(r#"{"answer""#))?;
        serde_json::from_str::<Value>(line).ok()
    });
    let mut stream = user
        .rpc_request("/agents/parrot", "SendStreamingMessage", &message("stream"))
        .open();
    assert!(stream.event().unwrap().get("result").is_some());
    let mut idle = connect(
        caller.credentials.client(PARROT).unwrap(),
        old.sidecar.inbound(),
    );
    idle.conn.complete_io(&mut idle.sock).unwrap();
    let new = Replica::start(&mesh, &other_agent.card_url(), &[]);

    for hook in [
        &[&*binary().with_file_name("kgents-sidecar").to_string_lossy()][..],
        &[&binary().to_string_lossy(), "sidecar"],
    ] {
        let mut command = Command::new(hook[0]);
        let ran = command
            .args(&hook[1..])
            .args(["--pre-stop", "--admin", &old.admin])
            .output()
            .unwrap();
        assert!(ran.status.success(), "{ran:?}");
    }
    assert_eq!(old.admin().get("/readyz").status, 503);
    until_published(&mut caller, &new, &old);
    assert_eq!(old.listed(&mesh)["state"], "draining");

    old.sidecar.terminate();
    old.until_undelivered(&caller, "shutting down");
    let task = old.call(
        &caller,
        "GetTask",
        &json!({ "id": created["answer"]["task"]["id"] }),
    );
    assert!(task.contains(r#"{"answer""#), "{task}");
    assert!(is_answered(
        &old.sidecar.client().say("/agents/echo", "nested")
    ));
    assert_eq!(old.admin().get("/healthz").status, 200);
    (0..3).for_each(|_| agent.release());
    let last = std::iter::from_fn(|| stream.event()).last().unwrap();
    assert!(last.to_string().contains("TASK_STATE_COMPLETED"), "{last}");
    assert!(old.sidecar.exited().success());
    assert_eq!(old.listed(&mesh)["state"], "stopped");

    // The idle connection gets a 503, for any request that raced with the close.
    let mut final_response = Vec::new();
    let _ = idle.read_to_end(&mut final_response);
    let final_response = String::from_utf8_lossy(&final_response);
    assert!(
        final_response.starts_with("HTTP/1.1 503")
            && final_response.contains(r#""is_undelivered":true"#),
        "{final_response}"
    );
}

#[test]
#[ignore = "slow"]
fn the_drain_timeout_or_a_second_signal_fails_the_calls_in_flight_as_delivered() {
    let mut mesh = Mesh::with(setup("drain_timeout: 1s"));
    let agent = Agent::start();
    let caller = Pod::start(&mesh, "planner");
    for (timeout, signals) in [("1s", 1), ("10m", 2)] {
        let mut replica = Replica::start(&mesh, &agent.card_url(), &["--drain-timeout", timeout]);
        until("an answer", || {
            replica
                .call(&caller, "SendMessage", &message("hi"))
                .contains(r#"{"answer""#)
                .then_some(())
        });
        let before = agent.seen().len();
        let response = thread::scope(|scope| {
            let hanging = scope.spawn(|| replica.call(&caller, "SendMessage", &message("hang")));
            until("the call to reach the agent", || {
                (agent.seen().len() > before).then_some(())
            });
            replica.sidecar.terminate();
            if signals == 2 {
                replica.until_readyz("terminating");
                replica.sidecar.terminate();
            }
            hanging.join().unwrap()
        });
        let failure = response
            .lines()
            .find(|line| line.starts_with(r#"{"failure""#));
        assert!(
            failure.is_some_and(
                |line| line.contains("shutting down") && !line.contains("is_undelivered")
            ),
            "{response}"
        );
        assert!(replica.sidecar.exited().success());
    }

    let direct = Agent::named("direct");
    mesh.add(&direct);
    let request = mesh
        .client()
        .rpc_request("/agents/direct", "SendMessage", &message("hang"));
    let hanging = thread::spawn(move || request.send());
    until("the call to reach the agent", || direct.seen().pop());
    mesh.terminate();
    assert_eq!(hanging.join().unwrap().refusal().reason, "UNAVAILABLE");
    assert!(mesh.ended().success());
}

#[test]
#[ignore = "slow"]
fn a_sidecar_that_cannot_serve_is_not_ready_and_refuses_calls_as_undelivered() {
    let mut mesh = Mesh::with(setup("sidecars: { max_age: 4s }"));
    let agent = Agent::start();
    let replica = Replica::start(&mesh, &agent.card_url(), &[]);
    let caller = Pod::start(&mesh, "planner");
    until("the card", || {
        is_answered(&mesh.client().say("/agents/parrot", "hi")).then_some(())
    });

    let log = replica.sidecar.data().join("audit");
    let moved = replica.sidecar.data().join("moved");
    std::fs::rename(&log, &moved).unwrap();
    replica.until_readyz("the audit log cannot be written");
    let before = agent.seen().len();
    replica.until_undelivered(&caller, "audit log");
    assert_eq!(agent.seen().len(), before);
    std::fs::rename(&moved, &log).unwrap();
    replica.until_readyz("ok");

    mesh.kill();
    replica.until_readyz("the replica is too old");
    replica.until_undelivered(&caller, "max_age");
    assert_eq!(agent.seen().len(), before);
}

/// Sends keep-alives for twice the test's upstream timeout.
fn keep_alive(reply: &mut Reply) {
    for _ in 0..30 {
        thread::sleep(Duration::from_millis(200));
        reply.write(": alive\n\n");
    }
}

fn slow_agent(request: &Received, reply: &mut Reply) {
    if request.method == "GET" {
        return card(request, reply);
    }
    let event = |state: &str| {
        let task = json!({ "task": { "id": request.json()["params"]["message"]["parts"][0]["text"], "contextId": "", "status": { "state": state } } });
        format!("data: {}\n\n", request.result(&task))
    };
    reply.head(200, &[("content-type", "text/event-stream")]);
    if request.body.contains("silent") {
        reply.write(&event("TASK_STATE_WORKING"));
        return thread::sleep(Duration::from_secs(60));
    }
    keep_alive(reply);
    reply.write(&event("TASK_STATE_WORKING"));
    keep_alive(reply);
    reply.write(&event("TASK_STATE_COMPLETED"));
}

fn slow_server(request: &Received, reply: &mut Reply) {
    let result = match request.json()["method"].as_str() {
        Some("server/discover") => {
            json!({ "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} } })
        }
        Some("tools/list") => {
            json!({ "tools": [{ "name": "wait", "description": "Waits.", "inputSchema": { "type": "object" } }] })
        }
        Some("tools/call") => {
            reply.head(200, &[("content-type", "text/event-stream")]);
            keep_alive(reply);
            let result = json!({ "content": [{ "type": "text", "text": "waited" }] });
            return reply.write(&format!("data: {}\n\n", request.result(&result)));
        }
        _ => return reply.head(404, &[]),
    };
    reply.json(&request.result(&result));
}

#[test]
#[ignore = "slow"]
fn keep_alives_pass_every_hop_and_a_silent_agent_times_out() {
    let pair = Pair::start("upstreams: { timeout: 3s }");
    let agent = Scripted::start(slow_agent);
    let server = Scripted::start(slow_server);
    pair.mesh
        .cli(&["agents", "add", &agent.url, "--name", "bare"])
        .ended(0);
    let _sidecars = [("slow", &agent), ("tools", &server)]
        .map(|(name, upstream)| Sidecar::join(&pair.mesh, name, Some(&upstream.url)));
    let user = pair.mesh.client();
    let planner = pair.planner.client();
    until("the planner to know the agents", || {
        (planner
            .get("/agents/tools/.well-known/agent-card.json")
            .status
            == 200)
            .then_some(())
    });
    until("the server's sidecar to have its card", || {
        let listed = planner
            .mcp("/agents/tools/mcp", "tools/list", &json!({}))
            .send();
        listed.text().contains("Waits.").then_some(())
    });
    thread::scope(|scope| {
        let paths = [
            (&user, "/agents/slow"),
            (&planner, "/agents/slow"),
            (&planner, "/agents/bare"),
        ];
        for (index, (client, path)) in paths.into_iter().enumerate() {
            let open = move |text: &str| {
                client
                    .rpc_request(
                        path,
                        "SendStreamingMessage",
                        &message(&format!("{text}-{index}")),
                    )
                    .open()
            };
            scope.spawn(move || {
                let mut stream = open("alive");
                let first = stream.event().unwrap();
                assert!(first.get("result").is_some(), "{index}: {first}");
                // The last hop alone would send fewer keep-alives in this time.
                for _ in 0..3 {
                    assert!(stream.comment().unwrap().is_some(), "{index}");
                }
                let last = stream.event().unwrap();
                assert!(last.to_string().contains("COMPLETED"), "{index}: {last}");
            });
            scope.spawn(move || {
                let mut stream = open("silent");
                let last = std::iter::from_fn(|| stream.event()).last().unwrap();
                assert!(last.to_string().contains("TIMED_OUT"), "{index}: {last}");
            });
        }
        for client in [&user, &planner] {
            scope.spawn(move || {
                let call = json!({ "name": "wait", "arguments": {} });
                let answer = client
                    .mcp("/agents/tools/mcp", "tools/call", &call)
                    .send()
                    .text();
                assert!(answer.contains("waited"), "{answer}");
            });
        }
    });
}
