//! Work that begins before a handover and ends after it.

use std::sync::{Arc, OnceLock};
use std::thread;

use kgents_tests::http::{Stream, message};
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::{Value, json};

use super::assert_recorded_once;
use crate::database::standbys::in_flight::{HELD_TOKENS, finish, hold, open_streams};
use crate::database::standbys::{MODEL_TOKENS, REFUNDED, Replicas, SHOP, settled_use};
use crate::database::{PARROT, SPEND, arrivals};
use crate::delegation::sessions::elicitation::asking_server;
use crate::governance::assert_has;

pub(super) const POLICY: &str = r#"
@id("trainees") @approval("a person reads along")
forbid (principal == User::"trainee", action == Action::"invoke", resource);
"#;

/// Begins work on the first leader.
type Begin = fn(&Replicas) -> End;
/// Ends that work, given the new leader.
type End = Box<dyn FnOnce(&Replicas, &Mesh)>;

pub(super) const ALL: [(&str, Begin); 7] = [
    ("calls", calls_and_streams_are_recorded_and_charged_once),
    ("chain", a_chain_keeps_its_caller_and_its_cap),
    ("held calls", held_calls_follow_the_new_leaders_decisions),
    ("approved message", a_running_approved_message_completes),
    ("elicitation", an_answer_reaches_the_call_that_asked),
    ("push", a_message_gets_its_push_notification),
    ("revocation", a_revoked_key_and_a_forbid_end_streams),
];

fn add_agent(leader: &Mesh, name: &'static str) -> Agent {
    let agent = Agent::named(name);
    leader.json(&["agents", "add", &agent.card_url()]);
    agent
}

/// Opens a stream from `parrot`, and returns it with its task's id.
fn open_stream(client: &Client, text: &str) -> (Stream, String) {
    let mut stream = client
        .rpc_request(PARROT, "SendStreamingMessage", &message(text))
        .open();
    let first = stream.event().unwrap();
    let task = first["result"]["task"]["id"].as_str();
    (stream, task.unwrap_or_else(|| panic!("{first}")).to_owned())
}

/// Approves or denies an approval, given its id or that of its task.
fn decide(reviewer: &Client, id: &str, decision: &str) {
    let path = format!(
        "/v1/approvals/{}/{decision}",
        id.trim_start_matches("kgents-")
    );
    let answer = reviewer.post(&path, &json!({}));
    assert_eq!(answer.status, 200, "{}", answer.text());
}

fn calls_and_streams_are_recorded_and_charged_once(replicas: &Replicas) -> End {
    let teller = add_agent(&replicas.leader, "teller");
    let token = replicas.leader.token(&["--agent", "planner"]);
    let [direct, first, second] = replicas.all().map(|it| Client::new(it.url(), Some(&token)));
    // A standby forwards a call that has a cap.
    let forwarded = |client: Client| client.with("x-kgents-cap", "calls=9");
    let clients = [direct, forwarded(first), forwarded(second)];
    let calls = clients.each_ref().map(|it| hold(it, &replicas.agent));
    let streams = clients.each_ref().map(open_streams);
    Box::new(move |replicas, leader| {
        calls.iter().for_each(|_| replicas.agent.release());
        streams.iter().for_each(|_| teller.release());
        replicas.provider.release();
        let mut events = Vec::from(calls.map(|call| call.join().unwrap().unwrap()));
        for [of_agent, of_model] in streams {
            events.push(finish(of_agent, "TASK_STATE_COMPLETED"));
            events.push(finish(of_model, "response.completed"));
        }
        assert_eq!(
            settled_use(leader, "planner"),
            3 * (HELD_TOKENS + MODEL_TOKENS)
        );
        assert_eq!(arrivals(&replicas.agent, "hold"), 3);
        assert_recorded_once(leader, &events);
    })
}

fn a_chain_keeps_its_caller_and_its_cap(replicas: &Replicas) -> End {
    const CLERK: &str = "/agents/clerk";
    let former = &replicas.leader;
    let manager = Relay::join(former, "manager");
    let clerk = add_agent(former, "clerk");
    let ada = replicas.ada(former).with("x-kgents-cap", "tokens=550");
    let outer = thread::spawn(move || ada.say("/agents/manager", "hold"));
    let client = manager.client(&manager.baggage(0));
    assert_eq!(outcome(&client.say(CLERK, SPEND)), SPEND);
    let inner = thread::spawn(move || client.say(CLERK, "hold 7"));
    until("the call to arrive", || {
        (arrivals(&clerk, "hold") == 1).then_some(())
    });
    Box::new(move |_, leader| {
        manager.connect(leader.url(), Some(&leader.token(&["--agent", "manager"])));
        let client = manager.client(&manager.baggage(0));
        let continued = client.say(CLERK, SPEND);
        assert_eq!(outcome(&continued), SPEND, "{}", continued.text());
        clerk.release();
        assert_eq!(outcome(&inner.join().unwrap()), "hold 7");
        // 207 tokens are spent, and the outer call reserves 100.
        let outcomes = [(); 3].map(|()| outcome(&client.say(CLERK, SPEND)));
        assert_eq!(outcomes, [SPEND, SPEND, "BUDGET_EXHAUSTED"]);
        manager.release();
        let outer = outer.join().unwrap();
        assert_eq!(outcome(&outer), "released");
        let event = leader.event(continued.header("kgents-event").unwrap());
        let chain = &event["metadata"]["chain"];
        assert_eq!(chain["onBehalfOf"]["name"], "ada", "{event}");
        assert_eq!(chain["request"], outer.header("kgents-event").unwrap());
    })
}

fn held_calls_follow_the_new_leaders_decisions(replicas: &Replicas) -> End {
    let trainee = replicas.leader.client_of("trainee");
    let reviewer = replicas.leader.client();
    let cases = [
        ("approve", 1, "TASK_STATE_COMPLETED"),
        ("deny", 0, "TASK_STATE_REJECTED"),
    ];
    let held = cases.map(|(decision, ..)| {
        let mark = format!("please-{decision}");
        let params = json!({ "name": "refund", "arguments": { "amount": 5, "note": mark } });
        let request = trainee.mcp(SHOP, "tools/call", &params);
        let call = thread::spawn(move || request.send().text());
        let approval = until("the request for approval", || {
            let listed = reviewer.get("/v1/approvals?status=pending").json();
            let mut ids = listed["approvals"]
                .as_array()?
                .iter()
                .filter_map(|it| it["id"].as_str());
            let show = |id| reviewer.get(&format!("/v1/approvals/{id}")).text();
            ids.find(|id| show(*id).contains(&mark)).map(str::to_owned)
        });
        let (stream, task) = open_stream(&trainee, &mark);
        (mark, call, stream, [approval, task])
    });
    Box::new(move |replicas, leader| {
        let reviewer = leader.client();
        for ((decision, runs, state), (mark, call, stream, ids)) in cases.into_iter().zip(held) {
            ids.iter().for_each(|id| decide(&reviewer, id, decision));
            assert_has(
                call.join().unwrap(),
                if runs == 1 { REFUNDED } else { "denied" },
            );
            finish(stream, state);
            let received = replicas.shop.received();
            let refunds = received.iter().filter(|it| it.body.contains(&mark));
            assert_eq!(
                [refunds.count(), arrivals(&replicas.agent, &mark)],
                [runs; 2],
                "{decision}"
            );
        }
    })
}

fn a_running_approved_message_completes(replicas: &Replicas) -> End {
    const PAYER: &str = "/agents/payer";
    let former = &replicas.leader;
    let payer = add_agent(former, "payer");
    let trainee = former.client_of("trainee");
    let task = outcome(&trainee.say(PAYER, "hold 7"));
    decide(&former.client(), &task, "approve");
    let read = move |client: &Client| client.rpc(PAYER, "GetTask", &json!({ "id": task })).text();
    // The first read sends the message.
    assert_has(read(&trainee), "TASK_STATE_WORKING");
    until("the message to arrive", || {
        (arrivals(&payer, "hold") == 1).then_some(())
    });
    Box::new(move |_, leader| {
        let trainee = leader.client_of("trainee");
        assert_has(read(&trainee), "TASK_STATE_WORKING");
        payer.release();
        let ended = until("the task to end", || {
            Some(read(&trainee)).filter(|task| !task.contains("TASK_STATE_WORKING"))
        });
        assert_has(&ended, "TASK_STATE_COMPLETED");
        assert_has(&ended, "hold 7");
        assert_eq!(arrivals(&payer, "hold"), 1);
    })
}

fn an_answer_reaches_the_call_that_asked(replicas: &Replicas) -> End {
    const CART: &str = "/mcp";
    let former = &replicas.leader;
    let server = asking_server();
    let url = format!("{}/mcp", server.url);
    former.json(&["agents", "add", "--mcp", &url, "--name", "cart"]);
    let client = replicas.ada(former);
    until("the server's tools", || {
        let listed = client.mcp(CART, "tools/list", &json!({})).send().text();
        listed.contains("cart__add").then_some(())
    });
    let request = |method: &str, params: Value| {
        let request = client.rpc_request(CART, method, &params);
        request.without("a2a-version").header("accept", "*/*")
    };
    let hello = json!({ "protocolVersion": "2025-06-18", "capabilities": { "elicitation": {} } });
    let opened = request("initialize", hello).send();
    let session = opened.header("mcp-session-id").unwrap().to_owned();
    let call = request(
        "tools/call",
        json!({ "name": "cart__add", "arguments": {} }),
    );
    let mut events = call.header("mcp-session-id", &session).open();
    let question = events.event().unwrap();
    assert_eq!(question["method"], "elicitation/create");
    Box::new(move |replicas, leader| {
        let result = json!({ "action": "accept", "content": { "name": "Ada" } });
        let answer = json!({ "jsonrpc": "2.0", "id": question["id"], "result": result });
        let client = replicas.ada(leader).with("mcp-session-id", &session);
        let posted = client.with("accept", "*/*").post(CART, &answer);
        assert_eq!(posted.status, 202, "{}", posted.text());
        let end = events.event().unwrap();
        assert_eq!(end["result"]["content"][0]["text"], "Ada", "{end}");
        drop(server);
    })
}

/// The agent names its task only after the handover.
fn a_message_gets_its_push_notification(replicas: &Replicas) -> End {
    let gate = Arc::new(OnceLock::<()>::new());
    let released = Arc::clone(&gate);
    let card = replicas.agent.card();
    let task =
        |state: &str| json!({ "id": "late", "contextId": "of-late", "status": { "state": state } });
    let agent = Scripted::start(move |request, reply| {
        let result = match request.json()["method"].as_str() {
            Some("SendMessage") => {
                released.wait();
                json!({ "task": task("TASK_STATE_WORKING") })
            }
            Some(_) => task("TASK_STATE_COMPLETED"),
            None => {
                let mut card = card.clone();
                let url = format!("http://{}/", request.header("host"));
                card["name"] = json!("courier");
                card["supportedInterfaces"] =
                    json!([{ "url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }]);
                return reply.json(&card);
            }
        };
        reply.json(&request.result(&result));
    });
    replicas.leader.json(&["agents", "add", &agent.url]);
    let receiver = Agent::start();
    let mut params = message("deliver");
    let url = format!("http://{}/hook", receiver.address());
    params["configuration"] = json!({ "taskPushNotificationConfig": { "url": url } });
    let client = replicas.ada(&replicas.leader);
    let call = thread::spawn(move || client.rpc("/agents/courier", "SendMessage", &params));
    until("the message to arrive", || {
        agent
            .received()
            .into_iter()
            .find(|it| it.body.contains("deliver"))
    });
    Box::new(move |_, _| {
        gate.set(()).unwrap();
        assert_eq!(outcome(&call.join().unwrap()), "late");
        until("the notification", || {
            (arrivals(&receiver, "TASK_STATE_COMPLETED") > 0).then_some(())
        });
        drop(agent);
    })
}

fn a_revoked_key_and_a_forbid_end_streams(replicas: &Replicas) -> End {
    const FORBID: &str = r#"@id("not-bob") forbid (principal == User::"bob", action == Action::"invoke", resource);"#;
    let former = &replicas.leader;
    let key = former.json(&["keys", "create", "--user", "sam"]);
    let clients = [
        Client::new(former.url(), key["key"].as_str()),
        former.client_of("bob"),
    ];
    let [of_sam, of_bob] = clients.map(|client| open_stream(&client, "linger").0);
    Box::new(move |replicas, leader| {
        leader.json(&["keys", "revoke", key["id"].as_str().unwrap()]);
        let revoked = finish(of_sam, "was revoked");
        for replica in &replicas.standbys {
            replica.write("policies/bob.cedar", FORBID);
        }
        let events = [revoked, finish(of_bob, "may not")];
        for event in &events {
            leader.event(event);
        }
        assert_recorded_once(leader, &events);
    })
}
