//! The servers of docs/guides/hosted-servers.md, as mocks of their documentation and of users' reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Mesh, until};
use serde_json::{Value, json};

use super::hosted::{Hosted, SECRET, form};
use super::{add, begin, call, complete, link_in, until_listed};
use crate::delegation::setup;
use crate::governance::assert_has;

/// In every text, `@mcp` stands for the origin of the MCP server, and `@id` for that of its issuer.
#[derive(Clone)]
struct Vendor {
    name: &'static str,
    path: &'static str,
    /// The issuer that the server names.
    named: &'static str,
    /// Replaces fields of that issuer's metadata.
    metadata: Value,
    scope: &'static str,
    /// Whether the operator must register a client.
    is_preset: bool,
    /// The `resource` that the issuer accepts.
    resource: Option<&'static str>,
    /// The status and message of requests, until an administrator has admitted the client.
    not_admitted: Option<(u16, &'static str)>,
}

fn vendors() -> Vec<Vendor> {
    let plain = |name| Vendor {
        name,
        path: "/mcp",
        named: "@mcp",
        metadata: json!({}),
        scope: "read",
        is_preset: false,
        resource: Some("@mcp/mcp"),
        not_admitted: None,
    };
    let preset = |name, named| Vendor {
        named,
        is_preset: true,
        ..plain(name)
    };
    let other_issuer = json!({ "issuer": "@id" });
    vec![
        preset("github", "@id/login/oauth"),
        Vendor {
            metadata: other_issuer.clone(),
            ..plain("atlassian")
        },
        Vendor {
            named: "@id/VCeDsk8Z",
            metadata: other_issuer,
            ..plain("atlassian")
        },
        plain("notion"),
        Vendor {
            metadata: json!({ "client_id_metadata_document_supported": true }),
            ..plain("linear")
        },
        Vendor {
            not_admitted: Some((
                400,
                "App is not enabled for MCP. Enable it here: https://slack.example/apps/A1/app-assistant",
            )),
            ..preset("slack", "@mcp")
        },
        Vendor {
            path: "/mcp/acme/shop?agent=1",
            resource: Some("@mcp/mcp/acme/shop"),
            ..plain("sentry")
        },
        Vendor {
            metadata: json!({ "issuer": "@id" }),
            not_admitted: Some((403, "The caller does not have permission")),
            ..preset("google", "@id/")
        },
        Vendor {
            path: "/acme",
            metadata: json!({ "issuer": "@id/{tenantid}/v2.0", "code_challenge_methods_supported": null, "cloud_instance_name": "example" }),
            scope: "@mcp/.default",
            resource: None,
            ..preset("microsoft", "@id/organizations/v2.0")
        },
    ]
}

/// Puts a vendor's habits in front of the strict server, which also revokes a grant as Notion does.
struct Mock {
    vendor: Vendor,
    strict: Hosted,
    origins: std::sync::OnceLock<[String; 2]>,
    is_admitted: AtomicBool,
}

fn refuse(reply: &mut Reply, status: u16, body: &Value) {
    reply.head(status, &[("content-type", "application/json")]);
    reply.write(&body.to_string());
}

impl Mock {
    fn fill(&self, text: &str) -> String {
        let [mcp, id] = self.origins.get().unwrap();
        text.replace("@mcp", mcp).replace("@id", id)
    }

    fn document(&self, path: &str) -> Option<Value> {
        let Vendor { named, scope, .. } = self.vendor;
        let own_path = self.vendor.path.split('?').next().unwrap();
        let issuer_path = named
            .find('/')
            .map_or("", |at| named[at..].trim_end_matches('/'));
        let metadata_path = match self.vendor.name {
            "microsoft" => format!("{issuer_path}/.well-known/openid-configuration"),
            _ => format!("/.well-known/oauth-authorization-server{issuer_path}"),
        };
        if path.strip_prefix("/.well-known/oauth-protected-resource") == Some(own_path) {
            return Some(
                json!({ "resource": format!("@mcp{own_path}"), "authorization_servers": [named], "scopes_supported": [scope] }),
            );
        }
        let mut metadata = json!({
            "issuer": named, "authorization_endpoint": "@id/authorize", "token_endpoint": "@id/token",
            "registration_endpoint": (!self.vendor.is_preset).then_some("@id/register"),
            "code_challenge_methods_supported": ["S256"], "token_endpoint_auth_methods_supported": ["client_secret_post"],
        });
        let changes = self.vendor.metadata.as_object().unwrap().clone();
        metadata.as_object_mut().unwrap().extend(changes);
        (path == metadata_path).then_some(metadata)
    }

    fn answer(&self, request: &Received, reply: &mut Reply) {
        if let Some(document) = self.document(&request.path) {
            return reply.json(&serde_json::from_str(&self.fill(&document.to_string())).unwrap());
        }
        let is_bad_token = form(&request.body)
            .get("refresh_token")
            .is_some_and(|it| !it.contains(SECRET));
        match (self.vendor.name, request.path.as_str()) {
            (_, path) if path == self.vendor.path => self.mcp(request, reply),
            ("github", "/token") if request.header("accept") != "application/json" => {
                reply.head(
                    200,
                    &[("content-type", "application/x-www-form-urlencoded")],
                );
                reply.write("access_token=form&token_type=bearer");
            }
            ("atlassian", "/token") if is_bad_token => refuse(
                reply,
                403,
                &json!({ "error": "unauthorized_client", "error_description": "refresh_token is invalid" }),
            ),
            (_, "/token" | "/register") => self.strict.state().answer(request, reply),
            _ => reply.head(404, &[]),
        }
    }

    fn mcp(&self, request: &Received, reply: &mut Reply) {
        let name = self.vendor.name;
        let body = request.json();
        let method = body["method"].as_str().unwrap_or_default();
        let is_open = name == "google" && method != "tools/call";
        let error = |message: &str| json!({ "jsonrpc": "2.0", "id": null, "error": { "code": -32600, "message": message } });
        if request.header("authorization").is_empty() {
            return if is_open {
                reply.json(&request.result(&json!({ "tools": [] })))
            } else {
                reply.head(401, &[])
            };
        }
        let refusal = self.vendor.not_admitted;
        if let Some((status, message)) =
            refusal.filter(|_| !is_open && !self.is_admitted.load(SeqCst))
        {
            return refuse(reply, status, &error(message));
        }
        match (name, method) {
            ("slack", _) if request.header("mcp-protocol-version") > "2025-11-25" => refuse(reply, 400, &error("Unsupported protocol version")),
            ("slack", "initialize") => reply.json(&request.result(&json!({
                "protocolVersion": "2025-06-18", "capabilities": { "tools": {} }, "serverInfo": { "name": name, "version": "1" },
            }))),
            _ => {
                let path = "/mcp".to_owned();
                self.strict.state().answer(&Received { path, ..request.clone() }, reply);
            }
        }
    }
}

fn check(vendor: &Vendor) {
    let mock = Arc::new(Mock {
        vendor: vendor.clone(),
        strict: Hosted::start(),
        origins: std::sync::OnceLock::new(),
        is_admitted: AtomicBool::new(false),
    });
    let servers = [Arc::clone(&mock), Arc::clone(&mock)]
        .map(|mock| Scripted::start(move |request, reply| mock.answer(request, reply)));
    mock.origins
        .set(servers.each_ref().map(|it| it.url.clone()))
        .unwrap();
    let mesh = Mesh::with(setup("notifications: {allow: [loopback]}", ""));
    mesh.write("secret", SECRET);
    let secret = mesh.dir().join("secret");
    let issuer = mock.fill(vendor.named);
    let preset = [
        "--client-id",
        "client-preset",
        "--client-secret-file",
        secret.to_str().unwrap(),
        "--issuer",
        &issuer,
    ];
    add(
        &mesh,
        &format!("{}{}", servers[0].url, vendor.path),
        if vendor.is_preset { &preset } else { &[] },
    );
    let [ada, bob] = ["ada", "bob"].map(|user| mesh.client_of(user));
    link_in(&call(&ada, "whoami"));
    for (user, account) in [(&ada, "ada"), (&bob, "bob")] {
        let url = begin(user);
        let asked = form(url.split_once('?').unwrap().1);
        assert_eq!(
            asked.get("resource").cloned(),
            vendor.resource.map(|it| mock.fill(it))
        );
        let mut redirect = mock.strict.log_in(&url, account);
        redirect["iss"] = (vendor.name == "microsoft")
            .then(|| mock.fill("@id/72f988bf/v2.0"))
            .into();
        let answer = complete(user, &redirect);
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    assert_eq!(
        mock.strict.state().registrations,
        usize::from(!vendor.is_preset)
    );
    if let Some((_, message)) = vendor.not_admitted {
        assert_has(call(&ada, "whoami"), message);
        mock.is_admitted.store(true, SeqCst);
    } else {
        until_listed(&ada, "whoami");
    }
    until("the first call", || {
        (call(&ada, "whoami") == "ada").then_some(())
    });
    mock.strict.expire();
    super::assert_accounts(&[(&ada, "ada"), (&bob, "bob")]);
    assert_eq!(mock.strict.state().refreshes, 2);
}

#[test]
#[ignore = "slow"]
fn users_connect_to_each_hosted_server_and_stay_connected() {
    for vendor in vendors() {
        let thread =
            std::thread::Builder::new().name(format!("{} at {}", vendor.name, vendor.named));
        thread
            .spawn(move || check(&vendor))
            .unwrap()
            .join()
            .unwrap();
    }
}
