//! Matches and decodes the requests of [`AdminOperation`]'s table.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kgents_types::json::clip;
use kgents_types::validate::{check_id, invalid};
use kgents_types::{AdminCall, AdminOperation, Failure, Operation, Payload};

use crate::head::RequestHead;
use crate::query;

/// Returns the operations that match a path below `/v1/`, each with its `{id}`.
pub(crate) fn at(rest: &str) -> impl Iterator<Item = (AdminOperation, Cow<'_, str>)> {
    AdminOperation::ALL.iter().filter_map(move |operation| {
        let pattern = operation.route().path.strip_prefix("/v1/")?;
        let id = match pattern.split_once("{id}") {
            Some((before, after)) => {
                query::segment(rest.strip_prefix(before)?.strip_suffix(after)?)
                    .filter(|id| !id.contains('/'))?
            }
            None => (pattern == rest).then_some("".into())?,
        };
        Some((*operation, id))
    })
}

pub(crate) fn decode(
    head: &RequestHead<'_>,
    operation: AdminOperation,
    id: &str,
    body: impl FnOnce() -> Result<Payload, Failure>,
) -> Result<Operation, Failure> {
    let route = operation.route();
    if !id.is_empty() {
        check_id("id", id)?;
    }
    let mut parameters = BTreeMap::new();
    for pair in query::pairs(head.query.unwrap_or_default()) {
        let (name, value) =
            pair.ok_or_else(|| invalid("the query contains an invalid percent-escape"))?;
        if !route.query.contains(&name.as_ref()) {
            return Err(invalid(format!("no such parameter: `{}`", clip(&name, 64)))
                .hint(route.query.join(", ")));
        }
        if parameters
            .insert(name.to_string(), value.into_owned())
            .is_some()
        {
            return Err(invalid(format!("`{name}` is given twice")));
        }
    }
    let body = (route.method == "POST").then(body).transpose()?;
    Ok(Operation::Admin(AdminCall {
        operation,
        id: id.to_owned(),
        query: parameters,
        body,
    }))
}
