//! Adding servers that need a login: from a client's settings, and from Microsoft.

use std::fs;

use super::*;

#[test]
fn an_import_uses_the_oauth_client_of_an_entry_and_names_each_key_that_it_does_not() {
    let hosted = Hosted::start();
    hosted.state().metadata = json!({"registration_endpoint": null});
    let mesh = Mesh::with(setup("", ""));
    let url = hosted.url();
    let settings = json!({
        "mcpServers": {
            "tickets": {
                "url": url, "env": {"KEY": "1"},
                "oauth": {"clientId": "preset", "scopes": ["read", "write"], "callbackPort": 3118},
            },
            "secret": {"url": url, "oauth": {"clientId": "preset", "clientSecret": "hunter2"}},
        },
        "servers": {"cursor": {"url": url, "auth": {"CLIENT_ID": "cursors"}}},
        "projects": {"/home/ada/shop": {"mcpServers": {"local": {"url": url}}}},
    });
    fs::write(mesh.scratch().join("mcp.json"), settings.to_string()).unwrap();
    let output = mesh.cli(&["agents", "add", "mcp.json"]).ended(1);
    let said = output.stdout + output.stderr.as_str();
    for part in [
        "`oauth.callbackPort` is not supported",
        "`env` applies only to a `command`",
        "`oauth.clientSecret` needs its issuer",
        "`local`: skipped",
        "/login/callback/",
    ] {
        assert_has(&said, part);
    }
    assert!(!said.contains("hunter2"), "{said}");

    let operator = mesh.client();
    connect(&operator, &hosted, "operator");
    assert_eq!(call(&operator, "whoami"), "operator");
    let request = hosted.state().grants[0].request.clone();
    assert_eq!(
        [&request["client_id"], &request["scope"]],
        ["preset", "read write"]
    );
    let page = operator.post("/v1/connections/cursor/begin", &json!({}));
    assert_has(page.text(), "client_id=cursors");
}

#[test]
fn settings_that_the_mesh_cannot_use_do_not_stop_an_import_that_works_without_them() {
    let hosted = Hosted::start();
    let mesh = Mesh::with(setup("", ""));
    let url = hosted.url();
    let import = |settings: Value, flags: &[&str]| {
        fs::write(mesh.scratch().join("mcp.json"), settings.to_string()).unwrap();
        mesh.cli(&[&["agents", "add", "mcp.json"], flags].concat())
    };
    let projects = json!({"/home/ada/shop": {"mcpServers": {"local": {"url": url}}}});
    let settings = json!({
        "mcpServers": {
            "tickets": {"url": url, "oauth": {"clientId": "preset", "clientSecret": "hunter2"}},
            "unset": {"url": url, "oauth": {"clientId": "${env:UNSET_CLIENT_ID}"}},
            "filtered": {"url": url, "allowedTools": ["whoami"]},
        },
        "servers": {"filtered": {"url": url}},
    });
    let said = import(settings, &[]).ended(0).stderr;
    for part in [
        "`oauth.clientSecret` needs its issuer",
        "UNSET_CLIENT_ID",
        "`allowedTools` hides no tools",
        "skipped in a further list",
    ] {
        assert_has(&said, part);
    }
    let operator = mesh.client();
    connect(&operator, &hosted, "operator");
    assert_eq!(call(&operator, "whoami"), "operator");

    let one = json!({"mcpServers": {"one": {"url": url}}, "projects": projects});
    import(one, &["--name", "renamed"]).ended(0);
    let none = import(json!({"mcpServers": {}, "projects": projects}), &[]);
    assert_ne!(none.code, 0);
    assert_has(none.stderr, "only for single projects");
}

#[test]
fn the_error_for_an_issuer_of_all_tenants_names_every_option_that_is_missing() {
    let hosted = Hosted::start();
    let origin = &hosted.http.url;
    hosted.state().metadata = json!({
        "registration_endpoint": null, "code_challenge_methods_supported": null,
    });
    let metadata = Client::new(origin, None)
        .get("/.well-known/openid-configuration")
        .json();
    let server = kgents_tests::scripted::Scripted::start(move |request, reply| {
        let base = format!("http://{}", request.header("host"));
        match request.path.as_str() {
            "/mcp" => reply.head(401, &[]),
            "/.well-known/oauth-protected-resource/mcp" => reply.json(&json!({
                "resource": format!("{base}/mcp"),
                "authorization_servers": [format!("{base}/organizations/v2.0")],
            })),
            _ => {
                let mut metadata = metadata.clone();
                metadata["issuer"] = json!(format!("{base}/{{tenantid}}/v2.0"));
                reply.json(&metadata);
            }
        }
    });
    let mesh = Mesh::with(setup("notifications: {allow: [loopback]}", ""));
    let url = format!("{}/mcp", server.url);
    let refused = mesh.cli(&["agents", "add", "--mcp", &url, "--name", "tickets"]);
    let said = refused.ended(1).stderr;
    let issuer = format!(
        "your tenant's URL, {}/TENANT_ID/v2.0, as --issuer",
        server.url
    );
    assert_has(&said, &issuer);
    assert_has(&said, "--client-id");
}
