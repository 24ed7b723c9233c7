//! A backup rebuilds a mesh, and a restore gives no access back.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use kgents_tests::postgres::{Postgres, keep_state_in_folder};
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Agent, Client, Mesh, Setup};
use serde_json::{Value, json};

use crate::governance::assert_has;
use crate::keys::Key;
use crate::tenants::cluster::{self, Cluster};

const RESTORE: [&str; 3] = ["restore", "mesh.tar", "--yes"];

fn grant(mesh: &Mesh, user: &str, options: &[&str]) -> String {
    let args = ["access", "grant", "--user", user, "--agent", "parrot"];
    let granted = mesh.json(&[&args, options].concat());
    granted["id"].as_str().unwrap().to_owned()
}

/// A mesh in which these users have a key, and a grant for the agent.
fn start<const COUNT: usize>(
    setup: Setup,
    users: [&str; COUNT],
) -> (Mesh, Agent, [(Key, String); COUNT]) {
    let mesh = Mesh::with(setup);
    let agent = Agent::start();
    mesh.json(&["agents", "add", &agent.card_url()]);
    let key = |user| Key::create(&mesh, &["--user", user]);
    let users = users.map(|user| (key(user), grant(&mesh, user, &[])));
    (mesh, agent, users)
}

fn is_served(client: &Client) -> bool {
    client.say("/agents/parrot", "hello").json()["result"].is_object()
}

fn key_status(mesh: &Mesh, key: &Key) -> u16 {
    key.client(mesh).get("/v1/keys").status
}

pub fn lose_machine(mesh: &Mesh) {
    for dir in [mesh.data(), mesh.dir()] {
        fs::remove_dir_all(dir).unwrap();
    }
}

/// Moves a stopped mesh to a new database.
pub fn import(mesh: &Mesh) -> Postgres {
    let database = Postgres::start().unwrap();
    let arguments = database.arguments(&database.url());
    let mut command = vec!["state", "import"];
    command.extend(arguments.iter().map(String::as_str));
    mesh.json(&command);
    database
}

/// The summary in the last record of a restore.
fn record(mesh: &Mesh) -> String {
    let is_gap = |event: &Value| event["spec"]["decision"]["reason"] == "NUCLEUS_RESTORED";
    let gap = mesh.trail().into_iter().rfind(is_gap).unwrap();
    let summary = gap["spec"]["action"]["diff"].as_str();
    summary.unwrap_or_default().to_owned()
}

#[test]
fn a_backup_rebuilds_the_mesh_on_an_empty_machine_and_names_what_it_leaves_out() {
    let _folder = keep_state_in_folder();
    let (mut mesh, agent, [(ada, _)]) = start(Setup::default(), ["ada"]);
    let outside = mesh.scratch().join("outside.key");
    mesh.stop();
    mesh.write("notes/todo.txt", "not the mesh's");
    mesh.write("keys/inside", "");
    for path in [&outside, &mesh.dir().join("keys/inside")] {
        fs::write(path, "a secret of the folder").unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    }
    let provider = |key: &str| json!({ "url": agent.card_url(), "models": [key], "key_file": key });
    let mut providers = json!({ "a": provider("keys/inside"), "b": provider("b") });
    providers["b"]["key_file"] = json!(outside);
    mesh.write("mesh.yaml", &json!({ "providers": providers }).to_string());
    let backup = mesh.json(&["backup", "mesh.tar"]);
    let expected = json!([mesh.dir().join("notes"), outside]);
    assert_eq!(backup["backup"]["left_out"], expected);

    lose_machine(&mesh);
    let planned = mesh.cli(&["restore", "mesh.tar", "--dry-run"]).ended(0);
    assert!(!mesh.dir().exists());
    for text in ["outside.key", "revocations are unknown", "--suspend-access"] {
        assert_has(&planned.stdout, text);
    }
    mesh.json(&RESTORE);
    let inside = mesh.dir().join("keys/inside").metadata().unwrap();
    assert_eq!(inside.permissions().mode() & 0o777, 0o600);
    mesh.up();
    assert!(is_served(&ada.client(&mesh)) && !is_served(&mesh.client_of("bob")));
    assert_has(record(&mesh), "undone.are_revocations_unknown: true");

    // The new volume does not learn of the lost revocations by being restored again.
    mesh.kill();
    let again = mesh.json(&RESTORE);
    assert_eq!(again["undone"]["are_revocations_unknown"], true);
}

#[test]
#[ignore = "slow"]
fn a_restore_keeps_later_revocations_and_removals_also_if_it_is_repeated() {
    let _folder = keep_state_in_folder();
    let users = ["ada", "bob", "eve"];
    let (mut mesh, _agent, [ada, bob, eve]) = start(Setup::default(), users);
    let others = ["gone", "paused"].map(Agent::named);
    others.iter().for_each(|agent| mesh.add(agent));
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["access", "revoke", &bob.1]);
    mesh.json(&["access", "remove-user", "eve"]);
    mesh.json(&["agents", "remove", "gone"]);
    mesh.json(&["agents", "pause", "paused"]);
    mesh.json(&["identity", "revoke", "thief"]);
    for is_folder_lost in [false, false, true] {
        mesh.stop();
        if is_folder_lost {
            fs::remove_dir_all(mesh.dir()).unwrap();
        }
        let restored = mesh.json(&RESTORE);
        let kept = &restored["kept"];
        let unknown = "are_revocations_unknown";
        assert_eq!(restored["undone"][unknown], is_folder_lost, "{restored}");
        assert_eq!(kept["agents_removed"], json!(["gone"]), "{kept}");
        assert_eq!(kept["agents_paused"], json!(["paused"]), "{kept}");
        assert_eq!(kept["keys_revoked"], json!([eve.0.id]), "{kept}");
        assert_has(kept["users_removed"].to_string(), "/users/eve");
        assert_has(kept["policies_deleted"].to_string(), &bob.1);
        mesh.up();
        let served = [&ada, &bob, &eve].map(|user| is_served(&user.0.client(&mesh)));
        assert_eq!(served, [true, false, false]);
        assert_ne!(mesh.cli(&["agents", "show", "gone"]).code, 0);
        assert!(mesh.client().say("/agents/paused", "hello").json()["result"].is_null());
        let revoked = fs::read_to_string(mesh.data().join("identity/revoked.json"));
        assert_has(revoked.unwrap(), "thief");
        assert_has(record(&mesh), "kept.agents_removed: 1");
    }
}

#[test]
fn the_webhook_of_a_user_who_was_removed_after_the_backup_stays_deleted() {
    let _folder = keep_state_in_folder();
    let setup = crate::governance::setup("notifications: { allow: [loopback] }", &[]);
    let mut mesh = Mesh::with(setup);
    let agent = Agent::start();
    mesh.add(&agent);
    let tasks = ["ada", "eve"].map(|user| {
        let client = mesh.client_of(user);
        let task = client.say("/agents/parrot", "begin").json()["result"]["task"]["id"].take();
        let config = json!({ "taskId": task, "url": format!("http://{}/hook", agent.address()) });
        client.rpc(
            "/agents/parrot",
            "CreateTaskPushNotificationConfig",
            &config,
        );
        (user, json!({ "taskId": task }))
    });
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["access", "remove-user", "eve"]);
    mesh.stop();
    mesh.json(&RESTORE);
    mesh.up();
    mesh.json(&["access", "readmit-user", "eve"]);
    let have_webhook = tasks.map(|(user, params)| {
        kgents_tests::until("a token from after the removal", || {
            let method = "ListTaskPushNotificationConfigs";
            let listed = mesh.client_of(user).rpc("/agents/parrot", method, &params);
            (listed.status == 200).then(|| listed.text().contains("/hook"))
        })
    });
    assert_eq!(have_webhook, [true, false]);
}

#[test]
fn a_webhook_that_was_deleted_after_the_backup_stays_deleted() {
    let _folder = keep_state_in_folder();
    let setup = crate::governance::setup("notifications: { allow: [loopback] }", &[]);
    let mut mesh = Mesh::with(setup);
    let agent = Agent::start();
    mesh.add(&agent);
    let rpc = |mesh: &Mesh, method: &str, params: &Value| {
        mesh.client_of("ada").rpc("/agents/parrot", method, params)
    };
    let configs = [(); 2].map(|()| {
        let answer = mesh.client_of("ada").say("/agents/parrot", "begin");
        let task = answer.json()["result"]["task"]["id"].take();
        let config = json!({ "taskId": task, "url": format!("http://{}/hook", agent.address()) });
        let created = rpc(&mesh, "CreateTaskPushNotificationConfig", &config).json();
        json!({ "taskId": task, "id": created["result"]["id"] })
    });
    mesh.json(&["backup", "mesh.tar"]);
    rpc(&mesh, "DeleteTaskPushNotificationConfig", &configs[1]);
    mesh.stop();
    mesh.json(&RESTORE);
    mesh.json(&RESTORE);
    mesh.up();
    let exists = |config| {
        rpc(&mesh, "GetTaskPushNotificationConfig", &config)
            .text()
            .contains("/hook")
    };
    assert_eq!(configs.map(exists), [true, false]);
}

#[test]
fn restoring_an_older_backup_by_mistake_removes_nothing_from_a_newer_one() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    mesh.json(&["backup", "old.tar"]);
    mesh.json(&["agents", "remove", "parrot"]);
    mesh.add(&agent);
    mesh.stop();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["restore", "old.tar", "--yes"]);
    mesh.json(&RESTORE);
    mesh.up();
    assert!(is_served(&mesh.client_of("ada")));
}

#[test]
fn a_request_that_was_stopped_after_the_backup_stays_stopped() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::with(Setup {
        listen: crate::sidecars::setup("").listen,
        ..crate::delegation::setup("", "")
    });
    let [a, _b] = ["a", "b"].map(|name| Relay::join(&mesh, name));
    let answers = [0, 1].map(|_| mesh.client_of("ada").say("/agents/a", "task"));
    mesh.json(&["backup", "mesh.tar"]);
    let request = answers[0].header("kgents-event").unwrap();
    mesh.json(&["requests", "stop", request]);
    mesh.stop();
    let restored = mesh.json(&RESTORE);
    assert_eq!(restored["kept"]["requests_stopped"], json!([request]));
    mesh.up();
    let go_on = |index| outcome(&a.client(&a.baggage(index)).say("/agents/b", "on"));
    assert_eq!([0, 1].map(go_on), ["DENIED", "on"]);
}

#[test]
fn a_policy_that_kubernetes_deleted_after_the_backup_is_not_in_force_again() {
    let _folder = keep_state_in_folder();
    let mut cluster = Cluster::start("", "");
    let key = cluster::Key::new("Policy", "acme", "open");
    let spec = json!({ "cedar": r#"permit (principal, action in Action::"use", resource);"# });
    cluster.apply(&key, &cluster.prepare(&key, &spec), 1);
    cluster.mesh.json(&["backup", "mesh.tar"]);
    assert_eq!(cluster.inventory().len(), 1);
    cluster.delete(&key);
    cluster.mesh.kill();
    cluster.mesh.json(&RESTORE);
    cluster.mesh.up();
    assert_eq!(cluster.inventory(), []);
}

#[test]
#[ignore = "slow"]
fn suspended_keys_and_grants_give_no_access_until_an_administrator_resumes_them() {
    let _folder = keep_state_in_folder();
    let users = ["ada", "bob", "eve", "sam"];
    let (mut mesh, _agent, [ada, bob, eve, sam]) = start(Setup::default(), users);
    mesh.json(&["backup", "mesh.tar"]);
    mesh.kill();
    lose_machine(&mesh);
    mesh.json(&["restore", "mesh.tar", "--yes", "--suspend-access"]);
    // A second restore without the flag resumes nothing.
    assert_eq!(mesh.json(&RESTORE)["kept"]["suspension"], true);
    mesh.up();
    assert_has(record(&mesh), "suspended: true");
    let access = |mesh: &Mesh| {
        let keys = [&ada, &bob, &eve, &sam].map(|user| key_status(mesh, &user.0) == 200);
        (keys, users.map(|user| is_served(&mesh.client_of(user))))
    };
    assert_eq!(access(&mesh), ([false; 4], [false; 4]));
    assert_eq!(
        mesh.json(&["keys", "list"])["keys"][0]["status"],
        "suspended"
    );
    assert_eq!(
        mesh.json(&["access", "show"])["grants"][0]["suspended"],
        true
    );
    assert_has(mesh.cli(&["check"]).stdout, "suspended 4 of the grants");
    let all = json!({ "all": true });
    assert_eq!(
        mesh.client_of("ada").post("/v1/access/resume", &all).status,
        403
    );
    assert_ne!(mesh.cli(&["access", "resume", "key-000000000000"]).code, 0);
    assert_eq!(
        key_status(&mesh, &Key::create(&mesh, &["--user", "new"])),
        200
    );

    mesh.json(&["access", "resume", &ada.0.id]);
    mesh.json(&["access", "resume", &ada.1]);
    grant(&mesh, "bob", &[]);
    mesh.json(&["keys", "revoke", &eve.0.id]);
    mesh.json(&["access", "revoke", &eve.1]);
    let reviewed = ([true, false, false, false], [true, true, false, false]);
    assert_eq!(access(&mesh), reviewed);
    mesh.restart();
    assert_eq!(access(&mesh), reviewed);
    let resumed = mesh.json(&["access", "resume", "--all"]);
    assert_eq!(resumed["resumed"], json!([sam.0.id, bob.0.id, sam.1]));
    let expected = [true, true, false, true];
    assert_eq!(access(&mesh), (expected, expected));
    mesh.restart();
    assert_eq!(access(&mesh), (expected, expected));
}

#[test]
fn a_suspended_grant_still_holds_the_calls_that_another_policy_permits() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent, []) = start(Setup::default(), []);
    let other = r#"permit (principal == User::"ada", action in Action::"use", resource);"#;
    mesh.write("policies/other.cedar", other);
    for user in ["ada", "bob"] {
        grant(&mesh, user, &["--approval"]);
    }
    mesh.stop();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["restore", "mesh.tar", "--yes", "--suspend-access"]);
    mesh.up();
    let verdict = |user| {
        let shown = mesh.json(&["access", "show", "--user", user, "--agent", "parrot"]);
        shown["access"][0]["verdict"].clone()
    };
    assert_eq!(
        ["ada", "bob"].map(verdict),
        [json!("approval"), Value::Null]
    );
}

#[test]
fn a_restore_over_a_damaged_trail_says_that_it_cannot_know() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    mesh.json(&["keys", "create", "--user", "ada"]);
    mesh.stop();
    mesh.json(&["backup", "mesh.tar"]);
    let unknown = |mesh: &Mesh| mesh.json(&RESTORE)["undone"]["are_revocations_unknown"].take();
    assert_eq!(unknown(&mesh), false);
    fs::write(mesh.data().join("audit/00000000000000000000.log"), "").unwrap();
    assert_eq!(unknown(&mesh), true);
}

#[test]
#[ignore = "slow"]
fn a_backup_of_a_database_has_the_stored_policies_and_not_those_of_a_stale_folder() {
    let _folder = keep_state_in_folder();
    let Some(database) = Postgres::start() else {
        return;
    };
    let setup = || Setup {
        args: database.arguments(&database.url()),
        ..Setup::default()
    };
    let (mut leader, _agent, [ada, bob]) = start(setup(), ["ada", "bob"]);
    let revoked = format!("policies/{}.cedar", bob.1);
    let stale = fs::read_to_string(leader.dir().join(&revoked)).unwrap();
    leader.json(&["access", "revoke", &bob.1]);
    let mut standby = Mesh::folders(setup());
    standby.write(&revoked, &stale);
    standby.up();
    let answer = ada.0.client(&leader).say("/agents/parrot", "hello");
    let mut rebuilt = Mesh::folders(Setup::default());
    let archive = rebuilt.scratch().join("mesh.tar");
    standby.json(&["backup", archive.to_str().unwrap()]);
    standby.kill();
    leader.kill();

    fs::remove_dir_all(rebuilt.dir()).unwrap();
    rebuilt.json(&["restore", "mesh.tar", "--yes", "--mesh-dir", "mesh"]);
    let _new = import(&rebuilt);
    rebuilt.up();
    let served = [&ada, &bob].map(|user| is_served(&user.0.client(&rebuilt)));
    assert_eq!(served, [true, false]);
    rebuilt.event(answer.header("kgents-event").unwrap());
    assert_has(record(&rebuilt), "mesh_folder_written: true");
    rebuilt.verified();
}

#[test]
#[ignore = "slow"]
fn a_restore_between_an_export_and_an_import_keeps_the_revocations_of_the_database() {
    let _folder = keep_state_in_folder();
    if Postgres::start().is_none() {
        return;
    }
    let (mut mesh, _agent, [ada, bob, eve]) = start(Setup::default(), ["ada", "bob", "eve"]);
    mesh.stop();
    let _old = import(&mesh);
    mesh.up();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["access", "revoke", &bob.1]);
    mesh.json(&["keys", "revoke", &eve.0.id]);
    mesh.stop();
    mesh.json(&["state", "export"]);
    assert_eq!(mesh.json(&RESTORE)["undone"]["warnings"], json!([]));
    let _new = import(&mesh);
    mesh.up();
    let served = [&ada, &bob, &eve].map(|user| is_served(&user.0.client(&mesh)));
    assert_eq!(served, [true, false, false]);
}

#[test]
#[ignore = "slow"]
fn an_export_from_a_replica_with_a_stale_folder_keeps_the_grants_that_were_in_force() {
    let _folder = keep_state_in_folder();
    let Some(database) = Postgres::start() else {
        return;
    };
    let setup = || Setup {
        args: database.arguments(&database.url()),
        ..Setup::default()
    };
    let (mut leader, _agent, [ada, bob]) = start(setup(), ["ada", "bob"]);
    let [kept, revoked] = [&ada, &bob].map(|user| format!("policies/{}.cedar", user.1));
    let stale = fs::read_to_string(leader.dir().join(&revoked)).unwrap();
    leader.json(&["access", "revoke", &bob.1]);
    let mut standby = Mesh::folders(setup());
    standby.write(&revoked, &stale);
    standby.up();
    standby.stop();
    leader.stop();

    let changed = standby.json(&["state", "export"])["mesh_files"].to_string();
    for (file, is_there) in [(&kept, true), (&revoked, false)] {
        assert_has(&changed, file);
        assert_eq!(standby.dir().join(file).exists(), is_there, "{file}");
    }
    let aside = standby.data().join("replaced/mesh-files").join(&revoked);
    assert_eq!(fs::read_to_string(aside).unwrap(), stale);
}
