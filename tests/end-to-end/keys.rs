//! API keys: rights, audit, revocation, crashes and restores.

use std::time::Duration;

use kgents_tests::http::message;
use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::{Value, json};

use crate::governance::{assert_has, is_stored, setup};
use crate::in_process::TestClock;

const PARROT: &str = "/agents/parrot";
const POLICIES: &str = r#"
@id("support") permit (principal in Group::"support", action in [Action::"use"], resource);
@id("admins") permit (principal in Group::"admins", action, resource);
@id("officer") permit (principal == User::"officer", action in [Action::"audit", Action::"erase", Action::"approve"], resource);
"#;

pub struct Key {
    pub id: String,
    secret: String,
}

impl Key {
    pub fn create(mesh: &Mesh, args: &[&str]) -> Self {
        let created = mesh.json(&[&["keys", "create"], args].concat());
        let field = |name: &str| created[name].as_str().unwrap().to_owned();
        Self {
            id: field("id"),
            secret: field("key"),
        }
    }

    pub fn client(&self, mesh: &Mesh) -> Client {
        Client::new(mesh.url(), Some(&self.secret))
    }

    fn status(&self, mesh: &Mesh) -> u16 {
        self.client(mesh).get("/v1/keys").status
    }
}

fn start() -> Mesh {
    let yaml = "notifications: { allow: [loopback] }";
    Mesh::with(setup(yaml, &[("policies/keys.cedar", POLICIES)]))
}

fn revoke(client: &Client, id: &str) -> u16 {
    let path = format!("/v1/keys/{id}");
    client.request("DELETE", &path).send().status
}

#[test]
fn a_key_carries_its_groups_is_audited_and_is_stored_nowhere() {
    let mesh = start();
    let printed = mesh.cli(&["keys", "create", "--user", "sam", "--group", "support"]);
    let printed = printed.ended(0);
    let listed = || mesh.json(&["keys", "list"])["keys"][0].take();
    assert_eq!(listed()["last_used_ms"], Value::Null);
    let key = printed.stdout.trim();
    let id = listed()["id"].take();
    let id = id.as_str().unwrap();
    assert_has(&printed.stderr, id);

    let token = mesh.token(&["--user", "sam", "--group", "support"]);
    let call = |token: &str| Client::new(mesh.url(), Some(token)).say("/agents/echo", "hello");
    for token in [key, token.as_str()] {
        assert!(call(token).json()["result"].is_object());
    }
    assert_eq!(call(&mesh.token(&["--user", "sam"])).status, 404);
    assert!(listed()["last_used_ms"].is_u64());

    mesh.json(&["keys", "revoke", id]);
    assert_eq!(call(key).status, 401);
    assert_eq!(listed()["status"], "revoked");
    let events = until("the key's four events", || {
        let found = mesh.json(&["audit", "search", "--key", id]);
        (found["matches"] == 4).then(|| found["events"].to_string())
    });
    for part in ["CREATE_KEY", "INVOKE", "REVOKE_KEY", "UNAUTHENTICATED"] {
        assert_has(&events, part);
    }
    let secret = key.rsplit('_').next().unwrap();
    assert!(!is_stored(&mesh.data(), secret) && !mesh.log().contains(secret));
    let too_long = mesh.cli(&["token", "--ttl", "30d"]).ended(2);
    assert_has(too_long.stderr, "kgents keys create");
}

#[test]
fn only_an_administrator_with_a_token_creates_keys() {
    let mesh = start();
    let admin = Key::create(&mesh, &["--user", "root2", "--group", "admins"]);
    let own = Key::create(&mesh, &["--user", "sam"]);
    let sam = mesh.client_of("sam");
    let request = json!({ "user": "sam" });
    let robot = mesh.token(&["--agent", "sam", "--group", "admins"]);
    let robot = Client::new(mesh.url(), Some(&robot));
    let officer = mesh.client_of("officer");
    let with_key = admin.client(&mesh);
    // A suite's gateway has a key too.
    let all = 2 + usize::from(mesh.has_suite());
    for (client, visible) in [(&sam, 1), (&robot, 0), (&officer, 0), (&with_key, all)] {
        assert_eq!(client.post("/v1/keys", &request).status, 403);
        let list = client.get("/v1/keys").json();
        assert_eq!(list["keys"].as_array().unwrap().len(), visible, "{list}");
        assert_eq!(list["may_create"], false);
    }
    assert_eq!(revoke(&sam, &admin.id), 422);
    assert_eq!(revoke(&sam, &own.id), 200);
    assert_eq!((admin.status(&mesh), own.status(&mesh)), (200, 401));
}

#[test]
fn revoking_a_key_ends_its_streams() {
    let mesh = start();
    let agent = Agent::start();
    mesh.add(&agent);
    let key = Key::create(&mesh, &["--user", "sam"]);
    let client = key.client(&mesh);
    let filter = json!({ "notifications": { "toolsListChanged": true } });
    let mut streams = [
        client.rpc_request(PARROT, "SendStreamingMessage", &message("stream")),
        client.mcp("/mcp", "subscriptions/listen", &filter),
    ]
    .map(|request| request.open());
    for stream in &mut streams {
        stream.event().unwrap();
    }
    mesh.json(&["keys", "revoke", &key.id]);
    for mut stream in streams {
        let last = std::iter::from_fn(|| stream.event()).last().unwrap();
        assert_has(last.to_string(), "was revoked");
    }
}

#[test]
fn an_expired_key_ends_its_stream() {
    let clock = TestClock::new();
    let mesh = clock.start(setup("", &[]));
    let agent = Agent::start();
    mesh.add(&agent);
    let client = Key::create(&mesh, &["--user", "sam", "--ttl", "10m"]).client(&mesh);
    let request = client.rpc_request(PARROT, "SendStreamingMessage", &message("stream"));
    let mut stream = request.open();
    assert_eq!(stream.status, 200);
    clock.advance(Duration::from_secs(600));
    let last = std::iter::from_fn(|| stream.event()).last().unwrap();
    assert_has(last.to_string(), "has expired");
}

#[test]
fn the_webhook_of_a_revoked_key_is_dropped() {
    let mesh = start();
    let agent = Agent::start();
    mesh.add(&agent);
    let sam = mesh.client_of("sam");
    let key = Key::create(&mesh, &["--user", "sam"]);
    let task = sam.say(PARROT, "begin").json()["result"]["task"]["id"].take();
    let set_webhook = |client: &Client, name: &str| {
        let config = json!({ "taskId": task, "url": format!("http://{}/{name}", agent.address()) });
        let answer = client.rpc(PARROT, "CreateTaskPushNotificationConfig", &config);
        assert!(answer.json()["result"].is_object(), "{}", answer.text());
    };
    set_webhook(&key.client(&mesh), "leaked");
    mesh.json(&["keys", "revoke", &key.id]);
    set_webhook(&sam, "fresh");
    let params = json!({ "taskId": task });
    let listed = sam
        .rpc(PARROT, "ListTaskPushNotificationConfigs", &params)
        .text();
    assert!(
        listed.contains("/fresh") && !listed.contains("/leaked"),
        "{listed}"
    );
}

#[test]
fn keys_survive_kill_9_and_a_restore_revives_none() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = start();
    let [kept, revoked] = ["kept", "revoked"].map(|user| Key::create(&mesh, &["--user", user]));
    mesh.json(&["backup", "mesh.tar"]);
    let later = Key::create(&mesh, &["--agent", "later"]);
    mesh.json(&["keys", "revoke", &revoked.id]);
    let statuses = |mesh: &Mesh| [&kept, &revoked, &later].map(|key| key.status(mesh));
    mesh.kill();
    mesh.up();
    assert_eq!(statuses(&mesh), [200, 401, 200]);
    // The second restore replaces a trail that no longer has the revocation.
    for lost in [json!([later.id]), json!([])] {
        mesh.kill();
        let restored = mesh.json(&["restore", "mesh.tar", "--yes"]);
        assert_eq!(restored["undone"]["keys_created"], lost);
        mesh.up();
        assert_eq!(statuses(&mesh), [200, 401, 401]);
    }
}
