//! The calls in flight on a standby when a replica is killed or stopped.

use std::iter;
use std::thread::{self, JoinHandle};

use kgents_tests::http::{Stream, message};
use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::json;

use super::{MODEL_TOKENS, Replicas, infer, settled_use};
use crate::database::{TOKENS, arrivals, call, leads, occurrences};
use crate::governance::assert_has;

/// What a held call uses, which is less than it reserves.
pub(super) const HELD_TOKENS: u64 = 7;

/// Starts a call that the agent holds until it is released. The thread ends with the result.
pub(super) fn hold(client: &Client, agent: &Agent) -> JoinHandle<Result<String, String>> {
    let client = client.clone();
    let before = arrivals(agent, "hold");
    let waiting = thread::spawn(move || call(&client, &format!("hold {HELD_TOKENS}")));
    until("the call to arrive", || {
        (arrivals(agent, "hold") > before).then_some(())
    });
    waiting
}

/// Opens a stream from the agent `teller` and one from the model, and reads their first events.
pub(super) fn open_streams(client: &Client) -> [Stream; 2] {
    let params = message("count 2 part");
    let requests = [
        client.rpc_request("/agents/teller", "SendStreamingMessage", &params),
        infer(client, json!({ "input": "hold", "stream": true })),
    ];
    requests.map(|request| {
        let mut stream = request.open();
        let first = stream.event().unwrap();
        assert!(first.get("error").is_none(), "{first}");
        stream
    })
}

/// Reads a stream to its end, and returns its event.
#[track_caller]
pub(super) fn finish(mut stream: Stream, last_text: &str) -> String {
    let last = iter::from_fn(|| stream.event()).last().unwrap();
    assert_has(last.to_string(), last_text);
    stream.header("kgents-event").unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn calls_on_a_standby_outlast_a_killed_leader_and_its_own_stop_and_are_charged_once() {
    let Some(mut replicas) = Replicas::start() else {
        return;
    };
    let agent = &replicas.agent;
    let teller = Agent::named("teller");
    replicas.leader.json(&["agents", "add", &teller.card_url()]);
    let token = replicas.leader.token(&["--agent", "planner"]);
    let planner = |replica: &Mesh| Client::new(replica.url(), Some(&token));
    // One of the two becomes the leader.
    let clients = replicas.standbys.each_ref().map(planner);
    let calls = clients.each_ref().map(|client| hold(client, agent));
    let streams = clients.each_ref().map(open_streams);

    replicas.leader.kill();
    // The unary calls end during the election, and the streams after it.
    calls.iter().for_each(|_| agent.release());
    let mut events = Vec::from(calls.map(|call| call.join().unwrap().unwrap()));
    let elected = until("a new leader", || replicas.standbys.iter().position(leads));
    replicas.standbys.swap(0, elected);
    let [leader, standby] = &mut replicas.standbys;
    streams.iter().for_each(|_| teller.release());
    replicas.provider.release();
    for [of_agent, of_model] in streams {
        events.push(finish(of_agent, "TASK_STATE_COMPLETED"));
        events.push(finish(of_model, "response.completed"));
    }
    let used = 2 * (HELD_TOKENS + MODEL_TOKENS);
    assert_eq!(settled_use(leader, "planner"), used);

    let waiting = hold(&planner(standby), agent);
    standby.terminate();
    until("the standby to stop listening", || {
        let probe = standby.anonymous_client().request("GET", "/healthz");
        probe.try_send().err()
    });
    agent.release();
    events.push(waiting.join().unwrap().unwrap());
    assert!(standby.ended().success());
    assert_eq!(settled_use(leader, "planner"), used + HELD_TOKENS);

    assert_eq!(arrivals(agent, "hold"), 3);
    let trail = leader.trail();
    for event in &events {
        assert_eq!(occurrences(&trail, event), 1, "{event}");
    }
    leader.verified();
}

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn the_reservation_of_a_killed_standby_is_charged_later() {
        let Some(mut replicas) = Replicas::start() else {
            return;
        };
        let leader = &replicas.leader;
        let [standby, _] = &mut replicas.standbys;
        let token = leader.token(&["--agent", "planner"]);
        let waiting = hold(&Client::new(standby.url(), Some(&token)), &replicas.agent);
        let account = leader.json(&["budget", "show", "planner"]);
        assert_eq!(account["reserved"], TOKENS, "{account}");
        standby.kill();
        waiting.join().unwrap().unwrap_err();
        assert_eq!(settled_use(leader, "planner"), TOKENS);
        until("the notice of the lost call", || {
            let mut trail = leader.trail().into_iter();
            trail.find(|event| event["spec"]["action"]["type"] == "RECOVER")
        });
        leader.verified();
    }
}
