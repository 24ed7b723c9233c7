//! Describes the rows of the table of admin operations.

use std::borrow::Cow;

use kgents_admin::api::{self, Description};
use kgents_admin::describe;
use kgents_codecs::rest::{Question, SENSE_LIMIT_MAX};
use kgents_learning::FeedbackEntry;
use kgents_learning::feedback::FeedbackList;
use kgents_pheromone_store::{PheromoneList, ShownPheromone};
use kgents_reflex_host::reflexes::{ForgottenReflex, ReflexDetail, ReflexList};
use kgents_routing::pipeline::ShownDecision;
use kgents_types::FailureKind::{Denied, InvalidParams, Refused};
use kgents_types::admin::queries::Parameter;
use kgents_types::{FeedbackDraft, NucleusOperation, PheromoneDraft, Registration};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::operations::{Body, Operation, external_schema, operation};
use crate::admin::{AgentList, RegisteredAgent, RemovedAgent, ShownAgent};

/// Stands for the external schema of this name.
struct AgentCard;

impl JsonSchema for AgentCard {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "AgentCard".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        external_schema(&Self::schema_name())
    }
}

pub(super) fn operations() -> Vec<Operation> {
    let nucleus: Vec<Description> = kgents_types::nucleus_operations!(describe);
    let governance = api::descriptions().into_iter().map(describe_row);
    let governance = governance.map(|one| one.fails(&[InvalidParams, Denied, Refused]));
    let nucleus = nucleus.into_iter().map(describe_row);
    nucleus.chain(governance).collect()
}

fn describe_row((route, request, response): Description) -> Operation {
    let mut described = operation(route.method, route.path, route.name);
    described.action = route.action;
    described.query = if route.name == NucleusOperation::SensePheromones.route().name {
        sense()
    } else {
        route.query.iter().map(parameter).collect()
    };
    if let Some(request) = request {
        described = described.request(Body::Typed(request));
    }
    described
        .summary(route.summary)
        .path_parameter(route.parameter)
        .response(Body::Typed(response))
        .fails(route.failures)
}

fn parameter(parameter: &Parameter) -> Value {
    json!({
        "name": parameter.name, "in": "query", "description": parameter.description,
        "required": parameter.is_required, "schema": { "type": parameter.json_type },
    })
}

/// The parameters of `GET /v1/pheromones`, whose ranges the codec checks.
fn sense() -> Vec<Value> {
    let parameter = |name: &str, description: &str, schema: Value| json!({ "name": name, "in": "query", "description": description, "schema": schema });
    let text = || json!({ "type": "string" });
    let intensity = json!({ "type": "number", "minimum": 0, "maximum": 1, "default": 0 });
    let count = json!({
        "type": "integer", "minimum": 1, "maximum": SENSE_LIMIT_MAX, "default": 100,
    });
    let target_description = "Only pheromones that target this agent, and broadcasts";
    vec![
        parameter("type", "Only pheromones of this type", text()),
        parameter("target", target_description, text()),
        parameter("min_intensity", "Minimum intensity", intensity),
        parameter("limit", "Maximum number of results, strongest first", count),
    ]
}
