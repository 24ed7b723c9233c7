//! Builds the part of Cedar's context that describes a call to an MCP server.

use std::collections::HashMap;

use cedar_policy::RestrictedExpression;
use serde_json::{Map, Value as Json};

use crate::condition::Call;
use crate::entity::SchemaMismatch;
use crate::expression::ARGUMENTS;
use crate::query::{Query, Value};
use crate::tool_rule::{Known, RESULTS, ToolRule};

/// The attribute with which a query says what it leaves open.
const UNKNOWN: &str = "unknown";
const ANNOTATIONS: &str = "annotations";
const HINTS: [&str; 4] = [
    "readOnlyHint",
    "destructiveHint",
    "idempotentHint",
    "openWorldHint",
];

type Context = HashMap<String, RestrictedExpression>;

fn value<'a>(query: &'a Query, name: &str) -> Option<&'a Value> {
    let attribute = query
        .context
        .iter()
        .find(|attribute| attribute.name == name)?;
    Some(&attribute.value)
}

fn text<'a>(query: &'a Query, name: &str) -> Option<&'a str> {
    match value(query, name)? {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

/// How much of its call a query describes.
pub(crate) fn known(query: &Query) -> Known {
    match text(query, UNKNOWN) {
        Some("item") => Known::Agent,
        Some("arguments") => Known::Name,
        _ => Known::All,
    }
}

/// The tool or prompt that a query names.
pub(crate) fn call(query: &Query) -> Option<Call<'_>> {
    let tool = text(query, "tool").map(Call::Tool);
    tool.or_else(|| text(query, "prompt").map(Call::Prompt))
}

/// Converts the attributes that WIT cannot express, and leaves out the arguments. The result
/// matches the schema.
pub(crate) fn declare(query: &Query, context: &mut Context) -> Result<(), SchemaMismatch> {
    context.remove(UNKNOWN);
    context.remove(ARGUMENTS);
    if let Some(Value::Texts(set)) = value(query, ANNOTATIONS) {
        let hint = |name: &str| {
            let is_set = set.iter().any(|hint| hint == name);
            (name.to_owned(), RestrictedExpression::new_bool(is_set))
        };
        context.insert(ANNOTATIONS.to_owned(), record(HINTS.map(hint))?);
    }
    Ok(())
}

/// Adds the arguments that these rules read, and the results of their comparisons.
pub(crate) fn add_arguments(
    query: &Query,
    rules: &[&ToolRule],
    context: &mut Context,
) -> Result<(), SchemaMismatch> {
    let mut call = Map::new();
    call.extend(text(query, "uri").map(|uri| ("uri".to_owned(), uri.into())));
    if let Some(arguments) = text(query, ARGUMENTS) {
        let arguments: Map<String, Json> =
            serde_json::from_str(arguments).map_err(|error| SchemaMismatch::cedar(&error))?;
        let is_read = |name: &String| {
            let mut rules = rules.iter();
            rules.any(|rule| rule.reads_all_arguments || rule.summary.arguments.contains(name))
        };
        let read = arguments.iter().filter(|(name, _)| is_read(name));
        context.insert(ARGUMENTS.to_owned(), members(read)?);
        call.insert(ARGUMENTS.to_owned(), arguments.into());
    }
    let call = Json::Object(call);
    let comparisons = rules.iter().flat_map(|rule| &rule.comparisons);
    let results = comparisons.filter_map(|(name, comparison)| {
        let result = comparison.evaluate(&call)?;
        Some((name.clone(), RestrictedExpression::new_bool(result)))
    });
    context.insert(RESULTS.to_owned(), record(results)?);
    Ok(())
}

fn record(
    fields: impl IntoIterator<Item = (String, RestrictedExpression)>,
) -> Result<RestrictedExpression, SchemaMismatch> {
    RestrictedExpression::new_record(fields).map_err(|error| SchemaMismatch::cedar(&error))
}

/// A member that is `null` is absent.
fn members<'a>(
    members: impl Iterator<Item = (&'a String, &'a Json)>,
) -> Result<RestrictedExpression, SchemaMismatch> {
    let present = members.filter(|(_, value)| !value.is_null());
    let fields = present.map(|(name, value)| Ok((name.clone(), expression(value)?)));
    record(fields.collect::<Result<Vec<_>, SchemaMismatch>>()?)
}

/// Cedar has no fractions and no `null`, so they become strings, which equal no number.
fn expression(value: &Json) -> Result<RestrictedExpression, SchemaMismatch> {
    Ok(match value {
        Json::Object(object) => members(object.iter())?,
        Json::Array(elements) => {
            let elements: Result<Vec<_>, _> = elements.iter().map(expression).collect();
            RestrictedExpression::new_set(elements?)
        }
        Json::Bool(truth) => RestrictedExpression::new_bool(*truth),
        Json::String(text) => RestrictedExpression::new_string(text.clone()),
        // `100.0` and `1e2` are the integer 100.
        _ => match value
            .as_i64()
            .or_else(|| value.as_f64()?.to_string().parse().ok())
        {
            Some(integer) => RestrictedExpression::new_long(integer),
            None => RestrictedExpression::new_string(value.to_string()),
        },
    })
}
