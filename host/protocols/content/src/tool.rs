//! Reads and sets the arguments of a tool call.

use std::borrow::Cow;

use kgents_types::{Call, Operation, Payload};

use crate::json::{self, Document, Node};
use crate::splice::{self, Splice};
use crate::{Error, request};

const ARGUMENTS: &str = "arguments";

/// A call of a tool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolCall {
    /// The tool.
    pub name: String,
    /// Sorted by name: a string as its text, any other value as JSON.
    pub arguments: Vec<(String, String)>,
}

/// A tool call in a document.
struct Located<'a> {
    name: Cow<'a, str>,
    /// The object with the tool's name.
    holder: Node<'a>,
    /// The `arguments` object, if there is one.
    object: Option<Node<'a>>,
    /// The keys and values of the arguments, in source order.
    members: Vec<(Node<'a>, Node<'a>)>,
    /// Whether the arguments are next to `tool`, as a message may have them.
    is_flat: bool,
}

/// Returns the tool call of an MCP `tools/call`, or of a message whose first data part is
/// `{"tool": NAME, "arguments": {…}}`. Without `arguments`, that part's other members are the
/// arguments.
///
/// # Errors
/// An argument or field is a duplicate, or `arguments` is not an object.
pub fn tool_call(call: &Call) -> Result<Option<ToolCall>, Error> {
    let Some(document) = document(call)? else {
        return Ok(None);
    };
    Ok(locate(call, document.root())?.map(|located| {
        let members = located.members.iter();
        let pairs = members.map(|(key, value)| (key.text().into(), value.text().into()));
        let mut arguments: Vec<_> = pairs.collect();
        arguments.sort();
        let name = located.name.into_owned();
        ToolCall { name, arguments }
    }))
}

/// Sets an argument to the value `json`. A default keeps the caller's value, unless it is `null`.
/// Forcing also removes names that differ only in case, since Go servers ignore case. Returns
/// `None` if the call is unchanged or no tool call.
///
/// # Errors
/// As [`tool_call`], or `json` is not JSON.
pub fn set_argument(
    call: &Call,
    name: &str,
    json: &str,
    is_default: bool,
) -> Result<Option<Call>, Error> {
    let Some(document) = document(call)? else {
        return Ok(None);
    };
    let Some(located) = locate(call, document.root())? else {
        return Ok(None);
    };
    Payload::parse(json.to_owned().into()).map_err(|_| Error::InvalidValue)?;
    // Messages over stdio and Server-Sent Events end at a line break.
    let json = json.trim().replace(['\n', '\r'], " ");
    let members = &located.members;
    let folded = fold(name);
    let own = members.iter().find(|(key, _)| key.text() == name);
    if is_default && own.is_some_and(|(_, value)| !value.is_null()) {
        return Ok(None);
    }
    let is_alias = |key: Node<'_>| !is_default && key.text() != name && fold(&key.text()) == folded;
    let item =
        |(key, value): &(Node<'_>, Node<'_>)| (key.span().start..value.span().end, is_alias(*key));
    let items: Vec<_> = members.iter().map(item).collect();
    let mut splices = splice::removals(&items);
    if splices.is_empty() && own.is_some_and(|(_, value)| value.raw() == json) {
        return Ok(None);
    }
    let member = format!("{}:{json}", json::quote(name));
    match located.object {
        Some(object) if splices.len() < items.len() => {
            splices.extend(splice::set_member(object, name, &json));
        }
        _ if located.is_flat => {
            let kept = members.iter();
            let kept = kept.filter(|(key, _)| key.text() != name && !is_alias(*key));
            let kept = kept.map(|(key, value)| format!("{}:{},", key.raw(), value.raw()));
            let tool = json::quote(&located.name);
            let kept = kept.collect::<String>();
            let data = format!(r#"{{"tool":{tool},"arguments":{{{kept}{member}}}}}"#);
            splices = vec![Splice::new(located.holder.span(), data)];
        }
        _ => splices = splice::set_member(located.holder, ARGUMENTS, &format!("{{{member}}}")),
    }
    request::changed(call, splices).map(Some)
}

fn document(call: &Call) -> Result<Option<Document<'_>>, Error> {
    let params = match &call.operation {
        Operation::Mcp(mcp) if mcp.acts() => &mcp.params,
        Operation::SendMessage(message) | Operation::StreamMessage(message)
            if message.data.is_some() =>
        {
            &message.params
        }
        _ => return Ok(None),
    };
    Document::of(params).map(Some)
}

fn locate<'a>(call: &Call, root: Node<'a>) -> Result<Option<Located<'a>>, Error> {
    let (holder, name_key) = match call.operation {
        Operation::Mcp(_) => (Some(root), "name"),
        _ => (
            request::parts(root).find_map(|part| part.get("data")),
            "tool",
        ),
    };
    let has_name = |holder: &Node<'_>| holder.members().any(|(key, _)| key.text() == name_key);
    let Some(holder) = holder.filter(|holder| name_key == "name" || has_name(holder)) else {
        return Ok(None);
    };
    let Some(name) = only(holder, name_key)?.and_then(Node::string) else {
        return Ok(None);
    };
    let arguments = only(holder, ARGUMENTS)?;
    let is_flat = arguments.is_none() && name_key == "tool";
    let object = arguments.filter(|arguments| !arguments.is_null());
    let members: Vec<_> = match object {
        Some(object) if object.is_object() => object.members().collect(),
        Some(_) => return Err(Error::InvalidArguments),
        None => {
            let others = holder.members().filter(|(key, _)| key.text() != name_key);
            others.filter(|_| is_flat).collect()
        }
    };
    let mut names = std::collections::HashSet::new();
    if !members.iter().all(|(key, _)| names.insert(key.text())) {
        return Err(Error::AmbiguousToolCall);
    }
    Ok(Some(Located {
        name,
        holder,
        object,
        members,
        is_flat,
    }))
}

/// The member `name`, unless a server could take another one for it.
fn only<'a>(object: Node<'a>, name: &str) -> Result<Option<Node<'a>>, Error> {
    let mut found = object
        .members()
        .filter(|(key, _)| fold(&key.text()) == name);
    match (found.next(), found.next()) {
        (None, _) => Ok(None),
        (Some((key, value)), None) if key.text() == name => Ok(Some(value)),
        _ => Err(Error::AmbiguousToolCall),
    }
}

fn fold(name: &str) -> String {
    name.to_uppercase().to_lowercase()
}
