//! The totals over time of a real mesh, compared with its trail, its budget and its report.

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::{Value, json};

use crate::governance::inference::{chat, generate, serving};
use crate::governance::{assert_has, report};

const USERS: [&str; 3] = ["ada", "bob", "cy"];

fn answer(request: &Received, reply: &mut Reply) {
    if request.json()["model"] == "m-missing" {
        reply.head(400, &[])
    } else {
        generate(request, reply)
    }
}

pub fn stats(client: &Client, query: &str) -> Value {
    until("the trail to be counted", || {
        Some(client.get(&format!("/v1/stats?{query}")).json()).filter(|it| it["complete"] != false)
    })
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn check(mesh: &Mesh) {
    let found = stats(&mesh.client(), "by=user");
    let total = &found["total"];
    let trail = mesh.trail();
    let report = report(mesh, &[]);
    let account = mesh.json(&["budget", "show", "mesh"]);
    let tokens = |it: &Value| number(&it["agent_tokens"]) + number(&it["model_tokens"]);
    assert_eq!(
        json!([tokens(total), total["cost"]]),
        json!([account["used"], account["cost_used"]])
    );
    let specs = trail.iter().map(|event| &event["spec"]);
    let calls =
        specs.filter(|it| it["action"]["type"] == "INVOKE" || it["action"]["type"] == "INFER");
    assert_eq!(total["calls"], calls.clone().count());
    for row in found["rows"].as_array().unwrap() {
        let own = calls
            .clone()
            .filter(|it| it["agent"]["name"] == row["user"]);
        let with = |outcome: &str| {
            own.clone()
                .filter(|it| it["decision"]["outcome"] == outcome)
                .count()
        };
        assert_eq!(
            json!([row["calls"], row["failures"], row["denials"]]),
            json!([own.clone().count(), with("FAILED"), with("DENIED")])
        );
        let mut consumers = account["top_consumers"].as_array().unwrap().iter();
        let consumed = consumers.find(|it| it[0] == row["user"]);
        assert_eq!(tokens(row), consumed.map_or(0, |it| number(&it[1])));
        let mut reported = report["spending"]["by_original_caller"]
            .as_array()
            .unwrap()
            .iter();
        let line = reported
            .find(|it| it["caller"] == row["user_id"])
            .unwrap_or(&Value::Null);
        let cost_micros = (row["cost"].as_f64().unwrap() * 1e6).round() as u64;
        assert_eq!(
            [
                number(&line["calls"]),
                tokens(line),
                number(&line["cost_micros"])
            ],
            [
                number(&row["calls"]) - number(&row["denials"]),
                tokens(row),
                cost_micros
            ]
        );
    }
}

#[test]
fn totals_agree_with_the_trail_the_budget_and_the_report_through_kills_and_rebuilds() {
    let provider = Scripted::start(answer);
    let agent = Agent::start();
    let mut mesh = Mesh::with(serving(&[&provider], "tokens: 10000000, window: total"));
    mesh.add(&agent);
    let tokens = USERS.map(|it| mesh.token(&["--user", it]));
    let mut rng = fastrand::Rng::with_seed(7);
    for round in 0..4 {
        for _ in 0..25 {
            let client = Client::new(mesh.url(), rng.choice(&tokens).map(String::as_str));
            let model = rng
                .choice(["m-1", "m-2", "m-missing", "m-large", "unknown"])
                .unwrap();
            match rng.u8(..6) {
                0 => client.say("/agents/parrot", "fail"),
                1 => client.say("/agents/nobody", "hello"),
                2 => client.say("/agents/parrot", &format!("use {}", rng.u16(..900))),
                _ => client.post("/v1/chat/completions", &chat(model, rng.bool())),
            };
        }
        match round {
            0 => assert_eq!(
                mesh.client().post("/v1/stats/rebuild", &json!({})).status,
                200
            ),
            1 => {
                mesh.kill();
                mesh.up();
            }
            _ => mesh.restart(),
        }
        // A report covers only what a checkpoint has signed, as a start does.
        if round > 0 {
            check(&mesh);
        }
    }
}

#[test]
fn a_member_gets_her_own_figures_and_calls_and_cannot_rebuild() {
    let provider = Scripted::start(answer);
    let agent = Agent::start();
    let mut setup = serving(&[&provider], "tokens: 100000");
    setup.yaml.push_str("currency: EUR\n");
    let mesh = Mesh::with(setup);
    mesh.add(&agent);
    let [bob, cy] = ["bob", "cy"].map(|name| mesh.client_of(name));
    let event = bob
        .say("/agents/parrot", "use 5")
        .header("kgents-event")
        .map(str::to_owned);
    cy.say("/agents/parrot", "use 70");
    cy.post("/v1/chat/completions", &chat("m-1", false));

    cy.say("/", "zzz qqq");
    assert_eq!(stats(&cy, "agent=(none)")["total"]["calls"], 1);

    let own = stats(&bob, "by=user");
    assert_eq!(
        json!([
            own["own_only"],
            own["currency"],
            own["total"]["agent_tokens"]
        ]),
        json!([true, "EUR", 5])
    );
    assert_eq!(stats(&bob, "user=cy")["total"]["calls"], 0);
    let calls = bob.get("/v1/calls").json()["calls"].clone();
    assert_eq!(json!([calls[0]["event"], calls[1]]), json!([event, null]));
    assert_eq!(
        mesh.client().get("/v1/calls?user=cy&model=m-1").json()["calls"][0]["cost"],
        0.21
    );
    assert_eq!(bob.post("/v1/stats/rebuild", &json!({})).status, 403);
    assert_eq!(mesh.anonymous_client().get("/v1/stats").status, 401);
    let refused = bob.get("/v1/stats?since=last+week");
    assert_eq!(refused.status, 400);
    assert_has(refused.text(), "write it like 90m, 7d");
}
