//! Restores masked values in a model's answer, and refuses the answer if one of its tool calls still
//! carries a placeholder.

use super::{Guarded, check, first_rule, is_allowed, names};
use kgents_content::{
    Delivery, Edits, Masking, Masks, Protocol, Redaction, ResponseFilter, Scan, Section, Text,
    placeholder,
};
use kgents_ports::RuleDenial;
use kgents_types::{Failure, FailureKind, InferenceApi, InferenceCall, Payload};
use std::sync::Arc;

/// A pass over a model's answer.
pub(in crate::reflexes) struct AnswerStage {
    filter: ResponseFilter,
    guarded: Vec<Guarded>,
    /// `None` for the pass that looks for one-way placeholders.
    masks: Option<Arc<Masks>>,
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
        let stage = |guarded, masks| Self {
            filter: ResponseFilter::new(Protocol::Model(request.api), Delivery::Incremental),
            guarded,
            masks,
        };
        [
            (!one_way.is_empty()).then(|| stage(one_way, None)),
            restores.then(|| stage(masked, Some(masks))),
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
        self.masks.as_ref().is_none_or(|masks| masks.is_empty())
    }

    fn pass(
        &mut self,
        step: impl FnOnce(&mut ResponseFilter, Scan<'_>) -> Result<Vec<Payload>, Failure>,
    ) -> Result<Vec<Payload>, RuleDenial> {
        let mut denial = None;
        let passed = step(&mut self.filter, &mut |text, _| {
            let edits = match &self.masks {
                Some(masks) => restore(&self.guarded, masks, &text),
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

/// Thinking keeps its placeholders, because the provider has signed it.
fn restore(guarded: &[Guarded], masks: &Masks, text: &Text) -> Result<Edits, RuleDenial> {
    let mut edits = Edits {
        is_verbatim: true,
        ..Edits::default()
    };
    for (part, source) in text.parts.iter().zip(&text.sources) {
        let tool = match &source.section {
            Section::Thinking { .. } => continue,
            Section::ToolCall(tool) => Some(&**tool),
            Section::Text => None,
        };
        let own = text.text.get(part.scan_from as usize..part.end as usize);
        let own = own.unwrap_or_default();
        for found in placeholder::find(own, part.is_open) {
            let [start, end] =
                [found.range.start, found.range.end].map(|at| part.scan_from + at as u32);
            if found.is_partial {
                edits.holds.push(start);
                continue;
            }
            let placeholder = own.get(found.range).unwrap_or_default();
            let before = text.text.get(part.start as usize..start as usize);
            let value = masks.value(before.unwrap_or_default(), placeholder, &source.section);
            match (permitted(guarded, value, placeholder, tool), tool) {
                (Ok(replacement), _) => edits.redactions.push(Redaction {
                    start,
                    end,
                    replacement,
                }),
                (Err(denial), Some(tool)) if !is_allowed(guarded, &None, tool) => {
                    return Err(denial);
                }
                (Err(_), _) => {}
            }
        }
    }
    Ok(edits)
}

/// Returns the value of a placeholder, or the denial for a tool call that cannot get it.
fn permitted(
    guarded: &[Guarded],
    value: Option<(String, &Masking)>,
    placeholder: &str,
    tool: Option<&str>,
) -> Result<String, RuleDenial> {
    let (reflex, cause) = match value {
        Some((value, masking)) => match (&masking.restore_in, tool) {
            (Some(tools), Some(tool)) if !names(tools, tool) => (
                Arc::clone(&masking.rule),
                "this tool may not get masked values; add it to the rule's `restore_in` if it should",
            ),
            _ => return Ok(value),
        },
        None => (
            guarded
                .iter()
                .find(|it| placeholder::has_category(placeholder, &it.placeholder.category))
                .map_or_else(|| first_rule(guarded), |it| Arc::clone(&it.reflex.name)),
            "its value is not in this request. Let the model read the value again, and send the whole \
             conversation, not `previous_response_id`. If the placeholder is meant as text, add the \
             tool to the rule's `allow_in`",
        ),
    };
    let tool = tool.unwrap_or_default();
    let reason =
        format!("the model called `{tool}` with the placeholder `{placeholder}`, but {cause}");
    Err(RuleDenial { reflex, reason })
}
