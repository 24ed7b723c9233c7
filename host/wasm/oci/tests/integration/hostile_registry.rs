//! Faulty registries and invalid artefacts. Each must end in an error that says what failed and
//! where.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kgents_oci::{OciError, Settings, Timeouts, pull, push};
use kgents_spin_app::Digest;
use serde_json::{Value, json};

use crate::support::{
    APPLICATION, DATA, FakeRegistry, Fault, WASM, as_pulled, logged_in, shop, short_idle_timeout,
};

/// Formats an error and its sources on one line.
fn error_chain(error: &OciError) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(error) = source {
        text.push_str(&format!(": {error}"));
        source = error.source();
    }
    text
}

#[track_caller]
fn check(error: &OciError, code: &str, parts: &[&str]) {
    let text = error_chain(error);
    assert_eq!(error.code(), code, "{text}");
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in {text:?}");
    }
}

#[tokio::test]
async fn a_hanging_registry_times_out() {
    for (path, fault, what) in [
        ("/manifests/", Fault::Hang, "the manifest of"),
        ("/manifests/", Fault::HangInBody, "the manifest of"),
        ("/blobs/", Fault::Hang, "layer 4 (application/vnd.fermyon"),
        (
            "/blobs/",
            Fault::HangInBody,
            "layer 4 (application/vnd.fermyon",
        ),
    ] {
        let registry = FakeRegistry::with(move |method, request_path, _| {
            let hangs = *method == "GET" && request_path.contains(path);
            if hangs { fault.clone() } else { Fault::No }
        })
        .await;
        let reference = registry.reference("acme/shop:1");
        push(&shop(), &reference, &Settings::default())
            .await
            .unwrap();
        let error = pull(&reference, &short_idle_timeout()).await.unwrap_err();
        check(
            &error,
            "silent",
            &["timed out after", what, registry.host.as_str()],
        );
    }
}

#[tokio::test]
async fn a_stalled_upload_times_out() {
    for (method, what) in [
        ("HEAD", "the upload of component `web`"),
        ("POST", "the upload of component `web`"),
        (
            "PUT",
            "the upload of component `web` (application/vnd.wasm.content.layer.v1+wasm, sha256:",
        ),
    ] {
        let registry = FakeRegistry::with(move |request_method, _, _| {
            if *request_method == method {
                Fault::Hang
            } else {
                Fault::No
            }
        })
        .await;
        let error = push(
            &shop(),
            &registry.reference("shop:1"),
            &short_idle_timeout(),
        )
        .await
        .unwrap_err();
        check(&error, "silent", &[what]);
    }
}

#[tokio::test]
async fn a_transfer_ends_at_the_total_timeout() {
    let registry = FakeRegistry::with(|_, _, _| Fault::Hang).await;
    let settings = Settings {
        timeouts: Timeouts {
            total: Duration::from_millis(300),
            ..Timeouts::default()
        },
        ..Settings::default()
    };
    let error = pull(&registry.reference("shop:1"), &settings)
        .await
        .unwrap_err();
    check(&error, "late", &["127.0.0.1", "shop:1"]);
}

#[tokio::test]
async fn an_endless_response_hits_the_size_limit() {
    let registry = FakeRegistry::with(|method, path, _| {
        let reads = *method == "GET" && path.contains("/manifests/");
        if reads { Fault::Endless } else { Fault::No }
    })
    .await;
    let error = pull(&registry.reference("shop:1"), &Settings::default())
        .await
        .unwrap_err();
    check(&error, "too-large", &["the manifest of", "4194304 bytes"]);
    let registry = FakeRegistry::with(|method, path, _| {
        let reads = *method == "GET" && path.contains("/blobs/");
        if reads { Fault::Endless } else { Fault::No }
    })
    .await;
    let reference = registry.reference("shop:1");
    push(&shop(), &reference, &Settings::default())
        .await
        .unwrap();
    let error = pull(&reference, &Settings::default()).await.unwrap_err();
    check(
        &error,
        "invalid-artefact",
        &["layer 4", "received more than"],
    );
}

#[tokio::test]
async fn a_closed_port_is_unreachable() {
    let host = format!("127.0.0.1:{}", kgents_free_port::free_port());
    let reference = format!("{host}/shop:1").parse().unwrap();
    let error = pull(&reference, &Settings::default()).await.unwrap_err();
    check(&error, "unreachable", &[&host, "the manifest of"]);
    assert!(std::error::Error::source(&error).is_some());
}

#[tokio::test]
async fn a_missing_manifest_is_reported() {
    let registry = FakeRegistry::start().await;
    let error = pull(&registry.reference("shop:1"), &Settings::default())
        .await
        .unwrap_err();
    check(
        &error,
        "absent",
        &["does not have the manifest of", "shop:1"],
    );
}

#[tokio::test]
async fn digest_mismatches_are_detected() {
    let registry = FakeRegistry::start().await;
    let reference = registry.reference("acme/shop:1");
    let pushed = push(&shop(), &reference, &Settings::default())
        .await
        .unwrap();
    let manifest = registry.manifest("1");
    // Corrupt each blob in turn, keeping its length.
    let parts = manifest["layers"].as_array().unwrap().iter();
    for part in parts.chain([&manifest["config"]]) {
        let name = part["digest"].as_str().unwrap().to_owned();
        let original = registry.blob(part);
        let mut corrupted = original.to_vec();
        corrupted[0] ^= 1;
        registry
            .state
            .lock()
            .unwrap()
            .blobs
            .insert(name.clone(), Bytes::from(corrupted));
        let error = pull(&reference, &Settings::default()).await.unwrap_err();
        let kind = part["mediaType"].as_str().unwrap();
        check(
            &error,
            "digest-mismatch",
            &[kind, name.as_str(), "modified or corrupted"],
        );
        registry.state.lock().unwrap().blobs.insert(name, original);
    }
    // The manifest does not match the requested digest.
    let other = (
        crate::support::MANIFEST.to_owned(),
        Bytes::from_static(b"{}"),
    );
    registry
        .state
        .lock()
        .unwrap()
        .manifests
        .insert(pushed.to_string(), other);
    let pinned = registry.reference(&format!("acme/shop@{pushed}"));
    let error = pull(&pinned, &Settings::default()).await.unwrap_err();
    check(
        &error,
        "digest-mismatch",
        &["the manifest of", &pushed.to_string()],
    );
}

#[tokio::test]
async fn a_blob_with_the_wrong_length_is_rejected() {
    let registry = FakeRegistry::start().await;
    let reference = registry.reference("acme/shop:1");
    push(&shop(), &reference, &Settings::default())
        .await
        .unwrap();
    let part = registry.manifest("1")["layers"][0].clone();
    let name = part["digest"].as_str().unwrap().to_owned();
    for (bytes, expected) in [
        ("\0asm", "received 4 bytes"),
        ("\0asm web and more", "received more than"),
    ] {
        let corrupted = Bytes::from_static(bytes.as_bytes());
        registry
            .state
            .lock()
            .unwrap()
            .blobs
            .insert(name.clone(), corrupted);
        let error = pull(&reference, &Settings::default()).await.unwrap_err();
        check(&error, "invalid-artefact", &["layer 1 (", expected]);
    }
}

#[tokio::test]
async fn missing_layers_are_named() {
    let registry = FakeRegistry::start().await;
    let reference = registry.reference("acme/shop:1");
    push(&shop(), &reference, &Settings::default())
        .await
        .unwrap();
    let manifest = registry.manifest("1");
    // The manifest lists the layer, but the registry lacks the blob.
    registry.forget(&manifest["layers"][1]);
    let error = pull(&reference, &Settings::default()).await.unwrap_err();
    check(
        &error,
        "absent",
        &["layer 2 (application/vnd.wasm.content.layer.v1+wasm"],
    );
    // The manifest omits the layer.
    for (index, expected) in [
        (
            0,
            "component `web`: source: no layer of the artefact contains",
        ),
        (
            2,
            "component `web`: file `img/logo.svg`: no layer of the artefact contains",
        ),
        (3, "no layer is a Spin application"),
    ] {
        let mut less = manifest.clone();
        less["layers"].as_array_mut().unwrap().remove(index);
        registry.put_manifest("less", &less);
        let error = pull(&registry.reference("acme/shop:less"), &Settings::default())
            .await
            .unwrap_err();
        check(&error, "invalid-artefact", &[expected]);
    }
}

#[tokio::test]
async fn wrong_media_types_are_named() {
    let registry = FakeRegistry::start().await;
    let reference = registry.reference("acme/shop:1");
    push(&shop(), &reference, &Settings::default())
        .await
        .unwrap();
    let manifest = registry.manifest("1");
    for (index, kind, expected) in [
        (0, DATA, "component `web`: source requires"),
        (
            0,
            "application/octet-stream",
            "component `web`: source requires",
        ),
        (2, WASM, "component `web`: file `img/logo.svg` requires"),
        (
            2,
            "text/plain",
            "component `web`: file `img/logo.svg` requires",
        ),
    ] {
        let mut wrong = manifest.clone();
        wrong["layers"][index]["mediaType"] = json!(kind);
        registry.put_manifest("wrong", &wrong);
        let error = pull(&registry.reference("acme/shop:wrong"), &Settings::default())
            .await
            .unwrap_err();
        let layer = format!("layer {} ({kind}, sha256:", index + 1);
        check(
            &error,
            "invalid-artefact",
            &[&layer, "wrong media type", expected],
        );
    }
    // An unreferenced layer may have any media type, and is not fetched.
    let mut more = manifest.clone();
    let odd = json!({"mediaType": "text/odd", "digest": Digest::of(b"odd").to_string(), "size": 3});
    more["layers"].as_array_mut().unwrap().push(odd);
    registry.put_manifest("more", &more);
    let pulled = pull(&registry.reference("acme/shop:more"), &Settings::default())
        .await
        .unwrap();
    assert_eq!(pulled.packed.lock, as_pulled(&shop()));
}

#[tokio::test]
async fn a_configuration_of_another_application_is_rejected() {
    let registry = FakeRegistry::start().await;
    push(
        &shop(),
        &registry.reference("acme/shop:1"),
        &Settings::default(),
    )
    .await
    .unwrap();
    let mut other = shop();
    other
        .lock
        .metadata
        .insert("name".to_owned(), json!("other"));
    push(
        &other,
        &registry.reference("acme/shop:2"),
        &Settings::default(),
    )
    .await
    .unwrap();
    let mut mixed = registry.manifest("1");
    mixed["config"] = registry.manifest("2")["config"].clone();
    registry.put_manifest("mixed", &mixed);
    let error = pull(&registry.reference("acme/shop:mixed"), &Settings::default())
        .await
        .unwrap_err();
    check(
        &error,
        "invalid-artefact",
        &["the image configuration", "it refers to the application"],
    );
}

async fn pull_lock(lock: &Value) -> Result<(), OciError> {
    let registry = FakeRegistry::start().await;
    let lock = lock.to_string();
    registry.put("1", &[(WASM, b"\0asm"), (APPLICATION, lock.as_bytes())]);
    pull(&registry.reference("one:1"), &Settings::default())
        .await
        .map(|_| ())
}

#[tokio::test]
async fn an_invalid_application_is_rejected_with_the_reason() {
    let component = json!({"id": "web",
        "source": {"content_type": "application/wasm", "digest": Digest::of(b"\0asm").to_string()}});
    let lock = |change: fn(&mut Value)| {
        let mut lock = json!({"spin_lock_version": 1, "metadata": {"name": "one"},
            "triggers": [], "components": [component]});
        change(&mut lock);
        lock
    };
    assert!(pull_lock(&lock(|_| {})).await.is_ok());
    type Change = fn(&mut Value);
    let cases: [(Change, &str); 5] = [
        (
            |lock| lock["must_understand"] = json!(["teleport"]),
            "teleport",
        ),
        (
            |lock| lock["spin_lock_version"] = json!(9),
            "spin_lock_version",
        ),
        (|lock| lock["components"] = json!(1), "expected a sequence"),
        (
            |lock| lock["components"][0]["source"]["digest"] = json!(null),
            "component `web`: source",
        ),
        (
            |lock| {
                lock["components"][0]["files"] = json!([{"inline": "c21hbGw", "path": "a",
                    "digest": Digest::of(b"other").to_string()}]);
            },
            "component `web`: file `a`",
        ),
    ];
    for (change, expected) in cases {
        let error = pull_lock(&lock(change)).await.unwrap_err();
        check(&error, "invalid-application", &["one:1", expected]);
    }
}

#[tokio::test]
async fn a_request_that_gets_429_is_sent_again() {
    let requests = std::sync::atomic::AtomicUsize::new(0);
    let registry = FakeRegistry::with(move |_, _, _| {
        match requests.fetch_add(1, std::sync::atomic::Ordering::SeqCst) {
            0..3 => Fault::Respond(429, vec![("retry-after", "0".to_owned())], vec![]),
            _ => Fault::No,
        }
    })
    .await;
    let reference = registry.reference("shop:1");
    let settings = Settings::default();
    push(&shop(), &reference, &settings).await.unwrap();
    pull(&reference, &settings).await.unwrap();
}

#[tokio::test]
async fn registry_errors_are_reported() {
    for (status, code) in [
        (401, "denied"),
        (403, "denied"),
        (429, "refused"),
        (500, "refused"),
    ] {
        let message = br#"{"errors":[{"code":"X","message":"not today"}]}"#;
        // Too long to wait for.
        let headers = vec![("retry-after", "3600".to_owned())];
        let registry = FakeRegistry::with(move |_, _, _| {
            Fault::Respond(status, headers.clone(), message.to_vec())
        })
        .await;
        let reference = registry.reference("shop:1");
        let error = pull(&reference, &Settings::default()).await.unwrap_err();
        let message = if status == 401 {
            "docker login"
        } else {
            "not today"
        };
        check(&error, code, &[message, "the manifest of"]);
        let error = push(&shop(), &reference, &Settings::default())
            .await
            .unwrap_err();
        check(&error, code, &["the upload of component `web`"]);
    }
}

#[tokio::test]
async fn invalid_location_headers_are_protocol_errors() {
    let to = |location: &str| vec![("location", location.to_owned())];
    let other = FakeRegistry::start().await;
    let ftp = format!("ftp://{}/x", other.host);
    for (status, headers, expected) in [
        (307, vec![], "`Location` header is missing"),
        (307, to("::"), "not a valid URL"),
        (307, to(&ftp), "not a valid URL"),
        (307, to("/v2/again"), "too many redirects"),
    ] {
        let registry =
            FakeRegistry::with(move |_, _, _| Fault::Respond(status, headers.clone(), vec![]))
                .await;
        let error = pull(&registry.reference("shop:1"), &Settings::default())
            .await
            .unwrap_err();
        check(&error, "protocol", &[expected]);
    }
    for headers in [vec![], to("http://[")] {
        let registry = FakeRegistry::with(move |method, _, _| {
            if *method == "POST" {
                Fault::Respond(202, headers.clone(), vec![])
            } else {
                Fault::No
            }
        })
        .await;
        let error = push(&shop(), &registry.reference("shop:1"), &Settings::default())
            .await
            .unwrap_err();
        check(&error, "protocol", &["the upload of component `web`"]);
    }
}

#[tokio::test]
async fn credentials_are_not_sent_across_redirects() {
    let storage = FakeRegistry::with(|_, _, headers| {
        assert!(!headers.contains_key("authorization"));
        Fault::No
    })
    .await;
    push(
        &shop(),
        &storage.reference("acme/shop:1"),
        &Settings::default(),
    )
    .await
    .unwrap();
    let host = storage.host.clone();
    let registry = FakeRegistry::with(move |method, path, headers| {
        if !headers.contains_key("authorization") {
            return Fault::Respond(
                401,
                vec![("www-authenticate", "Basic realm=x".to_owned())],
                vec![],
            );
        }
        let blob = *method == "GET" && path.contains("/blobs/");
        let location = vec![("location", format!("http://{host}{path}"))];
        if blob {
            Fault::Respond(307, location, vec![])
        } else {
            Fault::No
        }
    })
    .await;
    let folder = tempfile::tempdir().unwrap();
    let entry = json!({"auth": STANDARD.encode("ada:secret")});
    let settings = logged_in(folder.path(), &registry.host, entry);
    let reference = registry.reference("acme/shop:1");
    push(&shop(), &reference, &settings).await.unwrap();
    let pulled = pull(&reference, &settings).await.unwrap();
    assert_eq!(pulled.packed.blobs, shop().blobs);
    assert_eq!(storage.count_requests("GET /v2/acme/shop/blobs/"), 5);
}

/// Starts a registry whose token service accepts only this `Authorization` header.
async fn with_tokens(authorization: &'static str) -> FakeRegistry {
    FakeRegistry::with(move |_, path, headers| {
        let sent = headers
            .get("authorization")
            .map(|value| value.to_str().unwrap());
        if path == "/token" {
            let known = sent.unwrap_or_default() == authorization;
            let body = br#"{"token":"sesame"}"#.to_vec();
            return Fault::Respond(if known { 200 } else { 401 }, vec![], body);
        }
        if sent == Some("Bearer sesame") {
            return Fault::No;
        }
        let host = headers["host"].to_str().unwrap();
        let challenge = format!(r#"Bearer realm="http://{host}/token",service="fake""#);
        Fault::Respond(401, vec![("www-authenticate", challenge)], vec![])
    })
    .await
}

#[tokio::test]
async fn a_token_service_is_asked_once_with_the_login() {
    let registry = with_tokens("Basic YWRhOnNlY3JldA==").await;
    let folder = tempfile::tempdir().unwrap();
    let entry = json!({"auth": STANDARD.encode("ada:secret")});
    let settings = logged_in(folder.path(), &registry.host, entry);
    let reference = registry.reference("acme/shop:1");
    push(&shop(), &reference, &settings).await.unwrap();
    assert_eq!(registry.count_requests("GET /token"), 1);
    pull(&reference, &settings).await.unwrap();
    assert_eq!(registry.count_requests("GET /token"), 2);
    let error = pull(&reference, &Settings::default()).await.unwrap_err();
    check(&error, "denied", &["without credentials", "docker login"]);
    let folder = tempfile::tempdir().unwrap();
    let entry = json!({"auth": STANDARD.encode("ada:wrong-one")});
    let settings = logged_in(folder.path(), &registry.host, entry);
    let error = pull(&reference, &settings).await.unwrap_err();
    check(
        &error,
        "denied",
        &["with the credentials from the Docker configuration"],
    );
    assert!(!error_chain(&error).contains("wrong-one"));
}

#[tokio::test]
async fn anonymous_clients_get_a_token() {
    let registry = with_tokens("").await;
    let reference = registry.reference("acme/shop:1");
    push(&shop(), &reference, &Settings::default())
        .await
        .unwrap();
    assert!(pull(&reference, &Settings::default()).await.is_ok());
}

#[tokio::test]
async fn an_identity_token_is_exchanged_for_an_access_token() {
    let registry = with_tokens("").await;
    let folder = tempfile::tempdir().unwrap();
    let entry = json!({"identitytoken": "refresh"});
    let settings = logged_in(folder.path(), &registry.host, entry);
    push(&shop(), &registry.reference("shop:1"), &settings)
        .await
        .unwrap();
    assert_eq!(registry.count_requests("POST /token"), 1);
}

#[tokio::test]
async fn an_invalid_token_is_a_protocol_error() {
    for (body, expected) in [
        (&b"{}"[..], "returned no token"),
        (br#"{"token":"a\nb"}"#, "not a valid header value"),
    ] {
        let registry = FakeRegistry::with(move |_, path, headers| {
            if path == "/token" {
                return Fault::Respond(200, vec![], body.to_vec());
            }
            let host = headers["host"].to_str().unwrap();
            let challenge = format!(r#"Bearer realm="http://{host}/token""#);
            Fault::Respond(401, vec![("www-authenticate", challenge)], vec![])
        })
        .await;
        let error = pull(&registry.reference("shop:1"), &Settings::default())
            .await
            .unwrap_err();
        check(&error, "protocol", &[expected]);
    }
}

#[tokio::test]
async fn the_reported_upload_digest_must_match() {
    let registry = FakeRegistry::with(|method, _, _| {
        let digest_header = ("docker-content-digest", Digest::of(b"other").to_string());
        let location = ("location", "/x".to_owned());
        if *method == "PUT" {
            Fault::Respond(201, vec![digest_header, location], vec![])
        } else {
            Fault::No
        }
    })
    .await;
    let error = push(&shop(), &registry.reference("shop:1"), &Settings::default())
        .await
        .unwrap_err();
    check(
        &error,
        "digest-mismatch",
        &["the upload of component `web`"],
    );
}

#[tokio::test]
async fn an_invalid_push_sends_no_request() {
    let registry = FakeRegistry::start().await;
    let reference = registry.reference("shop:1");
    let mut packed = shop();
    packed.blobs.remove(&Digest::of(b"\0asm api"));
    let error = push(&packed, &reference, &Settings::default())
        .await
        .unwrap_err();
    check(
        &error,
        "invalid-application",
        &["component `api`: source", "no content with digest"],
    );
    let mut packed = shop();
    packed.lock.components[0].files[0].path = "/a/../../b".to_owned();
    let error = push(&packed, &reference, &Settings::default())
        .await
        .unwrap_err();
    check(
        &error,
        "invalid-application",
        &["component `web`: file `/a/../../b`"],
    );
    let pinned = registry.reference(&format!("shop@{}", Digest::of(b"x")));
    let error = push(&shop(), &pinned, &Settings::default())
        .await
        .unwrap_err();
    check(&error, "digest-mismatch", &["shop@sha256:"]);
    assert_eq!(registry.count_requests(""), 0);
}
