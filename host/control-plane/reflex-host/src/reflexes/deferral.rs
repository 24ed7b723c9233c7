//! Decides which request reflexes wait until a call has been routed, and which need not run.

use super::deployed::Deployed;
use kgents_engine::reflexes::{CallGroup, CallKind, CallTrigger, Input, Manifest, ReflexAction};
use kgents_mcp::Object;
use kgents_types::{Call, Operation, Payload, Target};

/// Whether a call carries a message, and so is intercepted both before and after routing.
const fn is_routed(call: &Call) -> bool {
    matches!(
        call.operation,
        Operation::SendMessage(_) | Operation::StreamMessage(_) | Operation::Route(_)
    )
}

/// Whether a reflex runs after routing for this call, even if the caller names the agent.
pub(super) fn is_deferred(reflex: &Deployed, call: &Call) -> bool {
    (reflex.tenant().is_some() && is_routed(call) && !chooses_canary(reflex, call))
        || awaits_skill(reflex, call)
        || awaits_tool(reflex, call)
        || awaits_target(reflex, call)
}

/// Whether a reflex only chooses a canary for the named agent, without text or memory. A tenant's
/// reflex may then run before routing, because it can keep nothing of a call that policies will deny.
fn chooses_canary(reflex: &Deployed, call: &Call) -> bool {
    let version = reflex.current();
    let manifest = version.manifest();
    call.target != Target::Mesh
        && manifest.may == [ReflexAction::Route]
        && manifest.memory.is_empty()
        && manifest
            .calls
            .as_ref()
            .is_some_and(|calls| !calls.reads(Input::Text))
}

/// Whether a reflex can do nothing but choose an agent. It does not run for a call that names one.
pub fn only_routes(manifest: &Manifest) -> bool {
    manifest.may == [ReflexAction::Route]
        && manifest.memory.is_empty()
        && manifest.calls.is_none()
        && manifest.mode.is_enforce()
}

/// Whether a reflex must wait to see if a message goes to an MCP server, and which tool it selects.
/// One that only routes cannot wait.
fn awaits_tool(reflex: &Deployed, call: &Call) -> bool {
    let version = reflex.current();
    let manifest = version.manifest();
    let Some(calls) = &manifest.calls else {
        return false;
    };
    let can_wait = manifest.is_guard() || !manifest.may.contains(&ReflexAction::Route);
    matches!(
        call.operation,
        Operation::SendMessage(_) | Operation::StreamMessage(_)
    ) && calls.kinds.contains(&CallKind::Tools)
        && (!calls.kinds.contains(&CallKind::Messages) || (calls.reads(Input::Tool) && can_wait))
}

/// Whether a reflex keeps its memory by target, and the call's agent is not known yet.
fn awaits_target(reflex: &Deployed, call: &Call) -> bool {
    let is_by_target = |calls: &CallTrigger| calls.group_by == Some(CallGroup::Target);
    call.target == Target::Mesh
        && !matches!(call.operation, Operation::Infer(_))
        && reflex
            .current()
            .manifest()
            .calls
            .as_ref()
            .is_some_and(is_by_target)
}

/// Whether a reflex must wait for routing to choose the skill. A reflex that may route cannot wait.
pub(super) fn awaits_skill(reflex: &Deployed, call: &Call) -> bool {
    is_routed(call) && can_await_skill(reflex) && named_skill(call).is_none()
}

/// Whether a reflex waits for the skill of a message that names none.
pub(super) fn can_await_skill(reflex: &Deployed) -> bool {
    let version = reflex.current();
    let manifest = version.manifest();
    manifest.reads_skill && !manifest.may.contains(&ReflexAction::Route)
}

/// Returns the skill that the caller names, found the same way as when an MCP tool is selected.
pub(super) fn named_skill(call: &Call) -> Option<String> {
    let text = |json: &Payload, name| {
        serde_json::from_slice::<Object>(json.as_bytes())
            .ok()?
            .text(name)
    };
    match &call.operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            let tool = message.data.as_ref().and_then(|data| text(data, "tool"));
            tool.or_else(|| message.skill.clone())
        }
        Operation::Mcp(mcp) if mcp.method == "tools/call" => text(&mcp.params, "name"),
        _ => None,
    }
}
