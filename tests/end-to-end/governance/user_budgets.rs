//! The default budget of each user, the alert at 80 %, and forecasts.

use std::sync::Barrier;
use std::thread;

use kgents_tests::mesh::leads;
use kgents_tests::process::free_address;
use kgents_tests::relay::Relay;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Answer, Client, Mesh, Postgres, Setup, until};
use serde_json::{Value, json};

use super::inference::{chat, generate, serving};
use super::{assert_has, budget};
use crate::database::standbys::interactions;

const POLICY: &str =
    r#"permit (principal, action in [Action::"use", Action::"observe"], resource);"#;

/// The spec of `mesh` with this default. Its window never ends, so no test meets a reset.
fn spec(per_user: &str) -> String {
    let per_user = per_user.replace(", ", ",");
    format!("tokens: 1000000, window: total, perUser: {per_user}")
}

/// A mesh whose model uses 110 tokens for 0.21 in each call.
fn setup(provider: &Scripted, mesh_budget: &str) -> Setup {
    let mut setup = serving(&[provider], mesh_budget);
    setup.yaml.push_str("currency: EUR\n");
    let policy = ("policies/all.cedar".to_owned(), POLICY.to_owned());
    setup.files.push(policy);
    setup
}

fn ask(client: &Client) -> Answer {
    client.post("/v1/chat/completions", &chat("m-1", false))
}

/// Calls the agent that reports these tokens. Returns whether it answered.
fn spend(client: &Client, tokens: u64) -> bool {
    let answer = client.say("/agents/parrot", &format!("use {tokens}"));
    answer.json().get("result").is_some()
}

fn spending(client: &Client) -> Value {
    client.get("/v1/me").json()["spending"].clone()
}

/// Writes a budget, and waits until the client has this limit.
fn write(mesh: &Mesh, (account, spec): (&str, &str), client: &Client, limit: Value) {
    mesh.write(&format!("budgets/{account}.yaml"), &budget(account, spec));
    until("the new limit", || {
        (spending(client)["limit"] == limit).then_some(())
    });
}

/// Waits until a viewer's status has exactly these alerts about budgets.
fn until_alerts(viewer: &Client, expected: &[&str]) {
    until(&format!("the alerts {expected:?}"), || {
        let status = viewer.get("/v1/status").json();
        let messages = status["alerts"].as_array().unwrap().iter();
        let messages = messages.map(|alert| alert["message"].as_str().unwrap());
        let of_budgets = messages.filter(|message| message.starts_with("budgets"));
        of_budgets.eq(expected.iter().copied()).then_some(())
    });
}

#[test]
fn the_default_budget_follows_its_configuration_and_outlasts_keys_and_a_kill() {
    let provider = Scripted::start(generate);
    let agent = Agent::start();
    let mut mesh = Mesh::with(setup(&provider, "tokens: 1000000, window: total"));
    mesh.add(&agent);
    let keys = [0, 1].map(|_| mesh.cli(&["keys", "create", "--user", "ada@example.com"]));
    let keys = keys.map(|created| created.ended(0).stdout.trim().to_owned());
    let client = |mesh: &Mesh, key: usize| Client::new(mesh.url(), Some(&keys[key]));
    let ada = client(&mesh, 0);
    assert!(spend(&ada, 600));
    write(&mesh, ("mesh", &spec("{tokens: 1000}")), &ada, json!(1000));
    assert!(spend(&ada, 1000));
    let refused = client(&mesh, 1).say("/agents/parrot", "hello").text();
    assert_has(&refused, "`users/ada@example.com` has 0 tokens available");
    assert_has(&refused, "limit is 1000 tokens: raise `perUser`");
    assert!(spend(&mesh.client_of("newcomer"), 7));

    mesh.kill();
    mesh.up();
    let ada = client(&mesh, 1);
    assert!(!spend(&ada, 1));
    let shown = mesh.json(&["budget", "show", "ada@example.com"]);
    assert_eq!(
        ["used", "limit", "is_default", "parent"].map(|field| shown[field].clone()),
        [json!(1000), json!(1000), json!(true), json!("mesh")]
    );
    assert_eq!(mesh.json(&["budget", "show", "mesh"])["used"], 1607);

    write(&mesh, ("mesh", &spec("{tokens: 1500}")), &ada, json!(1500));
    assert!(spend(&ada, 500) && !spend(&ada, 1));
    let own = "tokens: 9000, window: total, user: ada@example.com";
    write(&mesh, ("lead", own), &ada, json!(9000));
    assert!(spend(&ada, 2000));
    assert_eq!(spending(&ada)["account"], "lead");
    assert_eq!(
        spending(&ada)["tokens"],
        3500,
        "with her usage under the default"
    );
    let shown = mesh.json(&["budget", "show", "Ada@example.com"]);
    assert_eq!(shown["account"], "lead");
    until_alerts(&ada, &[]);

    let newcomer = mesh.client_of("newcomer");
    assert!(spend(&newcomer, 2000) && !spend(&newcomer, 1));
    let without = "tokens: 1000000, window: total";
    mesh.write("budgets/mesh.yaml", &budget("mesh", without));
    until("the end of the default", || {
        spend(&newcomer, 1).then_some(())
    });
}

#[test]
fn b_gent_reads_a_users_budget() {
    let provider = Scripted::start(generate);
    let agent = Agent::start();
    let mesh = Mesh::with(setup(&provider, &spec("{tokens: 1000}")));
    mesh.add(&agent);
    let say = |client: &Client, text: &str| client.say("/agents/b-gent", text).words();
    let about = |user: &str| format!("how many tokens does {user} have left?");
    let operator = mesh.client();
    for user in ["Bob.O'Neil+ci@Example.com", "build_20", "ada"] {
        let client = mesh.client_of(user);
        assert!(spend(&client, 300));
        let own = say(&client, "how much have I spent?");
        assert_has(&own, "You have spent 300 tokens");
        assert_has(&own, "It has 700 tokens left");
        let expected = format!("users/{} has 700 of 1,000", user.to_lowercase());
        assert_has(say(&operator, &about(user)), &expected);
    }
    let ada = mesh.client_of("ada");
    assert_has(say(&ada, &about("build_20")), "may not balance `build_20`");
    let unknown = say(&operator, &about("eve@example.com"));
    assert_has(unknown, "There is no account `eve@example.com`");
    write(
        &mesh,
        ("lead", "tokens: 9000, user: ada"),
        &ada,
        json!(9000),
    );
    assert_has(say(&operator, &about("ada")), "lead has 9,000 of 9,000");
}

#[test]
fn concurrent_model_calls_never_exceed_a_users_default() {
    let provider = Scripted::start(generate);
    let mesh = Mesh::with(setup(&provider, &spec("{tokens: 100000, cost: 3}")));
    let ada = mesh.client_of("ada");
    let start = Barrier::new(40);
    thread::scope(|scope| {
        for _ in 0..40 {
            scope.spawn(|| (start.wait(), ask(&ada)));
        }
    });
    while ask(&ada).status == 200 {}
    assert_has(ask(&ada).text(), "100000 tokens and a cost of 3");
    let me = ada.get("/v1/me").json();
    let cost = me["spending"]["cost"].as_f64().unwrap();
    assert!((2.5..=3.0).contains(&cost), "{me}");
    assert_eq!(me["spending"]["cost_limit"], 3.0);
    assert_eq!(me["currency"], "EUR");
    let shown = mesh.json(&["budget", "show", "mesh"]);
    assert_eq!(shown["cost_used"], cost);
    assert_eq!(ask(&mesh.client_of("bob")).status, 200);
    let text = |account| mesh.cli(&["budget", "show", account]).ended(0).stdout;
    assert_has(text("bob"), "0.2100 of 3 EUR");
    assert_has(text("mesh"), "100,000 tokens and 3 EUR");
}

#[test]
fn one_alert_counts_the_budgets_with_80_percent_used_and_names_them_to_those_who_may_see_them() {
    let provider = Scripted::start(generate);
    let agent = Agent::start();
    let mut setup = setup(&provider, &spec("{tokens: 1000}"));
    let soft = budget(
        "kim",
        "tokens: 9000, window: total, cost: 0.25, warnOnly: true",
    );
    setup.files.push(("budgets/kim.yaml".to_owned(), soft));
    let mesh = Mesh::with(setup);
    mesh.add(&agent);
    let [ada, kim, viewer] = ["ada", "kim", "viewer"].map(|name| mesh.client_of(name));
    assert!(spend(&ada, 799));
    // The cost of 0.21 is 84 % of kim's limit.
    assert_eq!(ask(&kim).status, 200);
    until_alerts(&viewer, &["budgets with at least 80% used: 1"]);
    assert!(spend(&ada, 1));
    until_alerts(&viewer, &["budgets with at least 80% used: 2"]);
    assert_has(
        mesh.cli(&["status"]).ended(0).stdout,
        "80% used: 2 (kim, users/ada)",
    );
    let metrics = mesh.metrics();
    let series: Vec<_> = metrics
        .lines()
        .filter(|line| line.contains("NearLimit") && !line.contains("subject"))
        .collect();
    assert!(
        series.len() == 1 && series[0].ends_with(" 1.0"),
        "{series:?}"
    );
    assert!(spend(&ada, 200));
    let both = ["budgets used up: 1", "budgets with at least 80% used: 1"];
    until_alerts(&viewer, &both);

    let defaults = |client: &Client| {
        let list = client.get("/v1/budgets").json();
        let all = list["budgets"].as_array().unwrap().iter();
        let defaults = all.filter(|budget| budget["is_default"] == true);
        Value::from_iter(defaults.map(|budget| budget["account"].clone()))
    };
    assert_eq!(defaults(&viewer), json!(["users/viewer"]));
    assert_eq!(defaults(&mesh.client())[0], "users/ada");
}

#[test]
fn the_alert_about_a_default_budget_ends_when_its_user_is_removed() {
    let provider = Scripted::start(generate);
    let agent = Agent::start();
    let mesh = Mesh::with(setup(&provider, &spec("{tokens: 1000}")));
    mesh.add(&agent);
    let viewer = mesh.client_of("viewer");
    assert!(spend(&mesh.client_of("ada@example.com"), 1000));
    until_alerts(&viewer, &["budgets used up: 1"]);
    let removal = ["access", "remove-user", "ada@example.com"];
    mesh.cli(&removal).ended(0);
    until_alerts(&viewer, &[]);
}

#[test]
fn a_forecast_is_for_the_end_of_the_budgets_own_window() {
    let provider = Scripted::start(generate);
    let mut setup = setup(&provider, "tokens: 1000, window: total");
    // At any time, the day has begun long enough ago in one of the zones.
    let accounts = [("ada", "UTC"), ("bob", "Asia/Tokyo")];
    for (name, zone) in accounts {
        let file = budget(name, &format!("tokens: 100000, timeZone: {zone}"));
        setup.files.push((format!("budgets/{name}.yaml"), file));
    }
    let mesh = Mesh::with(setup);
    let endless = mesh.json(&["budget", "show", "mesh"]);
    assert!(endless["forecast"].is_null() && endless["window_start_ms"].is_null());
    let shown = accounts.map(|(name, _)| {
        assert_eq!(ask(&mesh.client_of(name)).status, 200);
        mesh.json(&["budget", "show", name])
    });
    let has_hours_left = |it: &&Value| it["resets_in_ms"].as_u64() > Some(3_600_000);
    let mut with_forecast = shown.iter().filter(|it| !it["forecast"].is_null());
    let shown = with_forecast.find(has_hours_left).unwrap();
    let number = |pointer: &str| shown.pointer(pointer).unwrap().as_f64().unwrap();
    let length_ms = number("/forecast/at_ms") - number("/window_start_ms");
    assert_eq!(length_ms, 86_400_000.0);
    let elapsed = 1.0 - number("/resets_in_ms") / length_ms;
    assert!((number("/forecast/tokens") - 110.0 / elapsed).abs() <= 1.0);
    let end = kgents_audit::timestamp(number("/forecast/at_ms") as u64).replace('T', " ");
    let text = mesh.cli(&["budget", "show", shown["account"].as_str().unwrap()]);
    assert_has(text.stdout, &format!(" EUR by {} UTC", &end[..16]));
}

#[test]
fn what_an_agent_spends_for_a_user_counts_towards_her_default() {
    for charge in ["caller", "origin"] {
        let provider = Scripted::start(generate);
        let agent = Agent::start();
        let mut setup = setup(&provider, &spec("{tokens: 1000}"));
        setup.yaml += &format!("delegation: {{charge: {charge}}}\n");
        let mesh = Mesh::with(setup);
        mesh.add(&agent);
        let _planner = Relay::join(&mesh, "planner");
        let ada = mesh.client_of("ada");
        ada.say("/agents/planner", "call parrot use 400");
        assert_eq!(spending(&ada)["tokens"], 400, "{charge}");
        assert_eq!(mesh.json(&["budget", "show", "mesh"])["used"], 400);
    }
}

#[test]
fn a_default_or_a_user_that_cannot_apply_is_refused_with_its_fix() {
    for (account, spec, expected) in [
        (
            "team",
            "perUser: {tokens: 5}",
            "move `perUser` to its Budget",
        ),
        ("mesh", "perUser: {tokens: 0}", "spec.perUser.tokens"),
        ("mesh", "user: ada", "give the user another account"),
        ("team", "user: a/b", "expected an email address"),
        ("team", "user: kim", "already pays from `lead`"),
    ] {
        let mesh = Mesh::folders(Setup::default());
        mesh.write("budgets/lead.yaml", &budget("lead", "tokens: 9, user: kim"));
        let file = budget(account, &format!("tokens: 9, {spec}"));
        mesh.write(&format!("budgets/{account}.yaml"), &file);
        assert_has(mesh.refuses_to_start().stderr, expected);
    }
}

#[test]
#[ignore = "slow"]
fn the_default_budget_holds_on_a_standby_and_after_a_failover() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let provider = Scripted::start(generate);
    let agent = Agent::start();
    let [mut leader, standby] = [0, 1].map(|_| {
        Mesh::with(Setup {
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..setup(&provider, &spec("{tokens: 1000}"))
        })
    });
    leader.add(&agent);
    let [ada, bob] = ["ada", "bob"].map(|user| leader.token(&["--user", user]));
    let [ada, bob] = [ada, bob].map(|token| Client::new(standby.url(), Some(&token)));
    let before = interactions(&standby);
    until("the standby to serve a call", || {
        (spend(&ada, 0) && interactions(&standby) > before).then_some(())
    });
    assert_eq!(ask(&ada).status, 200);
    assert!(spend(&ada, 890));
    until("the charges", || {
        (spending(&ada)["tokens"] == 1000).then_some(())
    });
    assert!(!spend(&ada, 1));
    leader.kill();
    until("a new leader", || leads(&standby).then_some(()));
    until("bob's call", || spend(&bob, 1).then_some(()));
    assert_has(ada.say("/agents/parrot", "hi").text(), "`users/ada` has 0");
    assert_eq!(ask(&ada).status, 429);
}
