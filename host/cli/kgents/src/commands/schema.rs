//! `kgents schema` and `kgents completions`: print JSON Schemas and shell completion scripts.

use super::Context;
use crate::cli::{CompletionsArgs, SchemaArgs, SchemaName};
use crate::config::MeshFile;
use crate::config::candidate::Candidate;
use crate::config::resources::RoutingExamples;
use crate::config::resources::{AgentCard, Budget};
use crate::exit::{Exit, Failure};
use kgents_config_yaml::schema_of;
use kgents_reflex_compiler::spec::Reflex;

/// Prints a schema as JSON, or as YAML with `--output yaml`.
pub fn schema(args: &SchemaArgs, context: &Context) -> Result<Exit, Failure> {
    let schema = published(args.which);
    context.output.show(&schema, |_| {
        serde_json::to_string_pretty(&schema).unwrap_or_default()
    });
    Ok(Exit::Done)
}

/// Prints completions.
pub fn completions(args: &CompletionsArgs, context: &Context) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(
        args.shell,
        &mut crate::command_line(),
        "kgents",
        &mut script,
    );
    context.output.write(&String::from_utf8_lossy(&script));
    Ok(Exit::Done)
}

fn published(which: SchemaName) -> serde_json::Value {
    match which {
        SchemaName::Mesh => mesh(),
        SchemaName::AgentCard => schema_of::<AgentCard>(),
        SchemaName::Budget => schema_of::<Budget>(),
        SchemaName::Policy => schema_of::<crate::config::resources::Policy>(),
        SchemaName::Pheromone => schema_of::<crate::config::resources::Pheromone>(),
        SchemaName::Crds => kgents_controller::crds::list(),
        SchemaName::RoutingExamples => schema_of::<RoutingExamples>(),
        SchemaName::Reflex => schema_of::<Reflex>(),
        SchemaName::Candidate => schema_of::<Candidate>(),
        SchemaName::Openapi => kgents_nucleus::admin::openapi::document(),
    }
}

/// The schema of mesh.yaml. A provider is also under `$defs`, where other schemas can refer to it.
fn mesh() -> serde_json::Value {
    let mut schema = schema_of::<MeshFile>();
    let provider = schema.pointer("/properties/providers/additionalProperties");
    let definitions = serde_json::json!({ "Provider": provider });
    if let Some(fields) = schema.as_object_mut() {
        fields.insert("$defs".to_owned(), definitions);
    }
    schema
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn the_published_schemas_are_those_of_the_types() {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs");
        for (which, file) in [
            (SchemaName::Mesh, "schemas/mesh"),
            (SchemaName::AgentCard, "schemas/agent-card"),
            (SchemaName::Budget, "schemas/budget"),
            (SchemaName::RoutingExamples, "schemas/routing-examples"),
            (SchemaName::Reflex, "schemas/reflex"),
            (SchemaName::Candidate, "schemas/candidate"),
            (SchemaName::Openapi, "openapi"),
        ] {
            // Compare values, because key order depends on the enabled Cargo features.
            let text = std::fs::read_to_string(docs.join(format!("{file}.json")));
            let text = text.unwrap_or_default();
            let written: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
            let name = file.trim_start_matches("schemas/");
            assert!(
                written == published(which),
                "docs/{file}.json is out of date: kgents schema {name} > docs/{file}.json"
            );
        }
    }
}
