//! Mistakes with an agent's address, certificate, credentials and card.

use std::net::TcpListener;

use kgents_tests::process::free_address;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Mesh, Setup};
use serde_json::{Value, json};

use super::symptom::{Outcome, checked, cli};
use super::tls::{Certificate, TlsServer};
use super::{Fix, Mistake, World, check, reconfigure, write_card};

const TOKEN: &str = "token-of-expenses";

/// The agent `expenses`, with and without TLS.
pub struct Agents {
    mesh: Mesh,
    address: String,
    server: Option<Scripted>,
    tls: TlsServer,
    /// The name that the user types.
    name: &'static str,
}

impl World for Agents {
    fn mesh(&self) -> &Mesh {
        &self.mesh
    }
}

/// Each path is an endpoint with other habits.
fn serve(request: &Received, reply: &mut Reply) {
    let is_call = request.method == "POST";
    match request.path.as_str() {
        "/" => {
            reply.head(200, &[("content-type", "text/html")]);
            return reply.write("<!doctype html><title>Expenses</title>");
        }
        "/private" if request.header("authorization") != format!("Bearer {TOKEN}") => {
            return reply.head(401, &[("www-authenticate", "Bearer")]);
        }
        "/slow" if is_call => std::thread::sleep(std::time::Duration::from_millis(1500)),
        "/rpc" | "/private" | "/slow" => {}
        _ => return reply.head(404, &[]),
    }
    let message = json!({ "messageId": "m", "role": "ROLE_AGENT", "parts": [{ "text": "filed" }] });
    reply.json(&request.result(&json!({ "message": message })));
}

impl Agents {
    fn start_agent(&mut self) {
        self.server = Some(Scripted::on(
            TcpListener::bind(&self.address).unwrap(),
            serve,
        ));
    }

    fn card(&self, url: &str, mut spec: Value) {
        spec["interfaces"] = json!([{ "url": url }]);
        write_card(&self.mesh, "expenses", spec);
    }

    fn at(&self, path: &str, spec: Value) {
        self.card(&format!("http://{}{path}", self.address), spec);
    }

    fn with_token_file(&self, file: &str) {
        self.at("/private", json!({ "credentials": { "bearerFile": file } }));
    }

    fn over_tls(&self, scheme: &str, spec: Value) {
        let address = &self.tls.address;
        self.card(&format!("{scheme}://{address}/rpc"), spec);
    }

    fn trust(&mut self) {
        self.mesh.write("ca.pem", &self.tls.ca);
        self.over_tls("https", json!({ "caFile": "ca.pem" }));
    }

    fn renew(&mut self) {
        self.tls.present(Certificate::Valid);
    }

    fn call(&mut self) -> Outcome {
        cli(&self.mesh, &["call", self.name, "hello"])
    }
}

pub const MISTAKES: &[Mistake<Agents>] = &[
    Mistake {
        title: "The agent is not running, or has another port",
        stage: |_| {},
        attempt: Agents::call,
        names: &["`expenses`", "refused"],
        fix: Fix::Edit("start", Agents::start_agent),
    },
    Mistake {
        title: "The URL has a wrong path",
        stage: |it| it.at("/a2a", json!({})),
        attempt: Agents::call,
        names: &["`expenses`", "404"],
        fix: Fix::Edit("path", |it| it.at("/rpc", json!({}))),
    },
    Mistake {
        title: "The URL is that of the agent's web page",
        stage: |it| it.at("/", json!({})),
        attempt: Agents::call,
        names: &["`expenses`", "text/html"],
        fix: Fix::Edit("URL", |it| it.at("/rpc", json!({}))),
    },
    Mistake {
        title: "`https` for a port without TLS",
        stage: |it| it.card(&format!("https://{}/rpc", it.address), json!({})),
        attempt: Agents::call,
        names: &["`expenses`", "TLS"],
        fix: Fix::Edit("use http", |it| it.at("/rpc", json!({}))),
    },
    Mistake {
        title: "A private CA has signed the certificate",
        stage: |it| it.over_tls("https", json!({})),
        attempt: Agents::call,
        names: &["`expenses`", "certificate", "CA"],
        fix: Fix::Edit("`caFile`", Agents::trust),
    },
    Mistake {
        title: "`http` for a port with TLS",
        stage: |it| it.over_tls("http", json!({})),
        attempt: Agents::call,
        names: &["`expenses`", "TLS"],
        fix: Fix::Edit("http to https", Agents::trust),
    },
    Mistake {
        title: "The certificate has expired",
        stage: |it| it.tls.present(Certificate::Expired),
        attempt: Agents::call,
        names: &["`expenses`", "expired"],
        fix: Fix::Edit("renew", Agents::renew),
    },
    Mistake {
        title: "The URL has an address, and the certificate a name",
        stage: |it| it.tls.present(Certificate::OtherName),
        attempt: Agents::call,
        names: &["`expenses`", "certificate", "name"],
        fix: Fix::Edit("certificate", Agents::renew),
    },
    Mistake {
        title: "The agent wants a token, and its card has none",
        stage: |it| it.at("/private", json!({})),
        attempt: Agents::call,
        names: &["`expenses`", "credentials"],
        fix: Fix::Edit("`credentials`", |it| {
            it.mesh.write("expenses.token", TOKEN);
            it.with_token_file("expenses.token");
        }),
    },
    Mistake {
        title: "The file with the token is missing",
        stage: |it| it.with_token_file("secrets/expenses"),
        attempt: Agents::call,
        names: &["`expenses`", "secrets/expenses"],
        fix: Fix::Edit("file", |it| it.mesh.write("secrets/expenses", TOKEN)),
    },
    Mistake {
        title: "The agent needs longer than its timeout",
        stage: |it| it.at("/slow", json!({ "timeout": "1s" })),
        attempt: Agents::call,
        names: &["`expenses`", "in time"],
        fix: Fix::Edit("timeout", |it| it.at("/slow", json!({ "timeout": "1m" }))),
    },
    Mistake {
        title: "A key in the card is misspelt",
        stage: |it| it.at("/rpc", json!({ "timout": "5m" })),
        attempt: |it| checked(&it.mesh, "expenses"),
        names: &["agents/expenses.yaml", "`timout`", "`timeout`"],
        fix: Fix::Edit("correct", |it| it.at("/rpc", json!({ "timeout": "5m" }))),
    },
    Mistake {
        title: "The agent's name is misspelt",
        stage: |it| it.name = "expnses",
        attempt: Agents::call,
        names: &["`expnses`"],
        fix: Fix::Edit("`expenses`", |it| it.name = "expenses"),
    },
    Mistake {
        title: "The agent is still paused",
        stage: |it| drop(it.mesh.cli(&["agents", "pause", "expenses"]).ended(0)),
        attempt: Agents::call,
        names: &["`expenses`", "paused"],
        fix: Fix::Run("kgents agents resume"),
    },
    Mistake {
        title: "`upstreams.allow` lacks the agent's network",
        stage: |it| {
            reconfigure(
                &mut it.mesh,
                &json!({ "upstreams": { "allow": ["private"] } }),
            );
        },
        attempt: |it| checked(&it.mesh, "expenses").and_then(|()| it.call()),
        names: &["agents/expenses.yaml", "not an allowed address"],
        fix: Fix::Edit("`upstreams.allow`", |it| {
            let allow = ["private", "loopback"];
            reconfigure(&mut it.mesh, &json!({ "upstreams": { "allow": allow } }));
        }),
    },
];

#[test]
#[ignore = "slow"]
fn each_mistake_is_named_and_its_advice_mends_it() {
    let address = free_address();
    let mut world = Agents {
        mesh: Mesh::folders(Setup::default()),
        tls: TlsServer::start(&address),
        address,
        server: None,
        name: "expenses",
    };
    world.at("/rpc", json!({}));
    world.mesh.up();
    check("Agents", world, MISTAKES);
}
