//! Checks the OpenAPI document against the request decoder and itself.

use super::{Schemas, all_operations, document};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method};
use kgents_codecs::ingress::{HEALTH_PATH, READY_PATH};
use kgents_codecs::path::{Endpoint, accepts};
use kgents_codecs::{Decoded, Refusal, RequestHead, decode};
use kgents_types::{AdminOperation, FailureKind, NucleusOperation};
use std::collections::BTreeSet;

/// Whether the document describes an endpoint. The match is exhaustive, so that adding an endpoint
/// forces a decision here and in `operations`.
fn is_described(what: &Endpoint<'_>) -> bool {
    match what {
        Endpoint::Card
        | Endpoint::Catalog
        | Endpoint::CardKeys
        | Endpoint::NotificationKeys
        | Endpoint::SvidKeys
        | Endpoint::OpenApi
        | Endpoint::Notify(_)
        | Endpoint::Nucleus(..)
        | Endpoint::Admin(..)
        | Endpoint::Infer(..) => true,
        // Described by the A2A specification.
        Endpoint::JsonRpc
        | Endpoint::Send
        | Endpoint::Stream
        | Endpoint::GetTask(_)
        | Endpoint::CancelTask(_)
        | Endpoint::Subscribe(_)
        | Endpoint::ListTasks
        | Endpoint::Push { .. }
        | Endpoint::ExtendedCard => false,
    }
}

/// Replaces the path parameter by `a`.
fn example_path(path: &str) -> String {
    match path.split_once('{') {
        Some((before, rest)) => format!("{before}a{}", rest.split_once('}').unwrap().1),
        None => path.to_owned(),
    }
}

fn decode_request(
    method: &str,
    path: &str,
    query: Option<&str>,
    body: &str,
) -> Result<Decoded, Refusal> {
    let method: Method = method.to_uppercase().parse().unwrap();
    let mut headers = HeaderMap::new();
    headers.insert("content-type", HeaderValue::from_static("application/json"));
    let head = RequestHead {
        method: &method,
        path: &example_path(path),
        query,
        headers: &headers,
    };
    decode(&head, Bytes::copy_from_slice(body.as_bytes()))
}

#[test]
fn the_codec_takes_the_methods_that_are_described_and_no_others() {
    let document = document();
    for (path, methods) in document["paths"].as_object().unwrap() {
        if [HEALTH_PATH, READY_PATH].contains(&path.as_str()) {
            continue;
        }
        for method in ["get", "post", "put", "patch", "delete"] {
            let http_method: Method = method.to_uppercase().parse().unwrap();
            let accepted = accepts(&http_method, &example_path(path))
                .map(|route| is_described(&route.endpoint));
            let expected = match methods.get(method) {
                Some(_) => Ok(true),
                None => Err(FailureKind::MethodNotAllowed),
            };
            let accepted = accepted.map_err(|refusal| refusal.failure.kind);
            assert_eq!(accepted, expected, "{method} {path}");
        }
    }
}

#[test]
fn operation_ids_match_the_audit_trail_and_query_parameters_are_accepted() {
    let bodies = [
        ("Route", r#"{"text":"a"}"#),
        ("RegisterAgent", r#"{"url":"http://a"}"#),
        ("EmitPheromone", r#"{"type":"A"}"#),
        ("GiveFeedback", r#"{"decision":"a","verdict":"right"}"#),
    ];
    for operation in all_operations() {
        let body = bodies.iter().find(|(id, _)| *id == operation.id);
        let is_probe = [HEALTH_PATH, READY_PATH].contains(&operation.path);
        if is_probe || (operation.request.is_some() && body.is_none()) {
            continue;
        }
        let names = operation
            .query
            .iter()
            .map(|parameter| parameter["name"].as_str());
        let names: Vec<&str> = names.map(Option::unwrap).collect();
        let query: Vec<String> = names.iter().map(|name| format!("{name}=1")).collect();
        let body = body.map_or("", |(_, body)| body);
        let path = operation.path;
        let decoded = decode_request(operation.method, path, Some(&query.join("&")), body);
        let name = decoded.unwrap().call.operation.name();
        match operation.id {
            "GetMeshCard" => assert_eq!(name, "GetAgentCard"),
            id => assert_eq!(name, id),
        }
        // Other parameters of a model call are dropped, not refused.
        if !names.is_empty() && !kgents_codecs::path::is_model_path(path) {
            let refusal = decode_request(operation.method, path, Some("x=1"), body).unwrap_err();
            assert_eq!(refusal.failure.hint, Some(names.join(", ")), "{path}");
        }
    }
}

#[test]
fn the_table_names_only_actions_that_exist() {
    let nucleus = NucleusOperation::ALL.iter().map(|one| one.route());
    for route in nucleus.chain(AdminOperation::ALL.iter().map(|one| one.route())) {
        let action = kgents_admin::api::required_action(&route).unwrap();
        assert_eq!(action.map(|action| action.name()), route.action);
    }
}

#[test]
fn references_resolve_and_schema_names_are_unique() {
    let mut schemas = Schemas::new();
    for operation in all_operations() {
        let has_parameter = operation.path.contains('{');
        assert_eq!(
            has_parameter,
            !operation.parameter_description.is_empty(),
            "{}",
            operation.id
        );
        operation.describe(&mut schemas);
    }
    let response = schemas.response.definitions();
    for (name, schema) in schemas.requests.definitions() {
        assert!(
            response.get(name).is_none_or(|same| same == schema),
            "{name}"
        );
    }
    // The generator numbers the names that types share.
    let is_shared = |name: &&String| name.ends_with(|last: char| last.is_ascii_digit());
    let mut names = response.keys().chain(schemas.requests.definitions().keys());
    assert_eq!(names.clone().find(is_shared), None);
    let external: serde_json::Value = serde_json::from_str(super::EXTERNAL).unwrap();
    assert_eq!(names.find(|name| external.get(name).is_some()), None);
    let document = document();
    let text = document.to_string();
    let references = text.split(r##""$ref":"#"##).skip(1);
    let pointers: BTreeSet<&str> = references
        .filter_map(|rest| rest.split('"').next())
        .collect();
    assert!(pointers.len() > 20, "{pointers:?}");
    for pointer in pointers {
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }
}
