//! Mock authorization servers and embeddings endpoints, modelled on their vendors' documentation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use kgents_tests::scripted::{Received, Scripted};
use kgents_tests::{Client, Mesh, Setup, until};
use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::{Signature, SigningKey, VerifyingKey};
use p521::elliptic_curve::Generate as _;
use serde_json::{Value, json};

pub fn es512(key: &SigningKey, claims: &Value) -> String {
    let part = |json: &Value| URL_SAFE_NO_PAD.encode(json.to_string());
    let signed = format!(
        "{}.{}",
        part(&json!({"alg": "ES512", "kid": "k"})),
        part(claims)
    );
    let signature: Signature = key.sign(signed.as_bytes());
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.to_bytes()))
}

pub fn key_set(key: &SigningKey) -> Value {
    let point = VerifyingKey::from(key).to_sec1_point(false);
    let [x, y] =
        [point.x(), point.y()].map(|coordinate| URL_SAFE_NO_PAD.encode(coordinate.unwrap()));
    json!({"keys": [{"kty": "EC", "crv": "P-521", "alg": "ES512", "kid": "k", "x": x, "y": y}]})
}

fn card_with(url: &str, credentials: &Value, binding: &str) -> (String, String) {
    let spec = json!({"description": "", "interfaces": [{"url": url, "binding": binding}], "credentials": credentials});
    let card = json!({"apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "a"}, "spec": spec});
    ("agents/a.json".to_owned(), card.to_string())
}

fn first_post(server: &Scripted) -> Received {
    until("a POST", || {
        server
            .received()
            .into_iter()
            .find(|request| request.method == "POST")
    })
}

#[test]
fn a_large_es512_token_is_verified_by_a_protected_key_set_and_its_groups_count() {
    let key = SigningKey::generate();
    let keys = key_set(&key);
    let issuer = Scripted::start(
        move |request, reply| match request.header("authorization") {
            _ if !request
                .header("accept")
                .contains("application/jwk-set+json") =>
            {
                reply.head(406, &[])
            }
            "Bearer pod-token" => reply.json(&keys),
            _ => reply.head(401, &[]),
        },
    );
    let oauth = json!({"issuer": issuer.url, "keys": format!("{}/jwks", issuer.url), "keys_token_file": "token", "audience": "mesh"});
    let policy =
        r#"permit (principal in Group::"oauth.admins", action in [Action::"use"], resource);"#;
    let mesh = Mesh::with(Setup {
        yaml: format!("oauth: {oauth}\n"),
        files: vec![
            ("token".into(), "pod-token".into()),
            ("policies/admins.cedar".into(), policy.into()),
        ],
        ..Setup::default()
    });
    let groups: Vec<String> = (0..600).map(|n| format!("{n:036}")).collect();
    let status = |key: &SigningKey, roles: &[&str]| {
        let claims = json!({"iss": issuer.url, "aud": "mesh", "sub": "ada", "exp": 32_503_680_000_u64, "groups": groups, "roles": roles});
        let token = es512(key, &claims);
        assert!(token.len() > 30_000);
        Client::new(mesh.url(), Some(&token))
            .get("/v1/agents/echo")
            .status
    };
    until("the keys", || {
        (status(&key, &["admins"]) == 200).then_some(())
    });
    assert_eq!(status(&key, &[]), 404, "the same user without the role");
    assert_eq!(status(&SigningKey::generate(), &["admins"]), 401);
}

#[test]
fn an_agent_verifies_the_meshs_token_by_the_published_key() {
    let agent = Scripted::start(|_, reply| reply.head(204, &[]));
    let mesh = Mesh::with(Setup {
        files: vec![card_with(&agent.url, &json!("svid"), "JSONRPC")],
        ..Setup::default()
    });
    mesh.cli(&["call", "a", "hi"]);
    let keys = mesh.page("/.well-known/svid-jwks.json").json();
    let key =
        DecodingKey::from_jwk(&serde_json::from_value(keys["keys"][0].clone()).unwrap()).unwrap();
    let mut rules = Validation::new(Algorithm::ES256);
    rules.set_audience(&["spiffe://mesh.local/agents/a"]);
    let token = first_post(&agent)
        .header("authorization")
        .replace("Bearer ", "");
    let decoded = jsonwebtoken::decode::<Value>(&token, &key, &rules).unwrap();
    assert_eq!(decoded.header.kid.unwrap(), keys["keys"][0]["kid"]);
}

#[test]
fn client_credentials_name_an_audience_or_a_default_scope_instead_of_a_resource() {
    for (name, value, sent) in [
        ("audience", "api", "audience=api"),
        ("scope", "api/.default", "scope=api%2F.default"),
    ] {
        let tokens = Scripted::start(|_, reply| reply.head(400, &[]));
        let server = Scripted::start(|_, _| {});
        let client = json!({"clientCredentials": {"tokenUrl": tokens.url, "clientId": "c", "secretFile": "key", name: value}});
        let files = vec![
            card_with(&server.url, &client, "MCP"),
            ("key".into(), "s".into()),
        ];
        let _mesh = Mesh::with(Setup {
            files,
            ..Setup::default()
        });
        assert_eq!(
            first_post(&tokens).body,
            format!("grant_type=client_credentials&{sent}")
        );
    }
}

/// A mesh with a mock encoder, which responds with `status` unless that is 200. At 200 it still
/// returns 500 for a text above 300 bytes, as llama.cpp does, and 400 for a text that contains
/// "unencodable".
fn with_encoder(status: &Arc<AtomicU16>, description: &str) -> (Scripted, Mesh) {
    let status = Arc::clone(status);
    let encoder = Scripted::start(move |request, reply| {
        let texts: Vec<String> =
            serde_json::from_value(request.json()["input"].take()).unwrap_or_default();
        let data =
            (0..texts.len()).map(|index| json!({"index": index, "embedding": vec![0.5; 384]}));
        match status.load(Ordering::SeqCst) {
            200 if texts.iter().any(|text| text.len() > 300) => reply.head(500, &[]),
            200 if request.body.contains("unencodable") => reply.head(400, &[]),
            200 => reply.json(&json!({"data": data.collect::<Vec<_>>()})),
            status => reply.head(status, &[("retry-after", "600")]),
        }
    });
    let card = json!({"name": "a", "url": encoder.url, "skills": [{"id": "a", "description": description}]});
    let mesh = Mesh::with(Setup {
        yaml: format!(
            "encoder: {{ url: '{}', model: m, dimensions: 384, timeout: 20s }}\n",
            encoder.url
        ),
        files: vec![("agents/a.json".into(), card.to_string())],
        ..Setup::default()
    });
    (encoder, mesh)
}

fn until_embedded(mesh: &Mesh) {
    until("the cards to be embedded", || {
        mesh.log().contains("all cards are embedded").then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn texts_are_retried_after_a_bad_key_and_a_long_text_is_truncated() {
    let status = Arc::new(AtomicU16::new(400));
    let (_encoder, mesh) = with_encoder(&status, &"tides and currents ".repeat(200));
    until("the warning", || {
        mesh.log().contains("rejects every text").then_some(())
    });
    status.store(200, Ordering::SeqCst);
    until_embedded(&mesh);
    assert!(!mesh.cli(&["check"]).stdout.contains("refused texts"));
    let routed = mesh
        .client()
        .post(
            "/v1/route",
            &json!({"text": "when is high tide ".repeat(100)}),
        )
        .json();
    assert_eq!(routed["degraded"], Value::Null, "{routed}");
}

#[test]
#[ignore = "slow"]
fn check_names_a_card_that_the_encoder_refuses() {
    let (_encoder, mesh) = with_encoder(&Arc::new(AtomicU16::new(200)), "unencodable words");
    until_embedded(&mesh);
    assert!(
        mesh.cli(&["check"])
            .stdout
            .contains("refused texts in the cards of a")
    );
}

#[test]
fn an_encoder_gets_no_requests_during_its_retry_after() {
    let (encoder, mesh) = with_encoder(&Arc::new(AtomicU16::new(429)), "tides");
    until("the warning", || {
        mesh.log().contains("retry after 10m").then_some(())
    });
    let request_count = || {
        encoder
            .received()
            .iter()
            .filter(|request| request.body.contains("a question"))
            .count()
    };
    mesh.cli(&["route", "a question"]);
    assert_eq!(request_count(), 0);
}
