//! Reads the items and arguments in the parameters of an MCP request. Pure.

use crate::tools::Tool;
use crate::tools::arguments::canonical;
use kgents_mcp::Object;
use kgents_mcp::exchange_adapter::REFUSED_TOOL;
use kgents_ports::Item;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind, McpCall};

/// The length of a name or URI in audit events and errors.
const NAME_CHARS_MAX: usize = 256;

/// The items of a request other than a tool call.
pub(super) fn items(request: &McpCall, params: &Object) -> Vec<Item> {
    let prompt = |of: &Object| Item::Prompt {
        name: of.text("name").unwrap_or_default(),
        arguments: None,
    };
    let resource = |of: &Object| Item::Resource {
        uri: of.text("uri").unwrap_or_default(),
    };
    match request.method.as_str() {
        "prompts/get" => vec![prompt(params)],
        "resources/read" => vec![resource(params)],
        "completion/complete" => {
            let reference = params.object("ref");
            let named = reference.has("name").then(|| prompt(&reference));
            let is_resource = named.is_none() || reference.has("uri");
            named
                .into_iter()
                .chain(is_resource.then(|| resource(&reference)))
                .collect()
        }
        _ if request.listens() => {
            let uris: Vec<serde_json::Value> = params
                .object("notifications")
                .read("resourceSubscriptions")
                .unwrap_or_default();
            let uris = uris
                .iter()
                .map(|uri| uri.as_str().unwrap_or_default().to_owned());
            uris.map(|uri| Item::Resource { uri }).collect()
        }
        _ => vec![Item::Other],
    }
}

pub(super) fn object(arguments: &str) -> Result<String, String> {
    match arguments.starts_with('{') {
        true => canonical(arguments.as_bytes()),
        false => Err("they are not an object".to_owned()),
    }
}

pub(super) fn checked_arguments(tool: &Tool, given: &str) -> Result<String, Failure> {
    let schema = tool.schema().map_err(|why| {
        let message = format!("the input schema of `{}` is invalid: {why}", tool.name);
        Failure::new(FailureKind::InvalidAgentResponse, message)
            .hint("policies read arguments, so they must be checked; correct the server")
    })?;
    let checked = object(given).and_then(|arguments| schema.check(&arguments));
    checked.map_err(|why| invalid_arguments(tool, &why))
}

pub(super) fn invalid_arguments(tool: &Tool, why: &str) -> Failure {
    Failure::new(
        FailureKind::InvalidParams,
        format!("invalid arguments for `{}`: {why}", tool.name),
    )
    .hint("follow the tool's input schema")
    .fact(REFUSED_TOOL, recorded(&tool.name))
}

/// A name from the caller, on one line and of bounded length.
pub(super) fn recorded(name: &str) -> String {
    clip(name, NAME_CHARS_MAX)
}

/// A URI without its credentials, query and fragment.
pub(super) fn without_secrets(uri: &str) -> String {
    let uri = uri.split(['?', '#']).next().unwrap_or_default();
    let Some((scheme, rest)) = uri.split_once("://") else {
        return uri.to_owned();
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    format!(
        "{scheme}://{}{path}",
        authority.rsplit('@').next().unwrap_or_default()
    )
}
