//! Checks that a generated client gets a type for everything in docs/openapi.json.

use std::collections::BTreeSet;

use kgents_tests::http::openapi::{operations, resolve, validate};
use serde_json::Value;

/// Whether a schema names the fields of an object, or is a choice between such schemas.
fn is_concrete(schema: &Value) -> bool {
    let schema = resolve(schema).unwrap_or(schema);
    match schema["anyOf"].as_array() {
        Some(choices) => choices.iter().all(is_concrete),
        None => schema["type"] == "object" && schema["properties"].is_object(),
    }
}

#[test]
fn every_operation_has_a_typed_request_and_typed_responses() {
    let mut ids = BTreeSet::new();
    let mut names = BTreeSet::new();
    for (path, method, operation) in operations() {
        let id = operation["operationId"].as_str().unwrap();
        assert!(ids.insert(id), "two operations are named {id}");
        let request = operation.get("requestBody");
        let responses = &operation["responses"];
        assert_eq!(request.is_some(), method == "post", "{id}");
        assert!(responses.get("200").is_some(), "{id}");
        let responses = responses.as_object().unwrap().iter();
        let responses = responses.filter_map(|(status, body)| (status != "304").then_some(body));
        for body in responses.chain(request) {
            for (media_type, content) in body["content"].as_object().unwrap() {
                let schema = &content["schema"];
                if !media_type.ends_with("json") {
                    assert_eq!(schema["type"], "string", "{id}");
                    continue;
                }
                assert!(
                    resolve(schema).is_some() && is_concrete(schema),
                    "{id}: {schema}"
                );
                // This compiles the schema, which fails for an invalid keyword or reference.
                if names.insert(schema.to_string()) {
                    assert!(validate(schema, &Value::Null).is_err(), "{id}: {schema}");
                }
            }
        }
        let mut undeclared = path.to_owned();
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            assert!(parameter["schema"]["type"].is_string(), "{id}: {parameter}");
            undeclared =
                undeclared.replace(&format!("{{{}}}", parameter["name"].as_str().unwrap()), "");
        }
        assert!(!undeclared.contains('{'), "{id}: {undeclared}");
    }
}
