//! Parses, validates and deserialises a document in one step.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use crate::node::{Mistake, Node, Value};
use crate::shape::{self, Formats};

/// Returns the JSON Schema of `T`, with all references inlined.
pub fn schema_of<T: JsonSchema>() -> Json {
    let settings = schemars::generate::SchemaSettings::draft2020_12()
        .with(|settings| settings.inline_subschemas = true);
    settings
        .into_generator()
        .into_root_schema_for::<T>()
        .to_value()
}

/// Parses a document as a `T`, or returns all errors in file order. An empty document counts as
/// an empty mapping.
pub fn parse<T>(text: &str, formats: Formats) -> Result<T, Vec<Mistake>>
where
    T: JsonSchema + DeserializeOwned,
{
    parse_node(Node::parse(text).map_err(|mistake| vec![mistake])?, formats)
}

/// Like [`parse`], for a document that is already a tree.
pub fn parse_node<T>(mut node: Node, formats: Formats) -> Result<T, Vec<Mistake>>
where
    T: JsonSchema + DeserializeOwned,
{
    if node.value == Value::Null {
        node.value = Value::Map(Vec::new());
    }
    let mistakes = shape::check(&node, &schema_of::<T>(), formats);
    if !mistakes.is_empty() {
        return Err(mistakes);
    }
    // The schema should catch everything that the type rejects. Anything it misses is still
    // reported, without a position.
    serde_json::from_str(&node.to_json())
        .map_err(|error| vec![Mistake::whole("", error.to_string())])
}
