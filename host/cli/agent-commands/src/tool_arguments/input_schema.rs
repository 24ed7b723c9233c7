//! Validates typed arguments against a tool's input schema.

use boon::{Compiler, Draft, SchemaIndex, Schemas, SchemeUrlLoader};
use kgents_types::json::clip;
use serde_json::Value;

const LOCATION: &str = "https://kgents.invalid/input";
/// The length of an explanation.
const DETAIL_CHARS_MAX: usize = 400;

/// A tool's input schema.
pub(super) struct InputSchema {
    schemas: Schemas,
    index: SchemaIndex,
}

impl InputSchema {
    /// Compiles a schema. It reads no file or URL.
    pub(super) fn compile(json: &Value) -> Result<Self, String> {
        let compile = |draft| {
            let mut compiler = Compiler::new();
            let mut schemas = Schemas::new();
            compiler.use_loader(Box::new(SchemeUrlLoader::new()));
            compiler.set_default_draft(draft);
            let explain = |error| clip(&format!("{error:#}").replace('\n', " "), DETAIL_CHARS_MAX);
            compiler
                .add_resource(LOCATION, json.clone())
                .map_err(explain)?;
            let index = compiler.compile(LOCATION, &mut schemas).map_err(explain)?;
            Ok::<_, String>((schemas, index))
        };
        // MCP's default is 2020-12, but servers also send earlier drafts without saying so.
        let (schemas, index) = compile(Draft::V2020_12).or_else(|error| {
            compile(Draft::V7)
                .or_else(|_| compile(Draft::V4))
                .map_err(|_| error)
        })?;
        Ok(Self { schemas, index })
    }

    /// Explains why the arguments are invalid.
    pub(super) fn check(&self, arguments: &Value) -> Result<(), String> {
        self.schemas
            .validate(arguments, self.index)
            .map_err(|error| {
                let causes = Vec::from_iter(error.causes.iter().take(3).map(ToString::to_string));
                clip(&causes.join("; ").replace('\n', " "), DETAIL_CHARS_MAX)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_schema_cannot_read_a_file_and_may_be_of_an_earlier_draft() {
        let compiles = |schema: Value| InputSchema::compile(&schema).is_ok();
        assert!(!compiles(
            json!({ "$ref": concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../../../docs/schemas/mesh.json") })
        ));
        assert!(compiles(
            json!({ "properties": { "a": { "minimum": 0, "exclusiveMinimum": true } } })
        ));
    }
}
