//! Restores masked values in a model's answer, and refuses the answer if one of its tool calls still
//! carries a placeholder.

use super::{Guarded, check, first_rule, is_allowed};
use kgents_content::{
    Delivery, Edits, Masks, Obstacle, Protocol, ResponseFilter, Restorer, Scan, Section, Text,
    Unrestored, placeholder,
};
use kgents_ports::RuleDenial;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind, InferenceApi, InferenceCall, Payload};
use std::sync::Arc;

/// A host's name has at most this length. The model can write anything in its place.
const HOST_CHARS_MAX: usize = 253;

/// A pass over a model's answer.
pub(in crate::reflexes) struct AnswerStage {
    filter: ResponseFilter,
    guarded: Vec<Guarded>,
    /// `None` for the pass that looks for one-way placeholders.
    restorer: Option<Restorer>,
}

impl AnswerStage {
    /// Returns the pass before the response rules, which may add one-way placeholders of their own, and
    /// the pass after them, so that they do not redact the caller's own values.
    pub fn pair(
        guarded: Vec<Guarded>,
        request: &InferenceCall,
        masks: Option<&Arc<Masks>>,
    ) -> [Option<Self>; 2] {
        if matches!(
            request.api,
            InferenceApi::Embeddings | InferenceApi::CountTokens
        ) {
            return [None, None];
        }
        let (one_way, masked): (Vec<_>, Vec<_>) = guarded
            .into_iter()
            .partition(|it| it.placeholder.text.is_some());
        let masks = masks.cloned().unwrap_or_default();
        let restores = !masks.is_empty() || !masked.is_empty();
        let stage = |guarded, restorer| Self {
            filter: ResponseFilter::new(Protocol::Model(request.api), Delivery::Incremental),
            guarded,
            restorer,
        };
        [
            (!one_way.is_empty()).then(|| stage(one_way, None)),
            restores.then(|| stage(masked, Some(Restorer::new(masks)))),
        ]
    }

    /// Passes events through. With `has_last`, the last of them ends the answer.
    pub fn push(
        &mut self,
        events: Vec<Payload>,
        has_last: bool,
    ) -> Result<Vec<Payload>, RuleDenial> {
        let mut passed = Vec::with_capacity(events.len());
        let count = events.len();
        for (index, event) in (1..).zip(events) {
            let is_last = has_last && index == count;
            let unchanged = self.only_checks().then(|| vec![event.clone()]);
            let filtered = self.pass(|filter, scan| filter.push(event, is_last, scan))?;
            passed.extend(unchanged.unwrap_or(filtered));
        }
        Ok(passed)
    }

    /// Passes the events at the end of the answer through, and adds what was held back.
    pub fn end(
        &mut self,
        events: Vec<Payload>,
        has_last: bool,
    ) -> Result<Vec<Payload>, RuleDenial> {
        let mut passed = self.push(events, has_last)?;
        if !has_last {
            let held = self.pass(|filter, scan| filter.finish(scan))?;
            passed.extend(held.into_iter().filter(|_| !self.only_checks()));
        }
        Ok(passed)
    }

    /// Whether there is nothing to restore. Events then pass at once and unchanged: a denial comes
    /// before the event that completes a tool call, and a client runs no incomplete call.
    fn only_checks(&self) -> bool {
        self.restorer.as_ref().is_none_or(Restorer::is_empty)
    }

    fn pass(
        &mut self,
        step: impl FnOnce(&mut ResponseFilter, Scan<'_>) -> Result<Vec<Payload>, Failure>,
    ) -> Result<Vec<Payload>, RuleDenial> {
        let mut denial = None;
        let passed = step(&mut self.filter, &mut |text, _| {
            let edits = match &mut self.restorer {
                Some(restorer) => restore(&self.guarded, restorer, &text),
                None => check_tool_calls(&self.guarded, &text),
            };
            edits.map_err(|own| Failure::new(FailureKind::Denied, &denial.insert(own).reason))
        });
        passed.map_err(|failure| {
            denial.unwrap_or_else(|| RuleDenial {
                reflex: first_rule(&self.guarded),
                reason: failure.message,
            })
        })
    }
}

/// A part of a stream begins with enough of the text before it to contain a placeholder.
fn check_tool_calls(guarded: &[Guarded], text: &Text) -> Result<Edits, RuleDenial> {
    for (part, source) in text.parts.iter().zip(&text.sources) {
        if let Section::ToolCall(tool) = &source.section {
            let own = text.text.get(part.start as usize..part.end as usize);
            check(guarded, tool, own.unwrap_or_default())?;
        }
    }
    Ok(Edits {
        is_verbatim: true,
        ..Edits::default()
    })
}

/// Returns the edits that restore the values, unless a tool call would be left with a placeholder.
fn restore(guarded: &[Guarded], restorer: &mut Restorer, text: &Text) -> Result<Edits, RuleDenial> {
    let (edits, unrestored) = restorer.scan(text);
    let mut refused = unrestored.into_iter();
    match refused.find(|own| !is_allowed(guarded, &None, &own.tool)) {
        Some(own) => Err(denial(guarded, &own)),
        None => Ok(edits),
    }
}

fn denial(guarded: &[Guarded], unrestored: &Unrestored) -> RuleDenial {
    let Unrestored {
        placeholder,
        tool,
        obstacle,
    } = unrestored;
    let (reflex, cause) = match obstacle {
        Obstacle::Tool(masking) => (
            Arc::clone(&masking.rule),
            "this tool may not get masked values; add it to the rule's `restore_in` if it should".to_owned(),
        ),
        Obstacle::Host(masking, host) if host.is_empty() => (
            Arc::clone(&masking.rule),
            "the command does not show where it sends the value. Have the model write out the URL, or \
             read the value from its variable or file"
                .to_owned(),
        ),
        Obstacle::Host(masking, host) => (
            Arc::clone(&masking.rule),
            format!(
                "the value would go to `{}`, and the request does not pair it with that host. If the host \
                 should get it, write both on one line of a message, or add the host to the rule's \
                 `restore_at`",
                clip(host, HOST_CHARS_MAX)
            ),
        ),
        Obstacle::UnknownValue => (
            guarded
                .iter()
                .find(|it| placeholder::has_category(placeholder, &it.placeholder.category))
                .map_or_else(|| first_rule(guarded), |it| Arc::clone(&it.reflex.name)),
            "its value is not in this request. Let the model read the value again, and send the whole \
             conversation, not `previous_response_id`. If the placeholder is meant as text, add the \
             tool to the rule's `allow_in`"
                .to_owned(),
        ),
    };
    let reason =
        format!("the model called `{tool}` with the placeholder `{placeholder}`, but {cause}");
    RuleDenial { reflex, reason }
}
