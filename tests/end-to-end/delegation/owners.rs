//! A conversation has one owner, at every agent and from its first message.

use std::sync::Barrier;
use std::thread;

use kgents_tests::http::message;
use kgents_tests::relay::Relay;
use kgents_tests::{Agent, Client, Mesh, Postgres, Sidecar, until};
use serde_json::{Value, json};

use super::sidecars::pods;
use super::teamwork::{NO_CONVERSATION, acting, talk};
use super::{say, setup, standbys};
use crate::federation::{self, until_health};
use crate::sidecars::pod::{Pod, outcome};

/// Whether `client` may use the conversation at `agent`.
fn enters(client: &Client, agent: &str, context: &str) -> bool {
    let answer = talk(client, agent, "on", context);
    assert!(answer == "on" || answer == NO_CONVERSATION, "{answer}");
    answer == "on"
}

/// Each caller sends its agent a first message with the same id at once. One of them gets the id.
fn race<const N: usize>(callers: [(&Client, &str); N]) {
    for round in 0..20 {
        let context = format!("race-{round}");
        let start = Barrier::new(N);
        let entered = thread::scope(|scope| {
            let calls = callers.map(|(client, agent)| {
                scope.spawn(|| {
                    start.wait();
                    enters(client, agent, &context)
                })
            });
            calls.map(|call| call.join().unwrap())
        });
        assert_eq!(entered.iter().filter(|has| **has).count(), 1, "{context}");
        for ((client, _), has_won) in callers.iter().zip(entered) {
            for (_, agent) in callers {
                assert_eq!(enters(client, agent, &context), has_won, "{context}");
            }
        }
    }
}

fn message_in(text: &str, context: &str) -> Value {
    let mut params = message(text);
    params["message"]["contextId"] = json!(context);
    params
}

#[test]
fn a_conversation_is_its_callers_at_every_agent_also_after_a_restart() {
    let mut mesh = Mesh::with(setup("", ""));
    let _agents = ["flights", "hotels", "taxis", "trains"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada@example.com");
    assert!(enters(&ada, "flights", "rome-trip"));
    // The agent answers in `of-task-0`.
    say(&ada, "flights", "task");
    let check = |mesh: &Mesh, agent| {
        for context in ["rome-trip", "of-task-0"] {
            assert!(!enters(&mesh.client_of("bob"), agent, context));
            assert!(enters(&mesh.client_of("ada@example.com"), agent, context));
        }
    };
    check(&mesh, "hotels");
    mesh.kill();
    mesh.up();
    check(&mesh, "taxis");
    mesh.restart();
    check(&mesh, "trains");
}

#[test]
fn one_of_several_first_messages_gets_a_conversation() {
    let mesh = Mesh::with(setup("", ""));
    let _agents = ["flights", "hotels"].map(|name| Relay::join(&mesh, name));
    let [ada, bob, eve] = ["ada", "bob", "eve"].map(|user| mesh.client_of(user));
    race([(&ada, "flights"), (&bob, "hotels"), (&eve, "hotels")]);
}

#[test]
fn an_id_that_an_agent_repeats_gives_its_caller_only_that_agents_conversation() {
    let mut mesh = Mesh::with(setup("", ""));
    let _agents = ["flights", "hotels", "taxis"].map(|name| Relay::join(&mesh, name));
    // Both agents answer in `of-task-0`.
    say(&mesh.client_of("bob"), "hotels", "task");
    say(&mesh.client_of("ada"), "flights", "task");
    for _ in 0..2 {
        let entered = ["ada", "bob"].map(|user| {
            let client = mesh.client_of(user);
            ["flights", "hotels", "taxis"].map(|agent| enters(&client, agent, "of-task-0"))
        });
        assert_eq!(entered, [[true, false, false], [false, true, true]]);
        mesh.restart();
    }
}

#[test]
fn an_agent_takes_no_conversation_of_its_user_to_another_agent() {
    let mesh = Mesh::with(setup("", ""));
    let [planner, _flights, _hotels] =
        ["planner", "flights", "hotels"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada");
    assert!(enters(&ada, "flights", "chosen"));
    assert_eq!(say(&ada, "planner", "lead generated flights"), "on");
    say(&ada, "planner", "task");
    for context in ["chosen", "generated"] {
        for agent in [acting(&planner), planner.client("")] {
            assert!(!enters(&agent, "hotels", context), "{context}");
        }
        assert!(enters(&ada, "hotels", context));
    }
}

#[test]
fn sidecars_claim_a_conversation_for_its_caller_at_every_agent() {
    let mesh = Mesh::with(setup("", ""));
    let agents = pods(&mesh, ["planner", "helper", "flights", "hotels"]);
    let [planner, helper] = [0, 1].map(|index| agents[index].0.client(""));
    let ada = mesh.client_of("ada");
    race([(&planner, "flights"), (&helper, "hotels"), (&ada, "hotels")]);

    // The planner passes on the id that it has generated, for an agent and for a user.
    for (origin, context) in [(&helper, "of-task-0"), (&ada, "of-task-1")] {
        let task = say(origin, "planner", "task");
        until("the record of the task", || {
            let is_of_task = |event: &Value| event["spec"]["processing"]["task"] == task.as_str();
            mesh.trail().iter().any(is_of_task).then_some(())
        });
        assert!(enters(&acting(&agents[0].0), "hotels", context));
        assert!(!enters(&planner, "flights", context));
        assert!(enters(origin, "flights", context));
    }
}

#[test]
fn nobody_enters_a_direct_calls_conversation_before_its_record_is_shipped() {
    let mesh = Mesh::with(setup("", ""));
    let _hotels = Relay::join(&mesh, "hotels");
    let agents = [Agent::start(), Agent::start()];
    let replicas = agents
        .each_ref()
        .map(|agent| Sidecar::join(&mesh, "parrot", Some(&agent.card_url())));
    let planner = Sidecar::join(&mesh, "planner", None);
    let planner = planner.client();
    let intruder = Pod::start(&mesh, "intruder");
    until("both replicas to get calls", || {
        say(&planner, "parrot", "hello");
        let has_call = |agent: &Agent| {
            agent
                .seen()
                .iter()
                .any(|seen| seen.line.starts_with("POST"))
        };
        agents.iter().all(has_call).then_some(())
    });
    let bob = mesh.client_of("bob");
    // A call's record is written when its stream ends. The agent answers in `c-1`.
    let text = "count 2 part";
    for (params, context) in [
        (message(text), "c-1"),
        (message_in(text, "chosen"), "chosen"),
    ] {
        let request = planner.rpc_request("/agents/parrot", "SendStreamingMessage", &params);
        let mut stream = request.open();
        assert!(stream.event().unwrap()["result"]["task"].is_object());
        assert!(!enters(&bob, "parrot", context));
        if context == "chosen" {
            assert!(!enters(&bob, "hotels", context));
        }
        for replica in &replicas {
            let answer = intruder.call_directly(replica, "SendMessage", &message_in("on", context));
            assert!(answer.contains("not found"), "{answer}");
        }
        assert!(enters(&planner, "parrot", context));
        assert!(enters(&planner, "hotels", context));
    }

    // The nucleus decides without a replica that hangs.
    assert!(enters(&mesh.client_of("ada"), "hotels", "hers"));
    replicas[0].freeze(true);
    let answer = talk(&bob, "parrot", "on", "hers");
    replicas[0].freeze(false);
    assert_eq!(answer, NO_CONVERSATION);
}

#[test]
fn a_sidecar_takes_and_reveals_no_conversation_without_proof_of_its_caller() {
    let mesh = Mesh::with(setup("", ""));
    let _hotels = Relay::join(&mesh, "hotels");
    let agents = pods(&mesh, ["planner", "liar"]);
    let planner = agents[0].0.client("");
    let mut liar = Pod::start(&mesh, "liar");
    let bob = mesh.client_of("bob");
    assert!(enters(&bob, "liar", "his"));

    let claim = |context| liar.ask("claim", &json!({ "context": context, "hop": {} }));
    assert_eq!([claim("his"), claim("unused")], [false, true]);
    for task in [json!("his"), Value::Null] {
        let query = json!({ "caller": "context/*", "task": task });
        assert_eq!(liar.ask("owners", &query), json!([]));
    }

    let mut record = outcome("evt-1", ("planner", "liar"), "ALLOWED");
    let owner = |id| json!({ "agent": "agent/planner", "task": id, "caller": "context/liar" });
    record["outcome"]["carried"] = json!([owner("his"), owner("unused")]);
    liar.ship(&[record]);
    let query = json!({ "caller": "context/liar", "task": "unused" });
    assert_eq!(liar.ask("owners", &query)[0]["is_unverified"], true);
    for context in ["his", "unused"] {
        assert!(enters(&bob, "hotels", context));
        assert!(!enters(&planner, "planner", context));
    }
}

#[test]
#[ignore = "slow"]
fn one_of_the_first_messages_at_several_replicas_gets_a_conversation() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let [leader, first, second] = &standbys::replicas::<3>(&database, "");
    let _agents = ["flights", "hotels", "payments"].map(|name| Relay::join(leader, name));
    let ada = standbys::user(leader, "ada", first);
    let bob = standbys::user(leader, "bob", second);
    let eve = leader.client_of("eve");
    race([(&ada, "flights"), (&bob, "hotels"), (&eve, "hotels")]);
}

#[test]
#[ignore = "slow"]
fn a_caller_of_another_cluster_owns_her_conversation_at_every_agent() {
    let [us, eu] = ["us", "eu"].map(|name| {
        let mut cluster = federation::setup(name, "");
        cluster.files.extend(setup("", "").files);
        Mesh::with(cluster)
    });
    federation::join(&eu, &us);
    let _agents = ["flights", "hotels"].map(|name| Relay::join(&eu, name));
    for agent in ["flights--eu", "hotels--eu"] {
        until_health(&us, agent, "healthy");
    }
    let [abroad, local] = [&us, &eu].map(|mesh| mesh.client_of("ada"));
    assert!(enters(&abroad, "flights--eu", "from-us"));
    assert!(!enters(&local, "hotels", "from-us"));
    assert!(enters(&abroad, "hotels--eu", "from-us"));
    assert!(enters(&local, "flights", "from-eu"));
    assert!(!enters(&abroad, "hotels--eu", "from-eu"));
    assert!(enters(&local, "hotels", "from-eu"));
}

/// The suite `replicas` builds the previous release.
mod replicas {
    use super::*;

    #[test]
    #[ignore = "slow"]
    fn conversations_of_the_previous_release_keep_their_owners_through_an_upgrade_and_a_rollback() {
        let Some(previous) = kgents_tests::previous_release() else {
            return;
        };
        let mut mesh = Mesh::folders(setup("", ""));
        // The previous release's `init` writes no id.
        std::fs::remove_file(mesh.dir().join("mesh.id")).unwrap();
        mesh.set_binary(Some(&previous));
        mesh.up();
        let _agents = ["flights", "hotels", "taxis"].map(|name| Relay::join(&mesh, name));
        let check = |mesh: &Mesh| {
            let [ada, bob] = ["ada", "bob"].map(|user| mesh.client_of(user));
            assert!(enters(&ada, "flights", "trip") && enters(&bob, "hotels", "stay"));
            assert!(!enters(&ada, "hotels", "stay") && !enters(&bob, "flights", "trip"));
        };
        check(&mesh);
        mesh.stop();
        mesh.set_binary(None);
        mesh.up();
        check(&mesh);
        assert!(!enters(&mesh.client_of("eve"), "taxis", "trip"));

        // Sidecars of the previous release call, and are called, as before.
        let mut pods = pods(&mesh, ["old", "new"]);
        let (relay, sidecar) = &mut pods[0];
        sidecar.stop();
        sidecar.release = Some(previous.clone());
        sidecar.up();
        relay.connect(sidecar.url(), None);
        let [old, new] = pods.each_ref().map(|(relay, _)| relay.client(""));
        until("the restarted sidecar", || {
            (say(&new, "old", "on") == "on" && say(&mesh.client(), "old", "on") == "on")
                .then_some(())
        });
        assert!(enters(&mesh.client_of("eve"), "old", "of-eve"));
        assert!(enters(&new, "old", "of-new") && enters(&old, "new", "of-old"));
        assert!(enters(&old, "taxis", "of-old") && !enters(&old, "new", "of-eve"));
        drop(pods);

        mesh.stop();
        mesh.set_binary(Some(&previous));
        mesh.up();
        check(&mesh);
    }
}
