//! Grants with OAuth, in Kubernetes and on PostgreSQL.

use kgents_tests::mesh::leads;
use kgents_tests::{Agent, Answer, Client, Mesh, Postgres, until};
use serde_json::{Value, json};

use super::{GRANTS, revoke, succeeded, text, words};
use crate::delegation::credentials::servers::Login;
use crate::governance::{assert_has, setup};
use crate::tenants::cluster::{Cluster, Key, MESH};

#[test]
#[ignore = "slow"]
fn an_oauth_user_is_named_as_at_the_issuer() {
    let login = Login::start();
    let mut setup = login.setup(Vec::new());
    setup
        .files
        .retain(|(path, _)| !path.starts_with("policies/"));
    let mesh = Mesh::with(setup);
    let grant = |caller: Value| {
        let mut request = caller;
        request["agent"] = json!("echo");
        mesh.client().post(GRANTS, &request)
    };
    let status = |subject: &str| {
        login
            .user(&mesh, subject)
            .0
            .say("/agents/echo", "hi")
            .status
    };
    for (written, subject) in [
        ("ada@acme.example", "ada@acme.example"),
        ("zed@acme.example", "Zed@acme.example"),
        ("auth0|17", "auth0|17"),
        ("oauth.ada_bell", "ada_bell"),
        ("oauth.bo_40acme.example", "bo@acme.example"),
    ] {
        assert_eq!(status(subject), 404, "{written}");
        succeeded(&grant(json!({ "user": written })));
        assert_eq!(status(subject), 200, "{written}");
    }
    // A local name is not opened to whoever takes it at the issuer.
    assert_has(grant(json!({ "user": "kim" })).text(), "`oauth.kim`");
    assert_eq!(status("kim"), 404);
    assert_has(grant(json!({ "group": "staff" })).text(), "`oauth.staff`");
    mesh.json(&words("keys create --user cy@acme.example"));
    let with_key = grant(json!({ "user": "cy@acme.example" })).json();
    assert_eq!(with_key["caller"]["user"], "oauth.cy_40acme.example");
    assert_eq!(with_key["key_user"], "users/cy@acme.example");
    succeeded(&grant(json!({ "user": "users/cy@acme.example" })));
    let shown = mesh.json(&words("access show --user cy@acme.example"));
    assert_eq!(shown["access"][0]["caller"]["user"], "cy_40acme.example");
    let pasted = grant(json!({ "user": "Ada <ada@acme.example>" }));
    assert_has(pasted.text(), "only the address: `ada@acme.example`");
}

#[test]
#[ignore = "slow"]
fn on_postgresql_a_grant_and_its_revocation_survive_failovers() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let [mut mesh, mut other] = [(); 2].map(|()| {
        let mut setup = setup("", &[]);
        setup.args = server.arguments(&server.url());
        Mesh::with(setup)
    });
    let status = |mesh: &Mesh| mesh.client_of("ada").say("/agents/echo", "hi").status;
    let request = json!({ "user": "ada", "agent": "echo" });
    let grant = succeeded(&other.client().post(GRANTS, &request));
    mesh.stop();
    until("the standby to lead", || leads(&other).then_some(()));
    assert_eq!(status(&other), 200);
    succeeded(&revoke(&other.client(), text(&grant["id"])));
    other.stop();
    // This folder still has the grant's file.
    mesh.up();
    assert_eq!(status(&mesh), 404);

    let line = "access grant --group support --agent echo";
    let yaml = mesh.cli(&words(&format!("{line} --dry-run"))).ended(0);
    mesh.write("policies/support.yaml", &yaml.stdout);
    until("the printed grant", || {
        let shown = mesh.json(&words("access show --group support"));
        (shown["access"][0]["verdict"] == "allowed").then_some(())
    });
}

const TENANT_ADMINS: &str = r#"
permit (principal, action in [Action::"list", Action::"explain", Action::"propose", Action::"approve"], resource)
when { principal == Agent::"admin.team" };
"#;

/// Sends a request, and plays the controller once that has created or deleted a grant's resource.
pub(super) fn with_controller(cluster: &Cluster, request: impl FnOnce() -> Answer + Send) -> Value {
    let stored = || cluster.objects.lock().unwrap().clone();
    let before = stored();
    std::thread::scope(|scope| {
        let answer = scope.spawn(request);
        let after = until("a changed resource", || {
            Some(stored()).filter(|after| *after != before || answer.is_finished())
        });
        let key = |path: &str| {
            let parts: Vec<_> = path.rsplit('/').collect();
            Key::new("Policy", parts[2], parts[0])
        };
        for (path, object) in after.iter().filter(|it| !before.contains_key(it.0)) {
            cluster.apply(&key(path), &cluster.prepare(&key(path), &object["spec"]), 2);
        }
        for path in before.keys().filter(|path| !after.contains_key(*path)) {
            cluster.delete(&key(path));
        }
        succeeded(&answer.join().unwrap())
    })
}

#[test]
#[ignore = "slow"]
fn a_tenant_grants_and_sees_only_within_its_namespace() {
    let cluster = Cluster::start("proposals: [team, rival]", "");
    let agent = Agent::start();
    let apply = |key: &Key, spec: &Value| cluster.apply(key, &cluster.prepare(key, spec), 1);
    let address = agent.address();
    let (_, port) = address.rsplit_once(':').unwrap();
    for (namespace, name) in [("team", "own"), ("rival", "secret")] {
        let url = format!("http://{name}.{namespace}.svc.localhost:{port}/rpc");
        let card = json!({ "description": "Helps", "interfaces": [{ "url": url }], "skills": [{ "id": "help" }] });
        apply(&Key::new("AgentCard", namespace, name), &card);
    }
    apply(
        &Key::new("Policy", MESH, "tenant-admins"),
        &json!({ "cedar": TENANT_ADMINS }),
    );
    let admin = cluster.pod("team", "admin");
    let worker = cluster.pod("team", "worker");
    let request = |agent: &str| json!({ "group": "namespace.team", "agent": agent });
    let grant =
        |client: &Client, agent| with_controller(&cluster, || client.post(GRANTS, &request(agent)));
    let status = |agent: &str| worker.say(&format!("/agents/{agent}"), "hi").status;

    let own = grant(&admin, "own");
    assert_eq!((status("own"), status("secret")), (200, 404));
    assert_eq!(own["resource"]["metadata"]["namespace"], "team");
    assert_eq!(
        succeeded(&admin.post(GRANTS, &request("own")))["changed"],
        false
    );
    assert_eq!(worker.post(GRANTS, &request("own")).status, 403);
    for foreign in ["secret", "echo"] {
        let refused = admin.post(GRANTS, &request(foreign));
        assert_eq!(refused.status, 404);
        assert_has(refused.text(), "the agents are: own\"");
    }
    let models = json!({ "group": "namespace.team", "models": ["m"] });
    assert_eq!(admin.post(GRANTS, &models).status, 403);
    let off = cluster.operator.post(GRANTS, &request("echo"));
    assert_has(off.text(), "proposals.namespaces");

    let foreign = grant(&cluster.operator, "secret");
    assert_eq!(status("secret"), 200);
    assert_has(
        revoke(&admin, text(&foreign["id"])).text(),
        "no grant has the ID",
    );
    let question = json!({ "calling_agent": "worker.team" });
    let shown = succeeded(&admin.post("/v1/access/explain", &question)).to_string();
    assert!(
        shown.contains(text(&own["id"])) && !shown.contains("secret"),
        "{shown}"
    );

    with_controller(&cluster, || revoke(&admin, text(&own["id"])));
    assert_eq!((status("own"), status("secret")), (404, 200));
    let user = json!({ "user": "ada@acme.example", "agent": "own", "dry_run": true });
    let printed = succeeded(&admin.post(GRANTS, &user));
    assert_eq!(printed["caller"]["user"], "k8s.ada_40acme.example");
}

#[test]
#[ignore = "slow"]
fn a_grant_outlasts_its_agent_card_until_the_name_is_released() {
    let cluster = Cluster::start("proposals: [team]", "");
    let agent = Agent::start();
    let address = agent
        .address()
        .replace("127.0.0.1", "own.team.svc.localhost");
    let interface = json!({ "url": format!("http://{address}/rpc") });
    let key = Key::new("AgentCard", "team", "own");
    let spec = json!({ "description": "Helps", "interfaces": [interface] });
    let deploy = || cluster.apply(&key, &cluster.prepare(&key, &spec), 1);
    let status = || cluster.pod("shop", "job").say("/agents/own", "hi").status;
    deploy();
    let request = json!({ "group": "namespace.shop", "agent": "own" });
    let grant = with_controller(&cluster, || cluster.operator.post(GRANTS, &request));
    cluster.delete(&key);
    deploy();
    assert_eq!(status(), 200);

    cluster.delete(&key);
    let release = cluster.operator.request("DELETE", "/v1/agents/own");
    let released = with_controller(&cluster, || release.send());
    assert_eq!(released["revoked"], json!([grant["id"]]));
    deploy();
    assert_eq!(status(), 404);
}

#[test]
#[ignore = "slow"]
fn warnings_about_a_tenants_policy_do_not_depend_on_other_tenants_agents() {
    let cluster = Cluster::start("", "");
    let apply = |key: &Key, spec: &Value| cluster.apply(key, &cluster.prepare(key, spec), 1);
    let url = "http://secret.rival.svc.localhost:1/rpc";
    let card = json!({ "description": "Helps", "interfaces": [{ "url": url }], "skills": [{ "id": "help" }] });
    apply(&Key::new("AgentCard", "rival", "secret"), &card);
    let cedar =
        r#"@id("p") permit (principal, action in Action::"use", resource == Agent::"secret");"#;
    for namespace in ["team", "rival"] {
        apply(
            &Key::new("Policy", namespace, "p"),
            &json!({ "cedar": cedar }),
        );
    }
    let found = succeeded(&cluster.operator.post("/v1/policies/check", &json!({})));
    let expected = "policy `team/p` names the agent `secret`, which is not in the mesh";
    let warnings = found["warnings"].as_array().unwrap();
    let messages = Vec::from_iter(warnings.iter().map(|it| &it["messages"]));
    assert_eq!(messages, [&json!([expected])]);
}
