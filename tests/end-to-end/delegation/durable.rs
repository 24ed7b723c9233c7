//! A request's restrictions through crashes, follow-ups, and the end of its calls.

use std::thread;

use kgents_tests::http::message;
use kgents_tests::process::free_address;
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::json;

use super::sidecars::pods;
use super::tasks::send_with;
use super::{event, say, setup};

const RESIDENCY: &str = r#"
@id("eu") forbid (principal, action == Action::"invoke", resource == Agent::"abroad")
when { context has data_class && context.data_class == "eu" };
@id("alone") permit (principal == Agent::"planner", action == Action::"act-alone", resource);"#;
const SUBJECT: &str = "customer-4711";

fn start(yaml: &str) -> Mesh {
    Mesh::with(Setup {
        listen: Some(free_address()),
        ..setup(yaml, RESIDENCY)
    })
}

fn in_eu(client: Client) -> Client {
    client.with("x-kgents-data-class", "eu")
}

/// The answers of `home` and `abroad` to a call with the chain of an agent's message number `index`.
fn reach(agent: &Relay, index: usize) -> [String; 2] {
    let client = agent.client(&agent.baggage(index));
    ["home", "abroad"].map(|target| say(&client, target, "sent"))
}

#[test]
#[ignore = "slow"]
fn a_crash_right_after_the_answer_loses_no_class_subject_cap_or_spending() {
    let mut mesh = start("delegation: {cap: {calls: 1000}}");
    let [planner, _home, _abroad] = ["planner", "home", "abroad"].map(|it| Relay::join(&mesh, it));
    let ada = mesh.client_of("ada");
    let about = in_eu(ada.clone()).with("x-kgents-subject", SUBJECT);
    let first = about.say("/agents/planner", "task");
    let subject = event(&mesh, &first)["spec"]["processing"]["subject"].clone();
    assert!(subject.is_string());
    let capped = say(
        &ada.clone().with("x-kgents-cap", "calls=4"),
        "planner",
        "task",
    );
    let classed = say(&in_eu(ada.clone()), "planner", "task");
    let spend = || say(&planner.client(&planner.baggage(1)), "home", "sent");
    assert_eq!(spend(), "sent");
    mesh.kill();
    mesh.up();

    assert_eq!(
        [reach(&planner, 0), reach(&planner, 2)],
        [["sent", "DENIED"]; 2]
    );
    let call = planner
        .client(&planner.baggage(0))
        .say("/agents/home", "sent");
    let recorded = event(&mesh, &call);
    assert_eq!(recorded["spec"]["processing"]["subject"], subject);
    assert_eq!(recorded["metadata"]["chain"]["onBehalfOf"]["name"], "ada");
    let turn = |client, task, text| outcome(&send_with(client, "planner", text, ("taskId", task)));
    let public = ada.clone().with("x-kgents-data-class", "public");
    for client in [&ada, &public] {
        assert_eq!(turn(client, &classed, "call abroad sent"), "DENIED");
    }
    assert_eq!(spend(), "sent");
    mesh.restart();
    assert_eq!([spend(), spend()], ["sent", "BUDGET_EXHAUSTED"]);
    assert_eq!(turn(&ada, &capped, "again"), "BUDGET_EXHAUSTED");

    let mut search = std::process::Command::new("grep");
    let found = search
        .args(["-rl", SUBJECT])
        .arg(mesh.data())
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
    let request = first.header("kgents-event").unwrap();
    assert_eq!(
        ada.post(&format!("/v1/requests/{request}/stop"), &json!({}))
            .status,
        200
    );
    until("the cancellation", || {
        (planner.tasks()[0] == "CANCELED").then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_chain_outlasts_a_start_at_which_its_subjects_key_cannot_be_read() {
    let mut mesh = start("");
    let [planner, _home] = ["planner", "home"].map(|it| Relay::join(&mesh, it));
    let ada = mesh.client_of("ada").with("x-kgents-subject", SUBJECT);
    let first = ada.say("/agents/planner", "task");
    let subject = event(&mesh, &first)["spec"]["processing"]["subject"].clone();
    let name = kgents_audit::subjects::Subjects::file_name(SUBJECT);
    let file = mesh.data().join("subjects").join(name);
    let key = std::fs::read(&file).unwrap();
    mesh.kill();
    std::fs::write(&file, "damaged").unwrap();
    mesh.up();

    let agent = planner.client(&planner.baggage(0));
    assert_eq!(say(&agent, "home", "sent"), "UNAVAILABLE");
    std::fs::write(&file, key).unwrap();
    let call = until("the chain to work again", || {
        Some(agent.say("/agents/home", "sent")).filter(|call| outcome(call) == "sent")
    });
    let recorded = event(&mesh, &call);
    assert_eq!(recorded["spec"]["processing"]["subject"], subject);
    assert_eq!(recorded["metadata"]["chain"]["onBehalfOf"]["name"], "ada");
}

#[test]
#[ignore = "slow"]
fn an_erasure_takes_the_subject_from_an_open_task_and_leaves_its_class_and_cap() {
    let mut mesh = start("");
    let [planner, _home, _abroad] = ["planner", "home", "abroad"].map(|it| Relay::join(&mesh, it));
    let ada = in_eu(mesh.client_of("ada")).with("x-kgents-subject", SUBJECT);
    say(&ada.with("x-kgents-cap", "calls=3"), "planner", "task");
    mesh.json(&["compliance", "erase", "--subject", SUBJECT]);
    assert_eq!(reach(&planner, 0), ["sent", "DENIED"]);
    mesh.restart();
    assert_eq!(reach(&planner, 0), ["sent", "DENIED"]);
    assert_eq!(reach(&planner, 0)[0], "BUDGET_EXHAUSTED");
    let found = mesh
        .client()
        .get(&format!("/v1/audit/events?subject={SUBJECT}"));
    assert_eq!(found.json()["events"], json!([]));
}

/// The first message has no restrictions, and `planner` goes on with its chain.
fn check_later_restrictions(mesh: &mut Mesh, planner: &Relay) {
    let ada = mesh.client_of("ada");
    let task = say(&ada, "planner", "task");
    let turn = |client: Client| outcome(&send_with(&client, "planner", "note", ("taskId", &task)));
    assert_eq!(reach(planner, 0), ["sent"; 2]);
    assert_eq!(turn(in_eu(ada.clone())), "note");
    assert_eq!(reach(planner, 0), ["sent", "DENIED"]);
    let relay = || {
        say(
            &planner.client(&planner.baggage(0)),
            "home",
            "call abroad sent",
        )
    };
    assert_eq!(relay(), "DENIED");
    assert_eq!(turn(ada.clone().with("x-kgents-cap", "calls=2")), "note");
    mesh.kill();
    mesh.up();
    let acting = planner.client(&planner.baggage(0));
    until("the nucleus", || {
        (say(&acting, "abroad", "sent") == "DENIED").then_some(())
    });
    assert_eq!(reach(planner, 0), ["sent", "DENIED"]);
    assert_eq!(reach(planner, 0), ["BUDGET_EXHAUSTED", "DENIED"]);
}

#[test]
#[ignore = "slow"]
fn the_class_and_the_cap_of_a_later_message_apply_to_the_tasks_first_chain() {
    let mut mesh = start("");
    let names = ["planner", "home", "abroad"];
    let agents = names.map(|it| Relay::join(&mesh, it));
    check_later_restrictions(&mut mesh, &agents[0]);
    let mut mesh = start("");
    let agents = pods(&mesh, names);
    check_later_restrictions(&mut mesh, &agents[0].0);
}

#[test]
#[ignore = "slow"]
fn a_cancellation_and_a_streamed_task_outlast_a_crash() {
    for yaml in ["", "delegation: {charge: origin}"] {
        let mut mesh = start(yaml);
        let parrot = kgents_tests::Agent::start();
        let [planner, worker, _home] =
            ["planner", "worker", "home"].map(|it| Relay::join(&mesh, it));
        mesh.json(&["agents", "add", &parrot.card_url()]);
        let ada = mesh.client_of("ada");
        let task = say(&ada, "planner", "task");
        say(&planner.client(&planner.baggage(0)), "worker", "task");
        ada.rpc("/agents/planner", "CancelTask", &json!({ "id": task }));
        until("the cancellation", || {
            (worker.tasks() == ["CANCELED"]).then_some(())
        });
        let request = ada.rpc_request("/agents/parrot", "SendStreamingMessage", &message("linger"));
        let mut stream = request.open();
        let streamed = stream.event().unwrap()["result"]["task"]["id"].clone();
        mesh.kill();
        mesh.up();
        let read = ada
            .rpc("/agents/parrot", "GetTask", &json!({ "id": streamed }))
            .json();
        assert_eq!(
            read["result"]["id"].as_str(),
            Some(streamed.as_str().unwrap()),
            "{read}"
        );
        let go_on = |agent: &Relay| say(&agent.client(&agent.baggage(0)), "home", "sent");
        let own = if yaml.is_empty() { "sent" } else { "DENIED" };
        assert_eq!([go_on(&worker), go_on(&planner)], ["DENIED", own]);
    }
}

#[test]
#[ignore = "slow"]
fn a_chain_that_a_crash_has_lost_is_refused_if_it_had_restrictions_or_is_stopped() {
    let mut mesh = start("");
    let [planner, _home, _abroad] = ["planner", "home", "abroad"].map(|it| Relay::join(&mesh, it));
    let ada = mesh.client_of("ada");
    let clients = [
        in_eu(ada.clone()),
        ada.clone().with("x-kgents-cap", "calls=9"),
        ada,
    ];
    for (index, client) in clients.into_iter().enumerate() {
        let holding = client.rpc_request("/agents/planner", "SendMessage", &message("hold"));
        thread::spawn(move || drop(holding.try_send()));
        planner.baggage(index);
    }
    let call = planner
        .client(&planner.baggage(2))
        .say("/agents/home", "sent");
    mesh.kill();
    mesh.up();
    assert_eq!([reach(&planner, 0), reach(&planner, 1)], [["DENIED"; 2]; 2]);
    assert_eq!(reach(&planner, 2), ["sent"; 2]);
    mesh.cli(&["requests", "stop", call.header("kgents-event").unwrap()])
        .ended(0);
    assert_eq!(reach(&planner, 2), ["DENIED"; 2]);
}

/// `planner` may act alone, and `worker` may not. Both call on after their answer.
fn check_background_work(mesh: &Mesh, [planner, worker, home]: [&Relay; 3]) {
    let first = in_eu(mesh.client_of("ada")).say("/agents/worker", "call planner hello");
    assert_eq!(outcome(&first), "hello");
    assert_eq!(reach(planner, 0), ["sent", "DENIED"]);
    assert_eq!(reach(worker, 0), ["DENIED"; 2]);
    let relayed = say(
        &planner.client(&planner.baggage(0)),
        "home",
        "call abroad sent",
    );
    assert_eq!((relayed.as_str(), home.messages().len()), ("DENIED", 2));
    let request = first.header("kgents-event").unwrap();
    until("the refusals in the tree", || {
        (mesh.json(&["audit", "tree", request])["deniedCount"] == 3).then_some(())
    });
    let is_own = |it: &&serde_json::Value| {
        it["spec"]["action"]["target"] == "home" && it["spec"]["decision"]["outcome"] == "ALLOWED"
    };
    let chain = until("the background call", || {
        Some(
            mesh.trail()
                .iter()
                .filter(is_own)
                .map(|it| &it["metadata"]["chain"])
                .find(|it| !it.is_null())?
                .clone(),
        )
    });
    assert_eq!(
        json!([chain["invalid"], chain["onBehalfOf"]]),
        json!(["ENDED", null])
    );
}

#[test]
#[ignore = "slow"]
fn background_work_needs_act_alone_and_keeps_its_data_class() {
    let names = ["planner", "worker", "home", "abroad"];
    let mesh = start("delegation: {charge: origin}");
    let [planner, worker, home, _abroad] = names.map(|it| Relay::join(&mesh, it));
    check_background_work(&mesh, [&planner, &worker, &home]);
    let task = say(&mesh.client_of("ada"), "planner", "task");
    mesh.client_of("ada")
        .rpc("/agents/planner", "CancelTask", &json!({ "id": task }));
    assert_eq!(reach(&planner, 1), ["DENIED"; 2]);

    let mesh = start("delegation: {enforce: true}");
    let agents = pods(&mesh, names);
    check_background_work(&mesh, [0, 1, 2].map(|index| &agents[index].0));
}

#[test]
#[ignore = "slow"]
fn an_agents_follow_up_between_sidecars_keeps_the_class_and_the_cap() {
    let mesh = start("");
    let [(planner, _a), _worker, _home, _abroad] =
        pods(&mesh, ["planner", "worker", "home", "abroad"]);
    let plain = planner.client("");
    let turn = |task: &str, text| outcome(&send_with(&plain, "worker", text, ("taskId", task)));
    let classed = say(&in_eu(plain.clone()), "worker", "task");
    assert_eq!(turn(&classed, "call home sent"), "sent");
    assert_eq!(turn(&classed, "call home call abroad sent"), "DENIED");
    let capped = say(
        &plain.clone().with("x-kgents-cap", "calls=2"),
        "worker",
        "task",
    );
    assert_eq!(
        [turn(&capped, "one"), turn(&capped, "two")],
        ["one", "BUDGET_EXHAUSTED"]
    );
}

#[test]
#[ignore = "slow"]
fn a_call_waits_for_a_sibling_that_has_reserved_the_rest_of_the_cap() {
    let mesh = start("");
    let [planner, slow, _home] = ["planner", "slow", "home"].map(|it| Relay::join(&mesh, it));
    let refusal = mesh
        .client_of("ada")
        .with("x-kgents-cap", "tokens=0")
        .say("/agents/home", "no");
    let message = refusal.refusal().message;
    let reserved = message.rsplit(' ').next().unwrap();
    let cap = format!("tokens={reserved}");
    say(
        &mesh.client_of("ada").with("x-kgents-cap", &cap),
        "planner",
        "task",
    );
    let client = planner.client(&planner.baggage(0));
    thread::scope(|scope| {
        let first = scope.spawn(|| say(&client, "slow", "hold"));
        slow.baggage(0);
        let second = scope.spawn(|| say(&client, "home", "sent"));
        until("both calls", || {
            mesh.metrics()
                .contains("kgents_interactions_active 2")
                .then_some(())
        });
        slow.release();
        assert_eq!(
            [first, second].map(|it| it.join().unwrap()),
            ["released", "sent"]
        );
    });
}
