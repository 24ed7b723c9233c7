//! Push notifications. Pushed or polled task updates go only to the webhooks of the task's owner.

use super::fakes::Mailbox;
use super::world::*;
use kgents_exchange::ReplyBody;
use kgents_ports::Action;
use kgents_types::{
    Failure, FailureKind, Operation, Payload, PushCall, PushNotification, PushVerb,
};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

const HOOK: &str = "https://ada.example/hook";

fn push(verb: PushVerb, params: Value) -> Operation {
    push_of("t1", verb, params)
}

fn push_of(task: &str, verb: PushVerb, mut params: Value) -> Operation {
    params["taskId"] = json!(task);
    Operation::PushConfig(PushCall {
        verb,
        task_id: task.into(),
        id: params["id"].as_str().map(str::to_owned),
        params: super::world::json(params),
    })
}

fn create(url: &str) -> Operation {
    let secret = json!({ "scheme": "Bearer", "credentials": "s3cret" });
    push(
        PushVerb::Create,
        json!({ "id": url, "url": url, "authentication": secret }),
    )
}

fn state_of(task: &str, state: &str) -> Payload {
    let status = json!({ "state": format!("TASK_STATE_{state}") });
    super::world::json(json!({ "id": task, "status": status }))
}

/// Ada has the working task `t1`.
async fn begin(world: &World) {
    world
        .agent
        .set_behavior(AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING")));
    once(world.ask("helper", send("hello")).await).unwrap();
}

/// A mesh with that task, and with task watching started.
async fn watching() -> World {
    let world = World::new();
    begin(&world).await;
    watch(&world);
    world
}

fn watch(world: &World) {
    let admin = world.admin.clone();
    tokio::spawn(async move { admin.watch_tasks().await });
}

/// Makes agents report the returned state when polled. They support no webhooks.
fn report_when_polled(world: &World) -> Arc<Mutex<&'static str>> {
    let state = Arc::new(Mutex::new("WORKING"));
    let current = state.clone();
    world.agent.behave(move |_, operation| match operation {
        Operation::GetTask(get) => {
            AgentBehavior::Answer(state_of(&get.task_id, *current.lock().unwrap()))
        }
        _ => AgentBehavior::Fail(FailureKind::Unsupported),
    });
    state
}

async fn delivered(mailbox: &Mailbox, url: &str, states: &[&str]) {
    until(|| mailbox.states(url).len() >= states.len()).await;
    assert_eq!(mailbox.states(url), states, "{url}");
}

#[tokio::test]
async fn an_agent_without_webhooks_is_polled_and_each_change_is_delivered() {
    let world = watching().await;
    let state = report_when_polled(&world);
    let busy = "https://ada.example/busy";
    for url in [HOOK, busy, "https://ada.example/gone"] {
        let config = value(&once(world.ask("", create(url)).await).unwrap());
        assert_eq!(
            (&config["id"], &config["taskId"]),
            (&json!(url), &json!("t1"))
        );
    }
    *state.lock().unwrap() = "INPUT_REQUIRED";
    delivered(&world.mailbox, HOOK, &["INPUT_REQUIRED"]).await;
    until(|| world.pushed.count("unreachable") == 1).await;
    *state.lock().unwrap() = "COMPLETED";
    for url in [HOOK, busy] {
        delivered(&world.mailbox, url, &["INPUT_REQUIRED", "COMPLETED"]).await;
    }
    until(|| world.pushed.count("unreachable") == 2).await;
    assert_eq!(world.pushed.count("delivered"), 4);
    until(|| world.metrics.active.get() == 0).await;
    let calls = world.agent.calls();
    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    assert_eq!(
        world.agent.calls(),
        calls,
        "a finished task is no longer polled"
    );
    let trail = serde_json::to_string(&world.outcomes()).unwrap();
    assert!(trail.contains("PUSH_CONFIG") && trail.contains("GET_TASK"));
    assert!(!trail.contains("s3cret") && !trail.contains("ada.example"));
}

#[tokio::test]
async fn a_stalled_webhook_blocks_neither_its_task_nor_other_callers() {
    let world = watching().await;
    let tasks = ["e1", "e2", "e3", "e4", "e5"];
    for id in tasks {
        world
            .agent
            .set_behavior(AgentBehavior::Answer(task(id, "TASK_STATE_WORKING")));
        once(world.ask_as("eve", "helper", send("hello")).await).unwrap();
    }
    let state = report_when_polled(&world);
    for task in tasks {
        for number in 0..16 {
            let url = format!("https://eve.example/silent/{number}");
            let config = push_of(task, PushVerb::Create, json!({ "id": url, "url": url }));
            once(world.ask_as("eve", "", config).await).unwrap();
        }
    }
    *state.lock().unwrap() = "INPUT_REQUIRED";
    until(|| world.mailbox.waiting.load(Ordering::SeqCst) > 4).await;
    for url in ["https://ada.example/silent", HOOK] {
        once(world.ask("", create(url)).await).unwrap();
    }
    for (now, all) in [
        ("WORKING", vec!["WORKING"]),
        ("COMPLETED", vec!["WORKING", "COMPLETED"]),
    ] {
        *state.lock().unwrap() = now;
        delivered(&world.mailbox, HOOK, &all).await;
    }
}

#[tokio::test]
async fn configurations_belong_to_the_owner_of_the_task() {
    let world = watching().await;
    report_when_polled(&world);
    once(world.ask("helper", create(HOOK)).await).unwrap();
    let other = json!({ "id": "2", "url": "https://ada.example/2" });
    once(world.ask("helper", push(PushVerb::Create, other)).await).unwrap();
    let list = || push(PushVerb::List, json!({}));
    let all = value(&once(world.ask("", list()).await).unwrap());
    assert_eq!(all["configs"].as_array().unwrap().len(), 2);
    assert_eq!(all["configs"][0]["authentication"]["credentials"], "s3cret");
    let get = || push(PushVerb::Get, json!({ "id": HOOK }));
    assert_eq!(
        value(&once(world.ask("", get()).await).unwrap())["url"],
        HOOK
    );
    for operation in [
        list(),
        get(),
        create("https://eve.example/"),
        push(PushVerb::Delete, json!({ "id": HOOK })),
    ] {
        for (principal, target) in [("eve", ""), ("eve", "helper"), ("ada", "other")] {
            let failed = failure(world.ask_as(principal, target, operation.clone()).await);
            assert_eq!(
                failed.kind,
                FailureKind::TaskNotFound,
                "{principal} {operation:?}"
            );
        }
    }
    for _ in 0..2 {
        let delete = push(PushVerb::Delete, json!({ "id": HOOK }));
        assert_eq!(
            value(&once(world.ask("", delete).await).unwrap()),
            json!({})
        );
    }
    assert_eq!(
        failure(world.ask("", get()).await).kind,
        FailureKind::TaskNotFound
    );
    let refused = failure(world.ask("", create("http://inside/")).await);
    assert_eq!(refused.kind, FailureKind::InvalidParams);
    world.policy.forbid("ada", Action::ReadTask, "helper");
    assert_eq!(
        failure(world.ask("", list()).await).kind,
        FailureKind::Denied
    );
}

/// Declares push notifications in `helper`'s card.
fn enable_push(world: &World) {
    let entry = entry("helper");
    let mut card = value(entry.card.raw());
    card["capabilities"]["pushNotifications"] = json!(true);
    let card = kgents_codecs::Card::parse(super::world::json(card)).unwrap();
    world
        .registry
        .put(vec![kgents_registry::Entry { card, ..entry }])
        .unwrap();
}

/// Makes `helper` accept a webhook. Returns the secret of its URL, once registered.
fn accept_webhook(world: &World) -> Arc<Mutex<String>> {
    enable_push(world);
    let secret = Arc::new(Mutex::new(String::new()));
    let given = secret.clone();
    world.agent.behave(move |_, operation| match operation {
        Operation::SendMessage(_) => AgentBehavior::Answer(task("t1", "TASK_STATE_SUBMITTED")),
        Operation::GetTask(get) => {
            let artifacts = super::world::json(json!([{ "artifactId": "a" }]));
            let working = state_of(&get.task_id, "WORKING");
            AgentBehavior::Answer(working.amended(&[("artifacts", Some(artifacts))]))
        }
        Operation::PushConfig(push) => {
            let params = value(&push.params);
            let url = params["url"].as_str().unwrap();
            let secret = url
                .strip_prefix("http://mesh.example/v1/notifications/")
                .unwrap();
            let rest = params.to_string().replace(secret, "");
            assert!(!rest.contains("ada") && secret.len() == 64, "{params}");
            secret.clone_into(&mut given.lock().unwrap());
            AgentBehavior::Answer(push.params.clone())
        }
        other => panic!("{other:?}"),
    });
    secret
}

async fn notify(world: &World, secret: &str, event: &Payload) -> Result<Payload, Failure> {
    let notice = PushNotification {
        secret: secret.to_owned(),
        event: event.clone(),
    };
    once(world.ask_as("", "", Operation::Notify(notice)).await)
}

#[tokio::test]
async fn an_agents_notification_needs_the_secret_and_the_right_task() {
    let world = watching().await;
    let secret = accept_webhook(&world);
    once(world.ask("", create(HOOK)).await).unwrap();
    let secret = secret.lock().unwrap().clone();
    let artifact =
        super::world::json(json!({ "artifactUpdate": { "taskId": "t1", "artifact": {} } }));
    notify(&world, &secret, &artifact).await.unwrap();
    delivered(&world.mailbox, HOOK, &["WORKING"]).await;
    notify(&world, &secret, &artifact).await.unwrap();
    delivered(&world.mailbox, HOOK, &["WORKING", "artifact"]).await;
    let guessed = "0".repeat(64);
    let kind = |answer: Result<Payload, Failure>| answer.unwrap_err().kind;
    assert_eq!(
        kind(notify(&world, &guessed, &artifact).await),
        FailureKind::Unauthenticated
    );
    let others = task("t2", "TASK_STATE_COMPLETED");
    assert_eq!(
        kind(notify(&world, &secret, &others).await),
        FailureKind::InvalidParams
    );
    world.policy.forbid("ada", Action::ReadTask, "helper");
    assert_eq!(
        kind(notify(&world, &secret, &artifact).await),
        FailureKind::Denied
    );
    delivered(&world.mailbox, HOOK, &["WORKING", "artifact"]).await;
    let trail = serde_json::to_string(&world.outcomes()).unwrap();
    assert!(trail.contains("NOTIFY") && !trail.contains(&secret));
}

#[tokio::test]
async fn updates_from_before_the_webhook_existed_are_delivered_first() {
    let world = World::new();
    watch(&world);
    let secret = accept_webhook(&world);
    let mut message = message("hello");
    message.push = Some(super::world::json(json!({ "id": HOOK, "url": HOOK })));
    let answer = world.ask("helper", Operation::SendMessage(message)).await;
    once(answer).unwrap();
    delivered(&world.mailbox, HOOK, &["WORKING"]).await;
    let secret = secret.lock().unwrap().clone();
    let update = json!({ "taskId": "t1", "append": true, "artifact": { "artifactId": "a" } });
    let chunk = super::world::json(json!({ "artifactUpdate": update }));
    let all = ["WORKING", "WORKING", "artifact", "WORKING"];
    for count in 2..=3 {
        notify(&world, &secret, &chunk).await.unwrap();
        delivered(&world.mailbox, HOOK, &all[..count]).await;
    }
    // A webhook that is added later also gets the whole task first.
    let later = "https://ada.example/later";
    once(world.ask("", create(later)).await).unwrap();
    notify(&world, &secret, &chunk).await.unwrap();
    delivered(&world.mailbox, later, &["WORKING"]).await;
    delivered(&world.mailbox, HOOK, &all).await;
    for (_, event) in world.mailbox.got.lock().unwrap().iter() {
        let is_full_task = event.pointer("/task/artifacts/0").is_some();
        assert!(
            is_full_task || event.get("artifactUpdate").is_some(),
            "{event}"
        );
    }
}

#[tokio::test]
async fn an_unavailable_task_is_not_refetched_for_every_event() {
    let world = World::with(Setup {
        ask: LONG_TIMEOUT,
        ..Setup::default()
    });
    begin(&world).await;
    watch(&world);
    let secret = accept_webhook(&world);
    once(world.ask("", create(HOOK)).await).unwrap();
    let secret = secret.lock().unwrap().clone();
    world
        .agent
        .behave(|_, _| AgentBehavior::Fail(FailureKind::Unsupported));
    let before = world.agent.calls();
    let chunk = json!({ "artifactUpdate": { "taskId": "t1", "artifact": {} } });
    let chunk = super::world::json(chunk);
    for count in 1..=5 {
        notify(&world, &secret, &chunk).await.unwrap();
        delivered(&world.mailbox, HOOK, &["artifact"; 5][..count]).await;
    }
    assert_eq!(world.agent.calls(), before + 1);
}

#[tokio::test]
async fn a_task_that_was_unavailable_is_delivered_after_it_ends() {
    let world = watching().await;
    let secret = accept_webhook(&world);
    once(world.ask("", create(HOOK)).await).unwrap();
    let secret = secret.lock().unwrap().clone();
    let mailbox = world.mailbox.clone();
    world.agent.behave(move |_, operation| match operation {
        Operation::GetTask(get) if !mailbox.states(HOOK).is_empty() => {
            let artifacts = super::world::json(json!([{ "artifactId": "a" }]));
            let completed = state_of(&get.task_id, "COMPLETED");
            AgentBehavior::Answer(completed.amended(&[("artifacts", Some(artifacts))]))
        }
        _ => AgentBehavior::Fail(FailureKind::Unsupported),
    });
    let status = json!({ "state": "TASK_STATE_COMPLETED" });
    let end = json!({ "statusUpdate": { "taskId": "t1", "status": status } });
    notify(&world, &secret, &super::world::json(end))
        .await
        .unwrap();
    delivered(&world.mailbox, HOOK, &["COMPLETED", "COMPLETED"]).await;
    let (_, last) = world.mailbox.got.lock().unwrap()[1].clone();
    assert_eq!(last["task"]["artifacts"][0]["artifactId"], "a", "{last}");
}

#[tokio::test]
async fn an_artifact_chunk_is_not_delivered_twice() {
    let world = watching().await;
    let secret = accept_webhook(&world);
    once(world.ask("", create(HOOK)).await).unwrap();
    let (_, key) = world.push.webhook_owner(&secret.lock().unwrap()).unwrap();
    let update = json!({ "taskId": "t1", "append": true, "artifact": { "artifactId": "a" } });
    let chunk = super::world::json(json!({ "artifactUpdate": update }));
    let push = world.push.clone();
    let poll_count = AtomicUsize::new(0);
    world.agent.behave(move |_, operation| {
        let Operation::GetTask(get) = operation else {
            panic!("{operation:?}");
        };
        let poll_count = poll_count.fetch_add(1, Ordering::SeqCst);
        // The task keeps changing during the first polls.
        if poll_count < 10 {
            push.forward_event(&key, chunk.clone()).unwrap();
        }
        let state = if poll_count < 20 {
            "WORKING"
        } else {
            "COMPLETED"
        };
        AgentBehavior::Answer(state_of(&get.task_id, state))
    });
    let states = || world.mailbox.states(HOOK);
    until(|| states().last().is_some_and(|state| state == "COMPLETED")).await;
    assert!(!states().contains(&"artifact".to_owned()), "{:?}", states());
}

#[tokio::test]
async fn a_config_without_an_id_replaces_another_only_in_a2a_0_3() {
    let world = watching().await;
    report_when_polled(&world);
    let mut ids = Vec::new();
    for config in [
        json!({ "url": HOOK }),
        json!({ "url": HOOK, "id": "" }),
        json!({ "url": HOOK, "kgents.io/version": "0.3" }),
        json!({ "url": HOOK, "kgents.io/version": "0.3" }),
    ] {
        let created = once(world.ask("", push(PushVerb::Create, config)).await).unwrap();
        ids.push(value(&created)["id"].clone());
    }
    assert!(ids[0] != ids[1] && !ids[..2].contains(&json!("t1")));
    assert_eq!(ids[2..], ["t1", "t1"]);
    let all = value(&once(world.ask("", push(PushVerb::List, json!({}))).await).unwrap());
    let listed = all["configs"].as_array().unwrap().iter();
    let listed: Vec<Value> = listed.map(|config| config["id"].clone()).collect();
    assert_eq!(listed, ids[..3]);
}

#[tokio::test]
async fn a_caller_of_a2a_0_3_gets_notifications_in_0_3() {
    let world = watching().await;
    let state = report_when_polled(&world);
    let old = json!({ "id": "1", "url": HOOK, "kgents.io/version": "0.3" });
    let created = value(&once(world.ask("", push(PushVerb::Create, old)).await).unwrap());
    let all = value(&once(world.ask("", push(PushVerb::List, json!({}))).await).unwrap());
    assert_eq!(created, json!({ "id": "1", "url": HOOK, "taskId": "t1" }));
    assert_eq!(all["configs"], json!([created]));
    *state.lock().unwrap() = "COMPLETED";
    until(|| !world.mailbox.got.lock().unwrap().is_empty()).await;
    let (_, delivered) = world.mailbox.got.lock().unwrap()[0].clone();
    let status = json!({ "state": "completed" });
    assert_eq!(
        delivered,
        json!({ "kind": "task", "id": "t1", "contextId": "", "status": status })
    );
}

#[tokio::test]
async fn a_push_config_in_a_message_is_not_forwarded_to_the_agent() {
    for (last, streams) in [("COMPLETED", false), ("WORKING", false), ("WORKING", true)] {
        let world = World::new();
        watch(&world);
        let poll_count = Arc::new(AtomicUsize::new(0));
        let polls = poll_count.clone();
        world.agent.behave(move |_, operation| match operation {
            Operation::SendMessage(message) | Operation::StreamMessage(message) => {
                assert!(message.push.is_none());
                assert!(
                    !String::from_utf8_lossy(message.params.as_bytes()).contains("ada.example")
                );
                let task = task("t1", &format!("TASK_STATE_{last}"));
                if streams {
                    AgentBehavior::Stream(vec![Event::Say(task), Event::Hang])
                } else {
                    AgentBehavior::Answer(task)
                }
            }
            Operation::GetTask(get) => {
                let states = ["WORKING", "WORKING", "FAILED"];
                let index = polls.fetch_add(1, Ordering::SeqCst).min(2);
                AgentBehavior::Answer(state_of(&get.task_id, states[index]))
            }
            other => panic!("{other:?}"),
        });
        let config = json!({ "url": HOOK });
        let mut message = message("hello");
        message.params = super::world::json(json!({
            "message": {}, "configuration": { "taskPushNotificationConfig": config },
        }));
        message.push = Some(super::world::json(config));
        let reply = if streams {
            world.ask("helper", Operation::StreamMessage(message)).await
        } else {
            world.ask("helper", Operation::SendMessage(message)).await
        };
        if let ReplyBody::Events(mut events) = reply.body {
            events.next().await.unwrap().unwrap();
        }
        let states = [last, "FAILED"];
        let count = if last == "COMPLETED" { 1 } else { 2 };
        delivered(&world.mailbox, HOOK, &states[..count]).await;
    }
}

#[tokio::test]
async fn a_streamed_task_is_polled_while_webhook_registration_is_pending() {
    let world = World::new();
    watch(&world);
    enable_push(&world);
    world.agent.behave(|_, operation| match operation {
        Operation::StreamMessage(_) => {
            let working = task("t1", "TASK_STATE_WORKING");
            AgentBehavior::Stream(vec![Event::Say(working), Event::Hang])
        }
        Operation::GetTask(get) => AgentBehavior::Answer(state_of(&get.task_id, "COMPLETED")),
        _ => AgentBehavior::Hang,
    });
    let mut message = message("hello");
    message.push = Some(super::world::json(json!({ "url": HOOK })));
    let reply = world.ask("helper", Operation::StreamMessage(message)).await;
    let ReplyBody::Events(mut events) = reply.body else {
        panic!("a stream is expected");
    };
    tokio::spawn(async move { events.next().await });
    delivered(&world.mailbox, HOOK, &["COMPLETED"]).await;
}

#[tokio::test]
async fn changes_during_a_restart_are_delivered_afterwards() {
    let before = World::new();
    begin(&before).await;
    report_when_polled(&before);
    once(before.ask("", create(HOOK)).await).unwrap();
    let after = World::with(Setup {
        left: Some((before.store.clone(), before.log.clone())),
        ..Setup::default()
    });
    *report_when_polled(&after).lock().unwrap() = "COMPLETED";
    watch(&after);
    delivered(&after.mailbox, HOOK, &["COMPLETED"]).await;
    let list = push(PushVerb::List, json!({}));
    let listed = value(&once(after.ask("", list).await).unwrap());
    assert_eq!(listed["configs"][0]["url"], HOOK, "it can still be read");
}

#[tokio::test]
async fn a_notification_that_waits_is_dropped_once_its_owner_may_not_read_the_task() {
    let world = watching().await;
    let state = report_when_polled(&world);
    once(world.ask("", create("https://ada.example/gone")).await).unwrap();
    *state.lock().unwrap() = "COMPLETED";
    until(|| world.pushed.count("retried") > 0).await;
    world.policy.forbid("ada", Action::ReadTask, "helper");
    until(|| world.pushed.count("denied") + world.pushed.count("unreachable") > 0).await;
    assert_eq!(world.pushed.count("denied"), 1);
}
