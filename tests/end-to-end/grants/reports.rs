//! Reports and dry runs say what a grant does, and an email address stands for one person.

use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::json;

use super::deployments::with_controller;
use super::{GRANTS, text, words};
use crate::delegation::credentials::servers::Login;
use crate::governance::{assert_has, setup};
use crate::tenants::cluster::{Cluster, Key};

#[test]
fn a_dry_run_names_the_grant_that_a_removal_could_not_revoke() {
    let mesh = Mesh::with(setup("", &[]));
    let grant = mesh.json(&words("access grant --user ada --agent echo"));
    let dry_run = words("access remove-user ada --dry-run");
    assert_eq!(mesh.json(&dry_run)["failures"], json!([]));
    let file = format!("{}.cedar", text(&grant["id"]));
    mesh.write(&format!("policies/{file}"), "permit (");
    until("the mistake to be read", || {
        mesh.page("/readyz").text().contains(&file).then_some(())
    });
    let said = mesh.cli(&dry_run).ended(0).stdout;
    assert_has(&said, &format!("would not revoke `{}`", text(&grant["id"])));
    assert_has(&said, "was edited");
    assert_eq!(mesh.client_of("ada").say("/agents/echo", "hi").status, 200);
}

#[test]
fn a_kept_grant_is_shown_as_without_effect_until_its_agent_returns() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    let add = || mesh.json(&["agents", "add", &agent.card_url(), "--name", "parrot"]);
    let shown = || mesh.cli(&words("access show")).ended(0).stdout;
    add();
    let grant = mesh.json(&words("access grant --user ada --agent parrot"));
    mesh.json(&words("agents remove parrot --keep-access"));
    assert_has(shown(), &format!("`{}` has no effect", text(&grant["id"])));
    add();
    assert!(!shown().contains("no effect"));
}

#[test]
fn a_grant_is_shown_as_without_effect_once_its_agent_is_another_tenants() {
    let cluster = Cluster::start("proposals: [team]", "");
    let deploy = |namespace: &str| {
        let key = Key::new("AgentCard", namespace, "calc");
        let url = format!("http://calc.{namespace}.svc.localhost:1/rpc");
        let spec = json!({ "description": "Adds", "interfaces": [{ "url": url }] });
        cluster.apply(&key, &cluster.prepare(&key, &spec), 1);
        key
    };
    let shown = || cluster.mesh.cli(&words("access show")).ended(0).stdout;
    let first = deploy("team");
    let request = json!({ "user": "ada", "agent": "calc" });
    let grant = with_controller(&cluster, || cluster.operator.post(GRANTS, &request));
    assert!(!shown().contains("no effect"));
    // The dry run of a removal asks Kubernetes, and must delete nothing.
    let stored = cluster.objects.lock().unwrap().clone();
    let removal = cluster
        .mesh
        .json(&words("access remove-user ada --dry-run"));
    assert_eq!(removal["grants"], json!([grant["id"]]));
    assert_eq!(removal["failures"], json!([]));
    assert_eq!(*cluster.objects.lock().unwrap(), stored);

    cluster.delete(&first);
    let transfer = words("agents remove calc --to-namespace late --keep-access");
    cluster.mesh.cli(&transfer).ended(0);
    deploy("late");
    assert_has(
        shown(),
        "has no effect while the namespace `team` has no agent `calc`",
    );
}

#[test]
fn a_grant_to_an_address_covers_her_login_and_her_api_key() {
    let login = Login::start();
    let mut setup = login.setup(Vec::new());
    setup
        .files
        .retain(|(path, _)| !path.starts_with("policies/"));
    let mesh = Mesh::with(setup);
    let key = mesh.json(&words("keys create --user ada@acme.example"));
    let clients = [
        login.user(&mesh, "ada@acme.example").0,
        Client::new(mesh.url(), key["key"].as_str()),
    ];
    let statuses = || {
        clients
            .each_ref()
            .map(|client| client.say("/agents/echo", "hi").status)
    };
    assert_eq!(statuses(), [404, 404]);
    let command = "access grant --user ada@acme.example --agent echo";
    let printed = mesh
        .cli(&words(&format!("{command} --dry-run")))
        .ended(0)
        .stdout;
    assert_eq!(printed.matches("kind: Policy").count(), 2, "{printed}");
    assert_eq!(statuses(), [404, 404]);

    let granted = mesh.json(&words(command));
    assert_eq!(statuses(), [200, 200]);
    let of_key = text(&granted["key_grant"]["id"]);
    let shown = mesh
        .cli(&words("access show --user ada@acme.example"))
        .ended(0);
    assert_has(shown.stdout, of_key);
    let explain = |user: &str| mesh.cli(&["policy", "explain", "--as", user, "invoke", "echo"]);
    let refused = explain("ada@acme.example").stderr;
    for user in ["oauth.ada@acme.example", "users/ada@acme.example"] {
        assert_has(&refused, user);
        explain(user).ended(0);
    }
    let revoked = mesh
        .cli(&["access", "revoke", text(&granted["id"])])
        .ended(0);
    assert_has(revoked.stdout, &format!("kgents access revoke {of_key}"));
    assert_eq!(statuses(), [404, 200]);
}
