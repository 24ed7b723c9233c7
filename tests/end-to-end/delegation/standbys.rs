//! Chains whose calls reach different replicas of the nucleus.

use std::{iter, thread};

use kgents_tests::http::message;
use kgents_tests::mesh::leads;
use kgents_tests::process::free_address;
use kgents_tests::relay::Relay;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, Mesh, Postgres, Setup, until};
use serde_json::json;

use super::budgets::used;
use super::teamwork::{NAMES, Team};
use super::{event, say, setup};
use crate::database::standbys::interactions;
use crate::governance::{assert_has, budget};

const ENFORCE: &str = "delegation: {enforce: true}";

/// Starts replicas with these lines of mesh.yaml. The first one leads.
pub fn replicas<const COUNT: usize>(database: &Postgres, yaml: &str) -> [Mesh; COUNT] {
    std::array::from_fn(|_| {
        let mut setup = setup(yaml, "");
        let account = budget("ada", "tokens: 1000000");
        setup.files.push(("budgets/ada.yaml".to_owned(), account));
        Mesh::with(Setup {
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..setup
        })
    })
}

/// Registers an agent that makes its own calls through `replica`.
fn join(leader: &Mesh, name: &str, replica: &Mesh) -> Relay {
    let agent = Relay::join(leader, name);
    agent.connect(replica.url(), Some(&leader.token(&["--agent", name])));
    agent
}

/// A user's client of a standby, once that serves calls to `payments` itself.
pub fn user(leader: &Mesh, name: &str, standby: &Mesh) -> Client {
    let client = Client::new(standby.url(), Some(&leader.token(&["--user", name])));
    let before = interactions(standby);
    until("the standby to serve a call", || {
        say(&client, "payments", "hello");
        (interactions(standby) > before).then_some(())
    });
    client
}

/// Has `agent` call `payments` with the chain of its message number `index`.
fn pay(agent: &Relay, index: usize) -> String {
    say(&agent.client(&agent.baggage(index)), "payments", "paid")
}

#[test]
#[ignore = "slow"]
fn references_and_conversations_are_shared_across_replicas() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let [leader, standby] = &replicas::<2>(&database, "");
    let [planner, _flights, _hotels, helper] = NAMES.map(|name| join(leader, name, standby));
    let _payments = Relay::join(leader, "payments");
    let team = Team {
        users: ["ada", "bob", "eve"].map(|name| user(leader, name, standby)),
        planner: &planner,
        helper: &helper,
        hotels: "hotels",
    };
    team.check_references();
    team.check_conversations();
}

#[test]
#[ignore = "slow"]
fn a_chain_keeps_its_rights_limits_payer_and_end_across_replicas() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let provider = Scripted::start(|_, reply| {
        let usage = json!({"prompt_tokens": 10, "completion_tokens": 10});
        reply.json(&json!({"choices": [{"message": {"content": "hi"}}], "usage": usage}));
    });
    let yaml = format!(
        "delegation: {{enforce: true}}\n\
         providers: {{p: {{url: '{}/v1', models: [m]}}}}",
        provider.url
    );
    let [leader, first, second] = &replicas::<3>(&database, &yaml);
    let planner = join(leader, "planner", second);
    let helper = join(leader, "helper", first);
    let _payments = Relay::join(leader, "payments");
    let [ada, bob] = ["ada", "bob"].map(|name| user(leader, name, first));

    let script = "call helper call payments paid";
    let before = interactions(first);
    assert_eq!(say(&ada, "planner", script), "paid");
    assert_eq!(say(&bob, "planner", script), "DENIED");
    assert_eq!(interactions(first) - before, 2, "it serves the first calls");
    assert_eq!(pay(&planner, 0), "DENIED");

    let started = ada.say("/agents/planner", "task");
    let agent = planner.client(&planner.baggage(2));
    let paid = agent.say("/agents/payments", "paid");
    let chain = &event(leader, &paid)["metadata"]["chain"];
    assert_eq!(chain["onBehalfOf"]["name"], "ada");
    assert_eq!(chain["request"], started.header("kgents-event").unwrap());
    assert_eq!(pay(&planner, 2), "paid");
    let task = json!({"id": started.json()["result"]["task"]["id"]});
    say(&agent, "helper", "task");
    user(leader, "ada", second).rpc("/agents/planner", "CancelTask", &task);
    assert_eq!(pay(&planner, 2), "DENIED");
    until("the cancellation of the task below", || {
        (helper.tasks() == ["CANCELED"]).then_some(())
    });

    // The planner reports 50 tokens, 20 of which it has used through the mesh.
    let before = used(leader, "ada");
    assert_eq!(say(&ada, "planner", "use 50 model m"), "200");
    assert_eq!(used(leader, "ada") - before, 50);

    let calls = || super::loops::calls(&[&planner, &helper]);
    let capped = ada.clone().with("x-kgents-cap", "calls=4");
    for (client, reason, expected) in [(ada, "LOOP_DETECTED", 10), (capped, "BUDGET_EXHAUSTED", 4)]
    {
        let before = calls();
        assert_eq!(say(&client, "planner", "bounce helper"), reason);
        assert_eq!(calls() - before, expected, "{reason}");
    }
}

#[test]
#[ignore = "slow"]
fn the_chain_of_a_standbys_call_outlasts_the_leader_but_not_the_standby() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let [mut leader, first, second] = replicas::<3>(&database, ENFORCE);
    let mut standbys = [first, second];
    let planner = join(&leader, "planner", &standbys[0]);
    let _payments = Relay::join(&leader, "payments");
    let token = leader.token(&["--agent", "planner"]);
    let holding = [0, 1].map(|index| {
        let ada = user(&leader, "ada", &standbys[index]);
        let holding = thread::spawn(move || {
            let request = ada.rpc_request("/agents/planner", "SendMessage", &message("hold"));
            request.try_send().is_ok()
        });
        assert_eq!(pay(&planner, index), "paid");
        holding
    });

    leader.kill();
    // The first call waits for the election, and so arrives as the next leader starts.
    assert_eq!([pay(&planner, 1), pay(&planner, 0)], ["paid", "paid"]);

    let elected = until("a new leader", || standbys.iter().position(leads));
    let lost = 1 - elected;
    planner.connect(standbys[elected].url(), Some(&token));
    standbys[lost].kill();
    until("the lost call's chain to end", || {
        (pay(&planner, lost) == "DENIED").then_some(())
    });
    assert_eq!(pay(&planner, elected), "paid");
    planner.release();
    let answered = holding.map(|call| call.join().unwrap());
    assert!(answered[elected] && !answered[lost]);
    assert_eq!(pay(&planner, elected), "DENIED");
}

#[test]
#[ignore = "slow"]
fn stopping_a_request_ends_its_stream_and_its_task_on_a_standby() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let [leader, standby] = &replicas::<2>(&database, ENFORCE);
    let planner = join(leader, "planner", standby);
    let parrot = Agent::start();
    let _payments = Relay::join(leader, "payments");
    leader.json(&["agents", "add", &parrot.card_url()]);
    let ada = user(leader, "ada", standby);
    let stop = |event: &str| drop(leader.cli(&["requests", "stop", event]).ended(0));

    let started = ada.say("/agents/planner", "task");
    stop(started.header("kgents-event").unwrap());
    assert_eq!(pay(&planner, 0), "DENIED");
    until("the task to be cancelled", || {
        (planner.tasks() == ["CANCELED"]).then_some(())
    });

    let request = ada.rpc_request("/agents/parrot", "SendStreamingMessage", &message("linger"));
    let mut stream = request.open();
    stream.event().unwrap();
    stop(stream.header("kgents-event").unwrap());
    let last = iter::from_fn(|| stream.event()).last().unwrap();
    assert_has(last.to_string(), "this request has been stopped");
}
