//! Validates requests and responses against docs/openapi.json. The document is parsed, and each
//! schema compiled, on first use.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};

use boon::{Compiler, SchemaIndex, Schemas};
use serde_json::{Value, json};

use super::Answer;

const JSON: &str = "application/json";

/// The published document.
pub static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../../docs/openapi.json")).unwrap());

/// Lists each operation of the document, after its path and its method in lower case.
pub fn operations() -> impl Iterator<Item = (&'static str, &'static str, &'static Value)> {
    let paths = DOCUMENT["paths"].as_object().unwrap().iter();
    paths.flat_map(|(path, methods)| {
        let methods = methods.as_object().unwrap().iter();
        methods.map(move |(method, operation)| (path.as_str(), method.as_str(), operation))
    })
}

/// Finds the operation that a request addresses.
pub fn find(method: &str, path: &str) -> Option<&'static Value> {
    let path = path.split('?').next()?;
    let is_match = |template: &str| {
        let mut segments = template.split('/').zip(path.split('/'));
        template.split('/').count() == path.split('/').count()
            && segments.all(|(expected, given)| expected == given || expected.starts_with('{'))
    };
    operations()
        .find(|(template, known, _)| known.eq_ignore_ascii_case(method) && is_match(template))
        .map(|(.., operation)| operation)
}

/// Returns the named schema that `schema` refers to.
pub fn resolve(schema: &Value) -> Option<&'static Value> {
    DOCUMENT.pointer(schema["$ref"].as_str()?.strip_prefix('#')?)
}

/// Returns the schema of a response by its status and media type.
pub fn response_schema<'a>(operation: &'a Value, answer: &Answer) -> Option<&'a Value> {
    let responses = &operation["responses"];
    let response = responses.get(answer.status.to_string());
    let media_type = answer.header("content-type")?.split(';').next()?;
    response.unwrap_or(&responses["default"])["content"][media_type].get("schema")
}

/// Checks the mesh's JSON responses to the operations of the document. Bodies that the mesh only
/// relays are left out, since tests make agents and providers send invalid ones.
pub(super) fn check(method: &str, path: &str, answer: &Answer) -> Result<(), String> {
    let media_type = answer.header("content-type").unwrap_or_default();
    if !(path.starts_with("/v1/") || path.contains("/.well-known/"))
        || !media_type.starts_with(JSON)
        || answer.status == 304
        || answer.header("kgents-error-source") == Some("provider")
    {
        return Ok(());
    }
    let Some(operation) = find(method, path) else {
        return Ok(());
    };
    let schema = response_schema(operation, answer).ok_or("the response is not described")?;
    if resolve(schema).is_some_and(|schema| schema["x-relayed"] == true) {
        return Ok(());
    }
    let body = serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
    validate(schema, &body)
}

/// Validates a body. Unlike in the document, a named schema allows no undeclared fields unless it
/// says so.
pub fn validate(schema: &Value, body: &Value) -> Result<(), String> {
    type Compiled = Arc<(Schemas, SchemaIndex)>;
    static COMPILED: LazyLock<Mutex<HashMap<String, Compiled>>> = LazyLock::new(Mutex::default);
    let mut all = COMPILED.lock().unwrap();
    let entry = all.entry(schema.to_string());
    let compiled = Arc::clone(entry.or_insert_with(|| Arc::new(compile(schema))));
    drop(all);
    let (schemas, index) = &*compiled;
    let result = schemas.validate(body, *index);
    result.map_err(|error| format!("{error:#}"))
}

fn compile(schema: &Value) -> (Schemas, SchemaIndex) {
    const LOCATION: &str = "https://kgents.invalid/openapi.json";
    let mut root = json!({ "allOf": [schema], "components": DOCUMENT["components"] });
    for named in root["components"]["schemas"]
        .as_object_mut()
        .unwrap()
        .values_mut()
    {
        let has = |keyword: &str| named.get(keyword).is_some();
        let open = ["additionalProperties", "allOf", "anyOf", "oneOf", "$ref"];
        if has("properties") && !open.into_iter().any(has) {
            named["additionalProperties"] = json!(false);
        }
    }
    let mut compiler = Compiler::new();
    let mut schemas = Schemas::new();
    compiler.add_resource(LOCATION, root).unwrap();
    let index = compiler.compile(LOCATION, &mut schemas).unwrap();
    (schemas, index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_mistyped_or_undeclared_field_fails_the_check() {
        for (status, body, is_valid) in [
            (200, json!({ "request": "a", "assumed": true }), true),
            (200, json!({ "request": "a" }), false),
            (200, json!({ "request": "a", "assumed": null }), false),
            (
                200,
                json!({ "request": "a", "assumed": true, "b": 1 }),
                false,
            ),
            (429, json!({ "error": "a" }), false),
        ] {
            let answer = Answer {
                status,
                headers: vec![("content-type".to_owned(), JSON.to_owned())],
                body: body.to_string().into(),
            };
            let result = check("POST", "/v1/requests/a/stop", &answer);
            assert_eq!(result.is_ok(), is_valid, "{body}: {result:?}");
        }
    }
}
