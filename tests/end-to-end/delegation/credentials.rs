//! The credentials that name a request's user: exchanged tokens, and the `act` claim of SVIDs.

mod mcp;
pub mod servers;
pub mod third_party;

use std::thread;

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{DecodingKey, Validation};
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Mesh, Setup, until};
use serde_json::{Value, json};

use super::sidecars::pods;
use super::{say, setup};
use crate::governance::assert_has;
use servers::{BASIC, Login};

/// The secret of the OAuth client `mesh`.
const SECRET: &str = "s3cret";

/// A mesh that enforces delegation and trusts this issuer.
fn with_oauth(issuer: &str, keys: &str, cards: Vec<(String, String)>) -> Setup {
    let oauth = json!({"issuer": issuer, "keys": keys, "audience": "mesh", "subject": "preferred_username"});
    let mut setup = setup(
        &format!("delegation: {{enforce: true}}\noauth: {oauth}"),
        "",
    );
    setup.files.push(("secret".to_owned(), SECRET.to_owned()));
    setup.files.extend(cards);
    setup
}

fn exchange(token_url: &str, mut keys: Value) -> Value {
    keys["tokenUrl"] = json!(token_url);
    keys["clientId"] = json!("mesh");
    keys["secretFile"] = json!("secret");
    json!({"tokenExchange": keys})
}

pub fn card(name: &str, interface: Value, credentials: Value) -> (String, String) {
    let spec = json!({"description": "", "interfaces": [interface], "credentials": credentials});
    let card = json!({"apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": name}, "spec": spec});
    (format!("agents/{name}.json"), card.to_string())
}

fn agent_card(name: &str, agent: &Relay, credentials: Value) -> (String, String) {
    let url = format!("{}/rpc", agent.url());
    card(name, json!({"url": url}), credentials)
}

/// The bearer token of each message that an agent has received.
fn bearers(agent: &Relay) -> Vec<String> {
    let messages = agent.messages().into_iter();
    let bearers = messages.map(|it| it.header("authorization").replace("Bearer ", ""));
    bearers.collect()
}

/// The claims of a token for `audience`, which one key of this JWKS must have signed.
fn verified(token: &str, key_set: &Value, audience: &str) -> Value {
    let header = jsonwebtoken::decode_header(token).unwrap();
    let mut keys = key_set["keys"].as_array().unwrap().iter();
    let key = keys.find(|key| key["kid"].as_str() == header.kid.as_deref());
    let key: Jwk = serde_json::from_value(key.unwrap().clone()).unwrap();
    let mut rules = Validation::new(header.alg);
    rules.set_audience(&[audience]);
    let key = DecodingKey::from_jwk(&key).unwrap();
    let decoded = jsonwebtoken::decode::<Value>(token, &key, &rules);
    decoded.unwrap().claims
}

/// Asserts that no part of these secrets is in the log, the trail or a message to `agents`.
#[track_caller]
fn assert_hidden(mesh: &Mesh, agents: &[&Relay], secrets: &[&str]) {
    let messages: Vec<_> = agents.iter().map(|agent| agent.messages()).collect();
    let seen = format!(
        "{} {} {messages:?}",
        mesh.log(),
        json!(mesh.trail_with_intents())
    );
    for secret in secrets {
        // The log has only the start of an error response.
        let start = secret.get(..100).unwrap_or(secret);
        assert!(!seen.contains(start), "{secret} in {seen}");
    }
}

#[test]
fn the_act_claim_of_an_svid_names_the_callers_with_the_latest_outermost() {
    let files = Relay::start("files");
    let mut setup = setup("", "");
    setup.files.push(agent_card("files", &files, json!("svid")));
    let mesh = Mesh::with(setup);
    let _planner = Relay::join(&mesh, "planner");
    for user in ["ada", "bob"] {
        assert_eq!(say(&mesh.client_of(user), "planner", "call files hi"), "hi");
    }
    assert_eq!(say(&mesh.client_of("ada"), "files", "hi"), "hi");

    let keys = mesh.page("/.well-known/svid-jwks.json").json();
    let id = |path: &str| format!("spiffe://mesh.local/{path}");
    let act = |token: &String| {
        let claims = verified(token, &keys, &id("agents/files"));
        assert_eq!(claims["sub"], id("gateways/mesh"));
        claims["act"].clone()
    };
    assert_eq!(
        bearers(&files).iter().map(act).collect::<Vec<_>>(),
        [
            json!({"sub": id("agents/planner"), "act": {"sub": id("users/ada")}}),
            json!({"sub": id("agents/planner"), "act": {"sub": id("users/bob")}}),
            json!({"sub": id("users/ada")}),
        ]
    );
}

#[test]
fn a_token_is_exchanged_once_for_each_user_and_audience_until_it_expires() {
    let login = Login::start();
    let files = Relay::start("files");
    let mail = Relay::start("mail");
    let cards = [("files", &files), ("mail", &mail)]
        .map(|(name, agent)| agent_card(name, agent, login.exchange(json!({"audience": name}))));
    let mesh = Mesh::with(login.setup(cards.into()));
    let planner = Relay::join(&mesh, "planner");
    let [ada, bob, brief] = ["ada", "bob", "brief"].map(|name| login.user(&mesh, name));
    thread::scope(|scope| {
        for (name, client) in [("ada", &ada.0), ("bob", &bob.0)].repeat(6) {
            let script = format!("call files I-am-{name}");
            scope.spawn(move || assert_has(say(client, "planner", &script), name));
        }
    });
    assert_eq!(files.messages().len(), 12);
    for (message, bearer) in files.messages().iter().zip(bearers(&files)) {
        let user = bearer.strip_suffix("-for-files").unwrap();
        assert_has(&message.body, &format!("I-am-{user}"));
    }

    for client in [&ada.0, &ada.0, &brief.0, &brief.0] {
        assert_eq!(say(client, "planner", "call mail hi"), "hi");
    }
    let expected = ["ada", "ada", "brief", "brief"].map(|user| format!("{user}-for-mail"));
    assert_eq!(bearers(&mail), expected);
    let tokens = [&ada, &bob, &brief].map(|(_, token)| token.as_str());
    assert_eq!(tokens.map(|token| login.exchanges(token)), [2, 1, 2]);
    assert_hidden(&mesh, &[&planner, &files, &mail], &tokens);
    assert_hidden(&mesh, &[&planner], &["-for-files", "-for-mail", SECRET]);
}

#[test]
fn the_users_token_is_exchanged_behind_two_sidecars() {
    let login = Login::start();
    let files = Relay::start("files");
    let credentials = login.exchange(json!({"audience": "files"}));
    let mesh = Mesh::with(login.setup(vec![agent_card("files", &files, credentials)]));
    let [(planner, _a), (helper, _b)] = pods(&mesh, ["planner", "helper"]);
    for name in ["ada", "bob"] {
        let (client, token) = login.user(&mesh, name);
        assert_eq!(say(&client, "planner", "call helper call files hi"), "hi");
        assert_hidden(&mesh, &[&planner, &helper], &[&token]);
    }
    assert_eq!(bearers(&files), ["ada-for-files", "bob-for-files"]);
}

#[test]
fn each_grant_has_its_own_request_form() {
    let login = Login::start();
    let agent = Relay::start("files");
    let standard = json!({"audience": "files", "scope": "read write"});
    let entra =
        json!({"grant": "onBehalfOf", "clientAuth": "post", "scope": "api://files/.default"});
    let cards = [("standard", standard), ("entra", entra)]
        .map(|(name, keys)| agent_card(name, &agent, login.exchange(keys)));
    let mesh = Mesh::with(login.setup(cards.into()));
    let (ada, token) = login.user(&mesh, "ada");
    for name in ["standard", "entra"] {
        assert_eq!(say(&ada, name, "hi"), "hi");
    }
    assert_eq!(bearers(&agent), ["ada-for-files", "ada-for-scope"]);

    let requests = login.http.received();
    let urn = "urn%3Aietf%3Aparams%3Aoauth%3A";
    assert_eq!(
        requests[0].body,
        format!(
            "grant_type={urn}grant-type%3Atoken-exchange&subject_token={token}\
             &subject_token_type={urn}token-type%3Aaccess_token&scope=read+write&audience=files"
        )
    );
    assert_eq!(requests[0].header("authorization"), BASIC);
    assert_eq!(
        requests[1].body,
        format!(
            "grant_type={urn}grant-type%3Ajwt-bearer&assertion={token}\
             &requested_token_use=on_behalf_of&scope=api%3A%2F%2Ffiles%2F.default\
             &client_id=mesh&client_secret={SECRET}"
        )
    );
    assert_eq!(requests[1].header("authorization"), "");
}

#[test]
fn without_an_exchanged_token_a_call_is_not_sent_and_the_error_says_why() {
    let login = Login::start();
    let files = Relay::start("files");
    let credentials = login.exchange(json!({"audience": "files", "clientAuth": "post"}));
    let mesh = Mesh::with(login.setup(vec![agent_card("files", &files, credentials)]));
    let [(ada, ada_token), (eve, eve_token)] = ["ada", "eve"].map(|name| login.user(&mesh, name));

    // The mesh's own tokens are never sent to the authorization server.
    let missing = mesh.client_of("ada").say("/agents/files", "hi").refusal();
    assert_eq!(missing.reason, "DENIED");
    assert_has(missing.message, "has no user's OAuth token");
    assert!(login.http.received().is_empty());

    let refused = eve.say("/agents/files", "hi").refusal();
    assert_eq!(refused.reason, "DENIED");
    assert_has(
        refused.message,
        "refused to exchange the user's token for `files` (invalid_grant)",
    );

    mesh.write("secret", "outdated-secret");
    let failed = ada.say("/agents/files", "hi").refusal();
    assert_has(
        failed.message,
        "cannot get a token from its authorization server",
    );
    assert_has(failed.hint, "fix `spec.credentials`");
    assert_has(mesh.log(), "invalid_client");

    assert!(files.messages().is_empty());
    assert_hidden(
        &mesh,
        &[],
        &[&ada_token, &eve_token, SECRET, "outdated-secret"],
    );
}

#[test]
fn a_token_url_outside_the_allowlist_gets_no_users_token() {
    let login = Login::on("127.0.0.2:0");
    let files = Relay::start("files");
    let mut setup = login.setup(vec![agent_card("files", &files, login.exchange(json!({})))]);
    setup.yaml = setup.yaml.replace("[loopback]", "[127.0.0.1/32]");
    let mesh = Mesh::with(setup);
    let (ada, _) = login.user(&mesh, "ada");
    let failed = ada.say("/agents/files", "hi").refusal();
    assert_has(
        failed.message,
        "cannot get a token from its authorization server",
    );
    assert!(login.http.received().is_empty() && files.messages().is_empty());
}

#[test]
fn a_task_uses_its_owners_newest_token_and_gives_no_rights_while_it_cannot_be_checked() {
    let login = Login::start();
    let far = Relay::start("far");
    let files = Relay::start("files");
    let cards = [("far", &far), ("files", &files)]
        .map(|(name, agent)| agent_card(name, agent, login.exchange(json!({"audience": name}))));
    let mut mesh = Mesh::with(Setup {
        listen: Some(kgents_tests::process::free_address()),
        ..login.setup(cards.into())
    });
    far.connect(mesh.url(), Some(&mesh.token(&["--agent", "far"])));
    // Exchanged tokens for `brief` are not cached.
    let [old, new] =
        [0, 1].map(|day| login.user_until(&mesh, "brief", 32_503_680_000 + day * 86_400));
    let first = old.0.say("/agents/far", "task");
    let read = |client: &kgents_tests::Client| {
        client.rpc("/agents/far", "GetTask", &json!({"id": "task-0"}))
    };
    let call = || far.client(&far.baggage(0)).say("/agents/files", "hi");
    for client in [&new.0, &old.0, &login.user(&mesh, "bob").0] {
        read(client);
    }
    assert_eq!(outcome(&call()), "hi");
    let exchanged = login.http.received().pop().unwrap().body;
    assert!(exchanged.contains(&new.1) && exchanged.contains("audience=files"));

    // No token is stored.
    mesh.restart();
    assert_has(call().refusal().hint, "read the task with a valid one");
    read(&new.0);
    assert_eq!(outcome(&call()), "hi");

    mesh.restart();
    let stop = ["requests", "stop", first.header("kgents-event").unwrap()];
    mesh.cli(&stop).ended(0);
    until("the failed cancellation", || {
        mesh.log().contains("until its user sends").then_some(())
    });
    read(&new.0);
    until("the cancellation", || {
        (far.tasks() == ["CANCELED"]).then_some(())
    });
}
