//! Token exchange with Keycloak: `cargo xtask test third-party`. It needs Java and Maven.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kgents_tests::process::{Killed, free_address, has, run};
use kgents_tests::relay::Relay;
use kgents_tests::{Answer, Client, Mesh, lock, root, target, until, until_computed};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::mcp::{DRIVE, drive_card, until_listed};
use super::servers::mcp_server;
use super::{agent_card, assert_has, assert_hidden, bearers, exchange, say, verified, with_oauth};

const VERSION: &str = "26.4.7";
const SHA256: &str = "aca60ab72ae4d67adc6b8fe7fca5e08d16a6bb5e4a4f2ebb54050e3f5503fd2b";
const REALM: &str = "/realms/company";
const ENDPOINTS: &str = "/realms/company/protocol/openid-connect";

/// A Keycloak whose administrator is `admin`, with the same password.
pub struct Keycloak {
    process: Killed,
    pub url: String,
    _folder: TempDir,
}

/// Downloads Keycloak's archive once, and checks it.
fn archive() -> PathBuf {
    let _downloading = lock("keycloak");
    let folder = target().join("third-party");
    let archive = folder.join(format!("keycloak-quarkus-dist-{VERSION}.tar.gz"));
    if !archive.exists() {
        run(Command::new("mvn")
            .args([
                "-q",
                "-B",
                "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy",
            ])
            .arg(format!(
                "-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:tar.gz"
            ))
            .arg(format!("-DoutputDirectory={}", folder.display())))
        .unwrap();
    }
    let digest = Sha256::digest(fs::read(&archive).unwrap());
    assert_eq!(hex::encode(digest), SHA256, "delete {}", archive.display());
    archive
}

impl Keycloak {
    /// Unpacks Keycloak into this folder.
    pub fn install(home: &Path) {
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(archive()).arg("--strip-components=1");
        run(tar.current_dir(home)).unwrap();
    }

    /// Starts it with these files of `tests/third-party`, and the variables that they use.
    pub fn start(realms: &[&str], variables: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let home = folder.path().to_owned();
        let address = free_address();
        Self::install(&home);
        fs::create_dir_all(home.join("data/import")).unwrap();
        for realm in realms {
            let file = root().join("tests/third-party").join(realm);
            fs::copy(
                &file,
                home.join("data/import").join(file.file_name().unwrap()),
            )
            .unwrap();
        }

        let (host, port) = address.split_once(':').unwrap();
        let mut command = Command::new(home.join("bin/kc.sh"));
        command.args([
            "start-dev",
            "--import-realm",
            "--http-host",
            host,
            "--http-port",
            port,
        ]);
        command.envs(variables.iter().copied());
        command.args([
            "--bootstrap-admin-username=admin",
            "--bootstrap-admin-password=admin",
        ]);
        let log = home.join("log");
        let mut keycloak = Self {
            process: Killed::start(&mut command, &log),
            url: format!("http://{address}"),
            _folder: folder,
        };
        // Keycloak builds itself at its first start.
        until_computed("Keycloak to listen", || {
            let text = fs::read_to_string(&log).unwrap();
            assert_eq!(keycloak.process.0.try_wait().unwrap(), None, "{text}");
            text.contains("Listening on").then_some(())
        });
        keycloak
    }

    /// Posts a form as the users' application.
    fn post(&self, endpoint: &str, form: &str) -> Answer {
        Client::new(&self.url, None)
            .request("POST", &format!("{ENDPOINTS}/{endpoint}"))
            .header("content-type", "application/x-www-form-urlencoded")
            .body(format!("client_id=app&{form}"))
            .send()
    }

    /// Returns a user's access token and refresh token.
    fn log_in(&self, user: &str) -> [String; 2] {
        let form = format!("grant_type=password&username={user}&password={user}");
        let tokens = self.post("token", &form).json();
        ["access_token", "refresh_token"].map(|name| tokens[name].as_str().unwrap().to_owned())
    }

    /// The user of a token that Keycloak has signed for `audience` alone.
    fn user_of(&self, token: &str, audience: &str) -> Value {
        let keys = Client::new(&self.url, None).get(&format!("{ENDPOINTS}/certs"));
        let claims = verified(token, &keys.json(), audience);
        assert_eq!([&claims["aud"], &claims["azp"]], [audience, "mesh"]);
        claims["preferred_username"].clone()
    }
}

impl Drop for Keycloak {
    fn drop(&mut self) {
        // Its script passes SIGTERM on to Java, which SIGKILL would leave running.
        let child = &mut self.process.0;
        if let Ok(None) = child.try_wait() {
            let _ = kill_process(Pid::from_child(child), Signal::TERM);
            let _ = child.wait();
        }
    }
}

#[test]
#[ignore = "third-party"]
fn keycloak_exchanges_each_users_token_for_what_an_agent_calls() {
    if !(has("java") && has("mvn")) {
        return;
    }
    let keycloak = Keycloak::start(&["company-realm.json"], &[]);
    let files = Relay::start("files");
    let drive = mcp_server();
    let at = |endpoint: &str| format!("{}{ENDPOINTS}/{endpoint}", keycloak.url);
    let credentials = |keys: Value| exchange(&at("token"), keys);
    let cards = vec![
        agent_card("files", &files, credentials(json!({"audience": "files"}))),
        drive_card(
            &drive,
            credentials(json!({"audience": "drive", "listAsClient": true})),
        ),
    ];
    let issuer = format!("{}{REALM}", keycloak.url);
    let mesh = Mesh::with(with_oauth(&issuer, &at("certs"), cards));
    let planner = Relay::join(&mesh, "planner");
    until_listed(&planner.client(""));

    for (index, user) in ["ada", "bob"].into_iter().enumerate() {
        let [token, _] = keycloak.log_in(user);
        let client = Client::new(mesh.url(), Some(&token));
        until("the issuer's keys", || {
            (client.get("/v1/agents").status == 200).then_some(())
        });
        assert_eq!(say(&client, "planner", "call files hi"), "hi");
        assert_eq!(keycloak.user_of(&bearers(&files)[index], "files"), user);

        say(&client, "planner", "task");
        let acting = planner.client(&planner.baggage(2 * index + 1));
        let call = json!({"name": "whoami", "arguments": {}});
        assert_has(
            acting.mcp(DRIVE, "tools/call", &call).send().text(),
            "Bearer ",
        );
        let mut requests = drive.received().into_iter();
        let called = requests
            .rfind(|it| it.json()["method"] == "tools/call")
            .unwrap();
        let exchanged = called.header("authorization").replace("Bearer ", "");
        assert_eq!(keycloak.user_of(&exchanged, "drive"), user);
        // All tokens of the realm begin alike.
        let signature = token.rsplit('.').next().unwrap();
        assert_hidden(&mesh, &[&planner, &files], &[signature]);
    }

    // The mesh still accepts the token of a user who has logged out, but Keycloak does not.
    let [token, refresh] = keycloak.log_in("bob");
    assert_eq!(
        keycloak
            .post("logout", &format!("refresh_token={refresh}"))
            .status,
        204
    );
    let client = Client::new(mesh.url(), Some(&token));
    assert_eq!(say(&client, "planner", "call files hi"), "DENIED");
    assert_has(mesh.log(), "refused a token exchange");
    assert_eq!(files.messages().len(), 2);
}
