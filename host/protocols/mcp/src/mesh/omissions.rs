//! Names what a server or a skill offers and the mesh cannot pass on, for `kgents check`.

use kgents_types::{Payload, error_chain};
use serde_json::json;
use serde_json::value::RawValue;

use super::instructions::SERVER_BYTES_MAX;
use super::skill_schema;
use super::skills::SkillArguments;
use crate::object::Object;

/// What is left out of a server's [`crate::catalog::Offer`] at `/mcp`, one line each.
#[must_use]
pub fn of_offer(offer: &Payload) -> Vec<String> {
    let offer: Object = serde_json::from_slice(offer.as_bytes()).unwrap_or_default();
    let mut lines: Vec<String> = offer.read("leftOut").unwrap_or_default();
    let instructions = offer.object("about").text("instructions");
    if instructions.is_some_and(|text| text.trim().len() > SERVER_BYTES_MAX) {
        lines.push(format!(
            "instructions: `/mcp` has only their first {SERVER_BYTES_MAX} bytes"
        ));
    }
    lines
}

/// Why the tool of an A2A agent's skill is listed without this input schema, if it is.
#[must_use]
pub fn of_skill_schema(skill: &str, schema: &Payload) -> Option<String> {
    let schema: &RawValue = serde_json::from_slice(schema.as_bytes()).ok()?;
    let arguments = super::input_schema::schema::<SkillArguments>();
    let tool = json!({ "name": skill, "inputSchema": arguments });
    let error = skill_schema::with_data_schema(tool, schema).err()?;
    Some(format!(
        "the input schema of the skill `{skill}`: {}",
        error_chain(&error)
    ))
}
