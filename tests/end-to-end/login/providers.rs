//! Single sign-on at the common identity providers, with the settings of their guide.

use std::fs;

use kgents_tests::process::{free_address, run};
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Postgres, Setup, root};

use super::hosted::form;
use super::sign_on::{command, with_browser};
use super::vendors::Vendor::{Auth0, Cognito, Dex, Entra, Google, OktaCustom, OktaOrg};
use super::vendors::{Provider, Vendor};
use super::*;
use crate::database::standbys::interactions;
use crate::delegation::sidecars::pods;

/// In the order of the guide, with Ada's group and whether desktop clients log in themselves.
const VENDORS: [(Vendor, &str, bool); 7] = [
    (Entra, "oauth.support", true),
    (OktaOrg, "oauth.support", false),
    (OktaCustom, "oauth.support", true),
    (Google, "oauth.acme.example", false),
    (Auth0, "oauth.support", true),
    (Cognito, "oauth.support", true),
    (Dex, "oauth.support", true),
];
const UNKNOWN: &str = "oauth.(unknown)";
const FORBIDS: &str = r#"
@id("no-contractors") forbid (principal in Group::"oauth.contractors", action, resource == Agent::"vault");
@id("not-for-contractors") forbid (principal, action == Action::"invoke", resource == Agent::"payroll")
when { context has on_behalf_of && context.on_behalf_of in Group::"oauth.contractors" };
@id("no-interns") forbid (principal in Group::"interns", action, resource);
"#;

/// A mesh with the guide's settings for `vendor`, pointed at its mock. `more` are further lines.
fn configured(vendor: Vendor, provider: &Provider, more: &str) -> Setup {
    let guide = fs::read_to_string(root().join("docs/guides/identity-providers.md")).unwrap();
    let index = VENDORS.iter().position(|it| it.0 == vendor).unwrap();
    let block = guide.split("```yaml\n").nth(index + 1).unwrap();
    let lines = block.lines().take_while(|line| *line != "```");
    let lines = lines.map(|line| match line.split_once(':') {
        Some(("  issuer", _)) => format!("  issuer: {}\n", provider.http.url),
        Some(("  keys", _)) => "  keys: keys.json\n".to_owned(),
        _ => line.replace("8765", &provider.port.to_string()) + "\n",
    });
    let oauth = String::from_iter(lines);
    let mut setup = setup(
        &format!("public_url: https://mesh.example\n{oauth}{more}"),
        FORBIDS,
    );
    let keys = provider.state().key_set().to_string();
    setup.files.extend([
        ("keys.json".into(), keys),
        ("google-secret".into(), "secret".into()),
    ]);
    setup
}

fn query(url: &str) -> std::collections::HashMap<String, String> {
    form(url.split_once('?').unwrap().1)
}

/// Sends the requests of the console's login, and returns the last response.
fn console(mesh: &Mesh, provider: &Provider, reauthenticate: bool) -> Value {
    let tab = mesh.anonymous_client();
    let begun = tab
        .post("/login/begin", &json!({"reauthenticate": reauthenticate}))
        .json();
    let code = provider.authorize(query(begun["url"].as_str().unwrap()));
    tab.post(
        "/login/complete",
        &json!({"attempt": begun["attempt"], "code": code}),
    )
    .json()
}

fn refreshed(mesh: &Mesh, session: &Value) -> Value {
    let request = json!({"refresh_token": session["refresh_token"]});
    mesh.anonymous_client()
        .post("/login/refresh", &request)
        .json()
}

fn log_in(mesh: &Mesh, provider: &Provider) -> String {
    with_browser(mesh, "ada", &["login", mesh.url()], |url| {
        let code = provider.authorize(query(url));
        let state = &query(url)["state"];
        let loopback = Client::new(&format!("http://127.0.0.1:{}", provider.port), None);
        loopback.get(&format!("/callback?code={code}&state={state}"));
    })
}

/// Logs in as an MCP client does, by default with the scopes of the mesh's metadata.
fn desktop(mesh: &Mesh, provider: &Provider, scope: Option<&str>) -> Value {
    let metadata = mesh
        .page("/.well-known/oauth-protected-resource/mcp")
        .json();
    let told: Vec<String> = serde_json::from_value(metadata["scopes_supported"].clone()).unwrap();
    let code = provider.authorize(form(&format!(
        "redirect_uri=http://127.0.0.1:{}/callback&resource={}&scope={}",
        provider.port,
        metadata["resource"].as_str().unwrap(),
        scope.unwrap_or(&told.join(" "))
    )));
    let request = Client::new(&provider.http.url, None).request("POST", "/token");
    let tokens = request.body(format!("code={code}")).send().json();
    json!({"token": tokens["access_token"], "refresh_token": tokens["refresh_token"]})
}

#[track_caller]
fn client(mesh: &Mesh, session: &Value) -> Client {
    let token = session["token"]
        .as_str()
        .unwrap_or_else(|| panic!("{session}"));
    Client::new(mesh.url(), Some(token))
}

#[track_caller]
fn groups(mesh: &Mesh, session: &Value) -> Value {
    let me = client(mesh, session).get("/v1/me").json();
    assert_eq!(me["name"], "oauth.ada", "{me}");
    me["groups"].clone()
}

fn say(client: &Client, agent: &str, text: &str) -> String {
    outcome(&client.say(&format!("/agents/{agent}"), text))
}

fn with_overage() -> Provider {
    let provider = Provider::start(Entra);
    provider.state().groups = (0..201).map(|number| number.to_string()).collect();
    provider
}

#[test]
#[ignore = "slow"]
fn each_provider_gives_the_same_groups_everywhere_and_keeps_the_user_logged_in() {
    for (vendor, group, has_desktop_login) in VENDORS {
        println!("{vendor:?}");
        let provider = Provider::start(vendor);
        let mesh = Mesh::with(configured(vendor, &provider, ""));
        for reauthenticate in [false, true] {
            let mut session = console(&mesh, &provider, reauthenticate);
            for _ in 0..3 {
                assert_eq!(groups(&mesh, &session), json!([group]));
                session = refreshed(&mesh, &session);
            }
        }
        assert_has(
            log_in(&mesh, &provider),
            &format!("as oauth.ada\ngroups: {group}\n"),
        );
        let file = mesh.scratch().join("ada/.login.json");
        let mut saved: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        saved["issued_ms"] = 0.into();
        saved["session"]["token"] = "expired".into();
        fs::write(&file, saved.to_string()).unwrap();
        let token = run(&mut command(&mesh, "ada", &["token"])).unwrap();
        assert_eq!(
            groups(&mesh, &json!({"token": token.trim()})),
            json!([group])
        );

        let is_offered = mesh.page("/login/settings").json()["public_client_id"].is_string();
        assert_eq!(is_offered, has_desktop_login);
        if is_offered {
            let session = desktop(&mesh, &provider, None);
            assert_eq!(groups(&mesh, &session), json!([group]));
            assert!(session["refresh_token"].is_string());
        }
        if vendor != Google {
            provider.state().groups.clear();
            assert_eq!(groups(&mesh, &console(&mesh, &provider, false)), json!([]));
        }
    }
}

#[test]
fn a_token_without_a_required_claim_is_refused() {
    let provider = Provider::start(Google);
    let mesh = Mesh::with(configured(Google, &provider, ""));
    let session = console(&mesh, &provider, false);
    for domain in [None, Some("other.example")] {
        provider.state().domain = domain;
        assert_has(console(&mesh, &provider, false).to_string(), "`hd` claim");
        assert_has(refreshed(&mesh, &session).to_string(), "`hd` claim");
    }

    let provider = Provider::start(Dex);
    let required = "  required_claims: {groups: [staff, support], sub: '*'}";
    let mesh = Mesh::with(configured(Dex, &provider, required));
    groups(&mesh, &console(&mesh, &provider, false));
    provider.state().groups = vec!["guests".to_owned()];
    assert_has(log_in(&mesh, &provider), "`oauth.required_claims`");
    let refused = client(&mesh, &desktop(&mesh, &provider, None)).get("/v1/me");
    assert_eq!(refused.status, 401);
    assert_has(refused.text(), "`groups` claim");
}

#[test]
#[ignore = "slow"]
fn check_warns_of_an_issuer_that_lets_the_public_in() {
    let mesh = Mesh::folders(Setup::default());
    mesh.write(
        "keys.json",
        &Provider::start(Dex).state().key_set().to_string(),
    );
    let google = "accounts.google.com";
    let entra = "login.microsoftonline.com";
    for (issuer, more, is_public) in [
        (google, "", true),
        (google, "required_claims: {email_verified: true}", true),
        (google, "login: {client_id: a, parameters: {hd: '*'}}", true),
        (
            google,
            "login: {client_id: a, parameters: {hd: a.example}}",
            false,
        ),
        (google, "required_claims: {hd: [a.example]}", false),
        (&format!("{entra}/common/v2.0"), "", true),
        (&format!("{entra}/organizations/v2.0"), "", true),
        (&format!("{entra}/consumers/v2.0"), "", true),
        (&format!("{entra}/0a1b/v2.0"), "", false),
        ("token.actions.githubusercontent.com", "", true),
    ] {
        // The mesh never starts, so nothing is fetched from the issuer.
        let yaml = format!("oauth:\n  issuer: https://{issuer}\n  keys: keys.json\n  {more}\n");
        mesh.write("mesh.yaml", &yaml);
        let report = mesh.cli(&["check", mesh.dir().to_str().unwrap()]).ended(0);
        assert_eq!(
            report.stdout.contains("lets the public in"),
            is_public,
            "{yaml}"
        );
    }
}

#[test]
fn check_warns_of_a_required_claim_that_no_token_has() {
    let mesh = Mesh::folders(Setup::default());
    let keys = Provider::start(Dex).state().key_set().to_string();
    mesh.write("keys.json", &keys);
    let claims = "{email: '*@a.example', groups: [], sub: '*', hd: [a.example]}";
    let issuer = "issuer: https://login.a.example, keys: keys.json";
    let yaml = format!("oauth: {{{issuer}, required_claims: {claims}}}\n");
    mesh.write("mesh.yaml", &yaml);
    let report = mesh.cli(&["check", mesh.dir().to_str().unwrap()]).ended(0);
    assert_has(
        report.stdout.clone(),
        "`email` must be exactly `*@a.example`",
    );
    assert_has(report.stdout.clone(), "`groups` accepts no value");
    assert_eq!(report.stdout.matches("the required claim").count(), 2);
}

#[test]
fn a_user_with_unknown_groups_is_refused_where_a_forbid_could_apply_and_is_told_why() {
    let provider = with_overage();
    let mesh = Mesh::with(configured(Entra, &provider, ""));
    let _agents = ["vault", "payroll", "planner"].map(|name| Relay::join(&mesh, name));
    assert_has(log_in(&mesh, &provider), "assigned to the application");
    let ada = client(&mesh, &desktop(&mesh, &provider, None));
    assert_eq!(say(&ada, "payroll", "hello"), "hello");
    assert_eq!(say(&ada, "planner", "call payroll hello"), "DENIED");
    let refused = ada.say("/agents/vault", "hello");
    let why = mesh.cli(&["why", refused.header("kgents-event").unwrap()]);
    assert_has(why.stdout, "`no-contractors`");
    // A hidden agent and a missing one get the same explanation.
    for text in [
        refused.text(),
        ada.say("/agents/none", "hello").text(),
        call_at(&ada, "/mcp", "vault__echo"),
    ] {
        assert_has(text, "does not list her groups");
    }

    provider.state().groups = vec!["support".to_owned()];
    let ada = client(&mesh, &console(&mesh, &provider, false));
    assert_eq!(say(&ada, "vault", "hello"), "hello");
    assert_eq!(say(&ada, "planner", "call payroll hello"), "hello");
    provider.state().needs_secret = true;
    assert_has(log_in(&mesh, &provider), "AADSTS7000218");
}

#[test]
fn groups_are_unknown_without_their_scope_or_user_info_or_room_in_a_token() {
    let provider = Provider::start(Dex);
    let mesh = Mesh::with(configured(Dex, &provider, ""));
    console(&mesh, &provider, false);
    assert_eq!(
        groups(&mesh, &desktop(&mesh, &provider, Some("openid"))),
        json!([UNKNOWN])
    );

    let provider = Provider::start(OktaOrg);
    let mesh = Mesh::with(configured(OktaOrg, &provider, ""));
    provider.state().has_user_info = false;
    let session = console(&mesh, &provider, false);
    assert_eq!(groups(&mesh, &session), json!([UNKNOWN]));
    provider.state().has_user_info = true;
    assert_eq!(
        groups(&mesh, &refreshed(&mesh, &session)),
        json!(["oauth.support"])
    );
    provider.state().groups = (0..1000).map(|number| format!("{number:040}")).collect();
    assert_eq!(groups(&mesh, &refreshed(&mesh, &session)), json!([UNKNOWN]));
}

#[test]
#[ignore = "slow"]
fn unknown_groups_stay_unknown_in_a_chain_between_sidecars() {
    let provider = with_overage();
    let mesh = Mesh::with(configured(Entra, &provider, "delegation: {enforce: true}"));
    let _pods = pods(&mesh, ["planner", "helper", "vault", "payroll"]);
    let unknown = client(&mesh, &console(&mesh, &provider, false));
    provider.state().groups.truncate(1);
    let known = client(&mesh, &console(&mesh, &provider, false));
    assert_eq!(say(&unknown, "planner", "call helper hello"), "hello");
    for agent in ["vault", "payroll"] {
        let script = format!("call helper call {agent} hello");
        assert_eq!(say(&known, "planner", &script), "hello");
        assert_eq!(say(&unknown, "planner", &script), "DENIED");
    }
}

#[test]
#[ignore = "slow"]
fn a_standby_refuses_a_user_with_unknown_groups() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let provider = with_overage();
    let [leader, standby] = [(); 2].map(|()| {
        Mesh::with(Setup {
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..configured(Entra, &provider, "")
        })
    });
    let _agents = ["vault", "payroll"].map(|name| Relay::join(&leader, name));
    let ada = client(&standby, &console(&standby, &provider, false));
    let before = interactions(&standby);
    until("the standby to serve a call", || {
        assert_eq!(say(&ada, "payroll", "hello"), "hello");
        (interactions(&standby) > before).then_some(())
    });
    assert_has(
        ada.say("/agents/vault", "hello").text(),
        "does not list her groups",
    );
}
