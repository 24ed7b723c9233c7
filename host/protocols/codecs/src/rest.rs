//! Decodes requests to the mesh's REST API, `/v1/*`. Unknown fields and parameters are
//! rejected.

use bytes::Bytes;
use kgents_types::json::{self, clip};
use kgents_types::validate::invalid;
use kgents_types::{
    Failure, FailureKind, FeedbackDraft, NucleusOperation, Operation, Payload, PheromoneDraft,
    Registration, RouteCall, SenseFilter, is_label,
};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::head::RequestHead;
use crate::path::{Endpoint, Route};
use crate::{message, query};

/// The size limit of a pheromone's payload.
pub const PHEROMONE_PAYLOAD_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of pheromones in one response.
pub const SENSE_LIMIT_MAX: u32 = 1000;

pub(crate) fn operation(
    head: &RequestHead<'_>,
    route: &Route<'_>,
    body: &Bytes,
) -> Result<Operation, Failure> {
    match &route.endpoint {
        Endpoint::Nucleus(operation, name) => variant(head, *operation, name, body),
        Endpoint::Admin(operation, id) => {
            crate::admin::decode(head, *operation, id, || parse(head, body))
        }
        Endpoint::Infer(api, name) => {
            crate::openai::decode(head, *api, name.as_deref(), || model_body(head, body))
        }
        _ => Err(Failure::new(
            FailureKind::Internal,
            "an A2A request reached the REST codec",
        )),
    }
}

/// Decodes an operation that is a variant of `Operation`. `name` is its path's parameter.
fn variant(
    head: &RequestHead<'_>,
    operation: NucleusOperation,
    name: &str,
    body: &Bytes,
) -> Result<Operation, Failure> {
    use NucleusOperation as N;
    match operation {
        N::Route => {
            let question: Question = parse(head, body)?;
            if question.text.trim().is_empty() {
                return Err(invalid("`text` is empty").hint("provide a question"));
            }
            let context_id = question.context_id.filter(|id| !id.is_empty());
            if let Some(id) = &context_id {
                kgents_types::validate::check_id("contextId", id)?;
            }
            Ok(Operation::Route(RouteCall {
                text: question.text,
                context_id,
                explain: question.explain,
            }))
        }
        N::ListAgents => Ok(Operation::ListAgents),
        N::DescribeAgent => Ok(Operation::DescribeAgent),
        N::GetOriginalCard => Ok(Operation::OriginalCard),
        N::RemoveAgent => Ok(Operation::RemoveAgent),
        N::RegisterAgent => registration(parse(head, body)?).map(Operation::RegisterAgent),
        N::SensePheromones => sense(head.query.unwrap_or_default()).map(Operation::Sense),
        N::EmitPheromone => draft(parse(head, body)?).map(Operation::Emit),
        N::ListFeedback => Ok(Operation::ListFeedback),
        N::GiveFeedback => feedback(parse(head, body)?).map(Operation::GiveFeedback),
        N::UndoFeedback => {
            kgents_types::validate::check_id("id", name)?;
            Ok(Operation::UndoFeedback { id: name.into() })
        }
        N::ListReflexes => Ok(Operation::ListReflexes),
        N::DescribeReflex => Ok(Operation::DescribeReflex { name: name.into() }),
        N::ForgetReflex => Ok(Operation::ForgetReflex { name: name.into() }),
    }
}

/// A question to route, without calling the chosen agent.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Question {
    /// The question, in plain words.
    text: String,
    /// The A2A context id. The question is routed like a message in that conversation, but is
    /// not added to it.
    context_id: Option<String>,
    /// Whether the response includes an `explanation`.
    #[serde(default)]
    explain: bool,
}

/// Like [`parse`], without copying the body, which may be large.
fn model_body(head: &RequestHead<'_>, body: &Bytes) -> Result<Payload, Failure> {
    let raw: &RawValue = parse(head, body)?;
    Ok(Payload::trusted(body.slice_ref(raw.get().as_bytes())))
}

/// Parses a request body, which must be a JSON object.
pub(crate) fn parse<'a, T: Deserialize<'a>>(
    head: &RequestHead<'_>,
    body: &'a Bytes,
) -> Result<T, Failure> {
    head.check_content_type()?;
    let text = json::text(body).map_err(message::failure)?;
    // serde would accept an array of the field values.
    if text.trim_start().starts_with('[') {
        return Err(invalid("invalid body: expected an object, found an array"));
    }
    let mut source = serde_json::Deserializer::from_str(text);
    let read = serde_path_to_error::deserialize(&mut source);
    let parsed = read.map_err(|error| {
        let detail = clip(&error.inner().to_string(), 200);
        match error.path().to_string().as_str() {
            _ if !error.inner().is_data() => message::malformed(&detail),
            "." => invalid(format!("invalid body: {detail}")),
            path => invalid(format!("invalid `{}`: {detail}", clip(path, 128))),
        }
    })?;
    source
        .end()
        .map_err(|error| message::malformed(&clip(&error.to_string(), 200)))?;
    Ok(parsed)
}

fn registration(registration: Registration) -> Result<Registration, Failure> {
    let Registration { url, card, mcp, .. } = &registration;
    let given = [url.is_some(), card.is_some(), mcp.is_some()];
    if given.into_iter().filter(|is_given| *is_given).count() != 1 {
        return Err(invalid("specify exactly one of `url`, `card` and `mcp`"));
    }
    if registration.endpoint.is_some() && url.is_none() {
        return Err(invalid("`endpoint` needs `url`"));
    }
    match &registration.name {
        Some(name) if !is_label(name) => Err(invalid(format!(
            "`name` is not an RFC 1123 label: `{}`",
            clip(name, 64)
        ))
        .hint("1 to 63 lower-case letters, digits and `-`")),
        _ => Ok(registration),
    }
}

fn draft(draft: PheromoneDraft) -> Result<PheromoneDraft, Failure> {
    let bytes = draft
        .payload
        .as_ref()
        .map_or(0, |payload| payload.as_bytes().len());
    if bytes > PHEROMONE_PAYLOAD_BYTES_MAX {
        return Err(invalid(format!(
            "`payload` is too large ({bytes} bytes, limit {PHEROMONE_PAYLOAD_BYTES_MAX})"
        )));
    }
    Ok(draft)
}

fn feedback(draft: FeedbackDraft) -> Result<FeedbackDraft, Failure> {
    if draft.decision.is_empty() {
        return Err(invalid("`decision` is empty")
            .hint("use the `id` from the /v1/route response, or its kgents-event header"));
    }
    kgents_types::validate::check_id("decision", &draft.decision)?;
    for (field, name) in [("agent", &draft.agent), ("shouldBe", &draft.should_be)] {
        if let Some(name) = name.as_deref().filter(|name| !is_label(name)) {
            let message = format!("`{field}` is not a valid agent name: `{}`", clip(name, 64));
            return Err(invalid(message).hint("1 to 63 lower-case letters, digits and `-`"));
        }
    }
    if let Some(skill) = &draft.skill {
        kgents_types::validate::check_id("skill", skill)?;
    }
    Ok(draft)
}

fn sense(query: &str) -> Result<SenseFilter, Failure> {
    let mut filter = SenseFilter::default();
    let mut seen = [false; 4];
    for pair in query::pairs(query) {
        let (name, value) =
            pair.ok_or_else(|| invalid("the query contains an invalid percent-escape"))?;
        let index = match name.as_ref() {
            "type" => {
                filter.kind = Some(value.into_owned());
                0
            }
            "target" => {
                filter.target = Some(value.into_owned());
                1
            }
            "min_intensity" => {
                filter.min_intensity = value
                    .parse()
                    .ok()
                    .filter(|intensity| (0.0..=1.0).contains(intensity))
                    .ok_or_else(|| invalid("`min_intensity` must be from 0 to 1"))?;
                2
            }
            "limit" => {
                let limit = value
                    .parse()
                    .ok()
                    .filter(|limit| (1..=SENSE_LIMIT_MAX).contains(limit));
                filter.limit = Some(limit.ok_or_else(|| {
                    invalid(format!("`limit` must be from 1 to {SENSE_LIMIT_MAX}"))
                })?);
                3
            }
            other => {
                return Err(invalid(format!("no such parameter: `{}`", clip(other, 64)))
                    .hint("type, target, min_intensity, limit"));
            }
        };
        if seen
            .get_mut(index)
            .is_some_and(|seen| std::mem::replace(seen, true))
        {
            return Err(invalid(format!("`{name}` is given twice")));
        }
    }
    Ok(filter)
}
