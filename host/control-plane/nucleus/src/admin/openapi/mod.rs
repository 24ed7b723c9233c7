//! Generates the OpenAPI 3.1 document of the REST API from its request and response types.

mod operations;
#[cfg(test)]
mod tests;

use kgents_a2a::ErrorBody;
use kgents_a2a::reply::JSON;
use kgents_types::Payload;
use operations::{Access, Body, Operation};
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// What stands above all operations.
const ABOUT: &str = "The REST API of the mesh. The A2A endpoints are listed in the mesh's agent \
     card.\n\nUnknown fields are rejected in requests and may appear in responses. Except on \
     public endpoints, the `kgents-event` response header identifies the audit event. `HEAD` is \
     supported wherever `GET` is.";

/// The document as it is served; made when it is asked for first.
pub(crate) fn served() -> Payload {
    static SERVED: LazyLock<Payload> = LazyLock::new(|| Payload::of(&document()));
    SERVED.clone()
}

/// The document.
pub fn document() -> Value {
    let mut schemas = Schemas::new();
    let mut paths = Map::new();
    for operation in operations::all() {
        let described = operation.describe(&mut schemas);
        let path = paths.entry(operation.path).or_insert_with(|| json!({}));
        if let Some(methods) = path.as_object_mut() {
            methods.insert(operation.method.to_owned(), described);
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

/// The types of requests and of answers. They are apart, since what may be left out of a
/// request can be sure to come in an answer.
struct Schemas {
    requests: SchemaGenerator,
    answers: SchemaGenerator,
}

impl Schemas {
    fn new() -> Self {
        let settings = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into());
        let answers = settings.clone().for_serialize();
        Self {
            requests: settings.into_generator(),
            answers: answers
                .with_transform(RecursiveTransform(open))
                .into_generator(),
        }
    }

    fn all(&mut self) -> Map<String, Value> {
        let mut all = self.requests.take_definitions(true);
        all.extend(self.answers.take_definitions(true));
        all
    }
}

/// An answer may get more members, and its readers are to pass over them.
fn open(schema: &mut Schema) {
    if schema.get("additionalProperties") == Some(&Value::Bool(false)) {
        schema.remove("additionalProperties");
    }
}

impl Operation {
    fn describe(&self, schemas: &mut Schemas) -> Value {
        let mut described = Map::new();
        let mut tell = |name: &str, value: Value| described.insert(name.to_owned(), value);
        tell("operationId", self.id.into());
        tell("summary", self.summary.into());
        if self.access != Access::Token {
            tell("security", json!([]));
        }
        let parameters: Vec<Value> = self.in_path().chain(self.query.iter().cloned()).collect();
        if !parameters.is_empty() {
            tell("parameters", parameters.into());
        }
        if let Some(body) = &self.takes {
            let content = body.content(&mut schemas.requests);
            tell(
                "requestBody",
                json!({ "required": true, "content": content }),
            );
        }
        tell("responses", self.responses(&mut schemas.answers).into());
        described.into()
    }

    /// The parameter in braces.
    fn in_path(&self) -> impl Iterator<Item = Value> {
        let names = self
            .path
            .split('/')
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        names.map(move |name| {
            json!({
                "name": name, "in": "path", "required": true,
                "description": self.named, "schema": { "type": "string" },
            })
        })
    }

    /// By HTTP status; failures by the one table that every binding has its codes from.
    fn responses(&self, answers: &mut SchemaGenerator) -> Map<String, Value> {
        let content = self.answers.content(answers);
        let mut responses = Map::new();
        let done = json!({ "description": "Success", "content": content });
        responses.insert("200".to_owned(), done);
        if self.is_cacheable {
            let same = json!({ "description": "Not modified: the ETag matches `If-None-Match`" });
            responses.insert("304".to_owned(), same);
        }
        let mut failures: BTreeMap<u16, Vec<String>> = BTreeMap::new();
        for words in self.failures.iter().map(|kind| kind.codes()) {
            let reasons = failures.entry(words.status).or_default();
            reasons.push(format!("`{}`", words.reason));
        }
        let error = match self.answers {
            Body::Text => content,
            _ => Body::Typed(SchemaGenerator::subschema_for::<ErrorBody<'static>>).content(answers),
        };
        for (status, reasons) in failures {
            let failed = json!({ "description": reasons.join(", "), "content": error });
            responses.insert(status.to_string(), failed);
        }
        responses
    }
}

impl Body {
    fn content(&self, generator: &mut SchemaGenerator) -> Value {
        let (media, schema) = match self {
            Self::Typed(schema) => (JSON, schema(generator).to_value()),
            Self::External(what) => (JSON, json!({ "type": "object", "description": what })),
            Self::Text => ("text/plain", json!({ "type": "string" })),
        };
        json!({ media: { "schema": schema } })
    }
}
