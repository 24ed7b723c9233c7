//! Searches and totals by user include the calls that agents made for her.

use std::time::{SystemTime, UNIX_EPOCH};

use kgents_tests::relay::Relay;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh, process, until};
use serde_json::{Value, json};

use crate::delegation::{say, setup};
use crate::governance::assert_has;
use crate::governance::inference::generate;
use crate::login::hosted::Hosted;

const ADA: &str = "ada@acme.example";
const BOB: &str = "bob@acme.example";

/// A mesh with a model, three agents, and an issuer that names its users by a number.
struct Company {
    mesh: Mesh,
    issuer: Hosted,
    _provider: Scripted,
    _agents: [Relay; 3],
}

impl Company {
    fn start() -> Self {
        let provider = Scripted::start(generate);
        let issuer = Hosted::start();
        let prices = json!({"m": {"input": 1000, "output": 2000}});
        let model =
            json!({"url": format!("{}/v1", provider.url), "models": ["m"], "prices": prices});
        let oauth = json!({"issuer": issuer.http.url, "keys": "keys.json", "audience": "mesh", "subject": "sub"});
        let mut setup = setup(&format!("providers: {{ p: {model} }}\noauth: {oauth}"), "");
        let keys = issuer.state().key_set().to_string();
        setup.files.push(("keys.json".into(), keys));
        let mesh = Mesh::with(setup);
        let agents = ["planner", "writer", "resting"].map(|name| Relay::join(&mesh, name));
        Self {
            mesh,
            issuer,
            _provider: provider,
            _agents: agents,
        }
    }

    fn user(&self, sub: &str, email: &str, is_verified: bool) -> Client {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let claims = json!({
            "iss": self.issuer.http.url, "aud": "mesh", "sub": sub, "email": email,
            "email_verified": is_verified, "iat": now.as_secs(), "exp": now.as_secs() + 3600,
        });
        Client::new(self.mesh.url(), Some(&self.issuer.state().sign(&claims)))
    }
}

/// The calls among these events, as `CALLER>TARGET` and sorted.
fn calls(found: &Value) -> Vec<String> {
    let events = found["events"].as_array().unwrap().iter();
    let specs = events.map(|event| &event["spec"]);
    let mut calls: Vec<String> = specs
        .filter(|spec| spec["action"]["type"] == "INVOKE" || spec["action"]["type"] == "INFER")
        .map(|spec| format!("{}>{}", spec["agent"]["name"], spec["action"]["target"]))
        .map(|call| call.replace('"', ""))
        .collect();
    calls.sort();
    calls
}

#[test]
fn a_search_by_address_finds_the_calls_made_for_her_and_one_by_agent_its_own() {
    let mut company = Company::start();
    let ada = company.user("7", ADA, true);
    assert_eq!(say(&ada, "planner", "call writer model m"), "200");
    let bob = company.user("8", BOB, true);
    assert_eq!(say(&bob, "planner", "call writer hello"), "hello");
    assert_eq!(say(&bob, "planner", "alone resting hello"), "hello");
    let impostor = company.user("9", ADA, false);
    assert_eq!(say(&impostor, "planner", "call writer hello"), "hello");
    company.mesh.restart();

    let mesh = &company.mesh;
    let of_ada = ["oauth.7>planner", "planner>writer", "writer>model:m"];
    let search = |name| calls(&mesh.json(&["audit", "search", "--caller", name]));
    assert_eq!(search("Ada@acme.example"), of_ada);
    assert_eq!(search("oauth.7"), of_ada);
    let of_bob = ["oauth.8>planner", "oauth.8>planner", "planner>writer"];
    assert_eq!(search(BOB), of_bob);
    let to_writer = "planner>writer";
    let of_planner = ["planner>resting", to_writer, to_writer, to_writer];
    assert_eq!(search("planner"), of_planner);

    let mut remote = mesh.command();
    remote.env("KGENTS_TOKEN", mesh.token(&[]));
    remote.args(["--server", mesh.url(), "-o", "json"]);
    let found = process::run(remote.args(["audit", "search", "--caller", ADA])).unwrap();
    assert_eq!(calls(&serde_json::from_str(&found).unwrap()), of_ada);

    let export = ["audit", "export", "-", "--caller", ADA];
    assert_has(mesh.cli(&export).ended(0).stdout, "model:m");
    let operator = mesh.client();
    let found = operator.get(&format!("/v1/audit/events?caller={ADA}"));
    assert_eq!(calls(&found.json()), of_ada);
    let total = until("the statistics", || {
        let mut stats = mesh.json(&["stats", "--user", ADA]);
        (stats["complete"] == true).then(|| stats["total"].take())
    });
    assert_eq!([&total["calls"], &total["cost"]], [&json!(3), &json!(0.03)]);
    let listed = operator.get(&format!("/v1/calls?user={ADA}")).json();
    assert_eq!(listed["calls"].as_array().unwrap().len(), 3);

    let ask = |question: String| operator.say("/agents/n-gent", &question).words();
    assert_has(
        ask(format!("did {ADA} call writer?")),
        "planner called writer 1 time for oauth.7",
    );
    assert_has(ask(format!("activity of {ADA}")), "model:m, for oauth.7");
}

#[test]
#[ignore = "slow"]
fn a_users_own_totals_include_the_calls_made_for_her_without_their_names() {
    let company = Company::start();
    let ada = company.user("7", ADA, true);
    let bob = company.user("8", BOB, true);
    for user in [&ada, &bob, &bob] {
        assert_eq!(say(user, "planner", "call writer model m"), "200");
    }
    company.mesh.until_trained(|_| true);
    let ask = |question| ada.say("/agents/n-gent", question).words();

    let cost = ada
        .say("/agents/b-gent", "What did the model calls cost?")
        .words();
    assert_has(&cost, "(on your behalf): 1 call, 20 tokens, cost 0.0300");
    assert!(!cost.contains("- m:"), "{cost}");
    // A filter must not reveal the agents behind `planner`.
    assert_has(ask("who called writer?"), "among your own: 0.");
    assert_has(ask("activity of writer"), "among your own: 0");
    assert_has(ask("how many calls did writer make?"), "0 answered");
}

#[test]
fn why_explains_the_last_failure_of_a_call_made_for_her_if_she_may_know_its_target() {
    let company = Company::start();
    company.mesh.json(&["agents", "pause", "resting"]);
    let ada = company.user("7", ADA, true);
    let bob = company.user("8", BOB, true);
    let cause = |user: &Client| user.get("/v1/why").json()["cause"].take();

    assert_ne!(say(&ada, "planner", "call resting hello"), "hello");
    assert_ne!(say(&bob, "planner", "call unknown hello"), "hello");
    let found = cause(&ada);
    assert_eq!([&found["target"], &found["code"]], ["resting", "PAUSED"]);
    assert_eq!(cause(&bob), Value::Null);
}
