//! Mistakes with sidecars: `planner` calls `expenses`, each through its own.

use std::net::{TcpListener, TcpStream};

use kgents_tests::process::free_address;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Agent, Mesh, Sidecar, until};
use serde_json::json;

use super::symptom::{Outcome, Symptom, say};
use super::{Fix, Mistake, World, check};

pub struct Sidecars {
    caller: Sidecar,
    callee: Sidecar,
    /// A further sidecar, which the user starts.
    new: Option<Sidecar>,
    address: String,
    agent: Option<Scripted>,
    mesh: Mesh,
}

impl World for Sidecars {
    fn mesh(&self) -> &Mesh {
        &self.mesh
    }
}

fn start_agent(address: &str) -> Scripted {
    let mut card = Agent::named("expenses").card();
    let url = format!("http://{address}/rpc");
    card["supportedInterfaces"] =
        json!([{ "url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }]);
    let message = json!({ "messageId": "m", "role": "ROLE_AGENT", "parts": [{ "text": "filed" }] });
    let serve = move |request: &Received, reply: &mut Reply| match request.method.as_str() {
        "GET" => reply.json(&card),
        _ => reply.json(&request.result(&json!({ "message": message }))),
    };
    Scripted::on(TcpListener::bind(address).unwrap(), serve)
}

impl Sidecars {
    fn call(&mut self) -> Outcome {
        say(&self.caller.client(), "hello")
    }

    /// Configures a new sidecar of `writer`, and returns its join token.
    fn prepare(&mut self) -> String {
        let output = self.mesh.cli(&["identity", "join", "writer"]).ended(0);
        let token = output.stdout.trim();
        self.new = Some(Sidecar::new(&self.mesh, &["--join", token]));
        token.to_owned()
    }

    fn set(&mut self, flag: &str, value: &str) {
        self.new.as_mut().unwrap().set_argument(flag, value);
    }

    fn start(&mut self) -> Outcome {
        let sidecar = self.new.as_mut().unwrap();
        if sidecar.try_up() {
            return Ok(());
        }
        let log = sidecar.log();
        let (_, error) = log.rsplit_once("Error: ").unwrap();
        Err(Symptom {
            text: error.to_owned(),
            ..Symptom::with_fix(error.lines().next().unwrap())
        })
    }
}

pub const MISTAKES: &[Mistake<Sidecars>] = &[
    Mistake {
        title: "No policy lets one agent call the other",
        stage: |_| {},
        attempt: Sidecars::call,
        names: &["planner", "`expenses`", "polic"],
        fix: Fix::Run("kgents access grant"),
    },
    Mistake {
        title: "The agent behind the sidecar is not running",
        stage: |it| {
            it.agent = None;
            until("the port to close", || {
                TcpStream::connect(&it.address).err()
            });
        },
        attempt: Sidecars::call,
        names: &["`expenses`", "refused"],
        fix: Fix::Edit("start", |it| it.agent = Some(start_agent(&it.address))),
    },
    Mistake {
        title: "The agent's sidecar is not running",
        stage: |it| it.callee.kill(),
        attempt: Sidecars::call,
        names: &["agents/expenses", "refused"],
        fix: Fix::Edit("start the sidecar", |it| it.callee.up()),
    },
    Mistake {
        title: "A second replica uses the same join token",
        stage: |it| {
            let token = it.prepare();
            it.start().unwrap();
            it.new = Some(Sidecar::new(&it.mesh, &["--join", &token]));
        },
        attempt: Sidecars::start,
        names: &["token", "used"],
        fix: Fix::RunAndUse("kgents identity join", |it, token| it.set("--join", token)),
    },
    Mistake {
        title: "Two sidecars on one machine have the same port",
        stage: |it| {
            it.prepare();
            let taken = it.caller.url().replace("http://", "");
            it.set("--listen", &taken);
        },
        attempt: Sidecars::start,
        names: &["in use"],
        fix: Fix::Edit("--listen", |it| it.set("--listen", "127.0.0.1:0")),
    },
    Mistake {
        title: "The agent's identity was revoked",
        stage: |it| {
            it.mesh.cli(&["identity", "revoke", "writer"]).ended(0);
            it.new.as_mut().unwrap().exited();
        },
        attempt: Sidecars::start,
        names: &["revoked"],
        fix: Fix::RunAndUse("kgents identity join", |it, token| it.set("--join", token)),
    },
];

#[test]
#[ignore = "slow"]
fn each_mistake_is_named_and_its_advice_mends_it() {
    let mesh = Mesh::start();
    let address = free_address();
    let agent = start_agent(&address);
    let world = Sidecars {
        callee: Sidecar::join(&mesh, "expenses", Some(&agent.url)),
        caller: Sidecar::join(&mesh, "planner", None),
        new: None,
        address,
        agent: Some(agent),
        mesh,
    };
    check("Sidecars", world, MISTAKES);
}
