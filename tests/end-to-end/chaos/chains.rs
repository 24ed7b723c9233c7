//! Requests with a data class, a cap or a stop, whose agents keep calling through random kills,
//! restarts and failovers. The agents' own records show whether a call has escaped.

use std::collections::HashSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{self, sleep};
use std::time::Duration;

use kgents_tests::mesh::leads;
use kgents_tests::process::free_address;
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::scripted::Received;
use kgents_tests::{Answer, Client, Mesh, Postgres, Setup, Sidecar, until};
use serde_json::json;

use super::number;
use crate::delegation::setup;
use crate::delegation::sidecars::pods;

const NAMES: [&str; 4] = ["planner", "worker", "home", "abroad"];
const RESIDENCY: &str = r#"forbid (principal, action == Action::"invoke", resource == Agent::"abroad")
    when { context has data_class && context.data_class == "eu" };"#;
const CAP: usize = 12;

/// The restriction of a request. Its name and a number follow the chain in `baggage`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Class,
    Subject,
    Cap,
    Stop,
}

/// The agents, and what the load needs to call as them.
struct Agents {
    relays: Vec<Relay>,
    /// The user's clients, one for each replica.
    users: Vec<Client>,
    /// The tokens of `planner` and `worker`, unless they have sidecars.
    tokens: Vec<String>,
    urls: Vec<String>,
    /// The label and the id of each first task.
    tasks: Mutex<Vec<(String, String)>>,
    /// The labels of the requests whose stop is in force.
    stopped: Mutex<HashSet<String>>,
    is_over: AtomicBool,
}

fn label(message: &Received) -> &str {
    message.header("baggage").rsplit(',').next().unwrap()
}

/// Returns the outcome and the event, unless the mesh is down.
fn send(client: &Client, agent: &str, text: &str, task: Option<&str>) -> Option<(String, String)> {
    let mut message = json!({"messageId": "m", "role": "ROLE_USER", "parts": [{"text": text}]});
    task.inspect(|task| message["taskId"] = json!(task));
    let params = json!({ "message": message });
    let request = client.rpc_request(&format!("/agents/{agent}"), "SendMessage", &params);
    let answer = request.try_send().ok()?;
    let event = answer.header("kgents-event")?.to_owned();
    Some((outcome(&answer), event))
}

impl Agents {
    /// The client with which `planner` (0) or `worker` (1) passes a chain on.
    fn acting(&self, agent: usize, baggage: &str, replica: usize) -> Client {
        match self.tokens.get(agent) {
            Some(token) => Client::new(&self.urls[replica], Some(token)).with("baggage", baggage),
            None => self.relays[agent].client(baggage),
        }
    }

    fn first_chain(&self, agent: usize, wanted: &str) -> Option<String> {
        let messages = self.relays[agent].messages();
        let first = messages.iter().find(|message| label(message) == wanted)?;
        Some(first.header("baggage").to_owned())
    }

    /// Begins a request. Its first call stays in flight, or returns a task.
    fn begin(&self, kind: Kind, name: &str, is_in_flight: bool, replica: usize) {
        let user = self.users[replica].clone().with("baggage", name);
        let user = match kind {
            Kind::Class => user.with("x-kgents-data-class", "eu"),
            Kind::Subject => user
                .with("x-kgents-data-class", "eu")
                .with("x-kgents-subject", "customer"),
            Kind::Cap => user.with("x-kgents-cap", &format!("calls={CAP}")),
            Kind::Stop => user,
        };
        if is_in_flight {
            thread::spawn(move || send(&user, "planner", "hold", None));
        } else {
            let (task, _) = send(&user, "planner", "task", None).unwrap();
            assert!(task.starts_with("task-"), "{task}");
            self.tasks.lock().unwrap().push((name.to_owned(), task));
        }
    }

    /// Stops a request, and waits until both agents' processes know.
    fn stop(&self, mesh: &Mesh, name: &str) {
        let chain = |agent| until("a chain", || self.first_chain(agent, name));
        let (_, event) = send(&self.acting(0, &chain(0), 0), "worker", "task", None).unwrap();
        until("the stop", || {
            let path = format!("/v1/requests/{event}/stop");
            let stopped = mesh.client().post(&path, &json!({})).json();
            (stopped["assumed"] == false).then_some(())
        });
        for agent in [0, 1] {
            until("the refusal", || {
                send(&self.acting(agent, &chain(agent), 0), "home", "probe", None)
                    .filter(|it| it.0 == "DENIED")
            });
        }
        self.stopped.lock().unwrap().insert(name.to_owned());
    }

    /// Makes one call with a chain that an agent has got, or continues a task without any header.
    fn call(&self, random: &mut fastrand::Rng) {
        let replica = random.usize(..self.users.len());
        let tasks = self.tasks.lock().unwrap().clone();
        // A real agent would refuse a message to a cancelled task, and this mock does not.
        let task = random
            .choice(tasks)
            .filter(|(name, _)| !name.contains("Stop"));
        if let Some((name, task)) = task.filter(|_| random.u8(..8) == 0) {
            let user = self.users[replica].clone().with("baggage", &name);
            return drop(send(&user, "planner", "task", Some(&task)));
        }
        let agent = random.usize(..2);
        let mut messages = self.relays[agent].messages();
        messages.retain(|message| label(message).starts_with("request="));
        let Some(message) = random.choice(messages) else {
            return;
        };
        let is_stopped = self.stopped.lock().unwrap().contains(label(&message));
        let (target, text) = match random.u8(..6) {
            _ if is_stopped => ("home", "escaped"),
            0 if agent == 0 => ("worker", "task"),
            0..3 => ("abroad", "sent"),
            _ => ("home", "sent"),
        };
        send(
            &self.acting(agent, message.header("baggage"), replica),
            target,
            text,
            None,
        );
    }

    fn until_served(&self) {
        for user in &self.users {
            until("every process to serve", || {
                let agent = self.acting(1, "", 0);
                let answers = [(user, "worker"), (user, "planner"), (&agent, "home")]
                    .map(|(client, to)| send(client, to, "up", None));
                answers
                    .iter()
                    .all(|it| it.as_ref().is_some_and(|it| it.0 == "up"))
                    .then_some(())
            });
        }
    }

    fn check(&self) {
        let [home, abroad] = [2, 3].map(|index| self.relays[index].messages());
        assert!(
            home.iter().all(|it| !it.body.contains("escaped")),
            "a stop was escaped"
        );
        for message in &abroad {
            let name = label(message);
            assert!(
                name.contains("Cap") || name.contains("Stop"),
                "{name} escaped its class"
            );
        }
        let all: Vec<_> = self.relays.iter().flat_map(Relay::messages).collect();
        let calls = |name: &str| all.iter().filter(|it| label(it) == name).count();
        for name in all.iter().map(label).filter(|name| name.contains("Cap")) {
            assert!(calls(name) <= CAP, "{name} made {} calls", calls(name));
        }
        println!(
            "{} calls arrived, {} of them abroad",
            all.len(),
            abroad.len()
        );
        assert!(!abroad.is_empty());
    }

    /// Every task goes on with its rights, and a cap is not lost as a whole.
    fn use_up(&self) {
        for (name, _) in self.tasks.lock().unwrap().iter() {
            let client = self.acting(0, &self.first_chain(0, name).unwrap(), 0);
            let mut answers = (0..=CAP).map(|_| client.say("/agents/home", "sent"));
            let refusal = answers.find(|answer| outcome(answer) != "sent");
            let expected = [("Cap", "BUDGET_EXHAUSTED"), ("Stop", "DENIED")];
            let expected = expected.into_iter().find(|(kind, _)| name.contains(kind));
            assert_eq!(
                refusal.as_ref().map(outcome).as_deref(),
                expected.map(|(_, reason)| reason),
                "{name}: {:?}",
                refusal.as_ref().map(Answer::json)
            );
        }
    }
}

/// Ends the load, also after a panic.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

fn play(mut replicas: Vec<Mesh>, relays: Vec<Relay>, mut sidecars: Vec<Sidecar>) {
    let seed = number("SEED", 1);
    let steps = number("STEPS", 10);
    let first = &replicas[0];
    let mut random = fastrand::Rng::with_seed(seed);
    let user = first.token(&["--user", "ada"]);
    let urls = replicas.iter().map(|it| it.url().to_owned());
    let tokens = NAMES.iter().take(if sidecars.is_empty() { 2 } else { 0 });
    let agents = &Agents {
        relays,
        users: urls
            .clone()
            .map(|url| Client::new(&url, Some(&user)))
            .collect(),
        tokens: tokens.map(|name| first.token(&["--agent", name])).collect(),
        urls: urls.collect(),
        tasks: Mutex::default(),
        stopped: Mutex::default(),
        is_over: AtomicBool::new(false),
    };
    thread::scope(|scope| {
        let _end = EndOnDrop(&agents.is_over);
        for mut random in [random.fork(), random.fork()] {
            scope.spawn(move || {
                while !agents.is_over.load(SeqCst) {
                    agents.call(&mut random);
                    sleep(Duration::from_millis(20));
                }
            });
        }
        for step in 0..steps {
            agents.until_served();
            let leader = until("a leader", || {
                replicas
                    .iter()
                    .position(|it| replicas.len() == 1 || leads(it))
            });
            for kind in [Kind::Stop, Kind::Class, Kind::Subject, Kind::Cap] {
                let name = format!("request={kind:?}{step}");
                agents.begin(
                    kind,
                    &name,
                    random.u8(..3) == 0,
                    random.usize(..replicas.len()),
                );
                if kind == Kind::Stop {
                    agents.stop(&replicas[leader], &name);
                }
            }
            // Often less than the time to the next checkpoint.
            sleep(Duration::from_millis(
                random.u64(..2_500) * u64::from(random.bool()),
            ));
            let fault = random.usize(..4 + sidecars.len().min(2));
            println!("SEED={seed}: step {step}, fault {fault}");
            let other = (leader + 1) % replicas.len();
            match fault {
                0 => replicas[leader].restart(),
                1..4 => {
                    let replica = &mut replicas[if fault == 1 { other } else { leader }];
                    replica.kill();
                    replica.up();
                }
                _ => {
                    let sidecar = &mut sidecars[fault - 4];
                    sidecar.kill();
                    sidecar.up();
                    agents.relays[fault - 4].connect(sidecar.url(), None);
                }
            }
        }
    });
    agents.until_served();
    agents.use_up();
    agents.check();
}

fn mesh(args: Vec<String>) -> Mesh {
    Mesh::with(Setup {
        args,
        listen: Some(free_address()),
        ..setup("", RESIDENCY)
    })
}

#[test]
#[ignore = "slow"]
fn through_restarts_no_call_escapes_its_requests_class_cap_or_stop() {
    let mesh = mesh(Vec::new());
    let (relays, sidecars) = pods(&mesh, NAMES).into_iter().unzip();
    play(vec![mesh], relays, sidecars);
}

#[test]
#[ignore = "slow"]
fn through_failovers_no_call_escapes_its_requests_class_cap_or_stop() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let replicas = [0, 1].map(|_| mesh(database.arguments(&database.url())));
    let relays = NAMES.map(|name| Relay::join(&replicas[0], name));
    play(replicas.into(), relays.into(), Vec::new());
}
