//! The calls that a standby serves itself.

use std::{iter, thread};

use kgents_codecs::{grpc, protobuf};
use kgents_tests::http::{Stream, message};
use kgents_tests::{Agent, Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::{
    CEILING, CREDENTIAL, MODEL_TOKENS, REFUNDED, Replicas, SHOP, infer, interactions, settled_use,
};
use crate::database::{PARROT, Task, arrivals, call, occurrences};
use crate::governance::assert_has;
use crate::keys::Key;

#[test]
#[ignore = "slow"]
fn a_standby_serves_agents_tools_and_models_itself_under_the_leaders_rules() {
    let Some(replicas) = Replicas::start() else {
        return;
    };
    replicas.check(&[
        ("bindings", every_binding_is_served),
        ("routing", a_conversation_continues_through_any_replica),
        ("streams", the_task_of_an_open_stream_is_known_everywhere),
        ("credentials", an_agent_gets_its_credentials),
        ("tools", a_policy_checks_the_arguments_of_a_tool),
        ("models", a_response_continues_through_any_replica),
        ("ceiling", all_replicas_spend_from_one_budget),
        ("keys", a_key_works_at_once_and_until_it_is_revoked),
        ("policies", a_new_forbid_refuses_the_next_call),
        ("sidecars", an_agent_is_reached_through_its_sidecar),
    ]);
}

/// Runs a call to its end, which `replica` must serve itself.
#[track_caller]
fn served_by<T>(replica: &Mesh, run: impl FnOnce() -> T) -> T {
    let before = interactions(replica);
    let result = run();
    assert!(interactions(replica) > before, "the call was forwarded");
    result
}

/// Opens a stream that sends only its first event.
fn linger(client: &Client) -> Stream {
    let request = client.rpc_request(PARROT, "SendStreamingMessage", &message("linger"));
    let mut stream = request.open();
    let first = stream.event().unwrap();
    assert!(first["result"]["task"].is_object(), "{first}");
    stream
}

fn last_event(mut stream: Stream) -> Value {
    iter::from_fn(|| stream.event()).last().unwrap()
}

fn every_binding_is_served(replicas: &Replicas) {
    let standby = &replicas.standbys[0];
    let client = replicas.ada(standby);
    let rpc = client.rpc_request(PARROT, "SendMessage", &message("over JSON-RPC"));
    let rest = client
        .request("POST", &format!("{PARROT}/message:send"))
        .header("a2a-version", "1.0")
        .a2a_json(&message("over REST"));
    let params = json!({ "message": { "kind": "message", "messageId": "m-1", "role": "user",
        "parts": [{ "kind": "text", "text": "in version 0.3" }] } });
    let old = client.rpc_request(PARROT, "message/send", &params);
    let mut params = message("over gRPC");
    params["tenant"] = json!("parrot");
    let kind = protobuf::message("SendMessageRequest").unwrap();
    let packed = protobuf::pack(kind, params.to_string().as_bytes()).unwrap();
    let binary = client
        .request("POST", &format!("{}SendMessage", grpc::PATH))
        .header("content-type", grpc::CONTENT)
        .header("te", "trailers")
        .body(grpc::frame(&packed).unwrap().to_vec());

    let old = old.without("a2a-version");
    let answers = [
        ("over JSON-RPC", served_by(standby, || rpc.send())),
        ("over REST", served_by(standby, || rest.send())),
        ("in version 0.3", served_by(standby, || old.send())),
        ("over gRPC", served_by(standby, || binary.send_http2())),
    ];
    let trail = replicas.leader.trail();
    for (text, answer) in answers {
        assert_has(answer.text(), text);
        assert_eq!(arrivals(&replicas.agent, text), 1, "{text}");
        let event = answer.header("kgents-event").unwrap();
        assert_eq!(occurrences(&trail, event), 1, "{text}");
    }
}

fn a_conversation_continues_through_any_replica(replicas: &Replicas) {
    let [leader, first, second] = replicas.all();
    let ask = |replica: &Mesh, text: &str, method: &str| {
        let mut params = message(text);
        params["message"]["contextId"] = json!("talk");
        let client = replicas.ada(replica);
        let answer = served_by(replica, || client.rpc("/", "SendMessage", &params));
        assert_eq!(answer.words(), text);
        assert_eq!(answer.header("kgents-agent"), Some("parrot"));
        assert_eq!(answer.header("kgents-method"), Some(method));
        params
    };
    ask(first, "@parrot hello", "rule");
    ask(second, "and then?", "conversation");
    let params = ask(leader, "and then?", "conversation");
    let refused = second.client_of("bob").rpc(PARROT, "SendMessage", &params);
    assert_has(refused.refusal().message, "conversation `talk` not found");
}

fn the_task_of_an_open_stream_is_known_everywhere(replicas: &Replicas) {
    let standby = &replicas.standbys[0];
    let client = replicas.ada(standby);
    let request = client.rpc_request(PARROT, "SendStreamingMessage", &message("count 2 part"));
    let stranger = replicas.leader.token(&["--user", "bob"]);
    let mut stream = request.open();
    let task = Task {
        id: stream.event().unwrap()["result"]["task"]["id"].take(),
        owner: replicas.ada.clone(),
        stranger,
    };
    for replica in replicas.all() {
        served_by(replica, || task.assert_only_its_owner_reads_it(replica));
    }
    let last = served_by(standby, || {
        replicas.agent.release();
        last_event(stream)
    });
    assert_has(last.to_string(), "TASK_STATE_COMPLETED");
}

fn an_agent_gets_its_credentials(replicas: &Replicas) {
    let standby = &replicas.standbys[0];
    let received = |path: &str| {
        let answer = served_by(standby, || replicas.ada(standby).say(path, "hello"));
        assert_eq!(answer.words(), "hello");
        let seen = replicas.agent.last_seen();
        seen.header("authorization").to_owned()
    };
    assert_eq!(received("/agents/by-env"), format!("Bearer {CREDENTIAL}"));
    let svid = received("/agents/by-svid");
    assert!(svid.starts_with("Bearer ey") && !svid.contains(&replicas.ada));
    assert_eq!(received(PARROT), "");
}

fn a_policy_checks_the_arguments_of_a_tool(replicas: &Replicas) {
    let standby = &replicas.standbys[0];
    for (amount, expected) in [(5, REFUNDED), (900, "no-huge-refunds")] {
        let params = json!({ "name": "refund", "arguments": { "amount": amount } });
        let request = replicas.ada(standby).mcp(SHOP, "tools/call", &params);
        assert_has(served_by(standby, || request.send()).text(), expected);
    }
}

fn a_response_continues_through_any_replica(replicas: &Replicas) {
    let [leader, first, second] = replicas.all();
    let token = leader.token(&["--agent", "planner"]);
    let planner = |replica: &Mesh| Client::new(replica.url(), Some(&token));
    let request = infer(&planner(first), json!({ "input": "hi", "stream": true }));
    let last = served_by(first, || last_event(request.open()));
    assert_eq!(last["type"], "response.completed", "{last}");
    let next = json!({ "input": "hi", "previous_response_id": last["response"]["id"] });
    for replica in [second, leader] {
        let answer = served_by(replica, || infer(&planner(replica), next.clone()).send());
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    assert_eq!(infer(&replicas.ada(second), next).send().status, 400);
    assert_eq!(settled_use(leader, "planner"), 3 * MODEL_TOKENS);
}

fn all_replicas_spend_from_one_budget(replicas: &Replicas) {
    let token = replicas.leader.token(&["--user", "eve"]);
    let spend = |url: &str| {
        let request = infer(&Client::new(url, Some(&token)), json!({ "input": "spend" }));
        let mut statuses = (0..=CEILING / MODEL_TOKENS).map(|_| request.clone().send().status);
        assert_eq!(statuses.find(|status| *status != 200), Some(429));
    };
    let urls = replicas.all().map(Mesh::url);
    served_by(&replicas.standbys[0], || {
        thread::scope(|scope| {
            for url in urls.into_iter().chain(urls) {
                scope.spawn(move || spend(url));
            }
        });
    });
    let received = replicas.provider.http.received();
    let calls = received.iter().filter(|it| it.json()["input"] == "spend");
    let served = calls.count() as u64 * MODEL_TOKENS;
    assert!((CEILING / 2..=CEILING).contains(&served), "{served}");
    assert_eq!(settled_use(&replicas.leader, "eve"), served);
}

fn a_key_works_at_once_and_until_it_is_revoked(replicas: &Replicas) {
    let [leader, first, second] = replicas.all();
    let key = Key::create(second, &["--user", "sam"]);
    for standby in [first, second] {
        served_by(standby, || call(&key.client(standby), "hello")).unwrap();
    }
    let stream = linger(&key.client(first));
    let path = format!("/v1/keys/{}", key.id);
    assert_eq!(leader.client().request("DELETE", &path).send().status, 200);
    for standby in [first, second] {
        assert_eq!(key.client(standby).say(PARROT, "revoked").status, 401);
    }
    assert_eq!(arrivals(&replicas.agent, "revoked"), 0);
    assert_has(last_event(stream).to_string(), "was revoked");
}

fn a_new_forbid_refuses_the_next_call(replicas: &Replicas) {
    let token = replicas.leader.token(&["--user", "carol"]);
    let [at_leader, at_first, at_second] = replicas
        .all()
        .map(|replica| Client::new(replica.url(), Some(&token)));
    let stream = linger(&at_first);
    replicas.leader.write(
        "policies/carol.cedar",
        r#"forbid (principal == User::"carol", action == Action::"invoke", resource);"#,
    );
    let refusal = until("the new policy", || call(&at_leader, "hello").err());
    assert_has(refusal, "DENIED");
    for client in [&at_first, &at_second] {
        assert_has(call(client, "forbidden").unwrap_err(), "DENIED");
    }
    assert_eq!(arrivals(&replicas.agent, "forbidden"), 0);
    assert_has(last_event(stream).to_string(), "DENIED");
}

fn an_agent_is_reached_through_its_sidecar(replicas: &Replicas) {
    let standby = &replicas.standbys[0];
    let agent = Agent::named("hidden");
    let _sidecar = Sidecar::join(&replicas.leader, "hidden", Some(&agent.card_url()));
    let say = || replicas.ada(standby).say("/agents/hidden", "hello").words();
    until("the sidecar's address", || (say() == "hello").then_some(()));
    assert_eq!(served_by(standby, say), "hello");
    // The sidecar tells its agent who calls.
    assert_eq!(
        agent.last_seen().header("kgents-caller"),
        "spiffe://mesh.local/users/ada"
    );
}
