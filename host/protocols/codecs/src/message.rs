//! Validates a message to an agent and extracts the fields that the mesh needs. The rest is
//! forwarded unchanged. Source: A2A 1.0.1, SendMessageRequest.

use std::borrow::Cow;

use bytes::Bytes;
use kgents_types::json::members::Fault;
use kgents_types::json::{self, ReadError};
use kgents_types::validate::{check_id, invalid, missing};
use kgents_types::{Failure, FailureKind, Message, Payload};
use serde_json::value::RawValue;

use crate::params::SendParams;

/// The metadata key with which a caller requests a skill. A kgents convention: A2A 1.0 has no field
/// for it.
const SKILL: &str = "skillId";

/// Decodes a `SendMessageRequest`. `text` must borrow from `body`.
pub(crate) fn message(body: &Bytes, text: &str) -> Result<Message, Failure> {
    let mut params = SendParams::default();
    json::read(text, &mut params).map_err(failure)?;
    refuse_tenant(params.tenant)?;
    let message = params.message;
    if !params.has_message {
        return Err(missing("message"));
    }
    let message_id = required_id("message.messageId", message.message_id)?;
    role(message.role)?;
    if message.parts.count == 0 {
        return Err(missing("message.parts").hint("include at least one part"));
    }
    if let Some(at) = message.parts.first_ambiguous {
        return Err(invalid(format!(
            "`message.parts[{at}]` has more than one of `text`, `raw`, `url` and `data`"
        )));
    }
    let raw_payload = |raw: &RawValue| Payload::trusted(body.slice_ref(raw.get().as_bytes()));
    Ok(Message {
        params: Payload::trusted(body.slice_ref(text.as_bytes())),
        text: message.parts.text,
        data: message.parts.data.map(raw_payload),
        task_id: optional_id("message.taskId", message.task_id)?,
        context_id: optional_id("message.contextId", message.context_id)?,
        skill: skill(message.metadata)?,
        message_id,
        reference_task_ids: reference_ids(message.references)?,
        push: params.configuration.push.map(raw_payload),
    })
}

/// Converts a JSON read error to a request failure.
pub(crate) fn failure(error: ReadError) -> Failure {
    match error {
        ReadError::Syntax(detail) => malformed(&detail),
        ReadError::Fault(fault) => {
            let failure = Failure::new(FailureKind::InvalidParams, fault.sentence());
            match fault {
                Fault::Kind {
                    at: "", name: "", ..
                } => failure.hint("send one JSON object"),
                Fault::Kind { .. } => failure,
                Fault::Duplicate { .. } | Fault::Lookalike { .. } => {
                    failure.hint("specify each field once, with its exact name")
                }
            }
        }
    }
}

/// Returns the failure for a body that is not JSON.
pub(crate) fn malformed(detail: &str) -> Failure {
    Failure::new(
        FailureKind::Malformed,
        format!("the body is not JSON: {detail}"),
    )
    .hint("send one UTF-8 JSON value")
}

fn role(raw: Option<&RawValue>) -> Result<(), Failure> {
    let Some(raw) = raw.filter(|raw| !json::is_null(raw)) else {
        return Err(missing("message.role").hint("a caller's role is `ROLE_USER`"));
    };
    match json::string(raw).as_deref() {
        Some("") => Err(missing("message.role").hint("a caller's role is `ROLE_USER`")),
        Some(_) => Ok(()),
        None => Err(invalid("`message.role` must be a string")),
    }
}

fn required_id(field: &'static str, raw: Option<&RawValue>) -> Result<String, Failure> {
    optional_id(field, raw)?.ok_or_else(|| missing(field))
}

/// Reads an optional id. As in ProtoJSON, an empty string counts as absent.
pub(crate) fn optional_id(
    field: &'static str,
    raw: Option<&RawValue>,
) -> Result<Option<String>, Failure> {
    let Some(raw) = raw.filter(|raw| !json::is_null(raw)) else {
        return Ok(None);
    };
    let id = json::string(raw)
        .ok_or_else(|| invalid(format!("`{field}` must be a string")).fact("field", field))?;
    check_id(field, &id)?;
    Ok((!id.is_empty()).then(|| id.into_owned()))
}

/// Reads `skillId` from a message's metadata. A value that is not a valid id is ignored, and other
/// keys are left to the agent.
fn skill(metadata: Option<&RawValue>) -> Result<Option<String>, Failure> {
    let Some(raw) = metadata.filter(|raw| !json::is_null(raw)) else {
        return Ok(None);
    };
    let Ok(entries) = serde_json::from_str::<json::Entries<'_>>(raw.get()) else {
        return Err(invalid("`message.metadata` must be an object"));
    };
    let mut entries_found = entries.0.iter().filter(|(name, _)| name == SKILL);
    let found = entries_found
        .next()
        .and_then(|(_, value)| json::string(value));
    if entries_found.next().is_some() {
        let message = format!("`message.metadata.{SKILL}` is given twice");
        return Err(invalid(message).hint("specify each field once, with its exact name"));
    }
    let is_valid = |skill: &str| !skill.is_empty() && check_id(SKILL, skill).is_ok();
    Ok(found.filter(|skill| is_valid(skill)).map(Cow::into_owned))
}

fn reference_ids(raw: Option<&RawValue>) -> Result<Vec<String>, Failure> {
    const FIELD: &str = "message.referenceTaskIds";
    let Some(raw) = raw.filter(|raw| !json::is_null(raw)) else {
        return Ok(Vec::new());
    };
    let ids: Vec<String> = serde_json::from_str(raw.get())
        .map_err(|_| invalid(format!("`{FIELD}` must be an array of strings")))?;
    for id in &ids {
        check_id(FIELD, id)?;
    }
    Ok(ids)
}

/// Rejects a caller-supplied tenant. An agent may isolate tenants by this field and trusts the mesh
/// with it, so only the mesh may set it.
pub(crate) fn refuse_tenant(tenant: Option<&RawValue>) -> Result<(), Failure> {
    match tenant {
        Some(raw) if !json::is_null(raw) && raw.get() != "\"\"" => Err(invalid(
            "`tenant` is not supported by this mesh",
        )
        .hint("remove `tenant`: each tenant of an agent has its own agent name in this mesh")),
        _ => Ok(()),
    }
}
