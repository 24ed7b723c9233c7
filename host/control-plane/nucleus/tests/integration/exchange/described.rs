//! What the mesh answers is what its description says of it.

use super::world::*;
use kgents_config_yaml::{Node, shape};
use kgents_types::{
    FeedbackDraft, Operation, PheromoneDraft, Registration, RouteCall, SenseFilter, Verdict,
};
use serde_json::{Value, json};

/// What `ada` is answered, which has to fit what the operation of this method and path is
/// said to answer.
pub async fn answered(
    world: &World,
    (method, path): (&str, &str),
    target: &str,
    operation: Operation,
) -> Value {
    let document = kgents_nucleus::admin::openapi::document();
    let content = &document["paths"][path][method]["responses"]["200"]["content"];
    let schema = whole(&document, &content["application/json"]["schema"]);
    assert!(schema.is_object(), "{method} {path} is not described");
    let answer = once(world.ask(target, operation).await).unwrap();
    let text = std::str::from_utf8(answer.as_bytes()).unwrap();
    let mistakes = shape::check(&Node::parse(text).unwrap(), &schema, |_, _| Ok(()));
    assert!(mistakes.is_empty(), "{method} {path}: {mistakes:?}\n{text}");
    value(&answer)
}

/// A schema with what it refers to in it, and without room for members that it does not
/// name.
fn whole(document: &Value, schema: &Value) -> Value {
    match schema {
        Value::Object(members) => {
            if let Some(reference) = members.get("$ref").and_then(Value::as_str) {
                let referred = document.pointer(reference.trim_start_matches('#'));
                return whole(document, referred.unwrap());
            }
            let members = members.iter();
            let members = members.map(|(name, value)| (name.clone(), whole(document, value)));
            let mut schema = Value::Object(members.collect());
            if schema["properties"].is_object() && schema["additionalProperties"].is_null() {
                schema["additionalProperties"] = json!(false);
            }
            schema
        }
        Value::Array(elements) => elements.iter().map(|one| whole(document, one)).collect(),
        other => other.clone(),
    }
}

#[tokio::test]
async fn the_description_is_public() {
    let served = World::new().ask_as("", "", Operation::OpenApi).await;
    let document = value(&once(served).unwrap());
    assert_eq!(document, kgents_nucleus::admin::openapi::document());
}

#[tokio::test]
async fn decisions_and_what_is_said_of_them_are_as_described() {
    let world = World::new();
    let route = ("post", "/v1/route");
    let asked = |text: &str| {
        Operation::Route(RouteCall {
            text: text.into(),
            context_id: None,
            explain: true,
        })
    };
    answered(&world, route, "", asked("nobody does this")).await;
    let decided = answered(&world, route, "", asked("helper")).await;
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
async fn pheromones_are_as_described() {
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
async fn agents_are_as_described() {
    let world = World::new();
    let (all, one) = ("/v1/agents", "/v1/agents/{name}");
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
