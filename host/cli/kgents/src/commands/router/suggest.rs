//! `kgents router suggest`: drafts routing examples with a language model.

use kgents_types::NucleusOperation::ListAgents;
use serde_json::{Value, json};

use super::Context;
use crate::commands::language_model;
use crate::exit::{Exit, Failure};

/// Cards with fewer examples get suggestions.
const EXAMPLES_MIN: usize = 3;
const INSTRUCTIONS: &str = "You are given the description of a software agent. Write five short, varied requests that a user could send to it. Answer in JSON.";

pub async fn run(agent: Option<&str>, model: &str, context: &Context) -> Result<Exit, Failure> {
    let list = |value: &Value, name: &str| {
        value
            .get(name)
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default()
    };
    let names = match agent {
        Some(name) => vec![name.to_owned()],
        None => list(
            &context
                .mesh()?
                .call_route(ListAgents.route(), "", &())
                .await?,
            "agents",
        )
        .iter()
        .filter(|one| one.get("interfaces").is_some_and(|all| all != &json!([])))
        .filter_map(|one| Some(one.get("name")?.as_str()?.to_owned()))
        .collect(),
    };
    let schema = json!({ "type": "object", "required": ["examples"], "additionalProperties": false, "properties": { "examples": { "type": "array", "minItems": 3, "maxItems": 5, "items": { "type": "string", "maxLength": 120 } } } });
    let mut drafts = Vec::new();
    for name in names {
        let mesh = context.mesh()?;
        let card: Value = mesh
            .get(&format!("/agents/{name}/.well-known/agent-card.json"))
            .await?;
        if agent.is_none()
            && list(&card, "skills")
                .iter()
                .map(|skill| list(skill, "examples").len())
                .sum::<usize>()
                >= EXAMPLES_MIN
        {
            continue;
        }
        let about = json!({ "description": card.get("description"), "skills": card.get("skills") });
        let mut examples = list(
            &language_model::json(&mesh, model, INSTRUCTIONS, &about.to_string(), &schema).await?,
            "examples",
        );
        examples.retain(|example| {
            example
                .as_str()
                .is_some_and(|text| text.parse::<crate::config::resources::Example>().is_ok())
        });
        drafts.push(json!({ "apiVersion": "routing.kgents.io/v1", "kind": "RoutingExamples", "metadata": { "name": name }, "spec": { "agent": name, "examples": examples } }));
    }
    context.output.note(if drafts.is_empty() {
        "every card has enough examples"
    } else {
        "drafted by a model; review them before you save them in routing/"
    });
    context.output.show(&drafts, |_| {
        crate::output::safe(
            &drafts
                .iter()
                .map(crate::output::yaml)
                .collect::<Vec<_>>()
                .join("---\n"),
        )
    });
    Ok(Exit::Done)
}
