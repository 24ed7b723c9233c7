//! `kgents login`, the routes behind it, and a member's own view.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use kgents_tests::process::{Killed, run};
use kgents_tests::{Agent, Setup};

use super::hosted::form;
use super::*;

fn trusting(issuer: &Hosted, audience: &str) -> Setup {
    let oauth = json!({"issuer": issuer.http.url, "keys": "keys.json", "audience": audience, "login": {"client_id": "kgents"}});
    let mut setup = setup(&format!("oauth: {oauth}"), "");
    setup
        .files
        .push(("keys.json".into(), issuer.state().key_set().to_string()));
    setup
}

/// A command on the machine of `user`.
pub fn command(mesh: &Mesh, user: &str, args: &[&str]) -> Command {
    let mut command = Command::new(kgents_tests::binary());
    command
        .env("KGENTS_DATA", mesh.scratch().join(user))
        .args(args);
    command
}

/// Runs a command that waits for a browser, and returns its output. `browse` gets its link.
pub fn with_browser(mesh: &Mesh, user: &str, args: &[&str], browse: impl FnOnce(&str)) -> String {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut running = Killed::start(command(mesh, user, args).arg("--no-open"), log.path());
    let output = || fs::read_to_string(&log).unwrap();
    let line = until("the link", || Some(output().split_once('\n')?.0.to_owned()));
    browse(
        line.strip_prefix("log in at ")
            .unwrap_or_else(|| panic!("{}", output())),
    );
    until("the command's end", || running.0.try_wait().unwrap());
    output()
}

fn log_in(mesh: &Mesh, issuer: &Hosted) -> String {
    with_browser(mesh, "ada", &["login", mesh.url()], |url| {
        let redirect = issuer.log_in(url, "ada");
        let loopback = Client::new(
            form(url)["redirect_uri"].trim_end_matches("/callback"),
            None,
        );
        assert_eq!(
            loopback.get("/callback?code=planted&state=guessed").status,
            400
        );
        let pairs = redirect
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, value)| (name, value.as_str().unwrap()));
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(pairs)
            .finish();
        assert_eq!(loopback.get(&format!("/callback?{query}")).status, 200);
    })
}

#[test]
fn a_removed_user_cannot_log_in() {
    let issuer = Hosted::start();
    issuer.state().signs = true;
    let mesh = Mesh::with(trusting(&issuer, "mesh"));
    mesh.json(&["access", "remove-user", "oauth.ada"]);
    assert_has(log_in(&mesh, &issuer), "was removed from this mesh");
    assert!(!mesh.scratch().join("ada/.login.json").exists());
}

#[test]
fn commands_use_and_refresh_the_saved_login_until_it_ends() {
    let issuer = Hosted::start();
    let hosted = Hosted::start();
    issuer.state().signs = true;
    issuer.state().lifetime_seconds = 1;
    let mesh = Mesh::with(trusting(&issuer, "mesh"));
    add(&mesh, &hosted.url(), &[]);
    assert_has(
        log_in(&mesh, &issuer),
        "as oauth.ada\ngroups: oauth.support",
    );
    assert_eq!(
        issuer.state().grants[0].request["scope"],
        "email offline_access openid"
    );
    let file = fs::metadata(mesh.scratch().join("ada/.login.json")).unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    let ada = |args: &[&str]| run(&mut command(&mesh, "ada", args));
    // The issuer would revoke a refresh token that two commands use.
    until("two refreshes", || {
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| assert_has(ada(&["agents", "list"]).unwrap(), "tickets"));
            }
        });
        (issuer.state().refreshes >= 2).then_some(())
    });
    let console = Client::new(mesh.url(), Some(ada(&["token"]).unwrap().trim()));
    let connected = with_browser(&mesh, "ada", &["connect", "tickets"], |link| {
        assert_eq!(link, link_in(&call(&console, "whoami")));
        connect(&console, &hosted, "ada");
    });
    assert_has(connected, "connected to tickets");

    ada(&["--server", &hosted.http.url, "agents", "list"]).unwrap_err();
    let elsewhere = hosted
        .http
        .received()
        .into_iter()
        .find(|it| it.path == "/v1/agents");
    assert_eq!(elsewhere.unwrap().header("authorization"), "");

    issuer.state().grants[0].is_revoked = true;
    assert_has(
        until("the end of the login", || ada(&["connect"]).err()),
        "kgents login",
    );
    log_in(&mesh, &issuer);
    ada(&["logout"]).unwrap();
    assert!(issuer.state().grants[1].is_revoked);
    assert_has(ada(&["agents", "list"]).unwrap_err(), "no mesh is running");

    // A server whose authorization server issues tokens for the mesh.
    add(&mesh, &issuer.url(), &[]);
    let refused = complete(&console, &issuer.log_in(&begin(&console), "ada"));
    assert_has(refused.text(), "would also be valid at the mesh");
}

#[test]
fn a_login_needs_an_id_token_for_this_attempt_and_a_token_for_this_mesh() {
    let issuer = Hosted::start();
    let mesh = Mesh::with(trusting(&issuer, "kgents"));
    for (claims, expected) in [
        (json!({"nonce": "replayed"}), "ID token is invalid"),
        (json!({"aud": "other"}), "ID token is invalid"),
        (json!({"exp": 2}), "ID token is invalid"),
        // The access token is opaque, and the claims have Auth0's and Cognito's types.
        (
            json!({"updated_at": "2020-01-01T00:00:00Z", "email_verified": "true"}),
            "as oauth.ada",
        ),
    ] {
        issuer.state().claims = claims;
        assert_has(log_in(&mesh, &issuer), expected);
    }
    // The access token is now for `mesh`, so only the ID token is for this mesh, and none for the next.
    issuer.state().signs = true;
    assert_has(log_in(&mesh, &issuer), "as oauth.ada");
    let other = Mesh::with(trusting(&issuer, "other"));
    assert_has(log_in(&other, &issuer), "`oauth.audience`");
}

#[test]
fn a_member_sees_her_own_spending_and_no_one_elses() {
    let mut members = setup(
        "",
        r#"@id("no-echo") forbid (principal, action == Action::"invoke", resource == Agent::"echo");"#,
    );
    members.files.push((
        "budgets/kim.yaml".into(),
        crate::governance::budget("kim", "tokens: 5000"),
    ));
    let agent = Agent::start();
    let mesh = Mesh::with(members);
    mesh.add(&agent);
    for (user, tokens, account, limit) in [
        ("ada", 10, "mesh", None),
        ("bob", 20, "mesh", None),
        ("kim", 30, "kim", Some(5000)),
    ] {
        let client = mesh.client_of(user);
        client.say("/agents/parrot", &format!("use {tokens}"));
        let me = client.get("/v1/me").json();
        let spending = ["tokens", "account", "limit"].map(|field| &me["spending"][field]);
        assert_eq!(json!(spending), json!([tokens, account, limit]));
        let has = |name: &str| {
            me["agents"]
                .as_array()
                .unwrap()
                .iter()
                .any(|it| it["name"] == name)
        };
        assert!(has("parrot") && !has("echo"), "{me}");
    }
    assert_eq!(mesh.anonymous_client().get("/v1/me").status, 401);
    assert_has(
        mesh.cli(&["login", mesh.url()]).ended(1).stderr,
        "`oauth.login`",
    );
}
