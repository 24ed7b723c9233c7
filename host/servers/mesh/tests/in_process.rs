//! Runs whole meshes inside the test process, each with a manual clock, and calls them over HTTP.
#![cfg(test)]

use kgents_config::{Config, Environment, Start};
use kgents_http_client::{Roots, client_config};
use kgents_identity::Grant;
use kgents_mesh::{Error, Mesh, Options};
use kgents_ports::clock::Clock;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tempfile::TempDir;

/// Noon UTC, far from both the real time and the end of a daily budget window.
const START_MS: u64 = 1_600_084_800_000;
const HOUR: Duration = Duration::from_secs(3600);

struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn now_ms(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// The default configuration, with `ada` as the operator, on a temporary data folder.
struct Fixture {
    config: Config,
    clock: Arc<ManualClock>,
    _dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let environment = Environment {
            login: Some("ada".into()),
            current_dir: dir.path().to_owned(),
            ..Environment::default()
        };
        let start = Start {
            data_dir: dir.path().join("data"),
            ..Start::default()
        };
        let mut config = Config::load(&environment, start).unwrap();
        config.mesh.listen = "127.0.0.1:0".parse().unwrap();
        config.mesh.admin = "127.0.0.1:0".parse().unwrap();
        Self {
            config,
            clock: Arc::new(ManualClock(AtomicU64::new(START_MS))),
            _dir: dir,
        }
    }

    async fn start(&self) -> Result<Mesh, Error> {
        let options = Options {
            clock: self.clock.clone(),
            ..Options::default()
        };
        kgents_mesh::start(&self.config, options).await
    }

    fn advance(&self, by: Duration) {
        let by_ms = u64::try_from(by.as_millis()).unwrap();
        self.clock.0.fetch_add(by_ms, Ordering::SeqCst);
    }

    /// Returns an operator token that is valid for an hour.
    fn token(&self, mesh: &Mesh) -> String {
        let grant = Grant {
            path: "/users/ada".into(),
            audience: mesh.run().trust_domain.clone(),
            ttl: HOUR,
        };
        mesh.authority().issue(&grant, self.clock.now_ms()).unwrap()
    }
}

async fn call(mesh: &Mesh, token: &str, path: &str, body: Option<Value>) -> (StatusCode, Value) {
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(client_config(Roots::Empty).unwrap())
        .no_proxy()
        .build()
        .unwrap();
    let method = body.as_ref().map_or(Method::GET, |_| Method::POST);
    let response = client
        .request(method, format!("http://{}{path}", mesh.listen_address()))
        .bearer_auth(token)
        .header("content-type", "application/json")
        .header("a2a-version", "1.0")
        .body(body.map(|body| body.to_string()).unwrap_or_default())
        .send()
        .await
        .unwrap();
    let status = response.status();
    let body = serde_json::from_slice(&response.bytes().await.unwrap()).unwrap();
    (status, body)
}

async fn status(mesh: &Mesh, token: &str) -> StatusCode {
    call(mesh, token, "/v1/agents", None).await.0
}

async fn spend_300_tokens(mesh: &Mesh, token: &str) {
    let parts = json!([{ "text": "charge 300 tokens to mesh" }]);
    let message = json!({ "messageId": "m1", "role": "ROLE_USER", "parts": parts });
    let request = json!({
        "jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": { "message": message },
    });
    let (_, response) = call(mesh, token, "/agents/b-gent", Some(request)).await;
    assert!(response["result"].is_object(), "{response}");
}

async fn tokens_used(mesh: &Mesh, token: &str) -> u64 {
    let (_, response) = call(mesh, token, "/v1/budgets", None).await;
    let used = response["budgets"][0]["used"].as_u64();
    used.unwrap_or_else(|| panic!("{response}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_mesh_in_a_process_follows_its_own_clock() {
    let (a, b) = (Fixture::new(), Fixture::new());
    let (mesh_a, mesh_b) = (a.start().await.unwrap(), b.start().await.unwrap());
    let (token_a, token_b) = (a.token(&mesh_a), b.token(&mesh_b));
    assert_eq!(status(&mesh_a, &token_a).await, StatusCode::OK);
    assert_eq!(status(&mesh_b, &token_a).await, StatusCode::UNAUTHORIZED);
    spend_300_tokens(&mesh_a, &token_a).await;
    assert_eq!(tokens_used(&mesh_a, &token_a).await, 300);
    assert_eq!(tokens_used(&mesh_b, &token_b).await, 0);
    spend_300_tokens(&mesh_b, &token_b).await;

    a.advance(24 * HOUR);
    assert_eq!(status(&mesh_a, &token_a).await, StatusCode::UNAUTHORIZED);
    assert_eq!(tokens_used(&mesh_a, &a.token(&mesh_a)).await, 0);
    assert_eq!(tokens_used(&mesh_b, &token_b).await, 300);

    mesh_a.stop().await;
    assert_eq!(status(&mesh_b, &token_b).await, StatusCode::OK);
    mesh_b.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_mesh_releases_its_data_folder_and_ports() {
    let mut fixture = Fixture::new();
    let mesh = fixture.start().await.unwrap();
    let token = fixture.token(&mesh);
    spend_300_tokens(&mesh, &token).await;
    let Err(Error::Failure(failure)) = fixture.start().await else {
        panic!("a second mesh must not start on the same data folder");
    };
    assert_eq!(failure.code, "ALREADY_RUNNING");

    let addresses = [mesh.listen_address(), mesh.admin_address()];
    [fixture.config.mesh.listen, fixture.config.mesh.admin] =
        addresses.map(|address| address.to_string().parse().unwrap());
    mesh.stop().await;
    let mesh = fixture.start().await.unwrap();
    assert_eq!(tokens_used(&mesh, &token).await, 300);
    mesh.stop().await;
}
