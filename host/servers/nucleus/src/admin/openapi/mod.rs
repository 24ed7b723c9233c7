//! Generates the OpenAPI 3.1 document of the REST API from its request and response types.

mod operations;
mod table;
#[cfg(test)]
mod tests;

use kgents_codecs::reply::JSON;
use kgents_types::Payload;
use operations::{Access, Body, Operation, external_schema};
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// The `info.description` of the document.
const ABOUT: &str = "The REST API of the mesh. The A2A endpoints are listed in the mesh's agent \
     card.\n\nUnknown fields are rejected in requests and may appear in responses. Except on \
     public endpoints, the `kgents-event` response header identifies the audit event. `HEAD` is \
     supported wherever `GET` is. A schema with `x-relayed` describes a body that comes from an \
     agent or a model provider, and that the mesh does not validate.";

/// The schemas that other specifications define, with their main fields.
const EXTERNAL: &str = include_str!("external.json");

/// Returns the serialized document, which is built on first use.
pub(crate) fn served() -> Payload {
    static SERVED: LazyLock<Payload> = LazyLock::new(|| Payload::of(&document()));
    SERVED.clone()
}

/// Returns all operations, in the order of the document.
fn all_operations() -> impl Iterator<Item = Operation> {
    let groups = [
        operations::cards(),
        table::operations(),
        operations::inference(),
        operations::webhooks_and_probes(),
    ];
    groups.into_iter().flatten()
}

/// Builds the OpenAPI document.
pub fn document() -> Value {
    let mut schemas = Schemas::new();
    let mut paths = Map::new();
    for operation in all_operations() {
        let described = operation.describe(&mut schemas);
        let path = paths.entry(operation.path).or_insert_with(|| json!({}));
        if let Some(methods) = path.as_object_mut() {
            methods.insert(operation.method.to_lowercase(), described);
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "kgents",
            "description": ABOUT,
            "license": { "name": "Apache License 2.0", "identifier": "Apache-2.0" },
            "version": env!("CARGO_PKG_VERSION"),
        },
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas.all(),
            "securitySchemes": { "token": {
                "type": "http",
                "scheme": "bearer",
                "bearerFormat": "JWT",
                "description": "A JWT-SVID issued by the mesh; `kgents token` prints one",
            } },
        },
    })
}

/// The schemas of requests and of responses. They are separate, since a field that is optional in
/// a request can be required in a response.
struct Schemas {
    requests: SchemaGenerator,
    response: SchemaGenerator,
}

impl Schemas {
    fn new() -> Self {
        let settings = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into());
        let response = settings.clone().for_serialize();
        Self {
            requests: settings.into_generator(),
            response: response
                .with_transform(RecursiveTransform(allow_unknown_fields))
                .into_generator(),
        }
    }

    fn all(&mut self) -> Map<String, Value> {
        // A test checks that it parses, by resolving every reference.
        let mut all: Map<String, Value> = serde_json::from_str(EXTERNAL).unwrap_or_default();
        all.extend(self.requests.take_definitions(true));
        all.extend(self.response.take_definitions(true));
        all
    }
}

/// Allows unknown fields in a response schema, since later versions may add some.
fn allow_unknown_fields(schema: &mut Schema) {
    if schema.get("additionalProperties") == Some(&Value::Bool(false)) {
        schema.remove("additionalProperties");
    }
}

impl Operation {
    fn describe(&self, schemas: &mut Schemas) -> Value {
        let mut described = Map::new();
        let mut set = |name: &str, value: Value| described.insert(name.to_owned(), value);
        set("operationId", self.id.into());
        set("summary", self.summary.into());
        if let Some(action) = self.action {
            let needs = format!("Needs the action `{action}` on the mesh.");
            set("description", needs.into());
        }
        if self.access != Access::Token {
            set("security", json!([]));
        }
        let parameters: Vec<Value> = self
            .path_parameters()
            .chain(self.query.iter().cloned())
            .collect();
        if !parameters.is_empty() {
            set("parameters", parameters.into());
        }
        if let Some(body) = &self.request {
            let content = body.content(&mut schemas.requests);
            set(
                "requestBody",
                json!({ "required": true, "content": content }),
            );
        }
        set("responses", self.responses(&mut schemas.response).into());
        described.into()
    }

    /// Describes the path parameter, if there is one.
    fn path_parameters(&self) -> impl Iterator<Item = Value> {
        let names = self
            .path
            .split('/')
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        names.map(move |name| {
            json!({
                "name": name, "in": "path", "required": true,
                "description": self.parameter_description, "schema": { "type": "string" },
            })
        })
    }

    /// Describes the responses by HTTP status. Errors use the code table that all bindings share.
    fn responses(&self, response: &mut SchemaGenerator) -> Map<String, Value> {
        let mut content = self.response.content(response);
        if let Some(content) = content.as_object_mut().filter(|_| self.can_stream) {
            let events = json!({ "schema": { "type": "string" } });
            content.insert("text/event-stream".to_owned(), events);
        }
        let mut responses = Map::new();
        let success = json!({ "description": "Success", "content": content });
        responses.insert("200".to_owned(), success);
        if self.is_cacheable {
            let not_modified =
                json!({ "description": "Not modified: the ETag matches `If-None-Match`" });
            responses.insert("304".to_owned(), not_modified);
        }
        let mut failures: BTreeMap<u16, Vec<String>> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let codes = self.failures.iter().map(|kind| kind.codes());
        for codes in codes.filter(|codes| seen.insert(codes.reason)) {
            let reasons = failures.entry(codes.status).or_default();
            reasons.push(format!("`{}`", codes.reason));
        }
        let error = match self.response {
            Body::Text => content,
            _ => self.error.content(response),
        };
        for (status, reasons) in failures {
            let failed = json!({ "description": reasons.join(", "), "content": error });
            responses.insert(status.to_string(), failed);
        }
        let other = json!({ "description": "Another error", "content": error });
        responses.insert("default".to_owned(), other);
        responses
    }
}

impl Body {
    fn content(&self, generator: &mut SchemaGenerator) -> Value {
        let (media, schema) = match self {
            Self::Typed(schema) => (JSON, schema(generator).to_value()),
            Self::External(name) => (JSON, external_schema(name).to_value()),
            Self::Catalog => (
                kgents_codecs::ai_catalog::CATALOG_TYPE,
                external_schema("AiCatalog").to_value(),
            ),
            Self::Text => ("text/plain", json!({ "type": "string" })),
        };
        json!({ media: { "schema": schema } })
    }
}
