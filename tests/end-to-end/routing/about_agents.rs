//! Questions about an agent or a user get their own answer or none, and never call the agent.

use std::time::{SystemTime, UNIX_EPOCH};

use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh, Setup};
use serde_json::json;

use super::{Agents, Card, FLIGHTS, HOTELS, route, turn, with_encoder};
use crate::login::hosted::Hosted;

const EXPENSES: Card = (
    "expense-agent",
    "Files expense claims.",
    &["submit my receipt"],
);
const WEATHER: Card = ("weather", "Forecasts the weather.", &[]);
const POLICIES: &str = r#"
@id("no-eve")
forbid (principal == User::"eve", action == Action::"invoke", resource == Agent::"hotels");
@id("review") @approval("a manager looks")
forbid (principal == User::"bob", action == Action::"invoke", resource == Agent::"expense-agent");
@id("no-audit-for-sam")
forbid (principal == User::"sam", action, resource == Agent::"n-gent");
"#;

fn setup(agents: &Agents) -> Setup {
    let mut setup = agents.with(Setup::default(), &[HOTELS, EXPENSES, WEATHER]);
    setup
        .files
        .push(("policies/more.cedar".to_owned(), POLICIES.to_owned()));
    setup
}

#[track_caller]
fn check(client: &Client, path: &str, question: &str, part: &str) {
    let answer = client.say(path, question).words();
    assert!(answer.contains(part), "{question}: {answer}");
}

#[test]
fn a_question_about_an_agent_gets_its_own_answer_and_calls_no_agent() {
    let agents = Agents::start();
    let broken = Agents(Scripted::start(|_, reply| reply.head(500, &[])));
    let mut setup = setup(&agents);
    let flights = broken.card(FLIGHTS.0, FLIGHTS);
    setup
        .files
        .push(("agents/flights.json".to_owned(), flights));
    let mesh = Mesh::with(setup);
    mesh.until_trained(|_| true);
    for (user, agent) in [
        ("bob", "hotels"),
        ("bob", "hotels"),
        ("ada@example.com", "hotels"),
        ("bob", "flights"),
        ("eve", "hotels"),
    ] {
        mesh.client_of(user)
            .say(&format!("/agents/{agent}"), "hello");
    }
    mesh.cli(&["agents", "pause", "weather"]).ended(0);
    let calls = || {
        let all = [&agents, &broken]
            .map(|server| server.0.received())
            .concat();
        all.iter()
            .filter(|one| one.json()["params"].is_object())
            .count()
    };
    let before = calls();
    let operator = mesh.client();
    for (question, part) in [
        (
            "did bob call hotels?",
            "by `bob` to `hotels` since yesterday: 2.",
        ),
        (
            "did Ada@example.com ever call hotels?",
            "whole audit log: 1.",
        ),
        (
            "did zed call hotels?",
            "by `zed` to `hotels` since yesterday: 0.",
        ),
        ("did bob call hotels last month?", "last month (UTC): 0."),
        ("who caled hotels in the last hour?", "in the last hour: 3."),
        ("who calls the expense agent?", "to `expense-agent`"),
        ("why is flights failing?", "bob called flights"),
        ("why is hotels failing?", "no failed request to `hotels`"),
        (
            "why was zed denied?",
            "No request was denied, of those by `zed`",
        ),
        ("why can't eve call hotels?", "no-eve"),
        ("why is weather failing?", "`weather` is paused"),
        ("is weather down?", "`weather` is paused"),
        (
            "what can bob do?",
            "bob needs approval for the agent expense-agent",
        ),
        ("who can call hotels?", "everyone may use the agent hotels"),
        (
            "can bob call the expense agent?",
            "`review` requires approval",
        ),
        ("is hotels available?", "health of `hotels`"),
        (
            "how much did hotels cost today?",
            "model calls by `hotels` today",
        ),
        ("which policies apply to eve?", "The access of `eve`"),
        ("which policy blocks eve?", "no-eve"),
        ("hotels is down, why?", "no-eve"),
        ("why is gpt-5 failing?", "--target model:gpt-5"),
        ("who called hotles?", "named no agent"),
        ("who did not call hotels?", "cannot answer"),
        ("who except bob called hotels?", "cannot answer"),
        ("was hotels down yesterday?", "cannot answer"),
        ("who owns the hotels agent?", "cannot answer"),
    ] {
        check(&operator, "/", question, part);
    }
    check(
        &operator,
        "/agents/t-gent",
        "why was I denied?",
        "No request was denied",
    );
    let refusal = mesh
        .client_of("sam")
        .say("/", "did bob call hotels?")
        .refusal();
    assert!(refusal.message.contains("`n-gent`"), "{}", refusal.message);
    assert_eq!(calls(), before);
    assert_eq!(turn(&operator, "c1", HOTELS.2[0]), "hotels");
    assert_eq!(turn(&operator, "c1", "why is hotels failing?"), "n-gent");
}

#[test]
fn b_gent_says_which_times_it_cannot_tell() {
    let mesh = Mesh::start();
    let operator = mesh.client();
    operator.say("/agents/b-gent", "allocate 2000 tokens to research");
    for (question, part) in [
        (
            "how many tokens did research use yesterday?",
            "cannot answer",
        ),
        (
            "how much has research spent this week?",
            "cannot tell the usage of this week",
        ),
        ("who spent the most tokens on hotels?", "`hotels`"),
    ] {
        check(&operator, "/agents/b-gent", question, part);
    }
}

#[test]
fn a_login_with_a_custom_prefix_is_found_by_her_address() {
    let agents = Agents::start();
    let issuer = Hosted::start();
    let mut setup = setup(&agents);
    let oauth = json!({
        "issuer": issuer.http.url, "keys": "keys.json", "audience": "mesh", "subject": "email", "prefix": "acme.",
    });
    setup.yaml.push_str(&format!("oauth: {oauth}\n"));
    let budget = json!({
        "apiVersion": "policy.kgents.io/v1", "kind": "Budget", "metadata": {"name": "mesh"},
        "spec": {"account": "mesh", "tokens": 1_000_000, "window": "total", "perUser": {"tokens": 70_000}},
    });
    setup.files.extend([
        ("keys.json".to_owned(), issuer.state().key_set().to_string()),
        ("budgets/mesh.yaml".to_owned(), budget.to_string()),
    ]);
    let mesh = Mesh::with(setup);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let claims = json!({
        "iss": issuer.http.url, "aud": "mesh", "sub": "1", "email": "ada@acme.example",
        "email_verified": true, "iat": now, "exp": now + 3600,
    });
    let ada = Client::new(mesh.url(), Some(&issuer.state().sign(&claims)));
    check(&ada, "/agents/hotels", "hello", "Done.");
    let operator = mesh.client();
    let question = "how many tokens does ada@acme.example have left?";
    check(
        &operator,
        "/agents/b-gent",
        question,
        "of 70,000 tokens left",
    );
    let question = "did ada@acme.example call hotels?";
    check(&operator, "/agents/n-gent", question, "since yesterday: 1.");
}

#[track_caller]
fn expect_pause(mesh: &Mesh, agent: &str, question: &str) {
    mesh.cli(&["agents", "pause", agent]).ended(0);
    let error = mesh.cli(&["ask", question]).ended(3).stderr;
    let hint = format!("kgents agents resume {agent}");
    assert!(
        error.contains("is paused") && error.contains(&hint),
        "{error}"
    );
    assert!(!error.contains("rephrase"), "{error}");
}

#[test]
fn ask_names_the_pause_of_the_agent_that_fits() {
    let agents = Agents::start();
    let mesh = Mesh::with(setup(&agents));
    mesh.until_trained(|_| true);
    expect_pause(&mesh, "hotels", HOTELS.2[0]);
    expect_pause(&mesh, "weather", "forecast the weather");
}

#[test]
#[ignore = "slow"]
fn a_request_that_has_an_agents_name_still_reaches_it() {
    let agents = Agents::start();
    let Some(mesh) = with_encoder(agents.with(Setup::default(), &[HOTELS, FLIGHTS])) else {
        return;
    };
    for (text, agent) in [
        ("ask hotels for a room", "hotels"),
        ("are there hotels in Rome?", "hotels"),
        ("can I use hotels in Dublin for three nights?", "hotels"),
        ("are hotels available in Paris?", "hotels"),
        ("how much do hotels cost in Rome?", "hotels"),
        ("why is my flight late?", "flights"),
        ("are flights running today?", "flights"),
    ] {
        assert_eq!(route(&mesh.client(), text)["agent"], agent, "{text}");
    }
}

#[test]
#[ignore = "slow"]
fn a_named_agent_that_the_caller_may_not_use_is_neither_chosen_nor_suggested() {
    let agents = Agents::start();
    let Some(mesh) = with_encoder(setup(&agents)) else {
        return;
    };
    for text in ["hotels please", "a room in one of the hotels"] {
        let decision = route(&mesh.client_of("eve"), text);
        assert_ne!(decision["agent"], "hotels", "{decision}");
        let others = decision["alternatives"].to_string();
        assert!(!others.contains("hotels"), "{decision}");
    }
}
