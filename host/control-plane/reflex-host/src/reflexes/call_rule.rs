//! The host's side of a rule with `calls`: which calls it sees, its input, and its changes to a
//! request.

use super::deployed::{Activation, Now};
use super::history_record::RequestMetadata;
use super::masking::{self, MaskState};
use kgents_content::{self as content, Text};
use kgents_engine::reflexes::call::{self, Change, Kind};
use kgents_engine::reflexes::{CallGroup, CallKind, CallTrigger, Cause, Input, Manifest, Stimulus};
use kgents_ports::lineage::Lineage;
use kgents_ports::{Canary, InterceptedCall};
use kgents_types::{Call, Operation};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Begins the memory key of a caller or target. A pheromone group's key never does.
const GROUP_PREFIX: &str = "call:";

/// A run on more text than this can take a millisecond, and so leaves the async worker first.
const INLINE_BYTES_MAX: usize = 64 * 1024;

/// Whether a request rule can have this memory key.
pub(super) fn is_request_key(group: &str) -> bool {
    group.is_empty() || group.starts_with(GROUP_PREFIX)
}

/// Whether a rule with these `calls`, or with none, sees a call. `is_server` says whether the target
/// is known to be an MCP server.
pub(super) fn sees(calls: Option<&CallTrigger>, call: &Call, is_server: bool) -> bool {
    let Some(calls) = calls else {
        return !matches!(call.operation, Operation::Infer(_));
    };
    let has = |kind| calls.kinds.contains(&kind);
    match &call.operation {
        Operation::Infer(_) => has(CallKind::Models),
        Operation::Mcp(request) => {
            let method = request.name();
            let is_list = method.ends_with("/list") || method == "server/discover";
            has(CallKind::Tools) && !is_list && request.method != "ping"
        }
        Operation::SendMessage(_) | Operation::StreamMessage(_) => {
            has(CallKind::Messages) || (is_server && has(CallKind::Tools))
        }
        _ => has(CallKind::Messages),
    }
}

/// Runs `work` on `bytes` of content, without stalling other requests if it is long.
pub(super) fn sized<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    let flavor = || Handle::try_current().map(|handle| handle.runtime_flavor());
    if bytes > INLINE_BYTES_MAX && matches!(flavor(), Ok(RuntimeFlavor::MultiThread)) {
        return tokio::task::block_in_place(work);
    }
    work()
}

/// The input of a rule, with the records that running it needs.
pub(super) struct CallInput {
    pub call: call::Call,
    stimulus: Stimulus,
    memory_key: String,
    reads_names: bool,
}

impl CallInput {
    /// Builds the input without text. `request` has the facts that every request rule sees.
    pub fn new(
        trigger: &CallTrigger,
        intercepted: &InterceptedCall<'_>,
        request: &RequestMetadata<'_>,
        is_server: bool,
        now: Now,
    ) -> Result<Self, content::Error> {
        let who = intercepted.who;
        let now_ms = now.wall_ms;
        let now = super::moment(now_ms);
        let kind = match intercepted.call.operation {
            Operation::Infer(_) => Kind::Model,
            Operation::Mcp(_) => Kind::Tool,
            Operation::SendMessage(_) | Operation::StreamMessage(_) if is_server => Kind::Tool,
            _ => Kind::Message,
        };
        let mut call = call::Call {
            method: request.method.to_owned(),
            caller: request.caller.to_owned(),
            groups: who.groups().to_vec(),
            origin: who.origin().entity().to_owned(),
            target: request.target.map(str::to_owned),
            skill: request.skill.clone(),
            tool: intercepted.task_tool.unwrap_or_default().to_owned(),
            model: intercepted.model.unwrap_or_default().to_owned(),
            headers: intercepted.call.headers.clone(),
            ..call::Call::empty(kind, now)
        };
        if kind == Kind::Tool
            && trigger.reads(Input::Tool)
            && let Some(tool) = content::tool_call(intercepted.call)?
        {
            call.tool = tool.name;
            call.arguments = tool.arguments;
        }
        if trigger.reads(Input::Budget) {
            call.budget_left = intercepted.budget.share_left(who, now_ms);
        }
        call.group = trigger.group_by.map(|by| match by {
            CallGroup::Caller => call.caller.clone(),
            CallGroup::Target => call.target.clone().unwrap_or_else(|| call.model.clone()),
        });
        let group = call.group.as_ref();
        Ok(Self {
            memory_key: group.map_or_else(String::new, |group| format!("{GROUP_PREFIX}{group}")),
            reads_names: trigger.reads(Input::Names),
            stimulus: Stimulus {
                now,
                group: call.group.clone(),
                cause: Cause::Request(request.to_request()),
            },
            call,
        })
    }

    pub fn set_text(&mut self, text: Text) {
        let part = |part: content::Part| call::Part {
            role: match part.role {
                content::Role::System => call::Role::System,
                content::Role::User => call::Role::User,
                content::Role::Assistant => call::Role::Assistant,
                content::Role::Tool => call::Role::Tool,
                content::Role::Definition => call::Role::Definition,
            },
            start: part.start,
            scan_from: part.scan_from,
            end: part.end,
            is_open: part.is_open,
        };
        self.call.parts = text.parts.into_iter().map(part).collect();
        self.call.text = text.text;
        if self.reads_names {
            let names = |part| {
                text.sources
                    .get(part)
                    .into_iter()
                    .flat_map(|source: &content::Source| &source.names)
            };
            self.call
                .add_names(|part| names(part).flatten().map(|name| &**name));
        }
    }

    pub fn activation<'a>(
        &'a self,
        now: Now,
        subject: Option<&'a str>,
        lineage: &'a dyn Fn(&str) -> Lineage,
    ) -> Activation<'a> {
        Activation {
            stimulus: &self.stimulus,
            call: Some(&self.call),
            memory_key: &self.memory_key,
            now,
            subject,
            seen: 0,
            lineage,
        }
    }
}

/// Takes the redactions and holds out of `changes`.
pub(super) fn take_edits(changes: &mut Vec<Change>) -> content::Edits {
    let mut edits = content::Edits::default();
    for change in std::mem::take(changes) {
        match change {
            Change::Hold(offset) => edits.holds.push(offset),
            Change::Redact(redaction) => edits.redactions.push(content::Redaction {
                start: redaction.start,
                end: redaction.end,
                replacement: redaction.replacement,
            }),
            other => changes.push(other),
        }
    }
    edits
}

/// The result of one rule's changes to a request.
#[derive(Default)]
pub(super) struct Changed {
    /// The request, if it differs.
    pub call: Option<Call>,
    /// The model that the request now names, if the rule chose it.
    pub model: Option<String>,
    pub canary: Option<Canary>,
}

/// Applies one rule's changes to a request.
pub(super) fn apply(
    manifest: &Manifest,
    seen: &InterceptedCall<'_>,
    mut changes: Vec<Change>,
    masks: MaskState<'_>,
) -> Result<Changed, content::Error> {
    let call = seen.call;
    // The offsets are those of the text that the rule saw, so redactions come first.
    let mut changed = Changed {
        call: masking::redact(manifest, seen, &mut changes, masks)?,
        ..Changed::default()
    };
    for change in changes {
        let call = changed.call.as_ref().unwrap_or(call);
        let next = match change {
            Change::SetArgument(argument) => {
                content::set_argument(call, &argument.name, &argument.value, argument.is_default)?
            }
            Change::CapOutput(cap) => content::cap_output(call, cap.tokens, cap.is_default),
            Change::RouteModel(model) => content::set_model(call, changed.model.insert(model)),
            Change::Canary(call::Canary { agent, share }) => {
                changed.canary.get_or_insert(Canary { agent, share });
                None
            }
            Change::Redact(_) | Change::Hold(_) => None,
        };
        changed.call = next.or(changed.call);
    }
    Ok(changed)
}
