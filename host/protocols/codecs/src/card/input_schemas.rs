//! The A2A extension with the JSON Schema of each skill's input. A skill has no field for it, and
//! clients drop or refuse unknown fields. Source: our decision; A2A 1.0.1 §4.4.3 allows extensions.

use std::collections::BTreeMap;

use kgents_types::resources::Spec;
use kgents_types::{Failure, Payload, json};
use serde_json::{Map, Value};

use crate::card::EXTENSIONS_MAX;
use crate::card::fields::{Fields, refused};

/// URI of the extension, in `capabilities.extensions`.
const URI: &str = "https://kgents.dev/ext/input-schemas/v1";

/// JSON Schemas, by the skill's id.
pub type InputSchemas = BTreeMap<String, Map<String, Value>>;

/// Finds the schemas among a card's extensions.
pub(crate) fn read(capabilities: &Fields<'_>) -> Result<InputSchemas, Failure> {
    let extensions = capabilities.array("extensions", EXTENSIONS_MAX)?;
    for (index, raw) in extensions.into_iter().enumerate() {
        let at = format!("capabilities.extensions[{index}]");
        let fields = Fields::read(&at, raw.get())?;
        let is_ours = fields.get("uri").and_then(json::string).as_deref() == Some(URI);
        if let Some(params) = fields.get("params").filter(|_| is_ours) {
            return serde_json::from_str(params.get()).map_err(|error| {
                let error = json::clip(&error.to_string(), 200);
                let problem = format!("must map skill ids to JSON Schemas: {error}");
                refused(&format!("`{at}.params`"), &problem)
            });
        }
    }
    Ok(InputSchemas::new())
}

/// Adds the schemas of a resource's capabilities to its card, which has no extensions.
pub(crate) fn add(card: Payload, spec: &Spec) -> Payload {
    let schemas: BTreeMap<_, _> = spec
        .capabilities
        .iter()
        .filter_map(|capability| Some((&capability.name, capability.input_schema.as_ref()?)))
        .collect();
    if schemas.is_empty() {
        return card;
    }
    let extensions = Payload::of(&serde_json::json!([{ "uri": URI, "params": schemas }]));
    let capabilities = card.member("capabilities");
    let capabilities =
        capabilities.map(|object| object.amended(&[("extensions", Some(extensions))]));
    card.amended(&[("capabilities", capabilities)])
}
