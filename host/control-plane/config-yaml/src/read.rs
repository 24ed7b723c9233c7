//! Parses, validates and deserialises a document in one step.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use crate::node::{Mistake, Node, Value};
use crate::shape::{self, Formats};

/// The JSON Schema that `T` publishes, without references, so that it can be
/// read from the top.
pub fn schema_of<T: JsonSchema>() -> Json {
    let settings = schemars::generate::SchemaSettings::draft2020_12()
        .with(|settings| settings.inline_subschemas = true);
    settings
        .into_generator()
        .into_root_schema_for::<T>()
        .to_value()
}

/// Reads a document as a `T`. An empty document is an empty mapping.
///
/// # Errors
/// Every mistake, in the order of the file.
pub fn parse<T>(text: &str, formats: Formats) -> Result<T, Vec<Mistake>>
where
    T: JsonSchema + DeserializeOwned,
{
    parse_node(Node::parse(text).map_err(|mistake| vec![mistake])?, formats)
}

/// As [`parse`], from a document already read.
///
/// # Errors
/// Every mistake, in the order of the file.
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
    // The check covers all that the type refuses; what it might miss still
    // ends as a mistake rather than as a wrong value.
    serde_json::from_str(&node.to_json())
        .map_err(|error| vec![Mistake::whole("", error.to_string())])
}
