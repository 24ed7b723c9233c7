//! Runs the table of requests against the native deciders, and checks the published schemas.

#![expect(clippy::unwrap_used, reason = "a test's own functions may fail it")]

mod native;

use std::path::Path;

use kgents_codecs::reply::{ReplyBinding, ReplyShape};
use kgents_decide::{Answer, Body, handle, has_body, schemas};
use kgents_decide_wire::BODY_BYTES_MAX;
use kgents_types::{Failure, FailureKind};
use native::table::{DECIDERS, ErrorCase, SuccessCase, read};
use native::{Native, schema};
use serde_json::Value;

fn send(method: &str, target: &str, body: &[u8]) -> Answer {
    handle(method, target, Body::Whole(body), &Native)
}

fn json(answer: &Answer) -> Value {
    serde_json::from_slice(&answer.body).unwrap()
}

fn good(decider: &str) -> Vec<SuccessCase> {
    read(decider).unwrap()
}

#[test]
fn every_valid_request_gets_the_expected_response() {
    for decider in DECIDERS {
        for good in good(decider) {
            let body = serde_json::to_vec(&good.request).unwrap();
            let answer = send("POST", &kgents_decide_wire::path(decider), &body);
            assert_eq!(
                (answer.status, json(&answer)),
                (200, good.answer),
                "{decider}: {}",
                good.name
            );
        }
    }
}

#[test]
fn every_invalid_request_gets_the_expected_error() {
    for bad in read::<ErrorCase>("bad").unwrap() {
        let answer = send(&bad.method, &bad.path, &bad.body());
        let body = json(&answer);
        assert_eq!(answer.status, bad.status, "{}: {body}", bad.name);
        let text = |at: &str| body.pointer(at).and_then(Value::as_str).map(str::to_owned);
        assert_eq!(
            text("/error/details/0/reason"),
            Some(bad.reason),
            "{}",
            bad.name
        );
        assert_eq!(text("/error/message"), bad.message, "{}", bad.name);
        assert_eq!(answer.allow.is_some(), answer.status == 405, "{}", bad.name);
    }
}

#[test]
fn head_is_answered_as_get_is() {
    for path in ["/v1/decide", "/v1/decide/health/schema"] {
        assert_eq!(send("HEAD", path, b""), send("GET", path, b""), "{path}");
    }
    assert_eq!(send("HEAD", "/v1/decide/health", b"").status, 405);
}

#[test]
fn every_function_is_in_the_table_and_in_the_list() {
    let list = json(&send("GET", "/v1/decide", b""));
    let listed = list.get("deciders").and_then(Value::as_array).unwrap();
    let names: Vec<_> = listed
        .iter()
        .map(|decider| decider["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, DECIDERS);
    for decider in listed {
        let name = decider["name"].as_str().unwrap();
        let good = good(name);
        for function in decider["functions"].as_array().unwrap() {
            let function = function.as_str().unwrap();
            let asked = good.iter().any(|good| good.request.get(function).is_some());
            let shown = good
                .iter()
                .any(|good| good.example && good.request.get(function).is_some());
            assert!(asked && shown, "{name}: {function}");
        }
        let schema = send("GET", decider["schema"].as_str().unwrap(), b"");
        assert_eq!(schema.status, 200);
        assert_eq!(decider["url"], format!("/v1/decide/{name}"));
        assert!(json(&schema)["title"].as_str().unwrap().ends_with(name));
    }
    assert_eq!(send("GET", "/v1/decide/", b"").status, 200);
}

#[test]
fn the_published_schemas_match_the_records() {
    let published = [
        schemas::ROUTER,
        schemas::POLICY,
        schemas::PHEROMONE,
        schemas::HEALTH,
    ];
    for (decider, text) in DECIDERS.into_iter().zip(published) {
        // Compare as values: key order depends on whether the build enables `preserve_order`.
        let published: Value = serde_json::from_str(text).unwrap();
        assert!(
            published == schema::published(decider, &good(decider)),
            "schemas/{decider}.json is out of date: cargo run -p kgents-decide --example publish"
        );
    }
}

#[test]
fn schema_descriptions_come_from_the_wit() {
    let health: Value = serde_json::from_str(schemas::HEALTH).unwrap();
    let slow = &health["$defs"]["Limits"]["properties"]["slowMs"]["description"];
    let wit = std::fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../wit/health/health.wit"),
    );
    assert!(wit.unwrap().contains(slow.as_str().unwrap()), "{slow}");
}

#[test]
fn a_body_of_the_largest_size_is_read_and_one_byte_more_is_not() {
    let mut body = serde_json::to_vec(&good("health").remove(0).request).unwrap();
    body.resize(BODY_BYTES_MAX, b' ');
    assert_eq!(send("POST", "/v1/decide/health", &body).status, 200);
    body.push(b' ');
    let answer = send("POST", "/v1/decide/health", &body);
    assert_eq!(answer.status, 413);
    let cut = handle("POST", "/v1/decide/health", Body::TooLarge, &Native);
    assert_eq!(cut, answer);
    let broken = handle("POST", "/v1/decide/health", Body::Broken, &Native);
    assert_eq!(broken.status, 400);
}

#[test]
fn a_body_is_read_only_for_a_call_to_a_decider() {
    assert!(has_body("POST", "/v1/decide/router"));
    for (method, target) in [
        ("GET", "/v1/decide/router"),
        ("POST", "/v1/decide/router/schema"),
        ("POST", "/v1/decide"),
        ("POST", "/elsewhere"),
        ("POST", "/v1/decide/router?x=1"),
    ] {
        assert!(!has_body(method, target), "{method} {target}");
    }
}

/// Encodes the same error with the mesh's REST codec.
fn encode_as_mesh(kind: FailureKind, body: &Value) -> (u16, Value) {
    let text = |at: &str| body.pointer(at).and_then(Value::as_str);
    let mut failure = Failure::new(kind, text("/error/message").unwrap());
    let fact = |name: &str| text(&format!("/error/details/0/metadata/{name}"));
    if let Some(allow) = fact("allow") {
        failure = failure.fact("allow", allow);
    }
    if let Some(hint) = fact("hint") {
        failure = failure.hint(hint);
    }
    let shape = ReplyShape {
        binding: ReplyBinding::Rest,
        stream: false,
    };
    let encoded = shape.unary(Err(&failure));
    let body = serde_json::from_slice(&encoded.body).unwrap();
    (encoded.status.as_u16(), body)
}

#[test]
fn errors_match_the_mesh_rest_api() {
    let mut kinds = Vec::new();
    for bad in read::<ErrorCase>("bad").unwrap() {
        let answer = send(&bad.method, &bad.path, &bad.body());
        let body = json(&answer);
        let mut all = FailureKind::ALL.into_iter();
        let kind = all.find(|kind| kind.code() == bad.reason).unwrap();
        assert_eq!(
            (answer.status, body.clone()),
            encode_as_mesh(kind, &body),
            "{}",
            bad.name
        );
        kinds.push(kind);
    }
    for kind in [
        FailureKind::Malformed,
        FailureKind::InvalidParams,
        FailureKind::UnknownMethod,
        FailureKind::TooLarge,
        FailureKind::MethodNotAllowed,
    ] {
        assert!(kinds.contains(&kind), "{kind:?}");
    }
}

mod hostile {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn no_request_causes_a_panic(
            method in "GET|POST|PUT|[A-Z]{0,8}",
            target in "(/v1/decide)?(/(router|policy|pheromone|health|schema))?[/a-z?%.]{0,12}",
            body in proptest::collection::vec(any::<u8>(), 0..64),
        ) {
            let answer = send(&method, &target, &body);
            prop_assert!(matches!(answer.status, 200 | 400 | 404 | 405), "{}", answer.status);
            prop_assert!(json(&answer).is_object());
        }

        /// Mutates one byte of a request from the table.
        #[test]
        fn no_corrupted_request_causes_a_panic(which in 0..1000_usize, at: prop::sample::Index, byte: u8) {
            let (decider, table) = match which % 3 {
                0 => ("router", good("router")),
                1 => ("pheromone", good("pheromone")),
                _ => ("health", good("health")),
            };
            let request = &table[which % table.len()].request;
            let mut body = serde_json::to_vec(request).unwrap();
            let at = at.index(body.len());
            body[at] = byte;
            let answer = send("POST", &kgents_decide_wire::path(decider), &body);
            prop_assert!(matches!(answer.status, 200 | 400), "{}", answer.status);
        }
    }
}

#[test]
fn identical_requests_get_byte_identical_responses() {
    for decider in DECIDERS {
        for good in good(decider) {
            let body = serde_json::to_vec(&good.request).unwrap();
            let path = kgents_decide_wire::path(decider);
            let answer = send("POST", &path, &body);
            assert_eq!(send("POST", &path, &body), answer, "{}", good.name);
        }
    }
}
