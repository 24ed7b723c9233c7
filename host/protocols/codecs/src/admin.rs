//! Decodes the requests of [`AdminOperation`].

use std::collections::BTreeMap;

use kgents_types::json::clip;
use kgents_types::validate::{check_id, invalid};
use kgents_types::{AdminCall, AdminOperation, Failure, Operation, Payload};

use crate::head::RequestHead;
use crate::query;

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
    let known: Vec<&str> = route.query.iter().map(|parameter| parameter.name).collect();
    let mut parameters = BTreeMap::new();
    for pair in query::pairs(head.query.unwrap_or_default()) {
        let (name, value) =
            pair.ok_or_else(|| invalid("the query contains an invalid percent-escape"))?;
        if !known.contains(&name.as_ref()) {
            return Err(
                invalid(format!("no such parameter: `{}`", clip(&name, 64))).hint(known.join(", "))
            );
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
