//! Logins in Chromium, with Keycloak, oidc-provider and a FastMCP server: `cargo xtask test third-party`.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use kgents_tests::mesh::leads;
use kgents_tests::process::{Killed, free_address, free_port, has, run};
use kgents_tests::{Postgres, Setup, binary, node, root};

use super::sign_on::{command, with_browser};
use super::*;
use crate::delegation::credentials::third_party::Keycloak;
use crate::manual::{LOGIN_GUIDE, follow};
use crate::views::install_script;

fn fixture(name: &str) -> PathBuf {
    root().join("tests/third-party/login").join(name)
}

/// A file that the guide uses too.
fn example(name: &str) -> PathBuf {
    root().join("docs/guides/team-login").join(name)
}

fn python() -> PathBuf {
    kgents_tests::python::python(&fixture("requirements.txt")).unwrap()
}

/// Writes `bin/xdg-open`: a browser whose user is named like the folder in `KGENTS_DATA`.
fn install_browser(home: &Path) -> Option<PathBuf> {
    ["java", "mvn", "chromium"]
        .into_iter()
        .all(has)
        .then_some(())?;
    let (script, packages) = install_script("login.mjs")?;
    let node = node::program(&packages);
    let file = home.join("bin/xdg-open");
    fs::create_dir(home.join("bin")).unwrap();
    fs::write(
        &file,
        format!("#!/bin/sh\nexec {node:?} {script:?} \"${{KGENTS_DATA##*/}}\" \"$@\"\n"),
    )
    .unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
    Some(file)
}

#[test]
#[ignore = "third-party"]
fn the_login_guide_goes_from_an_empty_mesh_to_two_connected_users() {
    let home = tempfile::tempdir().unwrap();
    let keycloak = tempfile::tempdir().unwrap();
    if install_browser(home.path()).is_none() {
        return;
    }
    Keycloak::install(keycloak.path());
    symlink(binary(), home.path().join("bin/kgents")).unwrap();
    let prelude = format!(
        "SHARE={:?} KEYCLOAK={:?} PATH={:?}:$PATH",
        root(),
        keycloak.path(),
        python().parent().unwrap()
    );
    follow(
        &fs::read_to_string(root().join(LOGIN_GUIDE)).unwrap(),
        home.path(),
        &prelude,
    );
}

/// Withdraws Ada's consent at the tickets service.
fn revoke_adas_grant(keycloak: &Keycloak) {
    let login = Client::new(&keycloak.url, None)
        .request("POST", "/realms/master/protocol/openid-connect/token")
        .header("content-type", "application/x-www-form-urlencoded")
        .body("client_id=admin-cli&grant_type=password&username=admin&password=admin");
    let admin = Client::new(&keycloak.url, login.send().json()["access_token"].as_str());
    let path = "/admin/realms/tickets/users/tickets-ada/consents";
    let client = admin.get(path).json()[0]["clientId"].take();
    let revoked = admin.request("DELETE", &format!("{path}/{}", client.as_str().unwrap()));
    assert_eq!(revoked.send().status, 204);
}

/// Starts oidc-provider for the mesh at `url`. Returns it with the mesh's `oauth`.
fn start_oidc_provider(home: &Path, url: &str) -> (Killed, Value) {
    let (script, packages) = install_script("oidc-provider.mjs").unwrap();
    let port = free_port();
    let mut node = Command::new(node::program(&packages));
    node.arg(script).args([&port.to_string(), url]);
    let provider = Killed::start(&mut node, &home.join("oidc-provider.log"));
    until("oidc-provider", || {
        TcpStream::connect(("127.0.0.1", port)).ok()
    });
    let issuer = format!("http://127.0.0.1:{port}");
    let oauth = json!({
        "issuer": issuer, "keys": format!("{issuer}/jwks"), "audience": "kgents", "login": {"client_id": "kgents"},
    });
    (provider, oauth)
}

#[test]
#[ignore = "third-party"]
fn two_users_stay_themselves_through_expiry_a_failover_and_a_restart() {
    two_users_stay_themselves(false);
}

#[test]
#[ignore = "third-party"]
fn two_users_of_oidc_provider_at_its_defaults_stay_themselves() {
    two_users_stay_themselves(true);
}

/// Keycloak is the tickets service's issuer, and unless `is_oidc_provider` also the company's.
fn two_users_stay_themselves(is_oidc_provider: bool) {
    let home = tempfile::tempdir().unwrap();
    let Some((browser, database)) = install_browser(home.path()).zip(Postgres::start()) else {
        return;
    };
    let browse = |user: &str, args: &[&str]| {
        run(Command::new(&browser).env("KGENTS_DATA", user).args(args))
            .unwrap_or_else(|output| panic!("{output}"))
    };
    let keycloak = Keycloak::start(
        &[
            "../../docs/guides/team-login/acme-realm.json",
            "../../docs/guides/team-login/tickets-realm.json",
        ],
        &[("TOKEN_SECONDS", "20")],
    );
    let address = free_address();
    let mut server = Command::new(python());
    server
        .arg(example("tickets.py"))
        .args([&address, &keycloak.url]);
    let _server = Killed::start(&mut server, &home.path().join("tickets.log"));
    until("the MCP server", || TcpStream::connect(&address).ok());

    // Browsers use the standby. The realm allows any port, but only on 127.0.0.1.
    let addresses = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let issuer = format!("{}/realms/acme", keycloak.url);
    let oauth = json!({
        "issuer": issuer, "keys": format!("{issuer}/protocol/openid-connect/certs"), "audience": "mesh",
        "subject": "preferred_username", "login": {"client_id": "kgents"},
    });
    let url = format!("http://{}", addresses[1]);
    let provider = is_oidc_provider.then(|| start_oidc_provider(home.path(), &url));
    let oauth = provider.as_ref().map_or(&oauth, |(_, oauth)| oauth);
    let yaml = format!("public_url: {url}\nnotifications: {{allow: [loopback]}}\noauth: {oauth}");
    let [mut leader, mut mesh] = addresses.map(|address| {
        Mesh::with(Setup {
            args: database.arguments(&database.url()),
            listen: Some(address),
            ..setup(&yaml, "")
        })
    });
    add(&leader, &format!("http://{address}/mcp"), &[]);
    for user in ["ada", "bob"] {
        let output = with_browser(&mesh, user, &["login", &url], |link| {
            drop(browse(user, &[link]))
        });
        assert_has(output, &format!("as oauth.{user}"));
    }
    let token = |mesh: &Mesh, user: &str| {
        run(&mut command(mesh, user, &["token"]))
            .unwrap()
            .trim()
            .to_owned()
    };
    let client = |mesh: &Mesh, user: &str| Client::new(&url, Some(&token(mesh, user)));

    let link = link_in(&call(&client(&mesh, "ada"), "whoami"));
    assert_has(browse("bob", &[&link]), "made for another user");
    assert_has(
        browse("bob", &[&begin(&client(&mesh, "ada"))]),
        "was not begun by `oauth.bob`",
    );
    let planted = format!(
        "{}/ui/#token={}&page=/connect/tickets",
        url.replace("127.0.0.1", "mesh.localhost"),
        token(&mesh, "ada")
    );
    assert_has(browse("bob", &[&planted]), "Log in yourself");
    assert!(!is_connected(&client(&mesh, "ada")) && !is_connected(&client(&mesh, "bob")));
    assert_has(browse("ada", &[&link]), "You are connected");
    let console = format!("{url}/ui/");
    assert_has(
        browse("bob", &[&console, "Connect tickets"]),
        "You are connected",
    );
    let page = browse("bob", &[&console]);
    for part in ["oauth.bob", "whoami", "Disconnect"] {
        assert_has(&page, part);
    }
    if is_oidc_provider {
        // Its access tokens are opaque, so a client cannot log in itself.
        assert!(
            page.contains("--stdio") && !page.contains("callbackPort"),
            "{page}"
        );
    } else {
        assert_has(&page, "oauth.support");
        assert_has(&page, "callbackPort");
        let mut desktop = Command::new(python());
        desktop
            .arg(fixture("desktop.py"))
            .arg(format!("{url}/mcp"))
            .arg(&browser);
        assert_has(
            run(desktop.env("KGENTS_DATA", "ada")).unwrap(),
            "ada@tickets.example",
        );
    }

    let after_expiry = |mesh: &Mesh| {
        // Keycloak's tokens expire in real time, and it accepts each refresh token once.
        thread::sleep(std::time::Duration::from_secs(21));
        assert_accounts(&[
            (&client(mesh, "ada"), "ada@tickets.example"),
            (&client(mesh, "bob"), "bob@tickets.example"),
        ]);
    };
    after_expiry(&mesh);
    leader.kill();
    until("the failover", || leads(&mesh).then_some(()));
    after_expiry(&mesh);
    mesh.restart();
    after_expiry(&mesh);

    revoke_adas_grant(&keycloak);
    until("the link", || {
        call(&client(&mesh, "ada"), "whoami")
            .contains(&link)
            .then_some(())
    });
    assert_has(browse("ada", &[&link]), "You are connected");
    assert_has(
        browse("bob", &[&console, "Disconnect tickets"]),
        "not connected",
    );
    assert_eq!(call(&client(&mesh, "ada"), "whoami"), "ada@tickets.example");
    link_in(&call(&client(&mesh, "bob"), "whoami"));
    // Every JWT begins like this.
    assert!(
        !format!(
            "{}{}{}",
            leader.log(),
            mesh.log(),
            json!(mesh.trail_with_intents())
        )
        .contains("eyJhbG")
    );
}
