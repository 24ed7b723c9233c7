//! The variables of a rule whose trigger has `calls`.

use crate::arena::Arena;
use crate::call_records::{CallKind, CallOutcome, CallRecord, Part, Role};
use crate::context::Memory;
use crate::detect::{Detector, Range, detects, named_secret};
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
            for (part, _) in call.texts().filter(|(part, _)| part.role == role) {
                text.add(separator)?;
                text.add(call.text_of(part)?)?;
                separator = "\n";
            }
            Ok(text.done())
        };
        let entry = |role: Role| joined(role).map(|text| (role.name(), text));
        let texts = [
            entry(Role::System)?,
            entry(Role::User)?,
            entry(Role::Assistant)?,
            entry(Role::Tool)?,
            entry(Role::Definition)?,
        ];
        let mut context = Self::of(arena, call, memory)?;
        context.request.text_by_role = Map::new(arena, texts)?;
        Ok(context)
    }

    /// `detects(text, name)`. The call's own texts and arguments are searched with the names of their
    /// values, and a computed text is searched alone.
    pub fn detects(&self, text: &str, detector: Detector) -> bool {
        if detects(text, detector) {
            return true;
        }
        let is_text = |other: &str| detector == Detector::Secret && core::ptr::eq(text, other);
        let by_role = self.request.text_by_role.pairs();
        let author = by_role.iter().find(|pair| is_text(pair.value));
        let is_included = |role: Role| match author {
            Some(author) => author.key == role.name(),
            None => role != Role::Definition && is_text(self.request.text),
        };
        let mut texts = self.call.texts().filter(|(part, _)| is_included(part.role));
        let mut arguments = self.request.arguments.pairs().iter();
        texts.any(|(part, names)| self.call.named_secret(part, names).is_some())
            || arguments.any(|it| is_text(it.value) && named_secret(it.key, text).is_some())
    }
}

impl Role {
    /// Returns its key in `request.text_by_role`.
    const fn name(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::User => "user",
            Self::Assistant => "assistant",
            Self::Tool => "tool",
            Self::Definition => "definition",
        }
    }
}

impl<'a> CallRecord<'a> {
    /// Iterates over the texts, each with the parts that name it.
    pub(crate) fn texts(&self) -> impl Iterator<Item = (&'a Part, &'a [Part])> {
        let groups = self.parts.split_inclusive(|part| part.scan_from < part.end);
        groups.filter_map(<[Part]>::split_last)
    }

    /// Returns the range of a part that one of its names marks as secret.
    pub(crate) fn named_secret(&self, part: &Part, names: &[Part]) -> Option<Range> {
        let mut names = names.iter().filter_map(|name| self.text_of(name).ok());
        names.find_map(|name| named_secret(name, self.text_of(part).ok()?))
    }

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
