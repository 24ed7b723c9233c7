//! The three kinds of OAuth client, and the checks of a server's metadata.

use super::hosted::{SECRET, form};
use super::*;

#[test]
fn without_registration_the_client_is_preset_or_a_metadata_document() {
    let hosted = Hosted::start();
    let mesh = Mesh::with(setup("public_url: https://mesh.example", ""));
    hosted.state().metadata = json!({"registration_endpoint": null});
    let refused = mesh.cli(&["agents", "add", "--mcp", &hosted.url(), "--name", "tickets"]);
    let redirect_uri = "https://mesh.example/login/callback/tickets";
    assert_has(refused.ended(1).stderr, redirect_uri);

    hosted.state().metadata["client_id_metadata_document_supported"] = true.into();
    add(&mesh, &hosted.url(), &[]);
    let ada = mesh.client_of("ada");
    connect(&ada, &hosted, "ada");
    let document = mesh.page("/login/clients/tickets").json();
    assert_eq!(
        document["client_id"],
        hosted.state().grants[0].request["client_id"]
    );
    assert_eq!(document["redirect_uris"], json!([redirect_uri]));
    mesh.cli(&["agents", "remove", "tickets"]).ended(0);
    assert!(is_connected(&ada), "she can still disconnect");

    let file = mesh.scratch().join("secret");
    std::fs::write(&file, format!("\u{feff}{SECRET}\r\n")).unwrap();
    let flags = [
        "--client-id",
        "client-preset",
        "--client-secret-file",
        file.to_str().unwrap(),
        "--issuer",
        &hosted.http.url,
        "--scope",
        "read",
    ];
    add(&mesh, &hosted.url(), &flags);
    link_in(&call(&ada, "whoami"));
    connect(&ada, &hosted, "ada");
    assert_has(call(&ada, "close"), "needs more scopes than");
    std::fs::write(&file, "wrong").unwrap();
    hosted.expire();
    assert_has(call(&ada, "whoami"), "invalid_client");
    std::fs::write(&file, SECRET).unwrap();
    until("the refresh", || {
        (call(&ada, "whoami") == "ada").then_some(())
    });
}

#[test]
fn a_client_that_the_server_has_forgotten_is_registered_again() {
    let hosted = Hosted::start();
    let mesh = Mesh::with(setup("", ""));
    add(&mesh, &hosted.url(), &[]);
    let [ada, bob] = ["ada", "bob"].map(|user| mesh.client_of(user));
    connect(&ada, &hosted, "ada");
    connect(&bob, &hosted, "bob");
    hosted.state().outage = Some((401, "invalid_client"));
    assert_eq!(form(&begin(&ada))["client_id"], "client-2");
    hosted.expire();
    link_in(&call(&ada, "whoami"));
    hosted.state().outage = None;
    assert_eq!(form(&begin(&bob))["client_id"], "client-2");
}

#[test]
fn a_server_of_the_older_transport_is_recognised() {
    let hosted = Hosted::start();
    let mesh = Mesh::with(setup("", ""));
    add(&mesh, &format!("{}/sse", hosted.http.url), &[]);
}

#[test]
fn another_account_does_not_continue_the_session_of_the_first() {
    let issuer = Hosted::start();
    let server = crate::delegation::credentials::servers::mcp_server();
    let mesh = Mesh::with(setup("notifications: {allow: [loopback]}", ""));
    add(&mesh, &server.url, &["--issuer", &issuer.http.url]);
    let ada = mesh.client_of("ada");
    let [work, private] = ["work", "private"].map(|account| {
        connect(&ada, &issuer, account);
        assert_has(call(&ada, "whoami"), "Bearer ***");
        let called = server
            .received()
            .into_iter()
            .rfind(|it| it.json()["method"] == "tools/call");
        called.unwrap().header("mcp-session-id").to_owned()
    });
    assert_ne!(work, private);
}

#[test]
fn a_servers_metadata_and_card_cannot_redirect_requests_or_tokens() {
    let hosted = Hosted::start();
    let internal = Hosted::start();
    let mesh = Mesh::with(setup("", ""));
    let operator = mesh.client();
    let ada = mesh.client_of("ada");
    for endpoint in ["authorization", "token", "registration", "revocation"] {
        hosted.state().metadata = json!({format!("{endpoint}_endpoint"): internal.url()});
        let refused = operator.post("/v1/agents", &json!({"mcp": hosted.url()}));
        assert_has(refused.text(), "notifications.allow");
    }
    // A name is checked when it is resolved.
    let by_name = internal.url().replace("127.0.0.1", "localhost");
    hosted.state().metadata = json!({"token_endpoint": by_name});
    add(&mesh, &hosted.url(), &[]);
    assert_has(
        complete(&ada, &hosted.log_in(&begin(&ada), "ada")).text(),
        "notifications.allow",
    );
    assert!(internal.http.received().is_empty());
    hosted.state().metadata = json!({"code_challenge_methods_supported": ["plain"]});
    assert_has(
        mesh.cli(&["connect", "tickets", "--no-open"])
            .ended(1)
            .stderr,
        "PKCE",
    );

    hosted.state().metadata = Value::Null;
    connect(&ada, &hosted, "ada");
    let earlier = hosted.log_in(&begin(&ada), "ada");
    add(&mesh, &internal.url(), &[]);
    link_in(&call(&ada, "whoami"));
    assert_eq!(complete(&ada, &earlier).status, 403);
    assert!(!format!("{:?}", internal.http.received()).contains(SECRET));

    for key in ["clientId", "issuer", "resource"] {
        let interface = json!({"url": internal.url(), "binding": "MCP", "version": "2026-07-28"});
        let credentials = json!({"authorizationCode": {key: hosted.url()}});
        let (_, card) = crate::delegation::credentials::card("other", interface, credentials);
        let card: Value = serde_json::from_str(&card).unwrap();
        assert_has(
            operator.post("/v1/agents", &json!({"card": card})).text(),
            "not allowed through the API",
        );
    }
}
