//! `kgents-mesh` as a library: several meshes in one process, their clocks, and stopping.

use std::time::Duration;

use kgents_identity::{Authority, Grant};
use kgents_mesh::Error;
use kgents_ports::clock::Clock as _;
use kgents_tests::{Agent, Client, Mesh, Setup, keep_state_in_folder, until};
use kgents_types::caller::{CallerId, PrincipalKind};

use super::{TestClock, config};

/// Noon UTC, far from both the real time and the end of a daily budget window.
const START_MS: u64 = 1_600_084_800_000;
const HOUR: Duration = Duration::from_secs(3600);

/// Returns an operator token that is valid for an hour from the clock's time.
fn token(mesh: &Mesh, clock: &TestClock) -> String {
    let state = kgents_storage_backend::State::of(&mesh.data()).unwrap();
    let authority = Authority::open(state.documents().folder("identity"), "mesh.local").unwrap();
    let grant = Grant {
        subject: CallerId::new(
            "mesh.local",
            PrincipalKind::User,
            kgents_tests::mesh::OPERATOR,
        )
        .unwrap(),
        audience: "mesh.local".to_owned(),
        ttl: HOUR,
    };
    authority.issue(&grant, clock.now_ms()).unwrap()
}

fn status(url: &str, token: &str) -> u16 {
    Client::new(url, Some(token)).get("/v1/agents").status
}

fn spend_300_tokens(url: &str, token: &str) {
    let client = Client::new(url, Some(token));
    let answer = client.say("/agents/b-gent", "charge 300 tokens to mesh");
    assert!(answer.json()["result"].is_object(), "{}", answer.text());
}

fn tokens_used(url: &str, token: &str) -> u64 {
    let answer = Client::new(url, Some(token)).get("/v1/budgets");
    let used = answer.json()["budgets"][0]["used"].as_u64();
    used.unwrap_or_else(|| panic!("{}", answer.text()))
}

#[test]
fn each_mesh_in_a_process_follows_its_own_clock() {
    let a = TestClock::at(START_MS);
    let b = TestClock::at(START_MS);
    let mut mesh_a = a.start(Setup::default());
    let mesh_b = b.start(Setup::default());
    let token_a = token(&mesh_a, &a);
    let token_b = token(&mesh_b, &b);
    assert_eq!(status(mesh_a.url(), &token_a), 200);
    assert_eq!(status(mesh_b.url(), &token_a), 401);
    spend_300_tokens(mesh_a.url(), &token_a);
    assert_eq!(tokens_used(mesh_a.url(), &token_a), 300);
    assert_eq!(tokens_used(mesh_b.url(), &token_b), 0);
    spend_300_tokens(mesh_b.url(), &token_b);

    a.advance(24 * HOUR);
    assert_eq!(status(mesh_a.url(), &token_a), 401);
    assert_eq!(tokens_used(mesh_a.url(), &token(&mesh_a, &a)), 0);
    assert_eq!(tokens_used(mesh_b.url(), &token_b), 300);

    mesh_a.stop();
    assert_eq!(status(mesh_b.url(), &token_b), 200);
}

#[test]
fn advancing_the_clock_fires_timers() {
    let clock = TestClock::new();
    let agent = Agent::start();
    let mesh = clock.start(Setup {
        yaml: "health: { every: 1h }".into(),
        files: vec![("agents/parrot.json".into(), agent.card().to_string())],
        ..Setup::default()
    });
    let until_health = |health: &str| {
        let client = Client::new(mesh.url(), Some(&token(&mesh, &clock)));
        until(health, || {
            (client.get("/v1/agents/parrot").json()["health"] == health).then_some(())
        });
    };
    until_health("healthy");
    drop(agent);
    clock.advance(HOUR);
    until_health("degraded");
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_mesh_releases_its_data_folder_and_ports() {
    let _folder = keep_state_in_folder();
    let clock = TestClock::at(START_MS);
    let folders = Mesh::folders(Setup::default());
    let mut config = config(&folders, &Setup::default());
    let options = clock.options(&folders);
    let server = kgents_mesh::start(&config, options.clone()).await.unwrap();
    let url = server.run().listen.clone();
    let token = token(&folders, &clock);
    spend_300_tokens(&url, &token);
    let Err(Error::Failure(failure)) = kgents_mesh::start(&config, options.clone()).await else {
        panic!("a second mesh must not start on the same data folder");
    };
    assert_eq!(failure.code, "ALREADY_RUNNING");

    let addresses = [server.listen_address(), server.admin_address()];
    [config.mesh.listen, config.mesh.admin] =
        addresses.map(|address| address.to_string().parse().unwrap());
    server.stop().await;
    let server = kgents_mesh::start(&config, options).await.unwrap();
    assert_eq!(tokens_used(&url, &token), 300);
    server.stop().await;
}
