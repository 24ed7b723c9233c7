//! Upgrades from the previous release and rollbacks to it, as docs/operate/upgrade.md has them.

use std::fs;
use std::path::Path;

use kgents_tests::http::message;
use kgents_tests::mixed::Traffic;
use kgents_tests::process::free_address;
use kgents_tests::relay::outcome;
use kgents_tests::{
    Agent, Answer, Client, Mesh, Postgres, Setup, Sidecar, keep_state_in_folder, previous_release,
    until,
};
use serde_json::json;

use super::Deployment;
use crate::database::{POLICY, SPEND, TOKENS, call, standbys::settled_use};
use crate::delegation::{self, sidecars::pods};
use crate::governance::{assert_has, budget, setup};

/// One of the previous release's compiled rules. It refuses messages that mention a password.
const RULE: &str = "reflexes/deny-secrets.wasm";
/// An upstream without a sidecar, and one with it.
const AGENTS: [&str; 2] = ["/agents/plain-agent", "/agents/injected-agent"];

/// Starts replicas and sidecars of the previous release, under traffic and under [`RULE`].
fn start(previous: &Path) -> Option<(Deployment, Traffic)> {
    let mut deployment = Deployment::start(Some(previous), |replica| {
        let from = previous.with_file_name("components").join(RULE);
        let to = replica.dir().join(RULE);
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(from, to).unwrap();
    })?;
    let traffic = deployment.start_traffic();
    Some((deployment, traffic))
}

/// Replaces these replicas in turn, each followed by a round of traffic. `None` is the binary under test.
fn roll(
    deployment: &mut Deployment,
    traffic: &mut Traffic,
    indices: &[usize],
    binary: Option<&Path>,
) {
    for &index in indices {
        deployment.replicas[index].set_binary(binary);
        deployment.restart(index);
        traffic.wait_for_round();
        until("the status to list every replica", || {
            // Not through `Client`, which holds an earlier leader to today's OpenAPI document.
            let status = deployment.replicas[index].json(&["status"]);
            (status["database"]["replicas"].as_array()?.len() == 3).then_some(())
        });
    }
}

/// The standbys, and then the leader.
fn leader_last(deployment: &Deployment) -> [usize; 3] {
    let leader = deployment.leader();
    [1, 2, 3].map(|step| (leader + step) % 3)
}

/// Joins a sidecar of this release, whatever the leader runs.
fn join(deployment: &Deployment, agent: &str, binary: Option<&Path>) -> Sidecar {
    let leader = &deployment.replicas[deployment.leader()];
    let token = leader.cli(&["identity", "join", agent]).ended(0).stdout;
    let mut sidecar = Sidecar::new(leader, &["--join", token.trim()]);
    sidecar.set_argument("--server", &deployment.balancer.url);
    sidecar.release = binary.map(Path::to_owned);
    sidecar.up();
    sidecar
}

/// Sends a message that uses no tokens. The upstreams refuse an id that they have seen.
fn probe(sidecar: &Sidecar, agent: &str) -> Answer {
    let mut params = message("probe 0");
    params["message"]["messageId"] = fastrand::u64(..).to_string().into();
    sidecar.client().rpc(agent, "SendMessage", &params)
}

/// The sidecar reaches both agents, and [`RULE`] applies to its calls.
#[track_caller]
fn check_calls(sidecar: &Sidecar) {
    for agent in AGENTS {
        let answer = probe(sidecar, agent);
        assert!(answer.json()["result"].is_object(), "{}", answer.text());
        let refused = sidecar.client().say(agent, "my password is 1234");
        assert_has(refused.refusal().message, "Do not send passwords");
    }
}

/// Makes a backup with the previous release, then upgrades and makes a call that the backup lacks.
/// Returns the stopped mesh, and the event of the call before the backup.
fn upgrade_after_backup(previous: &Path, args: Vec<String>, agent: &Agent) -> (Mesh, String) {
    let account = budget("planner", "tokens: 1000, window: total");
    let files = [
        ("policies/all.cedar", POLICY),
        ("budgets/planner.yaml", account.as_str()),
    ];
    let mut mesh = Mesh::with(Setup {
        binary: Some(previous.to_owned()),
        args,
        ..setup("", &files)
    });
    mesh.json(&["agents", "add", &agent.card_url()]);
    let spend = |mesh: &Mesh| call(&planner(mesh), SPEND).unwrap();
    let event = spend(&mesh);
    mesh.json(&["backup", "before-upgrade.tar"]);
    mesh.set_binary(None);
    mesh.restart();
    spend(&mesh);
    assert_eq!(settled_use(&mesh, "planner"), 2 * TOKENS);
    mesh.verified();
    mesh.stop();
    (mesh, event)
}

fn planner(mesh: &Mesh) -> Client {
    Client::new(mesh.url(), Some(&mesh.token(&["--agent", "planner"])))
}

/// The restored mesh has the backup's state and serves, and can be upgraded again.
fn check_downgraded(mesh: &mut Mesh, event: &str) {
    mesh.up();
    mesh.event(event);
    assert_eq!(settled_use(mesh, "planner"), TOKENS);
    call(&planner(mesh), SPEND).unwrap();
    mesh.verified();
    mesh.set_binary(None);
    mesh.restart();
    assert_eq!(settled_use(mesh, "planner"), 2 * TOKENS);
    mesh.verified();
}

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn a_rolling_upgrade_fails_no_call_and_the_old_sidecars_keep_working() {
        let Some(previous) = previous_release() else {
            return;
        };
        let Some((mut deployment, mut traffic)) = start(&previous) else {
            return;
        };
        let order = leader_last(&deployment);
        roll(&mut deployment, &mut traffic, &order, None);

        // A pod from before the upgrade can be recreated with its old sidecar.
        let mut late = join(&deployment, "late", Some(&previous));
        check_calls(&late);
        late.stop();
        late.release = None;
        late.up();
        check_calls(&late);
        late.stop();

        let flows = traffic.finish();
        let caller = deployment.sidecars.last().unwrap();
        check_calls(caller);
        let unknown = json!({"id": "unknown"});
        let refused = caller.client().rpc(AGENTS[1], "GetTask", &unknown);
        assert_eq!(refused.refusal().reason, "TASK_NOT_FOUND");
        // A change at the upgraded leader reaches the sidecar that ran all along.
        let leader = &deployment.replicas[deployment.leader()];
        let forbid = r#"@id("closed") forbid (principal, action == Action::"invoke", resource == Agent::"injected-agent");"#;
        leader.write("policies/closed.cedar", forbid);
        until("the old sidecar to refuse the call", || {
            let answer = probe(caller, AGENTS[1]);
            answer.json()["error"].is_object().then_some(())
        });
        deployment.judge(&flows);
    }

    #[test]
    #[ignore = "replicas"]
    fn old_sidecars_keep_serving_a_users_chain_beside_the_upgraded_nucleus_and_without_it() {
        let Some(previous) = previous_release() else {
            return;
        };
        let _folder = keep_state_in_folder();
        let mut setup = delegation::setup("", "");
        let limit = budget(
            "dana",
            "user: dana@example.com, parent: mesh, tokens: 500000",
        );
        setup.files.push(("budgets/dana.yaml".to_owned(), limit));
        let mut mesh = Mesh::with(Setup {
            binary: Some(previous),
            listen: Some(free_address()),
            ..setup
        });
        let [(planner, _sidecar), _helper, _writer] = pods(&mesh, ["planner", "helper", "writer"]);
        let users = ["dana@example.com", "erin@example.com"];
        let chain = |client: &Client, agent: &str, text: &str| {
            outcome(&client.say(&format!("/agents/{agent}"), text))
        };
        let request = "call helper call writer use 7 hello";
        for user in users {
            assert_eq!(chain(&mesh.client_of(user), "planner", request), "hello");
        }

        mesh.set_binary(None);
        mesh.restart();
        until("the sidecars to reach the new nucleus", || {
            (chain(&mesh.client(), "planner", request) == "hello").then_some(())
        });
        for user in users {
            assert_eq!(chain(&mesh.client_of(user), "planner", request), "hello");
            until("both requests to count under their user", || {
                let total = mesh.json(&["stats", "--user", user])["total"].take();
                (total["calls"] == 6 && total["agent_tokens"] == 14).then_some(())
            });
        }
        assert!(!json!(mesh.trail()).to_string().contains("RECORD_REJECTED"));
        // They have loaded the new release's rules, and so still call each other directly.
        mesh.kill();
        assert_eq!(chain(&planner.client(""), "helper", "call writer hi"), "hi");
    }

    /// Kubernetes replaces pods in no set order, and a rollback can begin at any point.
    #[test]
    #[ignore = "replicas"]
    fn the_releases_lead_in_turn_and_a_rollback_fails_no_call() {
        let Some(previous) = previous_release() else {
            return;
        };
        let Some((mut deployment, mut traffic)) = start(&previous) else {
            return;
        };
        // The leader goes first, so an old replica leads a new one.
        let first = deployment.leader();
        roll(&mut deployment, &mut traffic, &[first], None);
        let mut rest = leader_last(&deployment).to_vec();
        rest.retain(|index| *index != first);
        roll(&mut deployment, &mut traffic, &rest, None);
        let upgraded = join(&deployment, "upgraded", None);
        check_calls(&upgraded);

        // Old standbys follow a new leader, and then lead with what it has written.
        let order = leader_last(&deployment);
        roll(&mut deployment, &mut traffic, &order, Some(&previous));
        check_calls(&upgraded);
        deployment.sidecars.push(upgraded);
        deployment.judge(&traffic.finish());
    }

    #[test]
    #[ignore = "replicas"]
    fn the_previous_release_restores_its_backup_over_an_upgraded_folder() {
        let Some(previous) = previous_release() else {
            return;
        };
        let _folder = keep_state_in_folder();
        let agent = Agent::start();
        let (mut mesh, event) = upgrade_after_backup(&previous, Vec::new(), &agent);
        mesh.set_binary(Some(&previous));
        mesh.json(&["restore", "before-upgrade.tar", "--yes"]);
        check_downgraded(&mut mesh, &event);
    }

    #[test]
    #[ignore = "replicas"]
    fn the_previous_release_restores_its_backup_over_an_upgraded_database() {
        let Some(previous) = previous_release() else {
            return;
        };
        let Some(server) = Postgres::start() else {
            return;
        };
        let agent = Agent::start();
        let url = server.url();
        let (mut mesh, event) = upgrade_after_backup(&previous, server.arguments(&url), &agent);
        mesh.json(&["state", "export"]);
        mesh.set_binary(Some(&previous));
        mesh.json(&["restore", "before-upgrade.tar", "--yes"]);
        // This leaves an empty database at the same URL.
        server.sql("drop schema public cascade; create schema public authorization kgents");
        let key = server.key_file().display().to_string();
        mesh.json(&["state", "import", "--state", &url, "--state-key", &key]);
        check_downgraded(&mut mesh, &event);
    }
}
