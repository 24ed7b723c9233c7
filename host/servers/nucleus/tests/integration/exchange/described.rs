//! Responses conform to the OpenAPI document.

use super::world::*;
use kgents_config_yaml::{Node, shape};
use kgents_types::{
    FeedbackDraft, Operation, PheromoneDraft, Registration, RouteCall, SenseFilter, Verdict,
};
use serde_json::{Value, json};

/// Runs an operation as `ada`, and checks the response against the schema of this method and path.
pub async fn answered(
    world: &World,
    (method, path): (&str, &str),
    target: &str,
    operation: Operation,
) -> Value {
    let document = kgents_nucleus::admin::openapi::document();
    let content = &document["paths"][path][method]["responses"]["200"]["content"];
    let schema = inline_strict(&document, &content["application/json"]["schema"]);
    assert!(schema.is_object(), "{method} {path} is not described");
    let answer = once(world.ask(target, operation).await).unwrap();
    let text = std::str::from_utf8(answer.as_bytes()).unwrap();
    let errors = shape::check(&Node::parse(text).unwrap(), &schema, |_, _| Ok(()));
    assert!(errors.is_empty(), "{method} {path}: {errors:?}\n{text}");
    value(&answer)
}

/// Inlines a schema's references and forbids additional properties.
fn inline_strict(document: &Value, schema: &Value) -> Value {
    match schema {
        Value::Object(members) => {
            if let Some(reference) = members.get("$ref").and_then(Value::as_str) {
                let referred = document.pointer(reference.trim_start_matches('#'));
                return inline_strict(document, referred.unwrap());
            }
            let members = members.iter();
            let members =
                members.map(|(name, value)| (name.clone(), inline_strict(document, value)));
            let mut schema = Value::Object(members.collect());
            if schema["properties"].is_object() && schema["additionalProperties"].is_null() {
                schema["additionalProperties"] = json!(false);
            }
            schema
        }
        Value::Array(elements) => elements
            .iter()
            .map(|one| inline_strict(document, one))
            .collect(),
        other => other.clone(),
    }
}

#[tokio::test]
async fn the_openapi_document_is_public() {
    let served = World::new().ask_as("", "", Operation::OpenApi).await;
    let document = value(&once(served).unwrap());
    assert_eq!(document, kgents_nucleus::admin::openapi::document());
}

#[tokio::test]
async fn routing_and_feedback_match_their_schemas() {
    let world = World::new();
    let route = ("post", "/v1/route");
    let query = |text: &str| {
        Operation::Route(RouteCall {
            text: text.into(),
            context_id: None,
            explain: true,
        })
    };
    answered(&world, route, "", query("nobody does this")).await;
    let decided = answered(&world, route, "", query("helper")).await;
    let draft = Operation::GiveFeedback(FeedbackDraft {
        decision: decided["id"].as_str().unwrap().into(),
        verdict: Verdict::Wrong,
        should_be: Some("other".into()),
        skill: None,
        text: None,
        agent: None,
    });
    let path = "/v1/router/feedback";
    let given = answered(&world, ("post", path), "", draft).await;
    answered(&world, ("get", path), "", Operation::ListFeedback).await;
    let id = given["id"].as_str().unwrap().to_owned();
    let undo = ("delete", "/v1/router/feedback/{id}");
    answered(&world, undo, "", Operation::UndoFeedback { id }).await;
}

#[tokio::test]
async fn pheromones_match_their_schemas() {
    let world = World::new();
    let path = "/v1/pheromones";
    let draft = |payload| {
        Operation::Emit(PheromoneDraft {
            kind: "WARNING".into(),
            intensity: Some(0.5),
            half_life_minutes: None,
            target: None,
            ttl_seconds: None,
            payload,
        })
    };
    for payload in [None, Some(raw(r#"{"about": ["rain", 1.5]}"#))] {
        answered(&world, ("post", path), "", draft(payload)).await;
    }
    let all = Operation::Sense(SenseFilter::default());
    answered(&world, ("get", path), "", all).await;
}

#[tokio::test]
async fn agents_match_their_schemas() {
    let world = World::new();
    let all = "/v1/agents";
    let one = "/v1/agents/{name}";
    let registered = Operation::RegisterAgent(Registration {
        endpoint: None,
        probe: false,
        name: Some("new".into()),
        url: None,
        mcp: None,
        card: Some(card("new").raw().clone()),
    });
    answered(&world, ("post", all), "", registered).await;
    answered(&world, ("get", all), "", Operation::ListAgents).await;
    for agent in ["new", "b-gent"] {
        answered(&world, ("get", one), agent, Operation::DescribeAgent).await;
    }
    answered(&world, ("delete", one), "new", Operation::RemoveAgent).await;
}
