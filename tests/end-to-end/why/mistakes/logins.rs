//! Mistakes with tokens, API keys and issuers.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Agent, Client, Mesh, Setup};
use serde_json::{Value, json};

use super::symptom::{Outcome, call_tool, cli, say};
use super::{Fix, Mistake, World, check, reconfigure, write_card};
use crate::login::hosted::Hosted;
use crate::login::{connect, is_connected};

const POLICY: &str = r#"@id("all") permit (principal is User, action in Action::"use", resource);"#;
const CLIENT_SECRET: &str = "secret-of-the-mesh";

/// A mesh that trusts an issuer, and the token that the user's client sends.
pub struct Logins {
    mesh: Mesh,
    issuer: Hosted,
    /// An MCP server at which each user logs in.
    tickets: Hosted,
    agent: Agent,
    token_endpoint: Scripted,
    token: Option<String>,
}

impl World for Logins {
    fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    fn meanwhile(&mut self, output: &str) {
        if output.contains("log in at") && !is_connected(&self.mesh.client()) {
            connect(&self.mesh.client(), &self.tickets, "ada");
        }
    }
}

impl Logins {
    fn settings(&self, issuer: &str, audience: &str) -> Value {
        json!({ "oauth": { "issuer": issuer, "keys": "keys.json", "audience": audience } })
    }

    fn trust(&mut self, issuer: &str, audience: &str) {
        let settings = self.settings(issuer, audience);
        reconfigure(&mut self.mesh, &settings);
    }

    fn log_in(&mut self, issuer: &str, audience: &str, expiry: u64) {
        let claims = json!({ "iss": issuer, "aud": audience, "sub": "ada", "exp": expiry });
        self.token = Some(self.issuer.state().sign(&claims));
    }

    fn create_key(&mut self, lifetime: &str) -> Value {
        let words = ["keys", "create", "--user", "sam", "--ttl", lifetime];
        let key = self.mesh.json(&words);
        self.token = key["key"].as_str().map(str::to_owned);
        key
    }

    fn use_token(&mut self, token: &str) {
        self.token = Some(token.to_owned());
    }

    fn new_token(&mut self) {
        self.token = Some(self.mesh.token(&[]));
    }

    fn new_key(&mut self) {
        self.create_key("90d");
    }

    fn call(&mut self) -> Outcome {
        say(
            &Client::new(self.mesh.url(), self.token.as_deref()),
            "hello",
        )
    }
}

const ISSUER: &str = "https://login.example";
const ISSUER_WITH_SLASH: &str = "https://login.example/";
const LATER: u64 = 4_000_000_000;

pub const MISTAKES: &[Mistake<Logins>] = &[
    Mistake {
        title: "The client sends no token",
        stage: |it| it.token = None,
        attempt: Logins::call,
        names: &["token"],
        fix: Fix::Edit("$(kgents token)", Logins::new_token),
    },
    Mistake {
        title: "The client sends a vendor's key, and not one of the mesh",
        stage: |it| it.use_token("sk-proj-key-of-the-vendor"),
        attempt: Logins::call,
        names: &["API key"],
        fix: Fix::Edit("$(kgents token)", Logins::new_token),
    },
    Mistake {
        title: "The API key has expired",
        stage: |it| drop(it.create_key("1s")),
        attempt: Logins::call,
        names: &["key", "expired"],
        fix: Fix::Edit("kgents keys create", Logins::new_key),
    },
    Mistake {
        title: "The API key was revoked",
        stage: |it| {
            let key = it.create_key("90d");
            it.mesh
                .json(&["keys", "revoke", key["id"].as_str().unwrap()]);
        },
        attempt: Logins::call,
        names: &["key", "revoked"],
        fix: Fix::Edit("kgents keys create", Logins::new_key),
    },
    Mistake {
        title: "The client does not refresh the issuer's token",
        stage: |it| it.log_in(ISSUER, "mesh", 1_700_000_000),
        attempt: Logins::call,
        names: &["expired"],
        fix: Fix::Edit("request a token", |it| it.log_in(ISSUER, "mesh", LATER)),
    },
    Mistake {
        title: "The issuer's tokens have another audience",
        stage: |it| it.log_in(ISSUER, "account", LATER),
        attempt: Logins::call,
        names: &["audience", "account"],
        fix: Fix::Edit("`oauth.audience`", |it| it.trust(ISSUER, "account")),
    },
    Mistake {
        title: "`oauth.issuer` lacks the issuer's trailing slash",
        stage: |it| it.log_in(ISSUER_WITH_SLASH, "account", LATER),
        attempt: Logins::call,
        names: &["issuer", ISSUER_WITH_SLASH],
        fix: Fix::Edit("`oauth.issuer`", |it| {
            it.trust(ISSUER_WITH_SLASH, "account")
        }),
    },
    Mistake {
        title: "The user has not logged in at an MCP server",
        stage: |it| {
            let url = it.tickets.url();
            it.mesh
                .json(&["agents", "add", "--mcp", &url, "--name", "tickets"]);
        },
        attempt: |it| call_tool(&it.mesh.client(), "tickets", "whoami", &json!({})),
        names: &["`tickets`", "login"],
        fix: Fix::Run("kgents connect tickets"),
    },
    Mistake {
        title: "The mesh's client secret for an agent is wrong",
        stage: |it| {
            it.mesh.write("client.secret", "former-secret");
            let url = &it.token_endpoint.url;
            let client =
                json!({ "tokenUrl": url, "clientId": "mesh", "secretFile": "client.secret" });
            let interfaces = json!([{ "url": format!("http://{}/rpc", it.agent.address()) }]);
            let spec =
                json!({ "interfaces": interfaces, "credentials": { "clientCredentials": client } });
            write_card(&it.mesh, "expenses", spec);
        },
        attempt: |it| cli(&it.mesh, &["call", "expenses", "hello"]),
        names: &["`expenses`", "invalid_client"],
        fix: Fix::Edit("credentials`", |it| {
            it.mesh.write("client.secret", CLIENT_SECRET)
        }),
    },
];

fn issue_token(request: &Received, reply: &mut Reply) {
    let expected = BASE64_STANDARD.encode(format!("mesh:{CLIENT_SECRET}"));
    if request.header("authorization").ends_with(&expected) {
        return reply.json(&json!({ "access_token": "issued", "token_type": "Bearer" }));
    }
    reply.head(401, &[("content-type", "application/json")]);
    reply.write(&json!({ "error": "invalid_client" }).to_string());
}

#[test]
#[ignore = "slow"]
fn each_mistake_is_named_and_its_advice_mends_it() {
    let mut world = Logins {
        mesh: Mesh::folders(Setup::default()),
        issuer: Hosted::start(),
        tickets: Hosted::start(),
        agent: Agent::start(),
        token_endpoint: Scripted::start(issue_token),
        token: None,
    };
    let mesh = &world.mesh;
    mesh.write("mesh.yaml", &world.settings(ISSUER, "mesh").to_string());
    mesh.write("keys.json", &world.issuer.state().key_set().to_string());
    mesh.write("policies/all.cedar", POLICY);
    super::register(mesh, &world.agent);
    world.mesh.up();
    check("Logins", world, MISTAKES);
}
