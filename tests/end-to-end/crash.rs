//! Repeated `kill -9` under load loses no acknowledged write.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::{Value, json};

const ROUNDS: usize = 12;
const CALLERS: usize = 4;
/// Responses in each round before the kill.
const ANSWERS: usize = 40;

/// Acknowledged results, which must survive a crash.
#[derive(Default)]
struct Acknowledged {
    /// The event ids of all responses.
    events: BTreeSet<String>,
    /// The ids of created tasks.
    tasks: Vec<String>,
    /// Tokens allocated.
    allocated: u64,
    /// Tokens of allocations whose response was lost.
    in_doubt: u64,
}

#[test]
fn nothing_that_was_acknowledged_is_lost_when_the_mesh_is_killed_under_load() {
    let agent = Agent::start();
    let mut mesh = Mesh::start();
    mesh.add(&agent);
    let mut acknowledged = Acknowledged::default();
    for round in 0..ROUNDS {
        load_and_kill(&mut mesh, &mut acknowledged);
        if round % 2 == 0 {
            // Offline, before anything is repaired.
            mesh.verified();
        }
        mesh.up();
        assert_nothing_lost(&mesh, &acknowledged, round);
    }
    mesh.restart();
    assert_nothing_lost(&mesh, &acknowledged, ROUNDS);
    assert!(
        acknowledged.events.len() > ROUNDS * ANSWERS,
        "{}",
        acknowledged.events.len()
    );
}

/// Sends load until there are enough responses, then kills the mesh mid-flight.
fn load_and_kill(mesh: &mut Mesh, acknowledged: &mut Acknowledged) {
    let answered = AtomicUsize::new(0);
    let is_gateway_orphaned = AtomicBool::new(false);
    let client = mesh.client();
    let callers: Vec<Acknowledged> = thread::scope(|scope| {
        let callers: Vec<_> = (0..CALLERS)
            .map(|caller| {
                let client = client.clone();
                let answered = &answered;
                let is_gateway_orphaned = &is_gateway_orphaned;
                scope.spawn(move || load(&client, caller, answered, is_gateway_orphaned))
            })
            .collect();
        until("answers", || {
            (answered.load(Ordering::SeqCst) >= ANSWERS).then_some(())
        });
        is_gateway_orphaned.store(kgents_tests::suite::is_requested(), Ordering::SeqCst);
        mesh.kill();
        callers
            .into_iter()
            .map(|caller| caller.join().unwrap())
            .collect()
    });
    for caller in callers {
        acknowledged.events.extend(caller.events);
        acknowledged.tasks.extend(caller.tasks);
        acknowledged.allocated += caller.allocated;
        acknowledged.in_doubt += caller.in_doubt;
    }
}

/// Calls until the mesh is gone.
fn load(
    client: &Client,
    caller: usize,
    answered: &AtomicUsize,
    is_gateway_orphaned: &AtomicBool,
) -> Acknowledged {
    let mut acknowledged = Acknowledged::default();
    for turn in caller.. {
        let (path, text) = match turn % 4 {
            0 => ("/agents/parrot", "begin"),
            1 => ("/agents/b-gent", "allocate 7 tokens to translation"),
            2 => ("/agents/parrot", "use 3"),
            _ => ("/agents/nobody", "hello"),
        };
        let request = client.rpc_request(path, "SendMessage", &kgents_tests::http::message(text));
        let answer = request.try_send().ok().filter(|answer| {
            let is_audited = answer.header("kgents-event").is_some();
            if !is_audited {
                // A gateway outlives its nucleus for a moment. Only then may it answer by itself.
                let text = answer.text();
                assert!(is_gateway_orphaned.load(Ordering::SeqCst), "{text}");
                assert!(
                    answer.status == 503 || text.contains("UNAVAILABLE"),
                    "{text}"
                );
            }
            is_audited
        });
        let Some(answer) = answer else {
            acknowledged.in_doubt += if turn % 4 == 1 { 7 } else { 0 };
            break;
        };
        answered.fetch_add(1, Ordering::SeqCst);
        let event = answer.header("kgents-event").unwrap();
        acknowledged.events.insert(event.to_owned());
        match turn % 4 {
            0 => acknowledged.tasks.push(
                answer.json()["result"]["task"]["id"]
                    .as_str()
                    .unwrap()
                    .to_owned(),
            ),
            1 => acknowledged.allocated += 7,
            _ => {}
        }
    }
    acknowledged
}

/// Checks that everything acknowledged is still there.
fn assert_nothing_lost(mesh: &Mesh, acknowledged: &Acknowledged, round: usize) {
    mesh.verified();
    let in_trail: BTreeSet<String> = mesh
        .trail()
        .iter()
        .filter_map(|event| event["metadata"]["name"].as_str().map(str::to_owned))
        .collect();
    let lost: Vec<&String> = acknowledged.events.difference(&in_trail).collect();
    assert_eq!(lost, [""; 0], "lost in round {round}");
    let client = mesh.client();
    let agents = client.get("/v1/agents").text();
    assert!(agents.contains("\"parrot\""), "round {round}: {agents}");
    let first_and_last = acknowledged
        .tasks
        .last()
        .into_iter()
        .chain(acknowledged.tasks.first());
    for task in first_and_last {
        let got = client
            .rpc("/agents/parrot", "GetTask", &json!({ "id": task }))
            .json();
        assert_eq!(got["result"]["id"], json!(task), "round {round}: {got}");
    }
    let mesh_account = account(&client, "mesh");
    let translation = account(&client, "translation");
    for figures in [&mesh_account, &translation] {
        let number = |name: &str| figures[name].as_u64().unwrap();
        let sum = number("spent") + number("reserved") + number("free");
        assert_eq!(sum, number("allocated"), "round {round}: {figures}");
    }
    let allocated = translation["allocated"].as_u64().unwrap();
    let bounds = acknowledged.allocated..=acknowledged.allocated + acknowledged.in_doubt;
    assert!(
        bounds.contains(&allocated),
        "round {round}: {allocated} not in {bounds:?}"
    );
    let total = allocated + mesh_account["allocated"].as_u64().unwrap();
    assert_eq!(total, 500_000_000, "round {round}: {mesh_account}");
}

fn account(client: &Client, name: &str) -> Value {
    let answer = client
        .say("/agents/b-gent", &format!("balance of {name}"))
        .json();
    answer
        .pointer("/result/message/parts/1/data")
        .cloned()
        .unwrap_or(answer)
}

#[test]
fn acknowledged_changes_of_every_store_survive_a_kill() {
    let agent = Agent::start();
    let receiver = Agent::named("receiver");
    let mut mesh = Mesh::with(crate::governance::setup(
        "notifications: { allow: [loopback] }",
        &[],
    ));
    mesh.add(&agent);
    let client = mesh.client();
    let task = client.say("/agents/parrot", "begin").json()["result"]["task"]["id"].take();
    let configs = format!("/tasks/{}/pushNotificationConfigs", task.as_str().unwrap());
    let about_subject = client.clone().with("x-kgents-subject", "customer-7");
    let question = "how many tokens are left?";
    let routed = about_subject
        .post("/v1/route", &json!({ "text": question }))
        .json();
    let feedback = json!({ "decision": routed["id"], "verdict": "right", "agent": "b-gent", "text": question });
    for (path, body) in [
        ("/v1/router/feedback", feedback),
        (
            "/v1/compliance/holds",
            json!({ "name": "case-17", "reason": "a dispute" }),
        ),
        (
            "/v1/pheromones",
            json!({ "type": "MEMORY", "target": "parrot" }),
        ),
    ] {
        let answer = client.post(path, &body);
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    }
    let hook = json!({ "url": format!("http://{}/hook", receiver.address()) });
    assert_eq!(client.rest("POST", &configs, Some(&hook)).status, 200);

    mesh.kill();
    mesh.up();
    for (path, stored) in [
        ("/v1/agents", "parrot"),
        ("/v1/router/feedback", question),
        ("/v1/compliance/holds", "case-17"),
        ("/v1/pheromones?type=MEMORY", "parrot"),
        ("/v1/audit/events?subject=customer-7", "ROUTE"),
        (&configs, "/hook"),
    ] {
        let found = mesh.client().rest("GET", path, None).text();
        assert!(found.contains(stored), "{path}: {found}");
    }
}
