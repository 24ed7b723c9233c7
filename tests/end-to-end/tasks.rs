//! Listing tasks across agents, resubscribing after a restart, and push notifications.

use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use kgents_tests::http::message;
use kgents_tests::{Agent, AgentOptions, Client, Mesh, Setup, until};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const YAML: &str = "notifications: {allow: [loopback]}\n";

/// Two agents, of which one notifies webhooks.
fn agents() -> [Agent; 2] {
    let with_push = AgentOptions {
        name: "herald",
        has_optional_features: true,
        ..AgentOptions::default()
    };
    [Agent::with(with_push), Agent::start()]
}

fn mesh_with(agents: &[Agent], yaml: &str) -> Mesh {
    let mesh = Mesh::with(Setup {
        yaml: yaml.to_owned(),
        ..Setup::default()
    });
    agents.iter().for_each(|agent| mesh.add(agent));
    mesh
}

/// Creates a task and returns its id.
fn begin(client: &Client, agent: &str) -> String {
    let answer = client.say(&format!("/agents/{agent}"), "begin").json();
    answer["result"]["task"]["id"].as_str().unwrap().to_owned()
}

fn ids(page: &Value) -> Vec<&str> {
    let tasks = page["tasks"].as_array().unwrap().iter();
    tasks.map(|task| task["id"].as_str().unwrap()).collect()
}

#[test]
fn a_callers_tasks_are_listed_over_all_agents_also_after_a_restart() {
    let agents = agents();
    let mut mesh = mesh_with(&agents, "");
    let ada = mesh.client_of("ada");
    let eve = mesh.client_of("eve");
    let mut mine: Vec<String> = (0..12).map(|_| begin(&ada, "herald")).collect();
    begin(&eve, "herald");
    mine.push(begin(&ada, "parrot"));
    mine.sort();
    for round in 0..2 {
        let ada = mesh.client_of("ada");
        let eve = mesh.client_of("eve");
        let mut seen = Vec::new();
        let mut token = String::new();
        loop {
            let query = format!("/tasks?pageSize=5&pageToken={token}");
            let answer = ada.rest("GET", &query, None);
            assert_eq!(answer.header("kgents-missing"), None);
            let page = answer.json();
            assert_eq!(page["totalSize"], 13, "{round}: {page}");
            seen.extend(ids(&page).into_iter().map(str::to_owned));
            page["nextPageToken"]
                .as_str()
                .unwrap()
                .clone_into(&mut token);
            if token.is_empty() {
                break;
            }
        }
        seen.sort();
        assert_eq!(seen, mine);
        let theirs = eve.rpc("/", "ListTasks", &json!({})).json();
        assert_eq!(ids(&theirs["result"]).len(), 1, "{theirs}");
        mesh.restart();
    }
    let lists = |agent: &Agent| {
        agent
            .seen()
            .iter()
            .any(|seen| seen.text().contains("ListTasks"))
    };
    assert!(lists(&agents[0]) && !lists(&agents[1]));
    drop(agents);
    let failed = mesh.client_of("ada").rest("GET", "/tasks", None);
    assert_eq!(failed.status, 502, "{}", failed.text());
}

#[test]
fn a_task_can_be_resubscribed_after_a_restart_until_it_ends() {
    let agents = agents();
    let mut mesh = mesh_with(&agents, "");
    let task = begin(&mesh.client_of("ada"), "parrot");
    mesh.restart();
    let ada = mesh.client_of("ada");
    let eve = mesh.client_of("eve");
    let subscribe = |client: &Client| {
        let path = format!("/tasks/{task}:subscribe");
        client.request("GET", &path).header("a2a-version", "1.0")
    };
    assert_eq!(subscribe(&eve).send().status, 404);
    let mut stream = subscribe(&ada).open();
    assert_eq!(stream.event().unwrap()["task"]["id"], task.as_str());
    drop(stream);
    // Otherwise the dropped stream could take one of the releases below.
    kgents_tests::until("the agent to notice the disconnect", || {
        (agents[1].abandoned() > 0).then_some(())
    });
    let mut stream = subscribe(&ada).open();
    assert!(stream.event().is_some());
    (0..3).for_each(|_| agents[1].release());
    let last = std::iter::from_fn(|| stream.event()).last().unwrap();
    assert_eq!(
        last["statusUpdate"]["status"]["state"],
        "TASK_STATE_COMPLETED"
    );
    agents[1].finish(&task);
    let after_end = subscribe(&ada).send();
    assert_eq!(
        (after_end.status, after_end.refusal().reason.as_str()),
        (400, "UNSUPPORTED_OPERATION")
    );
}

#[test]
fn a_webhook_is_notified_when_its_task_ends() {
    let agents = agents();
    let receiver = Agent::named("receiver");
    let hook = format!("http://{}/hook", receiver.address());
    let mesh = mesh_with(&agents, YAML);
    let ada = mesh.client_of("ada");
    let eve = mesh.client_of("eve");
    for (agent, name) in agents.iter().zip(["herald", "parrot"]) {
        let task = begin(&ada, name);
        let path = format!("/tasks/{task}/pushNotificationConfigs");
        let secret = json!({"scheme": "Bearer", "credentials": "s3cret"});
        let config = json!({"url": hook, "token": name, "authentication": secret});
        let stored = ada.rest("POST", &path, Some(&config)).json();
        assert_eq!(
            (&stored["taskId"], &stored["url"]),
            (&json!(task), &json!(hook))
        );
        assert_eq!(eve.rest("GET", &path, None).status, 404);
        assert_eq!(
            ada.rest("GET", &path, None).json()["configs"],
            json!([stored])
        );
        for response in agent.finish(&task) {
            assert_eq!(response.status, 200, "{}", response.text());
        }
        let seen = until("a notification", || {
            receiver
                .seen()
                .into_iter()
                .find(|seen| seen.header("x-a2a-notification-token") == name)
        });
        assert_eq!(seen.header("authorization"), "Bearer s3cret");
        assert_eq!(seen.header("content-type"), "application/a2a+json");
        assert!(seen.text().contains(&task) && seen.text().contains("TASK_STATE_COMPLETED"));
        assert!(
            !agent
                .seen()
                .iter()
                .any(|seen| seen.text().contains("s3cret"))
        );
    }
    until("both deliveries to be counted", || {
        let delivered = "kgents_notifications_total{outcome=\"delivered\"} 2";
        mesh.metrics().contains(delivered).then_some(())
    });
    let forged = json!({"task": {"id": "herald-task-0", "status": {"state": "TASK_STATE_FAILED"}}});
    let guessed = format!("/v1/notifications/{}", "0".repeat(64));
    assert_eq!(mesh.anonymous_client().post(&guessed, &forged).status, 401);
    assert!(!mesh.log().contains("s3cret"));
}

#[test]
fn a_webhook_without_a_shared_secret_gets_a_signed_token() {
    let agents = agents();
    let receiver = Agent::named("receiver");
    let hook = format!("http://{}/hook", receiver.address());
    let mesh = mesh_with(&agents, YAML);
    let ada = mesh.client_of("ada");
    let task = begin(&ada, "parrot");
    let path = format!("/tasks/{task}/pushNotificationConfigs");
    let config = json!({"url": hook, "authentication": {"scheme": "Bearer"}});
    assert_eq!(ada.rest("POST", &path, Some(&config)).status, 200);
    agents[1].finish(&task);
    let seen = until("a notification", || receiver.seen().into_iter().next());

    let token = seen
        .header("authorization")
        .strip_prefix("Bearer ")
        .unwrap();
    let id = jsonwebtoken::decode_header(token).unwrap().kid.unwrap();
    let keys =
        |path| serde_json::from_value::<JwkSet>(mesh.anonymous_client().get(path).json()).unwrap();
    // Notifications must not use the card key, which signs content from agents.
    assert!(keys("/.well-known/jwks.json").find(&id).is_none());
    let keys = keys("/.well-known/notifications-jwks.json");
    let key = DecodingKey::from_jwk(keys.find(&id).unwrap()).unwrap();
    let mut expected = Validation::new(Algorithm::ES256);
    expected.set_required_spec_claims(&["iss", "sub", "aud", "exp"]);
    expected.set_issuer(&["spiffe://mesh.local"]);
    expected.set_audience(&[&hook]);
    expected.sub = Some("spiffe://mesh.local/users/ada".to_owned());
    let verified = jsonwebtoken::decode::<Value>(token, &key, &expected);
    let claims = verified.unwrap().claims;
    let digest = hex::encode(Sha256::digest(&seen.body));
    assert_eq!(
        ["agent", "taskId", "request_body_sha256"].map(|name| &claims[name]),
        ["parrot", &task, &digest]
    );

    let listed = ada.rest("GET", &path, None).json();
    assert_eq!(
        listed["configs"][0]["authentication"],
        config["authentication"]
    );
    let replayed = mesh.anonymous_client().request("GET", "/v1/agents");
    let replayed = replayed.header("authorization", &format!("Bearer {token}"));
    assert_eq!(replayed.send().status, 401);
}

#[test]
fn a_push_config_in_a_message_must_be_on_the_allowlist() {
    let agents = agents();
    let receiver = Agent::named("receiver");
    let mesh = mesh_with(&agents, "");
    let ada = mesh.client_of("ada");
    let send = |client: &Client, url: &str| {
        let mut params = message("begin");
        params["configuration"] = json!({"taskPushNotificationConfig": {"url": url}});
        client.rpc("/agents/parrot", "SendMessage", &params)
    };
    for url in [
        format!("http://{}/hook", receiver.address()),
        format!("{}/agents/parrot", mesh.url()),
    ] {
        let refused = send(&ada, &url).refusal();
        assert_eq!(refused.reason, "INVALID_PARAMS", "{url}");
    }
    assert!(agents[1].seen().is_empty());
    // A host name is checked after DNS resolution.
    let port = receiver.address().rsplit_once(':').unwrap().1.to_owned();
    let answer = send(&ada, &format!("http://localhost:{port}/hook"));
    let task = answer.json()["result"]["task"]["id"]
        .as_str()
        .unwrap()
        .to_owned();
    agents[1].finish(&task);
    until("the refusal", || {
        let forbidden = "kgents_notifications_total{outcome=\"forbidden\"} 1";
        mesh.metrics().contains(forbidden).then_some(())
    });
    assert!(receiver.seen().is_empty());
}

#[test]
fn cards_are_cacheable_and_the_extended_card_needs_authentication() {
    let agents = agents();
    let mesh = mesh_with(&agents, "");
    let client = mesh.client_of("ada");
    for path in ["", "/agents/herald"] {
        let path = format!("{path}/.well-known/agent-card.json");
        let card = client.get(&path);
        assert_eq!(card.header("cache-control"), Some("max-age=60"));
        assert_eq!(card.json()["capabilities"]["pushNotifications"], true);
        let tag = card.header("etag").unwrap();
        let again = client
            .request("GET", &path)
            .header("if-none-match", tag)
            .send();
        assert_eq!((again.status, again.body.len()), (304, 0));
        assert_eq!(again.header("etag"), Some(tag));
        let other = client
            .request("GET", &path)
            .header("if-none-match", "\"x\"")
            .send();
        assert_eq!((other.status, other.body), (200, card.body));
    }
    assert_eq!(
        mesh.anonymous_client()
            .rest("GET", "/extendedAgentCard", None)
            .status,
        401
    );
    let own = client.rest("GET", "/extendedAgentCard", None).json();
    let skills: Vec<_> = own["skills"]
        .as_array()
        .unwrap()
        .iter()
        .map(|s| &s["id"])
        .collect();
    assert!(
        skills.contains(&&json!("herald")) && skills.contains(&&json!("route")),
        "{own}"
    );
    let theirs = client
        .rpc("/agents/herald", "GetExtendedAgentCard", &json!({}))
        .json();
    assert_eq!(theirs["result"]["description"], "For those it knows.");
    assert!(
        !theirs.to_string().contains(&agents[0].address()),
        "{theirs}"
    );
    let none = client
        .rest("GET", "/agents/parrot/extendedAgentCard", None)
        .refusal();
    assert_eq!(none.reason, "UNSUPPORTED_OPERATION");
}

#[test]
fn an_expired_owner_lets_no_other_caller_in() {
    let agents = [Agent::start()];
    let mesh = mesh_with(&agents, "owners: { retention: 2s }\n");
    let ada = mesh.client_of("ada");
    let eve = mesh.client_of("eve");
    let succeeds = |client: &Client, method: &str, params: &Value| {
        client
            .rpc("/agents/parrot", method, params)
            .json()
            .get("result")
            .is_some()
    };
    let mut chat = message("hello");
    chat["message"]["contextId"] = json!("ticket-42");
    let open = begin(&ada, "parrot");
    // In the second round, the owner returns to the conversation's tombstone.
    for _ in 0..2 {
        assert!(succeeds(&ada, "SendMessage", &chat));
        let ended = json!({ "id": begin(&ada, "parrot") });
        assert!(succeeds(&ada, "CancelTask", &ended));
        until("the ended task to expire", || {
            (ids(&ada.rest("GET", "/tasks", None).json()) == [&open]).then_some(())
        });
        assert!(!succeeds(&ada, "GetTask", &ended) && !succeeds(&eve, "GetTask", &ended));
        assert!(!succeeds(&eve, "SendMessage", &chat));
    }
    assert!(succeeds(&ada, "GetTask", &json!({ "id": open })));
}
