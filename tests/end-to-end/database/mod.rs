//! State in PostgreSQL, against a real server. `cargo xtask test replicas` runs the ignored tests.

mod compression;
mod configuration;
mod failover;
mod faults;
mod full_disk;
mod handover;
mod libpq;
mod log_level;
mod outages;
mod owners;
mod protection;
pub mod readiness;
mod roles;
mod rolling;
pub mod standbys;
mod stopped_check;
mod storage;
mod tls;

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use kgents_audit::{Intent, Position, Record, replay};
use kgents_storage_backend::State;
use kgents_storage_backend::postgres::{Database, Leader, Lease, Phase, Poll, Settings};
use kgents_tests::http::message;
use kgents_tests::mesh::leads;
use kgents_tests::process::free_address;
use kgents_tests::{Agent, Client, Mesh, Postgres, Setup, until};
use serde_json::{Value, json};

use crate::governance::{budget, setup};

const PARROT: &str = "/agents/parrot";
const POLICY: &str = r#"@id("all") permit (principal, action in [Action::"use"], resource);"#;
/// What [`SPEND`] reserves and uses.
const TOKENS: u64 = 100;
const SPEND: &str = "use 100";

fn connect(server: &Postgres, url: &str) -> Database {
    let settings = Settings {
        url: url.to_owned(),
        key_file: server.key_file(),
    };
    Database::connect(&settings).unwrap()
}

/// Becomes the leader. All callers name the same data folder, so none waits for a lease to expire.
fn lead(server: &Postgres, url: &str) -> (Database, Lease) {
    let database = connect(server, url);
    database.migrate(Phase::Active).unwrap();
    let candidate = Leader {
        folder_id: Some("folder".to_owned()),
        ..Leader::default()
    };
    let mut election = database.election(candidate).unwrap();
    let lease = until("the election", || match election.poll().unwrap() {
        Poll::Elected(lease) => Some(lease),
        Poll::Led(_) => None,
    });
    (database, lease)
}

/// A replica that keeps its address. The agent `planner` has a budget of `tokens`.
pub fn replica(server: &Postgres, url: &str, tokens: u64) -> Setup {
    let budget = budget("planner", &format!("tokens: {tokens}, window: total"));
    let files = [
        ("policies/all.cedar", POLICY),
        ("budgets/planner.yaml", budget.as_str()),
    ];
    Setup {
        args: server.arguments(url),
        listen: Some(free_address()),
        ..setup("", &files)
    }
}

/// Starts replicas that serve `agent`. The first one leads.
pub fn start<const COUNT: usize>(agent: &Agent, setup: impl Fn() -> Setup) -> [Mesh; COUNT] {
    let replicas: [Mesh; COUNT] = std::array::from_fn(|_| Mesh::with(setup()));
    replicas[0].json(&["agents", "add", &agent.card_url()]);
    replicas
}

/// Sends `text` to the agent. Returns the call's event, or else the response or the error.
fn call(client: &Client, text: &str) -> Result<String, String> {
    let request = client.rpc_request(PARROT, "SendMessage", &message(text));
    let answer = request.try_send().map_err(|error| error.to_string())?;
    match serde_json::from_slice::<Value>(&answer.body) {
        Ok(body) if body.get("result").is_some() => {
            Ok(answer.header("kgents-event").unwrap().to_owned())
        }
        _ => Err(format!("{} {}", answer.status, answer.text())),
    }
}

/// The number of calls with `text` that have reached the agent.
fn arrivals(agent: &Agent, text: &str) -> usize {
    let seen = agent.seen();
    seen.iter().filter(|it| it.text().contains(text)).count()
}

fn occurrences(trail: &[Value], event: &str) -> usize {
    let names = trail.iter().map(|event| &event["metadata"]["name"]);
    names.filter(|name| **name == event).count()
}

fn intents(state: &State) -> Vec<Intent> {
    let records = replay(state.trail(), Position::at(0)).unwrap();
    let intents = records.filter_map(|record| match record.unwrap().1 {
        Record::Intent(intent) => Some(intent),
        _ => None,
    });
    intents.collect()
}

/// A task, and the tokens of its owner and of another user.
struct Task {
    id: Value,
    owner: String,
    stranger: String,
}

impl Task {
    fn begin(replica: &Mesh) -> Self {
        let owner = replica.token(&["--user", "alice"]);
        let answer = Client::new(replica.url(), Some(&owner)).say(PARROT, "begin");
        let id = answer.json()["result"]["task"]["id"].take();
        assert!(id.is_string(), "{}", answer.text());
        Self {
            id,
            owner,
            stranger: replica.token(&["--user", "bob"]),
        }
    }

    #[track_caller]
    fn assert_only_its_owner_reads_it(&self, replica: &Mesh) {
        let get = |token: &str| {
            Client::new(replica.url(), Some(token)).rpc("/", "GetTask", &json!({ "id": self.id }))
        };
        let found = get(&self.owner).json();
        assert_eq!(found["result"]["id"], self.id, "{found}");
        assert_eq!(get(&self.stranger).refusal().reason, "TASK_NOT_FOUND");
    }
}

/// Sets a flag when it is dropped, so that a panic also stops a test's load.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}
