//! The variables of a rule whose trigger has `calls`.

use crate::arena::Arena;
use crate::call_records::{CallKind, CallOutcome, CallRecord, Part, Role};
use crate::context::Memory;
use crate::fault::{Fault, Outcome};
use crate::map::Map;
use crate::records::{Entry, Maybe};
use crate::time::{Span, Timestamp};

/// The variables of a rule with `calls`.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "named as in expressions")]
pub struct CallContext<'a> {
    pub arena: &'a Arena,
    pub now: Timestamp,
    /// The caller or target; empty if the rule has no `group_by`.
    pub group: &'a str,
    pub request: CallRequest<'a>,
    /// Without content for a `request` trigger.
    pub response: CallResponse<'a>,
    pub memory: Memory<'a>,
    /// The call as the host gave it.
    pub call: &'a CallRecord<'a>,
}

/// `request`
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(missing_docs, reason = "named as in expressions")]
pub struct CallRequest<'a> {
    pub kind: &'a str,
    pub method: &'a str,
    pub caller: &'a str,
    pub groups: &'a [&'a str],
    pub origin: &'a str,
    pub target: Maybe<&'a str>,
    pub skill: Maybe<&'a str>,
    pub tool: &'a str,
    pub arguments: Map<'a, &'a str, &'a str>,
    pub model: &'a str,
    pub budget_left: f64,
    pub headers: Map<'a, &'a str, &'a str>,
    /// All text except definitions.
    pub text: &'a str,
    /// Empty unless the context comes from [`CallContext::with_text_by_role`].
    pub text_by_role: Map<'a, &'a str, &'a str>,
}

/// `response`
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(missing_docs, reason = "named as in expressions")]
pub struct CallResponse<'a> {
    pub text: &'a str,
    pub outcome: &'a str,
    pub latency: Span,
}

impl<'a> CallContext<'a> {
    /// Builds the context without copying any text. Fails if a part lies outside the text.
    pub fn of(
        arena: &'a Arena,
        call: &'a CallRecord<'a>,
        memory: &'a [Entry<'a>],
    ) -> Outcome<Self> {
        // Definitions come last.
        let mut parts = call.parts.iter();
        let last = parts.rfind(|part| part.role != Role::Definition);
        let text = call.text.get(..last.map_or(0, |part| part.end as usize));
        let text = text.ok_or(Fault::Cause)?;
        let (outcome, latency) = match call.response {
            Maybe::Some(response) => (response.outcome, response.latency),
            Maybe::None => (CallOutcome::Ok, Span(0)),
        };
        let outcome = match outcome {
            CallOutcome::Ok => "ok",
            CallOutcome::Error => "error",
            CallOutcome::Timeout => "timeout",
        };
        let request = CallRequest {
            kind: match call.kind {
                CallKind::Message => "message",
                CallKind::Tool => "tool",
                CallKind::Model => "model",
            },
            method: call.method,
            caller: call.caller,
            groups: call.groups,
            origin: call.origin,
            target: call.target,
            skill: call.skill,
            tool: call.tool,
            arguments: call.arguments,
            model: call.model,
            budget_left: call.budget_left,
            headers: call.headers,
            text,
            text_by_role: Map::of(&[]),
        };
        Ok(Self {
            arena,
            now: call.now,
            group: call.group.get().unwrap_or_default(),
            request,
            response: CallResponse {
                text,
                outcome,
                latency,
            },
            memory: Memory(memory),
            call,
        })
    }

    /// Like [`Self::of`], and copies the text once to fill `request.text_by_role`.
    pub fn with_text_by_role(
        arena: &'a Arena,
        call: &'a CallRecord<'a>,
        memory: &'a [Entry<'a>],
    ) -> Outcome<Self> {
        let joined = |role| {
            let mut text = arena.text();
            let mut separator = "";
            for part in call.parts.iter().filter(|part| part.role == role) {
                text.add(separator)?;
                text.add(call.text_of(part)?)?;
                separator = "\n";
            }
            Ok(text.done())
        };
        let texts = [
            ("system", joined(Role::System)?),
            ("user", joined(Role::User)?),
            ("assistant", joined(Role::Assistant)?),
            ("tool", joined(Role::Tool)?),
            ("definition", joined(Role::Definition)?),
        ];
        let mut context = Self::of(arena, call, memory)?;
        context.request.text_by_role = Map::new(arena, texts)?;
        Ok(context)
    }
}

impl<'a> CallRecord<'a> {
    /// Returns the text of one of its parts.
    pub(crate) fn text_of(&self, part: &Part) -> Outcome<&'a str> {
        let text = self.text.get(part.start as usize..part.end as usize);
        text.ok_or(Fault::Cause)
    }

    /// The size that scales the limits of a run.
    // INVARIANT: at most the engine's `Call::content_bytes`, so that the arena is exhausted first.
    #[cfg(target_family = "wasm")]
    pub(crate) fn content_bytes(&self) -> usize {
        const ITEM_BYTES: usize = 16;
        let arguments = self.arguments.pairs().iter();
        let arguments = arguments.map(|pair| ITEM_BYTES + pair.key.len() + pair.value.len());
        self.text.len() + self.parts.len() * ITEM_BYTES + arguments.sum::<usize>()
    }
}
