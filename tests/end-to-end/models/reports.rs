//! What the gateway says about models, failed calls and keys.

use kgents_tests::process::free_address;
use kgents_tests::scripted::Scripted;
use serde_json::json;

use super::{CHAT, DEFAULT_LIMIT, answer, audited, chat, entry, refuse, start};
use crate::governance::assert_has;

#[test]
fn a_model_that_is_named_exactly_is_listed_with_its_providers_fields() {
    let server = Scripted::start(|_, reply| {
        let model = |id: &str, length: u64| json!({ "id": id, "max_model_len": length });
        reply.json(
            &json!({ "data": [model("big", 64_000), model("small", 8000), model("other", 1)] }),
        );
    });
    let silent = Scripted::start(|_, reply| {
        reply.wait_for_close();
    });
    let providers = json!({
        "p": entry(&server, &json!({ "models": ["big", "small"] })),
        "silent": entry(&silent, &json!({ "models": ["mute"] })),
    });
    let aliases = json!({ "any": ["big", "small"], "unsure": ["big", "mute"] });
    let mesh = start(
        &json!({ "providers": providers, "aliases": aliases }),
        DEFAULT_LIMIT,
    );
    let listed = mesh.client_of("ada").get("/v1/models").json();
    let models = listed["data"].as_array().unwrap().iter();
    let lengths: Vec<_> = models
        .map(|model| {
            (
                model["id"].as_str().unwrap(),
                model["max_model_len"].as_u64(),
            )
        })
        .collect();
    let expected = [
        ("any", Some(8000)),
        ("big", Some(64_000)),
        ("mute", None),
        ("small", Some(8000)),
        ("unsure", None),
    ];
    assert_eq!(lengths, expected);
}

#[test]
fn a_provider_that_answers_with_an_error_is_not_listed_as_unreachable() {
    let server = Scripted::start(|request, reply| {
        let status = request.json()["model"].as_str().unwrap().parse().unwrap();
        refuse(reply, status, "no");
    });
    let down = json!({ "url": format!("http://{}/v1", free_address()), "models": ["down"] });
    let providers =
        json!({ "p": entry(&server, &json!({ "models": ["4*", "5*"] })), "down": down });
    let mesh = start(&json!({ "providers": providers }), DEFAULT_LIMIT);
    for (model, status, reason) in [
        ("500", 500, "AGENT_ERROR"),
        ("503", 503, "AGENT_ERROR"),
        ("529", 529, "AGENT_ERROR"),
        ("402", 402, "AGENT_ERROR"),
        ("down", 502, "UNREACHABLE"),
    ] {
        let got = mesh.client_of("ada").post(CHAT, &chat(model, &json!({})));
        assert_eq!(
            (got.status, got.header("kgents-error-code")),
            (status, Some(reason))
        );
        assert_eq!(audited(&mesh, &got)["decision"]["reason"], reason);
    }
}

#[test]
fn every_view_says_that_a_provider_rejected_the_meshs_key() {
    let server = Scripted::start(|request, reply| {
        let status = request.json()["model"].as_str().unwrap().parse().unwrap();
        refuse(reply, status, "API key not valid");
    });
    let settings = json!({ "providers": { "p": entry(&server, &json!({ "models": ["4*"] })) } });
    let mesh = start(&settings, DEFAULT_LIMIT);
    // Gemini answers a wrong key with 400.
    for (model, status) in [("401", 502), ("400", 400)] {
        let got = mesh.client_of("ada").post(CHAT, &chat(model, &json!({})));
        assert_eq!(got.status, status);
        let reason = "CREDENTIALS_REJECTED";
        assert_eq!(audited(&mesh, &got)["decision"]["reason"], reason);
        let event = got.header("kgents-event").unwrap();
        for view in [
            &["audit", "tail"][..],
            &["audit", "tree", event],
            &["why", event],
        ] {
            let shown = mesh.cli(view).stdout;
            assert!(!shown.contains("UNREACHABLE"), "{shown}");
            assert_has(shown, reason);
        }
        assert_has(mesh.cli(&["why", event]).stdout, "`key_file`");
    }
}

#[test]
fn a_vendors_token_in_authorization_does_not_hide_the_meshs_key() {
    let server = Scripted::start(answer);
    let settings = json!({ "providers": { "p": entry(&server, &json!({})) } });
    let mesh = start(&settings, DEFAULT_LIMIT);
    let key = mesh
        .client()
        .post("/v1/keys", &json!({ "user": "ada" }))
        .json();
    let key = key["key"].as_str().unwrap();
    let token = mesh.token(&["--user", "ada"]);
    let call = |bearer: &str, header: &str, key: &str| {
        let client = mesh.anonymous_client().with(header, key);
        let client = client.with("authorization", &format!("Bearer {bearer}"));
        client.post(CHAT, &chat("m", &json!({})))
    };
    let vendor = "sk-ant-oat01-made-up";
    for (bearer, header, key) in [
        (vendor, "x-api-key", key),
        (vendor, "api-key", token.as_str()),
        (key, "x-api-key", vendor),
    ] {
        assert_eq!(call(bearer, header, key).status, 200, "{header}");
        let sent = server.received().pop().unwrap();
        assert_eq!(
            sent.header("authorization"),
            format!("Bearer {}", super::KEY)
        );
    }
    // A JWT can be the mesh's, such as a chain token, so the key does not replace it.
    let refused = call("eyJhbGciOiJub25lIn0.e30.", "x-api-key", key);
    assert_eq!(refused.status, 401);
    assert_has(refused.text(), "hides `x-api-key`");
}
