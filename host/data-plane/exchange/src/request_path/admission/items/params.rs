//! Reads the items and arguments in the parameters of an MCP request. Pure.

use crate::tools::Tool;
use crate::tools::arguments::canonical;
use crate::tools::error::InvalidArguments;
use crate::tools::input_schema::prepare;
use kgents_mcp::Object;
use kgents_mcp::exchange_adapter::REFUSED_TOOL;
use kgents_ports::{Item, PolicyDecision};
use kgents_types::json::clip;
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind, McpCall};
use serde_json::Value;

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
        _ if request.reads_uri() => vec![resource(params)],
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
            let uris: Vec<Value> = params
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

/// The arguments as policies must see them, given the decision about the item's name.
fn checked(
    schema: &Value,
    given: &str,
    on_name: Option<&PolicyDecision>,
) -> Result<String, InvalidArguments> {
    if !given.starts_with('{') {
        return Err(InvalidArguments::NotObject);
    }
    let paths = on_name.and_then(|decision| decision.arguments_read.as_deref());
    prepare(
        schema,
        &canonical(given.as_bytes())?,
        paths.unwrap_or_default(),
    )
}

pub(super) fn checked_arguments(
    tool: &Tool,
    given: &str,
    on_name: Option<&PolicyDecision>,
) -> Result<String, Failure> {
    checked(tool.schema(), given, on_name).map_err(|why| invalid_arguments(tool, &why))
}

pub(super) fn checked_prompt_arguments(
    given: &str,
    on_name: Option<&PolicyDecision>,
) -> Result<String, Failure> {
    checked(&Value::Null, given, on_name)
        .map_err(|why| invalid(format!("invalid arguments: {why}")))
}

pub(super) fn invalid_arguments(tool: &Tool, why: &InvalidArguments) -> Failure {
    Failure::new(
        FailureKind::InvalidParams,
        format!("invalid arguments for `{}`: {why}", tool.name),
    )
    .hint("follow the tool's input schema")
    .fact(REFUSED_TOOL, recorded(&tool.name))
}

/// Whether a tool call seems to have a relative path, which its model could correct.
pub(super) fn has_relative_path(item: &Item) -> bool {
    let Item::Tool {
        arguments: Some(arguments),
        ..
    } = item
    else {
        return false;
    };
    let arguments: Object = serde_json::from_str(arguments).unwrap_or_default();
    arguments
        .text("path")
        .is_some_and(|path| !path.starts_with('/') && !path.contains(':'))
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
