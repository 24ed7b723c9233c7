//! The text of a request, and its redaction.

use kgents_types::{Call, Message, Operation, Payload};

use crate::field::{Fields, Rank};
use crate::json::{Document, Node};
use crate::places::Place;
use crate::run::{Layout, Run};
use crate::splice::{self, Splice};
use crate::{Edits, Error, Redaction, Role, Text};

/// Stands in for a message's only block, since a message must have content.
const EMPTY_BLOCK: &str = r#"{"type":"text","text":"[REDACTED]"}"#;

/// Returns the text of a message, a call about a task, a question to the router, an MCP request or a
/// model call. Other operations have none.
///
/// # Errors
/// The request is not JSON, is nested too deeply, or has too many texts.
pub fn request_text(call: &Call) -> Result<Text, Error> {
    let (_, mut runs) = read(call)?;
    Ok(Layout::of(&mut runs)?.1)
}

/// Like [`request_text`], but of a model call only the user's last message and the tools' results, of
/// those after the model's last message.
///
/// # Errors
/// As [`request_text`].
pub fn newest_turn_text(call: &Call) -> Result<Text, Error> {
    let (_, mut runs) = read(call)?;
    if matches!(call.operation, Operation::Infer(_)) {
        let own = runs.iter().filter(|run| !run.source.is_from_model());
        let newest = own.map(|run| run.source.turn).max().unwrap_or(0).max(1);
        // What follows the caller's newest turn is a prefill, which the caller wrote too.
        runs.retain(|run| run.source.turn >= newest && run.role != Role::System);
        // A denied message gets no answer, and a client keeps it before the user's next one.
        let is_users = |run: &Run| run.role == Role::User && run.rank == Rank::Prose;
        let users = runs.iter().filter(|run| is_users(run));
        let last = users.map(|run| run.source.message).max().unwrap_or(0);
        runs.retain(|run| run.role != Role::User || run.source.message >= last);
    }
    Ok(Layout::of(&mut runs)?.1)
}

/// Applies redactions, whose offsets are in the call's [`request_text`].
///
/// # Errors
/// As [`request_text`], or a redaction is not within one part.
pub fn redact_request(call: &Call, redactions: &[Redaction]) -> Result<Call, Error> {
    edit(call, redactions.to_vec(), false)
}

pub(crate) fn edit(
    call: &Call,
    redactions: Vec<Redaction>,
    is_verbatim: bool,
) -> Result<Call, Error> {
    let (mut fields, mut runs) = read(call)?;
    let edits = Edits {
        redactions,
        holds: Vec::new(),
        is_verbatim,
    };
    Layout::of(&mut runs)?.0.assign(&edits)?;
    let Some((payload, place, _)) = body(call) else {
        let mut call = call.clone();
        if let (Operation::Route(route), Some(run)) = (&mut call.operation, runs.first()) {
            route.text = splice::apply(&run.text, &run.edits);
        }
        return Ok(call);
    };
    for (field, run) in fields.all.iter_mut().zip(runs) {
        field.edits = run.edits;
    }
    let mut splices = fields.splices(crate::json::source(payload)?);
    if place == Place::Model && !splices.is_empty() {
        splices = without_signed_blocks(Document::of(payload)?.root(), splices);
        splices.append(&mut fields.logprobs);
    }
    changed(call, splices)
}

/// The JSON of a call that has text, with its place and default author.
fn body(call: &Call) -> Option<(&Payload, Place, Role)> {
    match &call.operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            Some((&message.params, Place::A2a, Role::User))
        }
        Operation::GetTask(task)
        | Operation::CancelTask(task)
        | Operation::SubscribeToTask(task) => Some((&task.params, Place::A2a, Role::User)),
        Operation::Mcp(mcp) => Some((&mcp.params, Place::McpRequest, Role::Tool)),
        Operation::Infer(infer) if infer.api.method() == "POST" => {
            Some((&infer.body, Place::Model, Role::User))
        }
        _ => None,
    }
}

fn read(call: &Call) -> Result<(Fields, Vec<Run>), Error> {
    if let Operation::Route(route) = &call.operation {
        let run = Run::new(route.text.clone(), Role::User, Rank::Prose, false);
        return Ok((Fields::default(), vec![run]));
    }
    let Some((payload, place, role)) = body(call) else {
        return Ok(Default::default());
    };
    let mut fields = Fields::of(Document::of(payload)?.root(), place, role)?;
    let runs = fields.all.iter_mut().map(Run::take).collect();
    Ok((fields, runs))
}

/// Removes the signed thinking blocks that `splices` would change. Providers refuse a block whose
/// signature does not fit its text.
fn without_signed_blocks(root: Node<'_>, splices: Vec<Splice>) -> Vec<Splice> {
    let mut removals = Vec::new();
    let is_broken = |block: Node<'_>| {
        !block.word("signature").is_empty() && !splice::clipped(&splices, &block.span()).is_empty()
    };
    for message in root.list("messages") {
        for name in ["content", "thinking_blocks", "reasoning_details"] {
            let blocks = message.list(name);
            let blocks: Vec<_> = blocks
                .map(|block| (block.span(), is_broken(block)))
                .collect();
            let mut removed = splice::removals(&blocks);
            let is_emptied = name == "content" && removed.len() == blocks.len();
            if let Some(first) = removed.first_mut().filter(|_| is_emptied) {
                first.text = EMPTY_BLOCK.to_owned();
            }
            removals.extend(removed);
        }
    }
    // A removal starts before the splices inside it, and so absorbs them.
    removals.extend(splices);
    removals
}

/// Splices the call's JSON, and updates what the call repeats of it.
pub(crate) fn changed(call: &Call, splices: Vec<Splice>) -> Result<Call, Error> {
    let mut call = call.clone();
    match &mut call.operation {
        _ if splices.is_empty() => {}
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            message.params = splice::payload(&message.params, splices);
            derive(message)?;
        }
        Operation::GetTask(task)
        | Operation::CancelTask(task)
        | Operation::SubscribeToTask(task) => {
            task.params = splice::payload(&task.params, splices);
        }
        Operation::Mcp(mcp) => {
            mcp.params = splice::payload(&mcp.params, splices);
            mcp.mirrored = Vec::new();
            mcp.is_changed = true;
        }
        Operation::Infer(infer) => infer.body = splice::payload(&infer.body, splices),
        _ => {}
    }
    Ok(call)
}

/// The parts of a `SendMessageRequest`.
pub(crate) fn parts(params: Node<'_>) -> impl Iterator<Item = Node<'_>> {
    let message = params.get("message").into_iter();
    message.flat_map(|message| message.list("parts"))
}

fn derive(message: &mut Message) -> Result<(), Error> {
    let document = Document::of(&message.params)?;
    let root = document.root();
    let texts: Vec<_> = parts(root)
        .filter_map(|part| part.get("text")?.string())
        .collect();
    message.text = texts.join("\n");
    let data = parts(root).find_map(|part| part.get("data"));
    message.data = data.map(|data| Payload::trusted(message.params.as_bytes().slice(data.span())));
    if message.skill.is_some() {
        let skill = root.at(&["message", "metadata", "skillId"]);
        message.skill = skill.and_then(Node::string).map(Into::into);
    }
    Ok(())
}
