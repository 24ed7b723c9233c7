//! Tenant isolation, as a differential test. Two meshes get the same random operations of an
//! operator and a tenant, and one of them also those of a second tenant. The first tenant must
//! not be able to tell the meshes apart.
//!
//! `SEED=N` selects another run, and `STEPS=N` sets its length.

mod callers_rules;
pub mod cluster;
mod controller_tls;
mod guards;
mod invalid_policies;
mod limits;
mod logins;
mod names;
mod operations;
mod pods;
mod ports;
mod removed_agents;
mod revocation;
mod shares;
mod view;

use std::collections::HashMap;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Answer};
use serde_json::{Value, json};

use crate::sidecars::identity::now_ms;
use crate::sidecars::pod::Pod;
use cluster::Cluster;
use operations::{AGENT, Actor, BANNED, Generator, MARK, Operation, Random, TENANT};

/// Namespaces that sort before and after the tenant, and that resemble parts of its names.
const NEIGHBOURS: [&str; 4] = ["acme", "zoo", "payroll-2", "default"];

/// One mesh. The neighbour's sidecar starts at its first request.
struct World {
    cluster: Cluster,
    neighbour: &'static str,
    sidecar: Option<Pod>,
}

/// The status of a response, and its text or the reason for its refusal.
fn summary(answer: &Answer) -> Value {
    match answer.json().get("error") {
        Some(error) => json!([answer.status, error["code"], answer.refusal().reason]),
        None => json!([answer.status, answer.header("kgents-agent")]),
    }
}

impl World {
    fn start(neighbour: &'static str, provider: &Scripted) -> Self {
        let kubernetes =
            format!("share: {{ tokens: 6000 }}, proposals: [kgents, {TENANT}, {neighbour}]");
        let providers = format!(
            "providers: {{ one: {{ url: '{}', models: [m], prices: {{ m: {{ input: 1, output: 2 }} }} }} }}",
            provider.url
        );
        let audit = format!("audit: {{ capacity: {} }}", limits::CAPACITY_BYTES);
        Self {
            cluster: Cluster::start(&kubernetes, &format!("{providers}\n{audit}")),
            neighbour,
            sidecar: None,
        }
    }

    /// The neighbour's sidecar. Its ServiceAccount has the same name as the tenant's agent.
    fn sidecar(&mut self) -> &mut Pod {
        let mesh = &self.cluster.mesh;
        let name = format!("{AGENT}.{}", self.neighbour);
        self.sidecar.get_or_insert_with(|| Pod::start(mesh, &name))
    }

    /// Runs an operation and summarizes its result. `content` is the prepared resource of an
    /// `Apply`.
    fn play(&mut self, actor: Actor, operation: &Operation, content: &Value) -> Value {
        let cluster = &self.cluster;
        let client = |account: &str| match actor {
            Actor::Operator => cluster.operator.clone(),
            Actor::Tenant => cluster.pod(TENANT, account),
            Actor::Neighbour => cluster.pod(self.neighbour, account),
        };
        match operation {
            Operation::Apply(key, _) => {
                // The oldest resource wins some conflicts, so the neighbour's are older.
                let age_ms = if actor == Actor::Neighbour { 60_000 } else { 0 };
                cluster.apply(key, content, now_ms() - age_ms);
            }
            Operation::Delete(key) => cluster.delete(key),
            Operation::Call {
                account,
                agent,
                text,
            } => {
                let path = match *agent {
                    "" => "/".to_owned(),
                    agent => format!("/agents/{agent}"),
                };
                return summary(&client(account).say(&path, text));
            }
            Operation::Ledger(account, request) => {
                let message = json!({ "messageId": "m-1", "role": "ROLE_USER", "parts": [{ "data": request }] });
                let params = json!({ "message": message });
                return summary(&client(account).rpc("/agents/b-gent", "SendMessage", &params));
            }
            Operation::Infer { account, tokens } => {
                let messages = json!([{ "role": "user", "content": tokens.to_string() }]);
                let body = json!({ "model": "m", "messages": messages, "max_tokens": 16 });
                return summary(&client(account).post("/v1/chat/completions", &body));
            }
            Operation::Propose(key, spec) => {
                let content = match key.kind {
                    "Policy" => spec["cedar"].clone(),
                    _ => key.document(spec).to_string().into(),
                };
                let target = format!("{}/{}/{}", key.kind, key.namespace, key.name);
                let draft = json!({ "target": target, "content": content, "reason": "a test" });
                return summary(&client("default").post("/v1/proposals", &draft));
            }
            Operation::Sidecar(route, body) => {
                let sidecar = self.sidecar();
                let mut body = body.clone();
                if *route == "lease" {
                    body["id"] = sidecar.id.clone().into();
                }
                return json!([sidecar.post(route, &body).0]);
            }
            Operation::Ship(record) => self.sidecar().ship(std::slice::from_ref(record)),
            Operation::Crash => {
                self.cluster.mesh.kill();
                self.cluster.mesh.up();
                self.sidecar.iter_mut().for_each(Pod::snapshot);
            }
        }
        Value::Null
    }
}

/// The neighbour uses up its stops, cancellations and searches, and the tenant uses its own.
fn exhaust_shared_limits(shared: &World, alone: &World) {
    let cluster = &shared.cluster;
    let neighbour = shared.neighbour;
    let use_each = |world: &World| limits::use_each(&world.cluster.pod(TENANT, AGENT), AGENT);
    assert_eq!(use_each(shared), use_each(alone));
    limits::exhaust_stops(cluster, neighbour);
    limits::exhaust_cancellations(cluster, neighbour);
    let results = limits::while_searching(cluster, neighbour, || use_each(shared));
    assert!(limits::are_served(&results), "{results:?}");
    assert_eq!(results, use_each(alone));
}

/// The neighbour uses up its share of the audit disk, and is refused from then on.
fn exhaust_disk(shared: &mut World, alone: &mut World) {
    limits::exhaust_disk(&shared.cluster, shared.neighbour);
    for account in operations::ACCOUNTS {
        let agent = AGENT;
        let text = "hello".to_owned();
        let call = Operation::Call {
            account,
            agent,
            text,
        };
        let play = |world: &mut World| world.play(Actor::Tenant, &call, &Value::Null);
        assert_eq!(play(shared), play(alone));
    }
    assert_eq!(view::events(&shared.cluster), view::events(&alone.cluster));
}

fn check(seed: u64, steps: usize) {
    let provider = Scripted::start(|request, reply| {
        let body = request.json();
        let tokens: u64 = body["messages"][0]["content"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap();
        let usage = json!({ "prompt_tokens": tokens, "completion_tokens": 1 });
        reply.json(&json!({ "choices": [], "usage": usage }));
    });
    let neighbour = NEIGHBOURS[seed as usize % NEIGHBOURS.len()];
    let mut generator = Generator {
        random: Random(seed),
        neighbour,
        tenant_agent: Agent::start(),
        neighbour_agent: Agent::start(),
    };
    let mut shared = World::start(neighbour, &provider);
    let mut alone = World::start(neighbour, &provider);
    let mut operations = generator.opening();
    let opening_steps = operations.len();
    operations.extend((0..steps).map(|_| generator.next()));
    let mut prepared = HashMap::new();
    for (step, (actor, operation)) in operations.iter().enumerate() {
        if step == opening_steps {
            exhaust_shared_limits(&shared, &alone);
        }
        let content = prepared
            .entry(format!("{operation:?}"))
            .or_insert_with(|| match operation {
                Operation::Apply(key, spec) => shared.cluster.prepare(key, spec),
                _ => Value::Null,
            });
        let result = shared.play(*actor, operation, content);
        let place = format!("SEED={seed}, step {step}: {actor:?} {operation:?}");
        println!("{place} -> {result}");
        if *actor != Actor::Neighbour {
            assert_eq!(result, alone.play(*actor, operation, content), "{place}");
        }
        let [with, without] = [&shared, &alone].map(|world| view::state(&world.cluster, neighbour));
        assert_eq!(with, without, "{place}");
    }
    assert_eq!(
        view::events(&shared.cluster),
        view::events(&alone.cluster),
        "SEED={seed}"
    );

    let received = |agent: &Agent, word| format!("{:?}", agent.seen()).contains(word);
    let tenants = &generator.tenant_agent;
    let neighbours = &generator.neighbour_agent;
    assert!(
        !tenants.seen().is_empty() && !neighbours.seen().is_empty(),
        "SEED={seed}: no call arrived"
    );
    assert!(
        !received(tenants, MARK),
        "SEED={seed}: the neighbour reached the tenant's agent"
    );
    assert!(
        !received(tenants, BANNED) && !received(neighbours, BANNED),
        "SEED={seed}: the operator's reflex was skipped"
    );
    let sidecar = shared.sidecar();
    sidecar.snapshot();
    assert!(!sidecar.names("agent/").contains(&AGENT), "SEED={seed}");
    assert!(!sidecar.names("policies/").contains(&TENANT), "SEED={seed}");
    assert!(
        sidecar
            .names("reflex/")
            .iter()
            .all(|name| !name.ends_with("--filter")),
        "SEED={seed}"
    );
    exhaust_disk(&mut shared, &mut alone);
}

#[test]
#[ignore = "slow"]
fn whatever_one_tenant_does_the_other_sees_no_difference() {
    let number = |name| Some(std::env::var(name).ok()?.parse::<u64>().unwrap());
    let steps = number("STEPS").unwrap_or(200) as usize;
    for seed in number("SEED").map_or(vec![0, 1], |seed| vec![seed]) {
        check(seed, steps);
    }
}
